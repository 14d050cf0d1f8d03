//! `/info`, `/nodes`, and joining and leaving: membership in Docker's words.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use gossipd::api::{
    InitRequest, JoinRequest, LeaveRequest, ManagerStatus, Member, NodeOptions, ProblemKind, RemoveRequest, SelfInfo,
    UpdateRequest,
};
use gossipd::client::{ClientError, Standing};
use gossipd::record::{Availability, NodeId, Role, Status};
use gossipd_core::reserved::{ENGINE_LABEL, WORKER};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::api::{Api, check_version, role};
use super::http::Request;
use super::phrases::in_dockers_words;
use super::refusal::{Refusal, Reply, refuse};
use crate::cluster::index::Group;
use crate::model::document::version_index;
use crate::model::fields::check_init;
use crate::model::json::{field, labels, path, path_mut};
use crate::model::resources::Amounts;
use crate::model::schema::INIT;
use crate::model::stored::typed;

/// How long a command waits until its change is in force everywhere.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long `/info` waits for the engine.
const INFO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new member waits for the first full-state sync.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the first request of a command waits for gossipd.
const STATE_TIMEOUT: Duration = Duration::from_millis(500);
/// What every Docker Engine has for the tasks of services. Programs choose among them.
const PLUGINS: [(&str, &str); 8] = [
    ("Log", "fluentd"),
    ("Log", "journald"),
    ("Log", "json-file"),
    ("Log", "local"),
    ("Log", "syslog"),
    ("Network", "host"),
    ("Network", "overlay"),
    ("Volume", "local"),
];
const IN_SWARM: &str =
    "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.";

fn text(value: &Value) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

/// An address from the client. It adds Swarm's port 2377 to addresses without one, and 0.0.0.0 if there is none.
fn address(value: &Value) -> Option<String> {
    let text = text(value)?;
    let plain = text.strip_suffix(":2377").unwrap_or(&text);
    (plain != "0.0.0.0").then(|| plain.to_owned())
}

/// A field with one of these words.
fn word<T: FromStr>(body: &Value, name: &str, expected: &str) -> Result<Option<T>, Refusal> {
    let Some(found) = text(field(body, name)) else { return Ok(None) };
    let parsed = found.parse().map_err(|_| refuse(400, format!("invalid {name} {found:?}: expected {expected}")))?;
    Ok(Some(parsed))
}

fn availability(body: &Value) -> Result<Option<Availability>, Refusal> {
    word(body, "Availability", "active, pause or drain")
}

/// No tunnel leads to the address 0.0.0.0.
fn data_path_address(body: &Value) -> Result<Option<String>, Refusal> {
    let Some(address) = text(field(body, "DataPathAddr")) else { return Ok(None) };
    let ip = address.parse::<IpAddr>().or_else(|_| address.parse::<SocketAddr>().map(|address| address.ip()));
    if ip.is_ok_and(|ip| ip.is_unspecified()) {
        let phrase = "data path address must be a non-zero IP address or network interface";
        return Err(refuse(400, format!("{phrase}: other nodes cannot reach {address}; leave --data-path-addr out")));
    }
    Ok(Some(address))
}

fn options(body: &Value) -> Result<NodeOptions, Refusal> {
    Ok(NodeOptions {
        listen_addr: address(field(body, "ListenAddr")),
        advertise_addr: address(field(body, "AdvertiseAddr")),
        data_path_addr: data_path_address(body)?,
        availability: availability(body)?,
    })
}

/// What `docker swarm init` asks for.
///
/// # Errors
/// An option that has no effect here.
pub(crate) fn init_request(body: &Value) -> Result<InitRequest, Refusal> {
    let (body, findings) = typed(body, &INIT);
    findings.check().map_err(|message| refuse(400, message))?;
    let body = &body;
    check_init(body).map_err(|message| refuse(501, message))?;
    Ok(InitRequest { node: options(body)?, cert_expiry: cert_expiry(field(body, "Spec")) })
}

/// The validity of certificates that the spec of a cluster asks for.
pub(super) fn cert_expiry(spec: &Value) -> Option<String> {
    let expiry = path(spec, "CAConfig.NodeCertExpiry").as_u64().filter(|expiry| *expiry > 0)?;
    Some(format!("{}s", Duration::from_nanos(expiry).as_secs()))
}

fn kind(error: &ClientError) -> Option<ProblemKind> {
    if let ClientError::Problem(problem) = error { problem.known_kind() } else { None }
}

