//! The network agent on three hosts in network namespaces, with a client outside.
//!
//! | module | part |
//! |---|---|
//! | `cluster` | the programs under test. `testkit::services` has the hosts, Docker Engines and load |
//! | `mesh` | published ports while hosts, daemons, agents and tasks end |
//! | `real_hosts` | the mesh beside old tools, systemd-networkd, firewalls and a NAT |
//! | `costs` | the programs and requests that a restart and a health check cause |
//! | `busy_host` | the mesh while its programs take long |
//! | `near` | the nearest tasks of a service first |
//! | `docker` | containers, beside the firewall rules of Docker and ufw |
//! | `article` | the stock Docker client runs the commands of a tutorial about Swarm mode |
//! | `beside_swarm` | the same commands have the same effects as on a real Docker Swarm |
//! | `answers` | filters, logs and errors as programs for Docker expect them; the manual's recipe for old images |
//! | `rolling` | services while they are updated, scaled and moved |
//! | `deploys` | the ports, networks and secrets of old and new tasks; logins that are missing or expired |
//! | `admission` | only members enter the tunnel |
//! | `default_encryption` | tunnels that are encrypted by default, and pairs that stay plain |
//! | `encryption` | overlay networks that want encryption |
//! | `engine_stop` | tasks leave the mesh before their engine stops |
//! | `faults` | a full disk, a missing login, a port in use, an engine that does not answer |
//! | `host` | names and the engine beside what a machine has: a name server, a firewall, settings of the engine, systemd |
//! | `host_ports` | services that want the same port of a node, through an upgrade; a port that moves to another service |
//! | `tools` | the mesh beside tools that crash, or whose output is invalid or cut off |
//! | `three_hosts` | three hosts with Docker Engines, and the state of services |
//! | `jobs` | services whose tasks end, while nodes vanish |
//! | `attached` | containers that users start in overlay networks |
//! | `autoscaling` | groups that were founded apart; machines that are replaced or forgotten |
//! | `separation` | overlay networks: which containers reach each other |
//! | `unprotected` | the same without Docker's own rules |
//! | `secrets` | secrets, large configs, logins at registries |
//! | `readers` | what users with read access see of specs |
//! | `keeping` | secrets through backups and changes of managers; the registers of users |
//! | `stacks` | a stack file as those of Docker Swarm's users |
//! | `tasks` | tasks that one node cannot start, that end by themselves, or whose container cannot be removed |
//! | `volumes`, `writers` | a task starts where its data is; a slot has one writer |
//! | `disks` | volumes on disks that are missing, swapped, or from before an upgrade |
//! | `postgres` | a real database in the stories of the guide to volumes |
//! | `upgrade` | an upgrade from the released programs and back, node by node |
//! | `package` | the Debian package |
//! | `virtual_addresses` | services that keep one address |
//! | `names` | host names, packet sizes and tasks that stop, seen from other nodes |
//! | `etcd` | a real cluster whose members know each other by host names |
//! | `settings` | the options of `docker swarm update`, autolock, generic resources |
//! | `silence` | findings about an agent that hangs, and about the address pool |
//! | `watching` | why a slot waits, metrics, the log |
//! | `guides` | the commands and the output of the tutorial and of the guides' stories; the drill |
//! | `documents` | the manual's tables of options |
//! | `released` | options and tables of released versions |
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

mod admission;
mod answers;
mod article;
mod attached;
mod autoscaling;
mod beside_swarm;
mod busy_host;
mod cluster;
mod costs;
mod default_encryption;
mod deploys;
mod disks;
mod docker;
mod documents;
mod encryption;
mod ends;
mod engine_stop;
mod etcd;
mod faults;
mod guides;
mod host;
mod host_ports;
mod jobs;
mod keeping;
mod mesh;
mod names;
mod near;
mod notify;
mod package;
mod postgres;
mod readers;
mod real_hosts;
mod released;
mod remote;
mod rolling;
mod secrets;
mod separation;
mod settings;
mod silence;
mod stacks;
mod tasks;
mod three_hosts;
mod tools;
mod unprotected;
mod upgrade;
mod virtual_addresses;
mod volumes;
mod watching;
mod writers;

use testkit::services::{engine, load, machines, pairs, upgrade_trial};
use testkit::{hosts, http, released_programs, skip};

#[test]
#[ignore = "server and client for the other tests"]
fn role() {
    load::play_role();
}
