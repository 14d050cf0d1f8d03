//! Stories for [`decide`]: three notifiers look once a second, and read each other's posts.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};

use super::decide::{Memory, Settings, decide};
use super::message::Message;
use super::post::{Peer, Post};
use super::snapshot::{Snapshot, Standing};
use crate::api::{FindingCode, ManagerStatus, Member, SHUTDOWN_KEY, STORAGE_KEY};
use crate::record::{Availability, NodeId, Role, Status};

const NODES: [&str; 4] = ["a", "b", "c", "d"];

fn id(node: &str) -> NodeId {
    NodeId::from_bytes([node.as_bytes()[0]; 16])
}

fn clock(second: u64) -> Duration {
    Duration::from_secs(1_000_000 + second)
}

/// The states of things, each with the second of its last change. `NAME@NODE` is a state that only this node sees.
type World = BTreeMap<String, (String, u64)>;

/// The world as a node sees it at a second.
///
/// - `a` to `d` are nodes: `ready`, `suspect`, `down`, `resting` (drained and up), `drained` (and down), `shutdown` (and down),
///   `drained-shutdown`, `full` (its disk), `removed`. `managers` has the letters of the managers; by default all nodes.
/// - Names that begin with `s` are registered services on `d`: a state of the API, `gone`, or `none`.
/// - `shop` is a service of containers: see [`Seen::container`]. `update` is the state of its update. `web` is another one, if it is named.
/// - `tag` is the state of `primary.s1`, whose endpoint is on `d`.
/// - `idle` has the letters of the nodes without services.
/// - `daemon` is `well`, `isolated`, `unsynced`, `left` or `away`.
/// - `finding` and `warning` are `none`, or codes with `+` between them. After `:` may follow the letters of its nodes, or
///   its parts with `/` between them: the code of a part or the name of its report, and after `.` its nodes.
/// - `warnings=on` is the option. With `words=SEED`, each text of the daemon consists of random words.
struct Seen<'a> {
    world: &'a World,
    node: &'a str,
    second: u64,
}

