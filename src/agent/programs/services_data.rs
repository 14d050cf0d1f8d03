//! The data that only the services agents of managers have: secrets, logins at registries, and large configs. The daemon asks an agent
//! where it would lose them otherwise: for a backup, after a restore, and before a manager goes. A node that leaves has its agent delete them.
//!
//! It sends an [`AgentRequest`] to the program behind the endpoint [`WORKER`], and does not look into the data.

use std::fs::File;
use std::time::Duration;

use gossipd_client::api::{Member, Problem, ProblemKind};
use gossipd_core::node::Node;
use gossipd_core::record::{NodeId, Role, Status};
use gossipd_core::reserved::{AgentRequest, CONFIGS, LEAVING, Offer, ReportKind, SECRETS, Verdict, WORKER};
use gossipd_core::wire::program_call::ProgramCall;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader, Take, copy};
use tokio::sync::{MutexGuard, watch};
use tokio::time::{sleep, timeout};

use super::calls::{self, Answer};
use super::reports::Reported;
use crate::agent::membership::Membership;
use crate::agent::protocol_task::errors::Stopped;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::storage::shared::SharedState;
use crate::agent::storage::state_dir::StateDir;

/// Time limit of an answer. An agent waits for the other managers for 10 s.
const ANSWER_DEADLINE: Duration = Duration::from_secs(20);
/// Time limit for an agent to store the data of a backup.
const RESTORE_DEADLINE: Duration = Duration::from_secs(300);
/// Pauses between two tries to pass that data on: while there is no agent, and after it has failed.
const RESTORE_INTERVAL: Duration = Duration::from_millis(500);
const RESTORE_PAUSE: Duration = Duration::from_secs(10);
/// Longest line of an agent, in bytes.
const LINE_BYTES_MAX: u64 = 8 * 1024;
/// Secrets that a message names, at most.
const NAMES_MAX: usize = 10;

/// An agent has not answered: it does not run, or has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Silence;

/// The agent's part of a backup.
#[derive(Default)]
pub(in crate::agent) struct Part {
    /// The data, as long as its limit.
    pub data: Option<Take<BufReader<Answer>>>,
    /// What the backup lacks and what to do, in words.
    pub lacks: Option<String>,
}

pub(super) fn request(request: &AgentRequest) -> ProgramCall {
    // An agent withdraws its usual endpoint when its node begins to leave.
    let task = if *request == AgentRequest::Erase(()) { LEAVING } else { WORKER };
    ProgramCall { task: task.to_owned(), request: serde_json::to_string(request).unwrap_or_default() + "\n" }
}

/// Reads the first line of an answer that is not empty.
async fn read_line<T: DeserializeOwned>(answer: &mut BufReader<impl AsyncRead + Unpin>) -> Result<T, Silence> {
    let (mut line, mut answer) = (String::new(), answer.take(LINE_BYTES_MAX));
    while line.trim().is_empty() && answer.read_line(&mut line).await.map_err(|_| Silence)? > 0 {}
    serde_json::from_str(&line).map_err(|_| Silence)
}

/// Asks the agent of a member. Returns the first line of the answer, and the rest.
async fn ask<T: DeserializeOwned>(
    Membership { trust, core, .. }: &Membership,
    member: &Member,
    question: &AgentRequest,
) -> Result<(T, BufReader<Answer>), Silence> {
    let asked = async {
        let answer = calls::call(trust, core, member.id, member.address, request(question)).await;
        let mut answer = BufReader::new(answer.map_err(|_| Silence)?);
        Ok((read_line(&mut answer).await?, answer))
    };
    timeout(ANSWER_DEADLINE, asked).await.unwrap_or(Err(Silence))
}

/// The names of the cluster's secrets; none: it has no secrets, and no configs either.
fn secrets(node: &Node) -> Option<Vec<String>> {
    let names = |prefix| {
        node.register_names(prefix).filter_map(move |name| name.strip_prefix(prefix)).filter(|name| !name.contains('/'))
    };
    let secrets: Vec<_> = names(SECRETS).map(str::to_owned).collect();
    (!secrets.is_empty() || names(CONFIGS).next().is_some()).then_some(secrets)
}

fn listed(secrets: &[String]) -> String {
    let named = secrets.get(..NAMES_MAX).unwrap_or(secrets).join(", ");
    match secrets.len() {
        1 => format!("secret {named}"),
        ..=NAMES_MAX => format!("secrets {named}"),
        count => format!("secrets {named} and {} more", count - NAMES_MAX),
    }
}

