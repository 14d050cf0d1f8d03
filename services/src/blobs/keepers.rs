//! Managers keep the blobs of the cluster. This module finds those that do not: before a manager goes ([`check_handover`]), and for
//! the findings of `gossipctl status` ([`watch`]).
//!
//! The module asks the agents what they have, because the endpoint with a node's needs comes too late for a manager that was promoted a moment ago.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use gossipd::api::Member;
use gossipd::client::Client;
use gossipd::record::{NodeId, Role, Status};
use gossipd_core::reserved::{AgentRequest, Kept};
use tokio::time::{Instant, sleep, timeout};

use super::{Blobs, Inventory, Kind, exchange, inventory, is_hash, names};
use crate::cluster::daemon::Daemon;
use crate::cluster::report::Reporter;
use crate::cluster::{SharedTables, Tables};
use crate::model::problem::Kind::{DataLacking, DataLost, DataOfOthers};
use crate::model::problem::Problem;

/// How long a manager that goes waits for the others to get its blobs.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
const HANDOVER_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for an agent to say what it has.
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// Hashes in one question, at most.
pub(super) const ASKED_MAX: usize = 1_000;
/// How long a manager lacks blobs until that is a finding. They arrive within a second otherwise.
const GRACE: Duration = Duration::from_secs(5);
/// Interval of looking while a manager lacks blobs, and otherwise without a change.
const INTERVAL: Duration = Duration::from_secs(2);
const CALM_INTERVAL: Duration = Duration::from_secs(60);
/// Characters of a list of names in a report.
pub(super) const NAMES_CHARS_MAX: usize = 300;

const LOST_REMEDY: &str = "restore the data from a backup (see the manual, operations.md); or promote a node that still runs a task with it; otherwise give the services new secrets or configs ('docker service update', for a login with --with-registry-auth); then remove the lost secrets or configs ('docker secret rm', 'docker config rm')";
const LACKING_REMEDY: &str = "every manager needs a running services agent and Docker Engine, and room on the disk of the agent's state directory: the data then arrives by itself";

/// The asked blobs that this node keeps. Only its disk counts: an agent that has just started knows no documents yet.
pub(crate) fn kept(blobs: &Blobs, mut asked: Vec<String>) -> Vec<String> {
    asked.retain(|hash| is_hash(hash) && (blobs.keeps(Kind::Secret, hash) || blobs.keeps(Kind::Config, hash)));
    asked
}

/// The blobs among these that the agent of a node keeps.
async fn ask(client: &Client, node: NodeId, blobs: &Inventory) -> Result<BTreeSet<String>> {
    let (hashes, mut kept) = (blobs.keys().cloned().collect::<Vec<_>>(), BTreeSet::new());
    for asked in hashes.chunks(ASKED_MAX) {
        let answer = timeout(ASK_TIMEOUT, Daemon::call(client, node, AgentRequest::Kept(asked.to_vec()))).await;
        let answer = answer.context("the agent does not answer")??;
        let Kept::Hashes(hashes) = serde_json::from_str(&answer)? else { bail!("the manager is locked") };
        kept.extend(hashes);
    }
    Ok(kept)
}

fn is_manager(member: &Member) -> bool {
    member.role == Some(Role::Manager) && member.status != Status::Left
}

fn managers(tables: &Tables) -> Vec<Member> {
    tables.members.iter().filter(|member| is_manager(member)).cloned().collect()
}

/// Takes the blobs out of `open` that are safe without a node: another manager has them, or that node lacks them, too.
async fn settle(client: &Client, managers: &[Member], leaver: NodeId, open: &mut Inventory) {
    // A node keeps secrets on its disk when it knows that it is a manager.
    let stays = |member: &&Member| member.id != leaver && member.status.is_up() && member.manager_status.is_some();
    for manager in managers.iter().filter(stays) {
        if let Ok(kept) = ask(client, manager.id, open).await {
            open.retain(|hash, _| !kept.contains(hash));
        }
    }
    match ask(client, leaver, open).await {
        Ok(kept) => open.retain(|hash, _| kept.contains(hash)),
        Err(_) if managers.iter().any(|manager| manager.id == leaver && manager.services_agent.is_none()) => {
            open.clear()
        }
        _ => {}
    }
}

