//! `docker run --network` and `docker network connect` for overlay networks: requests for the local engine, which the agent completes
//! ([`crate::model::attached`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::record::network::ENDPOINT_LABEL_BYTES_MAX;
use gossipd_core::reserved::CONTAINER_LABEL;
use serde_json::{Value, json};

use super::api::Api;
use super::http::Request;
use super::refusal::{Refusal, Reply, refuse};
use crate::attached::Starting;
use crate::cluster::documents::Documents;
use crate::engine::containers::Container;
use crate::engine::escape;
use crate::engine::name_servers::{find_services_with_any_option, name_servers};
use crate::model::attached::{MAC_ADDRESS, Overlays};
use crate::model::document::Document;
use crate::model::json::{entry, field, field_mut, is_blank, list, path, text};
use crate::model::net::Subnet;
use crate::model::network::{DOCKER_NETWORK, HOST_NETWORK, NetworkSpec};

/// Longest text about a container, in bytes. With its name, it has to fit into the label of an endpoint.
const TEXT_BYTES_MAX: usize = ENDPOINT_LABEL_BYTES_MAX - 1_024;

type Overlay = Document<NetworkSpec>;

/// An overlay network as the text about a container has it.
fn member_of(network: &Overlay, settings: &Value) -> Result<Value, Refusal> {
    let name = &network.name;
    if !network.spec.is_attachable {
        let message = format!(
            "Could not attach to network {name}: rpc error: code = PermissionDenied desc = network {name} not manually attachable: create it with --attachable"
        );
        return Err(refuse(403, message));
    }
    if !is_blank(field(settings, "IPAMConfig")) {
        let message = format!(
            "no address can be chosen in the overlay network {name}: the agent takes one of the node's subnet. Leave out --ip, --ip6 and --link-local-ip"
        );
        return Err(refuse(400, message));
    }
    let mut member = json!({ "Target": network.id, "Aliases": list(field(settings, "Aliases")) });
    copy_mac_address(settings, &mut member);
    Ok(member)
}

fn copy_mac_address(from: &Value, member: &mut Value) {
    let wanted = text(field(from, MAC_ADDRESS));
    if let Some(fields) = member.as_object_mut().filter(|_| !wanted.is_empty()) {
        fields.insert(MAC_ADDRESS.to_owned(), wanted.into());
    }
}

/// The text about a container in these networks. Its name servers are those that the user wants. The agent may be among them: the container was in
/// other overlay networks, or it is a copy of one.
fn new_spec<'a>(networks: &[Value], servers: impl Iterator<Item = &'a str>, subnet: Subnet) -> Value {
    let servers: Vec<_> = servers.filter(|server| *server != subnet.gateway().to_string()).collect();
    json!({ "Networks": networks, "TaskTemplate": { "ContainerSpec": { "DNSConfig": { "Nameservers": servers } } } })
}

/// Refuses a text that no endpoint can have. Only the aliases are the user's.
fn check_spec(spec: Value) -> Result<Overlays, Refusal> {
    let text = spec.to_string();
    if text.len() <= TEXT_BYTES_MAX && !text.chars().any(char::is_control) {
        return Ok(Overlays::new(spec));
    }
    let message = format!("the aliases have control characters, or more than {TEXT_BYTES_MAX} bytes: choose others");
    Err(refuse(400, message))
}

/// The networks of a new container, as the client calls them.
fn references(container: &Value) -> BTreeSet<String> {
    let settings = path(container, "NetworkingConfig.EndpointsConfig").as_object().into_iter().flatten();
    let mode = text(path(container, "HostConfig.NetworkMode")).to_owned();
    settings.map(|(name, _)| name.clone()).chain([mode]).collect()
}

