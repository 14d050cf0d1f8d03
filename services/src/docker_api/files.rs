//! `/configs` and `/secrets`: files for containers. Any node can read small configs, as it can read the specs. The data of secrets, of larger
//! configs and of templates travels apart ([`crate::blobs`]).

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::api::{Api, check_version};
use super::http::Request;
use super::refusal::{Refusal, Reply, refuse};
use crate::blobs::Kind;
use crate::cluster::documents::Change;
use crate::host::clock::{new_id, now_unix_ms};
use crate::model::document::{Document, FileSpec, is_login_name, version_index};
use crate::model::fields::check_name;
use crate::model::json::{entry, field, is_blank, labels, path, text};
use crate::model::schema::FILE_SPEC;
use crate::model::stored::{set_default, typed};
use crate::model::template;
use crate::status::time;
use crate::writes::files::{File, data, decode};
use crate::writes::find;

/// Longest name, as in Docker: a SHA-256 in hexadecimal digits.
const NAME_BYTES_MAX: usize = 64;

/// Refuses a template with which no task could start.
fn check_template(kind: Kind, name: &str, data: &[u8]) -> Result<(), Refusal> {
    let text = std::str::from_utf8(data).map_err(|_| "a template has to be text in UTF-8".to_owned());
    text.and_then(template::check_text).map_err(|reason| refuse(400, format!("{} {name}: {reason}", kind.word())))
}

impl Api {
    fn file_document(&self, kind: Kind, reference: &str) -> Result<Arc<Document<FileSpec>>, Refusal> {
        Ok(find(kind.documents(&self.tables.snapshot()), kind.word(), reference)?)
    }

    /// A document as clients see it: a config with its data, a secret without.
    fn file(&self, kind: Kind, document: &Document<FileSpec>) -> Reply {
        let shown = if kind == Kind::Secret { None } else { Some(data(&self.blobs, kind, document)?) };
        Ok(Self::shown(document, shown))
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
        self.writes.manager().await?;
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
        let shown = |document: &Arc<Document<FileSpec>>| {
            self.file(kind, document).unwrap_or_else(|_| Self::shown(document, None))
        };
        Ok(documents.iter().filter(matches).map(shown).collect())
    }

    pub(super) async fn inspect_file(&self, kind: Kind, reference: &str) -> Reply {
        self.writes.manager().await?;
        self.file(kind, &*self.file_document(kind, reference)?)
    }

    pub(crate) async fn create_file(&self, kind: Kind, body: &Value) -> Reply {
        let writer = self.writes.writer().await?;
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
        self.writes.write_file(&writer, &self.blobs, File { kind, name, id: &id, body, index: 0 }).await?;
        Ok(json!({ "ID": id }))
    }

    /// Changes the labels. Clients send the whole spec at each `stack deploy`, or the labels only.
    pub(super) async fn update_file(&self, kind: Kind, reference: &str, request: &Request) -> Reply {
        let writer = self.writes.writer().await?;
        let document = self.file_document(kind, reference)?;
        let (body, findings) = typed(&request.body, &FILE_SPEC);
        findings.check().map_err(|message| refuse(400, message))?;
        check_version(request, document.index)?;
        let sent = decode(text(field(&body, "Data")))?;
        let is_other = !sent.is_empty() && *sent != *data(&self.blobs, kind, &document)?;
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
        let writer = self.writes.writer().await?;
        let document = self.file_document(kind, reference)?;
        let what = format!("{} {}", kind.word(), document.name);
        self.check_unused(&what, |service| kind.is_used(service, &document.id))?;
        let documents = kind.documents(&self.tables.snapshot()).clone();
        documents.remove(&writer, &document.name).await?;
        Ok(Value::Null)
    }
}
