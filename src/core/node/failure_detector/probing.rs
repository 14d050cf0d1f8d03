//! Runs the probes of this node: gathers the facts of a probe, and carries out the step that `decision` has chosen.
//!
//! Each input changes the state of a probe, and most end in [`Detector::take_step`]:
//!
//! 1. The probe follows what the member list says of its target, and gets the far probers that it lacks.
//! 2. [`Detector::facts`] sums up its state.
//! 3. [`decide`] chooses a step.
//! 4. [`Detector::carry_out`] sends the packets of that step, and sets the next alarm or returns a verdict.

use std::time::Duration;

use super::decision::{Facts, Phase, Results, Standing, Step, Tcp, Times, decide};
use super::history::Answers;
use super::local_health::LATE;
use super::probe::{Probe, Prober, Request, Round};
use super::timeouts::{self, FIRST_PINGS, PINGS_PER_ROUND, UNRESPONSIVE_ROUNDS};
use super::{Detector, PROBES_MAX, Trigger, Verdict, is_unheard, ping, probers, signs, suspicion};
use crate::node::context::{Context, RpcPurpose};
use crate::node::members::member::Identity;
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::suspects::is_suspect;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::packet::ProbeResult;

/// What a new round does with the probers of the present round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Probers {
    /// It has a new request, so their reports no longer count.
    Replace,
    /// Their request stays valid, as their reports may wait in a queue.
    Keep,
}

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
            self.open_probe(core, members, now, member.swim.identity, trigger);
        }

        let Some(probe) = self.probes.get_mut(&target) else { return };
        match trigger {
            Trigger::LateAck(number) => probe.foca_ping = Some(number),
            Trigger::Refusal => probe.machine.icmp_refused = true,
            Trigger::LateHeartbeatAck | Trigger::Doubt => {}
        }
        // This phase leads to no verdict, so none is lost here.
        if matches!(probe.phase, Phase::Pinging) {
            self.take_step(core, members, now, target);
        }

        // Such a member answers no ping, so the connection does not wait for a round.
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
        if is_suspect(members, target) {
            return false;
        }

        // The latest probe has the least progress to lose.
        let of_suspects = self.probes.values().filter(|probe| is_suspect(members, probe.target.id));
        let Some(latest) = of_suspects.max_by_key(|probe| probe.started) else { return false };
        let suspect = latest.target.id;
        self.probes.remove(&suspect).is_some()
    }

    /// Adds a probe, and sends its first ping.
    fn open_probe(&mut self, core: &mut Context, members: &MemberList, now: Now, target: Identity, trigger: Trigger) {
        core.stats.probe_timeouts += 1;
        self.search_if_second(core, members, now, target.id);
        self.probes.insert(target.id, Probe::new(core, now, target, Standing::Ready));

        // A lost heartbeat would have told when the next heartbeat comes. So it is repeated, and serves as the ping.
        let is_repeated =
            trigger == Trigger::LateHeartbeatAck && self.announce(core, members, now, target.id).is_some();
        if !is_repeated {
            ping(core, members, target);
        }
    }

    /// Two far members that are silent together may be the first members of a region. The earlier member has missed two pings.
    fn search_if_second(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        // Members that were not measured do not count: the late answers to each search would start the next search.
        let is_measured_far = |id| members.measured_rtt(id).is_some() && members.is_far(id);
        if !is_measured_far(target) || is_suspect(members, target) {
            return;
        }

        let is_overdue = |other: &Probe| now.mono >= other.started + members.trip(other.target.id);
        if self.probes.values().any(|other| is_measured_far(other.target.id) && is_overdue(other)) {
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
        self.repeat_packets(core, members, now, target);
        self.take_step(core, members, now, target)
    }

    /// Sends again what may have been lost: a ping, and at some alarms a request or a connection.
    fn repeat_packets(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get(&target) else { return };
        // Beside many other probes, a round skips pings. The pings of a suspect are few, and tell it of the suspicion.
        let is_taken = self.takes_ping(probe.steps.into());
        if probe.round().is_none() || probe.standing.is_suspect() || is_taken {
            ping(core, members, probe.target);
        }

        // A node that is late itself would only add to its load.
        if !self.health.is_reliable(now) {
            return;
        }

        // Requests and connections cost more than pings, so they come at every second alarm at most.
        let is_odd = probe.steps % 2 == 1;
        let is_last_of_round = probe.steps.is_multiple_of(PINGS_PER_ROUND);
        match probe.phase {
            Phase::Round(_) if is_odd && is_taken => self.ask_probers(core, members, now, target),
            // Without probers, a round lasts for seconds.
            Phase::Round(_) if is_last_of_round && self.possible_probers(members, target, 1) == 0 => {
                self.connect(core, members, target);
            }
            Phase::Unresponsive if !is_odd => self.connect(core, members, target),
            _ => {}
        }
    }

    /// Removes a probe that has no object any more. Returns whether it is gone.
    pub(super) fn ended(&mut self, members: &MemberList, target: NodeId) -> bool {
        if let Some(probe) = self.probes.get(&target)
            && members.swim(target).is_some_and(|known| probe.is_about(known))
        {
            return false;
        }
        self.probes.remove(&target);
        true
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

        // A `down` needs new results, so the connection, the pace and the wait for far probers start anew.
        probe.standing = Standing::Suspect(members.swim(target).map_or(0, |known| known.incarnation));
        probe.machine.tcp = Tcp::NotTried;
        probe.rounds_without_quorum = 0;
        for prober in &mut probe.far_probers.probers {
            prober.asked = now.mono;
        }

        ping(core, members, probe.target);
        self.begin_round(core, members, now, target, Probers::Replace);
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

    /// All that [`decide`] may know of a probe.
    fn facts(&self, core: &Context, members: &MemberList, now: Now, probe: &Probe) -> Facts {
        let target = probe.target.id;
        let phase = match &probe.phase {
            Phase::Pinging => Phase::Pinging,
            Phase::Unresponsive => Phase::Unresponsive,
            Phase::Deferred => Phase::Deferred,
            Phase::Round(round) => Phase::Round(self.results(core, members, now, probe, round)),
        };
        let times = self.times(core, members, now, target);
        let spares_link = self.spares_link(core, now);

        // The search for another member with the address reads the whole list. It matters only to a probe that would stay quiet.
        let is_patient = probe.standing.is_suspect() || !times.late_ack.is_zero();
        let may_be_quiet = spares_link || (matches!(phase, Phase::Pinging) && is_patient);
        let is_tcp_only = members.get(target).is_some_and(|member| member.tcp_only);
        let needs_connection = is_tcp_only || (may_be_quiet && shares_address(members, target));

        Facts {
            standing: probe.standing,
            phase,
            machine: probe.machine,
            age: now.mono - probe.started,
            silent: now.mono - probe.silent_since,
            unseen: probe.unseen.time,
            heard: heard_during(core, members, probe).map(|at| now.mono - at),
            has_late_ack: self.history.has_late_ack(target, now.mono),
            times,
            failed_rounds: probe.failed_rounds,
            extra_rounds: self.extra_rounds(members, now, probe),
            is_reliable: self.is_on_time(core, now),
            spares_link,
            needs_connection,
        }
    }

    /// How far the present round has come.
    fn results(&self, core: &Context, members: &MemberList, now: Now, probe: &Probe, round: &Round) -> Results {
        // A round may have kept the probers of earlier rounds.
        let first_request = probe.probers().iter().map(|prober| prober.asked).fold(round.began, Instant::min);
        Results {
            elapsed: now.mono - round.began,
            length: probe.pace().round(&core.config),
            since_request: now.mono - first_request,
            failed: probe.failed(),
            refused: probe.count(|result| *result == ProbeResult::Refused),
            unresponsive: probe.count(|result| *result == ProbeResult::Unresponsive),
            quorum: self.quorum(core, members, now, probe),
            awaits_far_prober: self.awaits_far_prober(core, members, now, probe),
        }
    }

    /// Failed rounds that lead to no suspicion yet.
    fn extra_rounds(&self, members: &MemberList, now: Now, probe: &Probe) -> u32 {
        // Its process could not refute a wrong suspicion.
        if probe.standing == Standing::Restarting {
            return 1;
        }
        match self.history.answers(members, probe.target.id) {
            // Only some members have a path to it, and each round tries other probers.
            Answers::ToOthers => self.history.false_alarms(probe.target.id, now.mono),
            Answers::InTime | Answers::Late => 0,
        }
    }

    /// After a pause, results that have waited come before the overdue timers, which tell of the pause.
    fn is_on_time(&self, core: &Context, now: Now) -> bool {
        self.health.is_reliable(now) && core.timers.overdue(now.mono) <= LATE
    }

    /// The time that a target gets for its answers. It grows with its distance, and with its false alarms.
    fn times(&self, core: &Context, members: &MemberList, now: Now, target: NodeId) -> Times {
        let config = &core.config;
        let trip = members.trip(target);
        let false_alarms = self.history.false_alarms(target, now.mono);
        let least_silence = timeouts::after_false_alarms(config, trip, false_alarms);

        // After a search, the target has missed a ping already.
        let is_searched = self.searched_lately(core, now).is_some();
        let first_ack = if is_searched { Duration::ZERO } else { timeouts::first_pause(config) + trip };

        // A member that starts slowly answers this node only when its member list has arrived, and the rounds of all members would leave
        // no room for the list. Members that it knows probe it as usual.
        let late_ack = if self.history.starts_slowly(target, now.mono) && is_unheard(members, target) {
            config.unresponsive_timeout
        } else {
            timeouts::rounds(config, trip, self.history.late_alarms(members, target, now.mono))
        };

        Times {
            first_ack,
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
        self.carry_out(core, members, now, target, &facts)
    }

    /// Takes the step that follows from the facts.
    fn carry_out(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
        facts: &Facts,
    ) -> Option<Verdict> {
        match decide(facts, &core.config) {
            Step::Wait(most) => self.set_alarm(core, members, now, target, most),
            Step::StayQuiet(most) => self.stay_quiet(core, now, target, most),
            Step::Defer => self.defer(core, now, target),
            Step::StartOver => self.start_over(core, members, now, target),
            Step::BeginRound => self.next_round(core, members, now, target),
            Step::ConfirmAgain => {
                self.probes.get_mut(&target)?.failed_rounds += 1;
                self.next_round(core, members, now, target);
            }
            Step::AskOthers => {
                self.note_missing_quorum(core, target, facts);
                self.begin_round(core, members, now, target, Probers::Replace);
            }
            Step::AskMore => {
                self.note_missing_quorum(core, target, facts);
                self.begin_round(core, members, now, target, Probers::Keep);
            }
            Step::AwaitProcess => self.await_process(core, members, now, target, facts),
            Step::Suspect => return self.suspect_verdict(core, members, now, target),
            Step::SuspectUnconfirmed => {
                self.unconfirmed.insert(target);
                return self.suspect_verdict(core, members, now, target);
            }
            Step::Down => return self.down_verdict(target),
        }
        None
    }

    /// Ends the round, if there is one, and only pings. The count of alarms goes on, as the pause depends on it.
    fn stay_quiet(&mut self, core: &mut Context, now: Now, target: NodeId, most: Duration) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        probe.phase = Phase::Pinging;
        let pause = timeouts::quiet_pause(&core.config, probe.standing.is_suspect(), probe.steps);
        wake_within(core, now, target, pause.min(most));
    }

    /// This node is reliable again. The silence so far does not count, as it may have missed the answers itself.
    fn start_over(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        probe.enter(Phase::Pinging);
        probe.started = now.mono;
        probe.silent_since = now.mono;
        self.set_alarm(core, members, now, target, timeouts::first_pause(&core.config));
    }

    /// Begins the first round, or a round after one that had its answers.
    fn next_round(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        if has_only_missed_pings(probe) {
            // The quiet time has taken the place of so many rounds, and the next rounds are as slow as after these.
            probe.failed_rounds = probe.failed_rounds.max(self.history.late_alarms(members, target, now.mono));
        }
        probe.rounds_without_quorum = 0;
        self.begin_round(core, members, now, target, Probers::Replace);
    }

    /// Too few probers have answered. The next round is longer, and the fault may be with this node.
    fn note_missing_quorum(&mut self, core: &mut Context, target: NodeId, facts: &Facts) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        probe.rounds_without_quorum = probe.rounds_without_quorum.saturating_add(1);
        core.stats.rounds_without_quorum += 1;
        self.health.lacked_quorum();

        // Another member has raised the suspicion, and may have had no reports either.
        if facts.standing.is_suspect() && facts.unseen >= signs::unseen_max(&core.config) {
            self.unconfirmed.insert(target);
        }
    }

    /// The machine of the target answers, so probers can add nothing. Waits for its process.
    fn await_process(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId, facts: &Facts) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        probe.enter(Phase::Unresponsive);
        probe.machine.tcp = Tcp::NotTried;

        // Another member may have the address. The last connection may have begun before that member was listed, without time for a far handshake.
        if members.is_far(target) && shares_address(members, target) {
            self.connect(core, members, target);
        }
        self.set_alarm(core, members, now, target, facts.times.process.saturating_sub(facts.age));
    }

    /// The probe stays: [`Self::probe_suspect`] goes on with it.
    fn suspect_verdict(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
    ) -> Option<Verdict> {
        let identity = self.probes.get(&target)?.target;
        core.stats.probes_failed += 1;
        // Its whole region may be lost.
        if members.is_far(target) {
            self.search_far_members(core, members, now);
        }
        Some(Verdict::Suspect(identity))
    }

    /// Ends the probe. The verdict has the signed report of a prober, if one has come.
    fn down_verdict(&mut self, target: NodeId) -> Option<Verdict> {
        let probe = self.probes.remove(&target)?;
        let report = probe.probers().iter().find_map(|prober| prober.report);
        Some(Verdict::Down(probe.target, report))
    }

    /// Sets the alarm for the next ping, or after `most` if that is earlier.
    fn set_alarm(&self, core: &mut Context, members: &MemberList, now: Now, target: NodeId, most: Duration) {
        let Some(probe) = self.probes.get(&target) else { return };
        let config = &core.config;
        let pause = match probe.phase {
            Phase::Pinging if probe.steps + 1 < FIRST_PINGS => timeouts::first_pause(config),
            Phase::Pinging | Phase::Deferred => most,
            Phase::Round(_) => {
                let late_answer = timeouts::late_answer(config, members.trip(target));
                probe.pace().ping_pause(config, probe.steps, late_answer)
            }
            Phase::Unresponsive => config.indirect_probe_timeout.saturating_mul(UNRESPONSIVE_ROUNDS),
        };
        wake_within(core, now, target, pause.min(most));
    }

    /// Chooses probers, asks them, and connects.
    fn begin_round(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId, former: Probers) {
        let Some(probe) = self.probes.get(&target) else { return };
        let chosen = self.choose_probers(core, members, now, probe);
        // A lost region has too many members for a connection each. Stalls make near members look far, and start a search, too.
        let is_one_of_many =
            has_only_missed_pings(probe) && members.is_remote(target) && self.searched_lately(core, now).is_some();
        self.check_links(core, members, now, target);

        let Some(probe) = self.probes.get_mut(&target) else { return };
        let mut request = match std::mem::replace(&mut probe.phase, Phase::Pinging) {
            Phase::Round(round) if former == Probers::Keep => round.request,
            _ => Request::new(core),
        };
        renew_probers(core, now, &mut request, chosen);
        let trips = members.trip(target) + probers::quorum_trip(members, &request.probers);
        probe.enter(Phase::Round(Round { request, began: now.mono, trips }));

        self.ask_probers(core, members, now, target);
        if !is_one_of_many {
            self.connect(core, members, target);
        }

        // The alarm of the last phase would come too early for the pace of this round.
        core.timers.stop(Alarm::Probe(target));
        self.set_alarm(core, members, now, target, Duration::MAX);
    }

    /// Postpones a probe until this node is reliable again. An unreliable node suspects no member, so its probes would only add to the
    /// load that makes it late. A random time, doubled with each deferral, keeps probes from starting over together.
    fn defer(&mut self, core: &mut Context, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        probe.enter(Phase::Deferred);

        // The results so far are out of date when the probe starts over. An open connection still brings its result.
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

    /// Probes the target over TCP, with one connection at a time.
    pub(super) fn connect(&mut self, core: &mut Context, members: &MemberList, target: NodeId) {
        let Some(probe) = self.probes.get(&target) else { return };
        if probe.machine.tcp == Tcp::Pending {
            return;
        }

        let timeout = connection_timeout(core, members, probe);
        let to_refute = suspicion(members, probe.target);
        let is_sent = self.call(core, probe.target, RpcPurpose::Probe(target), to_refute, None, timeout);
        if is_sent && let Some(probe) = self.probes.get_mut(&target) {
            probe.machine.tcp = Tcp::Pending;
        }
    }
}

