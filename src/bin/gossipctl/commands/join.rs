//! `gossipctl join`: joins a cluster, or brings a member back to its cluster.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use crate::api::JoinRequest;
use crate::client::Client;
use crate::options::{NodeArgs, read_file};
use crate::output::{Exit, Failure, Outcome};
use crate::record::Role;

/// Environment variable with the join token.
const TOKEN_VARIABLE: &str = "GOSSIPD_JOIN_TOKEN";
/// Largest token file, in bytes. A join token has about 100, and a founder's token about 1,300.
const TOKEN_FILE_BYTES_MAX: u64 = 4096;

/// What an address ends with that names the port of Docker Swarm.
const SWARM_PORT: &str = ":2377";

const EXAMPLES: &str = "\
Examples:
  Join with the command that 'gossipctl join-token worker' prints on a manager:
    gossipctl join --token GDTKN-1-... 10.130.27.207:7946

  Bring a member back after all machines have got new addresses:
    gossipctl join 10.130.27.99

  Rejoin after 'gossipctl init --force-new-cluster' on another node, and keep id and endpoints:
    gossipctl join --token GDTKN-1-... swarm2

  Keep the token out of the process list, and name a second member to try:
    gossipctl join --token-file /run/secrets/token swarm1 swarm2
    ssh manager gossipctl join-token -q worker | gossipctl join --token-file - manager";

/// Arguments of `join`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct JoinArgs {
    /// Join token. All users of this machine can see it in the process list; --token-file or GOSSIPD_JOIN_TOKEN avoid
    /// that
    // `run` reads the variable. As `env` of this argument, it would conflict with `--token-file`.
    #[arg(long, value_name = "TOKEN", value_parser = NonEmptyStringValueParser::new())]
    token: Option<String>,

    /// File with the join token, or with the founder's token; - for stdin
    #[arg(long, value_name = "PATH", conflicts_with = "token")]
    token_file: Option<PathBuf>,

    #[command(flatten)]
    node: NodeArgs,

    /// Members of the cluster to join through, tried in this order
    #[arg(required = true, value_name = "HOST[:PORT]", value_parser = NonEmptyStringValueParser::new())]
    remotes: Vec<String>,
}

/// Runs `join`.
pub(crate) async fn run(socket: &Path, args: JoinArgs) -> Result<Outcome, Failure> {
    let JoinArgs { token, token_file, node, remotes } = args;
    let token = match (token, token_file) {
        (Some(token), _) => token,
        (None, Some(path)) => read_token(&path)?,
        (None, None) => match token_from_environment(std::env::var_os(TOKEN_VARIABLE)) {
            Ok(token) => token,
            // A member comes back with its certificate.
            Err(_) if Client::connect(socket).await?.self_info().await?.cluster.is_some() => String::new(),
            Err(missing) => return Err(missing),
        },
    };
    let request = JoinRequest { token, remotes, node: node.into() };
    let joined = Client::connect(socket).await?.join(&request).await;
    let answer = joined.map_err(|error| name_port(error.into(), &request.remotes))?;
    let demoted = (answer.former_role, answer.role) == (Some(Role::Manager), Role::Worker);
    let warning = format!(
        "this node was a manager, and the token was that of a worker: to make it a manager again, run 'gossipctl node promote {}' on a manager",
        answer.node_id
    );
    let out = format!("This node joined a cluster as a {}.\n", answer.role);
    Ok(Outcome { out, warnings: demoted.then_some(warning).into_iter().collect(), ..Outcome::default() })
}

/// People who know Docker Swarm name its port.
fn name_port(mut failure: Failure, remotes: &[String]) -> Failure {
    if let Some(host) = remotes.iter().find_map(|remote| remote.strip_suffix(SWARM_PORT)) {
        failure.message +=
            &format!("; port 2377 is that of Docker Swarm, and gossipd has 7946: join through {host}:7946");
    }
    failure
}