impl Seen<'_> {
    fn entry(&self, name: &str) -> (&str, u64) {
        let entry = self.world.get(&format!("{name}@{}", self.node)).or(self.world.get(name));
        entry.map_or(("", 0), |(state, since)| (state, *since))
    }

    fn state(&self, name: &str) -> &str {
        self.entry(name).0
    }

    fn age(&self, name: &str) -> u64 {
        self.second - self.entry(name).1
    }

    fn snapshot(&self) -> Snapshot {
        let standing = match self.state("daemon") {
            "isolated" => Standing::Isolated,
            "unsynced" => Standing::NotSynced,
            "left" => Standing::Left,
            "away" => Standing::Away("refused".to_owned()),
            _ => Standing::Well,
        };
        let mut snapshot = Snapshot {
            at: clock(self.second),
            wall: clock(self.second),
            notifier: "ops".to_owned(),
            host: self.node.to_owned(),
            me: Some(id(self.node)),
            standing,
            ..Snapshot::default()
        };
        if !snapshot.standing.is_in_cluster() {
            return snapshot;
        }

        for name in NODES.into_iter().filter(|name| self.state(name) != "removed") {
            snapshot.members.insert(id(name), self.member(name));
        }
        for (name, severity) in [("finding", "problem"), ("warning", "warning")] {
            for finding in self.state(name).split('+').filter(|finding| !["", "none"].contains(finding)) {
                snapshot.findings.push(serde_json::from_value(self.finding(finding, severity)).unwrap());
            }
        }
        snapshot.stored_services.push("shop".to_owned());
        snapshot.services = serde_json::from_value(self.services()).unwrap();
        snapshot
    }

    /// A text of the daemon. The words are those that a search in the text would take for a node, a cause or a separator.
    fn words(&self, salt: &str) -> String {
        const WORDS: [&str; 10] = [
            "a",
            "b",
            "c",
            "d",
            "shop",
            "this node",
            "no suitable node",
            ";",
            "the command of 'gossipctl notify ops' fails",
            "x",
        ];
        if self.state("words").is_empty() {
            return String::new();
        }
        let pick = |n: u64| {
            let hash =
                BuildHasherDefault::<DefaultHasher>::default().hash_one((self.state("words"), self.second, salt, n));
            WORDS[usize::try_from(hash % 10).unwrap()]
        };
        Vec::from_iter((0..8).map(pick)).join(" ")
    }

    fn finding(&self, text: &str, severity: &str) -> Value {
        let ids = |letters: &str| Vec::from_iter(letters.split_inclusive(|_| true).map(id));
        let (code, rest) = text.split_once(':').unwrap_or((text, ""));
        let mut finding =
            json!({ "code": code, "severity": severity, "what": self.words(code), "remedy": self.words("remedy") });
        if !rest.contains('/') {
            finding["nodes"] = json!(ids(rest));
            return finding;
        }

        let parts = rest.split_terminator('/').map(|part| part.split_once('.').unwrap_or((part, "")));
        finding["nodes"] = parts.clone().flat_map(|(_, nodes)| ids(nodes)).map(|node| json!(node)).collect();
        let part = |(name, nodes): (&str, &str)| {
            let own_code = if FindingCode::ALL.iter().any(|known| known.word() == name) { name } else { code };
            json!({ "code": own_code, "report": name, "what": self.words(name), "remedy": "", "nodes": ids(nodes), "services": [] })
        };
        finding["parts"] = parts.map(part).collect();
        finding
    }

    fn member(&self, name: &str) -> Member {
        let (state, since) = self.entry(name);
        let since = humantime::format_rfc3339(UNIX_EPOCH + clock(since)).to_string();
        let drain = json!({ "field": "availability", "by": id("a"), "at": since, "version": 1 });
        let is_manager = self.state("managers").is_empty() || self.state("managers").contains(name);
        let is_drained = state == "resting" || state.starts_with("drained");
        let mut member = Member {
            id: id(name),
            hostname: Some(name.to_owned()),
            since,
            status: match state {
                "" | "ready" | "resting" | "full" => Status::Ready,
                "suspect" => Status::Suspect,
                _ => Status::Down,
            },
            availability: Some(if is_drained { Availability::Drain } else { Availability::Active }),
            role: Some(if is_manager { Role::Manager } else { Role::Worker }),
            manager_status: is_manager.then_some(ManagerStatus::Reachable),
            spec: vec![serde_json::from_value(drain).unwrap()],
            ..crate::fake::member()
        };
        member.metadata.extend(state.ends_with("shutdown").then(|| (SHUTDOWN_KEY.to_owned(), "announced".to_owned())));
        member.metadata.extend((state == "full").then(|| (STORAGE_KEY.to_owned(), "failing".to_owned())));
        member
    }

    /// `shop` is `well`, `young` (up for less than a minute), `starting`, `down`, `short`, `failing` (short, and not stable), `looping`,
    /// `waiting` (for `d`), `waited` (and down), `crowded` (short, without a suitable node), `exempt`, `none`, or `unknown` (no agent).
    /// After a run that exited with status 0, it is `resting`, or `overdue` (down).
    fn container(&self, name: &str) -> Option<Value> {
        let word = self.state(name);
        let (state, serving, is_stable) = match word {
            "none" | "unknown" => return None,
            "" | "well" => ("as-wanted", 2, true),
            "young" => ("as-wanted", 2, false),
            "starting" | "waiting" => ("as-wanted", 0, false),
            "down" | "waited" => ("down", 0, false),
            "resting" => ("as-wanted", 0, true),
            "overdue" => ("down", 0, true),
            "short" | "crowded" => ("short", 1, true),
            "failing" | "looping" => ("short", 1, false),
            other => (other, 0, false),
        };
        let about = json!({ "nodes": [id("d")], "is_outage": true, "for_s": self.age(name), "what": self.words("about"), "remedy": "" });
        Some(json!({
            "name": name, "state": state, "serving": serving, "wanted": 2, "is_stable": is_stable,
            "crash_loop": (word == "looping").then_some(&about), "waiting": word.starts_with("wait").then_some(&about),
            "for_s": self.age(name), "what": self.words("shop"), "remedy": "",
            "cause": if word == "crowded" { "no-suitable-node" } else { "task-failed" },
        }))
    }

    fn services(&self) -> Value {
        let mut names: Vec<_> = self.world.keys().filter_map(|key| key.split('@').next()).collect();
        names.retain(|name| name.starts_with('s') && *name != "shop");
        names.sort_unstable();
        names.dedup();
        let about = |name: &str, subject: &str| {
            json!({
                "name": name, "state": self.state(subject), "node": id("d"), "failed": [id("d")], "drained": [], "failing": 0,
                "serving": 0, "wanted": 1, "for_s": self.age(subject), "what": self.words(name), "remedy": "",
            })
        };
        let with = |is_meant: fn(&str) -> bool| {
            Vec::from_iter(names.iter().filter(|name| is_meant(self.state(name))).map(|name| about(name, name)))
        };

        let shop = self.container("shop");
        let web = self.container("web").filter(|_| !self.state("web").is_empty());
        let mut rows = with(|state| state == "down");
        rows.extend(shop.iter().chain(&web).filter(|row| row["state"] == "down" || row["state"] == "short").cloned());
        rows.extend((shop.is_some() && !["", "none"].contains(&self.state("update"))).then(|| about("shop", "update")));
        let mut registered = with(|state| !["", "none", "gone"].contains(&state));
        if !self.state("tag").is_empty() {
            registered[0]["tags"] = json!([{ "name": "primary", "state": self.state("tag") }]);
        }
        if self.state("tag") == "down" && self.state("s1") != "down" {
            let mut row = about("s1", "tag");
            (row["tag"], row["nodes"]) = (json!("primary"), json!([id("d")]));
            rows.push(row);
        }
        let unknown = (self.state("shop") == "unknown").then_some("no agent");
        json!({
            "unknown": unknown, "as_wanted": 0, "exempt": 0, "not_judged": 0, "rows": rows, "gone": with(|state| state == "gone"),
            "registered": registered,
            "containers": unknown.is_none().then(|| Vec::from_iter(shop.into_iter().chain(web))),
            "serving_nodes": Vec::from_iter(NODES.into_iter().filter(|node| !self.state("idle").contains(node)).map(id)),
        })
    }
}

