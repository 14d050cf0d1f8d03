//! The times that the daemon and its programs have to agree on.

use std::time::Duration;

/// How long an announced shutdown excuses a node and its services: in the daemon's metrics, and in the alerts of `gossipctl notify`.
pub const REBOOT_TIME: Duration = Duration::from_secs(5 * 60);
