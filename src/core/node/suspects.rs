//! Suspects come last.
//!
//! A member that has vanished may stay suspect for seconds. News must not wait for it meanwhile, nor must the next failure. So it forwards
//! nothing, is no prober, and gets no heartbeats, as if it were down already. It still gets probes and deltas, and takes part again with
//! its refutation.

use super::context::Context;
use super::members::member::Identity;
use super::members::member_list::MemberList;
use crate::record::NodeId;
use crate::wire::rpc::Liveness;

/// If a random choice has suspects, the next one draws so many members for each one that is needed.
pub(super) const DRAWS: usize = 8;

pub(super) fn is_suspect(members: &MemberList, id: NodeId) -> bool {
    members.swim(id).is_some_and(|known| known.liveness == Liveness::Suspect)
}

/// `count` random active members, or all if there are fewer. Suspects are among them only if there are too few others.
pub(super) fn choose(core: &mut Context, members: &MemberList, count: usize) -> Vec<Identity> {
    let drawn = members.choose(&mut core.rng, count);
    let suspects: Vec<_> = drawn.iter().copied().filter(|member| is_suspect(members, member.id)).collect();
    if suspects.is_empty() {
        return drawn;
    }

    let mut others = Vec::new();
    for draws in [count.saturating_mul(DRAWS), members.active_count()] {
        others = members.choose(&mut core.rng, draws);
        others.retain(|member| !is_suspect(members, member.id));
        if others.len() >= count {
            break;
        }
    }

    let mut chosen = core.choose_of(others, count);
    chosen.extend(suspects);
    chosen.truncate(count);
    chosen
}
