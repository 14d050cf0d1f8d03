//! What the engine says of containers, as far as the agent needs it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gossipd_core::reserved::CONTAINER_LABEL;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use super::{CHANGE_TIMEOUT, Docker, Unanswered, escape, typed};
use crate::host::http::read_answer;
use crate::model::attached::Overlays;
use crate::model::json::{field, text};
use crate::model::network::DOCKER_NETWORK;

/// The state of a container, in the words of the engine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    #[default]
    Created,
    Exited,
    Dead,
    /// The engine ends it before it removes it.
    Removing,
    /// A user has given it a restart policy.
    Restarting,
    /// Also paused, as `docker commit` and backups do. A later engine may know more states: a second task beside a living one could cost data.
    #[serde(other)]
    Running,
}

impl Phase {
    /// Whether the program can go on, by itself or when it is told to.
    pub(crate) const fn lives(self) -> bool {
        matches!(self, Self::Running | Self::Restarting)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Health {
    Starting,
    Unhealthy,
    Healthy,
    /// Neither the spec nor the image has a check.
    #[default]
    #[serde(other)]
    Unchecked,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Check {
    pub(crate) status: Health,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Progress {
    pub(crate) status: Phase,
    pub(crate) running: bool,
    pub(crate) exit_code: Option<i64>,
    pub(crate) error: String,
    pub(crate) health: Check,
    pub(crate) pid: u32,
    pub(crate) started_at: String,
    pub(crate) finished_at: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Config {
    pub(crate) stop_signal: Option<String>,
    pub(crate) hostname: String,
    pub(crate) labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct HostConfig {
    pub(crate) dns: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct WantedAddress {
    #[serde(rename = "IPv4Address")]
    address: String,
}

/// The connection of a container to a network of the engine.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Connection {
    #[serde(rename = "EndpointID")]
    pub(crate) id: String,
    #[serde(rename = "NetworkID")]
    pub(crate) network: String,
    /// Empty while the container does not run.
    #[serde(rename = "IPAddress")]
    pub(crate) address: String,
    #[serde(rename = "IPAMConfig")]
    pub(crate) wanted: WantedAddress,
    pub(crate) driver_opts: BTreeMap<String, String>,
    pub(crate) links: Vec<String>,
    pub(crate) aliases: Vec<String>,
    #[serde(rename = "DNSNames")]
    pub(crate) dns_names: Vec<String>,
}

impl Connection {
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.address.parse().ok()
    }

    /// The address that it has at each start.
    pub(crate) fn wanted_address(&self) -> Option<IpAddr> {
        self.wanted.address.parse().ok()
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct NetworkSettings {
    /// Where the network namespace is mounted.
    pub(crate) sandbox_key: PathBuf,
    /// By the names of the networks.
    pub(crate) networks: BTreeMap<String, Connection>,
}

impl NetworkSettings {
    /// The connection to the network of all tasks.
    pub(crate) fn own(&self) -> Option<&Connection> {
        self.networks.get(DOCKER_NETWORK)
    }
}

/// A container in a list.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Listed {
    pub(crate) id: String,
    /// Each begins with a slash.
    pub(crate) names: Vec<String>,
    pub(crate) state: Phase,
    /// For people. Only it tells the health.
    pub(crate) status: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) network_settings: NetworkSettings,
}

impl Listed {
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().filter_map(|name| name.strip_prefix('/'))
    }

    pub(crate) fn is_unhealthy(&self) -> bool {
        self.status.contains("(unhealthy)")
    }
}

/// One container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) state: Progress,
    pub(crate) config: Config,
    pub(crate) host_config: HostConfig,
    pub(crate) network_settings: NetworkSettings,
}

impl Container {
    /// # Errors
    /// The answer is of another kind.
    pub(crate) fn parse(answer: &Value) -> Result<Self> {
        typed(answer)
    }

    pub(crate) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// The overlay networks to which a user has attached it. None: it is in none.
    pub(crate) fn overlays(&self) -> Option<Overlays> {
        serde_json::from_str(self.network_settings.own()?.driver_opts.get(CONTAINER_LABEL)?).ok().map(Overlays::new)
    }
}

impl Docker {
    /// A container, by name or id.
    ///
    /// # Errors
    /// The engine does not answer, or has no such container.
    pub(crate) async fn container(&self, reference: &str) -> Result<Container> {
        self.read(&format!("/containers/{}/json", escape(reference))).await
    }

    /// See [`Engine::link_target`](super::api::Engine::link_target).
    pub(super) async fn read_link(&self, container: &str, path: &Path) -> Result<Option<String>> {
        let target = format!("/containers/{container}/archive?path={}", escape(&path.to_string_lossy()));
        let asked = async { anyhow::Ok(read_answer(&mut self.open("HEAD", &target, "", &[]).await?).await?) };
        // The engine mounts the volumes for it, which can take as long as a change.
        let answer = timeout(CHANGE_TIMEOUT, asked).await.context(Unanswered(CHANGE_TIMEOUT))??;
        if answer.status == 404 {
            // The engine says the same after `docker container prune`, and that tells nothing of the path.
            self.container(container).await?;
            return Ok(None);
        }
        ensure!(answer.status == 200, "Docker answers {} for {}", answer.status, path.display());

        let stat = answer.headers.get("X-Docker-Container-Path-Stat").and_then(|stat| STANDARD.decode(stat).ok());
        let stat: Value = serde_json::from_slice(&stat.unwrap_or_default()).context("invalid answer of Docker")?;
        let link = text(field(&stat, "linkTarget"));
        Ok((!link.is_empty()).then(|| link.to_owned()))
    }

    /// Whether the engine says that it has no such container.
    pub(crate) async fn is_gone(&self, reference: &str) -> bool {
        let found = self.send("GET", &format!("/containers/{}/json", escape(reference)), None).await;
        found.is_ok_and(|answer| answer.status == 404)
    }

    /// The containers that run, or all, with this value of a filter.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(crate) async fn containers(&self, filter: &str, value: &str, all: bool) -> Result<Vec<Listed>> {
        let filters = escape(&serde_json::json!({ filter: [value] }).to_string());
        self.read(&format!("/containers/json?{}filters={filters}", if all { "all=1&" } else { "" })).await
    }
}
