//! Documents of managers, such as the spec of a service: JSON of any length up to [`BYTES_MAX`], carried by gossipd's registers.
//! So each part is signed by a manager, and on the disk of all nodes.
//!
//! ```text
//! services/web              the head: id, version, and where the text is
//! services/web/WRITER/a/0   a piece of the text, up to 512 bytes
//! ```
//! A writer fills the pieces that neither the present text nor the previous one of its own uses, and replaces the head. Readers keep
//! the text that they have until all pieces of the new one have arrived; a checksum tells. If two managers write at the same time,
//! the later head stays, with its whole text.
//!
//! # Writes that meet
//! * A removal of many pieces needs several writes, and the first one deletes the head. If a further one has deleted a piece of a later
//!   head, the document is removed all the same ([`Documents::is_lost`]).
//! * The text of a write that has lost stays in its pieces, too. So readers can tell what the winner has [undone](Document::undone).
//! * The text of a network whose head has lost stays in its pieces. Readers [merge](Spec::merge) it into the network that has won.
//!
//! # Format
//! A head is JSON, with the `id` of its object and the place of its text: `"text":{"at":"web/WRITER/a","pieces":2,"sum":…}`. `WRITER` is
//! the first 8 characters of a node id, and the place after it is `a`, `b` or `c`. The pieces in their order are the spec in the JSON of
//! Docker's API, and `sum` is their FNV-1a hash. The daemon [hides](gossipd_core::reserved::hidden) parts of them from readers, and so knows this format, too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use gossipd::api::watch::Values;
use gossipd::api::{RegisterChange, SpecEntry};
use gossipd::client::{ClientError, Update};
use gossipd::record::NodeId;
use gossipd_core::reserved::hidden::is_piece;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::names::Names;
use super::writer::Writer;
use crate::model::cuts::Cuts;
use crate::model::document::{Document, Spec, Undone};
use crate::model::ids::fnv1a;
use crate::model::json::differences;
use crate::model::mutants::Mutant;
use crate::model::protections::Protections;
use crate::model::protocol::Rules;
use crate::model::service::ServiceSpec;

/// Longest text of a document, in bytes.
pub(crate) const BYTES_MAX: usize = 32 * 1024;
const REGISTER_BYTES_MAX: usize = 512;
/// Bytes of a piece.
const PIECE_BYTES: usize = 500;

/// Where a text is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Location {
    /// Prefix of the pieces' registers, without [`Documents::prefix`].
    at: String,
    pieces: usize,
    /// FNV-1a of the text.
    sum: u64,
    /// See [`Document::rules`].
    #[serde(default = "first_rules")]
    rules: u16,
}

/// The value of a head.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    id: String,
    /// See [`Document::version`].
    #[serde(rename = "revision")]
    version: u64,
    created_ms: u64,
    text: Location,
    previous: Option<Location>,
    /// The text is the one before a failed update.
    #[serde(default)]
    is_rollback: bool,
    /// See [`Document::failed_version`].
    #[serde(default, rename = "failed", skip_serializing_if = "Option::is_none")]
    failed_version: Option<u64>,
    /// The earliest version among the registers with the pieces of the text, if they were written before the head.
    /// Only gossipd 0.4.0 to 0.8.0 write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    begun: Option<u64>,
    /// See [`Document::is_separated`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_separated: bool,
    /// See [`Document::cuts`]. gossipd 0.4.0 does not write them.
    #[serde(default, skip_serializing_if = "Cuts::is_empty")]
    cuts: Cuts,
    /// See [`Document::rivals`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rivals: Vec<String>,
    /// A hash of the pieces of all other writers, as its writer knew them. gossipd 0.11.0 writes neither this nor the rivals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    seen: Option<u32>,
}

impl Head {
    /// Its JSON, with as many cuts as have room in a register.
    fn value(mut self) -> Result<String> {
        loop {
            let value = serde_json::to_string(&self)?;
            if value.len() <= REGISTER_BYTES_MAX || !self.cuts.forget_oldest() {
                return Ok(value);
            }
        }
    }
}

