//! What a daemon says about its cluster: asked with GET requests, or read from saved JSON.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use gossip_sim::scenario::{FILE_MIB_MAX, NODES_MAX, read_limited};
use gossipd::api::{Endpoint, Endpoints, Member, Members, Network, Networks, ProfileStatus, SelfInfo};
use gossipd::record::decode_text;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Deserializer, from_str};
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

/// The keys that tell the kind of a document, or of the first item of a list. Its values stay unread, as they may be anything.
#[derive(Default, Deserialize)]
struct Keys {
    members: Option<IgnoredAny>,
    incarnation: Option<IgnoredAny>,
    endpoints: Option<IgnoredAny>,
    task_aliases: Option<IgnoredAny>,
    networks: Option<IgnoredAny>,
    attached: Option<IgnoredAny>,
    #[serde(default, deserialize_with = "even_if_null")]
    selected_by: Option<IgnoredAny>,
    #[serde(default, deserialize_with = "even_if_null")]
    cluster: Option<IgnoredAny>,
}

fn even_if_null<'de, D: serde::Deserializer<'de>>(value: D) -> Result<Option<IgnoredAny>, D::Error> {
    IgnoredAny::deserialize(value).map(Some)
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
        let (mut documents, mut start) = (Deserializer::from_str(text).into_iter::<IgnoredAny>(), 0);
        while documents.next().transpose().context("this is no JSON")?.is_some() {
            let end = documents.byte_offset();
            self.take(text.get(start..end).unwrap_or_default().trim_start())?;
            start = end;
        }
        if self.members.len() > NODES_MAX {
            bail!("this JSON has {} members, and the simulator runs {NODES_MAX} at most", self.members.len());
        }
        Ok(())
    }

    /// Tells the kind of a document by a key that only this kind has.
    fn take(&mut self, text: &str) -> anyhow::Result<()> {
        let items = text.strip_prefix('[').map(str::trim_start);
        let keys = Deserializer::from_str(items.unwrap_or(text)).into_iter::<Keys>().next();
        match (items, keys.and_then(Result::ok).unwrap_or_default()) {
            (None, Keys { members: Some(_), .. }) => {
                let Members { members, isolated_ms, .. } = from_str(text)?;
                if isolated_ms.is_some() {
                    bail!("this node is isolated, so its lists may be outdated; export on another node");
                }
                self.members = members;
            }
            (Some(_), Keys { incarnation: Some(_), .. }) => self.members = from_str(text)?,
            (None, Keys { endpoints: Some(_), .. }) => {
                (self.endpoints, self.has_endpoints) = (from_str::<Endpoints>(text)?.endpoints, true);
            }
            (Some(_), Keys { task_aliases: Some(_), .. }) => {
                (self.endpoints, self.has_endpoints) = (from_str(text)?, true)
            }
            (Some("]"), _) => self.has_endpoints = true,
            (None, Keys { networks: Some(_), .. }) => self.networks = Some(from_str::<Networks>(text)?.networks),
            (Some(_), Keys { attached: Some(_), .. }) => self.networks = Some(from_str(text)?),
            (None, Keys { selected_by: Some(_), .. }) => self.profile = Some(from_str::<ProfileStatus>(text)?.name),
            (None, Keys { cluster: Some(_), .. }) => self.take_self(from_str(text)?)?,
            _ => bail!("this JSON is none of the responses of {}", PATHS.join(", ")),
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
