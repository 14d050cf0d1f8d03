//! What two member lists tell each other so that only their differences travel: digests of buckets, then the versions in the buckets that differ.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Members;
use crate::node::context::Context;
use crate::node::members::member::{Identity, SwimState};
use crate::node::members::stored_meta::digest_part;
use crate::node::mutants::Mutant;
use crate::node::time::Now;
use crate::record::NodeId;
use crate::wire::rpc::{MEMBER_BUCKETS_MAX, MemberBuckets, MemberDifferences, MemberVersion};

/// Members in one bucket, at most on average.
const MEMBERS_PER_BUCKET: usize = 8;

pub(super) const fn state_of(member: &MemberVersion) -> SwimState {
    let MemberVersion { id, version, addr, incarnation, liveness } = *member;
    SwimState { identity: Identity { id, generation: version.generation, addr }, incarnation, liveness }
}

/// Whether a node that has `known` would learn something from `other`.
pub(super) fn is_news(known: &MemberVersion, other: &MemberVersion) -> bool {
    state_of(known).is_superseded_by(&state_of(other)) || known.version < other.version
}

fn bucket_of(id: NodeId, count: usize) -> usize {
    usize::from(id.as_bytes().first_chunk().copied().map_or(0, u16::from_be_bytes)).checked_rem(count).unwrap_or(0)
}

/// The finaliser of `SplitMix64`, which is in the public domain.
const fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// What a member adds to the digest of its bucket. `part` covers its id and version.
fn share(salt: u64, member: &MemberVersion, part: u128) -> u32 {
    let ip = match member.addr.ip() {
        IpAddr::V4(ip) => u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    let state = u64::from(member.addr.port()) << 32 | u64::from(member.incarnation) << 8 | member.liveness as u64;
    let halves = [part >> 64, part, ip >> 64, ip].map(|half| u64::try_from(half & u128::from(u64::MAX)).unwrap_or(0));
    u32::try_from(halves.into_iter().chain([state]).fold(salt, |hash, word| mix(hash ^ word)) >> 32).unwrap_or(0)
}

impl Members {
    /// The members that this node can tell others of, itself included, each with its [`digest_part`].
    fn versions(&self, core: &Context) -> impl Iterator<Item = (MemberVersion, u128)> {
        let others = self.list.iter_signed().map(|(SwimState { identity, incarnation, liveness }, meta)| {
            let (Identity { id, addr, .. }, version) = (identity, meta.signed.head.version);
            (MemberVersion { id, version, addr, incarnation, liveness }, meta.digest_part)
        });
        let (Identity { id, addr, .. }, version) = (core.me, self.signed_meta.head.version);
        let liveness = crate::wire::rpc::Liveness::Alive;
        let own = MemberVersion { id, version, addr, incarnation: core.incarnation, liveness };
        others.chain([(own, digest_part(id, version.generation, version))])
    }

    /// The members in some of `count` buckets.
    pub(super) fn versions_in(&self, core: &Context, count: usize, buckets: &[u16]) -> Vec<MemberVersion> {
        let buckets: BTreeSet<_> = buckets.iter().copied().map(usize::from).collect();
        self.versions(core)
            .map(|(member, _)| member)
            .filter(|member| buckets.contains(&bucket_of(member.id, count)))
            .collect()
    }

    fn digests(&self, core: &Context, salt: u64, count: usize) -> Vec<[u8; 4]> {
        let mut sums = vec![0_u32; count];
        for (member, part) in self.versions(core) {
            if let Some(sum) = sums.get_mut(bucket_of(member.id, count)) {
                *sum = sum.wrapping_add(share(salt, &member, part));
            }
        }
        sums.into_iter().map(u32::to_be_bytes).collect()
    }

    /// This node's list in brief.
    pub(super) fn buckets(&self, core: &Context, salt: u64) -> MemberBuckets {
        let members = self.list.len() + 1;
        let count = members.div_ceil(MEMBERS_PER_BUCKET).next_power_of_two().min(MEMBER_BUCKETS_MAX);
        let digests = self.digests(core, salt, count);
        MemberBuckets { count: u32::try_from(members).unwrap_or(u32::MAX), salt, digests }
    }

    /// The buckets in which another list differs from this node's.
    pub(super) fn differing(&self, core: &Context, theirs: &MemberBuckets) -> Vec<u16> {
        let own = self.digests(core, theirs.salt, theirs.digests.len());
        let pairs = (0..).zip(own.iter().zip(&theirs.digests)).skip(usize::from(core.config.has(Mutant::SkipBucket)));
        pairs.filter(|(_, (own, theirs))| own != theirs).map(|(bucket, _)| bucket).collect()
    }

    /// Serves [`Request::CompareMembers`](crate::wire::rpc::Request::CompareMembers).
    pub(in crate::node) fn compare_members(
        &self,
        core: &Context,
        now: Now,
        (count, buckets): (u16, &[u16]),
        theirs: &[MemberVersion],
    ) -> MemberDifferences {
        let mut theirs: BTreeMap<_, _> = theirs.iter().map(|member| (member.id, member)).collect();
        let mut differences = MemberDifferences::default();
        for own in self.versions_in(core, count.into(), buckets) {
            let known = theirs.remove(&own.id);
            if known.is_none_or(|known| is_news(known, &own)) {
                differences.members.extend(self.member_entry(core, now, own.id));
            }
            differences.outdated.extend(known.filter(|known| is_news(&own, known)).map(|known| known.id));
        }
        // The requester may have the digests of an earlier process, whose list was longer.
        if !core.is_complete && differences.members.iter().all(|member| member.id() != core.me.id) {
            differences.members.push(self.own_entry(core));
        }
        MemberDifferences { unlisted: theirs.into_keys().collect(), ..differences }
    }
}
