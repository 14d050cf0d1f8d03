//! A cluster with services, for the tests and benchmarks of `gossipd-services`.
//!
//! | module | content |
//! |---|---|
//! | `cluster` | hosts with gossipd, the agent, and a task or a Docker Engine |
//! | `engine` | a Docker Engine on a host, and the socket for the Docker client |
//! | `machines` | hosts with all three programs, which can be switched off and on |
//! | `names` | a name server of the outside |
//! | `load` | the server of the tasks, and the client that opens connections at a fixed rate |
//! | `pairs` | which containers reach each other, and with which addresses |
//! | `upgrade_trial` | an upgrade from the released programs and back, node by node |

pub mod cluster;
pub mod engine;
pub mod load;
pub mod machines;
pub mod names;
pub mod pairs;
pub mod upgrade_trial;
