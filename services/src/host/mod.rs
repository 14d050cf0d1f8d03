//! This machine.
//!
//! | module | part |
//! |---|---|
//! | [`local`], [`addresses`], [`holds`] | what only this agent knows, and several of its parts need |
//! | [`tools`], [`netns`] | the network tools of the system; work in another network namespace |
//! | [`listeners`], [`resolv_conf`], [`routes`] | the ports of other processes; the name servers; the routes |
//! | [`names_link`] | the namespace of the name server of containers |
//! | [`clock`], [`pace`], [`files`] | the time and new ids; the pauses of a busy loop; files that are whole or absent |
//! | [`http`] | heads and bodies of HTTP/1 |
//! | [`link`], [`archive`] | messages and data on one connection; a tree of files as a stream |
//! | [`logging`], [`metrics`] | what the agent tells about itself |

pub(crate) mod addresses;
pub(crate) mod archive;
pub(crate) mod clock;
pub(crate) mod files;
pub(crate) mod holds;
pub(crate) mod http;
pub(crate) mod link;
pub(crate) mod listeners;
pub(crate) mod local;
pub(crate) mod logging;
pub(crate) mod metrics;
pub(crate) mod names_link;
pub(crate) mod netns;
pub(crate) mod pace;
pub(crate) mod resolv_conf;
pub(crate) mod routes;
pub(crate) mod socket_keeper;
pub(crate) mod tools;

/// The answer of another program, from a method of a trait.
pub(crate) type Pending<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
