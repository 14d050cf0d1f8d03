//! The time-outs of the failure detector: how long a round lasts, and when the next step of a probe is due. Pure functions.
//!
//! A *trip* is the time that a far member needs for an answer, in addition to the time of a near member. It is zero for a near
//! member.

use std::time::Duration;

use super::decision::{Stage, answers_due};
use crate::node::config::Config;

/// How much later than usual an answer of a far member may come: the way there and back can become 500 ms longer at once.
/// [`FIRST_PINGS`] are sent within the first 35 ms of this time.
const LATE_FAR: Duration = Duration::from_millis(535);
/// A far target gets so many pings before probers are asked. So one answer at least is not lost, although it may come late.
const FIRST_PINGS: u64 = 3;
/// UDP probes of the target in one round.
pub(super) const PINGS_PER_ROUND: u32 = 6;
/// The length of a round doubles so many times for a target that only other members have reached lately.
const RELAYED_DOUBLINGS: u32 = 1;
/// A round is stretched up to this many times while probers do not answer.
pub(super) const STRETCH_MAX: u32 = 8;
/// An unresponsive process is probed once in so many rounds. When it goes on, it answers all waiting probes.
const UNRESPONSIVE_TICK_ROUNDS: u32 = 4;
/// The random part of a deferral doubles up to so many times, from the length of a round.
const DEFERRAL_DOUBLINGS_MAX: u32 = 5;

/// What the length of a round depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub(super) stage: Stage,
    /// Rounds in which enough probers failed.
    pub(super) failed_rounds: u32,
    /// Consecutive rounds without enough answers.
    pub(super) rounds_without_quorum: u32,
    /// Since this node heard the target last, only other members have reached it.
    pub(super) is_relayed: bool,
    /// The trips of the target and of the probers that the round waits for.
    pub(super) trips: Duration,
}

/// How far a probe has come.
#[derive(Debug, Clone, Copy)]
pub(super) struct Progress {
    /// Steps in this round.
    pub(super) tick: u64,
    pub(super) has_probers: bool,
    /// Time since the probe began, since the round began, and since the target answered last.
    pub(super) age: Duration,
    pub(super) elapsed: Duration,
    pub(super) silent: Duration,
}

impl Pace {
    /// Whether the round lasts until an answer could have come through a far prober. That takes two trips, so only a target that is
    /// likely to need it gets the time: other members have reached it, or it was suspected wrongly and this is its second round.
    pub(super) fn awaits_detour(&self) -> bool {
        self.is_relayed || self.stage == Stage::Probing && self.failed_rounds == 1
    }

    /// Length of one round if all members are near.
    pub(super) fn near_round(&self, config: &Config) -> Duration {
        let length = match self.stage {
            Stage::Probing | Stage::Unresponsive => config.indirect_probe_timeout,
            Stage::Suspected => config.suspect_timeout,
        };
        // A long probe sends less.
        let slower = match self.failed_rounds {
            0..=2 => 0,
            3..=6 => 1,
            _ => 2,
        };
        // Answers through other members take longer, and there may be only one that can pass them on.
        let slower = slower.max(if self.is_relayed { RELAYED_DOUBLINGS } else { 0 });
        length.saturating_mul((1 << self.rounds_without_quorum.max(slower)).min(STRETCH_MAX))
    }

    /// Length of one round. If members are far, `answers_due` is later by their trips; answers through other members take two.
    pub(super) fn round(&self, config: &Config) -> Duration {
        self.near_round(config) + self.trips * if self.awaits_detour() { 8 } else { 4 } / 3
    }

    /// The least time that the first `count` rounds of a probe take if they fail.
    pub(super) fn rounds(&self, config: &Config, count: u32) -> Duration {
        (0..count).map(|failed_rounds| answers_due(Self { failed_rounds, ..*self }.round(config))).sum()
    }

    /// The age of a probe at which probers are asked: the target could have answered the first ping.
    pub(super) fn probers_due(&self, config: &Config) -> Duration {
        self.near_round(config) / PINGS_PER_ROUND + self.trips
    }

