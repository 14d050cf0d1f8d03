//! `gossipctl endpoint services`: lists each service with the number of its usable endpoints. [Alternatives](Server) count as one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clap::Args;
use gossipd::cli::table::{printable, table};
use gossipd_core::reserved::TASK_LABEL;
use gossipd_core::traffic::Server;
use serde::Serialize;

use crate::api::{Endpoint, EndpointFilter, Endpoints, Member, MemberFilter, Offer, tags};
use crate::client::Client;
use crate::names::first_names;
use crate::options::ListArgs;
use crate::output::{Failure, Outcome, isolation_warning};

/// Nodes, ports and tags in one row, at most.
const NAMED_MAX: usize = 5;

/// Arguments of `endpoint services`.
#[derive(Debug, Args)]
pub(crate) struct ServicesArgs {
    #[command(flatten)]
    list: ListArgs,
}

#[derive(Debug, Default, Serialize)]
struct Service {
    name: String,
    /// `docker` if all its endpoints are tasks of the services agent, otherwise `registered`.
    kind: &'static str,
    usable: usize,
    total: usize,
    ports: BTreeSet<String>,
    nodes: BTreeSet<String>,
    /// Each tag in lower case, with the number of its usable endpoints.
    tags: BTreeMap<String, usize>,
}

/// Runs `endpoint services`.
pub(super) async fn run(socket: &Path, args: ServicesArgs) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    let Endpoints { endpoints, isolated_ms, .. } = client.endpoints(&EndpointFilter::default()).await?;
    let services = count(&endpoints, &client.members(&MemberFilter::default()).await?.members);

    let names = |all: &[Service]| all.iter().map(|service| format!("{}\n", printable(&service.name))).collect();
    let out = args.list.text(&services, names)?.unwrap_or_else(|| {
        let some = |all: &BTreeSet<String>| printable(&first_names(&Vec::from_iter(all), NAMED_MAX));
        // The last column exists only if it has something to say.
        let has_tags = services.iter().any(|service| !service.tags.is_empty());
        let rows = services.iter().map(|Service { name, kind, usable, total, ports, nodes, tags }| {
            let mut row =
                vec![printable(name), (*kind).to_owned(), format!("{usable}/{total}"), some(ports), some(nodes)];
            row.extend(has_tags.then(|| some(&tags.iter().map(|(tag, count)| format!("{tag}: {count}")).collect())));
            row
        });
        let mut header = vec!["SERVICE", "KIND", "USABLE", "PORTS", "NODES"];
        header.extend(has_tags.then_some("TAGS"));
        table(&header, rows)
    });
    Ok(Outcome { out, warnings: isolated_ms.map(isolation_warning).into_iter().collect(), ..Outcome::default() })
}

fn count(endpoints: &[Endpoint], members: &[Member]) -> Vec<Service> {
    let members: BTreeMap<_, _> = members.iter().map(|member| (member.id, member)).collect();
    let mut services = BTreeMap::new();
    let mut known = BTreeSet::new();
    let mut serving = BTreeSet::new();
    for endpoint in endpoints {
        let Some(of) = &endpoint.service else { continue };
        let new = || Service { name: of.name.clone(), kind: "docker", ..Service::default() };
        let service = services.entry(&of.name).or_insert_with(new);
        if !endpoint.labels.contains_key(TASK_LABEL) {
            service.kind = "registered";
        } else if endpoint.addresses.is_empty() {
            // The record of a task that does not run.
            continue;
        }

        let owner = members.get(&endpoint.node);
        let is_usable = owner.and_then(|owner| endpoint.offer(owner)) == Some(Offer::Usable);
        let ports = endpoint.ports.iter().map(|port| (port.protocol, port.published, port.target));
        let server = Server::new((endpoint.node, endpoint.network), &of.name, &endpoint.addresses, ports);
        service.total += usize::from(server.is_none_or(|server| known.insert(server)));
        service.usable += usize::from(is_usable && server.is_none_or(|server| serving.insert(server)));
        for tag in tags(&endpoint.labels).map(str::to_lowercase).collect::<BTreeSet<_>>() {
            *service.tags.entry(tag).or_default() += usize::from(is_usable);
        }

        service.ports.extend(endpoint.ports.iter().map(|port| format!("{}/{}", port.published, port.protocol)));
        service
            .nodes
            .insert(owner.and_then(|owner| owner.hostname.clone()).unwrap_or_else(|| endpoint.node.to_string()));
    }
    services.into_values().collect()
}
