//! `/configs` and `/secrets`: files for containers. Any node can read small configs, as it can read the specs. The data of secrets, of larger
//! configs and of templates travels apart ([`crate::blobs`]).

use std::sync::Arc;

use anyhow::Context as _;
use base64::engine::general_purpose::STANDARD;
use base64::{DecodeError, Engine as _};
use gossipd::record::NodeId;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use zeroize::Zeroizing;

use super::api::{Api, check_version, find};
use super::http::Request;
use super::refusal::{Refusal, Reply, refuse};
use crate::blobs::{Kind, Reference, SALT_BYTES, exchange};
use crate::cluster::Tables;
use crate::cluster::documents::{BYTES_MAX, Change, Documents};
use crate::cluster::writer::Writer;
use crate::host::clock::{new_id, now_unix_ms};
use crate::model::document::{Document, FileSpec, is_login_name, login_name, version_index};
use crate::model::fields::check_name;
use crate::model::json::{entry, field, is_blank, labels, path, text};
use crate::model::schema::FILE_SPEC;
use crate::model::stored::{set_default, typed};
use crate::model::{crypto, placement, template};
use crate::status::time;

/// Longest name, as in Docker: a SHA-256 in hexadecimal digits.
const NAME_BYTES_MAX: usize = 64;
/// Bytes of all data that travels apart, in the whole cluster.
const BLOBS_BYTES_MAX: usize = 64 << 20;

impl Kind {
    const fn word(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Secret => "secret",
        }
    }

    /// Longest data, as in Docker Swarm.
    const fn bytes_max(self) -> usize {
        match self {
            Self::Config => 1_023_999,
            Self::Secret => 511_999,
        }
    }

    const fn documents(self, tables: &Tables) -> &Documents<FileSpec> {
        match self {
            Self::Config => &tables.configs,
            Self::Secret => &tables.secrets,
        }
    }

    /// Whether a service has a file of this document.
    fn is_used(self, service: &Document, id: &str) -> bool {
        match self {
            Self::Config => service.spec.configs.iter().any(|one| one.id == id),
            Self::Secret => service.spec.secrets.iter().any(|one| one.id == id),
        }
    }
}

/// The data of a request. Docker's decoder skips line breaks.
fn decode(data: &str) -> Result<Zeroizing<Vec<u8>>, Refusal> {
    let data = Zeroizing::new(data.replace(['\r', '\n'], ""));
    STANDARD.decode(data.as_bytes()).map(Zeroizing::new).map_err(|error| {
        let at = match error {
            DecodeError::InvalidByte(at, _) | DecodeError::InvalidLastSymbol { offset: at, .. } => at,
            DecodeError::InvalidLength(length) => length,
            DecodeError::InvalidPadding => data.len(),
        };
        // Programs look for these words of Docker's.
        refuse(400, format!("the data is no base64: illegal base64 data at input byte {at}"))
    })
}

/// Refuses a template with which no task could start.
fn check_template(kind: Kind, name: &str, data: &[u8]) -> Result<(), Refusal> {
    let text = std::str::from_utf8(data).map_err(|_| "a template has to be text in UTF-8".to_owned());
    text.and_then(template::check_text).map_err(|reason| refuse(400, format!("{} {name}: {reason}", kind.word())))
}

fn reference(document: &Document<FileSpec>) -> Option<Reference> {
    Reference::parse(&document.spec.data)
}

impl Api {
    fn file_document(&self, kind: Kind, reference: &str) -> Result<Arc<Document<FileSpec>>, Refusal> {
        find(kind.documents(&self.tables.snapshot()), kind.word(), reference)
    }

    /// The data of a document.
    fn data(&self, kind: Kind, document: &Document<FileSpec>) -> Result<Zeroizing<Vec<u8>>, Refusal> {
        let Some(reference) = reference(document) else {
            return decode(&document.spec.data);
        };
        let missing = || refuse(503, format!("the data of {} {} has not arrived yet", kind.word(), document.name));
        let mut data = self.blobs.read(&reference.hash)?.ok_or_else(missing)?;
        if kind == Kind::Secret {
            let salt = SALT_BYTES.min(data.len());
            data.drain(..salt);
        }
        Ok(data)
    }

    /// A document as clients see it: a config with its data, a secret without.
    fn file(&self, kind: Kind, document: &Document<FileSpec>) -> Reply {
        let data = if kind == Kind::Secret { None } else { Some(self.data(kind, document)?) };
        Ok(Self::shown(document, data))
    }

