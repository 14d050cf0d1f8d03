//! The table `cases.txt`: facts in, home out. The cluster has the machines `a`, `b` and `c`.
//!
//! | column | example | meaning |
//! |---|---|---|
//! | services | `db data log:ro x2 @ab` | a name, its volumes, replicas, and the nodes that meet its constraints; further words: [`spec`] |
//! | facts | `a data db.1 missing` | a copy, and the slots that have used it; further words: [`Facts::add_copy`] |
//! | | `a is down` | see [`Facts::set_node`] |
//! | | `a runs db.1`, `a claims db.1` | a task |
//! | home | `own a`, `any, not b` | see [`describe`] |
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests")]

use serde_json::{Value, json};

use super::*;
use crate::model::document::Spec as _;
use crate::model::mutants::{MUTANT, Mutant};
use crate::model::protocol::{AGENT_NUMBER, Rules};
use crate::model::record::TaskRecord;
use crate::model::resources::Resources;
use crate::model::service::ServiceSpec;
use crate::model::volumes::known::{Choice, register_name};
use crate::model::volumes::machine::Use;
use crate::planner::clock::Clock;
use crate::planner::plan::{Node, Task, homes};
use crate::planner::service::{Version, planned_service, slots, user};
use crate::planner::sharing;

/// The time of the first fact.
const BEGIN_MS: u64 = 1_800_000_000_000;

fn ids(letters: &str) -> impl Iterator<Item = NodeId> {
    letters.bytes().map(|letter| NodeId::from_bytes([letter; 16]))
}

fn letters<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    nodes.into_iter().map(|node| char::from(node.as_bytes()[0])).collect()
}

/// A service, and the nodes that meet its constraints.
fn spec(text: &str) -> (ServiceSpec, Version, BTreeSet<NodeId>) {
    let mut words = text.split_whitespace();
    let mut spec = json!({ "Name": words.next(), "Mode": { "Replicated": { "Replicas": 1 } } });
    let (mut mounts, mut eligible, mut rules) = (Vec::new(), "abc", Rules::V5);
    for word in words {
        match word {
            "global" => spec["Mode"] = json!({ "Global": {} }),
            "job" => spec["Mode"] = json!({ "ReplicatedJob": { "TotalCompletions": 1 } }),
            _ if word.starts_with("cache") || word == "shared" => spec["Labels"]["gossipd.volumes"] = word.into(),
            "max1" => spec["TaskTemplate"]["Placement"]["MaxReplicas"] = 1.into(),
            "v4" => rules = Rules::V4,
            "anonymous" => mounts.push(json!({ "Type": "volume", "Target": "/anonymous" })),
            _ if word.starts_with('x') => spec["Mode"]["Replicated"]["Replicas"] = word[1..].parse().unwrap(),
            _ if word.starts_with('@') => eligible = &word[1..],
            _ => {
                let (source, target) = (word.trim_end_matches(":ro"), format!("/{}", mounts.len()));
                mounts
                    .push(json!({ "Type": "volume", "Source": source, "Target": target, "ReadOnly": source != word }));
            }
        }
    }
    spec["TaskTemplate"]["ContainerSpec"] = json!({ "Image": "redis", "Mounts": mounts });
    let version = Version { number: 1, is_rollback: false, rules };
    (ServiceSpec::parse(&spec), version, ids(eligible).collect())
}

#[derive(Default)]
struct Facts {
    nodes: BTreeMap<NodeId, Node>,
    /// The machines, in the form in which agents store and announce them.
    announced: BTreeMap<NodeId, Value>,
    /// The first start of each slot.
    lines: BTreeMap<String, u64>,
    storage: Storage,
    tasks: Vec<(NodeId, String, String, TaskRecord)>,
}

