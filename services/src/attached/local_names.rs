//! The names that the engine answers in the local networks of a container. A service with one of them must not take the place of a neighbour.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use crate::engine::Docker;
use crate::engine::containers::Container;
use crate::model::network::DOCKER_NETWORK;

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
fn aliases(container: &Container, network: &str) -> Vec<String> {
    let own = container.network_settings.networks.get(network).into_iter();
    own.flat_map(|own| own.aliases.iter().chain(&own.dns_names)).map(|alias| alias.to_ascii_lowercase()).collect()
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
    pub(super) async fn of(&mut self, docker: &Docker, container: &Container) -> Result<Option<BTreeSet<String>>> {
        let networks = container.network_settings.networks.iter();
        let mut found: Option<BTreeSet<_>> = None;
        for (network, own) in networks.filter(|(name, _)| *name != DOCKER_NETWORK) {
            let names = found.get_or_insert_default();
            if network == DEFAULT_NETWORK {
                continue;
            }
            let links = own.links.iter().filter_map(|link| link.rsplit(':').next());
            names.extend(links.map(str::to_ascii_lowercase));
            let listed = docker.network(&own.network).await?;
            for (id, one) in &listed.containers {
                names.insert(one.name.to_ascii_lowercase());
                let connection = &one.connection;
                let mut known = self.unused.remove(connection).or_else(|| self.used.remove(connection));
                if known.is_none() {
                    // The container may have ended meanwhile.
                    let inspected = docker.container(id).await;
                    known = inspected.ok().map(|inspected| aliases(&inspected, network));
                }
                names.extend(known.iter().flatten().cloned());
                self.used.extend(known.map(|known| (connection.clone(), known)));
            }
        }
        Ok(found)
    }
}
