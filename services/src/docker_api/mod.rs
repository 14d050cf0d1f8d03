//! A socket for the stock Docker client (`--docker-api`): the Swarm part of Docker's Engine API is answered from gossipd, and all other
//! requests by the local Docker Engine.
//!
//! | module | part |
//! |---|---|
//! | [`sockets`] | the sockets, and who may use them |
//! | [`places`] | how many connections and streams a socket takes |
//! | [`connection`], [`exchange`] | the requests of a connection, and who answers each; requests that are passed on, also those that take the connection over |
//! | [`http`], [`refusal`], [`phrases`], [`frames`] | requests and answers |
//! | [`routes`], [`api`] | which handler answers a request; what all handlers need |
//! | [`nodes`] | `/info`, `/swarm`, `/nodes` |
//! | [`services`] | `/services`, `/tasks` |
//! | [`logs`] | `service logs`, from all nodes |
//! | [`remote`] | `exec`, `cp`, `top`, `stats` and `inspect` for tasks on other nodes |
//! | [`agents`] | what agents ask each other |
//! | [`attach`], [`containers`] | containers in overlay networks: requests for them, and how clients see them |
//! | [`networks`], [`prune`], [`files`] | overlay networks; configs and secrets |
//! | [`volumes`] | the removal of a volume that ended tasks still have |
//! | [`images`] | the removal of images that no service needs |
//! | [`events`] | `docker events`, with those of the cluster |
//!
//! Other requests about local containers, images and volumes never depend on gossipd. What is not supported is refused with a sentence.

pub(crate) mod agents;
pub(crate) mod api;
mod attach;

mod connection;
#[cfg(test)]
mod connection_tests;
mod containers;
mod deploys;
pub(crate) mod events;
mod exchange;
#[cfg(test)]
mod fake;
mod files;
mod frames;
pub(crate) mod http;
mod images;
mod logs;
mod networks;
pub(crate) mod nodes;
mod phrases;
mod places;
mod prune;
mod refusal;
mod remote;
mod routes;
mod services;

pub(crate) mod sockets;
mod swarm;
#[cfg(test)]
mod tests;
mod volumes;