fn token_from_environment(value: Option<OsString>) -> Result<String, Failure> {
    let value = value.and_then(|value| value.into_string().ok()).unwrap_or_default();
    let token = value.trim();
    if token.is_empty() {
        let message = format!("the join token is missing: set --token, --token-file or {TOKEN_VARIABLE}");
        return Err(Failure::new(Exit::Usage, message));
    }
    Ok(token.to_owned())
}

fn read_token(path: &Path) -> Result<String, Failure> {
    let text = read_file(path, "the join token", TOKEN_FILE_BYTES_MAX)?;
    let mut words = text.split_whitespace();
    match (words.next(), words.next()) {
        (Some(token), None) => Ok(token.to_owned()),
        (None, _) => Err(Failure::new(Exit::Failed, format!("there is no join token in {}", path.display()))),
        (Some(_), Some(_)) => {
            Err(Failure::new(Exit::Failed, format!("there is more than one join token in {}", path.display())))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::fake::{FakeDaemon, ReceivedRequest, http};
    use crate::testing::gossipctl;

    #[tokio::test]
    async fn join_sends_its_arguments_and_prints_the_role() {
        let asked: Arc<Mutex<Vec<ReceivedRequest>>> = Arc::default();
        let log = Arc::clone(&asked);
        let fake = FakeDaemon::serve(move |request| {
            log.lock().unwrap().push(request.clone());
            let body = r#"{"node_id":"asqtfpeef1ur58dijnnykuwuk","cluster_id":"4dczyrb1xk8pvmehncli8y5o7",
                           "role":"worker","admitted_by":"10.0.0.1:7946","nodes":3}"#;
            http("200 OK", "application/json", body)
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "GDTKN-1-d-s\n").unwrap();
        let line = format!("join --token-file {} --availability drain h1 h2:7000", file.path().display());
        let outcome = gossipctl(&fake, &line).await;
        assert_eq!(outcome, Outcome::data("This node joined a cluster as a worker.\n"));
        let asked = asked.lock().unwrap();
        assert_eq!(asked[0].line, "POST /v1/cluster/join");
        assert_eq!(
            asked[0].body,
            r#"{"token":"GDTKN-1-d-s","remotes":["h1","h2:7000"],"node":{"availability":"drain"}}"#
        );
    }

    #[tokio::test]
    async fn port_of_docker_swarm_gets_a_word_about_that_of_gossipd() {
        let fake = FakeDaemon::serve(|request| {
            let (status, body) = if request.body.contains(":7946") {
                let node = r#""node_id":"asqtfpeef1ur58dijnnykuwuk","cluster_id":"4dczyrb1xk8pvmehncli8y5o7""#;
                ("200 OK", format!(r#"{{{node},"role":"worker","admitted_by":"10.0.0.1:7946","nodes":3}}"#))
            } else {
                ("502 Bad Gateway", r#"{"type":"unreachable","title":"","status":502,"detail":"no answer"}"#.to_owned())
            };
            http(status, "application/json", &body)
        });
        let refused = gossipctl(&fake, "join --token GDTKN-1-d-s swarm1:2377").await;
        let err = refused.err();
        assert!(err.ends_with("and gossipd has 7946: join through swarm1:7946\n"), "{err}");
        let joined = gossipctl(&fake, "join --token GDTKN-1-d-s swarm1:7946").await;
        assert_eq!(joined, Outcome::data("This node joined a cluster as a worker.\n"));
    }

    #[test]
    fn missing_join_token_is_an_error() {
        assert_eq!(token_from_environment(None).unwrap_err().exit, Exit::Usage);
        assert_eq!(token_from_environment(Some("".into())).unwrap_err().exit, Exit::Usage);
        assert_eq!(token_from_environment(Some(" T\n".into())).unwrap(), "T");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        assert!(read_token(&path).unwrap_err().message.starts_with("cannot read the join token from "));
        std::fs::write(&path, "\n").unwrap();
        assert!(read_token(&path).unwrap_err().message.starts_with("there is no join token in "));
        std::fs::write(&path, "a b").unwrap();
        assert!(read_token(&path).unwrap_err().message.starts_with("there is more than one join token in "));
    }
}
