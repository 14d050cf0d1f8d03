//! Rare states, and how often a hunt has reached them. A sweep that never reaches a state says nothing about the code behind it.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Write as _};

use gossipd::driver::{Notice, View};
use gossipd::node::{Cause, Degraded, Event, SpecRefused};
use gossipd::wire::DropCause;

use super::World;
use super::host::HostId;

/// The figure of a state has this prefix.
pub const FIGURE_PREFIX: &str = "reached_";

macro_rules! states {
    ($($state:ident $name:literal: $what:literal,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Rare { $($state,)* }
        const ALL: &[Rare] = &[$(Rare::$state,)*];
        /// The name of each state, and its meaning.
        pub const STATES: &[(&str, &str)] = &[$(($name, $what),)*];
    };
}

states! {
    FaultDuringSync "fault_during_sync": "a fault begins while a request or its answer is under way",
    FaultBeforeStoring "fault_before_storing": "a fault begins while a write is on its way to the disk",
    FaultBeforeSending "fault_before_sending": "a fault begins between storing and sending",
    FaultAfterStart "fault_after_start": "a fault begins just after a start or a join",
    FaultDuringDetection "fault_during_detection": "a fault begins with a suspicion or a return",
    CalmBesideFault "calm_beside_fault": "nodes have to agree while a fault of other nodes lasts",
    FailureDeadline "failure_deadline": "a failure outlasts a deadline, and no excuse lifts that deadline",
    SingleFailure "single_failure": "that deadline is the time of the profile",
    FailureBesideFault "failure_beside_fault": "a failure outlasts its deadline while a fault of other nodes lasts",
    LateNetwork "late_network": "a node waits for members after its network has come over 10 s late",
    Audit "audit": "all lists and disks of a cluster at rest are compared",
    LastAudit "last_audit": "they are compared at the end of the run",
    PacketLoss "packet_loss": "all paths lose packets",
    LastAuditWithLoss "last_audit_with_loss": "lists and disks are compared at the end of such a run",
    Refutation "refutation": "a node refutes a suspicion",
    Return "return": "a running node was listed as down, and takes a new generation",
    DownBesideMildFault "down_beside_mild_fault": "a node that is listed as down has to return while a mild fault lasts, such as blocked UDP",
    HeldDown "held_down": "a node is listed as down, and may not return yet",
    UnstoredGeneration "unstored_generation": "a node uses a generation that its disk lacks",
    Isolated "isolated": "a node reports that it is isolated",
    UdpBlocked "udp_blocked": "a node reports that only TCP works",
    NoQuorum "no_quorum": "too few probers answer in a round",
    Unreached "unreached": "a member is ready behind a broken link",
    Muted "muted": "a clone yields to its original",
    Reaped "reaped": "a member leaves the list after its retention time",
    Replaced "replaced": "a member is gone because a new node has its address",
    Removed "removed": "a node learns that it was removed",
    KeyExpired "key_expired": "a process outlives its first session key",
    UnknownKey "unknown_key": "a datagram has a session key that its receiver lacks",
    BufferOverflow "buffer_overflow": "a receive buffer overflows",
    WriteQueueFull "write_queue_full": "too many changes wait for a disk",
    TooManyWaits "too_many_waits": "a node refuses a further `--wait`",
    WriteFailed "write_failed": "a full disk refuses a write of endpoints",
    WatcherLagged "watcher_lagged": "a watcher falls behind the history",
    ClockTie "clock_tie": "two managers sign one key at the same time",
    VoidEntry "void_entry": "a late demotion makes an entry void",
    StaleEntry "stale_entry": "a node refuses an entry that a later entry has replaced",
    DeletionCollected "deletion_collected": "a deletion expires",
    RestoredValue "restored_value": "a node is restored with a value that was deleted since its backup",
    ManagerDemoted "manager_demoted": "a manager demotes or removes another manager",
    DemotionRotates "demotion_rotates": "a CA rotation begins with that change",
    Stranger "stranger": "a node joins through a manager that has not heard of its removal",
    OperatorAdmits "operator_admits": "an operator admits a node for which no remaining manager has signed",
    CaKeyMissing "ca_key_missing": "a manager follows a rotation without the key of the new CA",
    CaRotated "ca_rotated": "a CA rotation ends",
    SpecWait "spec_wait": "a `--wait` for a spec entry returns",
    EndpointWait "endpoint_wait": "a `--wait` for endpoints returns",
    AddressConflict "address_conflict": "two endpoints have one address",
    TurnYielded "turn_yielded": "a deploy withdraws its mark, as another one has a lower rank",
    TurnBesideFault "turn_beside_fault": "a deploy gets its turn while a fault lasts",
    LeaseEnded "lease_ended": "a lease ends",
    BootWithdrawal "boot_withdrawal": "a start withdraws an endpoint of an earlier boot",
}

/// What a run has reached.
#[derive(Debug, Default)]
pub(super) struct Reached {
    states: BTreeMap<Rare, u64>,
    /// The inputs that nodes have got, by the names of their variants.
    inputs: BTreeMap<String, u64>,
}

/// Takes the first piece of a derived `Debug`, which is the name of the variant.
struct FirstPiece(String);

impl fmt::Write for FirstPiece {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        self.0.push_str(piece);
        Err(fmt::Error)
    }
}

