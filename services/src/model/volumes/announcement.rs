//! What an agent tells the others about data, and about the past. It is JSON, cut into pages that fit the labels of endpoints.
//!
//! ```text
//! task volumes.0    gossipd.volumes = the first page,  gossipd.volumes.sum = FNV-1a of the whole text
//! task volumes.1    gossipd.volumes = the next page, if there is one
//! ```
//! A new field needs a default.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use gossipd::api::{Endpoint, EndpointSpec};
use gossipd::record::NodeId;
use gossipd::record::network::EndpointState;
use gossipd_core::reserved::{SUM_LABEL, VOLUMES_LABEL, VOLUMES_TASK_PREFIX};
use serde::{Deserialize, Serialize};

use super::machine::Machine;
use crate::model::ids::{ServiceId, fnv1a};
use crate::model::past::Past;

/// Bytes of a page. All labels of an endpoint have 32 KB.
const PAGE_BYTES: usize = 16 * 1024;
/// What the names of the listed volumes and of their slots take, at most: some 10,000 volumes. Other facts do not count, so a new fact
/// makes no machine too large.
const NAMES_BYTES_MAX: usize = 48 * PAGE_BYTES;
/// The JSON around a name, at least.
const FRAME_BYTES: usize = 25;

/// The absent machines that a reader takes from one announcement, at most: those with the latest changes.
const ABSENT_MAX: usize = 256;

/// The [unlisted](Announcement::unlisted) volumes of an announcement, at most.
pub(crate) const UNLISTED_MAX: usize = 1_000;
/// How long each of them is announced, at most. A list that never comes must not hold up a database for ever.
pub(crate) const UNLISTED_WAIT: Duration = Duration::from_secs(60);

/// A task of a node that has left or was removed. Its container may still write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ending {
    pub(crate) node: NodeId,
    pub(crate) service: ServiceId,
    pub(crate) slot: u32,
    /// See [`Data::folders`](crate::model::data::Data::folders).
    pub(crate) folders: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Announcement {
    /// That of the agent.
    pub(crate) machine: Machine,
    /// What it remembers of machines that are down, or no members.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) absent: BTreeMap<NodeId, Machine>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ending: Vec<Ending>,
    #[serde(skip_serializing_if = "Hearsay::is_empty")]
    pub(crate) hearsay: Hearsay,
    /// Volumes that may have data, and that `machine` lacks or has as empty, as the engine is late with its list.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unlisted: BTreeSet<String>,
    /// The services that write a volume which is empty here: their indexes when the agent last looked into it, by their ids.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) surveyed: BTreeMap<String, u64>,
    /// The same for the folders of services without a home. gossipd 0.11.0 does not write it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) surveyed_folders: BTreeMap<String, u64>,
}

/// What an agent knows of the past, and others may not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hearsay {
    /// The members that have [failed alone](crate::planner::failures), each with its last generation.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) failed: BTreeMap<NodeId, u64>,
    /// What no register says, as the managers are away.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) pasts: BTreeMap<ServiceId, Past>,
}

