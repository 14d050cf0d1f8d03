//! Published ports that a Docker service shares with registered endpoints. The mesh balances over both, which only a migration wants.

use std::collections::BTreeSet;

use gossipd_core::reserved::TASK_LABEL;

use crate::api::{Endpoint, EndpointFilter, Port};
use crate::client::Client;
use crate::output::{Exit, Failure};
use crate::record::network::{Protocol, PublishMode};

fn is_task(endpoint: &Endpoint) -> bool {
    endpoint.labels.contains_key(TASK_LABEL)
}

fn name(endpoint: &Endpoint) -> String {
    let of_service = endpoint.service.as_ref().map(|service| service.name.clone());
    of_service.or_else(|| endpoint.task.clone()).unwrap_or_else(|| endpoint.id.to_string())
}

/// The ports among these that all nodes publish.
fn of_mesh(ports: &[Port]) -> impl Iterator<Item = (u16, Protocol)> {
    ports.iter().filter(|port| port.mode == PublishMode::Ingress).map(|port| (port.published, port.protocol))
}

/// The endpoints with a port of the mesh: those of Docker services, and the others.
fn publishers(all: &[Endpoint], port: (u16, Protocol)) -> (Vec<&Endpoint>, Vec<&Endpoint>) {
    let publishing = all.iter().filter(|endpoint| of_mesh(&endpoint.ports).any(|own| own == port));
    publishing.partition(|endpoint| is_task(endpoint))
}

/// Refuses a service that would begin to take requests of a Docker service. One that shares the port already may go on.
///
/// # Errors
/// It would, or the daemon does not list the endpoints.
pub(crate) async fn refuse_new(client: &Client, service: &str, ports: &[Port]) -> Result<(), Failure> {
    for (number, protocol) in of_mesh(ports) {
        let filter = EndpointFilter { port: Some(format!("{number}/{protocol}")), ..EndpointFilter::default() };
        let all = client.endpoints(&filter).await?.endpoints;
        let (tasks, others) = publishers(&all, (number, protocol));
        if let Some(task) = tasks.first()
            && !others.iter().any(|other| name(other) == service)
        {
            let message = format!(
                "the Docker service {} publishes port {number}/{protocol}, and {service} would take a share of its requests; \
                 publish another port; to share the port, as in a migration, add --force",
                name(task)
            );
            return Err(Failure::new(Exit::Failed, message));
        }
    }
    Ok(())
}

/// A sentence for each shared port.
pub(crate) fn describe(all: &[Endpoint]) -> Vec<String> {
    let registered = all.iter().filter(|endpoint| !is_task(endpoint));
    let ports: BTreeSet<_> = registered.flat_map(|endpoint| of_mesh(&endpoint.ports)).collect();
    let sentence = |(number, protocol)| {
        let (tasks, others) = publishers(all, (number, protocol));
        let others = Vec::from_iter(others.into_iter().map(name).collect::<BTreeSet<_>>()).join(", ");
        Some(format!("{number}/{protocol} of the Docker service {} also leads to {others}", name(tasks.first()?)))
    };
    ports.into_iter().filter_map(sentence).collect()
}
