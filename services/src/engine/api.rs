//! What the runner needs of an engine. [`Docker`] is the real one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use nix::sys::statvfs::{FsFlags, Statvfs, statvfs};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::bare::BareContainer;
use super::containers::{Container, Listed};
use super::request::NewContainer;
use super::watcher::Happened;
use super::{CHANGE_TIMEOUT, Docker, escape, folders, namespace, process, processes, roots};
use crate::host::{Pending, listeners, netns};
use crate::model::json::{field, list, text};
use crate::model::net::{PublishedPort, Subnet};
use crate::model::network::HOST_NETWORK;
use crate::model::resources::Offer;
use crate::model::volumes::folders::{Interest, Seen};
use crate::model::volumes::inventory::{Found, Inventory, Known, Questions};

/// A disk with less room is full.
const FREE_BYTES_MIN: u64 = 256 << 10;

/// An image, and who needs it.
#[derive(Debug)]
pub(crate) struct Image<'a> {
    pub(crate) name: &'a str,
    /// The id of a service, and its version.
    pub(crate) service: (&'a str, u64),
    /// The header for the registry that came with the service.
    pub(crate) login: Option<String>,
}

/// Each request fails if the engine does not answer, or refuses. Containers are named by name or id.
pub(crate) trait Engine: std::fmt::Debug + Send + Sync {
    fn socket(&self) -> &Path;

    fn happened(&self) -> &Happened;

    fn version(&self) -> Pending<'_, Result<String>>;

    fn generic_resources(&self) -> Pending<'_, Result<Offer>>;

    /// The containers that run, or all, with this label: `KEY` or `KEY=VALUE`.
    fn list<'a>(&'a self, label: &'a str, all: bool) -> Pending<'a, Result<Vec<Listed>>>;

    fn inspect<'a>(&'a self, container: &'a str) -> Pending<'a, Result<Container>>;

    /// Whether a container has ended while the engine ran, and without a signal from it. The engine remembers its last 256 events, until it ends.
    fn has_seen_end<'a>(&'a self, container: &'a str) -> Pending<'a, Result<bool>>;

    /// The engine's folder with its containers, if its disk is full or read-only.
    fn full_disk(&self) -> Pending<'_, Result<Option<PathBuf>>>;

    /// The user and the group of this machine that are root in the containers: others than 0 with `userns-remap`.
    fn root_of_containers(&self) -> Pending<'_, Result<(u32, u32)>>;

    /// See [`process::identity`].
    fn process(&self) -> Option<u64>;

    /// All named volumes.
    fn volumes(&self, questions: Questions) -> Pending<'_, Result<Inventory>>;

    /// The local volumes that are not known, or have got files, without a question to any plugin. None: the agent cannot tell.
    fn unlisted_volumes(&self, known: Arc<Known>) -> Pending<'_, Option<BTreeSet<String>>>;

    /// None: the engine has no volume of that name.
    fn find_volume<'a>(&'a self, name: &'a str) -> Pending<'a, Result<Option<Found>>>;

    /// Whether the folder of a volume has files, or may have. The kernel tells, also while the engine does not answer.
    fn has_files(&self, folder: PathBuf) -> Pending<'_, bool>;

    /// What is at paths of the host. The kernel tells, too.
    fn folders(&self, paths: BTreeMap<String, Interest>) -> Pending<'_, BTreeMap<String, Seen>>;

    /// See [`roots::remove_stamp`].
    fn remove_stamp(&self, folder: PathBuf, mount: u64) -> Pending<'_, Result<()>>;

    /// Fetches an image, unless the right one is here.
    fn ensure_image<'a>(&'a self, image: Image<'a>) -> Pending<'a, Result<()>>;

    /// Creates the network of all tasks, unless it has this subnet. Returns the addresses of its containers.
    fn ensure_network(&self, subnet: Subnet) -> Pending<'_, Result<BTreeSet<IpAddr>>>;

    /// Returns the id of the container.
    fn create<'a>(&'a self, container: NewContainer<'a>) -> Pending<'a, Result<String>>;