impl Facts {
    fn parse<'a>(text: &str, spec_of: impl Fn(&str) -> &'a ServiceSpec) -> Self {
        let ready = Node {
            down_since_ms: None,
            is_suspect: false,
            has_failed_alone: false,
            is_shutting_down: false,
            availability: Availability::Active,
            is_manager: true,
            is_worker: true,
            can_store: true,
            missed_turns: BTreeSet::new(),
            has_announced: true,
            awaited_since_ms: None,
            restarting_since_ms: None,
            capacity: Resources::default(),
            agent: AGENT_NUMBER,
        };
        let mut facts = Self {
            nodes: ids("abc").map(|node| (node, ready.clone())).collect(),
            announced: ids("abc").map(|node| (node, json!({}))).collect(),
            ..Self::default()
        };
        for (fact, stamp) in text.split_terminator(';').zip((BEGIN_MS..).step_by(10)) {
            let words: Vec<_> = fact.split_whitespace().collect();
            let node = ids(words[0]).next().unwrap();
            match words[1] {
                "is" => facts.set_node(node, words[2]),
                verb @ ("runs" | "claims") => {
                    let (service, slot) = words[2].split_once('.').unwrap();
                    let state = if verb == "runs" { State::Running } else { State::Claimed };
                    let mut record = TaskRecord::new(slot.parse().unwrap(), (1, 0), state);
                    record.data.volumes.extend(spec_of(service).volumes_of_node(Rules::V5, true).map(str::to_owned));
                    facts.tasks.push((node, stamp.to_string(), service.to_owned(), record));
                }
                name => facts.add_copy((node, name), &words[2..], stamp),
            }
        }
        for (node, machine) in &facts.announced {
            facts.storage.machines.learn(*node, &serde_json::from_value(machine.clone()).unwrap());
        }
        facts
    }

    fn set_node(&mut self, id: NodeId, state: &str) {
        let node = self.nodes.get_mut(&id).unwrap();
        match state {
            "down" => node.down_since_ms = Some(0),
            "drained" => node.availability = Availability::Drain,
            "paused" => node.availability = Availability::Pause,
            "late" => _ = self.storage.unlisted.insert(id, ["data".to_owned()].into()),
            "silent" => node.is_worker = false,
            "removed" => _ = self.nodes.remove(&id),
            "rejoined" => self.announced.get_mut(&id).unwrap()["former"] = json!([ids("z").next()]),
            _ => panic!("unknown state {state}"),
        }
    }

    fn add_copy(&mut self, (node, name): (NodeId, &str), words: &[&str], stamp: u64) {
        let (mut volume, machines) = (json!({ "stamp": stamp, "uses": [] }), &mut self.storage.machines);
        for word in words.iter().copied() {
            match word {
                "empty" | "blank" | "planned" | "unmounted" => volume[format!("is_{word}")] = true.into(),
                "missing" | "namesake" => volume["missing"] = json!({ "has_namesake": word == "namesake" }),
                // Its files have changed after the end of all tasks.
                "changed" => volume["changed"] = (BEGIN_MS + 100_000).into(),
                // Its own record says that a move has given it up.
                "moved" => (volume["given_up"], volume["left"]) = (stamp.into(), (stamp + 1).into()),
                "forgotten" => _ = machines.read_register(&register_name(node, name), Some(&(stamp + 1).to_string())),
                "driver" => volume["setup"] = 7.into(),
                "export" => (volume["setup"], volume["export"]) = (7.into(), 8.into()),
                "sealed" => volume["seal"] = json!({ "to": ids("b").next(), "stamp": stamp, "slots": [["db", 1]] }),
                // The slot has started without knowing of its earlier copy.
                "split" => volume["uses"][0]["line"] = stamp.into(),
                "pending" => volume["uses"][0]["is_pending"] = true.into(),
                "unended" => volume["uses"][0]["ended"] = 0.into(),
                // `volume forget`, `volume use --slot db.1`, and `docker volume rm`.
                "given-up" => _ = machines.read_register(&register_name(node, name), Some(&stamp.to_string())),
                "chosen" => {
                    let used =
                        Use { service: "db".to_owned(), slot: 1, stamp: stamp + 1, line: 1.into(), ..Use::default() };
                    let (register, value) = Choice { node, volume: name.to_owned(), used }.register();
                    machines.read_register(&register, Some(&value));
                }
                "deleted" => return self.announced.get_mut(&node).unwrap()["removed"][name] = volume["uses"].take(),
                _ => {
                    let (service, slot) = word.split_once('.').unwrap_or_else(|| panic!("unknown word {word}"));
                    let (slot, line) = (slot.parse().unwrap(), *self.lines.entry(word.to_owned()).or_insert(stamp));
                    let used = Use {
                        service: service.to_owned(),
                        slot,
                        stamp,
                        line: line.into(),
                        ended: stamp + 5,
                        is_pending: false,
                    };
                    volume["uses"].as_array_mut().unwrap().push(json!(used));
                }
            }
        }
        self.announced.get_mut(&node).unwrap()["volumes"][name] = volume;
    }
}

