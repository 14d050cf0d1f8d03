//! The kinds of events in scenario files, and the fields of each. `docs/simulator.md` describes them.

use toml::{Table, Value};

use super::mistake::{Mistake, nearest, unknown};

/// Fields of every event.
const COMMON: [&str; 5] = ["kind", "at_ms", "hosts", "each_ms", "vary_ms"];
/// Additional fields of every fault.
const OF_FAULT: [&str; 4] = ["for_ms", "on_ms", "off_ms", "probe_ms"];
/// Additional fields of every fault of the network.
const OF_NETWORK: [&str; 6] = ["from", "to", "both", "pairs", "ring_reach", "udp_only"];

/// What an event changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventClass {
    /// A process or a host.
    HostFault,
    /// The services of a host, which stop.
    Stop,
    /// The packets between hosts.
    NetworkFault,
    /// What operators want of nodes.
    Operator,
    /// The endpoints of nodes, or their attachments.
    Write,
}

/// Name, class and own fields of each kind.
pub const KINDS: [(&str, EventClass, &[&str]); 33] = [
    ("crash", EventClass::HostFault, &["disk", "new_address", "clear"]),
    ("kill", EventClass::HostFault, &["disk", "new_address", "announce_s", "target"]),
    ("leave", EventClass::HostFault, &[]),
    ("pause", EventClass::HostFault, &["target"]),
    ("freeze", EventClass::HostFault, &[]),
    ("link", EventClass::HostFault, &["kilobits_per_s", "queue_ms", "download"]),
    ("full-disk", EventClass::HostFault, &[]),
    ("stalled-disk", EventClass::HostFault, &[]),
    ("slow", EventClass::HostFault, &["service_us"]),
    ("starve", EventClass::HostFault, &["bytes"]),
    ("throttle", EventClass::HostFault, &["bytes"]),
    ("clock", EventClass::HostFault, &["step_ms", "drift_ppm"]),
    ("change-address", EventClass::HostFault, &[]),
    ("hostile-packets", EventClass::HostFault, &["every_us"]),
    ("forged-specs", EventClass::HostFault, &["every_us"]),
    ("lies", EventClass::HostFault, &["every_us"]),
    ("reboot", EventClass::Stop, &["for_ms"]),
    ("crash-service", EventClass::Stop, &["service", "for_ms", "on_ms", "off_ms"]),
    ("cut", EventClass::NetworkFault, &[]),
    ("loss", EventClass::NetworkFault, &["ppm"]),
    ("burst", EventClass::NetworkFault, &["ppm", "enter_ppm", "leave_ppm"]),
    ("delay", EventClass::NetworkFault, &["delay_us", "jitter_us"]),
    ("reorder", EventClass::NetworkFault, &["ppm", "delay_us"]),
    ("duplicate", EventClass::NetworkFault, &["ppm"]),
    ("corrupt", EventClass::NetworkFault, &["ppm"]),
    ("truncate", EventClass::NetworkFault, &["ppm"]),
    ("replay", EventClass::NetworkFault, &["ppm"]),
    ("mtu", EventClass::NetworkFault, &["bytes"]),
    ("set-spec", EventClass::Operator, &["by", "availability", "role", "label", "remove", "reason", "wait_for_acks"]),
    ("scale", EventClass::Write, &["count"]),
    ("endpoints", EventClass::Write, &["for_ms", "every_us", "network", "count", "slots", "gone_percent", "bytes"]),
    ("attach", EventClass::Write, &["for_ms", "every_us", "network"]),
    ("detach", EventClass::Write, &["for_ms", "every_us", "network"]),
];

/// What other tools call it, and how to write it here.
const HINTS: [(&[&str], &str); 5] = [
    (
        &["partition", "split", "isolate", "disconnect", "outage", "unreachable"],
        "`cut` makes `hosts` unreachable for all others",
    ),
    (
        &["restart", "shutdown", "power-off", "down"],
        "`reboot` restarts machines in order, `crash` cuts their power, and `kill` with `for_ms` restarts daemons",
    ),
    (
        &["drain", "activate", "active", "availability"],
        "`set-spec` with `availability = \"drain\"` or `\"active\"` does this",
    ),
    (&["promote", "demote", "role", "label", "remove"], "`set-spec` with `role`, `label` or `remove` does this"),
    (&["latency", "lag", "packet-loss"], "`delay` adds latency, and `loss` drops packets"),
];

/// The class of a kind of event.
pub(super) fn class(kind: &str) -> Option<EventClass> {
    KINDS.iter().find(|(name, ..)| *name == kind).map(|(_, class, _)| *class)
}

/// Checks that an event has a known kind, and only fields that this kind uses.
///
/// # Errors
/// The first unknown word.
pub(super) fn check(event: &Table) -> Result<(), Mistake> {
    let names = KINDS.iter().map(|(name, ..)| *name);
    let Some(kind) = event.get("kind").and_then(Value::as_str) else {
        return Err("the event has no `kind`, such as \"crash\" or \"cut\"".into());
    };
    let found = KINDS.iter().find(|(name, ..)| *name == kind);
    let (_, class, own) = found.ok_or_else(|| {
        let hint = HINTS.iter().find(|(words, _)| words.contains(&kind.to_lowercase().as_str()));
        let message = match hint {
            Some((_, hint)) => format!("there is no kind `{kind}`: {hint}"),
            None => unknown("kind", kind, names),
        };
        Mistake::from(message).within("kind")
    })?;
    let of_class: &[&[&str]] = match class {
        EventClass::HostFault => &[&OF_FAULT],
        EventClass::NetworkFault => &[&OF_FAULT, &OF_NETWORK],
        EventClass::Stop | EventClass::Operator | EventClass::Write => &[],
    };
    let fields: Vec<_> = [&COMMON[..], own].into_iter().chain(of_class.iter().copied()).flatten().copied().collect();
    let Some(wrong) = event.keys().find(|key| !fields.contains(&key.as_str())) else { return Ok(()) };
    let hint = match nearest(wrong, fields.iter().copied()) {
        _ if wrong.contains("percent") && fields.contains(&"ppm") => "5 % is `ppm = 50_000`".to_owned(),
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("its fields are {}", fields.join(", ")),
    };
    Err(Mistake::from(format!("an event of kind `{kind}` has no `{wrong}`; {hint}")).within(wrong))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(event: &str) -> String {
        check(&event.parse().unwrap()).unwrap_err().message().to_owned()
    }

    #[test]
    fn field_that_a_kind_does_not_use_is_refused() {
        check(&"kind = \"loss\"\nppm = 1\nhosts = \"all\"\non_ms = 1".parse().unwrap()).unwrap();
        assert_eq!(refused("kind = \"crsh\""), "there is no kind `crsh`; did you mean `crash`?");
        assert_eq!(
            refused("kind = \"crash\"\nhost = 1"),
            "an event of kind `crash` has no `host`; did you mean `hosts`?"
        );
        assert!(refused("kind = \"crash\"\nppm = 1").contains("its fields are kind, at_ms"));
        assert!(refused("at_ms = 1").contains("no `kind`"));
    }
}
