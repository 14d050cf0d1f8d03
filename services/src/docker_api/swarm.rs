//! `/swarm`: the cluster, its settings and its keys, in Docker's words. gossipd keeps what concerns certificates and keys, and two
//! documents have the rest.

use gossipd::api::{
    ClusterSettings, ForceClusterRequest, ProblemKind, RotateCaRequest, RotateRequest, SettingsRequest, UpdateRequest,
};
use gossipd::client::ClientError;
use gossipd::record::Role;
use gossipd_core::reserved;
use serde_json::{Value, json};

use super::api::{Api, check_version};
use super::http::Request;
use super::nodes::{cert_expiry, init_request};
use super::phrases::in_dockers_words;
use super::refusal::{Refusal, Reply, refuse};
use crate::cluster::documents::Change;
use crate::cluster::writer::Writer;
use crate::host::clock::{new_id, now_unix_ms};
use crate::model::document::version_index;
use crate::model::fields::refuse_change;
use crate::model::json::{entry, field, is_blank, labels, path, text};
use crate::model::schema::{CLUSTER, INIT};
use crate::model::settings::{self, FIELDS};
use crate::model::stored::typed;
use crate::writes::NOT_IN_SWARM;

/// The document with the labels of the cluster.
const DOCUMENT: &str = "default";
/// Field of `CAConfig`: another number asks for a new CA.
const FORCE_ROTATE: &str = "ForceRotate";
const AUTOLOCK: &str = "EncryptionConfig.AutoLockManagers";
/// The fields of the spec that can change, beside those of the [settings](FIELDS).
const CHANGEABLE: [&str; 3] = ["CAConfig.NodeCertExpiry", "CAConfig.ForceRotate", AUTOLOCK];
/// The registers in which gossipd keeps its part of the spec. With a spec from before their change, an update would undo the change.
const DAEMON_REGISTERS: [&str; 2] = [reserved::AUTOLOCK, reserved::CERT_EXPIRY];
/// The default, for a daemon that does not tell it: that of a worker, or of a locked manager.
const CERT_EXPIRY_S: u64 = 90 * 24 * 3_600;

/// Sets the field with a path of two names.
fn set(spec: &mut Value, name: &str, value: Value) {
    let (outer, inner) = name.split_once('.').unwrap_or((name, ""));
    if let Some(place) = entry(spec, outer).and_then(|outer| entry(outer, inner)) {
        *place = value;
    }
}

/// The settings of a spec that are not the defaults. What it leaves out stays as in `before`.
fn settings_of(spec: &Value, before: &Value) -> Value {
    let mut content = json!({});
    for (name, default) in FIELDS {
        // Only a limit of the history and a number of snapshots can be 0.
        let is_set = |value: &i64| *value != 0 || default == 0 || name == settings::HISTORY_LIMIT;
        let value = path(spec, name).as_i64().filter(is_set).or_else(|| path(before, name).as_i64());
        if let Some(value) = value.filter(|value| *value != default) {
            set(&mut content, name, value.into());
        }
    }
    content
}

/// The first field that a spec changes, although it cannot change. Clients leave out what they do not know.
fn fixed_field(spec: &Value, before: &Value) -> Option<String> {
    let fields = spec.as_object().into_iter().flatten().filter(|(key, _)| *key != "Labels");
    let mut all = fields.flat_map(|(key, value)| match value.as_object() {
        Some(fields) => fields.iter().map(|(inner, value)| (format!("{key}.{inner}"), value)).collect(),
        None => vec![(key.clone(), value)],
    });
    let may_change = |name: &str| CHANGEABLE.contains(&name) || FIELDS.iter().any(|(known, _)| *known == name);
    all.find(|(name, value)| !may_change(name) && !value.is_null() && path(before, name) != *value)
        .map(|(name, _)| name)
}

impl Api {
    /// The content and the index of a document about the cluster.
    fn cluster_document(&self, name: &str) -> (Value, u64) {
        self.tables
            .snapshot()
            .cluster
            .find(name)
            .map_or((Value::Null, 0), |document| (document.content.clone(), document.index))
    }

