//! The configs and secrets of a task: files in its container.
//!
//! Secrets are never copied into the container's file system, which is on a disk: they are mounted from memory ([`crate::tasks::mounted_files`]). So is a
//! template, as it may name a secret.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::blobs::{Blobs, Kind, Reference, SALT_BYTES};
use crate::cluster::Tables;
use crate::cluster::documents::Documents;
use crate::model::document::{Document, FileSpec};
use crate::model::service::{FileReference, ServiceSpec};
use crate::model::tar::File;
use crate::model::template::Names;

/// How long a task waits for the data of its files.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A file whose data may be elsewhere.
#[derive(Debug, Clone)]
struct TaskFile {
    /// `config greeting`
    what: String,
    kind: Kind,
    /// What templates call it.
    target: String,
    file: File,
    /// The data of the document: base64, or a [`Reference`].
    data: String,
    is_template: bool,
}

/// The files of one task.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskFiles(Vec<TaskFile>);

/// The same, with their data.
#[derive(Debug, Default)]
pub(crate) struct ReadyFiles {
    /// May be copied into the container.
    pub(crate) plain: Vec<File>,
    /// Have to stay in memory.
    pub(crate) secret: Vec<File>,
}

fn find<'a>(documents: &'a Documents<FileSpec>, what: &str, id: &str) -> Result<&'a Arc<Document<FileSpec>>> {
    documents.find(id).filter(|document| document.id == id).with_context(|| format!("{what} {id} does not exist"))
}

impl TaskFiles {
    /// The files that a spec names.
    ///
    /// # Errors
    /// A config or secret does not exist.
    pub(crate) fn of(tables: &Tables, spec: &ServiceSpec) -> Result<Self> {
        let configs = spec.configs.iter().map(|config| (config, Kind::Config, "config", ""));
        let secrets = spec.secrets.iter().map(|secret| (secret, Kind::Secret, "secret", "/run/secrets"));
        let file = |(reference, kind, word, dir): (&FileReference, Kind, &str, &str)| {
            let documents = if kind == Kind::Config { &tables.configs } else { &tables.secrets };
            let document = find(documents, word, &reference.id)?;
            Ok(TaskFile {
                what: format!("{word} {}", document.name),
                kind,
                target: reference.target.clone(),
                file: reference.file(dir).map_err(anyhow::Error::msg)?,
                data: document.spec.data.clone(),
                is_template: document.spec.is_template,
            })
        };
        configs.chain(secrets).map(file).collect::<Result<_>>().map(Self)
    }

    /// Gets the data. `spec`: with the values of this task in its templates.
    ///
    /// # Errors
    /// No manager has sent it in time, or a template is invalid.
    pub(crate) async fn read(self, blobs: &Blobs, spec: &ServiceSpec, names: &Names) -> Result<ReadyFiles> {
        let (mut ready, mut templates) = (ReadyFiles::default(), Vec::new());
        let mut known = [BTreeMap::new(), BTreeMap::new()];
        for TaskFile { what, kind, target, mut file, data, is_template } in self.0 {
            file.data = match Reference::parse(&data) {
                Some(reference) => {
                    let data = blobs.wait_for(&what, &reference, ARRIVAL_TIMEOUT).await?;
                    let salt = if kind == Kind::Secret { SALT_BYTES } else { 0 };
                    data.get(salt..).unwrap_or_default().to_vec()
                }
                None => STANDARD.decode(&data).with_context(|| format!("{what} is damaged"))?,
            };
            if is_template {
                templates.push((what, file));
                continue;
            }
            if let Some(known) = known.get_mut(usize::from(kind == Kind::Secret)) {
                known.insert(target, file.data.clone());
            }
            if kind == Kind::Config { &mut ready.plain } else { &mut ready.secret }.push(file);
        }
        if !templates.is_empty() {
            let texts = templates.iter().map(|(what, file)| (what.as_str(), &file.data[..]));
            let expanded = names.expand_files(spec, &known, texts).map_err(anyhow::Error::msg)?;
            ready.secret.extend(templates.into_iter().zip(expanded).map(|((_, file), data)| File { data, ..file }));
        }
        let mut paths: Vec<_> = ready.plain.iter().chain(&ready.secret).map(|file| &file.path).collect();
        paths.sort_unstable();
        ensure!(paths.windows(2).all(|two| two.first() != two.last()), "two files of the task have the same path");
        Ok(ready)
    }
}