    fn shown(document: &Document<FileSpec>, data: Option<Zeroizing<Vec<u8>>>) -> Value {
        let (mut content, _) = typed(&document.content, &FILE_SPEC);
        set_default(&mut content, "Labels", json!({}));
        if let Some(fields) = content.as_object_mut() {
            fields.remove("Data");
            fields.extend(data.map(|data| ("Data".to_owned(), STANDARD.encode(&*data).into())));
        }
        json!({
            "ID": document.id, "Version": { "Index": version_index(document.index) }, "CreatedAt": time(document.created_ms),
            "UpdatedAt": document.updated_at, "Spec": content,
        })
    }

    pub(super) async fn files(&self, kind: Kind, request: &Request) -> Reply {
        self.manager().await?;
        let filters = request.filters();
        filters.check(if kind == Kind::Secret {
            &["id", "name", "names", "label"]
        } else {
            &["id", "name", "label"]
        })?;
        let documents: Vec<_> = kind.documents(&self.tables.snapshot()).all().cloned().collect();
        let matches = |document: &&Arc<Document<FileSpec>>| {
            !is_login_name(&document.name)
                && filters.match_start("id", &document.id)
                && filters.match_start("name", &document.name)
                && filters.matches("names", |name| name == document.name)
                && filters.match_labels("label", &labels(&document.content))
        };
        // Data that has not arrived, or that an earlier version has taken without a check, hides no other document.
        let shown = |one: &Arc<Document<FileSpec>>| self.file(kind, one).unwrap_or_else(|_| Self::shown(one, None));
        Ok(documents.iter().filter(matches).map(shown).collect())
    }

    pub(super) async fn inspect_file(&self, kind: Kind, reference: &str) -> Reply {
        self.manager().await?;
        self.file(kind, &*self.file_document(kind, reference)?)
    }

    pub(super) async fn create_file(&self, kind: Kind, body: &Value) -> Reply {
        let writer = self.writer().await?;
        let (body, findings) = typed(body, &FILE_SPEC);
        findings.check().map_err(|message| refuse(400, message))?;
        let (name, word, body) = (text(field(&body, "Name")), kind.word(), &body);
        let checked = check_name(&format!("{word} name"), name, NAME_BYTES_MAX);
        checked.map_err(|message| refuse(400, message))?;
        if is_login_name(name) {
            return Err(refuse(400, format!("{word} name {name:?} is reserved for logins at registries")));
        }
        if !is_blank(field(body, "Driver")) {
            return Err(refuse(501, "--driver is not supported: gossipd keeps the secrets itself; leave it out"));
        }
        let template = text(path(body, "Templating.Name"));
        if !matches!(template, "" | "golang") {
            return Err(refuse(501, format!("template driver {template:?} is not supported: use golang")));
        }
        if kind.documents(&self.tables.snapshot()).has_name(name) {
            let message = format!("rpc error: code = AlreadyExists desc = {word} {name} already exists");
            return Err(refuse(409, message));
        }
        if !template.is_empty() {
            check_template(kind, name, &decode(text(field(body, "Data")))?)?;
        }
        let id = new_id()?;
        self.write_file(&writer, kind, (name, &id), body, 0).await?;
        Ok(json!({ "ID": id }))
    }

    /// Writes a document. Its data is safe on another manager before, if there is one. `index`: that of the present document.
    async fn write_file(
        &self,
        writer: &Writer<'_>,
        kind: Kind,
        (name, id): (&str, &str),
        body: &Value,
        index: u64,
    ) -> Result<(), Refusal> {
        let mut content = body.clone();
        set_default(&mut content, "Labels", json!({}));
        let data = decode(text(field(body, "Data")))?;
        let is_template = !is_blank(field(body, "Templating"));
        if kind == Kind::Secret || is_template || content.to_string().len() > BYTES_MAX {
            if data.is_empty() || data.len() > kind.bytes_max() {
                let (word, bytes, max) = (kind.word(), data.len(), kind.bytes_max());
                return Err(refuse(400, format!("the data of a {word} has 1 to {max} bytes, not {bytes}")));
            }
            let reference = self.store_text(writer.me, kind, &data).await?;
            if let Some(data) = entry(&mut content, "Data") {
                *data = reference.to_string().into();
            }
        }
        let documents = kind.documents(&self.tables.snapshot()).clone();
        documents.write(writer, (name, id), (&content, index), Change::new(now_unix_ms())).await?;
        Ok(())
    }