/// Replaces the overlay networks of a new container by the one of all tasks.
fn complete(container: &mut Value, overlays: &BTreeMap<String, Arc<Overlay>>, subnet: Subnet) -> Result<(), Refusal> {
    let mode = text(path(container, "HostConfig.NetworkMode")).to_owned();
    let mut settings = path(container, "NetworkingConfig.EndpointsConfig").as_object().cloned().unwrap_or_default();
    let links = settings.get(&mode).map(|own| field(own, "Links").clone());
    let mut members = Vec::new();
    for (reference, network) in overlays {
        let mut member = member_of(network, &settings.remove(reference).unwrap_or_default())?;
        // Clients before version 25 have one address for the whole container.
        if *reference == mode {
            copy_mac_address(container, &mut member);
        }
        members.push(member);
    }
    let spec = check_spec(new_spec(&members, list(path(container, "HostConfig.Dns")).iter().map(text), subnet))?;
    let own = json!({ "Links": links, "MacAddress": spec.mac_address(), "DriverOpts": { CONTAINER_LABEL: spec.text().to_string() } });
    settings.insert(DOCKER_NETWORK.to_owned(), own);
    let mut set = |object: &str, name: &str, value: Value| {
        if let Some(place) = entry(container, object).and_then(|object| entry(object, name)) {
            *place = value;
        }
    };
    set("NetworkingConfig", "EndpointsConfig", settings.into());
    set("HostConfig", "Dns", name_servers(subnet, &spec.membership).into());
    if overlays.contains_key(&mode) {
        set("HostConfig", "NetworkMode", DOCKER_NETWORK.into());
    }
    Ok(())
}

impl Api {
    /// The overlay network with this name or id. A network of the local engine with the name comes first: containers used it before they could use
    /// overlay networks.
    async fn overlay(&self, reference: &str) -> Option<Arc<Overlay>> {
        let own = ["", "default", "bridge", "none", HOST_NETWORK, DOCKER_NETWORK];
        if own.contains(&reference) || reference.starts_with("container:") {
            return None;
        }
        let find = |networks: &Documents<NetworkSpec>| {
            networks.all().find(|network| network.name == reference || network.id == reference).cloned()
        };
        let known = find(&self.tables.snapshot().overlays);
        match self.local_network(reference).await {
            Some(local) if known.is_none() || local == reference => None,
            // The network may have been created a moment ago.
            None if known.is_none() => find(&self.overlays().await),
            _ => known,
        }
    }

    /// Completes a request for a new container. Returns whether it has changed: the container is in an overlay network.
    pub(super) async fn complete_container(&self, request: &mut Request) -> Result<bool, Refusal> {
        let mut overlays = BTreeMap::new();
        for reference in references(&request.body) {
            if let Some(network) = self.overlay(&reference).await {
                overlays.insert(reference, network);
            }
        }
        if overlays.is_empty() {
            return Ok(false);
        }
        self.check_name(request.parameter("name").unwrap_or_default())?;
        let (_, subnet, used) = self.attached.ensure_network().await?;
        complete(&mut request.body, &overlays, subnet)?;
        // With a hardware address, it should keep this connection to the engine's network.
        let own = request.body.pointer_mut(&format!("/NetworkingConfig/EndpointsConfig/{DOCKER_NETWORK}"));
        if let Some(own) = own.filter(|own| field(own, MAC_ADDRESS).is_string()).and_then(Value::as_object_mut) {
            let chosen = self.local.addresses.choose(subnet, &used, &Arc::default())?;
            own.insert("IPAMConfig".to_owned(), json!({ "IPv4Address": chosen.address }));
        }
        find_services_with_any_option(&mut request.body);
        Ok(true)
    }

    /// Refuses the name of a container in overlay networks if a service has it: the engine would lead the tasks of this node to the container, in
    /// whatever networks they are.
    fn check_name(&self, name: &str) -> Result<(), Refusal> {
        let tables = self.tables.snapshot();
        let Some(service) = tables.services.called(name).next() else { return Ok(()) };
        let message = format!(
            "the name {name} belongs to service {}, whose place the container would take for tasks on this node: choose another one. As --network-alias, it is possible",
            service.name
        );
        Err(refuse(409, message))
    }

    /// Refuses a new name of a container if a service has that name.
    pub(super) async fn check_new_name(&self, reference: &str, name: &str) -> Result<(), Refusal> {
        let container = self.container(reference).await.ok();
        if container.and_then(|container| container.overlays()).is_some() { self.check_name(name) } else { Ok(()) }
    }

    /// What the engine says of a container.
    pub(super) async fn container(&self, reference: &str) -> Result<Container, Refusal> {
        let answer = self.docker.send("GET", &format!("/containers/{}/json", escape(reference)), None).await?;
        let status = answer.status;
        Ok(Container::parse(&answer.json().map_err(|error| refuse(status, format!("{error:#}")))?)?)
    }