struct Notifier {
    node: &'static str,
    memory: Memory,
    post: Post,
    snapshot: Snapshot,
}

fn started(node: &'static str, second: u64) -> Notifier {
    let post = Post { instance: second * 1_000 + u64::from(node.as_bytes()[0]), ..Post::default() };
    Notifier { node, memory: Memory::new(clock(second)), post, snapshot: Snapshot::default() }
}

/// Each step of a story is `SECOND NAME=STATE…`. `notifier@NODE` is `absent`, `broken`, `hangs`, `runs` or `restarts`. A notifier ends with its
/// node, and starts with it. Returns `SECOND SENDER` for each run of a command, with the message if it was delivered.
fn messages(story: &str, seconds: u64) -> Vec<(String, Option<Message>)> {
    let mut steps = story.split(", ").map(|step| step.split_once(' ').unwrap()).peekable();
    let mut world = World::new();
    let mut notifiers = ["a", "b", "c"].map(|node| started(node, 0));
    let mut sent = Vec::new();
    let mut changed = 0;
    for second in 0..seconds {
        let step = steps.next_if(|(at, _)| at.parse() == Ok(second));
        for (name, state) in
            step.iter().flat_map(|(_, changes)| changes.split(' ')).map(|change| change.split_once('=').unwrap())
        {
            world.insert(name.to_owned(), (state.to_owned(), second));
        }
        changed = if step.is_some() { second } else { changed };
        // Hours without a change need no snapshot each second.
        if second > changed + 1_000 && second % 10 != 0 {
            continue;
        }

        for place in 0..notifiers.len() {
            let node = notifiers[place].node;
            let own_state = format!("notifier@{node}");
            let state_of =
                |world: &World, name: &str| world.get(name).map(|(state, _)| state.clone()).unwrap_or_default();
            if ["down", "shutdown"].contains(&state_of(&world, node).as_str()) {
                world.insert(own_state, ("restarts".to_owned(), second));
                continue;
            }
            match state_of(&world, &own_state).as_str() {
                "absent" | "hangs" => continue,
                "restarts" => {
                    let former = std::mem::replace(&mut notifiers[place], started(node, second));
                    notifiers[place].memory.inherit(former.post);
                    world.remove(&own_state);
                }
                _ => {}
            }

            let seen = Seen { world: &world, node, second };
            let mut snapshot = if step.is_some() || second == 0 {
                seen.snapshot()
            } else {
                std::mem::take(&mut notifiers[place].snapshot)
            };
            if snapshot.standing == Standing::Well {
                snapshot.well_for = Duration::from_secs(seen.age("daemon"));
            }
            let rank = |notifier: &Notifier| (notifier.post.is_failing, notifier.node);
            let is_peer = |other: &&Notifier| {
                other.node != node && state_of(&world, &format!("notifier@{}", other.node)) != "absent"
            };
            let peers = notifiers.iter().filter(is_peer).map(|other| Peer {
                post: other.post.clone(),
                is_live: snapshot.members.get(&id(other.node)).is_some_and(|member| member.status.is_up()),
                is_ahead: rank(other) < rank(&notifiers[place]),
            });
            let peers = Vec::from_iter(peers);

            let (patience, repeat) = (Duration::from_secs(10), Duration::from_secs(4 * 3_600));
            let settings = Settings { patience, repeat, wants_warnings: seen.state("warnings") == "on", speedup: 1 };
            let Notifier { memory, post, .. } = &mut notifiers[place];
            if let Some(news) = decide(memory, settings, clock(second), &snapshot, &peers) {
                let is_delivered = seen.state("notifier") != "broken";
                sent.push((format!("{second} {node}"), is_delivered.then(|| Message::of(&news, "", node))));
                memory.sent(clock(second), &news, is_delivered, &peers);
            }
            *post = Post { instance: post.instance, is_manager: snapshot.is_manager(), ..memory.post() };
            notifiers[place].snapshot = snapshot;
        }
    }
    assert_eq!(steps.next(), None);
    sent
}

/// `SECOND SENDER: SUBJECT` for each message.
fn play(story: &str, seconds: u64) -> Vec<String> {
    let line =
        |(run, message): (String, Option<Message>)| run + message.as_ref().map_or(" fails", |message| &message.subject);
    messages(story, seconds).into_iter().map(line).collect()
}

