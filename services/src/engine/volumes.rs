//! The named volumes of the engine, with what the disk says about them.
//!
//! The file `.gossipd-mark` in the engine's folder `volumes` has a random number. It tells that folder from another folder at the same path,
//! as when a disk is not mounted. No volume can have that name.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use anyhow::{Context as _, Result, ensure};
use gossipd_core::reserved::TASK_LABEL;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::exports::Driver;
use super::mounts::Mounts;
use super::roots::{Roots, has_files};
use super::{Docker, escape, pins, typed};
use crate::host::files::write_file;
use crate::model::crypto::random;
use crate::model::json::{field, list, text};
use crate::model::service::is_bind;
use crate::model::volumes::inventory::{Found, Inventory, Known, Listed, Mark, Questions};
use crate::model::volumes::root::Root;

const MARK: &str = ".gossipd-mark";
/// The engine's own file in that folder. Without it, the agent sees another file system than the engine.
const ENGINE_FILE: &str = "metadata.db";
/// Files of one volume whose times are read, at most.
const FILES_MAX: usize = 20_000;

/// Whether the engine has chosen the name of a volume.
pub(super) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|digit| digit.is_ascii_hexdigit())
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Described {
    name: String,
    driver: String,
    scope: String,
    mountpoint: PathBuf,
    options: BTreeMap<String, String>,
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct List {
    volumes: Vec<Described>,
}

impl Described {
    fn driver(&self) -> Driver<'_> {
        Driver { name: &self.driver, scope: &self.scope, options: &self.options }
    }

    /// The engine's folder `volumes`, unless a plugin has this volume.
    fn folder(&self) -> Option<&Path> {
        self.mountpoint.parent()?.parent().filter(|_| !self.driver().is_plugin())
    }

    /// See [`Found::root`].
    fn root(&self, roots: &mut Roots) -> Option<Root> {
        let is_bound = self.options.get("o").is_some_and(|options| is_bind(options));
        let device = self.options.get("device").filter(|_| is_bound).map(Path::new);
        let root = if self.options.is_empty() { &self.mountpoint } else { device? };
        roots.read(root, Some(self.folder().filter(|folder| folder.join(ENGINE_FILE).exists())?))
    }

    /// A volume with options looks empty while nothing mounts it, so only plain volumes are opened.
    fn look(&self, mounts: &Mounts, questions: &Questions) -> Listed {
        let (driver, path) = (self.driver(), &self.mountpoint);
        let setup = driver.setup();
        Listed {
            setup,
            export: driver.export(mounts),
            is_of_plugin: driver.is_plugin(),
            is_empty: setup == 0 && fs::read_dir(path).is_ok_and(|mut files| files.next().is_none()),
            changed: (setup == 0 && questions.changes.contains(&self.name)).then(|| last_change(path)).flatten(),
        }
    }
}

fn ctime_ms(meta: &fs::Metadata) -> i64 {
    meta.ctime().saturating_mul(1_000).saturating_add(meta.ctime_nsec() / 1_000_000)
}

/// The `mtime` of a file, unless that is in the future.
fn mtime_ms(meta: &fs::Metadata) -> i64 {
    ctime_ms(meta).min(meta.mtime().saturating_mul(1_000).saturating_add(meta.mtime_nsec() / 1_000_000))
}

/// The latest of some time below a folder, in milliseconds.
fn latest(folder: &Path, time: impl Fn(&fs::Metadata) -> i64) -> Option<u64> {
    let root = fs::metadata(folder).ok()?;
    let (mut latest, mut folders, mut room) = (0, vec![folder.to_owned()], FILES_MAX);
    while let Some(folder) = folders.pop().filter(|_| room > 0) {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten().take(room) {
            room -= 1;
            let Ok(meta) = entry.metadata() else { continue };
            latest = latest.max(time(&meta));
            folders.extend((meta.is_dir() && meta.dev() == root.dev()).then(|| entry.path()));
        }
    }
    u64::try_from(latest).ok()
}

/// The latest `ctime` below a folder. Unlike `mtime`, no program that copies files can keep it.
pub(super) fn last_change(folder: &Path) -> Option<u64> {
    // The removal of a stamp changes only the `ctime` of the root.
    let of_root = u64::try_from(mtime_ms(&fs::metadata(folder).ok()?)).ok();
    latest(folder, ctime_ms).max(of_root)
}

/// The latest `mtime` of a file below a folder. `chown -R` does not change it.
pub(super) fn last_write(folder: &Path) -> Option<u64> {
    latest(folder, |meta| if meta.is_file() { mtime_ms(meta) } else { 0 })
}

