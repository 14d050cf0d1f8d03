//! Client of gossipd: who is in the cluster, where services run, and how to register one.
//!
//! [`Client`] talks to the daemon on the same machine. [`api`] has the types of its requests and answers, [`record`] the types of ids and
//! settings.
#![forbid(unsafe_code)]

pub mod api;
#[cfg(feature = "client")]
pub mod client;

pub use gossipd_core::record;

/// The example of the README compiles.
#[cfg(doctest)]
#[doc = include_str!("README.md")]
mod readme {}

#[cfg(feature = "client")]
#[doc(no_inline)]
pub use self::client::{
    Client, ClientError, EndpointLease, Leadership, MemberTable, NetworkTable, Notice, Standing, Subscription, Update,
    WatchOptions,
};
