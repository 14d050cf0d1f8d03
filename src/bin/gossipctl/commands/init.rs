//! `gossipctl init`: creates a cluster, or makes this member the only manager after all managers were lost.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use clap::Args;
use gossipd::cli::table::{UNKNOWN, printable};

use super::join_token::{SECRET_TOKEN, join_command};
use super::unlock::key_output;
use crate::api::{
    ForceClusterRequest, ForceClusterResponse, InitRequest, InitResponse, Member, MemberFilter, NamedNode,
    SettingsRequest,
};
use crate::client::Client;
use crate::options::{NodeArgs, duration};
use crate::output::{Exit, Failure, Outcome};
use crate::record::{Role, Status};

const EXAMPLES: &str = "\
Examples:
  Create a cluster on the private network:
    gossipctl init --advertise-addr eth1

  Issue node certificates that are valid for 30 days:
    gossipctl init --cert-expiry 720h

  Recover a cluster that has lost all managers, with this worker as its new manager:
    gossipctl init --force-new-cluster";

/// Arguments of `init`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    node: NodeArgs,

    /// Validity period of node certificates [default: 2160h]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    cert_expiry: Option<String>,

    /// Lock managers after each start, until an operator enters the unlock key there. Prints the key
    #[arg(long, conflicts_with = "force_new_cluster")]
    autolock: bool,

    /// Make this member the only manager of its cluster, after all managers were lost. Creates a new CA. Members,
    /// labels, networks and endpoints stay. Prints the 'join' command for the other members
    #[arg(long, conflicts_with_all = ["advertise_addr", "listen_addr", "data_path_addr", "availability"])]
    force_new_cluster: bool,

    /// With --force-new-cluster: do it even if a manager is reachable. Removes all other managers from the cluster
    #[arg(short, long, requires = "force_new_cluster")]
    force: bool,
}

/// Runs `init`.
pub(crate) async fn run(socket: &Path, args: InitArgs) -> Result<Outcome, Failure> {
    let InitArgs { node, cert_expiry, autolock, force_new_cluster, force } = args;
    if force_new_cluster {
        let client = Client::connect(socket).await?;
        let members = client.members(&MemberFilter::default()).await?.members;
        let managers: Vec<_> = members.into_iter().filter(is_other_manager).collect();
        let is_refused = !force && managers.iter().any(|manager| manager.status.is_up());
        let removed = if is_refused { String::new() } else { managers_to_remove(&managers) };
        // Before the request, and not with the other warnings: the operator can still stop the command.
        if !removed.is_empty() {
            let _ = io::stderr().write_all(removed.as_bytes());
            if io::stdin().is_terminal() && !force && !is_confirmed(&mut io::stdin().lock(), &mut io::stderr()) {
                return Err(Failure::new(Exit::Failed, "nothing was changed".to_owned()));
            }
        }
        let answer = client.force_cluster(&ForceClusterRequest { cert_expiry, force }).await?;
        return Ok(Outcome::data(cluster_forced(&answer)));
    }
    let request = InitRequest { node: node.into(), cert_expiry };
    let client = Client::connect(socket).await?;
    let mut output = initialized(&client.init(&request).await?);
    if autolock {
        client.change_settings(&SettingsRequest::new(None, Some(true))).await?;
        output = format!("{output}\n{}", key_output(&client.unlock_key().await?)?);
    }
    Ok(Outcome { hints: vec![SECRET_TOKEN.to_owned()], ..Outcome::data(output) })
}

fn is_other_manager(member: &Member) -> bool {
    !member.is_self && member.role == Some(Role::Manager) && member.status != Status::Left
}

