//! What a manager has stored: the JSON text of a service, network, config or secret, and its typed view.
//!
//! The text is never written back from the view: the fields of later versions would be lost.

use gossipd::record::NodeId;
use serde_json::Value;

use super::cuts::Cuts;
use super::json::{field, is_blank, text};
use super::service::ServiceSpec;
use super::task::ServiceRef;

/// The typed view of a stored text. It takes any text, as earlier versions have stored requests as they came.
pub(crate) trait Spec {
    /// Whether documents that two managers have created with one name become one document. Otherwise the later document stays alone.
    const MERGES: bool = false;

    fn parse(content: &Value) -> Self;

    /// Adds the text of another document with this name.
    fn merge(&mut self, _other: &Value) {}

    /// Its other names in DNS.
    fn aliases(&self) -> impl Iterator<Item = &str> {
        std::iter::empty()
    }

    /// Whether a merged document had this id.
    fn has_merged(&self, _id: &str) -> bool {
        false
    }
}

/// A text that only the Docker API reads.
impl Spec for () {
    fn parse(_: &Value) {}
}

/// A document, by default that of a service.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Document<T = ServiceSpec> {
    pub(crate) name: String,
    pub(crate) id: String,
    /// Increases with each write: Docker's `Version.Index`.
    pub(crate) index: u64,
    /// Increases when tasks have to be replaced. Each task has the version that it runs.
    pub(crate) version: u64,
    pub(crate) created_ms: u64,
    /// When it was written, RFC 3339.
    pub(crate) updated_at: String,
    pub(crate) content: Value,
    pub(crate) spec: T,
    /// The content before the last change.
    pub(crate) previous: Option<Value>,
    /// The content is that before a failed update.
    pub(crate) is_rollback: bool,
    /// The version whose failure has made a manager roll back by itself. gossipd 0.6.0 does not write it.
    pub(crate) failed_version: Option<u64>,
    /// The number of the agent that has written it. A later version changes no service that exists already.
    pub(crate) rules: u16,
    /// The service reaches only its own networks, also without a virtual address. gossipd 0.3.0 tells that by the address alone.
    pub(crate) is_separated: bool,
    /// Those of this version, if its tasks can complete.
    pub(crate) cuts: Cuts,
    /// The older services that could be twins of this one, by [`rival_name`].
    pub(crate) rivals: Vec<String>,
    pub(crate) undone: Option<Undone>,
}

/// A write of another manager that the last write of a document had not seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Undone {
    pub(crate) by: NodeId,
    /// RFC 3339.
    pub(crate) at: String,
    /// The paths of the fields that it had changed.
    pub(crate) fields: Vec<String>,
}

/// The end of the id of a service. A head has little room.
pub(crate) fn rival_name(id: &str) -> &str {
    id.get(id.len().saturating_sub(8)..).unwrap_or(id)
}

impl Document {
    /// The spec to which a user can roll back. As on a Swarm, an automatic rollback leaves no such spec.
    pub(crate) fn previous_spec(&self) -> Option<&Value> {
        self.previous.as_ref().filter(|_| self.failed_version.is_none())
    }

    pub(crate) fn service(&self) -> ServiceRef {
        ServiceRef { id: self.id.clone(), name: self.name.clone() }
    }
}

/// `Version.Index` for clients, which send it back with a change. JavaScript has integers up to 2^53.
pub(crate) const fn version_index(index: u64) -> u64 {
    index & ((1 << 53) - 1)
}

/// A config or a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileSpec {
    /// Base64, or the reference to a blob.
    pub(crate) data: String,
    pub(crate) is_template: bool,
}

impl Spec for FileSpec {
    fn parse(content: &Value) -> Self {
        Self { data: text(field(content, "Data")).to_owned(), is_template: !is_blank(field(content, "Templating")) }
    }
}

/// What the names of secrets begin with that are logins at registries.
const LOGIN: &str = "registry-login.";

/// The name of the secret with the login that the tasks of a service use.
pub(crate) fn login_name(service_id: &str) -> String {
    format!("{LOGIN}{service_id}")
}

pub(crate) fn is_login_name(name: &str) -> bool {
    name.starts_with(LOGIN)
}
