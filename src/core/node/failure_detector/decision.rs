//! The decision of the failure detector: the next step of a probe follows from its [`Facts`]. A pure function.
//!
//! [`decide`] tells one probe from top to bottom. The caller carries out the step, and decides nothing itself.

use std::time::Duration;

use super::signs::unseen_max;
use super::timeouts::answers_due;
use crate::node::config::Config;

/// Failed probers that a decision needs, if there are so many other members.
pub(super) const QUORUM: usize = 2;

/// A target whose last datagram is older may have failed since. A node with a full link pings every 200 ms.
const HEARD_FOR: Duration = Duration::from_millis(250);
/// The time for the answer of a target whose last ack was late. Queues of links are rarely longer.
const QUEUED_FOR: Duration = Duration::from_millis(500);
/// A target that sends and does not answer may be deaf. It keeps its traffic for so long at most.
const HEARD_WAIT_MAX: Duration = Duration::from_secs(1);

/// Result of probing the target over TCP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Tcp {
    #[default]
    NotTried,
    /// This machine could not open a connection. That says nothing about the target.
    NotSent,
    Pending,
    Timeout,
    Refused,
    /// The kernel accepted the connection, and the process did not answer.
    Unresponsive,
}

/// What the kernel of the target has answered to this node.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Machine {
    /// The present connection.
    pub(super) tcp: Tcp,
    /// The last connection that has ended.
    pub(super) last_tcp: Tcp,
    /// An ICMP message said that the target's port is closed.
    pub(super) icmp_refused: bool,
}

impl Machine {
    /// Anyone can forge an ICMP message. With the kernel's answer to a connection, it proves that the network works. The kernel accepts
    /// connections again when the process is back.
    pub(super) const fn proves_network(self) -> bool {
        self.icmp_refused && matches!(self.last_tcp, Tcp::Refused | Tcp::Unresponsive)
    }
}

/// How the members list the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Ready,
    /// It has announced a restart, so only the silence of its machine counts.
    Restarting,
    /// It is suspect in this incarnation.
    Suspect(u16),
}

impl Standing {
    pub(super) const fn is_suspect(self) -> bool {
        matches!(self, Self::Suspect(_))
    }
}

/// What this node does about the target. `R` describes a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase<R> {
    /// It only pings.
    Pinging,
    /// It pings and connects, and probers do the same.
    Round(R),
    /// The target's kernel answers and its process does not. This node waits for the process.
    Unresponsive,
    /// This node was late itself, and waits until it is reliable again.
    Deferred,
}

/// How far a round has come.
#[derive(Debug, Clone, Copy)]
pub(super) struct Results {
    pub(super) elapsed: Duration,
    pub(super) length: Duration,
    /// Time since the first of its probers was asked.
    pub(super) since_request: Duration,
    /// Probers that failed in any way, were refused, or found an unresponsive process.
    pub(super) failed: usize,
    pub(super) refused: usize,
    pub(super) unresponsive: usize,
    /// Failed probers that a decision needs; none: no other member can probe the target.
    pub(super) quorum: Option<usize>,
    /// A prober in another region may still reach the target.
    pub(super) awaits_far_prober: bool,
}

/// The times of a target. The first four count from the beginning of the probe, the others from the target's last answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    /// The ack of the first ping has come by then.
    pub(super) first_ack: Duration,
    /// The answers of a target that has been late lately have come by then.
    pub(super) late_ack: Duration,
    /// The first answer of a target whose distance is unknown has come by then.
    pub(super) far_ack: Duration,
    /// A process that stands still has gone on by then.
    pub(super) process: Duration,
    /// Reports of probers have to be later than this time to prove a failure.
    pub(super) last_round: Duration,
    /// A suspect may be silent for so long.
    pub(super) silence: Duration,
}

