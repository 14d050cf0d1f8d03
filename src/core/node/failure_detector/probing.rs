//! Runs the probes of this node: gathers the facts of a probe, and carries out the step that `decision` has chosen.

use std::time::Duration;

use super::decision::{Facts, Phase, Results, Standing, Step, Tcp, Times, decide};
use super::history::Answers;
use super::local_health::LATE;
use super::probe::{Probe, Prober, Request, Round};
use super::timeouts::{self, FIRST_PINGS, PINGS_PER_ROUND, UNRESPONSIVE_ROUNDS};
use super::{Detector, PROBES_MAX, Trigger, Verdict, is_unheard, ping, probers, signs, suspicion};
use crate::node::context::{Context, RpcPurpose};
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::suspects::is_suspect;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::packet::ProbeResult;

impl Detector {
    // ---- inputs --------------------------------------------------------------------------------------------------

    /// Starts a probe of a member. If a probe is under way, an ICMP refusal makes it faster.
    pub(in crate::node) fn start(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
        trigger: Trigger,
    ) {
        let is_idle = core.config.has(Mutant::NoSuspicion) || core.config.has(Mutant::FalsePause);
        if !core.phase.is_member() || self.health.is_isolated() || is_idle {
            return;
        }
        let Some(member) = members.get(target).filter(|member| member.swim.is_active()) else { return };
        if members.maintenance_until(target) > now.mono {
            return self.watch_machine(core, members, now, member, trigger);
        }

        let is_new = !self.is_probing(target);
        if is_new {
            if !self.make_room(members, target) {
                return;
            }
            core.stats.probe_timeouts += 1;
            self.search_if_second(core, members, now, target);
            self.probes.insert(target, Probe::new(core, now, member.swim.identity, Standing::Ready));
            // The lost heartbeat has announced the next heartbeat.
            if trigger != Trigger::LateHeartbeatAck || self.announce(core, members, now, target).is_none() {
                ping(core, members, member.swim.identity);
            }
        }
        let Some(probe) = self.probes.get_mut(&target) else { return };
        match trigger {
            Trigger::LateAck(number) => probe.foca_ping = Some(number),
            Trigger::Refusal => probe.machine.icmp_refused = true,
            Trigger::LateHeartbeatAck | Trigger::Doubt => {}
        }
        // This phase leads to no verdict.
        if matches!(probe.phase, Phase::Pinging) {
            self.take_step(core, members, now, target);
        }
        if is_new && member.tcp_only && self.health.is_reliable(now) {
            self.connect(core, members, target);
        }
    }

    /// Returns whether a probe of `target` may start. A member that still gets traffic takes the place of a suspect, whose
    /// suspicion is checked again later.
    fn make_room(&mut self, members: &MemberList, target: NodeId) -> bool {
        if self.probes.len() < PROBES_MAX {
            return true;
        }
        let of_suspects = self.probes.values().filter(|probe| is_suspect(members, probe.target.id));
        let latest = of_suspects.max_by_key(|probe| probe.started).map(|probe| probe.target.id);
        !is_suspect(members, target) && latest.is_some_and(|suspect| self.probes.remove(&suspect).is_some())
    }

    /// Two far members that are silent together may be the first members of a region. The earlier member has missed two pings.
    /// Members that were not measured do not count: the late answers to each search would start the next search.
    fn search_if_second(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let is_far = |id| members.measured_rtt(id).is_some() && !members.trip(id).is_zero();
        let is_silent =
            |other: &Probe| is_far(other.target.id) && now.mono >= other.started + members.trip(other.target.id);
        if is_far(target) && !is_suspect(members, target) && self.probes.values().any(is_silent) {
            self.search_far_members(core, members, now);
        }
    }

