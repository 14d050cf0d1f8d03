//! The decision of the failure detector: what follows from the results of one round of probes. A pure function.
//!
//! The order of the branches is the rule: refused connections come first, then unresponsive processes, then a cluster
//! of two, then silence, then a round without enough answers.

use std::time::Duration;

use crate::node::config::Config;

/// Failed probers that a decision needs, if there are so many other members.
pub(super) const QUORUM: usize = 2;

/// Result of probing the target over TCP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tcp {
    NotTried,
    /// This machine could not open a connection. That says nothing about the target.
    NotSent,
    Pending,
    Timeout,
    Refused,
    /// The kernel accepted the connection, and the process did not answer.
    Unresponsive,
}

/// How far a probe has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Only this node and the indirect probers know that an ack is missing.
    Probing,
    /// The target's kernel answers and its process does not. This node waits for the process.
    Unresponsive,
    /// The target is `Suspect` for all members.
    Suspected,
}

/// What is known at the moment of the decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct Round {
    pub(super) stage: Stage,
    /// Indirect probers were asked in this round.
    pub(super) has_probers: bool,
    pub(super) tcp: Tcp,
    /// An ICMP message said that the target's port is closed.
    pub(super) icmp_refused: bool,
    /// Probers that failed in any way, were refused, or found an unresponsive process.
    pub(super) failed: usize,
    pub(super) refused: usize,
    pub(super) unresponsive: usize,
    /// Failed probers that a decision needs.
    pub(super) quorum: usize,
    /// No other member can probe the target, for example in a cluster of two.
    pub(super) has_no_helper: bool,
    /// Earlier rounds in which enough probers failed.
    pub(super) failed_rounds: u32,
    /// Recent suspicions of the target that were wrong.
    pub(super) false_alarms: u32,
    /// The probe is younger than `unresponsive_timeout`: an unresponsive process still gets time.
    pub(super) is_patient: bool,
    /// Time since the probe began, time since the round began, and length of a round.
    pub(super) probe_age: Duration,
    pub(super) elapsed: Duration,
    pub(super) length: Duration,
}

/// What to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// Wait for more results.
    Wait,
    /// End the stage: after `Probing` or `Unresponsive` the target becomes suspect, after `Suspected` down.
    Advance,
    /// Enough probers failed, but ask others before the target is suspected.
    ConfirmAgain,
    /// Start the round again.
    Restart,
    /// Wait until the unresponsive process goes on.
    AwaitProcess,
    /// Too few probers answered. Start a longer round with other probers.
    NoQuorum,
}

/// Time after the start of a round when probers have to answer, and from which on the round can be decided. The last
/// quarter of the round is for answers that are on their way.
pub(super) fn answers_due(round: Duration) -> Duration {
    round - round / 4
}