/// What is known at the moment of a decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    pub(super) standing: Standing,
    pub(super) phase: Phase<Results>,
    pub(super) machine: Machine,
    /// Time since the probe began, and since the target answered last.
    pub(super) age: Duration,
    pub(super) silent: Duration,
    /// Time without a sign of the target by any path, in which this node has watched.
    pub(super) unseen: Duration,
    /// Time since the last datagram of the target, if one has arrived since the missing answer was due.
    pub(super) heard: Option<Duration>,
    /// The last ack of the target, a moment ago, was late.
    pub(super) has_late_ack: bool,
    pub(super) times: Times,
    /// Rounds in which enough probers have failed, and how many of them lead to no suspicion.
    pub(super) failed_rounds: u32,
    pub(super) extra_rounds: u32,
    /// The timers of this node have been on time lately.
    pub(super) is_reliable: bool,
    /// The link of this node is full.
    pub(super) spares_link: bool,
    /// Pings tell too little: the target gets no datagrams, or only a handshake shows which of two members has the address.
    pub(super) needs_connection: bool,
}

/// What to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Go on until the next result, or for this time at most.
    Wait(Duration),
    /// Send only a few pings for this time.
    StayQuiet(Duration),
    /// Judge no member until this node is reliable again.
    Defer,
    /// Begin again with the first ping.
    StartOver,
    /// Choose probers, ask them, and connect.
    BeginRound,
    /// The same, and count this round as failed.
    ConfirmAgain,
    /// Too few probers have answered: begin a longer round with other probers.
    AskOthers,
    /// The same, and reports of the present probers still count.
    AskMore,
    AwaitProcess,
    Suspect,
    /// The same without the reports of probers.
    SuspectUnconfirmed,
    Down,
}

/// Only a result changes the decision.
const WAIT: Step = Step::Wait(Duration::MAX);

/// Waits until a time that has `passed` is `needed`, and takes the step then.
fn after(passed: Duration, needed: Duration, step: Step) -> Step {
    if passed < needed { Step::Wait(needed.saturating_sub(passed)) } else { step }
}

/// The next step of a probe.
pub(super) fn decide(facts: &Facts, config: &Config) -> Step {
    // A node whose timers were late may have missed the answer itself.
    if !facts.is_reliable {
        return Step::Defer;
    }
    let quiet = quiet_time(facts, config);
    let is_unseen = facts.standing == Standing::Ready && facts.unseen >= unseen_max(config);
    match facts.phase {
        Phase::Deferred => Step::StartOver,
        // Whatever keeps the rounds from deciding. The target can refute a suspicion, so no quorum is needed.
        Phase::Round(_) | Phase::Unresponsive if is_unseen => Step::SuspectUnconfirmed,
        Phase::Pinging | Phase::Round(_) if !quiet.is_zero() => Step::StayQuiet(quiet),
        // Most overdue answers are lost packets, and a further ping is cheaper than a round.
        Phase::Pinging if facts.machine.icmp_refused => Step::BeginRound,
        Phase::Pinging => after(facts.age, facts.times.first_ack, Step::BeginRound),
        Phase::Round(round) => after_round(facts, &round, config),
        // The process has ended meanwhile, or the machine is unreachable.
        Phase::Unresponsive if matches!(facts.machine.tcp, Tcp::Refused | Tcp::Timeout) => Step::BeginRound,
        // A `down` needs the reports of probers.
        Phase::Unresponsive if facts.standing.is_suspect() => after(facts.age, facts.times.process, Step::BeginRound),
        Phase::Unresponsive => after(facts.age, facts.times.process, Step::Suspect),
    }
}

/// For how long a round could decide nothing. A round costs some 3 KB in 75 ms, which keeps a slow link full and all acks late.
fn quiet_time(facts: &Facts, config: &Config) -> Duration {
    if facts.needs_connection || facts.machine.icmp_refused || facts.standing == Standing::Restarting {
        return Duration::ZERO;
    }
    // Reports would come too late for their round. Other members miss a failed target meanwhile.
    let for_own_link = if facts.spares_link { config.alone_timeout.saturating_sub(facts.age) } else { Duration::ZERO };
    for_own_link.max(match facts.phase {
        // Traffic has left the target already.
        Phase::Pinging if facts.standing.is_suspect() => facts.times.last_round.saturating_sub(facts.silent),
        // The target needs time, and no other path.
        Phase::Pinging => facts.times.late_ack.saturating_sub(facts.age),
        _ => Duration::ZERO,
    })
}

