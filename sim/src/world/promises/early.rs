//! How early: a node suspects, gives up or forgets a member only with a reason, and not before the time of its profile
//! (`docs/failure-detection.md`, "Which profile").

use std::time::Duration;

use gossipd::node::{Cause, Member, micros};
use gossipd::record::Status;

use super::calm::{Disturbance, Harm};
use crate::checks::{Excuse, Rule};
use crate::report::units::span;
use crate::scenario::hunt::parts::Moment;
use crate::scenario::plan::{Path, What};
use crate::world::World;
use crate::world::host::HostId;

/// A time of silence begins with the last answer, which may be so much earlier than the fault. So 3.5 s bear a fault of 3 s.
const LAST_ANSWER_US: u64 = 500_000;
/// A node expects an answer within this time of a member whose round trip it has not measured yet.
const UNMEASURED_RTT_US: u64 = 100_000;
/// Packets of a fault are under way for this time after its end, and a verdict that the fault has caused may follow.
const AFTERMATH_US: u64 = 2_500_000;
/// Ages travel in whole seconds.
const AGE_ERROR_US: u64 = 2_000_000;

impl World {
    /// `observer` lists a member differently.
    pub(super) fn judge_change(&mut self, observer: HostId, cause: Cause, old: Option<&Member>, new: Option<&Member>) {
        let Some(identity) = new.or(old).map(|member| member.swim.identity) else { return };
        let Some(member) = self.oracle.members.find(identity.id).filter(|_| identity.id != self.node_id(observer))
        else {
            return;
        };
        match new.map(|new| new.status) {
            None | Some(Status::Left) => self.forget_address(observer, Some(identity.addr)),
            Some(_) => {
                self.note_addresses(observer, [identity.addr]);
                let now_us = self.now_us();
                self.promises.calm.listed_at_us.entry((observer, identity.addr)).or_insert(now_us);
            }
        }
        let Some(new) = new else {
            return old.into_iter().for_each(|old| self.judge_unlisting(observer, cause, (member, old)));
        };

        let (key, now_us) = ((member, identity.generation), self.now_us());
        let grave = (observer, self.host(observer).process(), member, identity.generation);
        if old.is_none() {
            self.promises.listed_us.insert((observer, member), now_us);
        }
        if old.is_some_and(|old| old.status.is_up()) {
            self.promises.starts.up_until_us.insert((observer, member), now_us);
        }
        if identity.generation > 0 {
            self.note_meeting(observer);
        }
        if !new.status.is_up() {
            // A removal may turn out to be void. `Rule::Removed` judges it.
            self.promises.buried.extend((!matches!(cause, Cause::Spec(_))).then_some(grave));
        } else if old.is_none() && self.oracle.members.running(member).is_none() {
            let subject = self.oracle.members.host(member).unwrap_or(observer);
            self.promise(Rule::Early, !self.promises.buried.contains(&grave), |_| {
                format!("{observer} lists a former node of {subject} as {} again", new.status.word())
            });
        }
        if new.status == Status::Ready && old.is_some_and(|old| old.status == Status::Suspect) {
            // Listeners learn of a new start up to a second late.
            let held_us = if old.is_some_and(|old| old.swim.identity != identity) { 1_000_000 } else { 0 };
            self.promises.refuted_us.insert((observer, member), now_us.saturating_sub(held_us));
        }
        if new.status.is_up() && old.is_some_and(|old| old.status == Status::Down) {
            self.promises.returned_us.insert((observer, member), now_us);
        }
        let is_first = match new.status {
            Status::Ready => false,
            Status::Suspect => self.promises.suspected.insert(key) || cause == Cause::ProbeTimeout,
            Status::Down | Status::Left => *self.promises.given_up_us.entry(key).or_insert(now_us) == now_us,
        };
        // Generation 0: the row comes from the disk of the observer.
        if !new.status.is_up() && (is_first || identity.generation == 0) {
            self.promises.losses_us.insert((member, now_us));
        }
        let is_news = is_first && identity.generation > 0 && old.is_none_or(|old| old.status != new.status);
        let Some(subject) = self.host_of(identity).filter(|_| is_news) else { return };
        if new.status == Status::Suspect {
            self.note_moment(observer, Moment::Suspecting);
            self.note_moment(subject, Moment::Suspected);
        }
        if self.oracle.members.last_identity(member) != Some(identity) {
            return;
        }
        match new.status {
            Status::Suspect if cause == Cause::ProbeTimeout => self.judge_suspicion(observer, subject),
            Status::Down => {
                self.judge_down(observer, subject, old);
                self.judge_lone_verdict(observer, subject);
            }
            _ => {}
        }
    }