/// What a story shows, the story, its seconds, and its messages.
type Row = (&'static str, &'static str, u64, &'static [&'static str]);

const ONE_INCIDENT: &[Row] = &[
    (
        "a node and its services fail in one message, and return in another",
        "100 d=down s1=down s2=down s3=down s4=down, 200 d=ready s1=ready s2=starting s3=starting s4=ready, 215 s2=ready, 230 s3=ready",
        400,
        &["110 a: node d is down; 4 services are down", "240 a: node d is back; 4 services are up again"],
    ),
    (
        "changes that follow each other closely",
        "100 s1=down, 104 s2=gone",
        200,
        &["114 a: service s1 is down; service s2 is gone"],
    ),
    ("a short failure", "100 d=down s1=down, 108 d=ready s1=ready", 200, &[]),
    ("a suspicion", "100 d=suspect s1=suspect", 200, &[]),
    ("a drained node that is down", "100 s1=drained, 110 d=drained", 200, &[]),
    (
        "a restart of each daemon",
        "100 daemon@a=away, 108 daemon@a=unsynced, 112 daemon@a=well daemon@b=away, 120 daemon@b=well",
        200,
        &[],
    ),
    ("a reboot", "100 d=shutdown s1=down shop=down, 250 d=ready s1=gone, 380 s1=ready shop=well", 600, &[]),
    ("a shutdown without a return", "100 d=shutdown s1=down", 600, &["410 a: node d is down; service s1 is down"]),
    (
        "a power cut after a reboot",
        "100 d=shutdown, 130 d=ready, 160 d=down s1=down",
        600,
        &["170 a: node d is down; service s1 is down"],
    ),
    (
        "a crash loop",
        "100 s1=gone, 104 s1=ready, 105 s1=gone, 109 s1=starting, 110 s1=gone, 114 s1=ready, 115 s1=gone",
        200,
        &["112 a: service s1 is gone"],
    ),
    (
        "an open trouble repeats, and gone is told once",
        "100 s1=down s2=gone, 20000 s2=none",
        30_000,
        &[
            "110 a: service s1 is down; service s2 is gone",
            "14510 a: still wrong: service s1 is down",
            "28910 a: still wrong: service s1 is down",
        ],
    ),
    (
        "a node returns without its service",
        "100 d=down s1=down, 200 d=ready s1=gone",
        300,
        &["110 a: node d is down; service s1 is down", "210 a: service s1 is gone; node d is back"],
    ),
    (
        "an end says how the trouble has ended",
        "100 d=down s1=down s2=down, 200 d=removed s1=none s2=disabled",
        300,
        &[
            "110 a: node d is down; services s1, s2 are down",
            "210 a: node d is no longer listed; service s1 is no longer registered; service s2 is disabled now",
        ],
    ),
];

const ONE_SENDER: &[Row] = &[
    (
        "the sender loses power, and the notifier that has told it tells its return",
        "100 a=down, 200 a=ready, 300 s1=down",
        400,
        &["110 b: node a is down", "210 b: node a is back", "310 a: service s1 is down"],
    ),
    ("the sender dies before its turn", "100 s1=gone, 105 a=down", 200, &["115 b: node a is down; service s1 is gone"]),
    (
        "a notifier that hangs hides no later outage",
        "100 s1=down, 150 notifier@a=hangs, 200 s1=ready, 300 s1=down",
        400,
        &["110 a: service s1 is down", "218 b: service s1 is up again", "318 b: service s1 is down"],
    ),
    (
        "a broken command is repeated with growing pauses",
        "90 notifier@a=broken, 100 s1=down, 150 notifier@a=runs",
        300,
        &[
            "110 a fails",
            "110 b: service s1 is down",
            "112 a fails",
            "116 a fails",
            "124 a fails",
            "140 a fails",
            "172 a: a can send again",
        ],
    ),
    (
        "an outage that no command could tell is told afterwards",
        "90 notifier@a=broken notifier@b=hangs notifier@c=hangs, 100 s1=down, 115 s1=ready, 120 notifier@a=runs",
        300,
        &["110 a fails", "125 a: service s1 is up again"],
    ),
    (
        "restarted notifiers tell nothing again",
        "100 s1=down s2=gone, 200 notifier@a=restarts s1@a=starting, 210 notifier@b=restarts, 220 notifier@c=restarts, 260 s1@a=down",
        400,
        &["110 a: service s1 is down; service s2 is gone"],
    ),
    (
        "only the last notifier sees the trouble",
        "100 s1@c=down, 200 s1@c=ready",
        300,
        &["126 c: service s1 is down", "210 c: service s1 is up again"],
    ),
    (
        "each side of a partition",
        "100 c@a=down c@b=down a@c=down b@c=down, 200 c@a=ready c@b=ready a@c=ready b@c=ready",
        300,
        &["110 a: node c is down", "110 c: nodes a, b are down", "210 a: node c is back", "210 c: nodes a, b are back"],
    ),
];

