//! Integration tests: real `gossipd` processes, used through `gossipctl`, the API socket and the network.
//!
//! Each node has its own state directory, configuration, API socket and address in 127.0.0.0/8, and a port chosen by
//! the system. So tests run in parallel, also on a host with other daemons. Tests that need root or a further program
//! are ignored, and `.ci/tests.txt` has their tiers. With `--ignored`, they skip what this machine lacks.
#![cfg(all(feature = "agent", feature = "cli"))]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a panic fails the test"
)]

mod addresses;
mod admissions;
mod api;
mod ask;
mod autolock;
mod autoscaling;
mod backup;
mod bad_days;
mod boot;
mod browser;
mod ca;
mod check_logins;
mod clocks;
mod cloud_init;
mod cluster;
mod consul;
mod container;
mod costs;
mod cut_off;
mod decisions;
mod deletions;
mod deploys;
mod dev;
mod discovery;
mod dns;
mod doctor;
mod external_commands;
mod failing_services;
mod far_apart;
mod fleet;
mod forgotten_managers;
mod goodbyes;
mod guides;
mod harness;
mod health;
mod history;
mod hostile;
mod install;
mod later_version;
mod leaving;
mod lost_services;
mod lying_member;
mod maintenance;
mod monitoring;
mod networks;
mod notify;
mod notify_incidents;
mod obstacles;
mod package;
mod package_upgrade;
mod page;
mod planned_ends;
mod port_watch;
mod power_cuts;
mod pressure;
mod proxies;
mod readme;
mod recording_proxy;
mod refusals;
mod release;
mod released;
mod restart;
mod returns;
mod sandbox;
mod seeds_timer;
mod services;
mod shell_commands;
mod slips;
mod specs;
mod standing;
mod status;
mod subscribers;
mod systemd;
mod tags;
mod takeover;
mod tokens;
mod turns;
mod two_way_calls;
mod ufw;
mod undisturbed;
mod up_to_date;
mod watch;

use testkit::{hosts, released_programs, skip, web};
