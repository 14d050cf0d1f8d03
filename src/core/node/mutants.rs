//! Mutants: nodes with a mistake on purpose, behind the feature `mutants`. The simulator has to detect each of them; otherwise
//! its checks are worthless. Without the feature, all conditions here are constant `false`.
//!
//! The word is not *fault*: in the simulator, that is what happens to hosts and networks.

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident = $word:literal,)+) => {
        /// A node with a mistake on purpose (mutation testing).
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Mutant {
            $($(#[$doc])* $name,)+
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// The name on the command line.
            pub const fn word(self) -> &'static str {
                match self { $(Self::$name => $word,)+ }
            }
        }
    };
}

mutants! {
    /// A member that is down becomes alive in the same generation, by an update of any node.
    Resurrect = "resurrect",
    /// An older incarnation replaces a newer one.
    OlderIncarnation = "older-incarnation",
    /// Listeners miss one of 16 changes of members.
    SkipEvent = "skip-event",
    /// The node lists itself as down once it was suspected.
    SelfDown = "self-down",
    /// Datagrams may be one byte too long.
    LongDatagram = "long-datagram",
    /// A member is suspected without indirect probes.
    NoIndirectProbes = "no-indirect-probes",
    /// The neighbours of a node decide alone about a far member.
    NoDetours = "no-detours",
    /// The node suspects no member, and reports the target of each indirect probe as paused.
    FalsePause = "false-pause",
    /// The node does not refute suspicions.
    NoRefutation = "no-refutation",
    /// A node that receives nothing suspects all members.
    NeverIsolated = "never-isolated",
    /// An unresponsive process is treated like a failed machine.
    NoPatience = "no-patience",
    /// Gossip continues while there are no updates.
    NeedlessGossip = "needless-gossip",
    /// A leave is treated as a failure.
    IgnoreLeave = "ignore-leave",
    /// The node does not search for lost members.
    NoLostMemberSearch = "no-lost-member-search",
    /// A comparison of member lists leaves out the first bucket.
    SkipBucket = "skip-bucket",
    /// After a forged datagram, the node declares a member down.
    TrustForged = "trust-forged",
    /// The node suspects no member, and does not answer requests for indirect probes.
    NoSuspicion = "no-suspicion",
    /// A spec entry is accepted without a valid signature.
    TrustUnsigned = "trust-unsigned",
    /// Spec entries are not broadcast.
    NoSpecBroadcast = "no-spec-broadcast",
    /// An older spec entry replaces a newer one.
    OlderSpec = "older-spec",
    /// Spec entries of other nodes are not stored on the disk.
    SkipStore = "skip-store",
    /// A node counts as joined before it has synced the spec entries.
    EarlyJoin = "early-join",
    /// There is no anti-entropy of spec entries.
    NoSpecSync = "no-spec-sync",
    /// A node that joins does not fetch the deletions of managers.
    NoDeletionHandover = "no-deletion-handover",
    /// A node acknowledges changes that it does not have.
    FalseAcks = "false-acks",
    /// Listeners do not see new spec entries.
    HideSpecEvents = "hide-spec-events",
    /// Timestamps of spec entries come from the wall clock alone.
    WallClock = "wall-clock",
    /// Messages of removed nodes are accepted.
    AcceptRemoved = "accept-removed",
    /// While the rotation after a removal waits, every node with a certificate counts.
    AdmitStrangers = "admit-strangers",
    /// Spec entries of a demoted manager are accepted.
    TrustDemoted = "trust-demoted",
    /// The member list does not follow the spec entries about a member.
    StaleMemberSpec = "stale-member-spec",
    /// A node changes the endpoint deltas that it forwards.
    TamperDeltas = "tamper-deltas",
    /// A delta is applied although an earlier one is missing.
    Gap = "gap",
    /// An older delta is applied.
    OlderDelta = "older-delta",
    /// The endpoints of a member that goes down are not marked as such.
    Unmarked = "unmarked",
    /// The node starts without its own stored tables.
    LoseOwnEndpoints = "lose-own-endpoints",
    /// Records of the node's earlier generations stay as they were.
    KeepOldGenerations = "keep-old-generations",
    /// Digests cover the owners of tables, but not the content.
    OwnersOnlyDigest = "owners-only-digest",
    /// There is no anti-entropy of endpoint tables.
    NoEndpointSync = "no-endpoint-sync",
    /// A node that detaches from a network keeps the tables of that network.
    KeepNetwork = "keep-network",
    /// Listeners miss one of 16 changes of endpoints.
    HideEndpointEvents = "hide-endpoint-events",
    /// Deltas are not forwarded.
    NoDeltaForwarding = "no-delta-forwarding",
    /// A snapshot lacks one object.
    ShortSnapshot = "short-snapshot",
    /// A watcher that resumes gets one change again.
    RepeatChange = "repeat-change",
    /// A watcher that is too slow is not told that it has missed changes.
    SilentLag = "silent-lag",
    /// Watchers may resume from changes that were already dropped.
    ResumeTooOld = "resume-too-old",
    /// Old changes are never dropped.
    KeepAllChanges = "keep-all-changes",
    /// A member that returns with a new start is listed as ready before its new tables have arrived.
    ReadyBeforeTable = "ready-before-table",
    /// The result of a check takes effect only when the disk has it.
    ResultsWaitForDisk = "results-wait-for-disk",
    /// The lists count as complete after any sync.
    TrustFirstSync = "trust-first-sync",
    /// Any datagram of a member ends an isolation.
    HearingEndsIsolation = "hearing-ends-isolation",
    /// A node says that it has the tables of a network as soon as it is attached.
    TrustEmptyNetwork = "trust-empty-network",
    /// The lowest node id gets an address, whichever endpoint had it first.
    IgnoreClaims = "ignore-claims",
    /// A node that hears no other node does not prefer its own endpoints.
    NeverCutOff = "never-cut-off",
    /// The node does not check its paths to near members.
    NoNearChecks = "no-near-checks",
    /// Without proof, only a datagram tells a node that it is listed as down.
    ReturnNeedsUdp = "return-needs-udp",
    /// A command takes its turn without a mark.
    SkipMark = "skip-mark",
}

impl Mutant {
    /// Whether this is the chosen mutant.
    #[inline]
    pub const fn is_chosen(self, chosen: Option<Self>) -> bool {
        cfg!(feature = "mutants") && matches!(chosen, Some(mutant) if mutant as u8 == self as u8)
    }
}