    /// Creates a container of an image without any mount, for [`Engine::link_target`].
    fn create_bare<'a>(&'a self, image: &'a str) -> Pending<'a, Result<BareContainer>>;

    /// Where a link in a container leads in the end, from its root. None: the path is no link, or is absent. The engine mounts all
    /// volumes of the container for it.
    fn link_target<'a>(&'a self, container: &'a str, path: &'a Path) -> Pending<'a, Result<Option<String>>>;

    /// Writes the files of a tar archive into a container.
    fn copy_files<'a>(&'a self, container: &'a str, archive: &'a [u8]) -> Pending<'a, Result<()>>;

    fn start<'a>(&'a self, container: &'a str) -> Pending<'a, Result<()>>;

    /// Limits the size of the packets that a running container sends through the gateway.
    fn limit_packets<'a>(&'a self, container: &'a str, gateway: Ipv4Addr, mtu: u64) -> Pending<'a, Result<()>>;

    /// Stops a container. It is killed after its own time limit. Returns whether it had ended before.
    fn stop<'a>(&'a self, container: &'a str) -> Pending<'a, Result<bool>>;

    /// Removes a container, whatever its state is, with its anonymous volumes.
    fn remove<'a>(&'a self, container: &'a str) -> Pending<'a, Result<()>>;

    /// The containers with these ids that are known to have no process. The kernel tells, also while the engine does not answer.
    fn without_process(&self, ids: BTreeSet<String>) -> Pending<'_, BTreeSet<String>>;

    /// Stops the container with this id as the engine would, but without it. Returns when the container has no process.
    fn stop_processes<'a>(&'a self, id: &'a str, signal: Option<&'a str>, grace: Duration) -> Pending<'a, Result<()>>;

    /// The ports on which processes of this machine listen, on all addresses.
    fn listening_ports(&self) -> Pending<'_, BTreeSet<PublishedPort>>;

    /// Those among them on which only processes of these containers listen. A port whose owner is unknown is left out.
    fn listening_ports_of(&self, containers: BTreeSet<String>) -> Pending<'_, BTreeSet<PublishedPort>>;

    /// The TCP ports on which the container with this id listens, without those on loopback addresses.
    fn tcp_ports<'a>(&'a self, container: &'a str) -> Pending<'a, Result<BTreeSet<u16>>>;

    /// Whether a container accepts a connection at this address within a second.
    fn accepts(&self, address: SocketAddr) -> Pending<'_, bool>;
}

/// An engine with `userns-remap` keeps its data in a folder with the name `UID.GID`. `info`: what it says about itself.
fn remapped_root(info: &Value) -> Option<(u32, u32)> {
    list(field(info, "SecurityOptions")).iter().find(|option| text(option) == "name=userns")?;
    let (user, group) = text(field(info, "DockerRootDir")).rsplit('/').next()?.split_once('.')?;
    user.parse().ok().zip(group.parse().ok())
}

impl Engine for Docker {
    fn socket(&self) -> &Path {
        &self.socket
    }

    fn happened(&self) -> &Happened {
        &self.happened
    }

