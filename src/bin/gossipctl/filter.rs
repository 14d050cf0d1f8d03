//! `--filter KEY=VALUE`, as in Docker: a node must match one value of each given key, and have all given labels.

use crate::api::watch::matches_labels;
use crate::api::{MemberFilter, Members};
use crate::client::{Client, ClientError};
use crate::record::{Availability, RecordError, Role, Status};

/// Filter keys of `members` and `ask`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Key {
    Status,
    Role,
    Availability,
    Name,
    Id,
    Label,
    DaemonLabel,
}

const KEYS: [(&str, Key); 7] = [
    ("status", Key::Status),
    ("role", Key::Role),
    ("availability", Key::Availability),
    ("name", Key::Name),
    ("id", Key::Id),
    ("label", Key::Label),
    ("daemon-label", Key::DaemonLabel),
];

/// One `--filter` argument.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    key: Key,
    value: String,
}

/// Parses and checks a condition, so that a misspelt word is a usage error and not an empty list.
pub(crate) fn condition(text: &str) -> Result<Condition, String> {
    let allowed = || KEYS.map(|(name, _)| name).join(", ");
    let Some((name, value)) = text.split_once('=') else {
        return Err(format!("expected KEY=VALUE with one of the keys {}", allowed()));
    };
    let Some((_, key)) = KEYS.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name.trim())) else {
        return Err(format!("unknown key {name:?}: expected one of {}", allowed()));
    };
    let values: Vec<&str> = value.split(',').map(str::trim).collect();
    for value in &values {
        let word = match key {
            Key::Status => value.parse::<Status>().map(drop),
            Key::Role => value.parse::<Role>().map(drop),
            Key::Availability => value.parse::<Availability>().map(drop),
            Key::Name | Key::Id | Key::Label | Key::DaemonLabel => Ok(()),
        };
        word.map_err(|error| error.to_string())?;
        if value.is_empty() {
            return Err(format!("the value of {name} is empty"));
        }
    }
    Ok(Condition { key, value: values.join(",") })
}

/// Parses a condition of `watch`, which can filter by status only.
pub(crate) fn watch_condition(text: &str) -> Result<Vec<Status>, String> {
    let Condition { key, value } = condition(text)?;
    if key != Key::Status {
        return Err("expected status=VALUE: 'watch' can only filter by status".to_owned());
    }
    value.split(',').map(|word| word.parse().map_err(|error: RecordError| error.to_string())).collect()
}

/// The members that meet all conditions. No other function applies conditions.
pub(crate) async fn select(client: &Client, conditions: &[Condition]) -> Result<Members, ClientError> {
    let Combined { of_api, daemon_labels } = combine(conditions);
    let mut listed = client.members(&of_api).await?;
    listed.members.retain(|member| matches_labels(&daemon_labels, &member.daemon_labels));
    Ok(listed)
}

/// The values that the conditions give for a key.
pub(crate) fn values(conditions: &[Condition], key: Key) -> impl Iterator<Item = &str> {
    conditions.iter().filter(move |condition| condition.key == key).flat_map(|condition| condition.value.split(','))
}

/// The conditions with other keys.
pub(crate) fn without(conditions: &[Condition], key: Key) -> Vec<Condition> {
    conditions.iter().filter(|condition| condition.key != key).cloned().collect()
}

/// All conditions: those that the daemon applies, and those that its API lacks.
#[derive(Debug, Default, PartialEq, Eq)]
struct Combined {
    of_api: MemberFilter,
    daemon_labels: Vec<String>,
}

fn combine(conditions: &[Condition]) -> Combined {
    let mut combined = Combined::default();
    for Condition { key, value } in conditions {
        let field = match key {
            Key::Status => &mut combined.of_api.status,
            Key::Role => &mut combined.of_api.role,
            Key::Availability => &mut combined.of_api.availability,
            Key::Name => &mut combined.of_api.name,
            Key::Id => &mut combined.of_api.id,
            Key::Label => &mut combined.of_api.label,
            Key::DaemonLabel => {
                combined.daemon_labels.extend(value.split(',').map(str::to_owned));
                continue;
            }
        };
        match field {
            Some(alternatives) => {
                alternatives.push(',');
                alternatives.push_str(value);
            }
            None => *field = Some(value.clone()),
        }
    }
    combined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_is_parsed_or_refused_with_the_allowed_words() {
        type Read = Result<(Key, &'static str), String>;
        let keys = "status, role, availability, name, id, label, daemon-label";
        let cases: &[(&str, Read)] = &[
            ("status=ready", Ok((Key::Status, "ready"))),
            ("STATUS=Ready", Ok((Key::Status, "Ready"))),
            ("status=ready, down", Ok((Key::Status, "ready,down"))),
            ("role=manager", Ok((Key::Role, "manager"))),
            ("availability=drain", Ok((Key::Availability, "drain"))),
            ("name=web", Ok((Key::Name, "web"))),
            ("name=a=b", Ok((Key::Name, "a=b"))),
            ("id=asq", Ok((Key::Id, "asq"))),
            ("status=dead", Err("\"dead\" is not a status: expected one of ready, suspect, down, left".into())),
            ("status=", Err("\"\" is not a status: expected one of ready, suspect, down, left".into())),
            ("role=boss", Err("\"boss\" is not a role: expected one of worker, manager".into())),
            ("name=", Err("the value of name is empty".into())),
            ("label=zone=fra1", Ok((Key::Label, "zone=fra1"))),
            ("zone=a", Err(format!("unknown key \"zone\": expected one of {keys}"))),
            ("=a", Err(format!("unknown key \"\": expected one of {keys}"))),
            ("ready", Err(format!("expected KEY=VALUE with one of the keys {keys}"))),
        ];
        for (text, expected) in cases {
            let expected = expected.clone().map(|(key, value)| Condition { key, value: value.to_owned() });
            assert_eq!(condition(text), expected, "{text:?}");
        }
    }

    #[test]
    fn watch_condition_accepts_statuses_only() {
        assert_eq!(watch_condition("status=ready,DOWN"), Ok(vec![Status::Ready, Status::Down]));
        assert_eq!(
            watch_condition("role=worker").unwrap_err(),
            "expected status=VALUE: 'watch' can only filter by status"
        );
        assert!(watch_condition("status=dead").unwrap_err().contains("is not a status"));
    }

    #[test]
    fn repeated_key_is_a_list_of_alternatives() {
        let conditions: Vec<Condition> =
            ["status=down", "role=manager", "status=suspect"].iter().map(|text| condition(text).unwrap()).collect();
        let expected = MemberFilter {
            status: Some("down,suspect".into()),
            role: Some("manager".into()),
            ..MemberFilter::default()
        };
        assert_eq!(combine(&conditions), Combined { of_api: expected, daemon_labels: Vec::new() });
    }
}
