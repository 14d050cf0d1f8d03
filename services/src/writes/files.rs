//! Writes of configs, secrets and logins. The data of secrets, of large configs and of templates travels apart ([`crate::blobs`]).

use std::sync::Arc;

use anyhow::Context as _;
use base64::engine::general_purpose::STANDARD;
use base64::{DecodeError, Engine as _};
use gossipd::record::NodeId;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use zeroize::Zeroizing;

use super::{Cause, Refused, Writes};
use crate::blobs::{Blobs, Kind, Reference, SALT_BYTES, exchange, reference};
use crate::cluster::Tables;
use crate::cluster::documents::{BYTES_MAX, Change, Documents};
use crate::cluster::writer::Writer;
use crate::host::clock::{new_id, now_unix_ms};
use crate::model::document::{Document, FileSpec, login_name};
use crate::model::json::{entry, field, is_blank, text};
use crate::model::stored::set_default;
use crate::model::{crypto, placement};

/// Bytes of all data that travels apart, in the whole cluster.
const BLOBS_BYTES_MAX: usize = 64 << 20;

impl Kind {
    pub(crate) const fn word(self) -> &'static str {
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

    pub(crate) const fn documents(self, tables: &Tables) -> &Documents<FileSpec> {
        match self {
            Self::Config => &tables.configs,
            Self::Secret => &tables.secrets,
        }
    }

    /// Whether a service has a file of this document.
    pub(crate) fn is_used(self, service: &Document, id: &str) -> bool {
        match self {
            Self::Config => service.spec.configs.iter().any(|config| config.id == id),
            Self::Secret => service.spec.secrets.iter().any(|secret| secret.id == id),
        }
    }
}

/// The data of a request. Docker's decoder skips line breaks.
pub(crate) fn decode(data: &str) -> Result<Zeroizing<Vec<u8>>, Refused> {
    let data = Zeroizing::new(data.replace(['\r', '\n'], ""));
    STANDARD.decode(data.as_bytes()).map(Zeroizing::new).map_err(|error| {
        let at = match error {
            DecodeError::InvalidByte(at, _) | DecodeError::InvalidLastSymbol { offset: at, .. } => at,
            DecodeError::InvalidLength(length) => length,
            DecodeError::InvalidPadding => data.len(),
        };
        // Programs look for these words of Docker's.
        Cause::Invalid.refuse(format!("the data is no base64: illegal base64 data at input byte {at}"))
    })
}

/// A config or a secret to write.
#[derive(Clone, Copy)]
pub(crate) struct File<'a> {
    pub(crate) kind: Kind,
    pub(crate) name: &'a str,
    pub(crate) id: &'a str,
    /// Its spec, with the data.
    pub(crate) body: &'a Value,
    /// That of the present document; 0: there is none.
    pub(crate) index: u64,
}

/// A login at a registry, and where this node keeps such data.
#[derive(Clone, Copy)]
pub(crate) struct Login<'a> {
    /// As Docker's client sends it.
    pub(crate) header: &'a str,
    pub(crate) blobs: &'a Blobs,
}

/// The data of a document.
pub(crate) fn data(blobs: &Blobs, kind: Kind, document: &Document<FileSpec>) -> Result<Zeroizing<Vec<u8>>, Refused> {
    let Some(reference) = reference(document) else {
        return decode(&document.spec.data);
    };
    let missing =
        || Cause::Unavailable.refuse(format!("the data of {} {} has not arrived yet", kind.word(), document.name));
    let mut data = blobs.read(&reference.hash)?.ok_or_else(missing)?;
    if kind == Kind::Secret {
        let salt = SALT_BYTES.min(data.len());
        data.drain(..salt);
    }
    Ok(data)
}