/// The mark of a folder. A folder without a mark gets one, if this process can write there.
fn mark(folder: &Path) -> Result<Mark> {
    let path = folder.join(MARK);
    match fs::read_to_string(&path).map(|text| text.trim().parse()) {
        Ok(Ok(mark)) => return Ok(mark),
        Err(error) if ![io::ErrorKind::NotFound, io::ErrorKind::PermissionDenied].contains(&error.kind()) => {
            return Err(error).with_context(|| format!("cannot read {}", path.display()));
        }
        _ => {}
    }
    let mark = u64::from_be_bytes(random()?).max(1);
    let is_marked = folder.join(ENGINE_FILE).exists() && write_file(&path, format!("{mark}\n").as_bytes()).is_ok();
    Ok(if is_marked { mark } else { 0 })
}

fn survey(folder: &Path, described: &[Described], questions: &Questions) -> Result<Inventory> {
    let mut reader = Roots::new();
    let root = |(name, recorded): (&String, &Option<String>)| {
        let root = match described.iter().find(|volume| volume.name == *name) {
            Some(volume) => volume.root(&mut reader),
            None => reader.read(Path::new(recorded.as_ref()?), Some(folder)),
        };
        Some((name.clone(), root?))
    };
    let roots = questions.roots.iter().filter_map(root).collect();

    let (mounts, named) = (reader.mounts, described.iter().filter(|volume| !is_anonymous(&volume.name)));
    let volumes: BTreeMap<_, _> = named.map(|volume| (volume.name.clone(), volume.look(&mounts, questions))).collect();
    let mark = mark(folder)?;
    let mut unlisted = BTreeSet::new();
    if mark != 0 {
        for entry in fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
            let name = entry?.file_name().into_string().ok();
            unlisted.extend(name.filter(|name| !volumes.contains_key(name) && !is_anonymous(name)));
        }
    }
    let devices = questions.devices.iter().map(|path| (path.clone(), mounts.export(path)));
    let devices = devices.filter(|(_, export)| *export != 0).collect();
    Ok(Inventory { folder: mark, volumes, unlisted, devices, roots, mounts: mounts.ids().collect() })
}

/// The volumes in a folder that are not known, or have got files. Only plain volumes count as empty, so no file server is asked.
fn unlisted(folder: &Path, known: &Known) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let is_news = |name: &String| match known.get(name) {
            Some(is_empty) => *is_empty && has_files(&entry.path().join("_data")),
            None => !is_anonymous(name) && entry.file_type().is_ok_and(|kind| kind.is_dir()),
        };
        names.extend(entry.file_name().into_string().ok().filter(is_news));
    }
    Ok(names)
}

impl Docker {
    /// See [`Engine::volumes`](super::api::Engine::volumes).
    pub(super) async fn inventory(&self, questions: Questions) -> Result<Inventory> {
        let List { volumes } = self.read("/volumes").await?;
        let folder = match volumes.iter().find_map(Described::folder) {
            Some(folder) => folder.to_owned(),
            None => self.volumes_folder().await?,
        };
        *self.last_folder.lock().await = Some(folder.clone());
        spawn_blocking(move || survey(&folder, &volumes, &questions)).await?
    }

    /// See [`Engine::unlisted_volumes`](super::api::Engine::unlisted_volumes).
    pub(super) async fn look_into_folder(&self, known: Arc<Known>) -> Option<BTreeSet<String>> {
        let last = self.last_folder.lock().await.clone();
        let folder = match last {
            Some(folder) => folder,
            None => self.volumes_folder().await.ok()?,
        };
        *self.last_folder.lock().await = Some(folder.clone());
        spawn_blocking(move || unlisted(&folder, &known).ok()).await.ok()?
    }

    /// See [`Engine::find_volume`](super::api::Engine::find_volume).
    pub(super) async fn volume(&self, name: &str) -> Result<Option<Found>> {
        let answer = self.send("GET", &format!("/volumes/{}", escape(name)), None).await?;
        if answer.status == 404 {
            return Ok(None);
        }
        let volume: Described = typed(&answer.json()?)?;
        let look = move || {
            let (folder, mut roots) = (volume.folder().map(mark).transpose()?, Roots::new());
            Ok(Some(Found { folder, root: volume.root(&mut roots), export: volume.driver().export(&roots.mounts) }))
        };
        spawn_blocking(look).await?
    }
}

/// A volume that is a folder of the engine.
#[derive(Debug, Clone)]
pub(crate) struct PlainVolume {
    /// The folder with its files.
    pub(crate) data: PathBuf,
    pub(crate) labels: BTreeMap<String, String>,
}

/// A running container that mounts a volume.
#[derive(Debug, Clone)]
pub(crate) struct Mounter {
    pub(crate) name: String,
    pub(crate) may_write: bool,
    pub(crate) is_task: bool,
}

fn plain(answer: &Value) -> Result<PlainVolume> {
    let volume: Described = typed(answer)?;
    ensure!(
        volume.driver().setup() == 0,
        "volume {} has a driver or options, and only plain volumes move",
        volume.name
    );
    let is_visible = volume.folder().is_some_and(|folder| folder.join(ENGINE_FILE).exists());
    ensure!(is_visible, "the agent does not see {}: run it on the host of the engine", volume.mountpoint.display());
    Ok(PlainVolume { data: volume.mountpoint, labels: volume.labels })
}