/// What follows from the results of a round. The order of the branches is the rule.
fn after_round(facts: &Facts, round: &Results, config: &Config) -> Step {
    let (tcp, due) = (facts.machine.tcp, answers_due(round.length));
    let has_waited = facts.age >= config.alone_timeout;
    let awaits_process = facts.age < facts.times.process;

    // The machine runs, and the process has ended.
    if tcp == Tcp::Refused && round.refused >= round.quorum.unwrap_or_default() {
        return match facts.standing {
            Standing::Suspect(_) => after(round.elapsed, config.refused_timeout, Step::Down),
            // The target's own leave may be on its way.
            _ => after(round.elapsed, config.refused_timeout / 4, Step::Suspect),
        };
    }

    // The machine runs, and the process stands still. One prober alone could hide a failure with that claim.
    if awaits_process && (tcp == Tcp::Unresponsive || round.unresponsive >= QUORUM) {
        // The process may have ended since a report. This node's own result is newer.
        return match tcp {
            Tcp::Pending => WAIT,
            // At once, rounds would follow each other as fast as packets travel.
            Tcp::Refused => after(round.elapsed, due, Step::BeginRound),
            Tcp::NotTried | Tcp::NotSent | Tcp::Timeout | Tcp::Unresponsive => Step::AwaitProcess,
        };
    }

    // Without a third member, a failed target and a failed network look the same. Only time tells.
    let Some(quorum) = round.quorum else {
        return after(facts.age, config.alone_timeout, after(round.elapsed, due, verdict(facts, round)));
    };

    // The machine is silent for this node and for enough probers.
    if round.failed >= quorum && tcp != Tcp::Pending {
        let step = match facts.standing {
            Standing::Suspect(_) => verdict(facts, round),
            // A prober has found the machine running, and this node has not looked itself.
            _ if awaits_process && round.unresponsive > 0 && tcp == Tcp::NotTried => Step::BeginRound,
            // Other probers may have a path.
            _ if facts.failed_rounds < facts.extra_rounds => Step::ConfirmAgain,
            _ => verdict(facts, round),
        };
        return after(round.elapsed, due, step);
    }

    // Too few probers have answered: this node may be the one that is cut off, or the reports wait in a queue.
    let step = match has_waited {
        true if tcp == Tcp::Refused && facts.machine.icmp_refused => verdict(facts, round),
        true => Step::AskMore,
        false => Step::AskOthers,
    };
    after(round.elapsed, round.length.saturating_mul(3) / 2, step)
}

/// A round has failed. The target becomes suspect, or a suspect down, unless an answer may still be on its way.
fn verdict(facts: &Facts, round: &Results) -> Step {
    let (times, is_suspect) = (facts.times, facts.standing.is_suspect());
    let step = if is_suspect { Step::Down } else { Step::Suspect };
    // A refusal has made the way there and back.
    if facts.machine.tcp == Tcp::Refused {
        return step;
    }

    let step = if round.awaits_far_prober { WAIT } else { step };
    if !is_suspect {
        return after(facts.age, times.far_ack, after(Duration::ZERO, time_for_sender(facts), step));
    }
    // This node may have lost its own network since these reports, and missed the refutation.
    if facts.silent.saturating_sub(round.since_request) < times.last_round {
        return after(facts.silent, times.last_round, Step::BeginRound);
    }
    after(facts.silent, times.silence, step)
}

/// How much longer a suspicion waits for a target that still sends. A download fills only the way in, and a crashed machine sends nothing.
fn time_for_sender(facts: &Facts) -> Duration {
    if facts.machine.icmp_refused {
        return Duration::ZERO;
    }
    let for_datagram = facts.heard.map_or(Duration::ZERO, |heard| HEARD_FOR.saturating_sub(heard));
    // After a second, the target knows that its link is full, and sends little more than its late acks.
    let for_ack = if facts.has_late_ack { QUEUED_FOR.saturating_sub(facts.age) } else { Duration::ZERO };
    // A suspect needs its last round on time, or it would be down later.
    let longest = HEARD_WAIT_MAX.min(facts.times.last_round);
    for_datagram.max(for_ack).min(longest.saturating_sub(facts.age))
}

#[cfg(test)]
mod tests;
