//! Join tokens, unlock keys, configuration files, files of the state directory, and queries to the DNS server.
#![no_main]

use gossipd::agent::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    fuzzing::state_file(data);
    fuzzing::dns_query(data);
    if let Ok(text) = std::str::from_utf8(data) {
        fuzzing::join_token(text);
        fuzzing::configuration(text);
    }
});