const UNKNOWN: &[Row] = &[
    (
        "a daemon that is away ends no trouble",
        "90 notifier@b=hangs notifier@c=hangs, 100 d=down s1=down, 200 daemon=away, 300 daemon=unsynced, 310 daemon=well",
        400,
        &[
            "110 a: node d is down; service s1 is down",
            "215 a: gossipd on a does not answer",
            "320 a: gossipd on a works again",
        ],
    ),
    (
        "a node that has not synced lists all others as down",
        "100 daemon@c=unsynced a@c=down b@c=down",
        200,
        &["115 c: gossipd on c has not synced"],
    ),
    (
        "an isolated node tells what it has seen",
        "100 daemon@c=isolated, 102 d@c=down",
        200,
        &["115 c: gossipd on c is isolated; node d is down"],
    ),
    (
        "an agent that cannot judge ends no trouble",
        "90 shop@b=unknown shop@c=unknown, 100 shop=down, 250 shop=unknown, 300 shop=well",
        400,
        &["110 a: service shop is down", "310 a: service shop is no longer down"],
    ),
    (
        "a service that starts has not returned",
        "100 s1=down, 200 s1=starting, 260 s1=down",
        400,
        &["110 a: service s1 is down"],
    ),
    (
        "each notifier tells the problems of its node",
        "100 finding@b=storage finding@c=storage, 200 finding@c=none",
        300,
        &[
            "110 b: problem storage is found on b",
            "110 c: problem storage is found on c",
            "210 c: problem storage has ended on c",
        ],
    ),
    (
        "one notifier tells a problem of the cluster",
        "100 finding=manager-locked",
        200,
        &["110 a: problem manager-locked is found on a"],
    ),
    ("a manager that is down is one incident", "100 a=down finding=managers-down", 200, &["110 b: node a is down"]),
];

const RESTARTS: &[Row] = &[
    (
        "a lone notifier restarts twice, while the agent needs minutes to judge again",
        "1 notifier@b=absent notifier@c=absent, 100 shop=down, 200 notifier@a=restarts shop=unknown, 230 notifier@a=restarts, 240 shop=starting, 400 shop=down, 500 shop=well",
        600,
        &["110 a: service shop is down", "510 a: service shop is no longer down"],
    ),
    (
        "troubles end before the restarted notifier has seen them",
        "1 notifier@b=absent notifier@c=absent, 100 d=down s1=down s2=gone shop=down, 200 notifier@a=restarts daemon=unsynced, 205 daemon=well d=ready s1=ready s2=ready shop=well",
        300,
        &[
            "110 a: node d is down; services s1, shop are down; service s2 is gone",
            "215 a: node d is back; services s1, s2 are up again; service shop is no longer down",
        ],
    ),
    (
        "the notifier of an isolated node restarts",
        "1 notifier@b=absent notifier@c=absent, 100 d=down, 200 daemon=isolated notifier@a=restarts, 212 daemon=well, 300 d=ready",
        400,
        &["110 a: node d is down", "310 a: node d is back"],
    ),
    (
        "all notifiers restart at once, and one of them resolves the alert",
        "100 s1=down, 200 notifier@a=restarts notifier@b=restarts notifier@c=restarts s1=starting, 220 s1=ready",
        400,
        &["110 a: service s1 is down", "230 a: service s1 is up again"],
    ),
    (
        "a restart repairs the agent, beside a worker that has sent a message and never saw that alert",
        "0 managers=a notifier@c=absent shop@b=unknown, 10 finding@b=storage, 100 shop=unknown, 300 notifier@a=restarts shop=well",
        400,
        &[
            "20 b: problem storage is found on b",
            "160 a: manager a cannot check the Docker services",
            "310 a: manager a can check the Docker services again",
        ],
    ),
    (
        "another notifier has resolved the alert while the sender was off",
        "100 s1=down, 150 a=down, 200 s1=ready, 300 a=ready, 400 s1=down",
        500,
        &[
            "110 a: service s1 is down",
            "160 b: node a is down",
            "210 b: service s1 is up again",
            "310 b: node a is back",
            "410 a: service s1 is down",
        ],
    ),
];

