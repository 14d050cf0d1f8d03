//! Bodies of fuzz targets for texts and files. No input may make them panic.

use gossipd_client::api::{HistoryQuery, parse_time};

use super::config::Settings;
use super::history::reading;
use super::machine::instance_data;
use super::net::seeds;
use super::security::founder::FounderToken;
use super::security::join_token::Token;
use super::security::unlock_key::UnlockKey;
use super::storage::state_dir;
use super::{dns, services_dir};

/// A join token or an unlock key, as an operator types it.
pub fn join_token(text: &str) {
    if let Ok(token) = text.parse::<Token>() {
        assert_eq!(token.to_string().parse(), Ok(token));
    }
    if let Ok(token) = text.parse::<FounderToken>() {
        assert!(token.text().parse() == Ok(token));
    }
    if let Ok(key) = text.parse::<UnlockKey>() {
        assert_eq!(key.text().parse::<UnlockKey>().map(|again| again.id()), Ok(key.id()));
    }
}

/// The configuration file, a file that registers services, a file of seeds, and a time.
pub fn configuration(text: &str) {
    let _ = parse_time(text);
    let _ = Settings::parse(text).is_ok();
    let _ = services_dir::is_valid(text);
    assert!(seeds::parse_file(text).flatten().all(|host| !host.contains(char::is_whitespace)));
}

/// Files of the state directory, and what cloud-init stores.
pub fn state_file(bytes: &[u8]) {
    state_dir::parse_any(bytes);
    reading::select(bytes, &HistoryQuery::default());
    instance_data::parse_any(bytes);
    assert!(gossipd_core::reserved::prints_what_it_parses(&String::from_utf8_lossy(bytes)));
}

/// A query to the DNS server.
pub fn dns_query(bytes: &[u8]) {
    dns::answer_any(bytes);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    /// Texts that are nearly valid: words of the formats in any order.
    fn text() -> impl Strategy<Value = String> {
        let words = [
            "GDTKN-1-",
            "port",
            "=",
            "7946",
            "[api]",
            "[log]",
            "\n",
            "\"",
            "hostname",
            "{",
            "}",
            ":",
            ",",
            "format",
            "1",
            "[[service]]",
            "name",
            "check",
            "\"http://:80/\"",
            "restart_grace",
            "\"1h\"",
            "mode",
            "\"0660\"",
            "-1",
            "é",
            "[",
            "]",
            "contacts",
            "members",
            "dns.listen",
            "\"127.0.0.1:53\"",
            "socket",
        ];
        proptest::collection::vec(
            prop_oneof![4 => proptest::sample::select(words.to_vec()).prop_map(str::to_owned), 1 => ".{0,9}"],
            0..40,
        )
        .prop_map(|words| words.concat())
    }

    proptest! {
        #[test]
        fn any_text_is_parsed_or_refused(text in text()) {
            super::join_token(&text);
            super::configuration(&text);
            super::state_file(text.as_bytes());
        }
    }
}
