//! The readable line of `gossipctl watch` for a change or a listed object.

use gossipd::cli::table::printable;

use crate::api::watch::{Change, Item, Line, Object, Values};
use crate::api::{Attachment, CUT_OFF_KEY, Conflict, Endpoint, Member, SHUTDOWN_KEY, STORAGE_KEY, SpecEntry};
use crate::names::Names;
use crate::record::Status;
use crate::record::network::EndpointState;

/// Colour of a line on a terminal: red for failed nodes, yellow for suspected nodes and unhealthy endpoints, green for
/// those that are back.
pub(crate) fn colour(line: &Line) -> Option<&'static str> {
    const RED: Option<&str> = Some("\u{1b}[31m");
    const YELLOW: Option<&str> = Some("\u{1b}[33m");
    const GREEN: Option<&str> = Some("\u{1b}[32m");
    let Line::Change(change) = line else { return None };
    match &change.values {
        Values::Members { old, new: Some(new) } => match new.status {
            Status::Down => RED,
            Status::Suspect => YELLOW,
            Status::Ready if old.as_ref().is_none_or(|old| old.status != Status::Ready) => GREEN,
            _ => None,
        },
        Values::Endpoints { old, new: Some(new) } => match new.state {
            EndpointState::Unhealthy => YELLOW,
            EndpointState::Enabled if old.as_ref().is_some_and(|old| old.state != new.state) => GREEN,
            _ => None,
        },
        _ => None,
    }
}

/// Readable text of a line. `None` for lines without an object, such as heartbeats.
pub(crate) fn line_text(line: &Line, names: &mut Names) -> Option<String> {
    remember_names(line, names);
    match line {
        Line::Item(Item { object: Object::Members { value } }) => {
            Some(format!("{}  {}  {} (listed)", value.since, node(value), value.status))
        }
        Line::Item(Item { object: Object::Specs { value } }) => {
            Some(format!("{}  {} (listed)", value.at, spec_text(names, value)))
        }
        Line::Item(Item { object }) => {
            let text = match object {
                Object::Networks { value } => attachment_text(names, None, Some(value)),
                Object::Endpoints { value } => endpoint_text(names, None, Some(value)),
                Object::Conflicts { value } => conflict_text(names, None, Some(value)),
                _ => None,
            };
            text.map(|text| format!("{text} (listed)"))
        }
        Line::Change(change) => {
            let Change { revision: _, time, cause, by, values } = change.as_ref();
            let by = by.map(|by| format!(", by {}", names.host(by))).unwrap_or_default();
            let cause = cause.word();
            let (old, new) = match values {
                Values::Members { old, new } => (old.as_deref(), new.as_deref()),
                Values::Specs { old, new } => {
                    let spec = new.as_ref().or(old.as_ref())?;
                    let removed = if new.is_none() { " removed" } else { "" };
                    return Some(format!("{time}  {}{removed} ({cause}{by})", spec_text(names, spec)));
                }
                of_network => {
                    let text = match of_network {
                        Values::Networks { old, new } => attachment_text(names, old.as_deref(), new.as_deref()),
                        Values::Endpoints { old, new } => endpoint_text(names, old.as_deref(), new.as_deref()),
                        Values::Conflicts { old, new } => conflict_text(names, old.as_deref(), new.as_deref()),
                        _ => None,
                    };
                    return text.map(|text| format!("{time}  {text} ({cause}{by})"));
                }
            };
            Some(format!("{time}  {}  {} ({cause}{by})", node(new.or(old)?), member_diff(old, new)))
        }
        _ => None,
    }
}

/// Stores the names of nodes and networks in a line, for this line and later ones.
fn remember_names(line: &Line, names: &mut Names) {
    let (member, attachment) = match line {
        Line::Item(Item { object: Object::Members { value } }) => (Some(value), None),
        Line::Item(Item { object: Object::Networks { value } }) => (None, Some(value)),
        Line::Change(change) => match &change.values {
            Values::Members { new, .. } => (new.as_ref(), None),
            Values::Networks { new, .. } => (None, new.as_ref()),
            _ => return,
        },
        _ => return,
    };
    if let Some((id, hostname)) = member.and_then(|member| Some((member.id, member.hostname.clone()?))) {
        names.hosts.insert(id, hostname);
    }
    if let Some(attachment) = attachment {
        names.networks.entry(attachment.network).or_insert_with(|| attachment.name.clone());
    }
}

