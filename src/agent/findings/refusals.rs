//! What operators are told if members run, but their certificates and this node's are refused: who has to do what.

use gossipd_core::node::Member;
use gossipd_core::record::{NodeId, Role, Status};
use gossipd_core::wire::certificate::ca_tag;

use crate::agent::net::refused::{
    Cause, RESTORED_MANAGER, Side, WRONG_CLOCK, differs_from, leave_or_follow, rejoin_here,
};
use crate::agent::protocol_task::rpc_client::Untrusted;
use crate::agent::security::Trust;

/// Names listed in a finding; further ones are only counted.
const NAMES_MAX: usize = 5;

/// A member that runs and is not reached.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Refusal {
    id: NodeId,
    name: String,
    /// The role in its certificate.
    role: Role,
    /// It is listed as down here.
    is_down: bool,
    cause: Cause,
    /// It says that this node was removed from the cluster.
    is_removal: bool,
}

/// All such members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::agent) struct Refusals {
    all: Vec<Refusal>,
    /// Another member accepts this node's certificate.
    is_accepted: bool,
    /// The only manager, if it was restored from a backup that is older than this worker's CA.
    restored_manager: Option<String>,
}

impl Refusals {
    /// `others`: all members but this node. `trusted`: the CAs that this node trusts. `has_newer_manager`: a manager among the seeds
    /// has a newer CA.
    pub(in crate::agent) fn among(
        others: &[&Member],
        trusted: &[Vec<u8>],
        trust: &Trust,
        untrusted: &Untrusted,
        has_newer_manager: bool,
    ) -> Self {
        let trusted: Vec<_> = trusted.iter().map(|ca| ca_tag(ca)).collect();
        let refusal = |member: &&&Member| {
            let ca = member.meta.as_ref().map_or(0, |record| record.details.certificate_ca);
            let (id, addr) = (member.swim.identity.id, member.swim.identity.addr);
            let found = untrusted.get(addr);
            let cause = match member.status {
                // It has got a new CA since, and does not accept this node's certificate any more.
                status if status.is_up() && ca != 0 && !trusted.contains(&ca) => Cause::Ca(Side::Here),
                Status::Down => trust.why_refused(found.as_ref()?),
                _ => return None,
            };
            let is_removal = found.as_ref().is_some_and(|found| found.is_removal);
            let role = found.as_ref().map(|found| found.peer.role).or(member.role()).unwrap_or(Role::Worker);
            let is_down = member.status == Status::Down;
            Some(match found.filter(|found| is_down && found.peer.id != id) {
                // Another node of this cluster has the address. It tells nothing about the member.
                Some(other) => {
                    let name = format!("the node at {addr}");
                    Refusal { id: other.peer.id, name, role, is_down: false, cause, is_removal }
                }
                None => Refusal { id, name: name(member), role, is_down, cause, is_removal },
            })
        };
        let all: Vec<_> = others.iter().filter_map(|member| refusal(&member)).collect();
        let is_accepted = others
            .iter()
            .any(|member| member.status.is_up() && all.iter().all(|refusal| refusal.id != member.swim.identity.id));
        // With a manager, the newer CA is that of the cluster, whichever manager this node still reaches.
        let is_behind = has_newer_manager
            || all.iter().any(|refusal| refusal.role == Role::Manager && refusal.cause == Cause::Ca(Side::Here));
        let found = Self { all, is_accepted, restored_manager: None };
        if is_behind { found } else { found.following_managers(trust.role(), others) }
    }