    /// The alarm of a probe: repeats what may have been lost, and decides.
    pub(in crate::node) fn handle_timer(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
    ) -> Option<Verdict> {
        if self.ended(members, target) {
            return None;
        }
        self.check_isolation(core, members, now);
        if !core.phase.is_member() || self.health.is_isolated() {
            self.probes.clear();
            return None;
        }

        let probe = self.probes.get_mut(&target)?;
        probe.steps = probe.steps.saturating_add(1);
        let probe = self.probes.get(&target)?;
        let is_taken = self.takes_ping(probe.steps.into());
        // The pings of a suspect are few, and tell it of the suspicion.
        if probe.round().is_none() || probe.standing.is_suspect() || is_taken {
            ping(core, members, probe.target);
        }
        let (is_odd, is_last_of_round) = (probe.steps % 2 == 1, probe.steps.is_multiple_of(PINGS_PER_ROUND));
        match probe.phase {
            _ if !self.health.is_reliable(now) => {}
            Phase::Round(_) if is_odd && is_taken => self.ask_probers(core, members, now, target),
            // Without probers, a round lasts for seconds.
            Phase::Round(_) if is_last_of_round && self.possible_probers(members, target, 1) == 0 => {
                self.connect(core, members, target)
            }
            Phase::Unresponsive if !is_odd => self.connect(core, members, target),
            _ => {}
        }
        self.take_step(core, members, now, target)
    }

    /// Removes a probe that has no object any more. Returns whether it is gone.
    pub(super) fn ended(&mut self, members: &MemberList, target: NodeId) -> bool {
        let is_open =
            self.probes.get(&target).zip(members.swim(target)).is_some_and(|(probe, known)| probe.is_about(known));
        if !is_open {
            self.probes.remove(&target);
        }
        !is_open
    }

