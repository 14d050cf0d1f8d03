//! Which configs are copied into a container, and which are mounted.
//!
//! A copy into a mount would replace a file of the host or of other tasks, or the mount would hide it. Both the path of a config and the
//! target of a mount may lead through links of the image, such as `/var/run`. Only a container that exists tells them.
//!
//! For each question, the engine mounts all volumes of that container, and a plugin attaches its disk. So a task with mounts asks a
//! [bare container](crate::engine::bare) of its image. It asks its own container only about copies into a volume, which has links of its own.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use anyhow::Result;

use crate::engine::api::Engine;
use crate::model::json::{field, list, path, text};
use crate::model::tar::File;
use crate::model::template::Expanded;

/// What the engine mounts in each container. The volumes of an image are not among them: they belong to the task, and keep a copy.
const ENGINE_MOUNTS: [&str; 6] = ["/dev", "/proc", "/sys", "/etc/hostname", "/etc/hosts", "/etc/resolv.conf"];

/// Where the path of a config is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ground {
    /// The file system of the container.
    Own,
    /// A volume that the task may write.
    Volume,
    /// Any other mount.
    Mount,
}

#[derive(Debug)]
struct Mount {
    /// As the spec has it.
    target: PathBuf,
    /// After the links that are known.
    real: PathBuf,
    ground: Ground,
}

/// The configs of one task that need not stay in memory.
#[derive(Debug)]
pub(super) struct Configs {
    mounts: Vec<Mount>,
    /// The service wants copies in its volumes.
    fills_volumes: bool,
    pub(super) copied: Vec<File>,
    /// The task may change them, but cannot replace them.
    pub(super) mounted: Vec<File>,
    /// One of these would be copied if the service had the label for that.
    pub(super) is_mounted_in_volume: bool,
    is_copied_into_volume: bool,
}

impl Configs {
    /// Sorts the files as if the image had no links.
    pub(super) fn new(task: &Expanded, files: Vec<File>) -> Self {
        let of_engine = ENGINE_MOUNTS.map(|target| (target, Ground::Mount));
        let of_spec = list(path(&task.content, "TaskTemplate.ContainerSpec.Mounts")).iter().map(|mount| {
            let is_written_volume = text(field(mount, "Type")) == "volume" && *field(mount, "ReadOnly") != true;
            (text(field(mount, "Target")), if is_written_volume { Ground::Volume } else { Ground::Mount })
        });
        let mount = |(target, ground)| Mount { target: normal(target), real: normal(target), ground };
        let mut configs = Self {
            mounts: of_engine.into_iter().chain(of_spec).map(mount).collect(),
            fills_volumes: task.spec.copies_configs(),
            copied: Vec::new(),
            mounted: Vec::new(),
            is_mounted_in_volume: false,
            is_copied_into_volume: false,
        };
        for file in files {
            let ground = configs.holder(&normal(&file.path)).map_or(Ground::Own, |mount| mount.ground);
            configs.add(file, ground);
        }
        configs
    }

    /// The innermost mount that has a path.
    fn holder(&self, path: &Path) -> Option<&Mount> {
        let holders = self.mounts.iter().filter(|mount| path.starts_with(&mount.real));
        holders.max_by_key(|mount| mount.real.components().count())
    }

    fn add(&mut self, file: File, ground: Ground) {
        if ground == Ground::Own || ground == Ground::Volume && self.fills_volumes {
            self.copied.push(file);
            self.is_copied_into_volume |= ground == Ground::Volume;
        } else {
            self.mounted.push(file);
            self.is_mounted_in_volume |= ground == Ground::Volume;
        }
    }

    const fn has_mounts_of_spec(&self) -> bool {
        self.mounts.len() > ENGINE_MOUNTS.len()
    }

    /// Before the container exists: mounts the files, too, that the links of the image lead into a mount.
    ///
    /// # Errors
    /// The engine does not answer, or cannot look into the container. No file has changed its way then.
    pub(super) async fn follow_links_of_image(&mut self, engine: &dyn Engine, image: &str) -> Result<()> {
        if self.copied.is_empty() || !self.has_mounts_of_spec() {
            return Ok(());
        }
        let bare = engine.create_bare(image).await?;
        self.follow_links(Links { engine, container: &bare.name, is_bare: true, known: BTreeMap::new() }).await
    }

    /// The same with the container of the task, if it has no volume to mount, or if a file is copied into a volume.
    ///
    /// # Errors
    /// As [`Configs::follow_links_of_image`].
    pub(super) async fn follow_links_of_container(&mut self, engine: &dyn Engine, container: &str) -> Result<()> {
        if self.copied.is_empty() || self.has_mounts_of_spec() && !self.is_copied_into_volume {
            return Ok(());
        }
        self.follow_links(Links { engine, container, is_bare: false, known: BTreeMap::new() }).await
    }