    /// Workers follow the managers. If the only one was restored from an old backup, they have to join it again, though their CA is
    /// newer. And a worker that has done so need not follow the others.
    fn following_managers(mut self, role: Role, others: &[&Member]) -> Self {
        let is_accepted = |member: &&&Member| {
            let is_manager = member.status.is_up() && member.role() == Some(Role::Manager);
            is_manager && self.all.iter().all(|refusal| refusal.id != member.swim.identity.id)
        };
        let has_manager = role == Role::Manager || others.iter().any(|member| is_accepted(&member));
        for one in self.all.iter_mut().filter(|_| role == Role::Worker) {
            match (one.cause, one.role) {
                (Cause::Ca(Side::There), Role::Manager) if !has_manager => {
                    one.cause = Cause::Ca(Side::Here);
                    self.restored_manager = Some(one.name.clone());
                }
                (Cause::Ca(Side::Here), Role::Worker) if has_manager => one.cause = Cause::Ca(Side::There),
                _ => {}
            }
        }
        self
    }

    fn names(&self, fits: impl Fn(&Refusal) -> bool) -> Vec<String> {
        self.all.iter().filter(|refusal| fits(refusal)).map(|refusal| refusal.name.clone()).collect()
    }

    /// Whether this node has to do something, so that a finding of its own says why the member is not reached.
    fn is_here(&self, one: &Refusal) -> bool {
        match one.cause {
            Cause::Ca(side) | Cause::Expired(side) => side == Side::Here,
            Cause::Clock(_) => !self.is_accepted,
        }
    }

    /// Whether a finding about this node explains why the member is down here.
    pub(in crate::agent) fn is_explained(&self, member: &Member) -> bool {
        self.all.iter().any(|refusal| refusal.id == member.swim.identity.id && self.is_here(refusal))
    }

    /// Whether managers may run though this node reaches none: then no new one is needed.
    pub(in crate::agent) fn explain_missing_managers(&self) -> bool {
        self.all.iter().any(|refusal| refusal.role == Role::Manager || self.is_here(refusal))
    }

    /// What is wrong if this node has to join again, and the remedy.
    pub(in crate::agent) fn unknown_ca(&self, role: Role) -> Option<(String, String)> {
        let is_unknown = |refusal: &Refusal| refusal.cause == Cause::Ca(Side::Here);
        let names = self.names(is_unknown);
        if names.is_empty() {
            return None;
        }
        let managers = self.names(|refusal| is_unknown(refusal) && refusal.role == Role::Manager);
        let is_removed = self.all.iter().any(|refusal| is_unknown(refusal) && refusal.is_removal);
        let remedy = match (role, &self.restored_manager, managers.first()) {
            (_, Some(restored), _) => leave_or_follow(restored),
            (Role::Manager, None, None) if !is_removed => RESTORED_MANAGER.to_owned(),
            (_, None, manager) => rejoin_here(role, manager.map(String::as_str), is_removed),
        };
        let what = format!(
            "this node does not know the CA of {}: the cluster's CA was changed while it was away, or a disk was restored from an older backup, and they refuse each other's connections",
            list(&names)
        );
        Some((what, remedy))
    }

    /// What is wrong with the clocks, and the remedy, if no member accepts this node's certificate for that reason.
    pub(in crate::agent) fn clock_here(&self) -> Option<(String, String)> {
        let differing = self.all.iter().filter(|refusal| self.is_here(refusal));
        let (one, ahead_ms) = differing
            .filter_map(|refusal| match refusal.cause {
                Cause::Clock(ahead_ms) => Some((refusal, ahead_ms)),
                _ => None,
            })
            .next()?;
        let what = format!(
            "the clock of this machine is {}, so valid certificates look expired",
            differs_from(&one.name, ahead_ms)
        );
        Some((what, WRONG_CLOCK.to_owned()))
    }

    /// What has to be done on the machines of other members, and how many these are.
    pub(in crate::agent) fn needs_there(&self) -> (String, usize) {
        let there: Vec<_> = self.all.iter().filter(|refusal| refusal.is_down && !self.is_here(refusal)).collect();
        let needs: Vec<_> = there
            .iter()
            .map(|Refusal { name, role, cause, .. }| {
                let fault = match cause {
                    Cause::Clock(ahead_ms) => {
                        let differs = differs_from(name, *ahead_ms);
                        return format!("gossipd runs on {name}, but this machine's clock is {differs}: {WRONG_CLOCK}");
                    }
                    Cause::Expired(_) => "has expired",
                    Cause::Ca(_) => "is of a former CA",
                };
                format!(
                    "gossipd runs on {name}, but its certificate {fault}: run there the command that 'gossipctl join-token {role}' prints on a manager"
                )
            })
            .collect();
        (needs.join("; "), there.len())
    }
}

