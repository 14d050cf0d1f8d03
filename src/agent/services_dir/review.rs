//! What can be said of the services directory without a cluster. Whether a network exists, and whether this node has room for the
//! services, shows only when they are registered.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use gossipd_client::api::{CHECK_LOGIN_REFUSAL, check_traffic_labels, check_without_login};
use gossipd_core::record::dns_problem;
use gossipd_core::record::network::{Cidr, HOST_NETWORK};
use gossipd_core::reserved::idle_monitor_label;

use super::files::{self, Registration};
use crate::agent::convert::parse_endpoint;
use crate::agent::health_checks::Check;

/// Messages about the directory, as `FILE:LINE: MESSAGE`.
#[derive(Debug, Default)]
pub(in crate::agent) struct Review {
    /// Services that cannot be registered as they are written.
    pub(in crate::agent) errors: Vec<String>,
    /// Valid, but probably not what the writer has meant.
    pub(in crate::agent) warnings: Vec<String>,
}

/// Reads and checks all files.
pub(in crate::agent) fn review(dir: &Path) -> Review {
    let files = match files::read(dir) {
        Ok(files) => files,
        Err(error) => return Review { errors: vec![error], warnings: Vec::new() },
    };
    let path = |file: &str| dir.join(file).display().to_string();
    let at = |service: &Registration, message: &str| format!("{}:{}: {message}", path(&service.file), service.line);

    let mut review = Review::default();
    for file in files::unread(dir) {
        review
            .warnings
            .push(format!("{}: not read: services are in TOML files whose names end with .toml", path(&file)));
    }
    let mut services = Vec::new();
    for (file, text) in files {
        let has_label_table = text.as_ref().is_ok_and(|text| text.contains("[service.labels]"));
        match text.and_then(|text| files::parse(&file, &text)) {
            Ok(found) => {
                for service in &found {
                    review.warnings.extend(doubts(service, has_label_table).iter().map(|doubt| at(service, doubt)));
                }
                services.extend(found);
            }
            Err(error) => review.errors.push(format!("{}:{error}", path(&file))),
        }
    }

    let (services, refused) = files::name_tasks(services);
    review.errors.extend(refused.iter().map(|(service, error)| at(service, error)));
    review.errors.extend(services.iter().filter_map(|service| Some(at(service, &check(service).err()?))));
    review
}

/// Logs the warnings of [`review`]. The daemon finds the errors when it registers the services.
pub(super) async fn log_warnings(dir: PathBuf) {
    let review = tokio::task::spawn_blocking(move || review(&dir)).await.unwrap_or_default();
    for warning in review.warnings {
        tracing::warn!("{warning}");
    }
}

fn doubts(service: &Registration, has_label_table: bool) -> Vec<String> {
    let mut doubts = Vec::new();
    let name = service.spec.service.as_ref().map(|service| service.name.as_str()).unwrap_or_default();
    doubts.extend(dns_problem(name).map(|why| format!("DNS cannot have the service {name:?}, because {why}")));
    doubts.extend(idle_monitor_label(&service.spec.labels));

    // A valid entry has its name and its port, so labels with these keys are meant.
    let has_slipped =
        |key: &&String| has_label_table && files::is_key(key) && !["name", "port"].contains(&key.as_str());
    for key in service.spec.labels.keys().filter(has_slipped) {
        doubts.push(format!(
            "{key} stands below [service.labels], so it is a label: if you mean the setting, move it above that line"
        ));
    }
    doubts
}

/// The checks of a write that need no cluster.
fn check(service: &Registration) -> Result<(), String> {
    if check_without_login(&service.spec.labels).is_some() {
        return Err(CHECK_LOGIN_REFUSAL.to_owned());
    }
    let (_, mut endpoint) = parse_endpoint(service.spec.clone()).map_err(|problem| problem.detail)?;
    if endpoint.addresses.is_empty() && service.network == HOST_NETWORK {
        // It stands for the address of the node.
        endpoint.addresses.push(Cidr::host(Ipv4Addr::LOCALHOST.into()));
    }
    check_traffic_labels(&endpoint.labels)?;
    Check::of_labels(&endpoint.labels).map_err(|problem| problem.detail)?;
    endpoint.validate().map_err(|error| error.to_string())
}
