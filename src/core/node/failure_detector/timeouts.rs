//! The times of the failure detector: how long a round lasts, how long a target may be silent, and how often it is pinged. Pure functions.
//!
//! A *trip* is the time that a far member needs for an answer, in addition to the time of a near member. It is zero for a near
//! member.

use std::time::Duration;

use crate::node::config::Config;

/// How much later than usual an answer of a far member may come: the way there and back can become 500 ms longer at once.
/// [`FIRST_PINGS`] are sent within the first 35 ms of this time.
const LATE_FAR: Duration = Duration::from_millis(535);
/// A far target gets so many pings before probers are asked. So one answer at least is not lost, although it may come late.
pub(super) const FIRST_PINGS: u32 = 3;
/// Pings of the target in one round.
pub(super) const PINGS_PER_ROUND: u32 = 6;
/// A round, and the pause between two pings of a quiet probe, grow up to so many times the length of the first round.
pub(super) const STRETCH_MAX: u32 = 8;
/// An unresponsive process is pinged once in so many rounds. When it goes on, it answers all waiting pings.
pub(super) const UNRESPONSIVE_ROUNDS: u32 = 4;
/// The random part of a deferral doubles up to so many times, from the length of a round.
const DEFERRAL_DOUBLINGS_MAX: u32 = 5;

/// What the length of a round depends on.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pace {
    pub(super) is_suspect: bool,
    /// Rounds in which enough probers failed.
    pub(super) failed_rounds: u32,
    /// Rounds in a row without enough answers.
    pub(super) rounds_without_quorum: u32,
    /// The trips of the target and of the probers that the round waits for.
    pub(super) trips: Duration,
}

impl Pace {
    /// Length of one round if all members are near. A long probe sends less.
    pub(super) fn near_round(&self, config: &Config) -> Duration {
        let length = if self.is_suspect { config.suspect_timeout } else { config.indirect_probe_timeout };
        let doublings = match self.failed_rounds {
            0..=2 => 0,
            3..=6 => 1,
            _ => 2,
        };
        stretched(length, self.rounds_without_quorum.max(doublings))
    }

    /// Length of one round. If members are far, [`answers_due`] is later by their trips.
    pub(super) fn round(&self, config: &Config) -> Duration {
        self.near_round(config) + self.trips * 4 / 3
    }

    /// Time between two pings of a round, after so many steps. `silence`: how long the target may be silent as a suspect.
    pub(super) fn ping_pause(&self, config: &Config, steps: u32, silence: Duration) -> Duration {
        let length = if self.is_suspect {
            self.round(config).max(silence.min(config.probe_period * PINGS_PER_ROUND))
        } else if steps < FIRST_PINGS {
            // Several pings at once, so that one answer at least is not lost.
            self.near_round(config)
        } else {
            self.round(config)
        };
        length / PINGS_PER_ROUND
    }
}

fn stretched(length: Duration, doublings: u32) -> Duration {
    length.saturating_mul(1 << doublings.min(STRETCH_MAX.ilog2()))
}

/// Time after the start of a round when probers have to answer, and from which on the round can be decided. The last
/// quarter of the round is for answers that are on their way.
pub(super) fn answers_due(round: Duration) -> Duration {
    round - round / 4
}

/// The least time that the first `count` rounds of a probe take if they fail.
pub(super) fn rounds(config: &Config, trip: Duration, count: u32) -> Duration {
    let round = |failed_rounds| Pace { failed_rounds, trips: trip, ..Pace::default() }.round(config);
    (0..count).map(round).map(answers_due).sum()
}

/// Time between the first pings of a probe.
pub(super) fn first_pause(config: &Config) -> Duration {
    config.indirect_probe_timeout / PINGS_PER_ROUND
}

/// Time from a ping of a quiet probe to the next ping, after so many steps.
pub(super) fn quiet_pause(config: &Config, is_suspect: bool, steps: u32) -> Duration {
    // The member that has raised the suspicion pings a suspect, too.
    stretched(config.indirect_probe_timeout, if is_suspect { u32::MAX } else { steps.saturating_add(1) })
}

/// How long a suspect has to be silent before it is declared down.
pub(super) fn late_answer(config: &Config, trip: Duration) -> Duration {
    if trip > Duration::ZERO { config.late_answer.max(LATE_FAR) + trip } else { config.late_answer }
}