    async fn follow_links(&mut self, mut links: Links<'_>) -> Result<()> {
        // In the engine's order. A volume begins with the links of the image, and any other mount hides them.
        let mut of_spec = Vec::from_iter(self.mounts.iter_mut().skip(ENGINE_MOUNTS.len()));
        of_spec.sort_by_key(|mount| mount.target.components().count());
        let mut hiding = Vec::new();
        for mount in of_spec {
            mount.real = links.resolve(&mount.target, &hiding).await?;
            if mount.ground != Ground::Volume {
                hiding.push(mount.real.clone());
            }
        }

        // A path that has entered a mount stays there: a link of the image must not make a copy of it.
        let hiding = Vec::from_iter(self.mounts.iter().map(|mount| mount.real.clone()));
        let mut paths = Vec::new();
        for file in &self.copied {
            // A copy replaces a link that has its name, so only its folder is resolved.
            let path = normal(&file.path);
            let folder = links.resolve(path.parent().unwrap_or(&path), &hiding).await?;
            paths.push(folder.join(path.file_name().unwrap_or_default()));
        }

        for (mut file, real) in std::mem::take(&mut self.copied).into_iter().zip(paths) {
            let holder = self.holder(&real);
            let ground = holder.map_or(Ground::Own, |mount| mount.ground);
            if let Some(mount) = holder.filter(|mount| mount.ground != Ground::Volume || !self.fills_volumes) {
                // The engine mounts in the order of the depths of the targets, before links. The holder must not cover the file.
                let rest = real.iter().skip(mount.real.components().count());
                file.path = PathBuf::from_iter(mount.target.iter().skip(1).chain(rest)).display().to_string();
            }
            self.add(file, ground);
        }
        Ok(())
    }
}

/// The path from the root, without `.` and `..`.
fn normal(path: &str) -> PathBuf {
    let mut normal = PathBuf::from("/");
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir => _ = normal.pop(),
            _ => {}
        }
    }
    normal
}

/// The links of one container.
struct Links<'a> {
    engine: &'a dyn Engine,
    container: &'a str,
    /// It lacks the mounts of the task, so it shows what they would hide.
    is_bare: bool,
    /// Where each path leads.
    known: BTreeMap<PathBuf, PathBuf>,
}

impl Links<'_> {
    /// The path after all links. A bare container is not asked about what is below one of the `mounts`.
    async fn resolve(&mut self, path: &Path, mounts: &[PathBuf]) -> Result<PathBuf> {
        let mut real = PathBuf::from("/");
        for name in path.iter().skip(1) {
            let next = real.join(name);
            if self.is_bare && mounts.iter().any(|mount| real.starts_with(mount)) {
                real = next;
                continue;
            }
            real = match self.known.get(&next) {
                Some(known) => known.clone(),
                None => {
                    let target = self.engine.link_target(self.container, &next).await?;
                    target.map_or_else(|| next.clone(), |target| normal(&target))
                }
            };
            self.known.insert(next, real.clone());
        }
        Ok(real)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::document::Spec as _;
    use crate::model::service::ServiceSpec;

    #[test]
    fn innermost_mount_is_the_ground_of_a_file_however_both_paths_are_written() {
        let mounts = json!([
            { "Type": "bind", "Target": "/site/" },
            { "Type": "volume", "Target": "/var//lib/db" },
            { "Type": "tmpfs", "Target": "/var/lib/db/tmp" },
            { "Type": "volume", "Target": "/site/uploads" },
            { "Type": "volume", "Target": "/static", "ReadOnly": true },
        ]);
        let content = json!({ "TaskTemplate": { "ContainerSpec": { "Mounts": mounts } } });
        let task = Expanded { spec: ServiceSpec::parse(&content), content };
        for (path, expected) in [
            ("site/app.conf", Ground::Mount),
            ("./var/lib/db/conf/a", Ground::Volume),
            ("etc/../site/a", Ground::Mount),
            ("site.conf", Ground::Own),
            ("site/../a", Ground::Own),
            ("var/lib/a", Ground::Own),
            ("var/lib/db/tmp/a", Ground::Mount),
            ("site/uploads/a", Ground::Volume),
            ("static/a", Ground::Mount),
            ("etc/hosts", Ground::Mount),
            ("etc/hosts.allow", Ground::Own),
            ("dev/shm/a", Ground::Mount),
        ] {
            let file = File { path: path.to_owned(), mode: 0o444, owner: (0, 0), data: Vec::new() };
            let configs = Configs::new(&task, vec![file]);
            let found = (configs.copied.len() == 1, configs.is_mounted_in_volume);
            assert_eq!(found, (expected == Ground::Own, expected == Ground::Volume), "{path}");
        }
    }
}
