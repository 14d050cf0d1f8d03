//! The body of the fuzz target: all parsers of the agent.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use gossipd_core::dns::{Code, Data, Outcome, Query, Transport, outcome};
use gossipd_core::reserved::{SERVICES, Sealed, TASK_LABEL, hidden};

use crate::cluster::pasts;
use crate::dns::answer::answer;
use crate::engine::mounts::Mounts;
use crate::engine::settings::Settings;
use crate::engine::{block_devices, unix_sockets};
use crate::host::archive::entry::Entry;
use crate::host::http::{Framing, Head};
use crate::host::resolv_conf::{NameServer, ResolvConf};
use crate::mesh::device::Device;
use crate::mesh::flow;
use crate::model::document::Spec as _;
use crate::model::public_errors::public_error;
use crate::model::service::ServiceSpec;
use crate::model::stored;
use crate::model::template::{Names, check_text};

/// Reads from bytes, which never makes a reader wait.
fn at_once<T>(reader: impl Future<Output = T>) -> Option<T> {
    if let Poll::Ready(read) = pin!(reader).poll(&mut Context::from_waker(Waker::noop())) { Some(read) } else { None }
}

/// The lines are a head, its pieces, and the record of a task.
fn hide_any(text: &str) {
    let names = ["web", "web/12345678/a/0", "web/12345678/a/1"].map(|name| format!("{SERVICES}{name}"));
    hidden::public_registers(names.iter().map(String::as_str).zip(text.lines()));
    hidden::hide_hashes(&mut [(TASK_LABEL.to_owned(), text.to_owned())].into(), |_| 0);
    hidden::hide_values(&mut serde_json::from_str(text).unwrap_or_default());
    let (word, error) = text.split_once('\n').unwrap_or((text, text));
    public_error(error, &[&serde_json::json!({ "TaskTemplate": { "ContainerSpec": { "Args": [word, word] } } })]);
}

/// Gives the bytes to each parser.
///
/// # Panics
/// A parser has broken one of its rules.
pub fn parse_any(data: &[u8]) {
    hide_any(&String::from_utf8_lossy(data));
    if let Some(query) = Query::parse(data) {
        let records = vec![Data::Name("web.1.x.back".to_owned()), Data::Address([10, 0, 0, 1].into())];
        let answer = answer(&query, Code::Ok, records, true);
        assert!(answer.len() <= query.answer_bytes_max(Transport::Bridge) && outcome(data, &answer) == Outcome::Answer);
    }
    if let Ok(entry) = Entry::read(&mut &*data) {
        let mut again = Vec::new();
        assert!(entry.write(&mut again).is_ok() && data.starts_with(&again));
    }
    let mut copied = Vec::new();
    assert!(at_once(Framing::Chunks.copy(&mut &*data, &mut copied)).is_some() && data.starts_with(&copied));
    let mut rest = data;
    if let Some(Ok(head)) = at_once(Head::read(&mut rest)) {
        assert!(at_once(head.read_body(&mut rest, 100)).is_some_and(|body| body.unwrap_or_default().len() <= 100));
    }
    assert!(flow::parse_part(data).unwrap_or_default().0.len() <= data.len());
    Device::parse(data);
    let Ok(text) = std::str::from_utf8(data) else { return };
    assert_eq!(Sealed::parse(&Sealed::parse(text).to_string()), Sealed::parse(text));
    let spec = serde_json::from_str(text).unwrap_or_default();
    let (present, findings) = stored::service(&spec);
    assert!(findings.check().is_err() || stored::stored(&present) == present);
    assert!(pasts::parse(text, 24).is_none_or(|past| past.runs.0.len() <= 401));
    assert!(block_devices::parse(text, str::to_owned).values().all(|system| text.contains(&system.uuid)));
    let mounts = Mounts::parse(text);
    mounts.export("/mnt/data");
    mounts.disk_at("/mnt/data".as_ref());
    assert!(ResolvConf::parse(text).servers.iter().filter_map(NameServer::socket).count() <= 3);
    assert!(Settings::parse(text, |_| data.to_vec()).servers.len() <= data.len());
    assert!(unix_sockets::listening(text).all(|(_, path)| path.starts_with('/')));
    let expanded = Names::samples(&ServiceSpec::parse(&spec).labels).expand(text);
    assert!(text.contains("{{") || expanded.as_deref() == Ok(text));
    assert!(check_text(text).is_ok() || text.contains("{{"));
}

#[cfg(test)]
mod tests {
    #[test]
    fn fuzz_target_takes_specs_and_requests() {
        let specs = include_str!("../tests/golden/specs.ndjson").lines();
        specs
            .chain(["POST / HTTP/1.1\r\nContent-Length: 1\r\n\r\nx"])
            .for_each(|text| super::parse_any(text.as_bytes()));
    }
}