impl Hearsay {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The number of the page that an endpoint has; none: it has another purpose.
pub(crate) fn page_number(endpoint: &Endpoint) -> Option<usize> {
    endpoint.task.as_deref()?.strip_prefix(VOLUMES_TASK_PREFIX)?.parse().ok().filter(|_| endpoint.service.is_none())
}

impl Announcement {
    /// Its endpoints, in the order of their pages.
    ///
    /// # Errors
    /// The announcement is too long.
    pub(crate) fn endpoints(&self) -> Result<Vec<EndpointSpec>> {
        let text = serde_json::to_string(self)?;
        let volumes = self.absent.values().chain([&self.machine]).flat_map(|machine| &machine.volumes);
        let listed = volumes.filter(|(_, volume)| volume.is_listed());
        let names = listed.flat_map(|(name, volume)| volume.uses.iter().map(|used| &used.service).chain([name]));
        let fits = names.map(|name| name.len() + FRAME_BYTES).sum::<usize>() <= NAMES_BYTES_MAX;
        ensure!(fits, "this machine has {} named volumes, which are too many", self.machine.volumes.len());
        let mut labels: Vec<BTreeMap<_, _>> = Vec::new();
        let mut letters = text.chars().peekable();
        while letters.peek().is_some() {
            let mut page = String::new();
            while let Some(letter) = letters.next_if(|_| page.len() < PAGE_BYTES) {
                page.push(letter);
            }
            let sum = labels.is_empty().then(|| (SUM_LABEL.to_owned(), fnv1a(text.bytes()).to_string()));
            labels.push(sum.into_iter().chain([(VOLUMES_LABEL.to_owned(), page)]).collect());
        }
        let endpoint = |(number, labels)| EndpointSpec {
            task: Some(format!("{VOLUMES_TASK_PREFIX}{number}")),
            state: EndpointState::Disabled,
            labels,
            ..EndpointSpec::default()
        };
        Ok(labels.into_iter().enumerate().map(endpoint).collect())
    }

    /// Reads the labels of a node's pages, in their order. None: some have not arrived yet.
    pub(crate) fn read<'a>(pages: impl Iterator<Item = &'a BTreeMap<String, String>>) -> Option<Self> {
        let mut pages = pages.peekable();
        let sum: u64 = pages.peek()?.get(SUM_LABEL)?.parse().ok()?;
        let text: String = pages.filter_map(|labels| labels.get(VOLUMES_LABEL)).map(String::as_str).collect();
        if fnv1a(text.bytes()) == sum { serde_json::from_str(&text).ok().map(Self::limited) } else { None }
    }