const OUTAGES: &[Row] = &[
    (
        "the agent of the only manager stops",
        "1 managers=a shop@b=unknown shop@c=unknown, 100 shop=unknown, 300 shop=well",
        400,
        &["160 a: manager a cannot check the Docker services", "310 a: manager a can check the Docker services again"],
    ),
    ("another notifier still checks the services", "100 shop@a=unknown", 1_000, &[]),
    ("all agents stop", "100 shop=unknown", 400, &["161 a: manager a cannot check the Docker services"]),
    ("the managers have had no agent from the start", "0 shop=unknown", 1_000, &[]),
    (
        "the manager is locked",
        "100 shop=unknown finding=manager-locked:abc",
        400,
        &["110 a: problem manager-locked is found on a"],
    ),
    (
        "the manager is isolated",
        "1 managers=a, 100 shop=unknown daemon@a=isolated",
        400,
        &["115 a: gossipd on a is isolated"],
    ),
    ("the manager reboots", "1 managers=a, 100 a=shutdown shop=unknown, 130 a=ready, 220 shop=well", 600, &[]),
    (
        "its engine does not start after the reboot",
        "1 managers=a, 100 a=shutdown shop=unknown, 130 a=ready",
        600,
        &["250 a: manager a cannot check the Docker services"],
    ),
    (
        "the only manager dies while it is drained",
        "1 managers=d, 100 d=drained finding=managers-down, 200 d=resting finding=none",
        300,
        &["110 a: problem managers-down is found on a", "210 a: problem managers-down has ended on a"],
    ),
    (
        "a drained manager has its five minutes",
        "1 managers=d, 100 d=drained-shutdown finding=managers-down",
        600,
        &["410 a: problem managers-down is found on a"],
    ),
    (
        "the drained manager dies long after the other manager",
        "1 managers=ad, 100 a=down, 200 d=drained finding=managers-down",
        300,
        &["110 b: node a is down", "210 b: problem managers-down is found on b"],
    ),
    (
        "a dead node stays suspect, and goes down later",
        "100 d=suspect, 110 warning@a=members-suspect:d, 200 d=down warning@a=none, 300 d=ready",
        400,
        &["120 a: node d is down", "310 a: node d is back"],
    ),
    (
        "a crash loop is one outage until a task stays up",
        "100 shop=looping, 200 shop=down, 220 shop=failing, 300 shop=young, 400 shop=well",
        500,
        &["110 a: service shop is crashing again and again", "410 a: service shop is no longer down"],
    ),
    (
        "a task that runs between two crashes resolves nothing",
        "100 shop=down, 200 shop=failing, 300 shop=looping, 400 shop=none",
        500,
        &["110 a: service shop is down", "410 a: service shop is removed"],
    ),
    (
        "a service that waits for a dead node fails and returns with it",
        "100 d=down, 102 shop=waiting, 162 shop=waited, 300 d=ready shop=down, 325 shop=young",
        500,
        &["112 a: node d is down; service shop is down", "335 a: node d is back; service shop is no longer down"],
    ),
    (
        "it waits for a drained node for less than a minute",
        "100 d=drained shop=waiting, 150 d=ready shop=well",
        300,
        &[],
    ),
    (
        "a tag is down beside its service, also across a restart of the notifier",
        "1 s1=degraded tag=ready notifier@b=absent notifier@c=absent, 100 tag=down, 150 notifier@a=restarts tag=starting, 200 tag=ready",
        300,
        &["110 a: service primary.s1 is down", "210 a: service primary.s1 is up again"],
    ),
    (
        "the node of a tag reboots",
        "1 s1=ready tag=ready, 100 d=shutdown s1=degraded tag=down, 130 d=ready, 200 tag=ready",
        600,
        &[],
    ),
    (
        "a node that has left says so once",
        "90 finding@c=storage, 200 daemon@c=left",
        15_000,
        &["100 c: problem storage is found on c", "215 c: gossipd on c has left the cluster"],
    ),
];