    /// Stores the labels of the cluster, the number by which clients ask for a new CA, and the settings. `spec`: that of the request.
    async fn write_cluster(&self, spec: &Value) -> Result<(), Refusal> {
        let writer = self.writes.writer().await?;
        let rotations = path(spec, "CAConfig.ForceRotate").as_u64().unwrap_or(0);
        let content = json!({ "Labels": labels(spec), (FORCE_ROTATE): rotations });
        self.write_changed(&writer, DOCUMENT, &content, &json!({ "Labels": {}, (FORCE_ROTATE): 0 })).await?;
        self.write_settings(&writer, spec).await
    }

    async fn write_settings(&self, writer: &Writer<'_>, spec: &Value) -> Result<(), Refusal> {
        let settings = settings_of(spec, &self.cluster_document(settings::DOCUMENT).0);
        self.write_changed(writer, settings::DOCUMENT, &settings, &json!({})).await
    }

    /// Writes a document about the cluster, unless it has this content. `empty`: the content of a missing document.
    async fn write_changed(
        &self,
        writer: &Writer<'_>,
        name: &str,
        content: &Value,
        empty: &Value,
    ) -> Result<(), Refusal> {
        let documents = self.tables.snapshot().cluster.clone();
        let known = documents.find(name);
        if content != known.map_or(empty, |document| &document.content) {
            let (id, index) = known.map_or((new_id()?, 0), |document| (document.id.clone(), document.index));
            documents.write(writer, (name, &id), (content, index), Change::new(now_unix_ms())).await?;
        }
        Ok(())
    }

    async fn daemon_settings(&self) -> Result<ClusterSettings, Refusal> {
        match self.client.settings().await {
            Err(ClientError::Problem(problem)) if problem.known_kind() == Some(ProblemKind::NotFound) => {
                Ok(ClusterSettings::default())
            }
            answer => Ok(answer?),
        }
    }

    /// Gives gossipd its part of a spec. `autolock`: none if the request does not say.
    async fn change_daemon_settings(&self, spec: &Value, autolock: Option<bool>) -> Result<(), Refusal> {
        let before = self.daemon_settings().await?;
        let present = format!("{}s", before.cert_expiry_s.unwrap_or(CERT_EXPIRY_S));
        let request = SettingsRequest::new(
            cert_expiry(spec).filter(|new| *new != present),
            autolock.filter(|new| *new != before.autolock),
        );
        if request != SettingsRequest::default() {
            self.client.change_settings(&request).await?;
            self.blobs.follow_lock(&self.client).await?;
        }
        Ok(())
    }

