//! What a node tells its programs about itself: `joined` and `isolated` are true, and of two nodes with one id the later node yields.

use gossipd::driver::View;
use gossipd::node::{Degraded, Node, micros};
use gossipd::record::Status;

use super::calm::{Disturbance, Harm, Look};
use super::deadlines::RPC_US;
use super::{LOOK_US, Topic};
use crate::checks::{Excuse, Rule};
use crate::scenario::plan::{Disk, What};
use crate::scenario::write_workload::ATTACHMENTS;
use crate::world::World;
use crate::world::host::HostId;
use crate::world::oracle::observed_endpoints::TableId;

/// A node waits 10 s at most for its clock to pass a generation. If that is not enough, it waits 2 s for its disk, and goes on.
const CLOCK_FAR_BEHIND_S: u64 = 6;

/// The content of a table at its owner.
#[derive(Debug, Clone, Copy)]
pub(super) struct Content {
    content: (u64, u32),
    /// Since when the owner has it, and since when all nodes with complete tables do.
    written_us: u64,
    spread_us: u64,
}

impl World {
    pub(super) fn judge_views(&mut self, look: &Look) {
        let now_us = self.now_us();
        for table in self.oracle.endpoints.tables().collect::<Vec<_>>() {
            let content = self.oracle.endpoints.content(table);
            let owner = self.oracle.members.host(table.0 as usize);
            let joining = owner.filter(|owner| self.is_arriving(*owner, look));
            let unsent_us = joining.map_or(u64::MAX, |owner| self.host(owner).started_us());
            let has_spread = !self.running().any(|host| self.vouches_without(host, table));
            let new = Content { content, written_us: now_us, spread_us: now_us };
            let known = self.promises.contents.entry(table).or_insert(new);
            if known.content != content {
                *known = new;
            } else if known.spread_us >= unsent_us || !has_spread {
                known.spread_us = now_us;
            }
        }
        for host in self.hosts() {
            if look.quiet.contains_key(&host) {
                self.judge_view(look, host);
            }
            self.judge_cut_off(look, host);
            self.judge_clone(look, host);
            // A process that is paused at its start has told its programs nothing yet.
            let driver = self.host(host).driver().filter(|_| !self.host(host).is_paused());
            let is_trusted = driver.is_some_and(|driver| driver.node().is_muted() && !driver.view().is_isolated);
            self.promise(Rule::Told, !is_trusted, |_| {
                format!("{host} has yielded its id, and does not say that it is isolated")
            });
        }
    }

    /// Whether `host` calls its tables complete, and lacks the present content of this table. A node that syncs with it cannot know better.
    /// `data` judges how long that lasts.
    fn vouches_without(&self, host: HostId, table: TableId) -> bool {
        let (oracle, (_, scope)) = (&self.oracle.endpoints, table);
        self.host(host).driver().is_some_and(|driver| driver.view().is_joined)
            && self.oracle.view(host).endpoints().content(table) != oracle.content(table)
            && (scope == ATTACHMENTS
                || oracle.is_attached(self.owner(host), scope) && !self.awaits_network(host, scope))
    }

    /// Whether the tables of `owner` may still be on their way. It cannot send them before it has joined. And machines that start together can
    /// form two groups, which get each other's tables by comparisons.
    fn is_arriving(&self, owner: HostId, look: &Look) -> bool {
        let (host, table) = (self.host(owner), (self.owner(owner), ATTACHMENTS));
        let is_new = host.process() == 1 && self.now_us() < host.started_us() + look.deadlines.settle_us;
        let is_lacking = |other: HostId| {
            self.host(other).process() == 1
                && self.oracle.view(other).endpoints().content(table) != self.oracle.endpoints.content(table)
        };
        let has_joined = self.promises.joined_us.range((owner, 0)..=(owner, u64::MAX)).next().is_some();
        self.node(owner).map_or(!has_joined, |node| !node.has_synced() || is_new && self.running().any(is_lacking))
    }

    /// A table has changed. Until the next look, it may change back to what the last look has seen.
    pub(in crate::world) fn note_new_content(&mut self, table: TableId) {
        self.promises.contents.remove(&table);
        self.note_written();
    }

    /// Since when all nodes with complete tables have the present content of `table`; none: its owner has changed it after `written_us`.
    pub(super) fn spread_since(&self, table: TableId, written_us: u64) -> Option<u64> {
        let known = self.promises.contents.get(&table)?;
        (known.content == self.oracle.endpoints.content(table) && known.written_us <= written_us)
            .then_some(known.spread_us)
    }

