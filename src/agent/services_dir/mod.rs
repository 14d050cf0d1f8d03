//! The services directory: files that register services of this machine (`services.d/*.toml`).
//!
//! Each `[[service]]` in a file becomes an endpoint, as `gossipctl endpoint add` makes it. The daemon reads the files when
//! it starts, when the node joins a cluster, and at SIGHUP. It labels the endpoints with their file. An endpoint whose
//! entry has gone is [removed](removal). While a file has a mistake, its endpoints stay as they are, and the finding
//! `services-invalid` names the line. A missing directory is empty, and has that finding only if services have gone with it.
//!
//! A new key or kind of health check also needs its label in `api/network`, its code in `agent/health_checks`, its option in
//! `gossipctl/commands/endpoint/add`, and `docs/discovery.md`.

mod files;
mod removal;
mod review;
mod unchanged;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use gossipd_client::api::{FILE_LABEL, ProblemKind};
use gossipd_core::node::Node;
use tokio::sync::watch;

pub(super) use self::review::{Review, review};
use super::blocking::off_thread;
use super::daemon::{Daemon, ServiceError};
use super::endpoints::writes;
use super::membership::Membership;

/// Whether a file with this text has no mistake.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn is_valid(text: &str) -> bool {
    files::parse("a.toml", text).is_ok()
}

/// Registers the services until `stop`, again after each change of `reloads` and of the membership.
pub(super) async fn run(daemon: Arc<Daemon>, mut reloads: watch::Receiver<u64>, mut stop: watch::Receiver<bool>) {
    let mut memberships = daemon.memberships();
    let mut has_lost_services = false;
    loop {
        memberships.borrow_and_update();
        reloads.borrow_and_update();
        if let Some(membership) = daemon.membership() {
            let dir = &daemon.settings.services_dir;
            has_lost_services = is_missing(dir).await && (has_lost_services || has_services(&membership).await);
            let mut errors = Vec::new();
            if has_lost_services {
                tracing::error!(dir = %dir.display(), "the services directory is missing: its services are removed");
                errors.push(ServiceError::Missing(dir.clone()));
            }
            for error in load(&daemon, &membership, has_lost_services).await {
                tracing::error!("{error}");
                errors.push(ServiceError::InFile(error));
            }
            daemon.note_service_errors(errors);
            review::log_warnings(daemon.settings.services_dir.clone()).await;
        }
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            Ok(()) = memberships.changed() => {}
            Ok(()) = reloads.changed() => {}
            else => return,
        }
    }
}

async fn is_missing(dir: &Path) -> bool {
    let dir = dir.to_owned();
    off_thread(move || matches!(dir.try_exists(), Ok(false))).await
}

/// Whether this node has endpoints of files.
async fn has_services(membership: &Membership) -> bool {
    let has_some = |node: &Node| {
        let mut own = node.endpoints().endpoints_of(node.identity().id);
        own.any(|(_, body)| body.endpoint().is_ok_and(|endpoint| endpoint.labels.contains_key(FILE_LABEL)))
    };
    membership.core.query(has_some).await.unwrap_or(false)
}

/// Registers the services of all files. Returns the mistakes, as `FILE:LINE: MESSAGE`.
async fn load(daemon: &Daemon, membership: &Membership, has_vanished: bool) -> Vec<String> {
    let dir = daemon.settings.services_dir.as_path();
    let path = dir.to_owned();
    let files = match off_thread(move || files::read(&path)).await {
        Ok(files) => files,
        Err(error) => return vec![error],
    };
    let (mut errors, mut invalid, mut services) = (Vec::new(), BTreeSet::new(), Vec::new());
    let mut fail = |file: &str, error: &str| {
        errors.push(format!("{}:{error}", dir.join(file).display()));
        invalid.insert(file.to_owned());
    };
    for (file, text) in files {
        match text.and_then(|text| files::parse(&file, &text)) {
            Ok(found) => services.extend(found),
            Err(error) => fail(&file, &error),
        }
    }
    let (services, refused) = files::name_tasks(services);
    refused.iter().for_each(|(service, error)| fail(&service.file, &format!("{}: {error}", service.line)));
    let entries =
        services.iter().map(|service| ((service.file.clone(), service.spec.task.clone()), service.is_watched));
    membership.ports.set_files(entries.collect());
    let mut by_network: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for service in services {
        by_network.entry(service.network.clone()).or_default().push(service);
    }
    let (mut present, mut unregistered) = (BTreeSet::new(), BTreeSet::new());
    for (network, services) in by_network {
        // One write for all. If it is refused, each half of them by itself, until the cause is found.
        let mut parts = vec![services.as_slice()];
        while let Some(part) = parts.pop() {
            let set = part.iter().map(|service| service.spec.clone()).collect();
            let keep_states = unchanged::keeper(membership, part.to_vec());
            match (writes::set_with(membership, network.clone(), set, Vec::new(), keep_states).await, part) {
                (Ok(written), _) => present.extend(written.ids),
                (Err(problem), [one]) if problem.known_kind() == Some(ProblemKind::BadRequest) => {
                    fail(&one.file, &format!("{}: {}", one.line, problem.detail));
                }
                // Not a mistake of this entry: this node has no room for more, or cannot write.
                (Err(problem), [one]) => {
                    let further: Vec<_> = parts.drain(..).flatten().collect();
                    let more = match further.len() {
                        0 => String::new(),
                        count => format!("; {count} further services are not registered either"),
                    };
                    fail(&one.file, &format!("{}: {}{more}", one.line, problem.detail));
                    unregistered.extend(further.into_iter().map(|service| service.file.clone()));
                }
                (Err(_), _) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
            }
        }
    }
    invalid.append(&mut unregistered);
    let removed = async {
        let obsolete = removal::obsolete(membership, present, invalid).await?;
        // A directory that has vanished is an accident, so its services are listed as gone.
        if !has_vanished {
            removal::disable(daemon, membership, &obsolete).await;
        }
        removal::remove(membership, obsolete).await
    };
    errors.extend(removed.await.err());
    errors
}