    pub(super) async fn cluster(&self) -> Reply {
        let daemon = self.writes.manager().await?;
        let cluster = daemon.cluster.ok_or_else(|| refuse(503, NOT_IN_SWARM))?;
        let since = self.members().await?.into_iter().filter_map(|member| member.joined_at).min();
        let (ca, of_daemon) = (self.client.ca().await?, self.daemon_settings().await?);
        let [(content, index), (stored, later)] =
            [DOCUMENT, settings::DOCUMENT].map(|name| self.cluster_document(name));
        let mut index = index.max(later).max(1);
        for name in DAEMON_REGISTERS {
            index = index.max(self.writes.daemon.register_version(name).await?);
        }
        let rotations = field(&content, FORCE_ROTATE).as_u64().unwrap_or(0);
        let expiry_ns = of_daemon.cert_expiry_s.unwrap_or(CERT_EXPIRY_S).saturating_mul(1_000_000_000);
        let mut spec = json!({
            "Name": "default", "Labels": labels(&content),
            "Raft": { "LogEntriesForSlowFollowers": 500, "ElectionTick": 10, "HeartbeatTick": 1 },
            "CAConfig": { "NodeCertExpiry": expiry_ns, (FORCE_ROTATE): rotations },
            "TaskDefaults": {}, "EncryptionConfig": { "AutoLockManagers": of_daemon.autolock },
        });
        for (name, default) in FIELDS {
            set(&mut spec, name, path(&stored, name).as_i64().unwrap_or(default).into());
        }
        Ok(json!({
            "ID": cluster.id, "Version": { "Index": version_index(index) }, "CreatedAt": since, "UpdatedAt": since,
            "Spec": spec, "TLSInfo": { "TrustRoot": ca.certificate }, "RootRotationInProgress": ca.change.is_some(),
            "DataPathPort": self.data_path_port, "DefaultAddrPool": [self.pool.to_string()], "SubnetSize": 24,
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

    pub(super) async fn init(&self, body: &Value) -> Reply {
        let (request, (body, _)) = (init_request(body)?, typed(body, &INIT));
        let (spec, own) = (field(&body, "Spec"), self.client.self_info().await?);
        let autolock = (*field(&body, "AutoLockManagers") == true || *path(spec, AUTOLOCK) == true).then_some(true);
        if let Some(cluster) = own.cluster.filter(|_| *field(&body, "ForceNewCluster") == true) {
            self.become_only_manager(cluster.role).await?;
            self.write_settings(&self.writes.writer().await?, spec).await?;
            self.change_daemon_settings(spec, autolock).await?;
            return Ok(json!(own.id));
        }
        self.refuse_member().await?;
        self.refuse_second_swarm().await?;
        let id = self.client.init(&request).await.map_err(in_dockers_words)?.node_id;
        self.write_cluster(spec).await?;
        self.change_daemon_settings(spec, autolock).await?;
        Ok(json!(id))
    }

    /// `--force-new-cluster`. A manager needs no quorum, so it only demotes the other managers, and the workers notice nothing. A worker
    /// takes over if no manager answers.
    async fn become_only_manager(&self, role: Role) -> Result<(), Refusal> {
        if role == Role::Worker {
            return self
                .client
                .force_cluster(&ForceClusterRequest::default())
                .await
                .map(drop)
                .map_err(in_dockers_words);
        }
        for other in self.members().await?.iter().filter(|member| member.role == Some(Role::Manager) && !member.is_self)
        {
            let demotion = UpdateRequest { role: Some(Role::Worker), ..UpdateRequest::default() };
            self.client.update_member(&other.id.to_string(), &demotion, None).await.map_err(in_dockers_words)?;
        }
        Ok(())
    }

    pub(super) async fn unlock(&self, body: &Value) -> Reply {
        self.client.unlock(text(field(body, "UnlockKey"))).await.map_err(in_dockers_words)?;
        self.blobs.follow_lock(&self.client).await?;
        Ok(Value::Null)
    }

    pub(super) async fn unlock_key(&self) -> Reply {
        self.writes.manager().await?;
        let key = if self.daemon_settings().await?.autolock { self.client.unlock_key().await?.key } else { None };
        Ok(json!({ "UnlockKey": key.unwrap_or_default() }))
    }

    pub(super) async fn update_swarm(&self, request: &Request) -> Reply {
        let before = self.cluster().await?;
        let ((spec, findings), known) = (typed(&request.body, &CLUSTER), field(&before, "Spec"));
        findings.check().map_err(|message| refuse(400, message))?;
        if let Some(name) = fixed_field(&spec, known) {
            return Err(refuse(501, refuse_change(&name)));
        }
        let has_spec = spec.as_object().is_some_and(|fields| !fields.is_empty());
        if has_spec {
            check_version(request, path(&before, "Version.Index").as_u64().unwrap_or(1))?;
            self.change_daemon_settings(&spec, path(&spec, AUTOLOCK).as_bool()).await?;
        }
        let rotations = path(&spec, "CAConfig.ForceRotate");
        if !is_blank(rotations) && rotations != path(known, "CAConfig.ForceRotate") {
            self.client.rotate_ca(&RotateCaRequest::default()).await?;
        }
        if has_spec {
            self.write_cluster(&spec).await?;
        }
        for (parameter, role) in [("rotateWorkerToken", Role::Worker), ("rotateManagerToken", Role::Manager)] {
            if request.is_set(parameter) {
                self.client.rotate_token(role, &RotateRequest::default()).await?;
            }
        }
        if request.is_set("rotateManagerUnlockKey") && self.daemon_settings().await?.autolock {
            self.client.rotate_unlock_key().await?;
        }
        Ok(Value::Null)
    }
}