    /// Without what would make the work of the planner unbounded.
    fn limited(mut self) -> Self {
        let mut absent = Vec::from_iter(self.absent);
        absent.sort_by_key(|(_, machine)| Reverse(machine.version));
        self.absent = absent.into_iter().take(ABSENT_MAX).collect();
        self.absent.values_mut().chain([&mut self.machine]).for_each(Machine::limit);
        self
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use super::*;
    use crate::model::volumes::inventory::{Inventory, Listed};

    fn with_volumes(count: usize) -> Announcement {
        let mut machine = Machine { hostname: "büro".repeat(9), ..Machine::default() };
        let mut inventory = Inventory::of(1, (0..count).map(|n| format!("shop_uploads_{n}")));
        let (setup, export, changed) = (u64::MAX, u64::MAX, Some(1_800_000_000_000));
        let facts = Listed { setup, export, is_of_plugin: true, is_empty: false, changed };
        inventory.volumes.values_mut().for_each(|listed| *listed = facts);
        machine.set_listed(&inventory, |_| false, 1_800_000_000_000);
        Announcement { machine, ..Announcement::default() }
    }

    #[test]
    #[ignore = "slow"]
    fn announcement_is_read_only_with_all_of_its_pages() {
        for (count, is_paged) in [(0, false), (10, false), (1_000, true), (17_000, true)] {
            let announcement = with_volumes(count);
            let pages: Vec<_> = announcement.endpoints().unwrap().into_iter().map(|page| page.labels).collect();
            assert_eq!((Announcement::read(pages.iter()), pages.len() > 1), (Some(announcement), is_paged));
            assert_eq!(Announcement::read(pages[1..].iter()), None);
            assert_eq!(Announcement::read(pages[..pages.len() - 1].iter()), None);
        }
        assert!(with_volumes(30_000).endpoints().is_err());
    }

    #[test]
    fn page_has_the_released_bytes() {
        let of_contract =
            |label: &str| (label.to_owned(), testkit::contract::line(&format!("page {label}")).to_owned());
        let labels = [VOLUMES_LABEL, SUM_LABEL].map(of_contract).into();
        let page = Announcement::read([&labels].into_iter()).unwrap().endpoints().unwrap().remove(0);
        assert_eq!((page.task.as_deref(), page.labels), (Some(testkit::contract::line("page task")), labels));
    }

    /// Agents of later versions read this text.
    #[test]
    fn announcement_of_this_version_is_read_whole() {
        let text = r#"{"machine":{"version":7,"hostname":"swarm1","os":"linux","arch":"x86_64","former":["0t060ijaofb8idw296qefrya6"],"volumes":{"data":{"stamp":5,"uses":[{"service":"db","slot":1,"stamp":5}]},"static":{"stamp":2,"is_blank":true}}},"absent":{"bj8muio9ov1wkkxg7ts1lqozc":{"version":3,"hostname":"swarm2","os":"linux","arch":"x86_64","volumes":{}}},"ending":[{"node":"bj8muio9ov1wkkxg7ts1lqozc","service":"s1","slot":1,"folders":["/srv"]}]}"#;
        let with_facts = r#"{"machine":{"version":7,"hostname":"swarm1","os":"linux","arch":"x86_64","volumes":{"data":{"stamp":5,"uses":[{"service":"db","slot":1,"stamp":5,"line":4,"ended":6,"is_pending":true}],"is_planned":true,"missing":{"folder":8,"has_namesake":true},"is_empty":true,"changed":6,"setup":1,"export":2,"is_unmounted":true,"is_of_plugin":true}},"folder":9,"removed":{"old":[{"service":"db","slot":1,"stamp":2}]},"devices":{"/mnt/data":2}}}"#;
        let with_hearsay = r#"{"machine":{"version":7,"hostname":"swarm1","os":"linux","arch":"x86_64","volumes":{}},"hearsay":{"failed":{"bj8muio9ov1wkkxg7ts1lqozc":3},"pasts":{"s1":{"version":7,"cut":0,"runs":"-c"}}}}"#;
        let with_stamp = r#"{"machine":{"version":7,"hostname":"swarm1","os":"linux","arch":"x86_64","volumes":{"data":{"stamp":5,"missing":{"folder":8,"has_namesake":true,"doubt":"older"},"given_up":5,"left":6,"root_stamp":{"id":1,"count":5,"mount":2},"doubt":"empty"}}}}"#;
        let with_disks = r#"{"machine":{"version":7,"hostname":"swarm1","os":"linux","arch":"x86_64","volumes":{"data":{"stamp":5,"missing":{"folder":8,"has_namesake":true,"doubt":"older","is_unmounted":true,"left_ms":4},"disks":{"folder":{"path":"/mnt/data","disk":{"point":"/mnt","source":"/dev/sdb","id":"b","mount":2,"has_engine":true},"had_files":true},"others":[{"id":"a","left_ms":4},{"id":"c"}],"replaced":{"point":"/","source":"/dev/sda","id":"a","mount":1}}}}}}"#;
        let with_unlisted = r#"{"machine":{"version":7,"hostname":"swarm1","os":"linux","arch":"x86_64","volumes":{}},"unlisted":["data"],"surveyed":{"s1":4}}"#;
        let with_folders = r#"{"machine":{"version":7,"hostname":"swarm1","os":"linux","arch":"x86_64","volumes":{},"folders":{"/mnt/filer":{"kind":"network"},"/srv/copy":{"kind":"local","has_files":true},"/srv/db":{"kind":"local","uses":[{"service":"db","stamp":5}],"is_missing":true,"disks":{"folder":{"path":"/srv/db","disk":{"point":"/srv","source":"/dev/sdb","mount":2}}}}}}}"#;
        let with_ends = r#"{"machine":{"version":7,"hostname":"swarm1","os":"linux","arch":"x86_64","volumes":{},"folders":{"/srv/db":{"kind":"local","uses":[{"service":"db","stamp":5,"is_unproven":true,"ended":6,"is_changed":true}]}}},"surveyed_folders":{"s1":4}}"#;
        for text in [text, with_facts, with_hearsay, with_stamp, with_disks, with_unlisted, with_folders, with_ends] {
            let announcement: Announcement = serde_json::from_str(text).unwrap();
            assert_eq!(announcement.endpoints().unwrap()[0].labels[VOLUMES_LABEL], text);
        }
    }
}