/// Returns when the other managers have all blobs that a manager has.
///
/// # Errors
/// They have not within [`HANDOVER_TIMEOUT`].
pub(crate) async fn check_handover(client: &Client, tables: &SharedTables, leaver: NodeId) -> Result<()> {
    let mut open = inventory(&tables.snapshot());
    let settled = timeout(HANDOVER_TIMEOUT, async {
        loop {
            let managers = managers(&tables.snapshot());
            settle(client, &managers, leaver, &mut open).await;
            if open.is_empty() {
                return;
            }
            sleep(HANDOVER_INTERVAL).await;
        }
    });
    if settled.await.is_err() {
        let (name, open) = (tables.snapshot().host_name(leaver), names(&open, NAMES_CHARS_MAX));
        bail!(
            "no manager other than {name} has confirmed that it has the data of {open}: try again when another manager has it. That needs a running services agent and Docker Engine on both, and room on the disk; 'gossipctl status' names managers that lack data"
        );
    }
    Ok(())
}

/// The other managers that lack blobs which this node has.
fn others_lacking(tables: &Tables, all: &Inventory, lacking: &Inventory) -> BTreeSet<NodeId> {
    let needs = exchange::needs_of_others(tables);
    let is_here = |hash: &String| !lacking.contains_key(hash);
    let has_secrets = all.iter().any(|(hash, item)| item.kind == Kind::Secret && is_here(hash));
    let lacks = |member: &&Member| {
        has_secrets && member.services_agent.is_none()
            || needs.iter().any(|(node, hash, _)| *node == member.id && is_here(hash))
    };
    let others = tables.members.iter().filter(|member| is_manager(member) && !member.is_self && member.status.is_up());
    others.filter(lacks).map(|member| member.id).collect()
}

/// The blobs that this node lacks, and all other managers too.
async fn lost(client: &Client, managers: &[Member], mut lacking: Inventory) -> Inventory {
    for manager in managers.iter().filter(|member| !member.is_self && member.services_agent.is_some()) {
        match ask(client, manager.id, &lacking).await {
            Ok(kept) => lacking.retain(|hash, _| !kept.contains(hash)),
            _ => lacking.clear(),
        }
    }
    lacking
}

/// Since when something is lacking, without a break.
#[derive(Debug)]
struct Since<T>(BTreeMap<T, Instant>);

impl<T: Ord + Clone> Since<T> {
    /// Notes what is lacking now. Returns what has been for [`GRACE`].
    fn overdue(&mut self, now: &BTreeSet<T>) -> BTreeSet<T> {
        self.0.retain(|key, _| now.contains(key));
        let is_overdue = |key: &&T| self.0.entry((*key).clone()).or_insert_with(Instant::now).elapsed() >= GRACE;
        now.iter().filter(is_overdue).cloned().collect()
    }
}

/// The blobs that this manager lacks. Each one is read once, as its file may be damaged. `checked`: those that were.
fn lacking_here(blobs: &Blobs, all: &Inventory, checked: &mut BTreeSet<String>) -> Inventory {
    checked.retain(|hash| all.contains_key(hash));
    let mut lacking = all.clone();
    lacking.retain(|hash, item| {
        if checked.contains(hash) && blobs.has(item.kind, true, hash) {
            return false;
        }
        // A new manager may have a secret in memory, from a task of its own. It may be the last copy.
        let adopt = || blobs.intact(hash).is_some_and(|blob| blobs.write(item.kind, true, &blob).is_ok());
        let is_kept = blobs.keeps(item.kind, hash) || adopt();
        checked.extend(is_kept.then(|| hash.clone()));
        !is_kept
    });
    lacking
}