fn describe(home: &Home) -> String {
    let places = |copies: &[Place]| letters(copies.iter().map(|(node, _)| node));
    match home {
        Home::Own(node) => format!("own {}", letters([node])),
        Home::Found(node) => format!("takes {}", letters([node])),
        Home::Reading(nodes) => format!("reads {}", letters(nodes)),
        Home::Anywhere(Nodes { preferred, excluded }) => {
            let named = [("rather", preferred), ("not", excluded)].into_iter().filter(|(_, nodes)| !nodes.is_empty());
            named.fold("any".to_owned(), |text, (word, nodes)| format!("{text}, {word} {}", letters(nodes)))
        }
        Home::Waits(Wait::Home { node, cause, .. }) => format!("waits for {}: {cause:?}", letters([node])),
        Home::Waits(Wait::Apart { node, other: (other, _), .. }) => format!("apart {}", letters([node, other])),
        Home::Waits(Wait::Moved((node, _))) => format!("moved from {}", letters([node])),
        Home::Waits(Wait::Unclear(copies)) => format!("unclear {}", places(copies)),
        Home::Waits(Wait::Occupied(copies)) => format!("occupied {}", places(copies)),
        Home::Waits(Wait::Folder { .. } | Wait::Unsurveyed(_)) => panic!("the table has no such facts"),
        Home::Waits(Wait::Unlisted((node, _))) => format!("unlisted {}", letters([node])),
        Home::Waits(Wait::Reader { why, .. }) => match why {
            Unread::Unplaced => "unread".to_owned(),
            Unread::At(node, cause) => format!("unread on {}: {cause:?}", letters([node])),
            Unread::Apart(written, own) => format!("unread, apart {}", letters([written, own])),
        },
    }
}

/// The last column of a row.
fn decide(services: &str, facts: &str) -> String {
    let specs: Vec<_> = services.split(';').map(spec).collect();
    let spec_of = |name: &str| specs.iter().map(|(spec, ..)| spec).find(|spec| spec.name == name).unwrap();
    let Facts { nodes, mut storage, tasks, .. } = Facts::parse(facts, spec_of);
    let mut planned = Vec::new();
    for (spec, version, eligible) in &specs {
        let (spec, reaching) = sharing::resolve(&storage.machines, &spec.name, spec, *version);
        let user = user(&spec.name, *version, &spec, std::iter::empty());
        storage.users.extend(user.map(|user| User { eligible: eligible.clone(), ..user }));
        let service = planned_service(&spec.name, *version, &spec, std::iter::empty());
        planned.push(Service { eligible: eligible.clone(), reaching, ..service });
    }
    let view = View {
        me: ids("a").next().unwrap(),
        clock: &Clock::at(60_000),
        nodes: &nodes,
        membership_changed_ms: 0,
        suspects_changed_ms: 0,
        is_complete: true,
        has_never_synced: false,
        tasks: &tasks.iter().map(|(node, id, service, record)| Task::of(*node, id, service, record)).collect(),
        silence_ms: None,
        storage: &storage,
    };
    let homes = homes(view, &planned[0], &Vec::from_iter(slots(&specs[0].0).all()));
    match &planned[0].reaching {
        _ if !homes.is_empty() => Vec::from_iter(homes.values().map(describe)).join(", "),
        Some(nodes) => format!("shared by {}", letters(nodes)),
        None => "no home".to_owned(),
    }
}

/// The rows from which the planner differs.
fn wrong_rows() -> Vec<String> {
    let lines = (1..).zip(include_str!("cases.txt").lines());
    let check = |(number, row): (u32, &str)| {
        let [case, services, facts, expected] = Vec::from_iter(row.split('|').map(str::trim))[..] else {
            panic!("cases.txt:{number} needs four columns")
        };
        let found = decide(services, facts);
        (found != expected).then(|| format!("cases.txt:{number}: {case}: '{found}' instead of '{expected}'"))
    };
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).filter_map(check).collect()
}

#[test]
fn facts_of_each_row_give_its_home() {
    let wrong = wrong_rows();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn each_mutant_about_homes_breaks_a_row() {
    for mutant in [Mutant::NoHomes, Mutant::NeverWaits, Mutant::ReadsAnywhere, Mutant::ForgetsSlots] {
        MUTANT.set(Some(mutant));
        assert!(!wrong_rows().is_empty(), "{mutant:?}");
    }
}