    /// Whether some node has given up the daemon on `host` since that time.
    pub(in crate::world) fn was_given_up_since(&self, host: HostId, since_us: u64) -> bool {
        let member = self.host(host).member();
        self.promises.losses_us.range((member, since_us)..=(member, u64::MAX)).next().is_some()
    }

    /// The faults that may have kept the answers of `subject` from `observer` without a break until now, the latest first.
    fn silences(&self, observer: HostId, subject: HostId) -> Vec<&Disturbance> {
        let is_reason = |fault: &&Disturbance| match fault.harm {
            Harm::Nothing => false,
            // A node that cannot store its new generation stands still for a while.
            Harm::Disk | Harm::Process => fault.hits(subject) || fault.hits(observer),
            Harm::Silence => fault.is_between(observer, subject) || matches!(fault.fault.what, What::Lies { .. }),
        };
        let mut all: Vec<_> = self.promises.calm.disturbances.iter().filter(is_reason).collect();
        all.sort_by_key(|fault| std::cmp::Reverse(fault.to_us.unwrap_or(u64::MAX)));

        let (mut since_us, gap_us) = (self.now_us(), AFTERMATH_US + self.deadlines().far_us);
        all.retain(|fault| {
            let is_linked = fault.lasts_after(since_us.saturating_sub(gap_us));
            since_us = if is_linked { since_us.min(fault.from_us) } else { since_us };
            is_linked
        });
        all
    }

    /// Whether the node on `host` has not announced the address of its machine yet.
    fn has_moved(&self, host: HostId) -> bool {
        self.host(host).identity().is_some_and(|identity| identity.addr != self.addr(host))
    }

    /// Whether `host` lists a far member as up that has stopped just after it was listed. Without a measured distance, the refusal of its
    /// machine comes too late for a probe.
    pub(super) fn may_miss_refusals(&self, host: HostId) -> bool {
        self.hosts().filter(|other| !self.is_running(*other)).any(|other| {
            let listed_us = self.promises.listed_us.get(&(host, self.host(other).member()));
            self.status(host, other).is_some_and(Status::is_up)
                && self.net.base_us(host, other) > self.net.base_us(host, host)
                && listed_us.is_some_and(|listed_us| self.turnover_us(other) < listed_us + self.deadlines().suspect_us)
        })
    }

    fn judge_suspicion(&mut self, observer: HostId, subject: HostId) {
        let rtt_max_us = 2 * self.net.base_us(observer, subject) * (100 + self.net.network().jitter_percent) / 100;
        let listed_us =
            self.promises.listed_us.get(&(observer, self.host(subject).member())).copied().unwrap_or_default();
        let is_new = listed_us.max(self.turnover_us(subject)) + self.deadlines().settle_us > self.now_us();
        let has_reason = self.host(subject).identity().is_none()
            || self.has_moved(subject)
            || !self.silences(observer, subject).is_empty()
            || self.excuse_strangers(observer, subject)
            || self.excuse(Excuse::UnmeasuredDistance, is_new && rtt_max_us > UNMEASURED_RTT_US);
        self.promise(Rule::Early, has_reason, |_| {
            format!("{observer} suspects {subject}, although no fault is between them")
        });
    }

