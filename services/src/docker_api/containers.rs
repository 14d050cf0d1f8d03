//! Containers as clients see them: with the overlay networks in which they are, instead of the network of all tasks.

use gossipd_core::reserved::TASK_LABEL;
use serde_json::{Value, json};

use super::api::Api;
use super::http::Request;
use super::refusal::{Reply, refuse};
use crate::cluster::documents::Documents;
use crate::engine::containers::Container;
use crate::engine::escape;
use crate::model::attached::{MAC_ADDRESS, Overlays, SHORT_ID_CHARS};
use crate::model::json::{entry, field, list, path, text};
use crate::model::network::{DOCKER_NETWORK, NetworkSpec};

/// The filter of `docker ps` for the containers of tasks, or for all other containers.
pub(super) const IS_TASK: &str = "is-task";

/// Shows the overlay networks of a container.
fn show_networks(container: &mut Value, attached: &Overlays, overlays: &Documents<NetworkSpec>) {
    let spec = attached.text();
    let name = |id: &str| overlays.find(id).map_or_else(|| id.to_owned(), |network| network.name.clone());
    let short_id: String = text(field(container, "Id")).chars().take(SHORT_ID_CHARS).collect();
    let mode = text(path(container, "HostConfig.NetworkMode")) == DOCKER_NETWORK;
    let Some(settings) = entry(container, "NetworkSettings").and_then(|settings| entry(settings, "Networks")) else {
        return;
    };
    let Some(networks) = settings.as_object_mut() else { return };
    let own = networks.remove(DOCKER_NETWORK).unwrap_or_default();
    for member in list(field(spec, "Networks")) {
        let id = text(field(member, "Target"));
        let aliases = list(field(member, "Aliases")).iter().map(text).chain([short_id.as_str()]);
        let mut shown = own.as_object().cloned().unwrap_or_default();
        let changed = json!({ "NetworkID": id, "Aliases": Vec::from_iter(aliases), "DriverOpts": null });
        shown.extend(changed.as_object().cloned().unwrap_or_default());
        shown.extend(attached.mac_address().map(|wanted| (MAC_ADDRESS.to_owned(), wanted.into())));
        networks.insert(name(id), shown.into());
    }
    let Some(config) = container.get_mut("HostConfig").and_then(Value::as_object_mut) else { return };
    if let (true, Some(first)) = (mode, attached.membership.networks().next()) {
        config.insert("NetworkMode".to_owned(), name(first).into());
    }
    // The name servers that the user has chosen, without the agent.
    let servers = path(spec, "TaskTemplate.ContainerSpec.DNSConfig.Nameservers");
    if config.contains_key("Dns") {
        config.insert("Dns".to_owned(), list(servers).into());
    }
}

impl Api {
    /// Whether containers may be in overlay networks. Otherwise, clients see them as the engine does.
    pub(super) fn has_attachable_network(&self) -> bool {
        self.tables.snapshot().overlays.all().any(|network| network.spec.is_attachable)
    }

    /// One container, or a list. None: the engine needs more time, or refuses, and answers the client itself.
    pub(super) async fn containers(&self, request: &Request) -> Option<Reply> {
        let mut found = self.docker.get(&request.target).await.ok()?;
        if let Some(spec) = found.is_object().then(|| Container::parse(&found).ok()?.overlays()).flatten() {
            show_networks(&mut found, &spec, &self.tables.snapshot().overlays);
        }
        if let Some(listed) = found.as_array_mut() {
            self.show_listed(listed).await;
        }
        Some(Ok(found))
    }

    /// A list with the filter [`IS_TASK`]. For the engine, only the containers of its own Swarm are tasks.
    pub(super) async fn containers_by_kind(&self, request: &Request) -> Reply {
        let filters = request.filters();
        let wants_tasks = match filters.words(IS_TASK) {
            [word] if word == "true" || word == "1" => true,
            [word] if word == "false" || word == "0" => false,
            words => {
                return Err(refuse(
                    400,
                    format!("invalid filter '{IS_TASK}={}': expected true or false", words.join(",")),
                ));
            }
        };
        // A limit counts after the filter, and includes stopped containers.
        let limit = request.parameter("limit").and_then(|limit| limit.parse().ok()).filter(|limit| *limit > 0);
        let (all, size, others) =
            (request.is_set("all") || limit.is_some(), request.is_set("size"), filters.without(IS_TASK));
        let target =
            format!("{}/containers/json?all={all}&size={size}&filters={}", request.version_prefix(), escape(&others));
        let answer = self.docker.send("GET", &target, None).await?;
        let status = answer.status;
        let found = answer.json().map_err(|error| refuse(status, format!("{error:#}")))?;
        let wanted =
            list(&found).iter().filter(|listed| field(listed, "Labels").get(TASK_LABEL).is_some() == wants_tasks);
        let mut listed = Vec::from_iter(wanted.take(limit.unwrap_or(usize::MAX)).cloned());
        self.show_listed(&mut listed).await;
        Ok(listed.into())
    }

    async fn show_listed(&self, listed: &mut [Value]) {
        for one in listed {
            let is_attached = path(one, "NetworkSettings.Networks").get(DOCKER_NETWORK).is_some();
            if is_attached && field(one, "Labels").get(TASK_LABEL).is_none()
                // The list does not say in which networks it is. It may be gone.
                && let Ok(container) = self.container(text(field(one, "Id"))).await
                && let Some(spec) = container.overlays()
            {
                show_networks(one, &spec, &self.tables.snapshot().overlays);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "tests")]

    use super::*;

    #[test]
    fn overlay_networks_are_shown_instead_of_the_one_of_all_tasks() {
        let own = json!({ "IPAddress": "10.210.1.5", "NetworkID": "x", "Aliases": ["0123456789ab"], "DriverOpts": { "a": "b" } });
        let mut container = json!({ "Id": "0123456789abcdef", "HostConfig": { "NetworkMode": "gossipd", "Dns": ["10.210.1.1", "10.9.9.9"] },
            "NetworkSettings": { "Networks": { "gossipd": own, "local": {} } } });
        let spec = json!({ "Networks": [{ "Target": "gone", "Aliases": ["tool"] }] });
        show_networks(&mut container, &Overlays::new(spec), &Documents::new(""));
        let shown = json!({ "IPAddress": "10.210.1.5", "NetworkID": "gone", "Aliases": ["tool", "0123456789ab"], "DriverOpts": null });
        assert_eq!(container["NetworkSettings"]["Networks"], json!({ "gone": shown, "local": {} }));
        assert_eq!(container["HostConfig"], json!({ "NetworkMode": "gone", "Dns": [] }));
    }
}