/// Asks the agent of this node for its data. Called after the database is archived, so the agent knows all secrets that the archive
/// names.
///
/// # Errors
/// [`Stopped`].
pub(in crate::agent) async fn for_backup(membership: &Membership) -> Result<Part, Stopped> {
    let Some(secrets) = membership.core.query(secrets).await? else { return Ok(Part::default()) };
    let members = membership.members().await?.members;
    let Some(own) = members.iter().find(|member| member.is_self) else { return Ok(Part::default()) };
    let why = if membership.trust.is_locked() {
        "this manager is locked; unlock it, and back up again"
    } else if own.role == Some(Role::Manager) {
        match ask::<Offer>(membership, own, &AgentRequest::Backup(())).await {
            Ok((Offer { bytes, lacks }, rest)) => {
                return Ok(Part { data: (bytes > 0).then(|| rest.take(bytes)), lacks });
            }
            Err(Silence) => {
                "the services agent of this node, or its Docker Engine, does not answer; start both, and back up again"
            }
        }
    } else {
        "this node is a worker; back up a manager"
    };
    // Without any agent, the registers are those of another program.
    let has_agents = members.iter().any(|member| member.services_agent.is_some());
    let secrets = if secrets.is_empty() { String::new() } else { format!("{}, and of ", listed(&secrets)) };
    Ok(Part { data: None, lacks: has_agents.then(|| format!("the data of {secrets}any large configs: {why}")) })
}

/// What is wrong and the remedy, while the data of a restored backup waits for the agent.
pub(in crate::agent) fn waiting(state: &SharedState) -> Option<Reported> {
    let what = "the secrets and configs of the restored backup are still in services.tar in the state directory";
    let remedy = "start the services agent and its Docker Engine here; if both run, the log of gossipd says why the agent has not stored them";
    state.read().has_services_data().then(|| Reported {
        kind: Some(ReportKind::DataLacking),
        what: what.to_owned(),
        remedy: remedy.to_owned(),
        ..Reported::default()
    })
}

/// Passes the data of a restored backup on to the agent, and deletes it when the agent has stored it.
pub(in crate::agent) async fn restore(core: CoreHandle, state: SharedState, mut stop: watch::Receiver<bool>) {
    let mut logged = String::new();
    let restored = async {
        while state.read().has_services_data() {
            let opened = state.write(StateDir::services_data).await;
            let sent = match opened {
                Ok(Some(file)) => timeout(RESTORE_DEADLINE, send(&core, file)).await,
                Ok(None) => return,
                Err(error) => Ok(Err((error.to_string(), RESTORE_PAUSE))),
            };
            let sent = sent.unwrap_or_else(|_| Err(("the agent does not answer".to_owned(), RESTORE_PAUSE)));
            let removed = async {
                sent?;
                state.write(StateDir::remove_services_data).await.map_err(|error| (error.to_string(), RESTORE_PAUSE))
            };
            let Err((error, pause)) = removed.await else {
                return tracing::info!("the services agent has the secrets and configs of the backup");
            };
            if error != logged {
                tracing::warn!(error, "the secrets and configs of the backup wait for the services agent");
                logged = error;
            }
            sleep(pause).await;
        }
    };
    tokio::select! {
        () = restored => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

/// Sends that data. The error has the pause before the next try.
async fn send(core: &CoreHandle, file: File) -> Result<(), (String, Duration)> {
    let failed = |error: String| (error, RESTORE_PAUSE);
    let bytes = file.metadata().map_err(|error| failed(error.to_string()))?.len();
    let agent = calls::call_program(core, request(&AgentRequest::Restore(bytes))).await;
    let mut agent = agent.map_err(|error| (error, RESTORE_INTERVAL))?;
    // If the agent has hung up, its answer says why.
    let _ = copy(&mut tokio::fs::File::from_std(file), &mut agent).await;
    match read_line(&mut BufReader::new(agent)).await {
        Ok(Verdict { refusal: None }) => Ok(()),
        Ok(Verdict { refusal: Some(why) }) => Err(failed(why)),
        Err(_) => Err(failed("the agent has ended".to_owned())),
    }
}

/// Refuses to let a manager go while no other manager has its secrets. Waits some seconds for a new manager to get them. `otherwise`:
/// the last sentence of the refusal.
///
/// The caller keeps the returned lock until the node is no manager: two nodes that go would rely on each other.
///
/// # Errors
/// `conflict`.
pub(in crate::agent) async fn check_handover<'a>(
    membership: &'a Membership,
    node: NodeId,
    otherwise: &str,
) -> Result<MutexGuard<'a, ()>, Problem> {
    let held = membership.handover_lock.lock().await;
    let Some(secrets) = membership.core.query(secrets).await? else { return Ok(held) };
    let mut managers = membership.members().await?.members;
    managers.retain(|member| member.role == Some(Role::Manager) && member.status != Status::Left);
    // The agent of this node knows the latest changes.
    managers.sort_by_key(|member| !member.is_self);
    // Other checks refuse the last manager, and changes by a worker.
    let applies = managers.len() > 1 && managers.iter().any(|member| member.is_self);
    let Some(leaver) = managers.iter().find(|member| applies && member.id == node) else { return Ok(held) };
    let refuse = |why: String| Err(ProblemKind::Conflict.problem(format!("{why}. {otherwise}")));
    for manager in managers.iter().filter(|member| member.status.is_up()) {
        if let Ok((Verdict { refusal }, _)) = ask(membership, manager, &AgentRequest::Handover(node)).await {
            return refusal.map_or(Ok(held), refuse);
        }
    }
    if secrets.is_empty() || leaver.services_agent.is_none() {
        return Ok(held);
    }
    let name = leaver.hostname.clone().unwrap_or_else(|| node.to_string());
    refuse(format!(
        "{name} may be the last manager that has the data of {}: no services agent of a manager answers; start the agent and the Docker Engine on the managers",
        listed(&secrets)
    ))
}