/// Asks whether to go on. Only `y` and `yes` confirm.
fn is_confirmed(input: &mut impl io::BufRead, terminal: &mut impl io::Write) -> bool {
    let _ = write!(terminal, "Go on? [y/N] ");
    let mut answer = String::new();
    let _ = input.read_line(&mut answer);
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Output of `init`.
fn initialized(answer: &InitResponse) -> String {
    let InitResponse { node_id, cluster_id: _, advertise_addr, worker_token, manager_token: _ } = answer;
    format!(
        "Cluster initialized: current node ({node_id}) is now a manager.\n\n{}\
         To add a manager to this cluster, run 'gossipctl join-token manager' and follow the instructions.\n",
        join_command(Role::Worker, worker_token, advertise_addr),
    )
}

/// What `init --force-new-cluster` is about to remove; empty if there is no other manager.
fn managers_to_remove(managers: &[Member]) -> String {
    let line = |member: &Member| {
        let name = member.hostname.as_deref().map_or_else(|| UNKNOWN.to_owned(), printable);
        format!("  {name} ({}), {} at {}\n", member.id, member.status, member.address)
    };
    if managers.is_empty() {
        return String::new();
    }
    let lines: String = managers.iter().map(line).collect();
    format!(
        "This removes these managers from the cluster for ever:\n{lines}If one of them runs at a new address, run 'gossipctl join ADDRESS' here instead.\n"
    )
}

/// Output of `init --force-new-cluster`.
fn cluster_forced(answer: &ForceClusterResponse) -> String {
    let ForceClusterResponse { node_id, advertise_addr, worker_token, removed, to_join, .. } = answer;
    let name = |NamedNode { id, hostname }: &NamedNode| match hostname {
        Some(hostname) => format!("{} ({id})", printable(hostname)),
        None => id.to_string(),
    };
    let names = |nodes: &[NamedNode]| nodes.iter().map(name).collect::<Vec<_>>().join(", ");
    let mut out = format!("New cluster forced: current node ({node_id}) is now its only manager, with a new CA.\n");
    if !removed.is_empty() {
        out.push_str(&format!("Removed managers: {}.\n", names(removed)));
    }
    out.push('\n');
    if !to_join.is_empty() {
        out.push_str(&format!(
            "These members do not know the new CA: {}.\nThey keep their ids, labels and endpoints. Run the following command on each of them:\n\n    gossipctl join --token {worker_token} {advertise_addr}\n\n",
            names(to_join)
        ));
    }
    out.push_str("To add a node to this cluster, run 'gossipctl join-token worker' and follow the instructions.\n");
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{FakeDaemon, http};
    use crate::testing::gossipctl;

    #[tokio::test]
    async fn init_prints_the_join_command() {
        let fake = FakeDaemon::json(
            "200 OK",
            r#"{"node_id":"asqtfpeef1ur58dijnnykuwuk","cluster_id":"4dczyrb1xk8pvmehncli8y5o7",
                "advertise_addr":"10.130.27.207:7946","worker_token":"GDTKN-1-d-w","manager_token":"GDTKN-1-d-m"}"#,
        );
        insta::assert_snapshot!(gossipctl(&fake, "init --advertise-addr eth1").await.out, @"
        Cluster initialized: current node (asqtfpeef1ur58dijnnykuwuk) is now a manager.

        To add a worker to this cluster, run the following command:

            gossipctl join --token GDTKN-1-d-w 10.130.27.207:7946

        To add a manager to this cluster, run 'gossipctl join-token manager' and follow the instructions.
        ");
    }

    #[test]
    fn only_yes_confirms() {
        for (typed, expected) in [("y\n", true), ("Yes\n", true), ("\n", false), ("", false), ("no\n", false)] {
            assert_eq!(is_confirmed(&mut typed.as_bytes(), &mut io::sink()), expected, "{typed:?}");
        }
    }

    #[tokio::test]
    async fn forced_cluster_prints_the_join_command_for_the_other_members() {
        let fake = FakeDaemon::serve(|asked| {
            if asked.line == "GET /v1/members" {
                return http("200 OK", "application/json", r#"{"revision":1,"isolated_ms":null,"members":[]}"#);
            }
            assert_eq!(asked.line, "POST /v1/cluster/force");
            let body = r#"{"node_id":"asqtfpeef1ur58dijnnykuwuk","cluster_id":"4dczyrb1xk8pvmehncli8y5o7",
                "advertise_addr":"10.130.27.207:7946","worker_token":"GDTKN-1-d-w",
                "removed":[{"id":"5rvbmjkg5g2jdp3s4vti21x19","hostname":"swarm1"}],
                "to_join":[{"id":"2kg2t2k8m82luzxr3e76dnooo","hostname":"swarm3"}]}"#;
            http("200 OK", "application/json", body)
        });
        insta::assert_snapshot!(gossipctl(&fake, "init --force-new-cluster").await.out, @"
        New cluster forced: current node (asqtfpeef1ur58dijnnykuwuk) is now its only manager, with a new CA.
        Removed managers: swarm1 (5rvbmjkg5g2jdp3s4vti21x19).

        These members do not know the new CA: swarm3 (2kg2t2k8m82luzxr3e76dnooo).
        They keep their ids, labels and endpoints. Run the following command on each of them:

            gossipctl join --token GDTKN-1-d-w 10.130.27.207:7946

        To add a node to this cluster, run 'gossipctl join-token worker' and follow the instructions.
        ");
    }
}
