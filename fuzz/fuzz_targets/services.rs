//! Specs of services and the templates in them, HTTP requests, lists of sockets, flows and disks, `resolv.conf`, settings of the engine, and DNS queries.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| gossipd_services::fuzzing::parse_any(data));