    /// `observer` is the first node that lists this identity of `subject` as down.
    fn judge_down(&mut self, observer: HostId, subject: HostId, old: Option<&Member>) {
        let (now_us, config, target) = (self.now_us(), self.cluster.config(), self.host(subject));
        let silences = self.silences(observer, subject);
        let is_refusing = |fault: &&Disturbance| match fault.fault.what {
            What::Kill { .. } | What::Leave | What::ChangeAddress => fault.hits(subject),
            _ => false,
        };
        let has_announced = old.and_then(|old| old.meta.as_ref()).is_some_and(|meta| meta.maintenance_s > 0);
        let goodbye = self.goodbye_of(subject).filter(|_| has_announced);
        let refuses = silences.iter().any(is_refusing) || target.is_up() && !target.is_running();
        if self.has_moved(subject) || goodbye.is_none() && refuses {
            return;
        }

        let passes_tcp = |fault: &&Disturbance| {
            matches!(&fault.fault.what, What::Net { path: Path { udp_only: true, .. }, .. } | What::Lies { .. })
        };
        let is_paused = matches!(silences.as_slice(), [only] if only.fault.what == What::Pause && only.hits(subject));
        let of_machine = if self.oracle.members.count() == 2 {
            config.alone_timeout.max(config.late_answer)
        } else {
            config.late_answer
        };
        let least = if is_paused { config.unresponsive_timeout } else { of_machine };
        let since_us = silences.iter().map(|fault| fault.from_us).min().filter(|_| !silences.iter().all(passes_tcp));
        let refuted_us = self.promises.refuted_us.get(&(observer, target.member())).copied().unwrap_or_default();
        // A refutation is an answer, and begins the time of silence again.
        let silent_until_us =
            since_us.map(|since_us| (since_us + micros(least)).max(refuted_us + micros(config.late_answer)));
        let earliest_us = goodbye.map(|goodbye| goodbye.at_us + goodbye.window_us).or(silent_until_us);

        let has_come = |at_us: Option<u64>| at_us.is_some_and(|at_us| now_us + LAST_ANSWER_US >= at_us);
        // Any member can end a window early, as it may have heard the announcement sooner.
        let has_liar = silences.iter().any(|fault| matches!(fault.fault.what, What::Lies { .. }));
        let is_gone = refuses || has_come(silent_until_us);
        let holds = has_come(earliest_us)
            || self.excuse_strangers(observer, subject)
            || self.excuse(Excuse::LiarEndsWindow, goodbye.is_some() && has_liar && is_gone);
        self.promise(Rule::Early, holds, |_| match earliest_us {
            Some(earliest_us) => {
                format!("{observer} lists {subject} as down, which it may from {} on", span(earliest_us))
            }
            None => format!("{observer} lists {subject} as down, although {subject} answers"),
        });
    }

    /// A node whose own link or process has a fault does not give up a member that all other members reach, unless it has given them up, too.
    fn judge_lone_verdict(&mut self, observer: HostId, subject: HostId) {
        let calm_us = self.now_us().saturating_sub(self.deadlines().settle_us);
        let is_calm = |since_us: Option<u64>| since_us.is_some_and(|since_us| since_us <= calm_us);
        let others: Vec<_> = self.hosts().filter(|other| ![observer, subject].contains(other)).collect();
        let reaches_subject = |other: &HostId| {
            is_calm(self.quiet_since(*other))
                && is_calm(self.sound_since(*other, subject))
                && is_calm(self.acquainted_since(*other, subject))
        };
        let is_gone = |other: &HostId| !self.is_running(*other) && self.turnover_us(*other) <= calm_us;
        if !is_calm(self.quiet_since(subject)) || !others.iter().all(|other| reaches_subject(other) || is_gone(other)) {
            return;
        }

        let prober = others
            .into_iter()
            .find(|other| self.is_running(*other) && self.status(observer, *other) == Some(Status::Ready));
        let holds = prober.is_none() || self.excuse_strangers(observer, subject);
        self.promise(Rule::Early, holds, |_| {
            format!(
                "{observer} lists {subject} as down on its own word, although {} reaches it",
                prober.unwrap_or(observer)
            )
        });
    }

    /// The running node on `host` has replaced `generation` at the same address. Other nodes then sync and drop state, so it needs a reason.
    pub(in crate::world) fn judge_new_generation(&mut self, host: HostId, generation: u64) {
        if !self.promises.are_judged {
            return;
        }
        self.promises.renewals.insert(host, self.now_us());
        let member = self.host(host).member();
        let has_liar = self.disturbances(Harm::Silence).any(|fault| matches!(fault.fault.what, What::Lies { .. }));
        let has_reason = self.promises.given_up_us.contains_key(&(member, generation))
            || self.oracle.members.has_gone_back(member)
            || self.is_cloned(host)
            || has_liar;
        self.promise(Rule::Early, has_reason, |_| {
            format!("{host} takes a new generation, although no node has listed its generation {generation} as down")
        });
    }