/// A number that changes with the spec of a node: clients send it back with a change.
fn index(member: &Member) -> u64 {
    member.spec.iter().map(|entry| entry.version).max().unwrap_or(1)
}

/// Docker marks one manager as the leader. gossipd needs none: the oldest one gets the word.
fn leader(members: &[Member]) -> Option<&Member> {
    let reachable =
        |member: &&Member| matches!(member.manager_status, Some(ManagerStatus::Reachable | ManagerStatus::Leader));
    members
        .iter()
        .filter(reachable)
        .min_by_key(|member| (member.manager_status != Some(ManagerStatus::Leader), &member.joined_at, member.id))
}

fn node(member: &Member, leads: bool, engine: Option<&String>, generic: Option<&Amounts>) -> Value {
    let platform = member.platform.as_ref();
    let capacity = member.capacity.as_ref();
    let is_up = member.status.is_up();
    let plugins = PLUGINS.map(|(kind, name)| json!({ "Type": kind, "Name": name }));
    let engine = engine.or_else(|| member.metadata.get("docker.version"));
    let mut node = json!({
        "ID": member.id, "Version": { "Index": version_index(index(member)) },
        "CreatedAt": member.joined_at.as_ref().unwrap_or(&member.since), "UpdatedAt": member.since,
        "Spec": {
            "Labels": member.labels, "Role": role(member.role),
            "Availability": member.availability.unwrap_or(Availability::Active),
        },
        "Description": {
            "Hostname": member.hostname,
            "Platform": { "Architecture": platform.map(|platform| &platform.arch), "OS": platform.map(|platform| &platform.os) },
            "Resources": {
                "NanoCPUs": capacity.map_or(0, |capacity| u64::from(capacity.cpus) * 1_000_000_000),
                "MemoryBytes": capacity.map_or(0, |capacity| capacity.memory_bytes),
            },
            "Engine": { "EngineVersion": engine, "Labels": member.daemon_labels, "Plugins": plugins },
        },
        "Status": { "State": if is_up { "ready" } else { "down" }, "Addr": member.address.ip() },
    });
    if let Some((generic, shown)) =
        generic.zip(path_mut(&mut node, "Description.Resources").and_then(Value::as_object_mut))
    {
        let amounts =
            generic.iter().map(|(kind, amount)| json!({ "DiscreteResourceSpec": { "Kind": kind, "Value": amount } }));
        shown.insert("GenericResources".to_owned(), amounts.collect());
    }
    if let (Some(status), Some(fields)) = (member.manager_status, node.as_object_mut()) {
        let reachability = if status == ManagerStatus::Unreachable { "unreachable" } else { "reachable" };
        fields.insert(
            "ManagerStatus".to_owned(),
            json!({ "Leader": leads, "Reachability": reachability, "Addr": member.address }),
        );
    }
    node
}

impl Api {
    /// The header of `/_ping`, from what is known already. Without an event stream, this node may have left its cluster.
    pub(super) async fn swarm_state(&self) -> String {
        let (mut own, is_interrupted) = {
            let tables = self.tables.snapshot();
            (tables.own().map(|own| own.role), tables.is_interrupted())
        };
        if self.blobs.is_locked() && self.writes.daemon.is_locked().await {
            return "locked".to_owned();
        }
        if is_interrupted || own.is_none() {
            match timeout(STATE_TIMEOUT, self.client.self_info()).await {
                Ok(Ok(daemon)) => own = daemon.cluster.map(|cluster| Some(cluster.role)),
                _ if own.is_none() => return "error".to_owned(),
                _ => {}
            }
        }
        own.map_or_else(|| "inactive".to_owned(), |own| format!("active/{}", role(own)))
    }

    /// The version of each node's Docker Engine.
    fn engine_versions(&self) -> BTreeMap<NodeId, String> {
        let tables = self.tables.snapshot();
        let workers = tables.endpoints(&Group::Named(WORKER));
        workers.filter_map(|endpoint| Some((endpoint.node, endpoint.labels.get(ENGINE_LABEL)?.clone()))).collect()
    }

    pub(super) async fn members(&self) -> Result<Vec<Member>, Refusal> {
        let listed = self.client.members(&gossipd::api::MemberFilter::default()).await?;
        Ok(listed.members.into_iter().filter(|member| member.status != Status::Left).collect())
    }