    /// The target is suspect for all members now: tells it so, and probes it again in every way.
    pub(in crate::node) fn probe_suspect(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
    ) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        // It is not down before its maintenance window ends.
        if probe.standing == Standing::Restarting {
            return self.stop(target);
        }
        probe.standing = Standing::Suspect(members.swim(target).map_or(0, |known| known.incarnation));
        (probe.machine.tcp, probe.rounds_without_quorum) = (Tcp::NotTried, 0);
        probe.far_probers.probers.iter_mut().for_each(|prober| prober.asked = now.mono);
        ping(core, members, probe.target);
        self.begin_round(core, members, now, target, false);
    }

    /// This process was stopped, so its probes were judged by a clock that did not run.
    pub(in crate::node) fn restart(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        self.indirect.clear();
        self.forget_heartbeats();
        self.paths.restart(members);
        let running = self.probes.values().filter(|probe| !matches!(probe.phase, Phase::Deferred));
        for target in running.map(|probe| probe.target).collect::<Vec<_>>() {
            // The target may answer meanwhile.
            ping(core, members, target);
            self.defer(core, now, target.id);
        }
    }

    // ---- facts ---------------------------------------------------------------------------------------------------

    fn facts(&self, core: &Context, members: &MemberList, now: Now, probe: &Probe) -> Facts {
        let target = probe.target.id;
        let phase = match &probe.phase {
            Phase::Pinging => Phase::Pinging,
            Phase::Unresponsive => Phase::Unresponsive,
            Phase::Deferred => Phase::Deferred,
            Phase::Round(round) => Phase::Round(Results {
                elapsed: now.mono - round.began,
                length: probe.pace().round(&core.config),
                since_request: now.mono
                    - probe.probers().iter().map(|prober| prober.asked).fold(round.began, Instant::min),
                failed: probe.failed(),
                refused: probe.count(|result| *result == ProbeResult::Refused),
                unresponsive: probe.count(|result| *result == ProbeResult::Unresponsive),
                quorum: self.quorum(core, members, now, probe),
                awaits_far_prober: self.awaits_far_prober(core, members, now, probe),
            }),
        };
        let extra_rounds = match self.history.answers(members, target) {
            // Its process could not refute a wrong suspicion.
            _ if probe.standing == Standing::Restarting => 1,
            Answers::ToOthers => self.history.false_alarms(target, now.mono),
            Answers::InTime | Answers::Late => 0,
        };
        let (times, spares_link) = (self.times(core, members, now, target), self.spares_link(core, now));
        // Only a quiet probe needs the search of the whole list.
        let may_be_quiet = spares_link
            || matches!(phase, Phase::Pinging) && (probe.standing.is_suspect() || !times.late_ack.is_zero());
        let heard = members.get(target).map(|member| member.heard).filter(|at| *at > Instant::ZERO);
        Facts {
            standing: probe.standing,
            phase,
            machine: probe.machine,
            age: now.mono - probe.started,
            silent: now.mono - probe.silent_since,
            unseen: probe.unseen.time,
            heard: heard.filter(|at| *at + core.config.probe_rtt_min > probe.started).map(|at| now.mono - at),
            has_late_ack: self.history.has_late_ack(target, now.mono),
            times,
            failed_rounds: probe.failed_rounds,
            extra_rounds,
            is_reliable: self.is_on_time(core, now),
            spares_link,
            needs_connection: members.get(target).is_some_and(|member| member.tcp_only)
                || may_be_quiet && shares_address(members, target),
        }
    }

    /// After a pause, results that have waited come before the overdue timers, which tell of the pause.
    fn is_on_time(&self, core: &Context, now: Now) -> bool {
        self.health.is_reliable(now) && core.timers.overdue(now.mono) <= LATE
    }

    fn times(&self, core: &Context, members: &MemberList, now: Now, target: NodeId) -> Times {
        let (config, trip) = (&core.config, members.trip(target));
        let false_alarms = self.history.false_alarms(target, now.mono);
        let least_silence = timeouts::after_false_alarms(config, trip, false_alarms);
        // After a search, the target has missed a ping already.
        let is_searched = self.searched_lately(core, now).is_some();
        // It answers this node only when its list has arrived, and the rounds of all members would leave no room for the list. Members
        // that it knows probe it as usual.
        let late_ack = if self.history.starts_slowly(target, now.mono) && is_unheard(members, target) {
            config.unresponsive_timeout
        } else {
            timeouts::rounds(config, trip, self.history.late_alarms(members, target, now.mono))
        };
        Times {
            first_ack: if is_searched { Duration::ZERO } else { timeouts::first_pause(config) + trip },
            late_ack,
            far_ack: members.patience(target),
            process: if config.has(Mutant::NoPatience) { Duration::ZERO } else { config.unresponsive_timeout },
            last_round: config.late_answer.max(least_silence).saturating_sub(config.probe_period),
            silence: timeouts::late_answer(config, trip).max(least_silence),
        }
    }

    // ---- steps ---------------------------------------------------------------------------------------------------

    /// Decides what follows from the facts of a probe, does it, and sets the next alarm.
    pub(super) fn take_step(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
    ) -> Option<Verdict> {
        let is_on_time = self.is_on_time(core, now);
        let probe = self.probes.get_mut(&target)?;
        follow_standing(members, now, probe);
        probe.follow_signs(&core.config, members, now, is_on_time);
        self.add_far_probers(core, members, now, target);
        let facts = self.facts(core, members, now, self.probes.get(&target)?);

        let probe = self.probes.get_mut(&target)?;
        match decide(&facts, &core.config) {
            Step::Wait(most) => self.set_alarm(core, members, now, target, most),
            Step::StayQuiet(most) => {
                probe.phase = Phase::Pinging;
                let pause = timeouts::quiet_pause(&core.config, probe.standing.is_suspect(), probe.steps);
                wake_within(core, now, target, pause.min(most));
            }
            Step::Defer => self.defer(core, now, target),
            Step::StartOver => {
                probe.enter(Phase::Pinging);
                (probe.started, probe.silent_since) = (now.mono, now.mono);
                self.set_alarm(core, members, now, target, timeouts::first_pause(&core.config));
            }
            step @ (Step::BeginRound | Step::ConfirmAgain) => {
                probe.failed_rounds += u32::from(step == Step::ConfirmAgain);
                if matches!(facts.phase, Phase::Pinging)
                    && facts.standing == Standing::Ready
                    && !facts.machine.icmp_refused
                {
                    // The quiet time has taken the place of so many rounds, and the next rounds are as slow as after these.
                    probe.failed_rounds = probe.failed_rounds.max(self.history.late_alarms(members, target, now.mono));
                }
                probe.rounds_without_quorum = 0;
                self.begin_round(core, members, now, target, false);
            }
            step @ (Step::AskOthers | Step::AskMore) => {
                probe.rounds_without_quorum = probe.rounds_without_quorum.saturating_add(1);
                // Another member has raised the suspicion, and may have had no reports either.
                if facts.standing.is_suspect() && facts.unseen >= signs::unseen_max(&core.config) {
                    self.unconfirmed.insert(target);
                }
                core.stats.rounds_without_quorum += 1;
                self.health.lacked_quorum();
                self.begin_round(core, members, now, target, step == Step::AskMore);
            }
            Step::AwaitProcess => {
                probe.enter(Phase::Unresponsive);
                probe.machine.tcp = Tcp::NotTried;
                // The last connection may have begun before the other member was listed, without time for a far handshake.
                if !members.trip(target).is_zero() && shares_address(members, target) {
                    self.connect(core, members, target);
                }
                self.set_alarm(core, members, now, target, facts.times.process.saturating_sub(facts.age));
            }
            step @ (Step::Suspect | Step::SuspectUnconfirmed) => {
                let identity = probe.target;
                if step == Step::SuspectUnconfirmed {
                    self.unconfirmed.insert(target);
                }
                core.stats.probes_failed += 1;
                if !members.trip(target).is_zero() {
                    self.search_far_members(core, members, now);
                }
                return Some(Verdict::Suspect(identity));
            }
            Step::Down => {
                let probe = self.probes.remove(&target)?;
                return Some(Verdict::Down(probe.target, probe.probers().iter().find_map(|prober| prober.report)));
            }
        }
        None
    }

    /// Sets the alarm for the next ping, or after `most` if that is earlier.
    fn set_alarm(&self, core: &mut Context, members: &MemberList, now: Now, target: NodeId, most: Duration) {
        let (Some(probe), config) = (self.probes.get(&target), &core.config) else { return };
        let pause = match probe.phase {
            Phase::Pinging if probe.steps + 1 < FIRST_PINGS => timeouts::first_pause(config),
            Phase::Pinging | Phase::Deferred => most,
            Phase::Round(_) => {
                probe.pace().ping_pause(config, probe.steps, timeouts::late_answer(config, members.trip(target)))
            }
            Phase::Unresponsive => config.indirect_probe_timeout.saturating_mul(UNRESPONSIVE_ROUNDS),
        };
        wake_within(core, now, target, pause.min(most));
    }

    /// Chooses probers, asks them, and connects. `keeps_probers`: the request of the present round stays valid.
    fn begin_round(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId, keeps_probers: bool) {
        let Some(probe) = self.probes.get(&target) else { return };
        let chosen = self.choose_probers(core, members, now, probe);
        // A lost region has too many members for a connection each. Stalls make near members look far, and start a search, too.
        let is_one_of_many = matches!(probe.phase, Phase::Pinging)
            && probe.standing == Standing::Ready
            && !probe.machine.icmp_refused
            && members.is_remote(target)
            && self.searched_lately(core, now).is_some();
        self.check_links(core, members, now, target);

        let Some(probe) = self.probes.get_mut(&target) else { return };
        let mut request = match std::mem::replace(&mut probe.phase, Phase::Pinging) {
            Phase::Round(round) if keeps_probers => round.request,
            _ => Request::new(core),
        };
        request.probers.retain(|prober| now.mono < prober.asked + core.config.alone_timeout);
        let new: Vec<_> = chosen.into_iter().filter(|id| !request.has(*id)).map(|id| Prober::new(id, now)).collect();
        request.probers.extend(new);
        let trips = members.trip(target) + probers::quorum_trip(members, &request.probers);
        probe.enter(Phase::Round(Round { request, began: now.mono, trips }));

        self.ask_probers(core, members, now, target);
        if !is_one_of_many {
            self.connect(core, members, target);
        }
        core.timers.stop(Alarm::Probe(target));
        self.set_alarm(core, members, now, target, Duration::MAX);
    }

    /// Postpones a probe until this node is reliable again. An unreliable node suspects no member, so its probes would only add to the
    /// load that makes it late. A random time, doubled with each deferral, keeps probes from starting over together.
    fn defer(&mut self, core: &mut Context, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        probe.enter(Phase::Deferred);
        probe.far_probers = Request::default();
        probe.machine.icmp_refused = false;
        if probe.machine.tcp != Tcp::Pending {
            probe.machine.tcp = Tcp::NotTried;
        }
        let spread = timeouts::deferral(&core.config, probe.deferrals);
        probe.deferrals = probe.deferrals.saturating_add(1);
        let at = self.health.reliable_from().max(now.mono) + core.random_up_to(spread);
        core.timers.set(at, Alarm::Probe(target));
    }

    /// Probes the target over TCP.
    pub(super) fn connect(&mut self, core: &mut Context, members: &MemberList, target: NodeId) {
        let Some(probe) = self.probes.get(&target).filter(|probe| probe.machine.tcp != Tcp::Pending) else { return };
        let timeout = connection_timeout(core, members, probe);
        let is_sent =
            self.call(core, probe.target, RpcPurpose::Probe(target), suspicion(members, probe.target), None, timeout);
        if let Some(probe) = self.probes.get_mut(&target).filter(|_| is_sent) {
            probe.machine.tcp = Tcp::Pending;
        }
    }
}