    /// Stores a blob here, and on at least one other manager that runs an agent.
    async fn store_text(&self, me: NodeId, kind: Kind, data: &[u8]) -> Result<Reference, Refusal> {
        let (managers, stored) = {
            let tables = self.tables.snapshot();
            let workers = tables.workers();
            let managers = tables.members.iter().filter(|one| placement::acts_as_manager(one) && one.status.is_up());
            let managers: Vec<_> = managers.map(|one| one.id).filter(|id| *id != me && workers.contains(id)).collect();
            let blobs = tables.configs.all().chain(tables.secrets.all()).filter_map(|one| reference(one));
            (managers, blobs.map(|reference| reference.bytes).sum::<usize>())
        };
        if stored + data.len() > BLOBS_BYTES_MAX {
            let message =
                format!("secrets and large configs have up to {} MiB together: remove some", BLOBS_BYTES_MAX >> 20);
            return Err(refuse(400, message));
        }
        let salt = if kind == Kind::Secret { crypto::random::<SALT_BYTES>()?.to_vec() } else { Vec::new() };
        let text = Zeroizing::new([&salt, data].concat());
        self.blobs.write(kind, true, &text)?;
        let mut copies = JoinSet::new();
        for manager in managers {
            let (client, text) = (self.client.clone(), text.clone());
            copies.spawn(async move { exchange::send(&client, manager, kind, &text).await });
        }
        let mut failure = None;
        while let Some(copied) = copies.join_next().await {
            match copied.context("a copy was not made").and_then(|copied| copied) {
                Ok(()) => {
                    // The others get theirs meanwhile, or ask for it.
                    copies.detach_all();
                    return Ok(Reference::of(&text));
                }
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(Reference::of(&text)), |error| {
            Err(refuse(503, format!("no other manager has taken a copy of the {}: {error:#}", kind.word())))
        })
    }

    /// Changes the labels. Clients send the whole spec at each `stack deploy`, or the labels only.
    pub(super) async fn update_file(&self, kind: Kind, reference: &str, request: &Request) -> Reply {
        let writer = self.writer().await?;
        let document = self.file_document(kind, reference)?;
        let (body, findings) = typed(&request.body, &FILE_SPEC);
        findings.check().map_err(|message| refuse(400, message))?;
        check_version(request, document.index)?;
        let sent = decode(text(field(&body, "Data")))?;
        let is_other = !sent.is_empty() && *sent != *self.data(kind, &document)?;
        let templating = field(&body, "Templating");
        let known = typed(&document.content, &FILE_SPEC).0;
        let is_other = is_other || !is_blank(templating) && templating != field(&known, "Templating");
        if is_other || text(field(&body, "Name")) != document.name {
            return Err(refuse(400, "rpc error: code = InvalidArgument desc = only updates to Labels are allowed"));
        }
        let mut content = document.content.clone();
        if let Some(labels) = entry(&mut content, "Labels") {
            *labels = field(&body, "Labels").clone();
        }
        set_default(&mut content, "Labels", json!({}));
        let documents = kind.documents(&self.tables.snapshot()).clone();
        let names = (document.name.as_str(), document.id.as_str());
        documents.write(&writer, names, (&content, document.index), Change::new(now_unix_ms())).await?;
        Ok(Value::Null)
    }

    pub(super) async fn remove_file(&self, kind: Kind, reference: &str) -> Reply {
        let writer = self.writer().await?;
        let document = self.file_document(kind, reference)?;
        let what = format!("{} {}", kind.word(), document.name);
        self.check_unused(&what, |service| kind.is_used(service, &document.id))?;
        let documents = kind.documents(&self.tables.snapshot()).clone();
        documents.remove(&writer, &document.name).await?;
        Ok(Value::Null)
    }

    /// Stores a login at a registry for the tasks of a service. `header`: the value of `X-Registry-Auth`.
    pub(super) async fn write_login(&self, writer: &Writer<'_>, service: &str, header: &str) -> Result<(), Refusal> {
        let name = login_name(service);
        let present = self.tables.snapshot().secrets.find(&name).cloned();
        // A login whose data is lost is replaced.
        if let Some(known) = present.as_ref().and_then(|one| self.data(Kind::Secret, one).ok())
            && **known == *header.as_bytes()
        {
            return Ok(());
        }
        let (id, index) = present.map_or((new_id()?, 0), |one| (one.id.clone(), one.index));
        let body = json!({ "Name": name, "Data": STANDARD.encode(header) });
        self.write_file(writer, Kind::Secret, (&name, &id), &body, index).await
    }

    /// Deletes the login of a service, if it has one.
    pub(super) async fn remove_login(&self, writer: &Writer<'_>, service: &str) -> Result<(), Refusal> {
        let (name, secrets) = (login_name(service), self.tables.snapshot().secrets.clone());
        if secrets.has_name(&name) {
            secrets.remove(writer, &name).await?;
        }
        Ok(())
    }
}