    /// Gives a container that is about to start its place in its overlay networks, which it has until the value is dropped.
    pub(super) async fn prepare_start(&self, reference: &str) -> Result<Option<Starting>, Refusal> {
        // The engine says why it knows no such container.
        let Ok(container) = self.container(reference).await else { return Ok(None) };
        let Some(spec) = container.overlays().filter(|_| !container.state.running) else {
            return Ok(None);
        };
        let networks = self.overlays().await;
        if let Some(gone) = spec.membership.networks().find(|id| networks.find(id).is_none()) {
            let message = format!(
                "Could not attach to network {gone}: it does not exist any more. To start the container without it: docker network disconnect {gone} {}",
                container.name()
            );
            return Err(refuse(404, message));
        }
        Ok(self.attached.attach(&container, &spec, true).await?)
    }

    /// `docker network connect`. None: the network is one of the local engine.
    pub(super) async fn connect(&self, network: &str, body: &Value) -> Option<Reply> {
        let network = self.overlay(network).await?;
        Some(self.connect_to(&network, body).await)
    }

    async fn connect_to(&self, network: &Overlay, body: &Value) -> Reply {
        let container = self.container(text(field(body, "Container"))).await?;
        let member = member_of(network, field(body, "EndpointConfig"))?;
        let name = container.name();
        let (_, subnet, _) = self.attached.ensure_network().await?;
        let servers = container.host_config.dns.iter().map(String::as_str);
        let present = container.overlays().unwrap_or_else(|| Overlays::new(new_spec(&[], servers, subnet)));
        let mut spec = present.text().clone();
        if container.state.status.lives() && present.membership.networks().any(|id| id == network.id) {
            return Err(refuse(403, format!("{name} is already attached to network {}", network.name)));
        }
        self.check_name(name)?;
        // As in Docker, a container that does not run gets the new settings. The order stays: `inspect` shows the first network as its mode.
        let mut networks = list(field(&spec, "Networks")).to_vec();
        match networks.iter_mut().find(|other| text(field(other, "Target")) == network.id) {
            Some(earlier) => *earlier = member,
            None => networks.push(member),
        }
        if let Some(place) = field_mut(&mut spec, "Networks") {
            *place = networks.into();
        }
        self.attached.attach(&container, &check_spec(spec)?, false).await?;
        Ok(Value::Null)
    }

    /// `docker network disconnect`. None: the network is one of the local engine.
    pub(super) async fn disconnect(&self, network: &str, body: &Value) -> Option<Reply> {
        let known = self.overlay(network).await.map(|known| known.id.clone());
        let container = match self.container(text(field(body, "Container"))).await {
            Ok(container) => container,
            Err(refusal) => return known.map(|_| Err(refusal)),
        };
        // One that is gone has only its id.
        let id = known.as_deref().unwrap_or(network);
        match container.overlays().filter(|spec| spec.membership.networks().any(|network| network == id)) {
            Some(spec) => Some(self.disconnect_from(id, &container, spec.text().clone()).await),
            None => known.map(|_| {
                Err(refuse(404, format!("container {} is not connected to network {network}", container.name())))
            }),
        }
    }