/// The clock has microseconds, so a shorter rest of a time would never pass.
fn wake_within(core: &mut Context, now: Now, target: NodeId, time: Duration) {
    core.timers.set_by(now.mono + time.max(Duration::from_millis(1)), Alarm::Probe(target));
}

/// The maintenance window of the target may have ended, or another member may have suspected it before the first round.
fn follow_standing(members: &MemberList, now: Now, probe: &mut Probe) {
    if probe.standing == Standing::Restarting && members.maintenance_until(probe.target.id) <= now.mono {
        probe.standing = Standing::Ready;
    }
    if let (Standing::Ready, Phase::Pinging, Some(suspect)) =
        (probe.standing, &probe.phase, members.suspicion(probe.target))
    {
        probe.standing = Standing::Suspect(suspect.incarnation);
    }
}

fn shares_address(members: &MemberList, id: NodeId) -> bool {
    members.identity(id).is_some_and(|identity| members.active_with(identity.addr).count() > 1)
}

/// Time for a TCP probe. Its answer is needed if datagrams do not arrive, if the process is slow, or if another member has the
/// address: only the handshake shows which node runs there.
fn connection_timeout(core: &Context, members: &MemberList, probe: &Probe) -> Duration {
    let (target, member) = (probe.target.id, members.get(probe.target.id));
    let is_tcp_only = member.is_some_and(|member| member.tcp_only);
    // Only acks measure a distance, so a member that gets no pings may be far. Of a ready member that sends datagrams, that is too rare
    // to delay each suspicion.
    let may_get_no_pings = is_tcp_only || is_unheard(members, target) || probe.standing.is_suspect();
    let trip = if may_get_no_pings { members.patience(target) } else { members.trip(target) };
    let needs_answer =
        is_tcp_only || matches!(probe.phase, Phase::Unresponsive) || !trip.is_zero() && shares_address(members, target);
    timeouts::connection(&core.config, trip, member.and_then(|member| member.rtt).unwrap_or_default(), needs_answer)
}
