//! Excuses: the reasons for which a broken promise is no violation. Each of them is something that a passed run has not judged.
//!
//! A sweep counts them. An excuse is for what the design accepts: a true fault stays red, with a plan in `sim/tests/known`.
//! `sim/corner-cases.md` has the same sentences, and a test compares both.

use super::Checks;

/// The figure of an excuse has this prefix.
pub const EXCUSE_PREFIX: &str = "excused_";

macro_rules! excuses {
    ($($excuse:ident $name:literal: $what:literal,)*) => {
        /// An excuse.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Excuse { $($excuse,)* }
        const ALL: &[Excuse] = &[$(Excuse::$excuse,)*];
        /// The name of each excuse, and what a user would see.
        pub const EXCUSES: &[(&str, &str)] = &[$(($name, $what),)*];
    };
}

excuses! {
    // Nodes that are no plain members
    Cloned "cloned": "Two machines run with one node id, so what either of them shows or is shown as may be wrong.",
    Removed "removed": "A node that an operator has removed, or that is saying goodbye, still runs, and members need not treat it as one of them.",
    OtherCa "other_ca": "A node trusts other CAs than its peer, so they refuse each other until it joins again.",
    FaultyPair "faulty_pair": "A running node is not listed as ready while a fault is on it, on the observer or between them. It does not stay down while both can connect.",
    NoAddress "no_address": "Two running nodes do not find each other, as neither has the other's present address.",

    // Failures
    FalseAlarms "false_alarms": "A node that was suspected before stays suspect for longer than the profile says when it really fails.",
    LaterFault "later_fault": "A failed node stays suspect for longer because other nodes or paths have failed or recovered meanwhile.",
    SickProber "sick_prober": "A failed node stays suspect while the observer has fewer than two healthy peers, and another member is sick.",
    MutedProber "muted_prober": "A failed node stays suspect while the observer has fewer than two healthy peers, and another member is the muted copy of a disk.",
    Isolated "isolated": "A node that says that it is isolated, or has just said so, keeps a failed member in its list as it was.",
    StalledObserver "stalled_observer": "A node that is paused, overloaded or out of descriptors, or has just been, still lists a failed member as ready.",
    SharedAddress "shared_address": "A node lists the old and the new node at one address for over 2 s while a fault keeps it from probing them.",
    AttackPassesCut "attack_passes_cut": "A node that is cut off does not say that it is isolated, because the simulator's forged packets pass each cut.",

    // Suspicions and isolation without a fault
    UnmeasuredDistance "unmeasured_distance": "A member that is over 100 ms away is suspect for a moment soon after its start, before its distance is measured.",
    LiarEndsWindow "liar_ends_window": "A node is down before its announced restart window has ended, because a member lies.",
    IsolatedByRestarts "isolated_by_restarts": "A node says that it is isolated because the other daemons have ended after an announcement, or while it joined.",
    MissedRefusals "missed_refusals": "A node says that it is isolated because far members were killed before it had measured their distance.",

    // Leaves, removals and retention
    GoodbyeBesideFault "goodbye_beside_fault": "A leave or an announced restart reaches no member or not all, because of a fault, a recent start or the lack of a peer.",
    LeaveWithLongMetadata "leave_with_long_metadata": "A node with over 1,000 bytes of metadata leaves, and far members list it as suspect or down for a moment.",
    ForgottenByOthers "forgotten_by_others": "A node that has restarted drops a member from its disk at once, because the other members have forgotten it.",

    // Generations
    ClockFarBehind "clock_far_behind": "A node whose clock is over 6 s behind uses a generation that its disk lacks, so its next start may repeat it.",

    // Starts and tables
    JoinBesideFault "join_beside_fault": "A node that has started is not joined, and lacks entries or endpoints, for up to 30 s while other members are sick.",
    TablesBesideFault "tables_beside_fault": "A node calls its lists complete without a member's endpoints, within 15 s of a fault anywhere in the cluster.",
    OwnerWasDown "owner_was_down": "A joined node lacks the endpoints of a member that was down a moment ago.",
    TableNotSpread "table_not_spread": "A node calls its lists complete without endpoints that the node that vouched for them lacks, too.",
    MemberFoundLate "member_found_late": "New nodes are joined among themselves, and lack the endpoints of a member that they find later.",
    AwaitedTables "awaited_tables": "A member that has returned is ready, and gets no traffic until its new endpoints have arrived.",
    LostTablesOnFullDisk "lost_tables_on_full_disk": "Nodes keep the former endpoints of a member that has lost its tables, while its disk takes no write.",
    ConflictsAfterDown "conflicts_after_down": "Two nodes report different address conflicts, because they have different last records of an owner that is down.",

    // Spec entries and CA rotations
    VoidEntry "void_entry": "A change is missing or undone, because its signer had been demoted, or its node was removed.",
    HiddenByVoidEntry "hidden_by_void_entry": "A member has confirmed `--wait` and lacks the change, because a later change that turned out to be void had replaced it.",
    OnceDemoted "once_demoted": "A manager refuses a change after a demotion that is void or was taken back.",
    EntryLostWithDisks "entry_lost_with_disks": "Another change than the latest is in force, in a run in which a change was lost with all disks that had it.",
    DisputedDeletion "disputed_deletion": "Some nodes keep a value that other nodes refuse, because the value and its deletion have the same timestamp.",
    ValueDuringSync "value_during_sync": "A node that has just joined shows a deleted value for a moment, which a third node has given it.",
    UnprovenEntry "unproven_entry": "An entry does not spread or is not loaded, because it is signed only under a CA that a rotation has ended.",
    MissedRotation "missed_rotation": "A node that has missed a CA rotation joins without the entries of its peer.",
    LastCaStepMissing "last_ca_step_missing": "A node that was admitted just after a CA rotation lacks older entries, while its peer lacks the last step of that rotation.",
    OldProofBesideFault "old_proof_beside_fault": "A rotation ends while the disk of a member still has an entry under the old CA, within 15 s of a fault.",
    RivalCaStep "rival_ca_step": "A manager confirms a step of a rotation, and shows another step.",
    LostCaKey "lost_ca_key": "A rotation waits until `gossipctl ca --rotate --restart`, because no manager has the key of the new CA any more.",

    // Calls
    TurnAfterLoss "turn_after_loss": "A deploy leaves fewer than half of the servers after a partition, a restart or a removal, or before its node knows all servers. Each node decides by what it sees.",
    WaitGivenUp "wait_given_up": "A `--wait` has not returned after 30 s, in which a fault, a full disk or a network agent has held it up.",

    // A cluster at rest
    KeyAnnouncements "key_announcements": "A cluster at rest sends more news than usual, because nodes announce new session keys.",
    NoLastCalm "no_last_calm": "Lists and disks are not compared at the end, because a fault lasts or a node has just started or stopped.",
    LateWrite "late_write": "Lists and disks are not compared at the end, because a daemon has just changed something.",
    SplitForGood "split_for_good": "Lists and disks are not compared at the end, because some members have not found or accepted each other in time.",
}

impl Checks {
    pub(crate) fn count_excuse(&self, excuse: Excuse) {
        *self.excused.borrow_mut().entry(excuse).or_default() += 1;
    }

    /// How often each of [`EXCUSES`] has applied, by the name of its figure.
    pub(crate) fn excuse_counts(&self) -> impl Iterator<Item = (String, u64)> {
        let count = |excuse| self.excused.borrow().get(excuse).copied().unwrap_or_default();
        ALL.iter().zip(EXCUSES).map(move |(excuse, (name, _))| (format!("{EXCUSE_PREFIX}{name}"), count(excuse)))
    }
}