    /// The node on `host` tells its programs how far they can trust its lists.
    pub(in crate::world) fn judge_new_view(&mut self, host: HostId, view: View) {
        if !self.promises.are_judged {
            return;
        }
        self.reach_by_view(view);
        self.note_claims(host, view);
        if view.is_joined && !self.is_joined(host) {
            self.judge_joining(host);
            self.promises.joined_us.insert((host, self.host(host).process()), self.now_us());
        }

        // A start waits for other nodes until this time at most.
        let started_us = self.host(host).started_us();
        if view.is_joined && self.now_us() < started_us + RPC_US {
            let written_us = started_us.saturating_sub(self.deadlines().spread_us + LOOK_US);
            let lacking = self
                .running()
                .filter(|owner| *owner != host)
                .find_map(|owner| self.lacking_table(host, owner, written_us));
            self.promise(Rule::Told, lacking.is_none(), |world| {
                format!("{host} is joined without {}", world.checks.name(lacking.unwrap_or_default()))
            });
        }
    }

    /// Whether the cluster has had only restarts since the time to settle before the start of `host`.
    fn has_started_in_calm(&self, host: HostId) -> bool {
        let calm_us = self.host(host).started_us().saturating_sub(self.deadlines().settle_us);
        self.promises.calm.disturbances.iter().all(|fault| {
            let is_restart = matches!(fault.fault.what, What::Kill { disk: Disk::Intact, new_address: false, .. });
            fault.harm == Harm::Nothing || is_restart || !fault.lasts_after(calm_us)
        })
    }

    /// A table that `owner` has had as it is since `written_us`, and that `observer` lacks, although it lists `owner` as up.
    fn lacking_table(&self, observer: HostId, owner: HostId, written_us: u64) -> Option<TableId> {
        let (oracle, index) = (&self.oracle.endpoints, self.owner(owner));
        // The first start of a node may find attachments on its disk.
        let first_us = self.host(owner).first_started_us();
        if first_us > written_us || !self.status(observer, owner).is_some_and(Status::is_up) {
            return None;
        }
        let owner_us = self.spread_since((index, ATTACHMENTS), written_us)?;
        let observer_us = self.spread_since((self.owner(observer), ATTACHMENTS), written_us)?;

        let is_excused = |table_us: u64| {
            let times_us = [owner_us, observer_us, table_us];
            self.excuses([
                (Excuse::Cloned, oracle.has_ambiguous()),
                (Excuse::TablesBesideFault, !self.has_started_in_calm(observer)),
                (Excuse::Removed, self.quiet_since(observer).and(self.quiet_since(owner)).is_none()),
                (Excuse::OwnerWasDown, self.was_down_lately(owner, written_us)),
                (Excuse::TableNotSpread, times_us.iter().any(|since_us| *since_us > written_us)),
            ])
        };

        let networks = oracle.networks(index).filter(|network| oracle.is_attached(self.owner(observer), *network));
        let mut tables = std::iter::once(ATTACHMENTS).chain(networks).map(|scope| (index, scope));
        let shown = self.oracle.view(observer).endpoints();
        tables.find(|table| {
            shown.content(*table) != oracle.content(*table)
                && self.spread_since(*table, written_us).is_some_and(|table_us| !is_excused(table_us))
        })
    }

    /// Whether some node may have listed `owner` as down after `written_us`. Nodes vouch for no such member.
    fn was_down_lately(&self, owner: HostId, written_us: u64) -> bool {
        let was_away = |since_us: u64| {
            let mut away_us = since_us;
            for fault in self.disturbances(Harm::Process).filter(|fault| fault.hits(owner)) {
                if fault.from_us > away_us {
                    continue;
                }
                if fault.lasts_after(written_us) {
                    return true;
                }
                // A process that stops again before its tables have spread has not returned.
                away_us = away_us.max(fault.to_us.unwrap_or_default() + self.deadlines().spread_us);
            }
            false
        };
        let member = self.host(owner).member();
        let mut losses = self.promises.losses_us.range((member, 0)..=(member, u64::MAX));
        losses.any(|(_, at_us)| *at_us + RPC_US > written_us || was_away(*at_us))
    }

    /// The node on `host` begins to send its generation: a start at this moment would take a higher generation.
    pub(in crate::world) fn judge_generation(&mut self, host: HostId) {
        let (target, now_us) = (self.host(host), self.now_us());
        let Some(driver) = target.driver().filter(|driver| self.promises.are_judged && driver.paused_until().is_none())
        else {
            return;
        };
        let (generation, clock_s) = (driver.node().identity().generation, target.now(now_us).unix_ms / 1_000);
        let is_safe = target.next_generation(now_us) > generation
            || self.excuse(Excuse::ClockFarBehind, generation > clock_s + CLOCK_FAR_BEHIND_S);
        self.promise(Rule::Early, is_safe, |_| {
            format!("{host} sends the generation {generation}, which its next start would repeat")
        });
    }

    /// The node on `host` yields to another node with its id: that node must not have started later.
    pub(super) fn judge_yielding(&mut self, host: HostId) {
        let started = self.started_generation(host);
        // The news of a process can arrive after its end.
        let has_just_run_earlier = |other: HostId| {
            let Some(started) = started else { return false };
            let mut earlier = self.promises.starts.stopped_us.range((other, 0)..=(other, started));
            earlier.any(|(_, stopped_us)| stopped_us + RPC_US > self.now_us())
        };
        let mut others = self.hosts().filter(|other| *other != host && self.node_id(*other) == self.node_id(host));
        let later = others.find(|other| self.started_generation(*other) > started && !has_just_run_earlier(*other));
        self.promise(Rule::Told, later.is_none(), |_| {
            format!("{host} yields to {}, which has started later", later.unwrap_or(host))
        });
    }

