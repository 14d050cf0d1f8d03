//! When a command may take endpoints out of use. `rule` says what has to stay, and [`Turn`] keeps concurrent commands apart.
//!
//! There is no lock and no leader. Commands that start in the same second agree through *marks*, which change no traffic:
//!
//! 1. The command publishes a mark for what it takes out, and waits until the nodes that could compete have it.
//! 2. It goes on if the rule holds without all that other marks cover. Of two commands, at least one sees the mark of the other here,
//!    as each reads only after its own mark has arrived.
//! 3. It withdraws its mark while marks of lower rank alone block it. So the lowest rank gets its turn.
//! 4. It keeps the mark until the other nodes have its change.
//!
//! The caller leases the mark, so it expires if the daemon is killed.

mod census;
mod rule;
mod served;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

pub use self::census::Leaving;
use self::census::{Census, Taken};
use self::rule::Marks;
pub use self::rule::{Away, Need, Shortage};
pub use self::served::{Recalled, Served};
use crate::node::{Instant, Mutant, Node, Now, Write};
use crate::record::network::{EndpointId, EndpointName, NetworkId};
use crate::record::{NodeId, Role};
use crate::reserved::MARK_TASK_PREFIX;
use crate::wire::endpoint_delta::{Scope, VersionRef};

/// The grace time of a mark's lease. If nothing waits for the change, it reaches the other nodes in that time.
pub const MARK_GRACE: Duration = Duration::from_secs(5);
/// How long a command waits for the tables of its substitutes to reach all nodes, and before it asks a member that has come since.
const ROUND: Duration = Duration::from_secs(1);
/// Tables of substitutes that a command asks for, at most. A node has room for few questions.
const SUBSTITUTES_MAX: usize = 4;

/// Why a command cannot go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// It would leave too little of this service.
    Short(String, Shortage),
    /// These nodes do not have its mark. Empty: only the tables of substitutes are still on their way.
    Unconfirmed(Vec<NodeId>),
    /// This node does not know the endpoints of the others.
    NotSynced,
}

/// What stops resolving when a command goes on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Losses {
    /// Services without a usable endpoint.
    pub services: Vec<String>,
    /// Names of the form `TAG.SERVICE`, whose services keep one.
    pub tags: Vec<String>,
}

/// What the caller does next.
#[derive(Debug, Clone)]
pub enum Step {
    /// Make this write under a new lease with [`MARK_GRACE`], and poll again when it is in force.
    Mark(Write),
    /// Make this write, and poll again when it is in force.
    Unmark(Write),
    /// Poll again after the next event of the node, and within a second.
    Wait(Obstacle),
    /// Give up: the rule would not hold even if all other nodes served.
    Refuse(Obstacle),
    /// Make the change. Remove the mark with [`Turn::unmark`] when the other nodes have that change.
    Go(Losses),
}

/// The open questions about a mark.
#[derive(Debug)]
struct Questions {
    since: Instant,
    mark: u32,
    substitutes: Vec<u32>,
}

/// One command.
#[derive(Debug)]
pub struct Turn {
    leaving: Leaving,
    /// The id of the endpoint with its mark.
    mark: EndpointId,
    /// The endpoints that it takes and that have served during its wait. A member of a quorum fails its check when another one goes.
    taken: Taken,
    /// The nodes that have had a service during its wait. The endpoint of a program vanishes while that program restarts.
    holders: BTreeSet<(String, NodeId)>,
    questions: Option<Questions>,
}

impl Turn {
    /// `mark` has to be random.
    pub const fn new(leaving: Leaving, mark: EndpointId) -> Self {
        Self { leaving, mark, taken: Taken::new(), holders: BTreeSet::new(), questions: None }
    }

    /// One round of the steps in the module's header.
    pub fn poll(&mut self, node: &mut Node, served: &Served, now: Now) -> Step {
        let census = Census::take(node, served, self, now);
        let is_marked = node.endpoints().endpoint(self.mark_name(node)).is_some();
        if !is_marked {
            self.stop_asking(node);
        }

        if let Some(step) = self.hindrance(node, &census, Marks::Lower) {
            return if is_marked { Step::Unmark(self.unmark()) } else { step };
        }
        if census.is_contested() && !node.is_mutant(Mutant::SkipMark) {
            if !is_marked {
                let carrier = self.leaving.mark(node.identity().id).carrier(self.task());
                return Step::Mark(Write::Set {
                    network: NetworkId::HOST,
                    endpoints: vec![(self.mark, Some(carrier))],
                });
            }
            if let Some(late) = self.unconfirmed(node, &census, now) {
                return Step::Wait(Obstacle::Unconfirmed(late));
            }
            if let Some(step) = self.hindrance(node, &census, Marks::All) {
                return step;
            }
        }
        self.stop_asking(node);
        Step::Go(census.losses())
    }

