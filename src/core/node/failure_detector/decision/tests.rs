//! The rules of `decide`, row by row.

use super::Step::{
    AskMore, AskOthers, AwaitProcess, BeginRound, ConfirmAgain, Defer, Down, StartOver, StayQuiet, Suspect,
    SuspectUnconfirmed, Wait,
};
use super::*;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// The times of a near member with the default profile.
const TIMES: Times = Times {
    first_ack: ms(17),
    late_ack: ms(0),
    far_ack: ms(0),
    process: ms(6_000),
    last_round: ms(3_290),
    silence: ms(3_500),
};

/// A probe that has just begun.
const NEW: Facts = Facts {
    standing: Standing::Ready,
    phase: Phase::Pinging,
    machine: Machine { tcp: Tcp::NotTried, last_tcp: Tcp::NotTried, icmp_refused: false },
    age: ms(0),
    silent: ms(0),
    unseen: ms(0),
    heard: None,
    has_late_ack: false,
    times: TIMES,
    failed_rounds: 0,
    extra_rounds: 0,
    is_reliable: true,
    spares_link: false,
    needs_connection: false,
};
const SUSPECT: Facts = Facts { standing: Standing::Suspect(0), ..NEW };

/// A round whose answers are due, and in which all probers have failed.
const FAILED: Results = Results {
    elapsed: ms(75),
    length: ms(100),
    since_request: ms(75),
    failed: 3,
    refused: 0,
    unresponsive: 0,
    quorum: Some(2),
    awaits_far_prober: false,
};

const fn at(age_ms: u64, facts: Facts) -> Facts {
    Facts { age: ms(age_ms), silent: ms(age_ms), ..facts }
}

const fn with(tcp: Tcp, phase: Phase<Results>, facts: Facts) -> Facts {
    Facts { phase, machine: Machine { tcp, ..facts.machine }, ..facts }
}

const fn silent(round: Results, facts: Facts) -> Facts {
    with(Tcp::Timeout, Phase::Round(round), facts)
}

const fn with_icmp(facts: Facts) -> Facts {
    Facts { machine: Machine { icmp_refused: true, ..facts.machine }, ..facts }
}

#[track_caller]
fn check(rows: &[(&str, Facts, Step)]) {
    for (name, facts, expected) in rows {
        assert_eq!(decide(facts, &Config::patient()), *expected, "{name}");
    }
}

#[test]
fn silent_machine_is_suspect_after_one_round_and_down_after_its_silence() {
    let old = Results { elapsed: ms(1_000), since_request: ms(1_000), ..FAILED };
    check(&[
        ("first ping", NEW, Wait(ms(17))),
        ("no ack", at(17, NEW), BeginRound),
        ("the round is not over", silent(Results { elapsed: ms(50), ..FAILED }, NEW), Wait(ms(25))),
        ("the own connection is open", with(Tcp::Pending, Phase::Round(FAILED), NEW), Wait(ms(75))),
        ("the round has failed", at(92, silent(FAILED, NEW)), Suspect),
        ("a suspect has time", at(1_092, silent(old, SUSPECT)), Wait(ms(2_198))),
        ("the reports are old", at(3_290, silent(old, SUSPECT)), BeginRound),
        ("the last round has failed", at(3_410, silent(FAILED, SUSPECT)), Wait(ms(90))),
        ("the silence is over", at(3_500, silent(FAILED, SUSPECT)), Down),
        (
            "an answer begins the silence again",
            Facts { silent: ms(290), ..at(3_500, silent(FAILED, SUSPECT)) },
            Wait(ms(3_000)),
        ),
    ]);
}

#[test]
fn without_a_time_of_silence_a_suspect_is_down_after_one_round() {
    let suspect = Facts { times: Times { last_round: ms(0), silence: ms(0), ..TIMES }, ..SUSPECT };
    check(&[("first ping", at(17, suspect), BeginRound), ("failed", at(212, silent(FAILED, suspect)), Down)]);
}

