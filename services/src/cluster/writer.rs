//! The one writer of a machine. Checks against the tables and the write that follows are one step while it is held.

use anyhow::Result;
use futures_util::future::join_all;
use gossipd::api::{RegisterChange, RegisterRequest, RegistersRequest};
use gossipd::client::ClientError;
use gossipd::record::{NodeId, Role, Status};

use super::Tables;
use super::daemon::{Daemon, Held};

/// How long a write waits until all nodes have it.
const WAIT: &str = "5s";
/// So many managers never give two specs one version.
const TURNS: u64 = 8;
/// Writes that are under way together, at most.
const AT_ONCE: usize = 8;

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
            tables.members.iter().filter(|member| member.role == Some(Role::Manager) && member.status != Status::Left);
        let turn = managers.filter(|manager| manager.id < me).count() as u64 % TURNS;
        Ok(Self { daemon, me, turn, _held: daemon.lock_documents().await? })
    }

    /// The first version from this one on that no other manager chooses. Tasks tell by its version which spec they run.
    pub(super) const fn own_version(&self, first: u64) -> u64 {
        first.saturating_add((TURNS + self.turn - first % TURNS) % TURNS)
    }

    /// Writes or deletes a register. Returns its version.
    pub(crate) async fn set(&self, name: &str, value: Option<String>) -> Result<u64> {
        Ok(self.daemon.write_register(name, RegisterRequest { value, ..RegisterRequest::default() }).await?)
    }

    /// Writes or deletes registers, several at a time: gossipd stores them together.
    pub(super) async fn set_all(&self, registers: Vec<(String, Option<String>)>) -> Result<()> {
        for some in registers.chunks(AT_ONCE) {
            // No write is left under way after an error: the next writer may fill the same pieces.
            for written in join_all(some.iter().map(|(name, value)| self.set(name, value.clone()))).await {
                written?;
            }
        }
        Ok(())
    }

    /// Writes all registers or none, with the same version. Waits for the other nodes.
    pub(super) async fn commit_together(&self, registers: Vec<RegisterChange>) -> Result<(), ClientError> {
        self.daemon.write_registers(RegistersRequest { registers, wait: Some(WAIT.to_owned()) }).await
    }

    /// Writes or deletes a head. Waits for the other nodes.
    pub(super) async fn commit(&self, name: &str, value: Option<String>, if_version: Option<u64>) -> Result<()> {
        let request = RegisterRequest { value, if_version, wait: Some(WAIT.to_owned()), reason: None };
        self.daemon.write_register(name, request).await?;
        Ok(())
    }
}