    /// Time until the next step. `late`: the [`late_answer`] of the target.
    pub(super) fn next_step(&self, config: &Config, progress: &Progress, late: Duration) -> Duration {
        let (length, near_tick) = (self.round(config), self.near_round(config) / PINGS_PER_ROUND);
        let mut decided = answers_due(length).saturating_sub(progress.elapsed);
        let tick = match self.stage {
            Stage::Unresponsive => config.indirect_probe_timeout.saturating_mul(UNRESPONSIVE_TICK_ROUNDS),
            Stage::Probing if !progress.has_probers => {
                let left = self.probers_due(config).saturating_sub(progress.age);
                if progress.tick + 1 < FIRST_PINGS { left.min(near_tick) } else { left }
            }
            // Several pings at once, so that one answer at least is not lost.
            Stage::Probing if progress.tick < u64::from(PINGS_PER_ROUND) => near_tick,
            Stage::Probing => length / PINGS_PER_ROUND,
            Stage::Suspected => {
                decided = decided.max(late.saturating_sub(progress.silent));
                length.max(late.min(config.probe_period * PINGS_PER_ROUND)) / PINGS_PER_ROUND
            }
        };
        // Between two pings that are far apart, a decision may be due.
        let tick = if late > Duration::ZERO && decided.as_micros() > 0 { tick.min(decided) } else { tick };
        tick.max(Duration::from_millis(1))
    }
}

/// How long a suspect has to be silent before it is declared down.
pub(super) fn late_answer(config: &Config, trip: Duration) -> Duration {
    if trip > Duration::ZERO { config.late_answer.max(LATE_FAR) + trip } else { config.late_answer }
}

/// The time in which a suspect that runs, and that any member reaches, has refuted the suspicion.
pub(super) fn refutation(config: &Config, trip: Duration) -> Duration {
    if trip > Duration::ZERO { config.suspect_timeout + LATE_FAR + trip } else { config.suspect_timeout }
}

/// The time for which a prober tries to reach a target. The way between both is not longer than the way through this node.
pub(super) fn window(near_round: Duration, target_trip: Duration, prober_trip: Duration) -> Duration {
    answers_due(near_round) + target_trip + prober_trip
}

/// How long a probe waits for the report of a far prober: for two requests, as one packet may be lost.
pub(super) fn detour(config: &Config, target_trip: Duration, prober_trip: Duration) -> Duration {
    2 * (window(config.indirect_probe_timeout, target_trip, prober_trip) + prober_trip)
}

/// Time for a TCP probe. Connection, handshake and request take three round trips. `rtt` is that of the last ack.
///
/// A round waits for the result, and one round trip shows whether a far machine accepts connections. The answer of a far process
/// gets time only if the caller needs it.
pub(super) fn connection(config: &Config, trip: Duration, rtt: Duration, needs_answer: bool) -> Duration {
    let near = answers_due(config.indirect_probe_timeout);
    if trip == Duration::ZERO {
        // The last ack may have taken far too long: this node was paused, and read it late.
        return near.max(rtt.saturating_mul(5).min(config.alone_timeout));
    }
    near + (trip * if needs_answer { 4 } else { 1 }).min(config.alone_timeout)
}

/// Time from a ping of a quiet probe to the next ping, after so many steps.
pub(super) fn quiet_pause(config: &Config, stage: Stage, tick: u64) -> Duration {
    let most = u64::from(STRETCH_MAX.ilog2());
    // The accuser pings a suspect, too.
    let doublings = if stage == Stage::Suspected { most } else { most.min(tick + 1) };
    config.indirect_probe_timeout.saturating_mul(1 << doublings)
}