    /// A node with a connected peer can be trusted, and has no problem in a cluster without faults.
    fn judge_view(&mut self, look: &Look, observer: HostId) {
        let peers = look.connected.iter().filter(|((one, _), _)| *one == observer);
        let Some(((_, peer), _)) = peers.min_by_key(|(_, since_us)| **since_us) else { return };
        let Some(driver) = self.host(observer).driver() else { return };
        let (view, reasons) = (driver.view(), driver.node().health().reasons);
        let has_clock_fault =
            self.disturbances(Harm::Nothing).any(|fault| matches!(fault.fault.what, What::Clock { .. }));
        let is_healthy = reasons.iter().all(|reason| *reason == Degraded::ClockSkew && has_clock_fault);

        // A start needs the table of each network, and its syncs may go to sick members. `claims` bounds the wait.
        let may_await_table = !view.is_joined && self.has_recent_silence(observer, look.deadlines.settle_us);
        let is_excused = |world: &Self| world.excuse(Excuse::JoinBesideFault, may_await_table && !view.is_isolated);
        let is_right = view.is_joined && !view.is_isolated;
        self.promise_in_time(look, (observer, *peer, Topic::View), is_right, is_excused, |_| {
            format!("{observer} reaches {peer}, and still tells its programs {view:?}")
        });
        self.promise_in_time(
            look,
            (observer, *peer, Topic::Health),
            is_healthy || !look.is_settled,
            |_| false,
            |_| format!("{observer} has no fault, and still reports {reasons:?}"),
        );
    }

    /// A node that no other node hears does not vouch for other members.
    fn judge_cut_off(&mut self, look: &Look, host: HostId) {
        let Some(driver) = self.host(host).driver() else { return };
        let is_steady =
            |fault: &Disturbance| matches!(fault.fault.what, What::Net { .. }) && fault.fault.flap.is_none();
        let is_on_path = |fault: &Disturbance| {
            matches!(fault.fault.what, What::Net { .. }) && self.running().any(|other| fault.is_between(host, other))
        };
        let is_lasting = |fault: &&Disturbance| fault.to_us.is_none() && (fault.hits(host) || is_on_path(fault));
        let is_mute = self.disturbances(Harm::Silence).filter(is_lasting).all(is_steady)
            && self.running().all(|other| other == host || self.net.drops_all(host, other));
        // Forged requests pass each cut.
        let is_forger = self
            .disturbances(Harm::Nothing)
            .any(|fault| fault.hits(host) && matches!(fault.fault.what, What::ForgedSpecs { .. }));
        let has_liar = self.disturbances(Harm::Silence).any(|fault| matches!(fault.fault.what, What::Lies { .. }));
        let vouches =
            !driver.view().is_isolated && self.oracle.view(host).iter().any(|(_, row)| row.status == Status::Ready);
        let since_us =
            self.wrong_since((host, host, Topic::View), !(is_mute && vouches)).map(|us| us.max(self.turnover_us(host)));
        let limit_us = look.deadlines.settle_us + micros(self.cluster.config().alone_timeout);
        let holds = since_us.is_none_or(|since_us| self.now_us() < since_us + limit_us)
            || self.excuse(Excuse::AttackPassesCut, is_forger || has_liar);
        self.promise(Rule::Late, holds, |_| {
            format!("{host} reaches no node, and still lists members as ready without being isolated")
        });
    }

    /// Of two nodes with one id that both reach a third node, one yields.
    fn judge_clone(&mut self, look: &Look, clone: HostId) {
        let original =
            self.hosts().take_while(|host| *host < clone).find(|host| self.node_id(*host) == self.node_id(clone));
        let Some(original) = original else { return };
        let is_witness = |third: &HostId| {
            [original, clone]
                .iter()
                .all(|host| self.sound_since(*host, *third).is_some() && self.acquainted_since(*host, *third).is_some())
        };
        let is_silent = [original, clone].iter().any(|host| self.node(*host).is_none_or(Node::is_muted));
        let is_right = is_silent || !look.quiet.keys().any(is_witness);
        let since_us = self.wrong_since((original, clone, Topic::Clone), is_right);
        // Each of them has to learn twice that the other has taken a higher generation.
        let due_us = since_us.map(|since_us| since_us + 2 * look.deadlines.settle_us);
        let holds = due_us.is_none_or(|due_us| self.now_us() < due_us)
            || self.excuse(Excuse::Removed, self.oracle.specs.is_removed(self.node_id(clone)));
        self.promise(Rule::Late, holds, |_| format!("{original} and {clone} have one id, and both still speak"));
    }
}