/// The least silence of a suspect with so many false alarms: each of them adds a round. It matters if the profile has less.
pub(super) fn after_false_alarms(config: &Config, trip: Duration, count: u32) -> Duration {
    if count == 0 { Duration::ZERO } else { rounds(config, trip, count + 1) + config.suspect_timeout }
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
pub(super) fn far_report(config: &Config, target_trip: Duration, prober_trip: Duration) -> Duration {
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

/// The longest random delay of a probe that was deferred so many times before.
pub(super) fn deferral(config: &Config, deferrals: u32) -> Duration {
    config.indirect_probe_timeout.saturating_mul(1 << deferrals.min(DEFERRAL_DOUBLINGS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: Config = Config::patient();
    const LAN: Config = Config::lan();
    const NEAR: Pace = Pace { is_suspect: false, failed_rounds: 0, rounds_without_quorum: 0, trips: Duration::ZERO };
    const FAR: Pace = Pace { trips: ms(150), ..NEAR };
    const SUSPECT: Pace = Pace { is_suspect: true, ..NEAR };

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn round_is_longer_for_far_members_and_long_probes() {
        for (case, pace, expected_ms) in [
            ("near", NEAR, 100),
            ("suspect", SUSPECT, 160),
            ("far: answers are due one trip later", FAR, 300),
            ("after three failed rounds", Pace { failed_rounds: 3, ..NEAR }, 200),
            ("after seven", Pace { failed_rounds: 7, ..NEAR }, 400),
            ("twice without a quorum", Pace { rounds_without_quorum: 2, ..NEAR }, 400),
            ("the longest", Pace { rounds_without_quorum: 50, ..NEAR }, 800),
        ] {
            assert_eq!(pace.round(&DEFAULT), ms(expected_ms), "{case}");
        }
    }

    #[test]
    fn pings_are_spread_over_the_round_or_over_the_silence_of_a_suspect() {
        for (case, pause, expected_ms) in [
            ("near", NEAR.ping_pause(&DEFAULT, 5, ms(3_500)), 16),
            ("far: several pings at once", FAR.ping_pause(&DEFAULT, 2, ms(3_500)), 16),
            ("far: then fewer", FAR.ping_pause(&DEFAULT, 3, ms(3_500)), 50),
            ("suspect without a silence", SUSPECT.ping_pause(&LAN, 0, ms(0)), 26),
            ("suspect with a short silence", SUSPECT.ping_pause(&LAN, 0, ms(685)), 114),
            ("suspect: as often as a heartbeat", SUSPECT.ping_pause(&DEFAULT, 0, ms(3_500)), 210),
            ("quiet", quiet_pause(&DEFAULT, false, 0), 200),
            ("quiet for long", quiet_pause(&DEFAULT, false, 9), 800),
            ("quiet beside another member's probe", quiet_pause(&DEFAULT, true, 0), 800),
        ] {
            assert_eq!(pause.as_millis(), expected_ms, "{case}");
        }
    }

    #[test]
    fn time_for_answers_follows_the_trip_and_the_profile() {
        let zero = Duration::ZERO;
        for (case, time, expected_ms) in [
            ("near suspect", late_answer(&DEFAULT, zero), 3_500),
            ("far suspect", late_answer(&DEFAULT, ms(100)), 3_600),
            ("near suspect, lan", late_answer(&LAN, zero), 0),
            ("far suspect, lan", late_answer(&LAN, ms(100)), 635),
            ("no false alarm", after_false_alarms(&LAN, zero, 0), 0),
            ("two false alarms", after_false_alarms(&LAN, zero, 2), 385),
            ("window of a far prober", window(ms(100), ms(100), ms(200)), 375),
            ("report of that prober", far_report(&DEFAULT, ms(100), ms(200)), 1_150),
            ("near connection", connection(&DEFAULT, zero, ms(1), true), 75),
            ("near connection after a slow ack", connection(&DEFAULT, zero, ms(40), false), 200),
            ("near connection after a pause", connection(&DEFAULT, zero, ms(9_000), false), 3_000),
            ("far connection", connection(&DEFAULT, ms(100), ms(80), false), 175),
            ("far connection with its answer", connection(&DEFAULT, ms(100), ms(80), true), 475),
            ("first deferral", deferral(&DEFAULT, 0), 100),
            ("longest deferral", deferral(&DEFAULT, 40), 3_200),
        ] {
            assert_eq!(time, ms(expected_ms), "{case}");
        }
    }
}