    /// The node on `host` says that it is isolated: some member or path has to be silent, and not only to refuse connections.
    pub(super) fn judge_isolation(&mut self, host: HostId) {
        let since_us = self.now_us().saturating_sub(self.deadlines().settle_us);
        let is_joining = self.node(host).is_some_and(|node| !node.has_synced());
        let is_reason = |fault: &Disturbance| match fault.fault.what {
            What::Kill { new_address, .. } => new_address,
            What::Leave => false,
            _ => fault.harm != Harm::Nothing && fault.lasts_after(since_us),
        };
        // Refusals are seen only by a probe's connection. A member that has announced its restart is not probed, and a node that joins
        // only pings.
        let is_unprobed = |fault: &Disturbance| {
            matches!(fault.fault.what, What::Kill { announce_s, .. } if announce_s.is_some() || is_joining)
                && fault.lasts_after(since_us)
        };
        let has_moved = |other: HostId| self.row(host, other).is_some_and(|row| row.identity.addr != self.addr(other));
        let has_reason = self.promises.calm.disturbances.iter().any(is_reason)
            || self.hosts().any(has_moved)
            || self.hosts().any(|other| self.excuse_strangers(host, other))
            || self.excuses([
                (Excuse::IsolatedByRestarts, self.promises.calm.disturbances.iter().any(is_unprobed)),
                (Excuse::MissedRefusals, self.may_miss_refusals(host)),
            ]);
        self.promise(Rule::Early, has_reason, |_| {
            format!("{host} says that it is isolated, although all machines answer")
        });
    }

    /// When any node has first listed this member as down or as left.
    pub(super) fn first_given_up_us(&self, member: usize) -> Option<u64> {
        self.promises.given_up_us.range((member, 0)..=(member, u64::MAX)).map(|(_, us)| *us).min()
    }

    /// The shortest time for which such a member stays listed.
    pub(super) fn retention(&self) -> Duration {
        let config = self.cluster.config();
        config.forget_after.unwrap_or(config.down_retention).min(config.down_retention).min(config.left_retention)
    }

    /// How much older than it is such a member may look. A wrong clock steps twice.
    pub(super) fn age_error_us(&self) -> u64 {
        let steps_ms = self.disturbances(Harm::Nothing).map(|fault| match fault.fault.what {
            What::Clock { step_ms, .. } => 2 * step_ms.unsigned_abs(),
            _ => 0,
        });
        AGE_ERROR_US + 1_000 * steps_ms.sum::<u64>()
    }

    /// `observer` no longer lists a member.
    fn judge_unlisting(&mut self, observer: HostId, cause: Cause, (member, old): (usize, &Member)) {
        let (identity, config) = (old.swim.identity, self.cluster.config());
        let has_reason = match cause {
            // A row from the disk. The node counts the time from when it last knew the member to be alive.
            Cause::Reaped if identity.generation == 0 => {
                let up_us = self.promises.starts.up_until_us.get(&(observer, member));
                up_us.is_none_or(|up_us| up_us + micros(self.retention()) <= self.now_us() + self.age_error_us())
            }
            Cause::Spec(_) => self.oracle.specs.is_removed(identity.id),
            Cause::Replaced(by) => {
                self.oracle.members.find(by).is_some_and(|by| self.oracle.members.had_address(by, identity.addr))
            }
            _ => {
                if old.status == Status::Down {
                    self.promises.forgotten.insert((observer, self.host(observer).process(), member));
                }
                let first_us = self.first_given_up_us(member);
                let is_old = |slack_us: u64| {
                    first_us.is_some_and(|first_us| first_us + micros(self.retention()) <= self.now_us() + slack_us)
                };
                // A node that knows a member from its disk asks whether the others have forgotten it. Then the time counts from the
                // member's last signature.
                let is_unknown = |other: HostId| {
                    other != observer
                        && self.host(other).member() != member
                        && self.oracle.view(other).get(member).is_none()
                };
                let may_have_asked = self.host(observer).process() > 1 && self.running().any(is_unknown);
                let unsigned_us = self.age_error_us() + micros(config.session_key_ttl);
                is_old(AGE_ERROR_US) || self.excuse(Excuse::ForgottenByOthers, may_have_asked && is_old(unsigned_us))
            }
        };
        let subject = self.oracle.members.host(member).unwrap_or(observer);
        self.promise(Rule::Early, has_reason, |_| {
            format!("{observer} no longer lists {subject}, which was {}: {}", old.status.word(), cause.as_str())
        });
    }
}