    /// The local engine is in a Swarm of its own. Two on one machine share ports.
    pub(super) async fn refuse_second_swarm(&self) -> Result<(), Refusal> {
        let info = self.docker.get("/info").await?;
        match path(&info, "Swarm.LocalNodeState").as_str() {
            None | Some("" | "inactive") => Ok(()),
            Some(_) => Err(refuse(
                503,
                format!(
                    "the local Docker Engine is in a Docker Swarm: leave it first with 'docker --host unix://{} swarm leave'",
                    self.docker.socket.display()
                ),
            )),
        }
    }

    pub(super) async fn info(&self) -> Reply {
        // The cluster's part does not need the engine.
        let mut info = match timeout(INFO_TIMEOUT, self.docker.get("/info")).await {
            Ok(Ok(info)) => info,
            _ => json!({ "Warnings": ["WARNING: the Docker Engine does not answer"] }),
        };
        let inactive = json!({ "NodeID": "", "NodeAddr": "", "LocalNodeState": "inactive", "ControlAvailable": false, "Error": "", "RemoteManagers": null });
        let swarm = match self.client.self_info().await {
            Ok(SelfInfo { id, cluster: Some(cluster), .. }) => {
                let managers = self.members().await?.into_iter().filter(|member| member.role == Some(Role::Manager));
                let managers: Vec<_> =
                    managers.map(|member| json!({ "NodeID": member.id, "Addr": member.address })).collect();
                let is_manager = cluster.role == Role::Manager;
                let state = if !is_manager && self.writes.daemon.is_locked().await { "locked" } else { "active" };
                json!({
                    "NodeID": id, "NodeAddr": cluster.advertise_addr.ip(), "LocalNodeState": state, "ControlAvailable": is_manager, "Error": "",
                    "RemoteManagers": managers, "Nodes": cluster.nodes, "Managers": cluster.managers,
                    "Cluster": if is_manager { self.cluster().await? } else { Value::Null },
                })
            }
            Ok(_) => inactive,
            Err(error) => {
                let mut inactive = inactive;
                if let Some(fields) = inactive.as_object_mut() {
                    fields.insert("LocalNodeState".to_owned(), "error".into());
                    // Otherwise clients advise `docker swarm init`. Now they send their request, and get the error.
                    let may_manage = self.tables.snapshot().own().is_none_or(|own| own.role == Some(Role::Manager));
                    fields.insert("ControlAvailable".to_owned(), may_manage.into());
                    fields.insert("Error".to_owned(), error.to_string().into());
                }
                inactive
            }
        };
        if let Some(fields) = info.as_object_mut() {
            fields.insert("Swarm".to_owned(), swarm);
        }
        Ok(info)
    }

    /// Refuses `init` and `join` on a member.
    pub(super) async fn refuse_member(&self) -> Result<(), Refusal> {
        let is_member = self.client.self_info().await?.cluster.is_some();
        if is_member { Err(refuse(503, IN_SWARM)) } else { Ok(()) }
    }

    pub(super) async fn join(&self, body: &Value) -> Reply {
        self.refuse_member().await?;
        let token = text(field(body, "JoinToken")).unwrap_or_default();
        if token.starts_with("SWMTKN") {
            return Err(refuse(
                400,
                "this is a token of a Docker Swarm; this cluster is gossipd's, and its tokens begin with GDTKN-1-",
            ));
        }
        self.refuse_second_swarm().await?;
        let remotes = field(body, "RemoteAddrs").as_array().into_iter().flatten().filter_map(address).collect();
        self.client.join(&JoinRequest { token, remotes, node: options(body)? }).await.map_err(in_dockers_words)?;
        // The first full-state sync brings the services and nodes. The node is a member in any case.
        let mut changes = self.tables.changes();
        let has_joined = async {
            self.writes.catch_up(self.client.self_info().await?.cluster.map_or(0, |cluster| cluster.revision)).await?;
            // The sender lives as long as the tables.
            let _ =
                changes.wait_for(|tables| matches!(tables.standing(), Standing::Current | Standing::Isolated)).await;
            Ok::<_, Refusal>(())
        };
        let _ = timeout(JOIN_TIMEOUT, has_joined).await;
        Ok(Value::Null)
    }