impl Writes {
    /// Writes a document. Its data is safe on another manager before, if there is one.
    pub(crate) async fn write_file(
        &self,
        writer: &Writer<'_>,
        blobs: &Blobs,
        File { kind, name, id, body, index }: File<'_>,
    ) -> Result<(), Refused> {
        let mut content = body.clone();
        set_default(&mut content, "Labels", json!({}));
        let data = decode(text(field(body, "Data")))?;
        let is_template = !is_blank(field(body, "Templating"));
        if kind == Kind::Secret || is_template || content.to_string().len() > BYTES_MAX {
            if data.is_empty() || data.len() > kind.bytes_max() {
                let (word, bytes, max) = (kind.word(), data.len(), kind.bytes_max());
                return Err(Cause::Invalid.refuse(format!("the data of a {word} has 1 to {max} bytes, not {bytes}")));
            }
            let reference = self.store_text(writer.me, blobs, kind, &data).await?;
            if let Some(data) = entry(&mut content, "Data") {
                *data = reference.to_string().into();
            }
        }
        let documents = kind.documents(&self.tables.snapshot()).clone();
        documents.write(writer, (name, id), (&content, index), Change::new(now_unix_ms())).await?;
        Ok(())
    }

    /// Stores a blob here, and on at least one other manager that runs an agent.
    async fn store_text(&self, me: NodeId, blobs: &Blobs, kind: Kind, data: &[u8]) -> Result<Reference, Refused> {
        let (managers, stored) = {
            let tables = self.tables.snapshot();
            let workers = tables.workers();
            let managers =
                tables.members.iter().filter(|member| placement::acts_as_manager(member) && member.status.is_up());
            let managers: Vec<_> =
                managers.map(|manager| manager.id).filter(|id| *id != me && workers.contains(id)).collect();
            let apart = tables.configs.all().chain(tables.secrets.all()).filter_map(|document| reference(document));
            (managers, apart.map(|reference| reference.bytes).sum::<usize>())
        };
        if stored + data.len() > BLOBS_BYTES_MAX {
            let message =
                format!("secrets and large configs have up to {} MiB together: remove some", BLOBS_BYTES_MAX >> 20);
            return Err(Cause::Invalid.refuse(message));
        }
        let salt = if kind == Kind::Secret { crypto::random::<SALT_BYTES>()?.to_vec() } else { Vec::new() };
        let text = Zeroizing::new([&salt, data].concat());
        blobs.write(kind, true, &text)?;
        let mut copies = JoinSet::new();
        for manager in managers {
            let (daemon, text) = (Arc::clone(&self.daemon), text.clone());
            copies.spawn(async move { exchange::send(&*daemon, manager, kind, &text).await });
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
            Err(Cause::Unavailable
                .refuse(format!("no other manager has taken a copy of the {}: {error:#}", kind.word())))
        })
    }

    /// Stores a login at a registry for the tasks of a service.
    pub(super) async fn write_login(
        &self,
        writer: &Writer<'_>,
        service: &str,
        Login { header, blobs }: Login<'_>,
    ) -> Result<(), Refused> {
        let name = login_name(service);
        let present = self.tables.snapshot().secrets.find(&name).cloned();
        // A login whose data is lost is replaced.
        if let Some(known) = present.as_ref().and_then(|document| data(blobs, Kind::Secret, document).ok())
            && **known == *header.as_bytes()
        {
            return Ok(());
        }
        let (id, index) = present.map_or((new_id()?, 0), |document| (document.id.clone(), document.index));
        let body = json!({ "Name": name, "Data": STANDARD.encode(header) });
        self.write_file(writer, blobs, File { kind: Kind::Secret, name: &name, id: &id, body: &body, index }).await
    }

    /// Deletes the login of a service, if it has one.
    pub(super) async fn remove_login(&self, writer: &Writer<'_>, service: &str) -> Result<(), Refused> {
        Ok(writer.delete(self.login_removal(service)).await?)
    }

    /// The deletions that remove the login of a service, if it has one.
    pub(super) fn login_removal(&self, service: &str) -> Vec<gossipd::api::RegisterChange> {
        let name = login_name(service);
        let tables = self.tables.snapshot();
        if tables.secrets.has_name(&name) { tables.secrets.removal(&name) } else { Vec::new() }
    }
}