#[test]
fn machine_that_refuses_is_suspect_after_a_short_round_and_down_after_a_second_round() {
    let refused = |elapsed_ms, facts| {
        with(Tcp::Refused, Phase::Round(Results { elapsed: ms(elapsed_ms), refused: 2, ..FAILED }), facts)
    };
    let alone = |age_ms, facts| {
        at(age_ms, with(Tcp::Refused, Phase::Round(Results { elapsed: ms(150), failed: 0, ..FAILED }), facts))
    };
    check(&[
        ("ICMP", with_icmp(NEW), BeginRound),
        ("ICMP ends a quiet time", with_icmp(Facts { spares_link: true, ..SUSPECT }), BeginRound),
        ("a leave may be on its way", refused(1, NEW), Wait(ms(24))),
        ("first round", refused(25, NEW), Suspect),
        ("a restart may be quick", refused(25, SUSPECT), Wait(ms(75))),
        ("second round", refused(100, SUSPECT), Down),
        ("no prober confirms", alone(200, with_icmp(NEW)), AskOthers),
        ("no prober confirms for long", alone(3_000, with_icmp(NEW)), Suspect),
        ("the same without ICMP", alone(3_000, NEW), AskMore),
    ]);
}

#[test]
fn process_that_stands_still_gets_its_time() {
    let paused = |probers| Phase::Round(Results { unresponsive: probers, ..FAILED });
    check(&[
        ("this node has seen it", with(Tcp::Unresponsive, paused(0), NEW), AwaitProcess),
        ("two probers have seen it", with(Tcp::Timeout, paused(2), NEW), AwaitProcess),
        ("one prober may lie", with(Tcp::Timeout, paused(1), NEW), Suspect),
        ("this node has not looked", with(Tcp::NotTried, paused(1), NEW), BeginRound),
        ("it has ended since the reports", with(Tcp::Refused, paused(2), NEW), BeginRound),
        ("it still stands", at(1_000, with(Tcp::Unresponsive, Phase::Unresponsive, NEW)), Wait(ms(5_000))),
        ("it has ended", at(1_000, with(Tcp::Refused, Phase::Unresponsive, NEW)), BeginRound),
        ("its time is up", at(6_000, with(Tcp::Unresponsive, Phase::Unresponsive, NEW)), Suspect),
        ("a suspect's time is up", at(6_000, with(Tcp::Unresponsive, Phase::Unresponsive, SUSPECT)), BeginRound),
        ("the round after that", at(6_100, with(Tcp::Unresponsive, paused(2), SUSPECT)), Down),
    ]);
}

#[test]
fn node_without_enough_reports_suspects_no_member_unless_it_has_no_prober() {
    let few = Results { failed: 1, elapsed: ms(150), ..FAILED };
    let alone = Results { failed: 0, quorum: None, ..FAILED };
    check(&[
        ("reports may come", silent(Results { elapsed: ms(75), ..few }, NEW), Wait(ms(75))),
        ("too few reports", silent(few, NEW), AskOthers),
        ("reports may wait in a queue", at(3_000, silent(few, NEW)), AskMore),
        ("a cluster of two", at(100, silent(alone, NEW)), Wait(ms(2_900))),
        ("its time is up", at(3_000, silent(alone, NEW)), Suspect),
    ]);
}