    fn version(&self) -> Pending<'_, Result<String>> {
        Box::pin(async {
            Ok(field(&self.get("/version").await?, "Version").as_str().context("no version")?.to_owned())
        })
    }

    fn generic_resources(&self) -> Pending<'_, Result<Offer>> {
        Box::pin(async {
            let (info, mut offer) = (self.get("/info").await?, Offer::default());
            for one in list(field(&info, "GenericResources")) {
                let (named, discrete) = (field(one, "NamedResourceSpec"), field(one, "DiscreteResourceSpec"));
                let kind = text(field(if named.is_null() { discrete } else { named }, "Kind"));
                let amount = offer.amounts.entry(kind.to_owned()).or_default();
                *amount =
                    amount.saturating_add(field(discrete, "Value").as_u64().unwrap_or(u64::from(!named.is_null())));
                if let Some(unit) = field(named, "Value").as_str() {
                    offer.units.entry(kind.to_owned()).or_default().push(unit.to_owned());
                }
            }
            Ok(offer)
        })
    }

    fn list<'a>(&'a self, label: &'a str, all: bool) -> Pending<'a, Result<Vec<Listed>>> {
        Box::pin(self.containers("label", label, all))
    }

    fn inspect<'a>(&'a self, container: &'a str) -> Pending<'a, Result<Container>> {
        Box::pin(self.container(container))
    }

    fn has_seen_end<'a>(&'a self, container: &'a str) -> Pending<'a, Result<bool>> {
        Box::pin(async move {
            let filters = escape(&format!(r#"{{"container":["{container}"],"event":["die","kill"]}}"#));
            let now = UNIX_EPOCH.elapsed().unwrap_or_default();
            let path = format!("/events?since=0&until={}.{:09}&filters={filters}", now.as_secs(), now.subsec_nanos());
            let answer = self.send("GET", &path, None).await?;
            if answer.status >= 400 {
                return answer.json().map(|_| false);
            }
            let events = serde_json::Deserializer::from_slice(&answer.body).into_iter::<Value>();
            let actions =
                Vec::from_iter(events.map_while(|event| Some(text(field(&event.ok()?, "Action")).to_owned())));
            // An engine that starts after a crash stops the containers of the last process.
            Ok(!actions.is_empty() && actions.iter().all(|action| action == "die"))
        })
    }

    fn full_disk(&self) -> Pending<'_, Result<Option<PathBuf>>> {
        Box::pin(async {
            let folder = Path::new(text(field(&self.get("/info").await?, "DockerRootDir"))).join("containers");
            let is_full = |disk: Statvfs| {
                let free_bytes = disk.blocks_free().saturating_mul(disk.fragment_size());
                free_bytes < FREE_BYTES_MIN
                    || disk.files() > 0 && disk.files_free() == 0
                    || disk.flags().contains(FsFlags::ST_RDONLY)
            };
            Ok(spawn_blocking(move || statvfs(&folder).is_ok_and(is_full).then_some(folder)).await?)
        })
    }

    fn root_of_containers(&self) -> Pending<'_, Result<(u32, u32)>> {
        Box::pin(async { Ok(remapped_root(&self.get("/info").await?).unwrap_or_default()) })
    }

    fn process(&self) -> Option<u64> {
        process::identity()
    }

    fn volumes(&self, questions: Questions) -> Pending<'_, Result<Inventory>> {
        Box::pin(self.inventory(questions))
    }

    fn unlisted_volumes(&self, known: Arc<Known>) -> Pending<'_, Option<BTreeSet<String>>> {
        Box::pin(self.look_into_folder(known))
    }

    fn find_volume<'a>(&'a self, name: &'a str) -> Pending<'a, Result<Option<Found>>> {
        Box::pin(self.volume(name))
    }

    fn has_files(&self, folder: PathBuf) -> Pending<'_, bool> {
        Box::pin(async { spawn_blocking(move || roots::has_files(&folder)).await.unwrap_or(true) })
    }

    fn folders(&self, paths: BTreeMap<String, Interest>) -> Pending<'_, BTreeMap<String, Seen>> {
        Box::pin(async { spawn_blocking(move || folders::look_at(&paths)).await.unwrap_or_default() })
    }

    fn remove_stamp(&self, folder: PathBuf, mount: u64) -> Pending<'_, Result<()>> {
        Box::pin(async move { spawn_blocking(move || roots::remove_stamp(&folder, mount)).await? })
    }

    fn ensure_image<'a>(&'a self, Image { name, service, login }: Image<'a>) -> Pending<'a, Result<()>> {
        Box::pin(self.fetch_image(name, service, login))
    }

    fn ensure_network(&self, subnet: Subnet) -> Pending<'_, Result<BTreeSet<IpAddr>>> {
        Box::pin(async move { Ok(self.own_network(subnet).await?.addresses().map(|(_, address)| address).collect()) })
    }

    fn create<'a>(&'a self, container: NewContainer<'a>) -> Pending<'a, Result<String>> {
        Box::pin(async move {
            let path = format!("/containers/create?name={}", container.name);
            let created = self.post(&path, &container.request(self.task_socket.as_deref())).await?;
            Ok(field(&created, "Id").as_str().context("Docker names no container")?.to_owned())
        })
    }

    fn create_bare<'a>(&'a self, image: &'a str) -> Pending<'a, Result<BareContainer>> {
        Box::pin(self.bare_container(image))
    }

    fn link_target<'a>(&'a self, container: &'a str, path: &'a Path) -> Pending<'a, Result<Option<String>>> {
        Box::pin(self.read_link(container, path))
    }

    fn copy_files<'a>(&'a self, container: &'a str, archive: &'a [u8]) -> Pending<'a, Result<()>> {
        Box::pin(async move {
            let (path, headers) =
                (format!("/containers/{container}/archive?path=/"), "Content-Type: application/x-tar\r\n");
            self.send_within(CHANGE_TIMEOUT, "PUT", &path, headers, archive).await?.json().map(drop)
        })
    }

    fn start<'a>(&'a self, container: &'a str) -> Pending<'a, Result<()>> {
        Box::pin(async move { self.post(&format!("/containers/{container}/start"), &Value::Null).await.map(drop) })
    }

    fn limit_packets<'a>(&'a self, container: &'a str, gateway: Ipv4Addr, mtu: u64) -> Pending<'a, Result<()>> {
        Box::pin(async move {
            let found = self.container(container).await?;
            let limited = namespace::limit_packets(found.network_settings.sandbox_key, gateway, mtu).await;
            // A short task may have ended.
            if limited.is_err() && !self.container(container).await?.state.running { Ok(()) } else { limited }
        })
    }

    fn stop<'a>(&'a self, container: &'a str) -> Pending<'a, Result<bool>> {
        Box::pin(async move {
            let answer =
                self.send_within(CHANGE_TIMEOUT, "POST", &format!("/containers/{container}/stop"), "", &[]).await?;
            // 304: it does not run. 404: it is gone.
            if matches!(answer.status, 304 | 404) { Ok(true) } else { answer.json().map(|_| false) }
        })
    }

    fn remove<'a>(&'a self, container: &'a str) -> Pending<'a, Result<()>> {
        Box::pin(async move {
            let answer = self.send("DELETE", &format!("/containers/{container}?force=1&v=1"), None).await?;
            // 404: it is gone.
            if answer.status == 404 { Ok(()) } else { answer.json().map(drop) }
        })
    }

    fn without_process(&self, ids: BTreeSet<String>) -> Pending<'_, BTreeSet<String>> {
        Box::pin(processes::ended(ids))
    }

    fn stop_processes<'a>(&'a self, id: &'a str, signal: Option<&'a str>, grace: Duration) -> Pending<'a, Result<()>> {
        Box::pin(processes::stop(id, signal, grace))
    }

    fn listening_ports(&self) -> Pending<'_, BTreeSet<PublishedPort>> {
        // Without a list, the task starts. The mesh warns.
        Box::pin(async { spawn_blocking(listeners::read).await.ok().and_then(Result::ok).unwrap_or_default().ports })
    }

    fn listening_ports_of(&self, containers: BTreeSet<String>) -> Pending<'_, BTreeSet<PublishedPort>> {
        Box::pin(async {
            let Ok(pids) = processes::pids(containers).await else { return BTreeSet::new() };
            spawn_blocking(move || listeners::read_ports_of(&pids)).await.ok().and_then(Result::ok).unwrap_or_default()
        })
    }

    fn tcp_ports<'a>(&'a self, container: &'a str) -> Pending<'a, Result<BTreeSet<u16>>> {
        Box::pin(async move {
            let network = self.container(container).await?.network_settings;
            if network.networks.contains_key(HOST_NETWORK) {
                let pids = processes::pids([container.to_owned()].into()).await?;
                return Ok(listeners::tcp(&spawn_blocking(move || listeners::read_ports_of(&pids)).await??));
            }
            spawn_blocking(move || netns::inside(&network.sandbox_key, listeners::read_tcp_ports)).await?
        })
    }

    fn accepts(&self, address: SocketAddr) -> Pending<'_, bool> {
        Box::pin(async move { matches!(timeout(Duration::from_secs(1), TcpStream::connect(address)).await, Ok(Ok(_))) })
    }
}