/// Decides what follows from a round.
pub(super) fn decide(round: &Round, config: &Config) -> Decision {
    let is_refused = round.tcp == Tcp::Refused;
    let has_waited = round.probe_age >= config.alone_timeout;
    let is_mostly_over = round.elapsed >= answers_due(round.length);
    if round.stage == Stage::Unresponsive {
        return match round.tcp {
            _ if !round.is_patient => Decision::Advance,
            // The process has ended meanwhile, or the machine is unreachable.
            Tcp::Refused | Tcp::Timeout => Decision::Restart,
            _ => Decision::Wait,
        };
    }
    if !round.has_probers {
        return Decision::Wait;
    }
    if is_refused && round.refused >= round.quorum {
        let is_probing = round.stage == Stage::Probing;
        return match round.elapsed >= if is_probing { config.refused_timeout / 4 } else { config.refused_timeout } {
            false => Decision::Wait,
            // The target's own leave may be on its way, so other members are asked before it is suspected.
            true if is_probing && round.failed_rounds == 0 => Decision::ConfirmAgain,
            true => Decision::Advance,
        };
    }
    // One prober alone may hide a failure.
    if round.is_patient && (round.tcp == Tcp::Unresponsive || round.unresponsive >= QUORUM) {
        // Probers may report a process that has ended since. This node's own TCP result is newer, so it decides. If a
        // prober's report were enough to wait, the next own result would restart the round at once, as fast as packets
        // travel.
        return match round.tcp {
            Tcp::Pending => Decision::Wait,
            Tcp::Refused if !is_mostly_over => Decision::Wait,
            Tcp::Refused => Decision::Restart,
            Tcp::NotTried | Tcp::NotSent | Tcp::Timeout | Tcp::Unresponsive => Decision::AwaitProcess,
        };
    }
    if round.has_no_helper {
        return if has_waited && is_mostly_over { Decision::Advance } else { Decision::Wait };
    }
    if round.failed >= round.quorum && is_mostly_over && round.tcp != Tcp::Pending {
        // A prober has found the machine running, and this node has not looked itself.
        if round.stage == Stage::Probing && round.is_patient && round.unresponsive > 0 && round.tcp == Tcp::NotTried {
            return Decision::Restart;
        }
        // A target that was suspected wrongly before gets more rounds: other members may reach it over another path.
        let is_confirmed = round.stage == Stage::Suspected || round.failed_rounds + 1 > round.false_alarms;
        return if is_confirmed { Decision::Advance } else { Decision::ConfirmAgain };
    }
    if round.elapsed < round.length.saturating_mul(3) / 2 {
        return Decision::Wait;
    }
    // Refusals prove that the network works, so this node decides alone in the end.
    if is_refused && round.icmp_refused && has_waited { Decision::Advance } else { Decision::NoQuorum }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Advance, AwaitProcess, ConfirmAgain, NoQuorum, Restart, Wait};
    use super::*;

    /// A round that is over: nothing has answered.
    fn silence() -> Round {
        Round {
            stage: Stage::Probing,
            has_probers: true,
            tcp: Tcp::Timeout,
            icmp_refused: false,
            failed: 3,
            refused: 0,
            unresponsive: 0,
            quorum: 2,
            has_no_helper: false,
            failed_rounds: 0,
            false_alarms: 0,
            is_patient: true,
            probe_age: Duration::from_millis(150),
            elapsed: Duration::from_millis(150),
            length: Duration::from_millis(150),
        }
    }

    #[test]
    fn decision_follows_from_the_results_of_a_round() {
        let suspected = Round { stage: Stage::Suspected, ..silence() };
        let refused = Round { tcp: Tcp::Refused, refused: 2, ..silence() };
        let paused = Round { tcp: Tcp::Unresponsive, unresponsive: 2, ..silence() };
        let waiting = Round { stage: Stage::Unresponsive, ..paused };
        let few = Round { failed: 1, ..silence() };
        let alone = Round { failed: 0, quorum: 0, has_no_helper: true, ..silence() };
        let ms = Duration::from_millis;
        let rows = [
            ("silence: probing", silence(), Advance),
            ("silence: suspected", suspected, Advance),
            ("silence: round is not over", Round { elapsed: ms(100), ..silence() }, Wait),
            ("silence: own TCP result is missing", Round { tcp: Tcp::Pending, ..silence() }, Wait),
            ("silence: no prober was asked", Round { has_probers: false, ..silence() }, Wait),
            ("silence: suspected wrongly before", Round { false_alarms: 1, ..silence() }, ConfirmAgain),
            ("silence: wrongly before, confirmed", Round { false_alarms: 1, failed_rounds: 1, ..silence() }, Advance),
            ("refused: first time", refused, ConfirmAgain),
            ("refused: confirmed", Round { failed_rounds: 1, ..refused }, Advance),
            ("refused: a quarter of the time-out is not over", Round { elapsed: ms(24), ..refused }, Wait),
            ("refused: by this node only", Round { refused: 0, failed: 0, ..refused }, Wait),
            ("process does not answer", paused, AwaitProcess),
            ("process does not answer: time is up", Round { is_patient: false, ..waiting }, Advance),
            ("process does not answer: still accepted", waiting, Wait),
            ("process has ended", Round { tcp: Tcp::Refused, ..waiting }, Restart),
            (
                "probers report a paused process, this node is refused",
                Round { refused: 0, ..paused_refused() },
                Restart,
            ),
            ("one prober reports a paused process", Round { unresponsive: 1, ..silence() }, Advance),
            (
                "the same, and this node has not tried TCP",
                Round { unresponsive: 1, tcp: Tcp::NotTried, ..silence() },
                Restart,
            ),
            ("cluster of two: too early", alone, Wait),
            ("cluster of two: time is up", Round { probe_age: ms(3_000), ..alone }, Advance),
            ("too few answers: round is not over", few, Wait),
            ("too few answers", Round { elapsed: ms(225), ..few }, NoQuorum),
        ];
        for (name, round, expected) in rows {
            assert_eq!(decide(&round, &Config::lan()), expected, "{name}");
        }
    }

    fn paused_refused() -> Round {
        Round { tcp: Tcp::Refused, unresponsive: 2, failed: 2, ..silence() }
    }
}