impl Docker {
    /// None: the engine has no volume of that name.
    ///
    /// # Errors
    /// The volume is of another kind.
    pub(crate) async fn plain_volume(&self, name: &str) -> Result<Option<PlainVolume>> {
        let answer = self.send("GET", &format!("/volumes/{}", escape(name)), None).await?;
        if answer.status == 404 { Ok(None) } else { plain(&answer.json()?).map(Some) }
    }

    /// Creates a volume, unless it exists.
    pub(crate) async fn create_volume(&self, name: &str, labels: &BTreeMap<String, String>) -> Result<PlainVolume> {
        plain(&self.post("/volumes/create", &json!({ "Name": name, "Labels": labels })).await?)
    }

    /// The folder in which the engine creates volumes.
    pub(crate) async fn volumes_folder(&self) -> Result<PathBuf> {
        Ok(Path::new(text(field(&self.get("/info").await?, "DockerRootDir"))).join("volumes"))
    }

    pub(crate) async fn mounters(&self, volume: &str) -> Result<Vec<Mounter>> {
        let filters = escape(&json!({ "volume": [volume] }).to_string());
        let mounter = |container: &Value| Mounter {
            name: list(field(container, "Names"))
                .first()
                .map(text)
                .unwrap_or_default()
                .trim_start_matches('/')
                .to_owned(),
            may_write: list(field(container, "Mounts"))
                .iter()
                .any(|mount| text(field(mount, "Name")) == volume && *field(mount, "RW") != false),
            is_task: field(container, "Labels").get(TASK_LABEL).is_some(),
        };
        let running = self.get(&format!("/containers/json?filters={filters}")).await?;
        Ok(list(&running).iter().filter(|container| field(container, "Image") != pins::IMAGE).map(mounter).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(folder: &Path, name: &str, file: Option<&str>) -> Described {
        let mountpoint = folder.join(name).join("_data");
        fs::create_dir_all(&mountpoint).unwrap();
        for path in file.map(|file| mountpoint.join(file)).iter() {
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, "row")).unwrap();
        }
        Described { name: name.to_owned(), mountpoint, ..Described::default() }
    }

    #[test]
    fn folder_keeps_its_mark_at_another_path_and_gets_none_without_the_engine() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| dir.path().join(name));
        let engine_starts =
            || fs::create_dir_all(&first).and_then(|()| fs::write(first.join(ENGINE_FILE), "")).unwrap();
        assert_eq!((mark(&first).unwrap(), first.exists()), (0, false));
        engine_starts();
        let marked = mark(&first).unwrap();
        fs::rename(&first, &second).unwrap();
        engine_starts();
        assert_eq!(mark(&second).unwrap(), marked);
        assert!(marked != 0 && ![0, marked].contains(&mark(&first).unwrap()));
    }

    #[test]
    fn folder_tells_which_named_volumes_are_new_or_have_got_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(ENGINE_FILE), "").unwrap();
        let anonymous = "a".repeat(64);
        for (name, file) in
            [("new", None), ("empty", None), ("filled", Some("rows")), ("full", Some("rows")), (&anonymous, None)]
        {
            create(dir.path(), name, file);
        }
        let known =
            [("empty", true), ("filled", true), ("full", false)].map(|(name, is_empty)| (name.to_owned(), is_empty));
        assert_eq!(Vec::from_iter(unlisted(dir.path(), &known.into()).unwrap()), ["filled", "new"]);
    }

    #[test]
    fn new_attributes_of_the_root_folder_are_no_change_of_a_volume() {
        let dir = tempfile::tempdir().unwrap();
        let root = fs::File::open(dir.path()).unwrap();
        root.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(7)).unwrap();
        assert_eq!(last_change(dir.path()), Some(7_000));
    }

    #[test]
    fn only_a_plain_volume_without_files_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(ENGINE_FILE), "").unwrap();
        let options = [("device".to_owned(), "/dev/sdb".to_owned())].into();
        let volumes = [
            create(dir.path(), "empty", None),
            create(dir.path(), "full", Some("base/1/rows")),
            Described { options, ..create(dir.path(), "device", None) },
            Described { name: "unseen".to_owned(), mountpoint: "/nowhere/unseen/_data".into(), ..Described::default() },
        ];
        create(dir.path(), "late", None);
        let questions = Questions { changes: ["full", "device"].map(str::to_owned).into(), ..Questions::default() };
        let found = survey(dir.path(), &volumes, &questions).unwrap();
        let facts = volumes
            .each_ref()
            .map(|volume| found.volumes[&volume.name])
            .map(|listed| (listed.is_empty, listed.changed));
        let rows = fs::metadata(volumes[1].mountpoint.join("base/1/rows")).unwrap();
        let written = u64::try_from(rows.ctime() * 1_000 + rows.ctime_nsec() / 1_000_000).ok();
        assert_eq!(facts, [(true, None), (false, written), (false, None), (false, None)]);
        assert!(found.unlisted.contains("late") && !found.unlisted.contains("full"));
    }
}
