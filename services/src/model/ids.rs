//! Hashes and ids that agents write.

use std::borrow::Borrow;

pub(crate) use gossipd_core::reserved::fnv1a;
use serde::{Deserialize, Serialize};

/// The id of a service, where names of services are near: the records of volumes go by name, as a home outlives its service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct ServiceId(pub(crate) String);

impl Borrow<str> for ServiceId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// The id of a service or task with this random number: 25 base-36 digits, as Docker's.
pub(crate) fn id(mut number: u128) -> String {
    let digit = |_| {
        let digit = u32::try_from(number % 36).unwrap_or_default();
        number /= 36;
        char::from_digit(digit, 36).unwrap_or('0')
    };
    (0..25).map(digit).collect()
}