/// The registers of a document that is not written yet.
pub(crate) struct Draft {
    name: String,
    /// The full name of the head's register.
    register: String,
    head: Head,
    /// The version of the head that it replaces; 0: there is none.
    replaces: u64,
    pieces: Vec<(String, Option<String>)>,
}

impl Draft {
    /// Writes the document, together with a further register that it needs.
    ///
    /// # Errors
    /// The document was changed meanwhile; the further register has another version; this node is no manager.
    pub(crate) async fn write(&self, writer: &Writer<'_>, further: Option<RegisterChange>) -> Result<()> {
        let piece = |(name, value)| RegisterChange { name, value, ..RegisterChange::default() };
        let head = RegisterChange {
            if_version: Some(self.replaces),
            ..piece((self.register.clone(), Some(self.head.clone().value()?)))
        };
        let registers = further.iter().cloned().chain(self.pieces.iter().cloned().map(piece)).chain([head]);
        let written = writer.commit_together(registers.collect()).await;
        if matches!(&written, Err(ClientError::Problem(problem)) if problem.status == 409) {
            self.check_head(writer).await?;
        }
        Ok(written?)
    }

    async fn check_head(&self, writer: &Writer<'_>) -> Result<()> {
        let (name, present) = (&self.name, writer.daemon.register_version(&self.register).await?);
        // Programs try again by these words of Docker's.
        ensure!(
            present == self.replaces,
            "rpc error: code = Unknown desc = update out of sequence: {name} was changed meanwhile"
        );
        Ok(())
    }
}

/// The agent of gossipd 0.1.0 writes no number.
const fn first_rules() -> u16 {
    1
}

/// Which content is the previous content after a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Previous {
    /// The content that the write replaces.
    Replaced,
    /// The same, and its update [has failed](Document::failed_version).
    Failed,
    /// What was the previous content before the write.
    Kept,
    /// There is none.
    Dropped,
}

/// How a document is written.
#[derive(Debug, Clone)]
pub(crate) struct Change {
    /// Since the Unix epoch.
    pub(crate) now_ms: u64,
    /// Tasks of the earlier content have to be replaced.
    pub(crate) replaces_tasks: bool,
    /// The same tasks get a new version: a further attempt at an update that has failed.
    pub(crate) is_retry: bool,
    pub(crate) previous: Previous,
    /// The change brings the earlier content back.
    pub(crate) is_rollback: bool,
    /// See [`Document::is_separated`].
    pub(crate) is_separated: bool,
    /// The number of the rules by which new tasks start.
    pub(crate) rules: u16,
    /// The slots that a scale keeps, if it has to be among the [cuts](Document::cuts).
    pub(crate) cut: Option<u32>,
    /// See [`Document::rivals`]. None: they stay.
    pub(crate) rivals: Option<Vec<String>>,
}

impl Change {
    pub(crate) const fn new(now_ms: u64) -> Self {
        Self {
            now_ms,
            replaces_tasks: true,
            is_retry: false,
            previous: Previous::Replaced,
            is_rollback: false,
            is_separated: false,
            rules: Rules::LATEST as u16,
            cut: None,
            rivals: None,
        }
    }
}

/// All documents, built from the updates of a subscription.
#[derive(Debug, Clone)]
pub(crate) struct Documents<T = ServiceSpec> {
    /// What the names of the registers begin with: the kind of the documents.
    prefix: &'static str,
    /// The values are shared between the snapshots of the tables.
    registers: BTreeMap<String, Arc<SpecEntry>>,
    documents: BTreeMap<String, Arc<Document<T>>>,
    /// The documents by id.
    by_id: BTreeMap<String, Arc<Document<T>>>,
    /// The names of the documents, by these names and by their [aliases](Spec::aliases).
    names: Names,
    /// The names with a head whose text has not been read: it is on its way, lost, or of a later version.
    unread: BTreeSet<String>,
}

/// What a node is called in the names of its pieces.
pub(crate) fn writer_name(node: NodeId) -> String {
    node.to_string().chars().take(8).collect()
}

/// That name in the name of a piece, or of its place.
fn writer_of(key: &str) -> &str {
    key.split('/').nth(1).unwrap_or_default()
}

