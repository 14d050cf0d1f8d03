//! What the results of a health check write. The caller runs the check.
//!
//! Why a check fails is a label of the endpoint, so all nodes know it. It is written together with the state. While the
//! endpoint stays unhealthy, another reason is written once in [`REASON_INTERVAL`].

use std::time::Duration;

use crate::node::{Instant, Write};
use crate::record::network::{EndpointId, NetworkId};
use crate::reserved::Failure;
use crate::streak::Streak;

/// Shortest time between two writes that change only the reason.
const REASON_INTERVAL: Duration = Duration::from_secs(60);

/// The results of the check of one endpoint.
#[derive(Debug, Clone)]
pub struct CheckResults {
    network: NetworkId,
    id: EndpointId,
    streak: Streak,
    /// The reason that the endpoint has as its label, and since when.
    reason: Option<(String, Instant)>,
}

impl CheckResults {
    /// Before the first check. `streak` says how many results in a row change the health.
    pub const fn new(network: NetworkId, id: EndpointId, streak: Streak) -> Self {
        Self { network, id, streak, reason: None }
    }

    /// Adds a result. Returns what to write if enough results in a row agree.
    pub fn add(&mut self, now: Instant, result: Result<(), String>) -> Option<Write> {
        self.streak.add(result.is_ok())?;

        // A check that fails for several reasons in turn does not change the label each time.
        self.reason.take_if(|(_, since)| result.is_ok() || now - *since >= REASON_INTERVAL);
        let failure = result.err().map(|why| Failure::reported(self.reason.get_or_insert((why, now)).0.clone()));
        Some(Write::SetHealth { network: self.network, id: self.id, failure })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_is_written_with_the_state_and_seldom_without() {
        let mut results = CheckResults::new(NetworkId::HOST, EndpointId::from_bytes([1; 16]), Streak::new(1, 1));
        let mut at = |seconds: u64, failure: Option<&str>| {
            let result = failure.map_or(Ok(()), |why| Err(why.to_owned()));
            match results.add(Instant::ZERO + Duration::from_secs(seconds), result) {
                Some(Write::SetHealth { failure, .. }) => failure.map(|failure| failure.reason),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(at(0, Some("refused")).as_deref(), Some("refused"));
        assert_eq!(at(30, Some("status 503")).as_deref(), Some("refused"), "not each output is a write");
        assert_eq!(at(60, Some("status 503")).as_deref(), Some("status 503"));
        assert_eq!(at(61, None), None);
        assert_eq!(at(62, Some("refused")).as_deref(), Some("refused"), "the state is written anyway");
    }
}
