//! The right to write on a machine. Checks against the tables and the write that follows are one step while it is held.

use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use gossipd::api::{REGISTERS_AT_ONCE_MAX, RegisterChange, RegisterRequest, RegistersRequest};
use gossipd::client::ClientError;
use gossipd::record::{NodeId, Role, Status};

use super::Tables;
use super::daemon::Daemon;
use super::locks::Held;

/// How long a write waits until all nodes have it.
const WAIT: &str = "5s";
/// So many managers never give two specs one version.
const TURNS: u64 = 8;

pub(crate) struct Writer<'a> {
    pub(crate) daemon: &'a dyn Daemon,
    pub(crate) me: NodeId,
    /// The place of this node among the managers.
    turn: u64,
    held: Mutex<Held>,
}

impl<'a> Writer<'a> {
    /// `held` is from [`Daemon::lock_documents`].
    pub(crate) fn new(daemon: &'a dyn Daemon, held: Held, me: NodeId, tables: &Tables) -> Self {
        let managers =
            tables.members.iter().filter(|member| member.role == Some(Role::Manager) && member.status != Status::Left);
        let turn = managers.filter(|manager| manager.id < me).count() as u64 % TURNS;
        Self { daemon, me, turn, held: Mutex::new(held) }
    }

    /// Lets the writers of other objects begin. The last write of this one is in force on this node.
    pub(crate) fn release(&self) {
        self.held.lock().unwrap_or_else(PoisonError::into_inner).turn = None;
    }

    /// The first version from this one on that no other manager chooses. Tasks tell by its version which spec they run.
    pub(super) const fn own_version(&self, first: u64) -> u64 {
        first.saturating_add((TURNS + self.turn - first % TURNS) % TURNS)
    }

    /// Writes or deletes a register. Returns its version.
    pub(crate) async fn set(&self, name: &str, value: Option<String>) -> Result<u64> {
        Ok(self.daemon.write_register(name, RegisterRequest { value, ..RegisterRequest::default() }).await?)
    }

    /// Writes all registers or none, with the same version. Waits for the other nodes.
    pub(super) async fn commit_together(&self, registers: Vec<RegisterChange>) -> Result<(), ClientError> {
        self.daemon.write_registers(RegistersRequest { registers, wait: Some(WAIT.to_owned()) }).await
    }

    /// Deletes registers, in one write to the disk unless they are many. Heads come first.
    pub(crate) async fn delete(&self, registers: Vec<RegisterChange>) -> Result<()> {
        for some in registers.chunks(REGISTERS_AT_ONCE_MAX) {
            self.commit_together(some.to_vec()).await?;
        }
        Ok(())
    }
}