    /// What the command would wait for, and what it would take away if it went on now. It changes nothing.
    pub fn preview(&mut self, node: &Node, served: &Served, now: Now) -> (Option<Obstacle>, Losses) {
        let census = Census::take(node, served, self, now);
        match self.hindrance(node, &census, Marks::All) {
            Some(Step::Wait(obstacle) | Step::Refuse(obstacle)) => (Some(obstacle), census.losses()),
            _ => (None, census.losses()),
        }
    }

    /// The write that removes the mark.
    pub fn unmark(&self) -> Write {
        Write::Set { network: NetworkId::HOST, endpoints: vec![(self.mark, None)] }
    }

    /// Ends the open questions. The caller does that when it gives up.
    pub fn stop_asking(&mut self, node: &mut Node) {
        let Some(Questions { mark, substitutes, .. }) = self.questions.take() else { return };
        for nonce in substitutes.into_iter().chain([mark]) {
            node.stop_awaiting_acks(nonce);
        }
    }

    /// The task of the mark. With the id of its node, it is the rank of this command.
    fn task(&self) -> String {
        format!("{MARK_TASK_PREFIX}{}", self.mark)
    }

    const fn mark_name(&self, node: &Node) -> EndpointName {
        EndpointName { network: NetworkId::HOST, owner: node.identity().id, id: self.mark }
    }

    /// What keeps the command from going on, if these marks count.
    fn hindrance(&self, node: &Node, census: &Census, marks: Marks) -> Option<Step> {
        let is_other_up =
            |id: &NodeId| *id != node.identity().id && node.member(*id).is_some_and(|it| it.status.is_up());
        let drains_others = matches!(&self.leaving, Leaving::Nodes(nodes) if nodes.iter().any(is_other_up));
        if !node.is_complete() && (drains_others || !self.taken.is_empty()) {
            return Some(Step::Wait(Obstacle::NotSynced));
        }
        let hopeless = census.shortages(Marks::None).find(|(_, shortage)| shortage.is_hopeless);
        if let Some((service, shortage)) = hopeless {
            return Some(Step::Refuse(Obstacle::Short(service.to_owned(), shortage)));
        }
        let (service, shortage) = census.shortages(marks).next()?;
        Some(Step::Wait(Obstacle::Short(service.to_owned(), shortage)))
    }

    /// The competitors that lack the mark. `None`: all have it.
    fn unconfirmed(&mut self, node: &mut Node, census: &Census, now: Now) -> Option<Vec<NodeId>> {
        // Only the nodes with the services can disable them, and only managers can drain other nodes.
        let me = node.identity().id;
        let mut late = node.members();
        late.retain(|member| {
            let id = member.swim.identity.id;
            let may_compete = census.has_service(id) || member.role().is_none_or(|role| role == Role::Manager);
            let is_asked = member.status.is_up() && node.endpoints().is_attached(NetworkId::HOST, id);
            id != me && may_compete && is_asked && !member.is_shutting_down()
        });
        let mut late: Vec<_> = late.iter().map(|member| member.swim.identity.id).collect();

        let Some(questions) = &self.questions else {
            self.ask(node, census, now);
            return Some(late);
        };
        let confirmed = node.acked_by(questions.mark).unwrap_or_default();
        late.retain(|id| !confirmed.contains(id));
        let is_recent = now.mono < questions.since + ROUND;
        if late.is_empty() {
            let are_substitutes_known = questions.substitutes.iter().all(|nonce| node.has_all_possible_acks(*nonce));
            return (is_recent && !are_substitutes_known).then_some(late);
        }

        // A member that was down at the time of the question has not been asked.
        let asked = node.awaited_acks(questions.mark).unwrap_or_default();
        if !is_recent && late.iter().any(|id| !asked.contains(id)) {
            self.ask(node, census, now);
        }
        Some(late)
    }

    /// Also asks for the tables of substitutes. One may have returned a moment ago, and a proxy that got this command's change first
    /// would have no server.
    fn ask(&mut self, node: &mut Node, census: &Census, now: Now) {
        self.stop_asking(node);
        let me = node.identity().id;
        let mut ask = |(network, owner): (NetworkId, NodeId)| {
            let scope = Scope::Network(network);
            let version = node.endpoints().version(scope, owner);
            node.handle_await_endpoint_acks(now, VersionRef { scope, owner, version })
        };
        let Some(mark) = ask((NetworkId::HOST, me)) else { return };
        let substitutes = census.substitutes().into_iter().take(SUBSTITUTES_MAX).filter_map(ask).collect();
        self.questions = Some(Questions { since: now.mono, mark, substitutes });
    }
}
