//! Removes the endpoints of files that no entry defines any more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd_client::api::{FILE_LABEL, Problem};
use gossipd_core::driver::Terms;
use gossipd_core::node::{Node, Write};
use gossipd_core::record::network::{Endpoint, EndpointId, EndpointState, NetworkId};

use crate::agent::daemon::Daemon;
use crate::agent::endpoints::writes;
use crate::agent::membership::Membership;

/// How long a removal waits until all nodes have seen the endpoints disabled.
const DISABLE_DEADLINE: Duration = Duration::from_secs(2);

/// Endpoints of this node.
type Obsolete = BTreeMap<NetworkId, Vec<EndpointId>>;

/// The endpoints of files that are not `present`. Those of `invalid` files stay.
pub(super) async fn obsolete(
    membership: &Membership,
    present: BTreeSet<EndpointId>,
    invalid: BTreeSet<String>,
) -> Result<Obsolete, String> {
    let find = move |node: &Node| {
        let mut obsolete = Obsolete::new();
        for (name, body) in node.endpoints().endpoints_of(node.identity().id) {
            let Ok(endpoint) = body.endpoint() else { continue };
            if endpoint.labels.get(FILE_LABEL).is_some_and(|file| !invalid.contains(file))
                && !present.contains(&name.id)
            {
                obsolete.entry(name.network).or_default().push(name.id);
            }
        }
        obsolete
    };
    membership.core.query(find).await.map_err(|error| error.to_string())
}

/// An endpoint, unless `endpoint add` or a program has replaced it. They may do that while a removal waits for the other nodes.
fn still_of_file(node: &Node, network: NetworkId, id: EndpointId) -> Option<Endpoint> {
    writes::drafted(node, network, id).filter(|endpoint| endpoint.labels.contains_key(FILE_LABEL))
}

/// Disables the endpoints on all nodes, which then do not list their services as gone. It ignores errors: the removal reports them.
pub(super) async fn disable(daemon: &Daemon, membership: &Membership, obsolete: &Obsolete) {
    for (&network, ids) in obsolete {
        let ids = ids.clone();
        let write = move |node: &Node| {
            let disabled = |id| {
                let endpoint = still_of_file(node, network, id)?;
                Some((id, Some(Endpoint { state: EndpointState::Disabled, ..endpoint })))
            };
            Write::Set { network, endpoints: ids.into_iter().filter_map(disabled).collect() }
        };
        if let Ok(Some(version)) = membership.core.write_with(Terms::Plain, write).await {
            // Right after its start, this node knows no member to wait for.
            daemon.first_sync().await;
            writes::wait_until_seen(membership, version, DISABLE_DEADLINE).await;
        }
    }
}

pub(super) async fn remove(membership: &Membership, obsolete: Obsolete) -> Result<(), String> {
    for (network, ids) in obsolete {
        let write = move |node: &Node| {
            let removed = ids.into_iter().filter(|id| still_of_file(node, network, *id).is_some());
            Write::Set { network, endpoints: removed.map(|id| (id, None)).collect() }
        };
        membership.core.write_with(Terms::Plain, write).await.map_err(|refused| Problem::from(refused).detail)?;
    }
    Ok(())
}