/// Text of a spec entry, such as `swarm2  ID  spec: availability drain, reason: kernel update`.
fn spec_text(names: &Names, SpecEntry { node, field, key, value, reason, .. }: &SpecEntry) -> String {
    let node = node.map_or_else(|| "the cluster".to_owned(), |node| names.node(node));
    let key = key.as_ref().map_or_else(String::new, |key| format!(" {}", printable(key)));
    let value = value.as_ref().map_or_else(String::new, |value| format!(" {}", printable(value)));
    let reason = reason.as_ref().map_or_else(String::new, |reason| format!(", reason: {}", printable(reason)));
    format!("{node}  spec: {field}{key}{value}{reason}")
}

fn node(member: &Member) -> String {
    format!("{}  {}", member.hostname.as_deref().map_or_else(|| "-".to_owned(), printable), member.id)
}

/// Text of the differences between two values of a node.
fn member_diff(old: Option<&Member>, new: Option<&Member>) -> String {
    let (old, new) = match (old, new) {
        (Some(old), Some(new)) => (old, new),
        (None, Some(new)) => return format!("new, {}", new.status),
        (Some(old), None) => return format!("no longer listed, was {}", old.status),
        (None, None) => return "nothing".to_owned(),
    };
    let text = |value: Option<String>| value.map_or_else(|| "-".to_owned(), |value| printable(&value));
    let reach = |member: &Member| Some(if member.is_unreached() { "indirect" } else { "direct" }.to_owned());
    let parts = [
        ("", Some(old.status.to_string()), Some(new.status.to_string())),
        ("name ", old.hostname.clone(), new.hostname.clone()),
        ("address ", Some(old.address.to_string()), Some(new.address.to_string())),
        ("availability ", old.availability.map(|a| a.to_string()), new.availability.map(|a| a.to_string())),
        ("role ", old.role.map(|role| role.to_string()), new.role.map(|role| role.to_string())),
        ("data path ", old.data_path_addr.map(|a| a.to_string()), new.data_path_addr.map(|a| a.to_string())),
        ("version ", old.version.clone(), new.version.clone()),
        ("reach ", reach(old), reach(new)),
        ("cut off ", old.metadata.get(CUT_OFF_KEY).cloned(), new.metadata.get(CUT_OFF_KEY).cloned()),
        ("shutdown ", old.metadata.get(SHUTDOWN_KEY).cloned(), new.metadata.get(SHUTDOWN_KEY).cloned()),
        ("storage ", old.metadata.get(STORAGE_KEY).cloned(), new.metadata.get(STORAGE_KEY).cloned()),
    ];
    let differing = parts.into_iter().filter(|(_, old, new)| old != new);
    let mut words: Vec<String> =
        differing.map(|(name, old, new)| format!("{name}{} -> {}", text(old), text(new))).collect();
    if old.generation != new.generation {
        words.push("new generation".to_owned());
    }
    if let Some(window_s) = new.maintenance_s.filter(|_| old.maintenance_s.is_none()) {
        words.push(format!("restart announced, back within {window_s} s"));
    }
    if old.labels != new.labels {
        words.push("labels".to_owned());
    }
    if words.is_empty() { "changed".to_owned() } else { words.join(", ") }
}

/// Text of a change of an attachment.
fn attachment_text(names: &Names, old: Option<&Attachment>, new: Option<&Attachment>) -> Option<String> {
    let Attachment { network, name, node, data_path_addr, mac: _, owner_down_since, complete: _ } = new.or(old)?;
    let what = match (old, new) {
        (None, Some(_)) => "attached",
        (Some(_), None) => "detached",
        _ => "attachment",
    };
    let down = down(owner_down_since.as_ref());
    let node = names.node(*node);
    Some(format!("{node}  {what}: network {} ({network}) at {data_path_addr}{down}", printable(name)))
}

