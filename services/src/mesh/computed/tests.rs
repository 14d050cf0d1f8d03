#![allow(clippy::unwrap_used, reason = "tests")]

use gossipd::api::Endpoint;
use gossipd::client::Update;
use gossipd::record::network::{EndpointId, NetworkId, Protocol};
use gossipd_core::reserved::{CONTAINER_LABEL, GATEWAY, WORKER};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::cluster::SharedTables;
use crate::cluster::view::ViewData;
use crate::model::ids::fnv1a;
use crate::model::protocol::NETWORK;
use crate::model::record::TaskRecord;
use crate::model::task::State;
use crate::random::numbers;

/// Each with its overlay network and its port. `web` and `copy` have the same port, `open` has no virtual address, and `unknown` no spec.
const SERVICES: [(&str, &str, u16); 6] = [
    ("web", "front", 8080),
    ("copy", "back", 8080),
    ("db", "back", 5432),
    ("open", "front", 22),
    ("far", "other", 53),
    ("unknown", "front", 9000),
];

fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn node(n: u8) -> NodeId {
    NodeId::from_bytes([n; 16])
}

fn network() -> NetworkId {
    NetworkId::from_bytes([9; 16])
}

fn register(key: &str, value: Option<&str>) -> Value {
    json!({ "field": "register", "key": key, "value": value, "by": node(1), "at": "", "version": 1 })
}

