//! What the benchmark `planner` needs of the agent.

use std::path::Path;
use std::sync::Arc;

use gossipd::api::EndpointSpec;
use gossipd::client::{Client, Standing, Update};
use gossipd::record::NodeId;

use super::Runner;
use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::engine::Docker;
use crate::host::local::Local;
use crate::model::ids::fnv1a;
use crate::model::protocol::AGENT_NUMBER;
use crate::model::volumes::announcement::Announcement;
use crate::planner::plan::{Action, EngineState, OwnNode};
use crate::tasks::access::Access;

/// An agent that plans, and does not act.
pub struct Planning {
    me: NodeId,
    runner: Runner,
}

impl Planning {
    /// The number of this agent.
    pub const AGENT: u16 = AGENT_NUMBER;

    /// The checksum of a stored spec.
    pub fn sum(text: &str) -> u64 {
        fnv1a(text.bytes())
    }

    /// The endpoints of an agent without volumes.
    pub fn announcement() -> Vec<EndpointSpec> {
        Announcement::default().endpoints().unwrap_or_default()
    }

    /// No request goes to `client`.
    pub fn new(client: Client, state_dir: &Path, me: NodeId, snapshot: &Update) -> Self {
        let (tables, engine) = (SharedTables::new(), Arc::new(Docker::new("/nowhere".into())));
        tables.apply(snapshot);
        tables.set_standing(Standing::Current);
        let access = Access::new(Arc::new(client), engine, tables, Local::default(), Blobs::new(state_dir));
        let mut runner = Runner::new(access, state_dir, tokio::sync::mpsc::channel(1).0);
        runner.own.adopt(me);
        runner.decisions.has_answer = true;
        Self { me, runner }
    }

    /// Takes a change, and plans all services. Returns the number of slots that this node claims.
    pub fn pass(&mut self, change: &Update) -> usize {
        let Self { me, runner } = self;
        runner.own.access.tables.apply(change);
        let tables = runner.own.access.tables.snapshot();
        let node = OwnNode { engine: EngineState::Answers, ..runner.own_node(&tables, *me) };
        let actions = runner.decisions.next(*me, &runner.own, &tables, &node).actions;
        actions.iter().filter(|(_, action)| matches!(action, Action::Claim { .. })).count()
    }
}