/// The longest random delay of a probe that was deferred so many times before.
pub(super) fn deferral(config: &Config, deferrals: u32) -> Duration {
    config.indirect_probe_timeout.saturating_mul(1 << deferrals.min(DEFERRAL_DOUBLINGS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAN: Config = Config::lan();
    const NEAR: Pace = Pace {
        stage: Stage::Probing,
        failed_rounds: 0,
        rounds_without_quorum: 0,
        is_relayed: false,
        trips: Duration::ZERO,
    };
    const FAR: Pace = Pace { trips: ms(150), ..NEAR };

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn round_is_longer_for_far_members_relays_and_long_probes() {
        for (case, pace, expected_ms) in [
            ("near", NEAR, 100),
            ("suspected", Pace { stage: Stage::Suspected, ..NEAR }, 160),
            ("far: answers are due one trip later", FAR, 300),
            ("far, second round: two trips", Pace { failed_rounds: 1, ..FAR }, 500),
            ("far, third round", Pace { failed_rounds: 2, ..FAR }, 300),
            ("far and relayed", Pace { is_relayed: true, ..FAR }, 600),
            ("after three failed rounds", Pace { failed_rounds: 3, ..NEAR }, 200),
            ("after seven", Pace { failed_rounds: 7, ..NEAR }, 400),
            ("twice without a quorum", Pace { rounds_without_quorum: 2, ..NEAR }, 400),
            ("the longest", Pace { rounds_without_quorum: 5, ..NEAR }, 800),
        ] {
            assert_eq!(pace.round(&LAN), ms(expected_ms), "{case}");
        }
    }

    #[test]
    fn next_step_is_the_next_ping_or_the_decision() {
        let at = |tick, has_probers, time_ms| {
            let time = ms(time_ms);
            Progress { tick, has_probers, age: time, elapsed: time, silent: time }
        };
        let suspected = |pace| Pace { stage: Stage::Suspected, ..pace };
        for (case, pace, progress, expected_ms) in [
            ("near: probers after the first ping", NEAR, at(0, false, 0), 16),
            ("far: three pings at once", FAR, at(1, false, 16), 16),
            ("far: then probers, after the trip", FAR, at(2, false, 33), 133),
            ("overdue", FAR, at(2, false, 500), 1),
            ("six pings with the probers", FAR, at(5, true, 50), 16),
            ("then fewer", FAR, at(6, true, 66), 50),
            ("the decision comes before the next ping", FAR, at(8, true, 215), 10),
            ("near suspect", suspected(NEAR), at(0, true, 0), 26),
            ("far suspect: pings over the time for a late answer", suspected(FAR), at(0, true, 0), 114),
            ("far suspect: the end of that time", suspected(FAR), at(5, true, 665), 20),
            ("unresponsive", Pace { stage: Stage::Unresponsive, ..NEAR }, at(0, true, 0), 400),
        ] {
            let step = pace.next_step(&LAN, &progress, late_answer(&LAN, pace.trips));
            assert_eq!(step.as_millis(), expected_ms, "{case}");
        }
    }

    #[test]
    fn time_for_answers_follows_the_trip_and_the_profile() {
        let zero = Duration::ZERO;
        for (case, time, expected_ms) in [
            ("near suspect", late_answer(&LAN, zero), 0),
            ("far suspect", late_answer(&LAN, ms(100)), 635),
            ("near suspect, wan", late_answer(&Config::wan(), zero), 2_500),
            ("far suspect, wan", late_answer(&Config::wan(), ms(100)), 2_600),
            ("window of a far prober", window(ms(100), ms(100), ms(200)), 375),
            ("report of that prober", detour(&LAN, ms(100), ms(200)), 1_150),
            ("near connection", connection(&LAN, zero, ms(1), true), 75),
            ("near connection after a slow ack", connection(&LAN, zero, ms(40), false), 200),
            ("near connection after a pause", connection(&LAN, zero, ms(9_000), false), 3_000),
            ("far connection", connection(&LAN, ms(100), ms(80), false), 175),
            ("far connection with its answer", connection(&LAN, ms(100), ms(80), true), 475),
            ("first deferral", deferral(&LAN, 0), 100),
            ("longest deferral", deferral(&LAN, 40), 3_200),
        ] {
            assert_eq!(time, ms(expected_ms), "{case}");
        }
    }
}