/// The clock has microseconds, so a shorter rest of a time would never pass.
fn wake_within(core: &mut Context, now: Now, target: NodeId, time: Duration) {
    core.timers.set_by(now.mono + time.max(Duration::from_millis(1)), Alarm::Probe(target));
}

/// Takes over what the member list has learnt of the target meanwhile.
fn follow_standing(members: &MemberList, now: Now, probe: &mut Probe) {
    // Its maintenance window has ended.
    if probe.standing == Standing::Restarting && members.maintenance_until(probe.target.id) <= now.mono {
        probe.standing = Standing::Ready;
    }

    // Another member has suspected it before the first round.
    if probe.standing == Standing::Ready
        && matches!(probe.phase, Phase::Pinging)
        && let Some(suspect) = members.suspicion(probe.target)
    {
        probe.standing = Standing::Suspect(suspect.incarnation);
    }
}

/// Whether nothing speaks against the target but unanswered pings: no round is under way, and there is no suspicion or refusal.
fn has_only_missed_pings(probe: &Probe) -> bool {
    matches!(probe.phase, Phase::Pinging) && probe.standing == Standing::Ready && !probe.machine.icmp_refused
}

/// When the last datagram of the target has arrived, if that was after the ping whose missing ack has started the probe.
fn heard_during(core: &Context, members: &MemberList, probe: &Probe) -> Option<Instant> {
    let heard = members.get(probe.target.id)?.heard;
    let is_recent = heard + core.config.probe_rtt_min > probe.started;
    (heard > Instant::ZERO && is_recent).then_some(heard)
}

