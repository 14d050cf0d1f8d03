//! Specs of services and the templates in them, lists of sockets and flows, `resolv.conf`, settings of the engine, and DNS queries.
//! The services agent is a program, so this target includes its parsers as files.
#![no_main]
#![allow(dead_code, reason = "the agent uses more of them")]

use serde_json::json;

#[path = "../../services/src/docker_api/canonical.rs"]
mod canonical;
#[path = "../../services/src/mesh/flow.rs"]
mod flow;
#[path = "../../services/src/json_fields.rs"]
mod json_fields;
#[path = "../../services/src/scheduler/template/language.rs"]
mod language;
#[path = "../../services/src/mesh/listeners.rs"]
mod listeners;
#[path = "../../services/src/dns/message.rs"]
mod message;
#[path = "../../services/src/dns/resolv_conf.rs"]
mod resolv_conf;
#[path = "../../services/src/docker/settings.rs"]
mod settings;
#[path = "../../services/src/docker_api/shapes.rs"]
mod shapes;
#[path = "../../services/src/docker/unix_sockets.rs"]
mod unix_sockets;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Some(query) = message::Query::parse(data) {
        let records = [message::Record::Name("web.1.x.back".to_owned()), message::Record::Address([10, 0, 0, 1].into())];
        let answer = query.answer(message::Code::Done, &records, query.limit(true));
        assert!(answer.len() <= query.limit(true) && message::outcome(data, &answer) == message::Outcome::Answer);
    }
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(spec) = serde_json::from_str(text) {
        let (stored, findings) = canonical::service(&spec);
        assert!(findings.check().is_err() || canonical::stored(&stored) == stored);
    }
    let _ = flow::Flow::parse(text);
    listeners::Listening::parse(text);
    assert!(resolv_conf::ResolvConf::parse(text).servers.iter().filter_map(resolv_conf::NameServer::socket).count() <= 3);
    assert!(settings::Settings::parse(text, |_| data.to_vec()).servers.len() <= data.len());
    assert!(unix_sockets::listening(text).all(|(_, path)| path.starts_with('/')));
    let names = json!({ "Service": { "Name": "web", "Labels": { "a": "b" } }, "Task": { "Slot": "1" } });
    let expanded = language::expand(text, &names);
    assert!(text.contains("{{") || expanded.as_deref() == Ok(text));
});
