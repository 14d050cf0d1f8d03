//! Registers the scheduler on this node as the leader, for as long as a connection lasts.

use std::time::Duration;

use tokio::time::timeout;

use super::transport::LineStream;
use super::{Client, ClientError};
use crate::api::{LeaderLine, LeaderRequest};

/// The leadership is lost after this time without a line from the daemon: three heartbeats.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);

/// A registered leadership. It ends when this value is dropped, or the program ends.
pub struct Leadership {
    lines: LineStream,
    term: u64,
}

impl Client {
    /// Registers the scheduler on this node as the leader of `term`. All nodes list it as the leader until the result
    /// is dropped, the daemon stops, or a later term is registered.
    ///
    /// # Errors
    /// A problem `not-manager`, `conflict` (the same or a later term is registered), `not-in-cluster`, `forbidden`.
    pub async fn lead(&self, term: u64) -> Result<Leadership, ClientError> {
        let target = "/v1/leader";
        let lines = self.open_stream(target, &LeaderRequest { term }, self.limits.request).await?;
        let mut leadership = Leadership { lines, term };
        match leadership.line().await? {
            Some(LeaderLine::Leading { .. }) => Ok(leadership),
            _ => Err(ClientError::InvalidResponse(format!("unexpected response to {target}"))),
        }
    }
}

impl Leadership {
    /// The registered term.
    pub const fn term(&self) -> u64 {
        self.term
    }

    /// Waits until the leadership is lost. Returns `Ok` if a later term was registered on this node.
    ///
    /// # Errors
    /// [`ClientError`] if the connection to the daemon is lost. The nodes then no longer list this node as the leader.
    pub async fn lost(&mut self) -> Result<(), ClientError> {
        loop {
            match timeout(HEARTBEAT_TIMEOUT, self.line()).await {
                Ok(line) => match line? {
                    Some(LeaderLine::Superseded { .. }) => return Ok(()),
                    Some(_) => {}
                    None => return Err(ClientError::Disconnected("the daemon has ended the leadership".to_owned())),
                },
                Err(_) => return Err(ClientError::Disconnected("no heartbeat from the daemon".to_owned())),
            }
        }
    }

    async fn line(&mut self) -> Result<Option<LeaderLine>, ClientError> {
        let Some(line) = self.lines.next().await? else { return Ok(None) };
        serde_json::from_slice(&line)
            .map(Some)
            .map_err(|error| ClientError::InvalidResponse(format!("invalid line from the daemon: {error}")))
    }
}