/// The text in pieces, at boundaries of characters.
fn split(text: &str) -> Vec<&str> {
    let (mut pieces, mut rest) = (Vec::new(), text);
    while !rest.is_empty() {
        let end = (0..=PIECE_BYTES.min(rest.len())).rev().find(|end| rest.is_char_boundary(*end)).unwrap_or(rest.len());
        let (piece, after) = rest.split_at(end);
        pieces.push(piece);
        rest = after;
    }
    pieces
}

impl<T: Spec> Documents<T> {
    pub(crate) fn new(prefix: &'static str) -> Self {
        Self {
            prefix,
            registers: BTreeMap::new(),
            documents: BTreeMap::new(),
            by_id: BTreeMap::new(),
            names: Names::default(),
            unread: BTreeSet::new(),
        }
    }

    /// Applies an update. Reads the documents again that it changes. Returns those that are gone.
    pub(crate) fn apply(&mut self, update: &Update) -> Vec<Arc<Document<T>>> {
        let prefix = self.prefix;
        let name = |entry: &SpecEntry| {
            let key = entry.key.as_deref().filter(|_| entry.field == "register")?;
            key.strip_prefix(prefix).map(str::to_owned)
        };
        match update {
            Update::Snapshot { specs, .. } => {
                self.registers =
                    specs.iter().filter_map(|entry| Some((name(entry)?, Arc::new(entry.clone())))).collect();
                let heads = self.registers.keys().filter(|name| !name.contains('/')).cloned();
                let names: BTreeSet<_> = heads.chain(self.documents.keys().chain(&self.unread).cloned()).collect();
                names.iter().filter_map(|name| self.read(name)).collect()
            }
            Update::Change(change) => {
                let Values::Specs { old, new } = &change.values else { return Vec::new() };
                let Some(name) = new.as_ref().or(old.as_ref()).and_then(|entry| name(entry)) else { return Vec::new() };
                let document = name.split('/').next().unwrap_or_default().to_owned();
                match new {
                    Some(entry) => _ = self.registers.insert(name, Arc::new(SpecEntry::clone(entry))),
                    None => _ = self.registers.remove(&name),
                }
                self.read(&document).into_iter().collect()
            }
            Update::Resumed { .. } | Update::Resync { .. } => Vec::new(),
        }
    }

    fn head(&self, name: &str) -> Option<(Head, &SpecEntry)> {
        let entry = self.registers.get(name).filter(|_| !name.contains('/'))?;
        Some((serde_json::from_str(entry.value.as_deref()?).ok()?, entry))
    }

    fn text(&self, location: &Location) -> Option<Value> {
        let piece = |n| self.registers.get(&format!("{}/{n}", location.at))?.value.as_deref();
        let text: String = (0..location.pieces.min(BYTES_MAX)).map(piece).collect::<Option<Vec<_>>>()?.concat();
        if fnv1a(text.bytes()) == location.sum { serde_json::from_str(&text).ok() } else { None }
    }

    /// The text in the pieces at a place. It ends where its JSON does.
    fn text_at(&self, at: &str) -> Option<Value> {
        let piece = |n| self.registers.get(&format!("{at}/{n}"))?.value.as_deref();
        let text: String = (0..BYTES_MAX).map_while(piece).collect();
        serde_json::Deserializer::from_str(&text).into_iter().next()?.ok()
    }

    /// The texts in the pieces of a name, but for the one at this location.
    fn other_texts(&self, name: &str, own: &Location) -> Vec<Value> {
        let places = self.pieces(name).filter_map(|key| key.strip_suffix("/0")).filter(|at| *at != own.at);
        places.filter_map(|at| self.text_at(at)).collect()
    }