/// The findings about blobs that are lost, about those that this manager lacks, and about other managers.
fn problems(lost: &Inventory, lacking: &Inventory, others: &[String]) -> Vec<Problem> {
    let listed = |blobs: &Inventory| (!blobs.is_empty()).then(|| names(blobs, NAMES_CHARS_MAX));
    let others = (!others.is_empty()).then(|| others.join(", "));
    let texts = [
        (DataLost, listed(lost).map(|names| format!("the data of {names} is lost: no manager has it")), LOST_REMEDY),
        (DataLacking, listed(lacking).map(|names| format!("this manager lacks the data of {names}")), LACKING_REMEDY),
        (
            DataOfOthers,
            others.map(|names| format!("other managers lack the data of secrets or configs: {names}")),
            LACKING_REMEDY,
        ),
    ];
    texts.into_iter().filter_map(|(kind, what, remedy)| Some(Problem::new(kind, what?, remedy))).collect()
}

/// On a manager, reports blobs that are lost, and managers that lack some, until the program ends.
pub(crate) async fn watch(client: Client, tables: SharedTables, blobs: Blobs) -> ! {
    let mut changes = tables.changes();
    let (mut own, mut others, mut checked) = (Since(BTreeMap::new()), Since(BTreeMap::new()), BTreeSet::new());
    let (mut reporter, mut logged) = (Reporter::new(&[DataLost, DataLacking, DataOfOthers]), Inventory::new());
    loop {
        let all = {
            let tables = tables.snapshot();
            if tables.own().is_some_and(is_manager) && !blobs.is_locked() {
                inventory(&tables)
            } else {
                Inventory::new()
            }
        };
        let mut lacking = lacking_here(&blobs, &all, &mut checked);
        let (managers, behind, hosts) = {
            let tables = tables.snapshot();
            let behind = if all.is_empty() { BTreeSet::new() } else { others_lacking(&tables, &all, &lacking) };
            let behind = others.overdue(&behind);
            let hosts: Vec<_> = behind.iter().map(|id| tables.host_name(*id)).collect();
            (managers(&tables), behind, hosts)
        };
        let overdue = own.overdue(&lacking.keys().cloned().collect());
        lacking.retain(|hash, _| overdue.contains(hash));
        let lost = lost(&client, &managers, lacking.clone()).await;
        lacking.retain(|hash, _| !lost.contains_key(hash));
        // A finding has room for some names only.
        for (_, item) in lost.iter().filter(|(hash, _)| !logged.contains_key(*hash)) {
            tracing::warn!("the data of {} is lost", item.name);
        }
        let mut found = problems(&lost, &lacking, &hosts);
        for problem in found.iter_mut().filter(|problem| problem.kind == DataOfOthers) {
            problem.nodes.extend(&behind);
        }
        reporter.tell(&client, found).await;
        logged = lost;
        sleep(INTERVAL).await;
        if own.0.is_empty() && others.0.is_empty() {
            // The sender lives as long as the tables.
            let _ = timeout(CALM_INTERVAL, changes.changed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blobs::Item;
    use crate::cluster::report::TEXT_CHARS_MAX;

    #[test]
    fn only_intact_files_with_a_hash_as_their_name_are_kept() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let blobs = Blobs::at(dir.path(), &dir.path().join("memory"));
        let [secret, damaged, missing] = [b"a", b"b", b"c"].map(|blob| crate::model::crypto::sha256(blob));
        blobs.write(Kind::Secret, true, b"a")?;
        blobs.write(Kind::Config, true, b"b")?;
        std::fs::write(blobs.config(&damaged), "x")?;
        assert_eq!(kept(&blobs, vec![secret.clone(), damaged.clone(), missing, "../key".to_owned()]), [secret]);
        assert_eq!(*blobs.damaged(), [damaged].into(), "no other file was read");
        Ok(())
    }

    #[test]
    fn report_of_many_long_names_fits_and_counts_the_rest() {
        let item = |n: usize| (n.to_string(), Item { kind: Kind::Secret, name: format!("secret {n:064}") });
        let many: Inventory = (0..100).map(item).collect();
        for Problem { what, remedy, .. } in problems(&many, &many, &[]) {
            assert!(what.contains(" and 96 more") && what.len().max(remedy.len()) <= TEXT_CHARS_MAX, "{what}");
        }
    }
}
