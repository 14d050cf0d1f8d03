//! Tests that say that no running node was suspected or down. A browser or a flood of requests can stop a daemon for longer than its
//! time-outs, so no test of another module runs beside them: see [`testkit::turn`].

mod broken_link;
mod detector;
mod fleet_faults;
mod mixed;
mod patience;
mod regions;
mod undecided;