    /// The pieces of a name that other writers than this one have filled.
    fn pieces_of_others<'a>(
        &'a self,
        name: &'a str,
        writer: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a SpecEntry)> {
        let keys = self.pieces(name).filter(move |key| writer_of(key) != writer);
        keys.filter_map(|key| Some((key, &**self.registers.get(key)?)))
    }

    /// See [`Head::seen`].
    fn hash_of_others(&self, name: &str, writer: &str) -> u32 {
        let pieces = self.pieces_of_others(name, writer);
        let hash =
            fnv1a(pieces.flat_map(|(key, entry)| key.bytes().chain(entry.value.iter().flat_map(|it| it.bytes()))));
        u32::try_from(hash >> 32).unwrap_or(0)
    }

    /// The last write of another manager that the writer of a head had not seen. `contents`: the present and the previous one.
    fn undone(&self, name: &str, head: &Head, contents: [Option<&Value>; 2]) -> Option<Undone> {
        let own = writer_of(&head.text.at);
        head.seen.filter(|seen| *seen != self.hash_of_others(name, own))?;
        let firsts = self.pieces_of_others(name, own).filter_map(|(key, entry)| Some((key.strip_suffix("/0")?, entry)));
        let mut firsts = Vec::from_iter(firsts);
        firsts.sort_by_key(|(_, entry)| entry.version);
        let latest = BTreeMap::from_iter(firsts.into_iter().map(|(at, entry)| (writer_of(at), (at, entry))));
        let unseen = latest.into_values().filter(|(at, _)| head.previous.as_ref().is_none_or(|seen| seen.at != *at));
        let (at, entry) = unseen.max_by_key(|(_, entry)| entry.version)?;

        let lost = self.text_at(at)?;
        let [present, previous] = contents.map(|content| content.map(|content| differences(&lost, content)));
        let mut fields = present?;
        fields.retain(|field| previous.as_ref().is_none_or(|changed| changed.contains(field)));
        (!fields.is_empty()).then(|| Undone { by: entry.by, at: entry.at.clone(), fields })
    }

    /// The registers with pieces of a name.
    fn pieces<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let below = self.registers.range(format!("{name}/")..format!("{name}0"));
        let pieces =
            below.filter(move |(key, entry)| key.strip_prefix(name).is_some_and(is_piece) && entry.value.is_some());
        pieces.map(|(key, _)| key.as_str())
    }

    /// Whether the text of a head will never be whole, as a piece was changed after its writer had filled it. A register has a later
    /// version than all that its writer knew.
    fn is_lost(&self, name: &str) -> bool {
        let Some((head, entry)) = self.head(name) else { return false };
        let is_changed = |piece: &Arc<SpecEntry>| {
            piece.version > if piece.value.is_none() { head.begun.unwrap_or(entry.version) } else { entry.version }
        };
        let pieces =
            (0..head.text.pieces.min(BYTES_MAX)).filter_map(|n| self.registers.get(&format!("{}/{n}", head.text.at)));
        pieces.into_iter().any(is_changed) && self.text(&head.text).is_none() && !Mutant::KeepsLostText.is_active()
    }

    /// The names whose heads have [lost](Documents::is_lost) their texts.
    pub(crate) fn lost(&self) -> impl Iterator<Item = &String> {
        self.unread.iter().filter(|name| !self.documents.contains_key(*name) && self.is_lost(name))
    }

    /// The full names of the pieces for names without a head: their write was refused or interrupted, or has lost against a removal. Only
    /// their writer knows that no head is on its way. `is_meant` chooses writers by [name](writer_name).
    pub(crate) fn stray_pieces(&self, is_meant: &dyn Fn(&str) -> bool) -> Vec<String> {
        let is_stray = |key: &str| {
            let (name, rest) = key.split_at(key.find('/').unwrap_or(0));
            let has_head = self.registers.get(name).is_some_and(|head| head.value.is_some());
            !has_head && is_piece(rest) && rest.split('/').nth(1).is_some_and(is_meant)
        };
        let stray = self.registers.iter().filter(|(key, entry)| entry.value.is_some() && is_stray(key));
        stray.map(|(key, _)| format!("{}{key}", self.prefix)).collect()
    }

    /// Reads a document from its registers. Returns the one that had the name before, if that is gone.
    fn read(&mut self, name: &str) -> Option<Arc<Document<T>>> {
        let document = self.parse(name).map(Arc::new);
        if document.is_none() && self.registers.get(name).is_some_and(|head| head.value.is_some()) {
            self.unread.insert(name.to_owned());
        } else {
            self.unread.remove(name);
        }
        let before = match &document {
            Some(document) => self.documents.insert(name.to_owned(), Arc::clone(document)),
            // Some pieces are on their way.
            None if self.head(name).is_some() && !self.is_lost(name) => return None,
            None => self.documents.remove(name),
        };
        let [old, new] = [&before, &document].map(|document| {
            let names = document.iter().flat_map(|document| document.spec.aliases().chain([name]));
            Vec::from_iter(names.map(|alias| (alias, name)))
        });
        self.names.replace(&old, &new);
        if let Some(before) =
            before.as_ref().filter(|document| self.by_id.get(&document.id).is_some_and(|indexed| indexed.name == name))
        {
            self.by_id.remove(&before.id);
        }
        self.by_id.extend(document.iter().map(|document| (document.id.clone(), Arc::clone(document))));
        before.filter(|before| document.is_none_or(|document| document.id != before.id))
    }

    fn parse(&self, name: &str) -> Option<Document<T>> {
        let (head, entry) = self.head(name)?;
        let content = self.text(&head.text)?;
        let mut spec = T::parse(&content);
        if T::MERGES {
            self.other_texts(name, &head.text).iter().for_each(|other| spec.merge(other));
        }
        let is_as_created = head.previous.is_none() && Rules::of(head.text.rules) >= Rules::V3;
        let previous = head.previous.as_ref().and_then(|previous| self.text(previous));
        Some(Document {
            undone: self.undone(name, &head, [Some(&content), previous.as_ref()]),
            is_separated: head.is_separated || is_as_created || Protections::of(&head.id).is_some(),
            name: name.to_owned(),
            index: entry.version,
            version: head.version,
            created_ms: head.created_ms,
            is_rollback: head.is_rollback,
            failed_version: head.failed_version,
            rules: head.text.rules,
            updated_at: entry.at.clone(),
            previous,
            spec,
            content,
            id: head.id,
            cuts: head.cuts,
            rivals: head.rivals,
        })
    }

    /// The [rules](Document::rules) of the previous content of a document.
    pub(crate) fn previous_rules(&self, name: &str) -> Option<u16> {
        Some(self.head(name)?.0.previous?.rules)
    }

    /// The name of a document with this id whose text has not been read.
    fn unread_name(&self, id: &str) -> Option<&String> {
        self.unread.iter().find(|name| self.has_name(name) && self.head(name).is_some_and(|(head, _)| head.id == id))
    }

    /// Whether there is a document with this id. One that this version cannot read is known by its name only.
    pub(crate) fn exists(&self, id: &str, name: &str) -> bool {
        let is_named = || self.has_name(name) && self.head(name).is_none_or(|(head, _)| head.id == id);
        self.by_id.contains_key(id) || is_named() || self.unread_name(id).is_some()
    }

    /// Whether a name is taken.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        let has_head = !name.contains('/') && self.registers.get(name).is_some_and(|entry| entry.value.is_some());
        has_head && (self.documents.contains_key(name) || !self.is_lost(name))
    }

    /// The name of a document, by name or id, also if this version cannot read it.
    pub(crate) fn name(&self, reference: &str) -> Option<String> {
        let found = self.find(reference).map(|document| document.name.clone());
        found
            .or_else(|| self.has_name(reference).then(|| reference.to_owned()))
            .or_else(|| self.unread_name(reference).cloned())
    }

    /// The names of documents that this version cannot read: a later one has written them, or a part has not arrived.
    pub(crate) fn unreadable(&self) -> impl Iterator<Item = &String> {
        self.unread.iter().filter(|name| !self.documents.contains_key(*name) && !self.is_lost(name))
    }

    /// All documents by name.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Document<T>>> {
        self.documents.values()
    }

    /// A document by name, id, or unique prefix of the id.
    pub(crate) fn find(&self, reference: &str) -> Option<&Arc<Document<T>>> {
        let merged = || T::MERGES.then(|| self.all().find(|document| document.spec.has_merged(reference)))?;
        let by_start = || {
            let later = self.by_id.range::<str, _>((Bound::Included(reference), Bound::Unbounded));
            let mut matching = later.take_while(|(id, _)| id.starts_with(reference)).map(|(_, document)| document);
            matching.next().filter(|_| matching.next().is_none())
        };
        self.with_id(reference).or_else(|| self.documents.get(reference)).or_else(merged).or_else(by_start)
    }

    /// The document with exactly this name.
    pub(crate) fn named(&self, name: &str) -> Option<&Arc<Document<T>>> {
        self.documents.get(name)
    }

    /// The documents with this name or alias, whatever its case, in the order of their names.
    pub(crate) fn called(&self, name: &str) -> impl Iterator<Item = &Arc<Document<T>>> + use<'_, T> {
        self.names.owners(name).filter_map(|name| self.documents.get(name))
    }

    /// The document with exactly this id.
    pub(crate) fn with_id(&self, id: &str) -> Option<&Arc<Document<T>>> {
        self.by_id.get(id)
    }

    /// All documents, in the order of their ids.
    pub(crate) fn by_id(&self) -> impl Iterator<Item = &Arc<Document<T>>> {
        self.by_id.values()
    }

    /// What [`Documents::write`] and [`Documents::remove`] need for one name. A writer that holds a whole snapshot makes each of its own
    /// changes copy the tables.
    pub(crate) fn only(&self, name: &str) -> Self {
        let below = self.registers.range(format!("{name}/")..format!("{name}0"));
        let registers = self.registers.get_key_value(name).into_iter().chain(below);
        let registers = registers.map(|(key, entry)| (key.clone(), Arc::clone(entry))).collect();
        Self { registers, ..Self::new(self.prefix) }
    }

    /// Creates a document, or replaces its content.
    ///
    /// # Errors
    /// The content is too long; `index` is not the present one (0: there is none); this node is no manager.
    pub(crate) async fn write(
        &self,
        writer: &Writer<'_>,
        (name, id): (&str, &str),
        content: (&Value, u64),
        change: Change,
    ) -> Result<()> {
        self.draft(writer, (name, id), content, change)?.write(writer, None).await
    }

    /// The registers that [`Documents::write`] writes.
    ///
    /// # Errors
    /// The content is too long.
    pub(crate) fn draft(
        &self,
        writer: &Writer<'_>,
        (name, id): (&str, &str),
        (content, index): (&Value, u64),
        change: Change,
    ) -> Result<Draft> {
        let Change { now_ms, replaces_tasks, is_retry, previous, is_rollback, is_separated, rules, cut, rivals } =
            change;
        let text = content.to_string();
        ensure!(text.len() <= BYTES_MAX, "the spec has {} bytes; up to {BYTES_MAX} are possible", text.len());
        let known = self.head(name);
        let index = known.as_ref().filter(|_| index == 0 && self.is_lost(name)).map_or(index, |(_, lost)| lost.version);
        let before = known.map(|(head, _)| head).filter(|_| !self.is_lost(name));
        let own = writer_name(writer.me);
        let used = before
            .iter()
            .flat_map(|head| std::iter::once(&head.text).chain(&head.previous))
            .map(|location| &location.at);
        let used: Vec<_> = used.collect();
        // Three places are enough: the present text and the previous one use two at most.
        let free =
            ["a", "b", "c"].map(|place| format!("{name}/{own}/{place}")).into_iter().find(|at| !used.contains(&at));
        let Some(at) = free else { bail!("no place for the text of {name}") };
        let register = |(n, piece): (usize, &str)| (format!("{}{at}/{n}", self.prefix), Some(piece.to_owned()));
        let pieces: Vec<_> = split(&text).into_iter().enumerate().map(register).collect();
        // Tasks that run on keep the rules by which they were started.
        let rules = match &before {
            Some(head) if !replaces_tasks => head.text.rules,
            Some(Head { previous: Some(previous), .. }) if is_rollback => previous.rules,
            _ => rules,
        };
        let text = Location { at, pieces: pieces.len(), sum: fnv1a(text.bytes()), rules };
        let is_new = replaces_tasks || is_retry;
        let version = before.as_ref().map_or(now_ms, |head| {
            if is_new { writer.own_version(now_ms.max(head.version + 1)) } else { head.version }
        });
        let mut cuts = before.as_ref().filter(|_| !is_new).map(|head| head.cuts.clone()).unwrap_or_default();
        cut.into_iter().for_each(|kept| cuts.add(kept, now_ms.saturating_sub(version) / 1_000));
        let head = Head {
            cuts,
            id: id.to_owned(),
            version,
            created_ms: before.as_ref().map_or(now_ms, |head| head.created_ms),
            text,
            is_separated: is_separated || before.as_ref().is_some_and(|head| head.is_separated),
            failed_version: before.as_ref().filter(|_| previous == Previous::Failed).map(|head| head.version),
            rivals: rivals.or_else(|| Some(before.as_ref()?.rivals.clone())).unwrap_or_default(),
            seen: Some(self.hash_of_others(name, &own)),
            previous: before.and_then(|head| match previous {
                Previous::Replaced | Previous::Failed => Some(head.text),
                Previous::Kept => head.previous,
                Previous::Dropped => None,
            }),
            is_rollback,
            begun: None,
        };
        Ok(Draft { name: name.to_owned(), register: format!("{}{name}", self.prefix), head, replaces: index, pieces })
    }

    /// Deletes a document.
    ///
    /// # Errors
    /// This node is no manager.
    pub(crate) async fn remove(&self, writer: &Writer<'_>, name: &str) -> Result<()> {
        writer.delete(self.removal(name)).await
    }

    /// The deletions that remove a document: its head, and then its pieces.
    pub(crate) fn removal(&self, name: &str) -> Vec<RegisterChange> {
        let deletion =
            |key: &str| RegisterChange { name: format!("{}{key}", self.prefix), ..RegisterChange::default() };
        // Another manager may just have given the name to a new document.
        let if_version = self.registers.get(name).filter(|_| self.is_lost(name)).map(|entry| entry.version);
        [RegisterChange { if_version, ..deletion(name) }].into_iter().chain(self.pieces(name).map(deletion)).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use serde_json::json;

    use super::*;

    fn entry(key: &str, value: &str, version: u64) -> SpecEntry {
        serde_json::from_value(json!({ "node": null, "field": "register", "key": format!("services/{key}"), "value": value,
            "by": NodeId::from_bytes([1; 16]), "at": "2026-03-12T15:00:00.000Z", "version": version, "reason": null, "deadline": null }))
        .unwrap()
    }

    fn snapshot(specs: Vec<SpecEntry>) -> Update {
        Update::Snapshot {
            revision: 1,
            specs,
            members: Vec::new(),
            networks: Vec::new(),
            endpoints: Vec::new(),
            conflicts: Vec::new(),
        }
    }

    fn head(text: &str, at: &str) -> String {
        let text = Location { at: at.to_owned(), pieces: split(text).len(), sum: fnv1a(text.bytes()), rules: 1 };
        serde_json::to_string(&Head {
            cuts: Cuts::default(),
            id: "x1".to_owned(),
            version: 1,
            created_ms: 0,
            text,
            previous: None,
            is_rollback: false,
            failed_version: None,
            begun: None,
            is_separated: false,
            rivals: Vec::new(),
            seen: None,
        })
        .unwrap()
    }

    #[test]
    fn text_is_complete_when_all_pieces_have_arrived() {
        let (old, new) = (r#"{"n":1}"#.to_owned(), format!(r#"{{"n":"{}"}}"#, "ä".repeat(400)));
        let mut documents = Documents::<()>::new("services/");
        let mut registers = vec![entry("web", &head(&old, "web/me/a"), 1), entry("web/me/a/0", &old, 1)];
        documents.apply(&snapshot(registers.clone()));
        assert_eq!(documents.find("x").unwrap().content, json!({ "n": 1 }));

        registers[0] = entry("web", &head(&new, "web/me/b"), 2);
        registers.push(entry("web/me/b/1", split(&new)[1], 2));
        documents.apply(&snapshot(registers.clone()));
        assert_eq!((documents.find("web").unwrap().index, documents.all().count()), (1, 1), "a piece is missing");
        registers.push(entry("web/me/b/0", split(&new)[0], 2));
        documents.apply(&snapshot(registers));
        assert_eq!(documents.find("web").unwrap().index, 2);
    }
}
