//! The scenario file of a cluster. It has only what the simulation uses, and a comment for each value that no answer tells.
//!
//! Other machines have chosen the names, so each name is made plain before it goes into a string or a comment.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use gossip_sim::scenario::instances::{Check, START_MS};
use gossip_sim::scenario::nodes::{NO_REGION, ONLY_REGION};
use gossipd::api::{CHECK_FALL_LABEL, CHECK_INTERVAL_LABEL, CHECK_RISE_LABEL, Endpoint, Member, Offer};
use gossipd::record::near::{PREFER_LABEL, PREFER_MIN_LABEL, Preference, min_usable, tags, weight};
use gossipd::record::network::{EndpointState, Protocol};
use gossipd::record::{Availability, Role, Status};
use gossipd_core::health::Source;
use gossipd_core::reserved::{FILE_LABEL, TASK_LABEL};

use super::answers::Answers;

/// The round trip between two regions of which nothing is measured, in milliseconds.
const UNMEASURED_RTT_MS: u64 = 30;
/// A longer round trip within a region is worth a comment, in microseconds.
const WITHIN_REGION_US: u64 = 5_000;

/// An exported cluster.
#[derive(Debug, Default)]
pub(super) struct File {
    pub(super) text: String,
    /// What the file lacks. Its comments say so, too.
    pub(super) warnings: Vec<String>,
}

/// Gives each key a plain name of its own.
#[derive(Debug, Default)]
struct Names<K>(BTreeMap<K, String>);

impl<K: Ord> Names<K> {
    /// The name of `key`. A new key gets `wanted`, with a number if that name is in use or `is_taken`.
    fn give(&mut self, key: K, wanted: &str, is_taken: impl Fn(&str) -> bool) -> String {
        if let Some(name) = self.0.get(&key) {
            return name.clone();
        }
        let mut candidates = std::iter::once(wanted.to_owned()).chain((2..).map(|n| format!("{wanted}-{n}")));
        let name = candidates.find(|name| name != "all" && !is_taken(name) && !self.has(name)).unwrap_or_default();
        self.0.insert(key, name.clone());
        name
    }

    fn has(&self, name: &str) -> bool {
        self.0.values().any(|known| known == name)
    }
}

/// The text with `-` in the place of all but letters, digits and the characters of `further`.
fn plain(text: &str, further: &str) -> String {
    text.chars()
        .map(|letter| if letter.is_ascii_alphanumeric() || further.contains(letter) { letter } else { '-' })
        .collect()
}

fn host_name(member: &Member) -> String {
    member.hostname.as_deref().map_or_else(|| member.id.to_string(), |name| plain(name, "_."))
}

/// A member that takes part.
#[derive(Debug)]
struct Node<'a> {
    member: &'a Member,
    name: String,
    region: Option<String>,
    zone: Option<String>,
}

impl Node<'_> {
    fn region(&self) -> &str {
        self.region.as_deref().unwrap_or(NO_REGION)
    }
}

/// The members that are up, with the names that they have in the file.
fn nodes(members: &[Member]) -> Vec<Node<'_>> {
    let up: Vec<_> = members.iter().filter(|member| member.status.is_up()).collect();
    let (mut regions, mut zones) = (Names::default(), Names::default());
    let mut nodes = Vec::new();
    for member in up {
        let region = member.region().map(|label| regions.give(label, &plain(label, ""), |name| name == NO_REGION));
        let zone = member.zone().map(|label| zones.give(label, &plain(label, ""), |_| false));
        nodes.push(Node { member, name: String::new(), region, zone });
    }

    let mut hosts = Names(BTreeMap::new());
    let is_place = |name: &str| regions.has(name) || [NO_REGION, ONLY_REGION].contains(&name);
    for node in &mut nodes {
        node.name = hosts.give(node.member.id, &host_name(node.member), is_place);
    }
    nodes
}

/// The lines of a `[[service]]` beside its name, its hosts and its number of endpoints.
type Settings = Vec<String>;

impl File {
    pub(super) fn of(answers: &Answers) -> anyhow::Result<Self> {
        let nodes = nodes(&answers.members);
        if nodes.is_empty() {
            bail!("no member is up");
        }
        let mut file = Self::default();
        file.head(answers);
        file.regions(&nodes);
        file.nodes(answers, &nodes);
        file.services(answers, &nodes);
        Ok(file)
    }

    fn line(&mut self, line: impl AsRef<str>) {
        self.text.push_str(line.as_ref());
        self.text.push('\n');
    }

    fn warn(&mut self, warning: String) {
        self.line(format!("# Note: {warning}"));
        self.warnings.push(warning);
    }

