//! The words by which programs know an error of Docker. They come before gossipd's own text.

use super::refusal::{Refusal, refuse};

const NEEDS_TOKEN: &str = "A valid join token is necessary to join this cluster";
const INVALID_TOKEN: &str = "invalid join token";
const INVALID_KEY: &str = "swarm could not be unlocked: invalid key provided";

/// A part of gossipd's text, and Docker's phrase. The kinds of gossipd's problems are too coarse for this.
const PHRASES: [(&str, &str); 11] = [
    ("needs a join token", NEEDS_TOKEN),
    ("join token is not valid", NEEDS_TOKEN),
    ("join token is malformed", INVALID_TOKEN),
    ("join token was copied wrongly", INVALID_TOKEN),
    ("another cluster than the join token", "remote CA does not match fingerprint"),
    ("the address is in use", "bind: address already in use"),
    ("0.0.0.0 cannot be advertised", "advertise address must be a non-zero IP address or network interface"),
    ("this node is not locked", "swarm is not locked"),
    ("this is no unlock key", INVALID_KEY),
    ("this key does not unlock", INVALID_KEY),
    ("this manager is locked", "Swarm is encrypted and locked. Please unlock it first"),
];

/// A refusal of `init`, `join`, `leave` or `unlock`.
pub(super) fn in_dockers_words(refusal: Refusal) -> Refusal {
    match PHRASES.iter().find(|(own, _)| refusal.message.contains(own)) {
        Some((_, phrase)) => refuse(refusal.status, format!("{phrase}: {refusal}")),
        None => refusal,
    }
}