    async fn disconnect_from(&self, network: &str, container: &Container, mut spec: Value) -> Reply {
        if let Some(Value::Array(networks)) = field_mut(&mut spec, "Networks") {
            networks.retain(|attachment| text(field(attachment, "Target")) != network);
        }
        let spec = Overlays::new(spec);
        if spec.membership.networks().next().is_none() {
            self.docker.detach(container).await?;
        } else {
            self.attached.attach(container, &spec, false).await?;
        }
        Ok(Value::Null)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use super::*;

    fn network(name: &str, is_attachable: bool) -> (String, Arc<Overlay>) {
        let network = Document {
            cuts: Default::default(),
            rivals: Vec::new(),
            undone: None,
            name: name.to_owned(),
            id: format!("id-{name}"),
            index: 1,
            version: 1,
            created_ms: 1,
            updated_at: String::new(),
            content: json!({ "Attachable": is_attachable }),
            spec: crate::model::document::Spec::parse(&json!({ "Attachable": is_attachable })),
            previous: None,
            is_rollback: false,
            failed_version: None,
            rules: 3,
            is_separated: false,
        };
        (name.to_owned(), Arc::new(network))
    }

    #[test]
    fn new_container_gets_the_network_of_all_tasks_instead_of_its_overlay_networks() {
        let mut container = json!({ "Image": "alpine", "HostConfig": { "NetworkMode": "office", "Dns": ["10.9.9.9"] },
            "NetworkingConfig": { "EndpointsConfig": {
                "office": { "Aliases": ["tool"], "IPAMConfig": {}, "Links": ["db"] }, "front": null, "local": { "Aliases": ["a"] } } } });
        assert_eq!(references(&container), ["front", "local", "office"].map(str::to_owned).into());
        let overlays = [network("office", true), network("front", true)].into();
        complete(&mut container, &overlays, Subnet::EXAMPLE).unwrap();
        let host = &container["HostConfig"];
        assert_eq!((&host["NetworkMode"], &host["Dns"]), (&json!("gossipd"), &json!(["10.210.1.1", "10.9.9.9"])));
        let settings = &container["NetworkingConfig"]["EndpointsConfig"];
        assert_eq!((&settings["local"], settings.as_object().unwrap().len()), (&json!({ "Aliases": ["a"] }), 2));
        assert_eq!((&settings["gossipd"]["Links"], &settings["gossipd"]["Aliases"]), (&json!(["db"]), &Value::Null));
        let text = settings["gossipd"]["DriverOpts"][CONTAINER_LABEL].as_str().unwrap();
        let spec = Overlays::new(serde_json::from_str(text).unwrap());
        assert_eq!(spec.membership.networks().collect::<Vec<_>>(), ["id-front", "id-office"]);
        assert_eq!(spec.membership.aliases().collect::<Vec<_>>(), [("id-office", "tool")]);
        assert_eq!(spec.membership.name_servers, [std::net::IpAddr::from([10, 9, 9, 9])]);

        // A copy of it has the same name servers.
        assert_eq!(
            new_spec(&[], ["10.210.1.1", "10.9.9.9"].into_iter(), Subnet::EXAMPLE)["TaskTemplate"],
            spec.text()["TaskTemplate"]
        );
    }

    #[test]
    fn hardware_address_of_an_old_or_a_new_client_is_kept_for_each_start() {
        const WANTED: &str = "02:00:00:00:00:07";
        for (of_container, of_network, expected) in
            [(WANTED, "", Some(WANTED)), ("", WANTED, Some(WANTED)), ("", "", None)]
        {
            let mut container = json!({ "MacAddress": of_container, "HostConfig": { "NetworkMode": "office" },
                "NetworkingConfig": { "EndpointsConfig": { "office": { "MacAddress": of_network }, "front": {} } } });
            complete(&mut container, &[network("office", true), network("front", true)].into(), Subnet::EXAMPLE)
                .unwrap();
            let own = &container["NetworkingConfig"]["EndpointsConfig"]["gossipd"];
            let spec = serde_json::from_str(own["DriverOpts"][CONTAINER_LABEL].as_str().unwrap()).unwrap();
            assert_eq!((own["MacAddress"].as_str(), Overlays::new(spec).mac_address()), (expected, expected));
        }
    }

    #[test]
    fn closed_network_chosen_address_and_invalid_alias_are_refused() {
        let refusal = |settings: Value, is_attachable| {
            let mut container = json!({ "HostConfig": { "NetworkMode": "office" }, "NetworkingConfig": { "EndpointsConfig": { "office": settings } } });
            complete(&mut container, &[network("office", is_attachable)].into(), Subnet::EXAMPLE).unwrap_err()
        };
        let closed = refusal(Value::Null, false);
        assert!(closed.status == 403 && closed.message.ends_with("create it with --attachable"), "{closed}");
        let address = refusal(json!({ "IPAMConfig": { "IPv4Address": "10.0.0.9" } }), true);
        assert!(address.status == 400 && address.message.contains("Leave out --ip"), "{address}");
        for alias in ["a\u{7f}", &"a".repeat(TEXT_BYTES_MAX)] {
            let refused = refusal(json!({ "Aliases": [alias] }), true);
            assert!(refused.message.starts_with("the aliases have control characters"), "{refused}");
        }
    }
}
