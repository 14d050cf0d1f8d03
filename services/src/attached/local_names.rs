//! The names that the engine answers in the local networks of a container. A service with one of them must not take the place of a neighbour.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde_json::Value;

use crate::docker::{Docker, escape};
use crate::json_fields::{field, list, path, text};
use crate::scheduler::docker_network::DOCKER_NETWORK;

/// The engine's default network. It has no names.
const DEFAULT_NETWORK: &str = "bridge";

/// The aliases of containers, by the ids of their connections to a network. They never change.
#[derive(Debug, Default)]
pub(super) struct LocalNames {
    used: BTreeMap<String, Vec<String>>,
    /// Not used since the last call of [`LocalNames::forget`].
    unused: BTreeMap<String, Vec<String>>,
}

/// The names of a container in a network, beside its own one.
fn aliases(container: &Value, network: &str) -> Vec<String> {
    let own = field(path(container, "NetworkSettings.Networks"), network);
    let all = [field(own, "Aliases"), field(own, "DNSNames")].into_iter().flat_map(list);
    all.map(|alias| text(alias).to_ascii_lowercase()).collect()
}

impl LocalNames {
    /// Forgets what was not used since the last call.
    pub(super) fn forget(&mut self) {
        self.unused = std::mem::take(&mut self.used);
    }

    /// The names that a container finds, in lower case. None: it is in no local network.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(super) async fn of(&mut self, docker: &Docker, container: &Value) -> Result<Option<BTreeSet<String>>> {
        let networks = path(container, "NetworkSettings.Networks").as_object().into_iter().flatten();
        let mut found: Option<BTreeSet<_>> = None;
        for (network, own) in networks.filter(|(name, _)| *name != DOCKER_NETWORK) {
            let names = found.get_or_insert_default();
            if network == DEFAULT_NETWORK {
                continue;
            }
            let links = list(field(own, "Links")).iter().filter_map(|link| text(link).rsplit(':').next());
            names.extend(links.map(str::to_ascii_lowercase));
            let listed = docker.get(&format!("/networks/{}", escape(text(field(own, "NetworkID"))))).await?;
            for (id, one) in field(&listed, "Containers").as_object().into_iter().flatten() {
                names.insert(text(field(one, "Name")).to_ascii_lowercase());
                let connection = text(field(one, "EndpointID"));
                let mut known = self.unused.remove(connection).or_else(|| self.used.remove(connection));
                if known.is_none() {
                    // It may have ended meanwhile.
                    let inspected = docker.get(&format!("/containers/{}/json", escape(id))).await;
                    known = inspected.ok().map(|inspected| aliases(&inspected, network));
                }
                names.extend(known.iter().flatten().cloned());
                self.used.extend(known.map(|known| (connection.to_owned(), known)));
            }
        }
        Ok(found)
    }
}