    pub(super) async fn leave(&self, request: &Request) -> Reply {
        // As in a Swarm, the node does not return at its next boot. Outside a cluster, only a plain leave is an error.
        let stay_out = self.client.self_info().await?.cluster.is_some();
        let left = self.client.leave(&LeaveRequest { force: request.is_set("force"), stay_out }).await;
        left.map_err(|error| match kind(&error) {
            Some(ProblemKind::NotInCluster) => refuse(503, "This node is not part of a swarm"),
            // Docker's status for the last manager, too.
            Some(ProblemKind::Conflict) => Refusal { status: 503, ..in_dockers_words(error) },
            _ => error.into(),
        })?;
        Ok(Value::Null)
    }

    /// A node, by id, name, or the start of its id.
    async fn member(&self, reference: &str) -> Result<Member, Refusal> {
        self.client.member(reference).await.map_err(|error| match kind(&error) {
            Some(ProblemKind::NotFound) => refuse(404, format!("node {reference} not found")),
            _ => error.into(),
        })
    }

    pub(super) async fn nodes(&self, request: &Request) -> Reply {
        self.writes.manager().await?;
        let filters = request.filters();
        filters.check(&["id", "name", "role", "membership", "node.label", "label"])?;
        let members = self.members().await?;
        let leader = leader(&members).map(|member| member.id);
        let matches = |member: &&Member| {
            filters.match_start("id", &member.id.to_string())
                && filters.match_start("name", member.hostname.as_deref().unwrap_or_default())
                && filters.match_start("role", role(member.role))
                && filters.match_start("membership", "accepted")
                && filters.match_labels("node.label", &member.labels)
                && filters.match_labels("label", &member.daemon_labels)
        };
        let (engines, generic) = (self.engine_versions(), self.tables.snapshot().generic_resources());
        let listed = members.iter().filter(matches);
        Ok(listed
            .map(|member| node(member, leader == Some(member.id), engines.get(&member.id), generic.get(&member.id)))
            .collect())
    }

    pub(super) async fn node(&self, reference: &str) -> Reply {
        let daemon = self.writes.manager().await?;
        let reference = if reference == "self" { daemon.id.to_string() } else { reference.to_owned() };
        let member = self.member(&reference).await?;
        let members = self.members().await?;
        let leads = leader(&members).is_some_and(|leader| leader.id == member.id);
        Ok(node(
            &member,
            leads,
            self.engine_versions().get(&member.id),
            self.tables.snapshot().generic_resources().get(&member.id),
        ))
    }

    pub(super) async fn update_node(&self, reference: &str, request: &Request) -> Reply {
        let member = self.member(reference).await?;
        check_version(request, index(&member))?;
        let body = &request.body;
        let labels = labels(body);
        let (availability, role) = (availability(body)?, word::<Role>(body, "Role", "worker or manager")?);
        let has_other = || async {
            let members = self.members().await?;
            Ok::<_, Refusal>(members.iter().any(|other| other.role == Some(Role::Manager) && other.id != member.id))
        };
        if role == Some(Role::Worker) && member.role == Some(Role::Manager) && !has_other().await? {
            let message = "attempting to demote the last manager of the swarm";
            return Err(refuse(400, format!("rpc error: code = FailedPrecondition desc = {message}")));
        }
        let change = UpdateRequest {
            availability: availability.filter(|new| member.availability != Some(*new)),
            role: role.filter(|new| member.role != Some(*new)),
            labels_rm: member.labels.keys().filter(|key| !labels.contains_key(*key)).cloned().collect(),
            labels_add: labels.into_iter().filter(|(key, value)| member.labels.get(key) != Some(value)).collect(),
            ..UpdateRequest::default()
        };
        if change != UpdateRequest::default() {
            let id = member.id.to_string();
            self.client.update_member(&id, &change, Some(CHANGE_TIMEOUT)).await?;
            self.wait_for_role(&id, change.role).await;
        }
        Ok(Value::Null)
    }

    /// A promoted node gets a certificate first. Clients list the nodes right after the command.
    async fn wait_for_role(&self, id: &str, role: Option<Role>) {
        let end = Instant::now() + CHANGE_TIMEOUT;
        while role == Some(Role::Manager) && Instant::now() < end {
            if self.client.member(id).await.is_ok_and(|member| member.manager_status.is_some()) {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    pub(super) async fn remove_node(&self, reference: &str, request: &Request) -> Reply {
        let (force, member) = (request.is_set("force"), self.member(reference).await?);
        self.client
            .remove_member(&member.id.to_string(), &RemoveRequest { force, ..RemoveRequest::default() }, None)
            .await?;
        Ok(Value::Null)
    }
}