fn registers((number, (name, network, port)): (u8, (&str, &str, u16))) -> Vec<Value> {
    let text = json!({ "Name": name, "TaskTemplate": { "Networks": [{ "Target": network }], "ContainerSpec": { "Image": "app" } },
        "EndpointSpec": { "Ports": [{ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": port }] } })
    .to_string();
    let location = json!({ "at": format!("{name}/writer00/a"), "pieces": 1, "sum": fnv1a(text.bytes()) });
    let head = json!({ "id": name, "revision": 1, "created_ms": number, "text": location, "previous": null });
    let mut all = vec![
        register(&format!("services/{name}"), Some(&head.to_string())),
        register(&format!("services/{name}/writer00/a/0"), Some(&text)),
    ];
    all.extend((name != "open").then(|| register(&format!("vips/10.211.0.{number}"), Some(name))));
    all
}

fn member(n: u8, status: &str) -> Value {
    json!({ "id": node(n), "address": format!("10.130.0.{n}:7946"), "status": status, "since": "", "incarnation": 0, "self": n == 1,
        "generation": 0, "labels": {}, "degraded": [] })
}

fn endpoint(n: u8, number: u8, task: &str, addresses: &[String]) -> Endpoint {
    parse(json!({ "id": EndpointId::from_bytes([number; 16]), "network": network(), "node": node(n), "task": task,
        "state": "disabled", "addresses": addresses, "ports": [], "aliases": [], "task_aliases": [], "labels": {} }))
}

#[derive(Clone, Copy)]
enum Phase {
    Claimed,
    Starting,
    Serving,
    Leaving,
}

fn task(n: u8, number: u8, (service, _, port): (&str, &str, u16), address: Ipv4Addr, phase: Phase) -> Endpoint {
    let addresses = Vec::from_iter(matches!(phase, Phase::Starting | Phase::Serving).then(|| format!("{address}/24")));
    let leaving = matches!(phase, Phase::Leaving).then(|| address.into());
    Endpoint {
        service: parse(json!({ "id": service, "name": service })),
        state: parse(json!(if matches!(phase, Phase::Serving) { "enabled" } else { "disabled" })),
        ports: parse(json!([{ "published": port, "target": 80 }])),
        labels: [TaskRecord { leaving, ..TaskRecord::new(1, (1, 0), State::Running) }.label()].into(),
        ..endpoint(n, number, &format!("{service}.1.t{number}"), &addresses)
    }
}

/// Node 1 of four. Node N has the subnet 10.210.N.0/24.
struct Agent {
    tables: SharedTables,
    listening: Listening,
    computed: Computed,
    state_dir: tempfile::TempDir,
    port_owners: PortOwners,
    config: NetworkConfig,
    read: Stamp,
}

impl Agent {
    fn new() -> Self {
        let attachment = |n: u8| {
            parse(
                json!({ "network": network(), "name": NETWORK, "node": node(n), "data_path_addr": format!("10.130.0.{n}") }),
            )
        };
        let of_node = |n: u8| [endpoint(n, 200, GATEWAY, &[format!("10.210.{n}.1/24")]), endpoint(n, 201, WORKER, &[])];
        let own = task(1, 100, SERVICES[0], [10, 210, 1, 100].into(), Phase::Serving);
        let tables = SharedTables::new();
        tables.apply(&Update::Snapshot {
            revision: 1,
            members: (1..=4).map(|n| parse(member(n, "ready"))).collect(),
            specs: (1..=5).zip(SERVICES).flat_map(registers).map(parse).collect(),
            networks: (1..=4).map(attachment).collect(),
            endpoints: (1..=4).flat_map(of_node).chain([own]).collect(),
            conflicts: Vec::new(),
        });
        tables.set_standing(Standing::Current);

        let listening = Listening { ports: [(Protocol::Tcp, 5432)].into(), ..Listening::default() };
        let (computed, config, read) = Default::default();
        let state_dir = tempfile::tempdir().unwrap();
        let port_owners = PortOwners::load(state_dir.path());
        let mut agent = Self { tables, listening, computed, state_dir, port_owners, config, read };
        agent.follow();
        agent
    }

    fn change(&self, topic: &str, old: &Value, new: &Value) {
        let change = json!({ "revision": 2, "time": "", "cause": "gossip", "topic": topic, "old": old, "new": new });
        self.tables.apply(&Update::Change(parse(change)));
    }

    fn set(&self, new: &Endpoint) {
        let old = json!(self.tables.snapshot().network.endpoint(new.network, new.node, new.id));
        self.change("endpoints", &old, &json!(new));
    }

    fn remove(&self, n: u8, number: u8) {
        let old =
            json!(self.tables.snapshot().network.endpoint(network(), node(n), EndpointId::from_bytes([number; 16])));
        if !old.is_null() {
            self.change("endpoints", &old, &Value::Null);
        }
    }

    /// Takes the changes, and compares the result with that of a new agent. Returns whether it has got by without all tables.
    #[track_caller]
    fn follow(&mut self) -> bool {
        let tables = self.tables.snapshot();
        let own = Own {
            me: node(1),
            pool: "10.210.0.0/16".parse().unwrap(),
            is_encrypted: false,
            has_secure_link: false,
            listening: &self.listening,
            machines: BTreeMap::new(),
        };
        let whole = |computed: &mut Computed, port_owners: &mut PortOwners| {
            let inputs = own.clone().inputs(&tables, port_owners.decide(&tables, own.me));
            computed.whole(&tables, &inputs, Settings::default(), &OwnAddresses::default())
        };

        let updated = self.computed.update(&tables, own.clone(), &mut self.port_owners, (&self.config, self.read));
        let is_updated = updated.is_some();
        self.config = updated.unwrap_or_else(|| whole(&mut self.computed, &mut self.port_owners));
        self.read = tables.stamps.latest;
        self.port_owners.store();
        assert_eq!(self.config, whole(&mut Computed::default(), &mut PortOwners::load(self.state_dir.path())));
        is_updated
    }

    fn change_at_random(&self, random: &mut impl FnMut(u32) -> u32) {
        let mut below = |limit: u32| u8::try_from(random(limit)).unwrap();
        let n = if below(20) == 0 { 1 } else { 2 + below(3) };
        let number = below(6);
        // Some addresses are taken twice, some are in the subnet of another node, and some in none.
        let address = Ipv4Addr::new(10, 210, if below(10) == 0 { 1 + below(5) } else { n }, 2 + below(20));
        let service = SERVICES.into_iter().nth(below(6).into()).unwrap();
        match below(60) {
            0 => {
                self.change("members", &member(4, "ready"), &member(4, if below(2) == 0 { "down" } else { "suspect" }))
            }
            1 => self.change("members", &member(4, "down"), &member(4, "ready")),
            2 if below(4) == 0 => {
                self.change("specs", &Value::Null, &register(&format!("services/{}", service.0), None))
            }
            3 => {
                let text = json!({ "ID": format!("{number:064}"), "Name": "own", "Networks": [{ "Target": "front" }] });
                let labels = [(CONTAINER_LABEL.to_owned(), text.to_string())].into();
                self.set(&Endpoint { labels, ..task(n, number, service, address, Phase::Serving) });
            }
            // The endpoint of a user's program.
            4 => self.set(&Endpoint { labels: BTreeMap::new(), ..task(n, number, service, address, Phase::Serving) }),
            // An old task, with a port that another service has now.
            5 => self.set(&task(n, number, (service.0, service.1, 53), address, Phase::Serving)),
            6..20 => self.remove(n, number),
            20..25 => self.set(&task(n, number, service, address, Phase::Claimed)),
            25..32 => self.set(&task(n, number, service, address, Phase::Starting)),
            32..39 => self.set(&task(n, number, service, address, Phase::Leaving)),
            _ => self.set(&task(n, number, service, address, Phase::Serving)),
        }
    }
}

#[test]
#[ignore = "slow"]
fn random_changes_give_the_configuration_of_a_new_agent() {
    let mut updates = 0;
    for seed in 0..20 {
        let (mut agent, mut random) = (Agent::new(), numbers(seed));
        for _ in 0..100 {
            (0..=random(2)).for_each(|_| agent.change_at_random(&mut random));
            updates += u32::from(agent.follow());
        }
    }
    assert!((1_000..1_900).contains(&updates), "both ways are tested: {updates} of 2,000");
}

#[test]
fn restart_on_another_node_needs_no_walk_through_all_tables() {
    for service in SERVICES {
        let mut agent = Agent::new();
        for (number, address) in [(1, [10, 210, 2, 2]), (2, [10, 210, 2, 3])] {
            for phase in [Phase::Claimed, Phase::Starting, Phase::Serving, Phase::Leaving] {
                agent.set(&task(2, number, service, address.into(), phase));
                assert!(agent.follow(), "{service:?}");
            }
            agent.remove(2, number);
            assert!(agent.follow(), "{service:?}");
        }
    }
}

#[test]
fn port_switches_from_old_tasks_to_its_owner_with_the_first_enabled_task_and_does_not_go_back() {
    let [web, _, _, _, owner, _] = SERVICES;
    let mut agent = Agent::new();
    agent.set(&task(2, 1, (web.0, web.1, owner.2), [10, 210, 2, 2].into(), Phase::Serving));
    for (phase, expected) in [
        (Phase::Starting, &["10.210.2.2:80"][..]),
        (Phase::Serving, &["10.210.3.2:80"]),
        (Phase::Leaving, &[]),
        (Phase::Starting, &[]),
    ] {
        agent.set(&task(3, 1, owner, [10, 210, 3, 2].into(), phase));
        agent.follow();
        let backends = agent.config.published.get(&(Protocol::Tcp, owner.2));
        let tasks = backends.into_iter().flat_map(|backends| &backends.all).map(ToString::to_string);
        assert_eq!(Vec::from_iter(tasks), expected);
    }
}

#[test]
fn more_changes_than_the_tables_remember_give_the_same_configuration() {
    let mut agent = Agent::new();
    agent.set(&task(2, 1, SERVICES[2], [10, 210, 2, 2].into(), Phase::Serving));
    (0..300).for_each(|_| agent.set(&task(3, 1, SERVICES[0], [10, 210, 3, 2].into(), Phase::Serving)));
    assert!(!agent.follow());
}

#[test]
fn tasks_for_the_planner_are_those_of_each_snapshot() {
    let (agent, mut random) = (Agent::new(), numbers(1));
    let mut snapshots = Vec::new();
    for _ in 0..300 {
        agent.change_at_random(&mut random);
        snapshots.push(agent.tables.snapshot());
        // Readers of earlier snapshots come between.
        let tables =
            snapshots.iter().nth_back(if random(5) == 0 { 3 } else { 0 }).unwrap_or(snapshots.first().unwrap());
        let data = ViewData::of(tables);

        let planned = data.view().tasks.services().flat_map(|id| data.view().tasks.of_service(id));
        let listed = tables.tasks().services().values().flat_map(|service| service.iter());
        assert!(planned.map(|task| (task.node, &task.id)).eq(listed.map(|task| (task.node, &task.name))));
    }
}