/// Text of a change of an endpoint.
fn endpoint_text(names: &Names, old: Option<&Endpoint>, new: Option<&Endpoint>) -> Option<String> {
    let Endpoint { id, node, network, service, task, state, addresses, owner_down_since, .. } = new.or(old)?;
    let name = service.as_ref().map_or_else(|| "-".to_owned(), |service| printable(&service.name));
    let task = task.as_ref().map_or_else(String::new, |task| format!(" {}", printable(task)));
    let what = match (old, new) {
        (None, Some(_)) => format!("new, {state}"),
        (Some(_), None) => "removed".to_owned(),
        (Some(old), Some(_)) if old.state != *state => format!("{} -> {state}", old.state),
        _ => state.to_string(),
    };
    let down = down(owner_down_since.as_ref());
    let (node, network) = (names.node(*node), names.network(*network));
    Some(format!("{node}  endpoint {id} of {name}{task} in {network} at {}  {what}{down}", addresses.join(", ")))
}

/// Text of a change of a duplicate address.
fn conflict_text(names: &Names, old: Option<&Conflict>, new: Option<&Conflict>) -> Option<String> {
    let Conflict { network, address, endpoints, services } = new.or(old)?;
    let services = services.iter().map(|service| format!("service {}", printable(service)));
    let endpoints =
        endpoints.iter().map(|endpoint| format!("endpoint {} on {}", endpoint.id, names.host(endpoint.node)));
    let all: Vec<String> = services.chain(endpoints).collect();
    let network = names.network(*network);
    Some(match new {
        Some(_) => {
            format!("conflict: {address} in network {network} is used by {}; the first one owns it", all.join(", "))
        }
        None => format!("conflict resolved: {address} in network {network}"),
    })
}

fn down(since: Option<&String>) -> &'static str {
    if since.is_some() { ", node down" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::watch::{Cause, Progress};
    use crate::record::Availability;
    use crate::testing::members;

    fn change(revision: u64, old: Option<Member>, new: Option<Member>) -> Line {
        let values = Values::Members { old: old.map(Box::new), new: new.map(Box::new) };
        let time = "2026-03-12T14:11:28.000Z".to_owned();
        Line::Change(Box::new(Change { revision, time, cause: Cause::Gossip, by: None, values }))
    }

    #[test]
    fn text_of_member_changes() {
        let [first, second, unknown] = members().try_into().unwrap();
        let changed = |change: fn(&mut Member)| {
            let mut member = first.clone();
            change(&mut member);
            Some(member)
        };
        let first = || Some(first.clone());
        let all = [
            Line::Item(Item { object: Object::Members { value: Box::new(second.clone()) } }),
            change(8, None, Some(unknown)),
            change(9, first(), changed(|member| member.status = Status::Suspect)),
            change(10, first(), changed(|member| member.generation = 2)),
            change(11, first(), changed(|member| member.maintenance_s = Some(10))),
            change(
                12,
                first(),
                changed(|member| {
                    member.availability = Some(Availability::Drain);
                    member.hostname = Some("a\u{1b}[31m".to_owned());
                }),
            ),
            change(13, Some(second), None),
            change(14, first(), first()),
        ];
        let mut names = Names::default();
        let texts: Vec<String> = all.iter().map(|line| line_text(line, &mut names).unwrap()).collect();
        insta::assert_snapshot!(texts.join("\n"), @r#"
        2026-03-12T14:11:27Z  a-very-long-host-name.with.a.domain.example.com  cywjboq8e8pk1buntrulod9fu  down (listed)
        2026-03-12T14:11:28.000Z  -  955jic8bg1giuljuv9901lic1  new, suspect (gossip)
        2026-03-12T14:11:28.000Z  swarm1  bj8muio9ov1wkkxg7ts1lqozc  ready -> suspect (gossip)
        2026-03-12T14:11:28.000Z  swarm1  bj8muio9ov1wkkxg7ts1lqozc  new generation (gossip)
        2026-03-12T14:11:28.000Z  swarm1  bj8muio9ov1wkkxg7ts1lqozc  restart announced, back within 10 s (gossip)
        2026-03-12T14:11:28.000Z  a\u{1b}[31m  bj8muio9ov1wkkxg7ts1lqozc  name swarm1 -> a\u{1b}[31m, availability active -> drain (gossip)
        2026-03-12T14:11:28.000Z  a-very-long-host-name.with.a.domain.example.com  cywjboq8e8pk1buntrulod9fu  no longer listed, was down (gossip)
        2026-03-12T14:11:28.000Z  swarm1  bj8muio9ov1wkkxg7ts1lqozc  changed (gossip)
        "#);
        assert_eq!(line_text(&Line::Heartbeat(Progress { revision: 7 }), &mut Names::default()), None);
    }
}
