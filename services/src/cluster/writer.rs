//! The one writer of a machine. Checks against the tables and the write that follows are one step while it is held.

use anyhow::Result;
use gossipd::api::RegisterRequest;
use gossipd::record::{NodeId, Role, Status};

use super::Tables;
use super::daemon::{Daemon, Held};

/// How long a write waits until all nodes have it.
const WAIT: &str = "5s";
/// So many managers never give two specs one version.
const TURNS: u64 = 8;

pub(crate) struct Writer<'a> {
    pub(crate) daemon: &'a dyn Daemon,
    pub(crate) me: NodeId,
    /// The place of this node among the managers.
    turn: u64,
    _held: Held<'a>,
}

impl<'a> Writer<'a> {
    /// Waits until no other request or program of this machine writes documents.
    ///
    /// # Errors
    /// Earlier writes take too long.
    pub(crate) async fn lock(daemon: &'a dyn Daemon, me: NodeId, tables: &Tables) -> Result<Self> {
        let managers =
            tables.members.iter().filter(|one| one.role == Some(Role::Manager) && one.status != Status::Left);
        let turn = managers.filter(|one| one.id < me).count() as u64 % TURNS;
        Ok(Self { daemon, me, turn, _held: daemon.lock_documents().await? })
    }

    /// The first version from this one on that no other manager chooses. Tasks tell by its version which spec they run.
    pub(super) const fn own_version(&self, first: u64) -> u64 {
        first.saturating_add((TURNS + self.turn - first % TURNS) % TURNS)
    }

    /// Writes or deletes a register. Returns its version.
    pub(super) async fn set(&self, name: &str, value: Option<String>) -> Result<u64> {
        Ok(self.daemon.write_register(name, RegisterRequest { value, ..RegisterRequest::default() }).await?)
    }

    /// The same for a head. Waits for the other nodes.
    pub(super) async fn commit(&self, name: &str, value: Option<String>, if_version: Option<u64>) -> Result<()> {
        let request = RegisterRequest { value, if_version, wait: Some(WAIT.to_owned()), reason: None };
        self.daemon.write_register(name, request).await?;
        Ok(())
    }
}
