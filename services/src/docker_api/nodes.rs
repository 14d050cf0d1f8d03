//! `/info`, `/swarm` and `/nodes`: membership in Docker's words.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use gossipd::api::{
    InitRequest, JoinRequest, LeaveRequest, ManagerStatus, Member, NodeOptions, ProblemKind, RemoveRequest,
    RotateCaRequest, RotateRequest, SelfInfo, UpdateRequest,
};
use gossipd::client::ClientError;
use gossipd::record::{Availability, NodeId, Role, Status};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::api::{Api, check_version, role, version_index};
use super::http::Request;
use super::refusal::{Refusal, Reply, refuse};
use crate::cluster::documents::Change;
use crate::cluster::writer::Writer;
use crate::host::clock::{new_id, now_unix_ms};
use crate::model::document::Document;
use crate::model::fields::{check_init, refuse_change};
use crate::model::json::{field, is_blank, labels, path, path_mut};
use crate::model::protocol::{ENGINE_LABEL, WORKER};
use crate::model::schema::{CLUSTER, INIT};
use crate::model::stored::typed;

/// How long a command waits until its change is in force everywhere.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long `/info` waits for the engine.
const INFO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new member waits for the first full-state sync.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the first request of a command waits for gossipd.
const STATE_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two questions to gossipd.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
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
/// The document with what clients store in the spec of the cluster.
const CLUSTER_NAME: &str = "default";
/// Field of `CAConfig`: another number asks for a new CA.
const FORCE_ROTATE: &str = "ForceRotate";
const IN_SWARM: &str =
    "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.";
const NOT_IN_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.";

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

