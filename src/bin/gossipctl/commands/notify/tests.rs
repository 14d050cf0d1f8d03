//! Stories for [`decide`]: three notifiers look once a second, and read each other's posts.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;

use super::decide::{Memory, Settings, decide};
use super::look::{Look, Standing};
use super::message::Message;
use super::post::{Peer, Post};
use crate::api::{Member, SHUTDOWN_KEY};
use crate::record::{Availability, NodeId, Status};

const SETTINGS: Settings = Settings { patience: Duration::from_secs(10), repeat: Duration::from_secs(4 * 3_600) };
const NODES: [&str; 4] = ["a", "b", "c", "d"];

fn id(node: &str) -> NodeId {
    NodeId::from_bytes([node.as_bytes()[0]; 16])
}

/// The states of things. `NAME@NODE` is a state that only this node sees.
type World = BTreeMap<String, String>;

/// - `a` to `d` are nodes: `ready`, `suspect`, `down`, `drained` (and down), `shutdown` (and down), `removed`.
/// - Names that begin with `s` are registered services on `d`: a state of the API, `gone`, or `none`.
/// - `shop` is a service of containers: `down`, `well`, `unknown`.
/// - `daemon` is `well`, `isolated`, `unsynced` or `away`. `finding` is a code, or `none`.
fn look(world: &World, node: &str) -> Look {
    let state = |name: &str| world.get(&format!("{name}@{node}")).or(world.get(name)).map_or("", String::as_str);
    let standing = match state("daemon") {
        "isolated" => Standing::Isolated,
        "unsynced" => Standing::NotSynced,
        "away" => Standing::Away("refused".to_owned()),
        _ => Standing::Well,
    };
    let mut look = Look {
        host: node.to_owned(),
        me: Some(id(node)),
        is_settled: standing == Standing::Well,
        standing,
        ..Look::default()
    };
    if state("daemon") == "away" {
        return look;
    }

    for name in NODES.into_iter().filter(|name| state(name) != "removed") {
        let mut member = Member { id: id(name), hostname: Some(name.to_owned()), ..crate::fake::member() };
        member.status = match state(name) {
            "" | "ready" => Status::Ready,
            "suspect" => Status::Suspect,
            _ => Status::Down,
        };
        member.availability = Some(if state(name) == "drained" { Availability::Drain } else { Availability::Active });
        member.metadata.extend((state(name) == "shutdown").then(|| (SHUTDOWN_KEY.to_owned(), "announced".to_owned())));
        look.members.insert(member.id, member);
    }
    if !["", "none"].contains(&state("finding")) {
        let finding = json!({ "code": state("finding"), "severity": "problem", "what": "", "remedy": "" });
        look.findings.push(serde_json::from_value(finding).unwrap());
    }

    let mut names: Vec<_> =
        world.keys().filter_map(|key| key.split('@').next()).filter(|name| name.starts_with('s')).collect();
    names.sort_unstable();
    names.dedup();
    let (mut rows, mut gone, mut registered) = (Vec::new(), Vec::new(), Vec::new());
    for name in names {
        let about = json!({
            "name": name, "state": state(name), "node": id("d"), "failed": [id("d")], "drained": [], "failing": 0,
            "serving": 0, "wanted": 1, "for_s": 0, "what": "", "remedy": "",
        });
        rows.extend((state(name) == "down").then(|| about.clone()));
        match state(name) {
            "gone" => gone.push(about),
            "" | "none" => {}
            _ => registered.extend((name != "shop").then_some(about)),
        }
    }
    let unknown = (state("shop") == "unknown").then_some("a worker");
    let report = json!({ "unknown": unknown, "as_wanted": 0, "exempt": 0, "not_judged": 0, "rows": rows, "gone": gone, "registered": registered });
    look.containers.push("shop".to_owned());
    look.services = serde_json::from_value(report).unwrap();
    look
}

struct Notifier {
    node: &'static str,
    started: u64,
    memory: Memory,
    post: Post,
}

fn started(node: &'static str, at: u64) -> Notifier {
    let post = Post { instance: at * 1_000 + u64::from(node.as_bytes()[0]), ..Post::default() };
    Notifier { node, started: at, memory: Memory::default(), post }
}

/// Each step of a story is `SECOND NAME=STATE…`. `notifier@NODE` is `absent`, `broken`, `hangs`, `runs` or `restarts`. A notifier ends with its
/// node, and starts with it. Returns `SECOND SENDER SUBJECT` for each message.
fn play(story: &str, seconds: u64) -> Vec<String> {
    let mut steps = story.split(", ").map(|step| step.split_once(' ').unwrap()).peekable();
    let mut world = World::new();
    let mut notifiers = ["a", "b", "c"].map(|node| started(node, 0));
    let mut sent = Vec::new();
    let mut looks = notifiers.each_ref().map(|notifier| look(&world, notifier.node));
    for second in 0..seconds {
        if let Some((_, changes)) = steps.next_if(|(at, _)| at.parse() == Ok(second)) {
            world.extend(
                changes
                    .split(' ')
                    .map(|change| change.split_once('=').unwrap())
                    .map(|(name, state)| (name.to_owned(), state.to_owned())),
            );
            looks = notifiers.each_ref().map(|notifier| look(&world, notifier.node));
        }
        for place in 0..notifiers.len() {
            let node = notifiers[place].node;
            let own_state = format!("notifier@{node}");
            if world.get(node).is_some_and(|state| state == "down") {
                world.insert(own_state, "restarts".to_owned());
                continue;
            }
            match world.get(&own_state).map(String::as_str) {
                Some("absent" | "hangs") => continue,
                Some("restarts") => {
                    let former = std::mem::replace(&mut notifiers[place], started(node, second));
                    notifiers[place].memory.inherit(&former.post);
                    world.remove(&own_state);
                }
                _ => {}
            }

            let look = &looks[place];
            let rank = |notifier: &Notifier| (notifier.post.is_failing, notifier.node);
            let is_there = |other: &&Notifier| {
                world.get(&format!("notifier@{}", other.node)).is_none_or(|state| state != "absent")
            };
            let peers = notifiers.iter().filter(|other| other.node != node).filter(is_there).map(|other| Peer {
                post: other.post.clone(),
                is_live: look.members.get(&id(other.node)).is_some_and(|member| member.status.is_up()),
                is_ahead: rank(other) < rank(&notifiers[place]),
            });
            let peers = Vec::from_iter(peers);
            let Notifier { started, memory, post, .. } = &mut notifiers[place];
            let now = Duration::from_secs(second - *started);
            if let Some(news) = decide(memory, SETTINGS, now, look, &peers) {
                let is_delivered = world.get(&own_state).is_none_or(|state| state != "broken");
                let subject = Message::of(&news, "", node).subject;
                sent.push(format!("{second} {node}{}", if is_delivered { &subject } else { " fails" }));
                memory.sent(now, &news, is_delivered, &peers);
            }
            *post = Post { instance: post.instance, ..memory.post() };
        }
    }
    assert_eq!(steps.next(), None);
    sent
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
        "90 shop@b=unknown shop@c=unknown, 100 shop=down, 200 shop=unknown, 300 shop=well",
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
        "1 notifier@b=absent notifier@c=absent, 100 shop=down, 200 notifier@a=restarts shop=unknown, 230 notifier@a=restarts, 400 shop=down, 500 shop=well",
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

#[test]
fn each_story_gives_its_messages() {
    let mut faults = Vec::new();
    for (shows, story, seconds, expected) in [ONE_INCIDENT, ONE_SENDER, UNKNOWN, RESTARTS].concat() {
        let sent = play(story, seconds);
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
