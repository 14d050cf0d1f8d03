//! What a daemon says about its cluster: asked with GET requests, or read from saved JSON.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use gossip_sim::scenario::{FILE_MIB_MAX, read_limited};
use gossipd::api::{Endpoint, Endpoints, Member, Members, Network, Networks, ProfileStatus, SelfInfo};
use gossipd::record::decode_text;
use serde_json::{Value, from_value};
use testkit::http::http;

const PATHS: [&str; 5] = ["/v1/self", "/v1/members", "/v1/endpoints", "/v1/networks", "/v1/status/profile"];

/// The answers so far. None: that answer is missing.
#[derive(Debug, Default)]
pub(super) struct Answers {
    pub(super) members: Vec<Member>,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) networks: Option<Vec<Network>>,
    pub(super) profile: Option<String>,
    pub(super) restart_grace_s: Option<u16>,
    /// A list of endpoints was among the answers, if only an empty one.
    has_endpoints: bool,
}

impl Answers {
    pub(super) fn ask(socket: &Path) -> anyhow::Result<Self> {
        let shown = socket.display();
        let mut answers = Self::default();
        for path in PATHS {
            let response = http(socket, "GET", path, "").map_err(|error| {
                anyhow!("cannot ask the daemon at {shown}: {error}; run this on a node as root or in the group gossipd, or use --socket or --from")
            })?;
            if response.status != 200 {
                bail!("the daemon at {shown} has refused GET {path}: {}", response.body.escape_debug());
            }
            answers.take_all(&response.body).with_context(|| format!("the daemon at {shown}"))?;
        }
        Ok(answers)
    }

    pub(super) fn read(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut answers = Self::default();
        for path in paths {
            let shown = path.display();
            let bytes = read_limited(path, FILE_MIB_MAX).with_context(|| format!("cannot read {shown}"))?;
            let text = decode_text(&bytes).map_err(|error| anyhow!("cannot read {shown}: {error}"))?;
            answers.take_all(&text).with_context(|| shown.to_string())?;
        }

        if answers.members.is_empty() {
            bail!("the JSON has no members; add the output of `gossipctl members --format json`");
        }
        if !answers.has_endpoints {
            bail!("the JSON has no list of endpoints; add the output of `gossipctl endpoint ls --format json`");
        }
        Ok(answers)
    }

    /// Takes one JSON document after another.
    fn take_all(&mut self, text: &str) -> anyhow::Result<()> {
        serde_json::Deserializer::from_str(text)
            .into_iter()
            .try_for_each(|value| self.take(value.context("this is no JSON")?))
    }

    /// Tells the kind of a document by a key that only this kind has.
    fn take(&mut self, value: Value) -> anyhow::Result<()> {
        let has = |key: &str| value.get(key).is_some();
        let first_has = |key: &str| value.get(0).is_some_and(|first| first.get(key).is_some());
        if has("members") {
            let Members { members, isolated_ms, .. } = from_value(value)?;
            if isolated_ms.is_some() {
                bail!("this node is isolated, so its lists may be outdated; export on another node");
            }
            self.members = members;
        } else if first_has("incarnation") {
            self.members = from_value(value)?;
        } else if has("endpoints") {
            (self.endpoints, self.has_endpoints) = (from_value::<Endpoints>(value)?.endpoints, true);
        } else if first_has("task_aliases") {
            (self.endpoints, self.has_endpoints) = (from_value(value)?, true);
        } else if value.as_array().is_some_and(Vec::is_empty) {
            self.has_endpoints = true;
        } else if has("networks") {
            self.networks = Some(from_value::<Networks>(value)?.networks);
        } else if first_has("attached") {
            self.networks = Some(from_value(value)?);
        } else if has("selected_by") {
            self.profile = Some(from_value::<ProfileStatus>(value)?.name);
        } else if has("cluster") && has("hostname") {
            self.take_self(from_value(value)?)?;
        } else {
            bail!("this JSON is none of the responses of {}", PATHS.join(", "));
        }
        Ok(())
    }

    fn take_self(&mut self, info: SelfInfo) -> anyhow::Result<()> {
        let cluster = info.cluster.context("this node is in no cluster; export on a member")?;
        if !cluster.joined {
            bail!(
                "this node has not synced yet, so its lists may be incomplete; wait a moment, or export on another node"
            );
        }
        self.restart_grace_s = info.restart_grace_s;
        Ok(())
    }
}