fn options(body: &Value) -> Result<NodeOptions, Refusal> {
    Ok(NodeOptions {
        listen_addr: address(field(body, "ListenAddr")),
        advertise_addr: address(field(body, "AdvertiseAddr")),
        data_path_addr: text(field(body, "DataPathAddr")),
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
    let expiry = path(body, "Spec.CAConfig.NodeCertExpiry").as_u64().filter(|expiry| *expiry > 0);
    let cert_expiry = expiry.map(|expiry| format!("{}s", Duration::from_nanos(expiry).as_secs()));
    Ok(InitRequest { node: options(body)?, cert_expiry })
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

fn node(member: &Member, leads: bool, engine: Option<&String>) -> Value {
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
            "Platform": { "Architecture": platform.map(|one| &one.arch), "OS": platform.map(|one| &one.os) },
            "Resources": {
                "NanoCPUs": capacity.map_or(0, |one| u64::from(one.cpus) * 1_000_000_000),
                "MemoryBytes": capacity.map_or(0, |one| one.memory_bytes),
            },
            "Engine": { "EngineVersion": engine, "Labels": member.daemon_labels, "Plugins": plugins },
        },
        "Status": { "State": if is_up { "ready" } else { "down" }, "Addr": member.address.ip() },
    });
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
        let workers = tables.network.endpoints().filter(|one| one.task.as_deref() == Some(WORKER));
        workers.filter_map(|one| Some((one.node, one.labels.get(ENGINE_LABEL)?.clone()))).collect()
    }

    async fn daemon(&self) -> Result<SelfInfo, Refusal> {
        let daemon = self.daemon.self_info().await?;
        if daemon.cluster.is_none() { Err(refuse(503, NOT_IN_SWARM)) } else { Ok(daemon) }
    }

    /// This node, which has to be a manager, as in a Swarm. The tables have all that it knows.
    pub(crate) async fn manager(&self) -> Result<SelfInfo, Refusal> {
        let daemon = self.daemon().await?;
        match &daemon.cluster {
            Some(cluster) if cluster.role == Role::Manager => {
                self.catch_up(cluster.revision).await?;
                Ok(daemon)
            }
            _ => Err(refuse(
                503,
                "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.",
            )),
        }
    }

    /// The right to write on this node, which has to be a manager. The tables have all earlier writes through it.
    pub(super) async fn writer(&self) -> Result<Writer<'_>, Refusal> {
        let me = self.manager().await?.id;
        let writer = Writer::lock(&*self.daemon, me, &self.tables.snapshot()).await?;
        self.manager().await?;
        Ok(writer)
    }

    async fn members(&self) -> Result<Vec<Member>, Refusal> {
        let listed = self.client.members(&gossipd::api::MemberFilter::default()).await?;
        Ok(listed.members.into_iter().filter(|member| member.status != Status::Left).collect())
    }

    /// The local engine is in a Swarm of its own. Two on one machine share ports.
    async fn refuse_second_swarm(&self) -> Result<(), Refusal> {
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
                json!({
                    "NodeID": id, "NodeAddr": cluster.advertise_addr.ip(), "LocalNodeState": "active", "ControlAvailable": is_manager, "Error": "",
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

    /// What clients have stored in the spec of the cluster.
    fn cluster_document(&self) -> Option<Arc<Document<()>>> {
        self.tables.snapshot().cluster.find(CLUSTER_NAME).cloned()
    }

    /// Stores the labels of the cluster, and the number by which clients ask for a new CA. `spec`: that of the request.
    async fn write_cluster(&self, spec: &Value) -> Result<(), Refusal> {
        let writer = self.writer().await?;
        let content =
            json!({ "Labels": labels(spec), (FORCE_ROTATE): path(spec, "CAConfig.ForceRotate").as_u64().unwrap_or(0) });
        let (known, documents) = (self.cluster_document(), self.tables.snapshot().cluster.clone());
        let id = new_id()?;
        let (id, index, before) = known.map_or_else(
            || (id, 0, json!({ "Labels": {}, (FORCE_ROTATE): 0 })),
            |one| (one.id.clone(), one.index, one.content.clone()),
        );
        if content != before {
            let change = Change::new(now_unix_ms());
            documents.write(&writer, (CLUSTER_NAME, &id), (&content, index), change).await?;
        }
        Ok(())
    }

    async fn cluster(&self) -> Reply {
        let daemon = self.manager().await?;
        let cluster = daemon.cluster.ok_or_else(|| refuse(503, NOT_IN_SWARM))?;
        let since = self.members().await?.into_iter().filter_map(|member| member.joined_at).min();
        let (ca, stored) = (self.client.ca().await?, self.cluster_document());
        let (index, content) = stored.map_or((1, Value::Null), |one| (version_index(one.index), one.content.clone()));
        let rotations = field(&content, FORCE_ROTATE).as_u64().unwrap_or(0);
        Ok(json!({
            "ID": cluster.id, "Version": { "Index": index }, "CreatedAt": since, "UpdatedAt": since,
            "Spec": {
                "Name": "default", "Labels": labels(&content), "Orchestration": { "TaskHistoryRetentionLimit": 5 },
                "Raft": { "SnapshotInterval": 10_000, "KeepOldSnapshots": 0, "LogEntriesForSlowFollowers": 500, "ElectionTick": 10, "HeartbeatTick": 1 },
                "Dispatcher": { "HeartbeatPeriod": 5_000_000_000_u64 }, "CAConfig": { "NodeCertExpiry": 7_776_000_000_000_000_u64, (FORCE_ROTATE): rotations },
                "TaskDefaults": {}, "EncryptionConfig": { "AutoLockManagers": false },
            },
            "TLSInfo": { "TrustRoot": ca.certificate }, "RootRotationInProgress": ca.change.is_some(),
            "DataPathPort": 4789, "DefaultAddrPool": ["10.210.0.0/16"], "SubnetSize": 24,
        }))
    }

    pub(super) async fn swarm(&self) -> Reply {
        let mut cluster = self.cluster().await?;
        let tokens = self.client.join_tokens().await?;
        let token = |role| tokens.iter().find(|token| token.role == role).and_then(|token| token.token.clone());
        if let Some(fields) = cluster.as_object_mut() {
            let tokens = json!({ "Worker": token(Role::Worker), "Manager": token(Role::Manager) });
            fields.insert("JoinTokens".to_owned(), tokens);
        }
        Ok(cluster)
    }

    /// Refuses `init` and `join` on a member.
    async fn refuse_member(&self) -> Result<(), Refusal> {
        let is_member = self.client.self_info().await?.cluster.is_some();
        if is_member { Err(refuse(503, IN_SWARM)) } else { Ok(()) }
    }

    pub(super) async fn init(&self, body: &Value) -> Reply {
        let request = init_request(body)?;
        self.refuse_member().await?;
        self.refuse_second_swarm().await?;
        let id = self.client.init(&request).await?.node_id;
        self.write_cluster(field(&typed(body, &INIT).0, "Spec")).await?;
        Ok(json!(id))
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
        self.client.join(&JoinRequest { token, remotes, node: options(body)? }).await?;
        // The first full-state sync brings the services and nodes. The node is a member in any case.
        let has_joined = async {
            while !self.client.self_info().await?.cluster.is_none_or(|cluster| cluster.joined) {
                sleep(POLL_INTERVAL).await;
            }
            Ok::<_, ClientError>(())
        };
        let _ = timeout(JOIN_TIMEOUT, has_joined).await;
        Ok(Value::Null)
    }

    pub(super) async fn leave(&self, request: &Request) -> Reply {
        let left = self.client.leave(&LeaveRequest { force: request.is_set("force") }).await;
        left.map_err(|error| match kind(&error) {
            Some(ProblemKind::NotInCluster) => refuse(503, "This node is not part of a swarm"),
            // Docker's status for the last manager, too.
            Some(ProblemKind::Conflict) => refuse(503, error.to_string()),
            _ => error.into(),
        })?;
        Ok(Value::Null)
    }

    /// The key of a cluster with autolock. There is none.
    pub(super) async fn unlock_key(&self) -> Reply {
        self.manager().await?;
        Ok(json!({ "UnlockKey": "" }))
    }

    pub(super) async fn update_swarm(&self, request: &Request) -> Reply {
        let before = self.cluster().await?;
        let (mut spec, findings) = typed(&request.body, &CLUSTER);
        findings.check().map_err(|message| refuse(400, message))?;
        let (stored, known) = (spec.clone(), path(&before, "Spec.CAConfig.ForceRotate"));
        let rotations = path(&spec, "CAConfig.ForceRotate");
        let rotates_ca = !is_blank(rotations) && rotations != known;
        if let Some(config) = path_mut(&mut spec, "CAConfig").and_then(Value::as_object_mut) {
            config.remove(FORCE_ROTATE);
        }
        let has_spec = spec.as_object_mut().is_some_and(|fields| {
            let has_fields = !fields.is_empty();
            fields.remove("Labels");
            has_fields
        });
        // Clients leave out what they do not know.
        let new = spec.as_object().into_iter().flatten().flat_map(|(key, value)| match value.as_object() {
            Some(fields) => fields.iter().map(|(inner, value)| (format!("{key}.{inner}"), value)).collect(),
            None => vec![(key.clone(), value)],
        });
        let changed =
            new.into_iter().find(|(name, value)| !value.is_null() && path(&before, &format!("Spec.{name}")) != *value);
        if let Some((name, _)) = changed {
            return Err(refuse(501, refuse_change(&name)));
        }
        if has_spec {
            check_version(request, path(&before, "Version.Index").as_u64().unwrap_or(1))?;
        }
        if rotates_ca {
            self.client.rotate_ca(&RotateCaRequest::default()).await?;
        }
        if has_spec {
            self.write_cluster(&stored).await?;
        }
        for (parameter, role) in [("rotateWorkerToken", Role::Worker), ("rotateManagerToken", Role::Manager)] {
            if request.is_set(parameter) {
                self.client.rotate_token(role, &RotateRequest::default()).await?;
            }
        }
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
        self.manager().await?;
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
        let engines = self.engine_versions();
        let listed = members.iter().filter(matches);
        Ok(listed.map(|member| node(member, leader == Some(member.id), engines.get(&member.id))).collect())
    }

    pub(super) async fn node(&self, reference: &str) -> Reply {
        let daemon = self.manager().await?;
        let reference = if reference == "self" { daemon.id.to_string() } else { reference.to_owned() };
        let member = self.member(&reference).await?;
        let members = self.members().await?;
        let leads = leader(&members).is_some_and(|leader| leader.id == member.id);
        Ok(node(&member, leads, self.engine_versions().get(&member.id)))
    }

    pub(super) async fn update_node(&self, reference: &str, request: &Request) -> Reply {
        let member = self.member(reference).await?;
        check_version(request, index(&member))?;
        let body = &request.body;
        let labels = labels(body);
        let (availability, role) = (availability(body)?, word::<Role>(body, "Role", "worker or manager")?);
        let has_other = || async {
            let members = self.members().await?;
            Ok::<_, Refusal>(members.iter().any(|one| one.role == Some(Role::Manager) && one.id != member.id))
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