    fn head(&mut self, answers: &Answers) {
        let own = answers.members.iter().find(|member| member.is_self);
        self.line(format!(
            "# A cluster as {} saw it. Try each single failure:",
            own.map_or_else(|| "one node".to_owned(), host_name)
        ));
        self.line("#\n#   gossip-sim what-if FILE\n#");
        self.line("# Or add an [[event]], and use `gossip-sim run FILE`. docs/simulator.md describes all keys.\n");
        match &answers.profile {
            Some(profile) => self.line(format!("profile = \"{}\"", plain(profile, ""))),
            None => self.line("profile = \"patient\"  # Assumed: the default, as the JSON does not tell the profile"),
        }
        match answers.restart_grace_s {
            Some(seconds) => self.line(format!("restart_grace_s = {seconds}")),
            None => self.line("restart_grace_s = 10  # Assumed: the default"),
        }
        self.line("# Assumed: all nodes have these settings, and none changes a timeout in [protocol], such as `down_after_ms`.");
        self.line("# Assumed: round trips of 0.5 ms within a region, and a packet loss of 0.1 %.");
    }

    /// A daemon knows only its own round trips.
    fn regions(&mut self, nodes: &[Node<'_>]) {
        let own = nodes.iter().find(|node| node.member.is_self).map(Node::region);
        let median_us = |region: &str| {
            let members = nodes.iter().filter(|node| node.region() == region).map(|node| node.member);
            let mut all: Vec<_> = members.filter_map(|member| member.distance_us.or(member.rtt_us)).collect();
            all.sort_unstable();
            all.get(all.len() / 2).copied()
        };
        if let Some(us) = own.and_then(median_us).filter(|us| *us > WITHIN_REGION_US) {
            self.line(format!("# The measured round trip is {} ms. If these nodes are in several places, give them the label `region`.", us / 1_000));
        }

        let labelled: BTreeSet<_> = nodes.iter().filter_map(|node| node.region.as_deref()).collect();
        let unlabelled = nodes.iter().any(|node| node.region.is_none()).then_some(NO_REGION);
        let measured_ms = |region: &str| median_us(region).map(|us| ((us + 500) / 1_000).max(1));
        for (n, region) in labelled.iter().copied().enumerate() {
            self.line(format!("\n[[region]]\nname = \"{region}\""));
            for other in labelled.iter().copied().skip(n + 1).chain(unlabelled) {
                let far = [region, other].into_iter().filter(|end| Some(*end) != own);
                let known: Vec<_> = far.map(measured_ms).collect();
                let value = match known.as_slice() {
                    [Some(ms)] => ms.to_string(),
                    [Some(one), Some(other)] => {
                        format!(
                            "{}  # Assumed: the longer of their round trips to {}",
                            one.max(other),
                            own.unwrap_or("this node")
                        )
                    }
                    _ => format!("{UNMEASURED_RTT_MS}  # Assumed: no round trip is measured"),
                };
                self.line(format!("rtt_ms.{other} = {value}"));
            }
        }
    }

    fn nodes(&mut self, answers: &Answers, nodes: &[Node<'_>]) {
        for Node { member, name, region, zone } in nodes {
            self.line(format!("\n[[node]]\nname = \"{name}\""));
            for (key, label) in [("region", region), ("zone", zone)] {
                if let Some(label) = label {
                    self.line(format!("{key} = \"{label}\""));
                }
            }
            match member.role {
                Some(role) => self.line(format!("role = \"{role}\"")),
                None => self.line("role = \"worker\"  # Assumed: its role has not arrived yet"),
            }
        }

        self.line("");
        for member in answers.members.iter().filter(|member| member.status == Status::Down) {
            self.warn(format!("the node {} is down, and is left out", host_name(member)));
        }
        if nodes.iter().all(|node| node.member.role != Some(Role::Manager)) {
            self.warn("no manager is up".to_owned());
        }
    }

    fn services(&mut self, answers: &Answers, nodes: &[Node<'_>]) {
        match &answers.networks {
            None => {
                self.line("# Assumed: the node is attached to all networks. Otherwise it does not know their services.")
            }
            Some(networks) => {
                for network in networks.iter().filter(|network| !network.attached) {
                    let name = plain(&network.name, "_.");
                    self.warn(format!("this node is not attached to the network {name}, so its services are missing; export on an attached node"));
                }
            }
        }

        // DNS ignores case.
        let mut services: BTreeMap<String, Vec<&Endpoint>> = BTreeMap::new();
        for endpoint in &answers.endpoints {
            if let Some(service) = &endpoint.service {
                services.entry(plain(&service.name, "_.:/").to_lowercase()).or_default().push(endpoint);
            }
        }
        if services.is_empty() {
            return self.warn("no endpoint has a service".to_owned());
        }
        self.line(format!(
            "# Assumed: each service answers {} s after a boot. Correct `start_ms` where you know better.",
            START_MS / 1_000
        ));
        for (name, endpoints) in &services {
            self.service(name, endpoints, answers, nodes);
        }
    }

    /// An entry for each set of endpoints with the same settings.
    fn service(&mut self, name: &str, endpoints: &[&Endpoint], answers: &Answers, nodes: &[Node<'_>]) {
        self.line("");
        // A program with several ports, or a task in several networks, has several endpoints.
        let mut programs: BTreeMap<(Settings, &str), BTreeSet<Vec<String>>> = BTreeMap::new();
        for endpoint in endpoints {
            let node = nodes.iter().find(|node| node.member.id == endpoint.node);
            let Some(node) = node.filter(|node| endpoint.offer(node.member) == Some(Offer::Usable)) else {
                self.line(format!("# Left out: {name} on {}", why_unusable(endpoint, &answers.members)));
                continue;
            };
            let is_task = endpoint.labels.contains_key(TASK_LABEL);
            let program = if is_task { endpoint.task.iter().cloned().collect() } else { endpoint.addresses.clone() };
            programs.entry((settings(endpoint), &node.name)).or_default().insert(program);
        }
        if programs.is_empty() {
            return self.warn(format!("the service {name} has no usable endpoint, and is left out"));
        }

        let mut entries: BTreeMap<(Settings, usize), Vec<String>> = BTreeMap::new();
        for ((settings, host), programs) in programs {
            entries.entry((settings, programs.len())).or_default().push(format!("\"{host}\""));
        }
        for (n, ((settings, count), hosts)) in entries.into_iter().enumerate() {
            let gap = if n > 0 { "\n" } else { "" };
            self.line(format!("{gap}[[service]]\nname = \"{name}\"\nhosts = [{}]", hosts.join(", ")));
            if count > 1 {
                self.line(format!("endpoints = {count}"));
            }
            for line in settings {
                self.line(line);
            }
        }
    }
}

/// "db2, as it is disabled".
fn why_unusable(endpoint: &Endpoint, members: &[Member]) -> String {
    let owner = endpoint.node;
    let Some(member) = members.iter().find(|member| member.id == owner) else {
        return format!("{owner}, which is no member");
    };
    let why = match endpoint.state {
        _ if member.status != Status::Ready => format!("its node is {}", member.status.word()),
        _ if member.availability == Some(Availability::Drain) => "its node is drained".to_owned(),
        EndpointState::Disabled => "it is disabled".to_owned(),
        EndpointState::Unhealthy => "it is unhealthy".to_owned(),
        EndpointState::Enabled if endpoint.addresses.is_empty() => "it has no address".to_owned(),
        EndpointState::Enabled => "its node has just returned".to_owned(),
    };
    format!("{}, as {why}", host_name(member))
}

fn settings(endpoint: &Endpoint) -> Settings {
    let labels = &endpoint.labels;
    let number = |label: &str| labels.get(label).and_then(|text| text.parse::<u64>().ok());
    let mut lines = Vec::new();

    let tags: BTreeSet<_> = tags(labels).map(|tag| format!("\"{}\"", plain(tag, "").to_lowercase())).collect();
    if !tags.is_empty() {
        lines.push(format!("tags = [{}]", Vec::from_iter(tags).join(", ")));
    }
    if weight(labels) > 1 {
        lines.push(format!("weight = {}", weight(labels)));
    }
    if let Some(preference) = labels.get(PREFER_LABEL).and_then(|text| text.parse::<Preference>().ok()) {
        lines.push(format!("prefer = \"{}\"", preference.word()));
        lines.extend(number(PREFER_MIN_LABEL).map(|count| format!("prefer_min = {count}")));
    }
    lines.extend(min_usable(labels).map(|count| format!("min_usable = {count}")));
    lines.push(format!("start_ms = {START_MS}"));

    let source = Source::of(labels);
    if source == Source::Url {
        let interval = labels.get(CHECK_INTERVAL_LABEL).and_then(|text| humantime::parse_duration(text).ok());
        let interval_ms = interval.map_or(u128::from(Check::default().interval_us / 1_000), |time| time.as_millis());
        lines.push(format!("check_interval_ms = {interval_ms}"));
        lines.extend(number(CHECK_FALL_LABEL).map(|count| format!("check_fall = {count}")));
        lines.extend(number(CHECK_RISE_LABEL).map(|count| format!("check_rise = {count}")));
    } else if labels.contains_key(TASK_LABEL) {
        lines.push(
            "check_interval_ms = 500  # Assumed: the services agent notices a start or an end this soon".to_owned(),
        );
    } else if source == Source::Port && endpoint.ports.iter().any(|port| port.protocol == Protocol::Tcp) {
        let doubt = if labels.contains_key(FILE_LABEL) { ", and its file does not say check = \"none\"" } else { "" };
        lines.push(format!("watch = true  # Assumed: a server has listened on its port{doubt}"));
    } else if source == Source::Command {
        lines.push("check_interval_ms = 2_000  # Assumed: the default of --check-command".to_owned());
    } else {
        lines.push("check_interval_ms = 0  # Assumed: no check. For a lease, write 2_000".to_owned());
    }
    lines.extend(labels.contains_key(TASK_LABEL).then(|| "container = true".to_owned()));
    lines
}