/// Drops the probers whose reports would be too old, and adds the chosen members.
fn renew_probers(core: &Context, now: Now, request: &mut Request, mut chosen: Vec<NodeId>) {
    request.probers.retain(|prober| now.mono < prober.asked + core.config.alone_timeout);
    chosen.retain(|id| !request.has(*id));
    request.probers.extend(chosen.into_iter().map(|id| Prober::new(id, now)));
}

fn shares_address(members: &MemberList, id: NodeId) -> bool {
    members.identity(id).is_some_and(|identity| members.active_with(identity.addr).count() > 1)
}

/// Time for a TCP probe.
fn connection_timeout(core: &Context, members: &MemberList, probe: &Probe) -> Duration {
    let target = probe.target.id;
    let member = members.get(target);
    let is_tcp_only = member.is_some_and(|member| member.tcp_only);
    let rtt = member.and_then(|member| member.rtt).unwrap_or_default();

    // Only acks measure a distance, so a member that gets no pings may be far. Of a ready member that sends datagrams, that is too rare
    // to delay each suspicion.
    let may_get_no_pings = is_tcp_only || is_unheard(members, target) || probe.standing.is_suspect();
    let trip = if may_get_no_pings { members.patience(target) } else { members.trip(target) };

    // The answer of the process is needed if datagrams do not arrive, or if the process is slow. It is also needed if another member has
    // the address: only the handshake shows which node runs there.
    let is_slow = matches!(probe.phase, Phase::Unresponsive);
    let needs_answer = is_tcp_only || is_slow || (!trip.is_zero() && shares_address(members, target));
    timeouts::connection(&core.config, trip, rtt, needs_answer)
}