const REBOOTS: &[Row] = &[
    (
        "a registered service fails after it was up again",
        "100 d=shutdown s1=down, 130 d=ready s1=ready, 150 s1=down",
        600,
        &["160 a: service s1 is down"],
    ),
    (
        "it returns with its stored state, and starts slowly",
        "100 d=shutdown s1=down, 130 d=ready s1=ready, 134 s1=down, 390 s1=ready",
        600,
        &[],
    ),
    (
        "its node returns late, and it still gets a minute",
        "100 d=shutdown s1=down, 390 d=ready, 445 s1=ready",
        600,
        &[],
    ),
    ("it does not return", "100 d=shutdown s1=down, 130 d=ready", 600, &["410 a: service s1 is down"]),
    (
        "a service of containers fails after the node is back",
        "100 d=shutdown, 110 d=ready, 120 shop=starting, 180 shop=down",
        600,
        &["190 a: service shop is down"],
    ),
    (
        "a web server fails its check after the node is back, while its database still starts",
        "1 web=well, 100 d=shutdown, 102 shop=starting, 115 d=ready, 145 web=starting, 162 shop=down, 205 web=down, 220 shop=young, 240 web=well",
        600,
        &[],
    ),
    (
        "the same with a registered database",
        "1 s1=ready, 100 d=shutdown s1=down, 115 d=ready s1=starting, 145 shop=starting, 205 shop=down, 220 s1=ready, 240 shop=well",
        600,
        &[],
    ),
    (
        "neither of them returns",
        "1 web=well, 100 d=shutdown, 102 shop=starting, 115 d=ready, 145 web=starting, 162 shop=down, 205 web=down",
        600,
        &["410 a: services shop, web are down"],
    ),
    (
        "the web server fails after the database is back",
        "1 web=well, 100 d=shutdown, 102 shop=starting, 115 d=ready, 130 shop=young, 145 web=starting, 205 web=down",
        600,
        &["215 a: service web is down"],
    ),
    (
        "a node without tasks silences no service",
        "0 idle=d, 100 d=shutdown, 105 shop=starting, 130 d=ready, 165 shop=down",
        600,
        &["175 a: service shop is down"],
    ),
    (
        "it has failed before the shutdown",
        "70 shop=starting, 100 d=shutdown, 130 shop=down, 200 d=ready",
        600,
        &["140 a: service shop is down"],
    ),
    (
        "it is created during the reboot",
        "1 shop=none, 100 d=shutdown, 105 shop=starting, 110 d=ready, 165 shop=down",
        600,
        &["175 a: service shop is down"],
    ),
    (
        "it fails while the node is away",
        "100 d=shutdown, 105 shop=starting, 130 d=ready, 165 shop=down, 390 shop=well",
        600,
        &[],
    ),
    (
        "it fails again after it was up again",
        "100 d=shutdown shop=waiting, 130 d=ready shop=starting, 150 shop=young, 160 shop=starting, 220 shop=down",
        600,
        &["230 a: service shop is down"],
    ),
    (
        "its last run exited with status 0, and the next run waits for the node",
        "50 shop=resting, 100 d=shutdown, 170 shop=overdue, 200 d=ready, 240 shop=resting",
        600,
        &[],
    ),
    (
        "its next run does not come",
        "50 shop=resting, 100 d=shutdown, 170 shop=overdue, 200 d=ready",
        600,
        &["410 a: service shop is down"],
    ),
    (
        "it serves for some seconds after each start until its database is back",
        "100 d=shutdown, 105 shop=starting, 120 shop=young, 125 shop=starting, 140 shop=young, 145 shop=looping, 160 d=ready, 250 shop=well",
        600,
        &[],
    ),
    (
        "its crash loop outlasts the time for a reboot",
        "100 d=shutdown, 105 shop=starting, 120 shop=young, 145 shop=looping, 160 d=ready",
        600,
        &["410 a: service shop is crashing again and again"],
    ),
    (
        "a crash loop begins after it has stayed up again",
        "100 d=shutdown, 105 shop=starting, 120 d=ready shop=young, 170 shop=well, 230 shop=looping",
        600,
        &["240 a: service shop is crashing again and again"],
    ),
    (
        "the notifier of a rebooted manager learns of the shutdown",
        "100 a=shutdown shop=starting, 130 a=ready, 190 shop=down, 390 shop=well",
        600,
        &[],
    ),
];