#[test]
fn ready_target_without_a_sign_for_ten_seconds_is_suspect_and_not_down() {
    let few = Results { failed: 0, elapsed: ms(150), ..FAILED };
    let unseen = |unseen_ms, facts| Facts { unseen: ms(unseen_ms), ..at(60_000, facts) };
    check(&[
        ("it has given a sign", unseen(9_999, silent(few, NEW)), AskMore),
        ("no report comes", unseen(10_000, silent(few, NEW)), SuspectUnconfirmed),
        ("its machine refuses", unseen(10_000, with(Tcp::Refused, Phase::Round(few), NEW)), SuspectUnconfirmed),
        ("that is no proof", unseen(60_000, silent(few, SUSPECT)), AskMore),
        ("a restart", unseen(60_000, silent(few, Facts { standing: Standing::Restarting, ..NEW })), AskMore),
        ("this node is late", unseen(10_000, silent(few, Facts { is_reliable: false, ..NEW })), Defer),
    ]);
    let step = |unseen_ms| decide(&unseen(unseen_ms, silent(few, NEW)), &Config::wan());
    assert_eq!([step(19_999), step(20_000)], [AskMore, SuspectUnconfirmed], "twice the time of two nodes");
}

#[test]
fn suspicion_waits_for_a_second_at_most_while_datagrams_of_the_target_arrive() {
    let heard = |heard_ms, age_ms, facts| Facts { heard: Some(ms(heard_ms)), ..at(age_ms, silent(FAILED, facts)) };
    let queued = Facts { has_late_ack: true, ..NEW };
    let lan = Facts { times: Times { last_round: ms(0), silence: ms(0), ..TIMES }, ..NEW };
    check(&[
        ("it has just sent", heard(50, 92, NEW), Wait(ms(200))),
        ("it has stopped sending", heard(250, 292, NEW), Suspect),
        ("it goes on sending", heard(0, 900, NEW), Wait(ms(100))),
        ("it is deaf", heard(0, 1_000, NEW), Suspect),
        ("its last ack was late", at(92, silent(FAILED, queued)), Wait(ms(408))),
        ("this ack is later than a queue makes it", at(500, silent(FAILED, queued)), Suspect),
        ("its port is closed", with_icmp(heard(50, 92, NEW)), Suspect),
        ("it refuses", with(Tcp::Refused, Phase::Round(FAILED), heard(50, 92, NEW)), Suspect),
        ("the wait would delay its down", heard(50, 92, lan), Suspect),
        ("a suspect gets no more time", heard(0, 3_500, SUSPECT), Down),
    ]);
}

#[test]
fn target_that_may_still_answer_is_not_given_up() {
    let far = Results { awaits_far_prober: true, ..FAILED };
    let behind = Facts { extra_rounds: 1, ..silent(FAILED, NEW) };
    let unknown = Facts { times: Times { far_ack: ms(300), ..TIMES }, ..silent(FAILED, NEW) };
    check(&[
        ("other probers may have a path", behind, ConfirmAgain),
        ("they have none", Facts { failed_rounds: 1, ..behind }, Suspect),
        ("it may be far", at(92, unknown), Wait(ms(208))),
        ("a far prober may reach it", silent(far, NEW), WAIT),
        ("a far prober may reach a suspect", at(3_500, silent(far, SUSPECT)), WAIT),
    ]);
}

#[test]
fn probe_that_could_decide_nothing_stays_quiet() {
    let full = Facts { spares_link: true, ..NEW };
    check(&[
        ("another member has suspected it", at(290, SUSPECT), StayQuiet(ms(3_000))),
        (
            "its answers have been late",
            Facts { times: Times { late_ack: ms(225), ..TIMES }, ..NEW },
            StayQuiet(ms(225)),
        ),
        ("the own link is full", full, StayQuiet(ms(3_000))),
        ("it fills up during a round", at(100, silent(FAILED, full)), StayQuiet(ms(2_900))),
        ("it stays full", at(3_000, full), BeginRound),
        ("only a connection tells", at(17, Facts { needs_connection: true, ..full }), BeginRound),
        ("the process is away", at(17, Facts { standing: Standing::Restarting, ..full }), BeginRound),
    ]);
}

#[test]
fn node_that_was_late_judges_no_member_and_starts_over() {
    check(&[
        ("late", at(3_500, silent(FAILED, Facts { is_reliable: false, ..SUSPECT })), Defer),
        ("on time again", Facts { phase: Phase::Deferred, ..NEW }, StartOver),
    ]);
}