/// Has the agent of this node delete its data, if `may_erase`. Returns what stays and why, in words.
pub(in crate::agent) async fn erase(membership: &Membership, may_erase: bool) -> Option<String> {
    let members = membership.members().await.ok()?.members;
    let own = members.iter().find(|member| member.is_self && member.services_agent.is_some())?;
    let has_data = membership.core.query(secrets).await.ok()?.is_some();
    let why = if may_erase {
        match ask::<Verdict>(membership, own, &AgentRequest::Erase(())).await {
            Ok((Verdict { refusal }, _)) => refusal?,
            Err(Silence) => has_data.then(|| "the services agent does not answer".to_owned())?,
        }
    } else {
        has_data.then(|| "after a forced leave, or before a new join, they may be the last copy".to_owned())?
    };
    Some(format!(
        "secrets and large configs stay on this machine: {why}; a running services agent deletes them after an hour; to do that now, delete 'secrets', 'configs' and 'key' in its state directory, /var/lib/gossipd-services"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_the_released_bytes() {
        for (asked, name) in [
            (AgentRequest::Backup(()), "request backup"),
            (AgentRequest::Services(()), "request services"),
            (AgentRequest::Erase(()), "request erase"),
            (AgentRequest::Held(vec!["ab".to_owned(), "cd".to_owned()]), "request held"),
            (AgentRequest::Restore(10_240), "request restore"),
            (AgentRequest::Handover("bj8muio9ov1wkkxg7ts1lqozc".parse().unwrap()), "request handover"),
        ] {
            assert_eq!(request(&asked).request, format!("{}\n", testkit::contract::line(name)));
        }
    }

    #[tokio::test]
    async fn released_answers_are_read() {
        let answer = |name| BufReader::new(testkit::contract::line(name).as_bytes());
        for (name, bytes, is_whole) in [("answer backup", 10_240, true), ("answer backup, incomplete", 0, false)] {
            let offer = read_line::<Offer>(&mut answer(name)).await.unwrap();
            assert_eq!((offer.bytes, offer.lacks.is_none()), (bytes, is_whole));
        }
        for (name, is_refused) in [("answer yes", false), ("answer no", true)] {
            assert_eq!(read_line::<Verdict>(&mut answer(name)).await.unwrap().refusal.is_some(), is_refused);
        }
    }

    #[tokio::test]
    async fn agent_that_ends_while_it_waits_has_not_answered() {
        let read = async |answer: &str| {
            read_line::<Verdict>(&mut BufReader::new(answer.as_bytes())).await.map(|verdict| verdict.refusal)
        };
        assert_eq!(read("").await, Err(Silence));
        assert_eq!(read("\n").await, Err(Silence));
        assert_eq!(read(&"\n".repeat(100_000)).await, Err(Silence));
        assert_eq!(read("\n{\"refusal\":null}\n").await, Ok(None));
        assert_eq!(read("\n{\"refusal\":\"no\"}\n").await, Ok(Some("no".to_owned())));
    }
}