const WARNINGS: &[Row] = &[
    ("none without the option", "100 shop=short update=paused d=full s1=degraded warning=cert-expiring", 2_000, &[]),
    (
        "each is sent once after its delay, and resolved once",
        "1 warnings=on, 100 shop=short update=paused d=full warning@b=cert-expiring, 1500 update=rolled-back, 20000 shop=well update=none, 20100 d=ready, 20200 warning@b=none",
        21_000,
        &[
            "110 a: warning: node d cannot write to its disk",
            "160 a: warning: service shop has a failed update",
            "400 a: warning: service shop is short of replicas",
            "1000 b: warning: finding cert-expiring is reported on b",
            "20010 a: service shop has no failed update any more; service shop has all replicas again",
            "20110 a: node d can write to its disk again",
            "20210 b: finding cert-expiring has ended on b",
        ],
    ),
    (
        "a warning hides no outage",
        "1 warnings=on, 100 shop=short s1=degraded, 500 shop=down s1=down, 600 shop=well s1=ready",
        700,
        &[
            "400 a: warning: services s1, shop are short of replicas",
            "510 a: services s1, shop are down",
            "610 a: service s1 is up again; service shop is no longer down; services s1, shop have all replicas again",
        ],
    ),
    (
        "one notifier sends a warning of the cluster, also if the first lacks the option",
        "1 warnings=on warnings@a=off, 100 warning=specs-full",
        1_200,
        &["1008 b: warning: finding specs-full is reported on b"],
    ),
    (
        "a manager without an agent beside another one",
        "1 warnings=on, 100 shop@b=unknown",
        1_000,
        &["400 b: warning: manager b cannot check the Docker services"],
    ),
    (
        "the other manager loses its agent, too",
        "1 warnings=on managers=ab shop@c=unknown, 100 shop@a=unknown, 500 shop@b=unknown, 700 shop@a=well shop@b=well",
        800,
        &[
            "400 a: warning: manager a cannot check the Docker services",
            "561 a: manager a cannot check the Docker services",
            "710 a: manager a can check the Docker services again",
        ],
    ),
    (
        "a node that is down has no warnings beside its alert",
        "1 warnings=on, 100 d=down shop=crowded s1=degraded warning=members-down:d+volume-trouble:volumes-1.d/",
        2_000,
        &["110 a: node d is down"],
    ),
    ("a drain takes the room of a replica", "1 warnings=on, 100 d=resting, 110 shop=crowded", 2_000, &[]),
    (
        "a node that is drained for good hides no warning",
        "1 warnings=on d=resting, 1000 shop=crowded",
        2_000,
        &["1300 a: warning: service shop is short of replicas"],
    ),
    (
        "a drain explains a task that waits, but not a manager that lacks data",
        "1 warnings=on d=resting, 100 warning=volume-trouble:volumes-1.d/+data-at-risk:others.d/",
        2_000,
        &["1000 a: warning: finding data-at-risk is reported on a"],
    ),
    (
        "a report of the agent is not sent twice, and a report of another program is sent",
        "1 warnings=on, 100 warning@a=tasks-failing+program-report:tasks-failing/notify-ops/, 1100 warning@a=tasks-failing+program-report:tasks-failing/render/",
        2_100,
        &[
            "1000 a: warning: finding tasks-failing is reported on a",
            "2000 a: warning: finding program-report is reported on a",
        ],
    ),
    (
        "a drain does not explain a second task that waits for another node",
        "1 warnings=on d=resting, 100 warning=volume-trouble:volumes-1.d/volumes-2.c/",
        1_100,
        &["1000 a: warning: finding volume-trouble is reported on a"],
    ),
    (
        "a drained node hides no warning that does not concern it, whatever its name is",
        "1 warnings=on d=resting, 200 shop=short warning=service-trouble:conflicts-1/",
        1_200,
        &[
            "500 a: warning: service shop is short of replicas",
            "1100 a: warning: finding service-trouble is reported on a",
        ],
    ),
    (
        "an upgrade neither resolves nor repeats a warning",
        "1 warnings=on notifier@b=absent notifier@c=absent, 100 shop=short warning=cert-expiring, 1100 daemon=well notifier@a=restarts shop=unknown warning=none, 1110 shop=starting, 1170 shop=short warning=cert-expiring",
        2_500,
        &[
            "400 a: warning: service shop is short of replicas",
            "1000 a: warning: finding cert-expiring is reported on a",
        ],
    ),
];

#[test]
fn duration_is_that_of_the_outage_and_not_of_the_notifier() {
    let lone = "0 notifier@b=absent notifier@c=absent";
    for (story, line) in [
        ("1 notifier@a=hangs, 100 d=down, 700 notifier@a=restarts, 1300 d=ready", "node d is back, after 20 min"),
        ("100 shop=down, 700 notifier@a=restarts shop=down, 1300 shop=well", "shop is no longer down, after 20 min"),
        ("100 finding=storage, 700 notifier@a=restarts, 1300 finding=none", "storage has ended on a, after 20 min"),
        (
            "1 notifier@a=hangs, 100 finding=storage, 700 notifier@a=restarts, 1300 finding=none",
            "after at least 10 min",
        ),
    ] {
        let (_, message) = messages(&format!("{lone}, {story}"), 1_400).pop().unwrap();
        let text = message.unwrap().text;
        assert!(text.contains(line), "{story}: {text}");
    }
}

#[test]
fn each_story_gives_its_messages() {
    assert_stories("");
}

#[test]
fn each_story_gives_the_same_messages_with_random_words_in_all_texts() {
    for seed in ["1", "2"] {
        assert_stories(seed);
    }
}

fn assert_stories(words: &str) {
    let mut faults = Vec::new();
    for (shows, story, seconds, expected) in
        [ONE_INCIDENT, ONE_SENDER, UNKNOWN, RESTARTS, OUTAGES, REBOOTS, WARNINGS].concat()
    {
        let story = match story.strip_prefix("0 ") {
            Some(rest) => format!("0 words={words} {rest}"),
            None => format!("0 words={words}, {story}"),
        };
        let sent = play(&story, seconds);
        if sent != expected {
            faults.push(format!("{shows}: {sent:#?}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn two_hours_of_flapping_give_a_few_messages_and_the_last_one_is_true() {
    for (half_period, states) in
        [(3, ["down", "ready"]), (15, ["down", "ready"]), (70, ["down", "gone"]), (400, ["gone", "ready"])]
    {
        let steps = (1..7_200 / half_period).map(|n| format!("{} s1={}", n * half_period, states[n % 2]));
        let sent = play(&(Vec::from_iter(steps).join(", ") + ", 7300 s1=ready"), 9_500);
        assert!((2..=9).contains(&sent.len()) && sent.last().unwrap().contains("up again"), "{half_period}: {sent:#?}");
    }
}