impl World {
    /// How often a hunt has reached each state of [`STATES`], by the name of its figure.
    pub(crate) fn reached_states(&self) -> impl Iterator<Item = (String, u64)> {
        let count = |state| self.reached.states.get(state).copied().unwrap_or_default();
        ALL.iter().zip(STATES).map(move |(state, (name, _))| (format!("{FIGURE_PREFIX}{name}"), count(state)))
    }

    /// The commands, writes, spec values and errors of RPCs that the nodes of a hunt have got, such as `Command::Leave`.
    pub fn inputs_given(&self) -> impl Iterator<Item = &str> {
        self.reached.inputs.keys().map(String::as_str)
    }

    pub(super) fn reach(&mut self, state: Rare) {
        *self.reached.states.entry(state).or_default() += 1;
    }

    pub(super) fn reach_if(&mut self, state: Rare, is_reached: bool) {
        if is_reached {
            self.reach(state);
        }
    }

    /// A node gets a variant of the enum `kind`.
    pub(super) fn note_input(&mut self, kind: &str, input: &impl Debug) {
        if self.promises.are_judged() {
            let mut name = FirstPiece(format!("{kind}::"));
            // The error only ends the formatting.
            let _ = write!(name, "{input:?}");
            *self.reached.inputs.entry(name.0).or_default() += 1;
        }
    }

    pub(super) fn reach_by_event(&mut self, event: &Event) {
        let state = match event {
            Event::Member { cause: Cause::Reaped, .. } => Rare::Reaped,
            Event::Member { cause: Cause::Replaced(_), .. } => Rare::Replaced,
            Event::Member { new: Some(new), .. } if new.is_unreached => Rare::Unreached,
            Event::Spec { old: Some(old), new: None, .. } if old.is_deletion() => Rare::DeletionCollected,
            Event::Spec { old: Some(old), new: Some(new), .. } if new.timestamp < old.timestamp => Rare::VoidEntry,
            Event::Health(health) if health.reasons.contains(&Degraded::Isolated) => Rare::Isolated,
            Event::Health(health) if health.reasons.contains(&Degraded::UdpBlocked) => Rare::UdpBlocked,
            Event::IdentityConflict { yields: true, .. } => Rare::Muted,
            Event::AddressConflict { .. } => Rare::AddressConflict,
            Event::Removed(_) => Rare::Removed,
            _ => return,
        };
        self.reach(state);
    }

    pub(super) fn reach_by_view(&mut self, view: View) {
        self.reach_if(Rare::HeldDown, view.is_held_down);
    }

    pub(super) fn reach_by_notice(&mut self, notice: &Notice) {
        self.reach(match notice {
            Notice::Withdrawn(..) => Rare::BootWithdrawal,
            Notice::LeaseEnded(_) => Rare::LeaseEnded,
            Notice::UnstoredGeneration(_) => Rare::UnstoredGeneration,
        });
    }

    /// The process on `host` ends, or the run does.
    pub(crate) fn reach_by_counters(&mut self, host: HostId) {
        let Some(stats) = self.node(host).map(|node| node.stats().clone()) else { return };
        self.reach_if(Rare::Refutation, stats.refutations > 0);
        self.reach_if(Rare::Return, stats.new_generations > 0);
        self.reach_if(Rare::NoQuorum, stats.rounds_without_quorum > 0);
        self.reach_if(Rare::UnknownKey, stats.drops().any(|(cause, count)| cause == DropCause::Key && count > 0));
        self.reach_if(
            Rare::StaleEntry,
            stats.specs_refused().any(|(why, count)| why == SpecRefused::Stale && count > 0),
        );
        self.reach_if(Rare::WatcherLagged, self.watcher_counts().lagged > 0);

        // A key lasts a quarter longer at most, and is deleted a minute later.
        let key_s = self.cluster.config().session_key_ttl.as_secs() * 5 / 4 + 60;
        self.reach_if(Rare::KeyExpired, self.now_us() - self.host(host).started_us() > key_s * 1_000_000);
    }
}
