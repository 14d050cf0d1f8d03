//! What the agents store and agree on, as types. No I/O, no clock, no tokio. JSON is parsed here, once.
//!
//! | module | part |
//! |---|---|
//! | [`document`] | a stored text, and its typed view |
//! | [`service`], [`network`], [`attached`] | the views: of a service, of an overlay network, of a container that a user has attached |
//! | [`protections`] | what the id of a service or network promises |
//! | [`writers`], [`data`] | where the tasks of a service write, and whether two may run at once |
//! | [`singleton`] | services with one replica |
//! | [`placement`], [`template`] | where tasks can run; what differs for each task |
//! | [`schema`] | the table of all fields of Docker's requests |
//! | [`stored`], [`equality`], [`fields`] | by that table: the stored form; whether two specs have the same tasks; which fields are refused |
//! | [`task`], [`record`] | the name and the state of a task; its record, which all nodes read |
//! | [`public_errors`] | the errors of tasks without the passwords of their specs |
//! | [`past`], [`cuts`] | what has happened to the present version of a service; which slots a scale has removed |
//! | [`volumes`] | which machine has which named volume |
//! | [`net`] | subnets and ports |
//! | [`mutants`] | mistakes that the simulations have to find |
//! | [`protocol`] | what agents of several versions agree on |
//! | [`crypto`], [`ids`], [`json`], [`problem`], [`registers`], [`tar`] | small parts that several rooms need |

pub(crate) mod attached;
pub(crate) mod crypto;
pub(crate) mod cuts;
pub(crate) mod data;
pub(crate) mod document;
pub(crate) mod equality;
pub(crate) mod fields;
pub(crate) mod ids;
pub(crate) mod json;
pub(crate) mod mutants;
pub(crate) mod net;
pub(crate) mod network;
pub(crate) mod past;
pub(crate) mod placement;
pub(crate) mod problem;
pub(crate) mod protections;
pub(crate) mod protocol;
pub(crate) mod public_errors;
pub(crate) mod record;
pub(crate) mod registers;
pub(crate) mod resources;
pub(crate) mod schema;
pub(crate) mod service;
pub(crate) mod settings;
pub(crate) mod singleton;
pub(crate) mod stored;
pub(crate) mod tar;
pub(crate) mod task;
pub(crate) mod template;
pub(crate) mod volumes;
pub(crate) mod writers;
