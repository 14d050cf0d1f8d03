//! Which handler answers a request.

use serde_json::Value;

use super::api::Api;
use super::http::Request;
use super::refusal::{Reply, refuse};
use crate::blobs::Kind;
use crate::model::json::field;

fn is_overlay(network: &Value) -> bool {
    field(network, "Driver") == "overlay" || field(network, "Scope") == "swarm"
}

/// Whether a request writes a document.
pub(super) fn is_write(request: &Request) -> bool {
    let path: Vec<&str> = request.path.trim_matches('/').split('/').collect();
    match (request.method.as_str(), path.as_slice()) {
        ("POST" | "DELETE", ["services" | "secrets" | "configs", ..] | ["swarm", "update"]) => true,
        ("POST", ["networks", "create"]) => is_overlay(&request.body),
        _ => false,
    }
}

impl Api {
    /// Answers a request, or returns `None` if it is the local engine's.
    pub(super) async fn answer(&self, request: &Request) -> Option<Reply> {
        let path: Vec<&str> = request.path.trim_matches('/').split('/').collect();
        let reply = match (request.method.as_str(), path.as_slice()) {
            ("GET", ["info"]) => self.info().await,
            ("GET", ["swarm"]) => self.swarm().await,
            ("POST", ["swarm", "init"]) => self.init(&request.body).await,
            ("POST", ["swarm", "join"]) => self.join(&request.body).await,
            ("POST", ["swarm", "leave"]) => self.leave(request).await,
            ("POST", ["swarm", "update"]) => self.update_swarm(request).await,
            ("GET", ["swarm", "unlockkey"]) => self.unlock_key().await,
            ("POST", ["swarm", "unlock"]) => self.unlock(&request.body).await,
            (_, ["swarm", ..]) => Err(refuse(404, "page not found")),
            ("GET", ["nodes"]) => self.nodes(request).await,
            ("GET", ["nodes", node]) => self.node(node).await,
            ("POST", ["nodes", node, "update"]) => self.update_node(node, request).await,
            ("DELETE", ["nodes", node]) => self.remove_node(node, request).await,
            ("GET", ["services"]) => self.services(request).await,
            ("POST", ["services", "create"]) => self.create_service(request).await,
            ("GET", ["services", service]) => self.service(service, request).await,
            ("POST", ["services", service, "update"]) => self.update_service(service, request).await,
            ("DELETE", ["services", service]) => self.remove_service(service).await,
            ("GET", ["tasks"]) => self.tasks(request).await,
            ("GET", ["tasks", task]) => self.task(task).await,
            ("GET", ["secrets"]) => self.files(Kind::Secret, request).await,
            ("POST", ["secrets", "create"]) => self.create_file(Kind::Secret, &request.body).await,
            ("GET", ["secrets", secret]) => self.inspect_file(Kind::Secret, secret).await,
            ("POST", ["secrets", secret, "update"]) => self.update_file(Kind::Secret, secret, request).await,
            ("DELETE", ["secrets", secret]) => self.remove_file(Kind::Secret, secret).await,
            ("GET", ["configs"]) => self.files(Kind::Config, request).await,
            ("POST", ["configs", "create"]) => self.create_file(Kind::Config, &request.body).await,
            ("GET", ["configs", config]) => self.inspect_file(Kind::Config, config).await,
            ("POST", ["configs", config, "update"]) => self.update_file(Kind::Config, config, request).await,
            ("DELETE", ["configs", config]) => self.remove_file(Kind::Config, config).await,
            ("GET", ["networks"]) => self.networks(request).await,
            ("GET", ["networks", network]) => self.network(network, request).await?,
            ("DELETE", ["networks", network]) => self.remove_network(network).await?,
            ("POST", ["networks", network, "connect"]) => self.connect(network, &request.body).await?,
            ("POST", ["networks", network, "disconnect"]) => self.disconnect(network, &request.body).await?,
            ("POST", ["networks", "prune"]) => self.prune_networks(request).await,
            ("POST", ["networks", "create"]) if is_overlay(&request.body) => {
                match self.refuse_name_of_local(request).await {
                    Some(refusal) => Err(refusal),
                    None => self.create_network(&request.body).await,
                }
            }
            ("POST", ["networks", "create"]) => Err(self.refuse_name_of_overlay(request).await?),
            _ => return None,
        };
        Some(reply)
    }
}