/// The host name of a member.
pub(in crate::agent) fn name(member: &Member) -> String {
    let record = member.meta.as_ref();
    record.map_or_else(|| member.swim.identity.id.to_string(), |record| record.hostname.clone())
}

/// The first names, and the number of further ones.
pub(in crate::agent) fn list(names: &[impl ToString]) -> String {
    shortened(names, NAMES_MAX)
}

/// The first `count` names, separated by commas, and the number of further ones.
pub(in crate::agent) fn shortened(names: &[impl ToString], count: usize) -> String {
    let named = names.iter().take(count).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(count) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
impl Refusals {
    /// A worker has a CA that this node does not know.
    pub(in crate::agent) fn unknown_to(name: &str) -> Self {
        Self::of(&[(name, Role::Worker, Cause::Ca(Side::Here))], false)
    }

    fn of(all: &[(&str, Role, Cause)], is_accepted: bool) -> Self {
        let refusal = |(n, (name, role, cause)): (u8, &(&str, Role, Cause))| Refusal {
            id: NodeId::from_bytes([n; 16]),
            name: (*name).to_owned(),
            role: *role,
            is_down: true,
            cause: *cause,
            is_removal: false,
        };
        Self { all: (2..).zip(all).map(refusal).collect(), is_accepted, restored_manager: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn the_node_at_fault_is_told_what_to_do() {
        use Role::{Manager, Worker};
        let said = |role, found: &[_], is_accepted| {
            let refusals = Refusals::of(found, is_accepted);
            let here = refusals.unknown_ca(role).or_else(|| refusals.clock_here());
            here.map_or_else(|| refusals.needs_there().0, |(_, remedy)| remedy)
        };
        let ca = |side| Cause::Ca(side);
        let all = [
            said(Worker, &[("w2", Worker, ca(Side::Here)), ("m1", Manager, ca(Side::Here))], true),
            said(Manager, &[("m1", Manager, ca(Side::Here))], false),
            said(Manager, &[("w2", Worker, ca(Side::Here))], false),
            said(Manager, &[("w2", Worker, ca(Side::There))], true),
            said(Manager, &[("m2", Manager, Cause::Expired(Side::There))], true),
            said(Worker, &[("w2", Worker, Cause::Clock(400 * DAY_MS))], true),
            said(Worker, &[("w2", Worker, Cause::Clock(-400 * DAY_MS))], false),
        ];
        insta::assert_snapshot!(all.join("\n"), @"
        run 'gossipctl join-token worker' on manager m1, and here the command that it prints: this node keeps its id, its labels and its endpoints
        run 'gossipctl join-token manager' on manager m1, and here the command that it prints: this node keeps its id, its labels and its endpoints
        if another manager runs, run 'gossipctl join-token manager' there, and here the command that it prints; if no other manager runs, stop gossipd here, and run 'gossipctl init --force-new-cluster' on another node, which loses no setting; to keep this manager and lose the settings that are newer than its backup, run 'gossipctl join-token worker' here, and the printed command on each other node
        gossipd runs on w2, but its certificate is of a former CA: run there the command that 'gossipctl join-token worker' prints on a manager
        gossipd runs on m2, but its certificate has expired: run there the command that 'gossipctl join-token manager' prints on a manager
        gossipd runs on w2, but this machine's clock is 400 days behind that of w2: run 'timedatectl' on these machines: where it says 'System clock synchronized: no', run 'timedatectl set-ntp true'
        run 'timedatectl' on these machines: where it says 'System clock synchronized: no', run 'timedatectl set-ntp true'
        ");
    }
}
