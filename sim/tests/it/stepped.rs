//! A run with pauses and further events ends as the run of its last file.

use gossip_sim::results::outcome::Outcome;
use gossip_sim::scenario::Scenario;
use gossip_sim::stepped::SteppedRun;
use gossip_sim::world::messages::Content;
use gossip_sim::{Plan, run_plan};
use gossipd::record::Status;
use rand::rngs::ChaCha12Rng;
use rand::{RngExt as _, SeedableRng as _};

const CLUSTER: &str = r#"
seconds = 20
recovery = { at_ms = 14_000 }
region = [{ name = "a", nodes = 3 }, { name = "b", nodes = 2 }]
"#;
const EVENTS: [&str; 6] = [
    "kind = 'crash'\nhosts = 'a-2'",
    "kind = 'pause'\nhosts = 'b-1'",
    "kind = 'cut'\nfrom = 'a'\nto = 'b'",
    "kind = 'loss'\nhosts = 'b'\nppm = 300_000",
    "kind = 'lies'\nhosts = 'a-3'\nevery_us = 70_000",
    "kind = 'set-spec'\nhosts = 'b-2'\navailability = 'drain'",
];

fn plan(text: &str, seed: u64) -> Plan {
    Scenario::parse(text).unwrap().plan("", seed).unwrap()
}

fn without_matrices(outcome: Outcome) -> Outcome {
    Outcome { matrices: Vec::new(), ..outcome }
}

#[test]
#[ignore = "long"]
fn run_with_random_pauses_and_events_has_the_outcome_of_its_last_plan() {
    for seed in 0..6 {
        let mut rng = ChaCha12Rng::seed_from_u64(seed);
        let (mut text, mut now_ms) = (CLUSTER.to_owned(), 5_000);
        let mut run = SteppedRun::new(plan(&text, seed));
        for event in EVENTS.iter().cycle().skip(rng.random_range(0..EVENTS.len())).take(4) {
            now_ms += rng.random_range(1..1_000);
            run.run_to(now_ms * 1_000);
            text += &format!("[[event]]\nat_ms = {}\n{event}\n", now_ms + 1);
            run.replace_plan(plan(&text, seed));
            assert_eq!(run.now_us(), now_ms * 1_000, "an event in the future needs no new start");
            if !event.contains("set-spec") && rng.random_bool(0.5) {
                let for_ms = rng.random_range(1..1_000);
                now_ms += for_ms;
                run.run_to(now_ms * 1_000);
                text += &format!("for_ms = {for_ms}\n");
                run.replace_plan(plan(&text, seed));
            }
        }
        while !run.has_ended() {
            run.run_to(run.now_us().max(now_ms * 1_000) + rng.random_range(1..20_000));
        }
        assert!(without_matrices(run.outcome()) == without_matrices(run_plan(&plan(&text, seed))), "{text}");
    }
}

#[test]
fn plan_with_another_past_begins_again() {
    let crash = format!("{CLUSTER}[[event]]\nat_ms = 6_000\n{}\n", EVENTS[0]);
    for other in [
        plan(CLUSTER, 1),
        plan(&crash, 2),
        plan(&crash.replace("a-2", "a-3"), 1),
        plan(&format!("{crash}for_ms = 1"), 1),
    ] {
        let mut run = SteppedRun::new(plan(&crash, 1));
        run.run_to(6_100_000);
        assert_eq!(run.active_faults().count(), 1);
        run.replace_plan(other);
        assert_eq!((run.now_us(), run.active_faults().count()), (0, 0));
    }
}

#[test]
#[ignore = "long"]
fn recorded_messages_tell_how_each_node_learned_of_a_crash_and_change_no_outcome() {
    let events = [EVENTS[0], EVENTS[4]].map(|event| format!("[[event]]\nat_ms = 6_000\n{event}\n")).concat();
    let plan = plan(&format!("{CLUSTER}{events}"), 1);
    let mut run = SteppedRun::new(plan.clone());
    assert_eq!(run.take_messages(), []);
    run.run_to(plan.span_us);
    let messages = run.take_messages();
    let down = Content::Learned { subject: 1, status: Status::Down };
    for host in [0, 2, 3, 4] {
        assert!(messages.iter().any(|message| message.to == host && message.content == down), "{host}");
    }
    assert!(messages.iter().any(|message| message.from != message.to && message.content == down));
    assert!(messages.iter().any(|message| message.from == 2 && matches!(message.content, Content::Lie { .. })));
    for wanted in [true, false] {
        assert!(
            messages
                .iter()
                .any(|message| matches!(message.content, Content::Datagram { is_news, .. } if is_news == wanted))
        );
    }
    assert!(run.outcome() == run_plan(&plan));
}
