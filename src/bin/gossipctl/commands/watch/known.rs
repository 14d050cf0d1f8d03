//! What the command of `--exec` has been told. After a gap in the stream, for example a restart of the daemon, the difference
//! to the new state is reported as changes.

use std::collections::BTreeMap;
use std::time::SystemTime;

use crate::api::watch::{Cause, Change, Hello, Item, Line, Object, Synced, Topic, Values};

/// Identifies an object. The text has the ids that belong together.
type Key = (Topic, String);

/// The objects, as the stream last had them.
#[derive(Debug, Default)]
pub(crate) struct ToldState {
    objects: BTreeMap<Key, Object>,
    /// The objects of a snapshot that is not complete yet. `None` outside of snapshots.
    snapshot: Option<BTreeMap<Key, Object>>,
    /// A snapshot was complete, so there is something to compare the next one with.
    has_state: bool,
    /// The daemon knows the other nodes.
    is_joined: bool,
}

impl ToldState {
    /// The next connection begins with a snapshot.
    pub(crate) fn expect_snapshot(&mut self) {
        self.snapshot = Some(BTreeMap::new());
    }

    /// Adds a line of the stream. Returns the changes that the command is to be told.
    pub(crate) fn add(&mut self, line: &Line) -> Vec<Change> {
        match line {
            Line::Hello(Hello { joined, .. }) => {
                self.is_joined = *joined;
                self.snapshot.iter_mut().for_each(BTreeMap::clear);
            }
            Line::Item(Item { object }) => {
                if let (Some(snapshot), Some(key)) = (&mut self.snapshot, key(object)) {
                    snapshot.insert(key, object.clone());
                }
            }
            Line::Synced(Synced { revision, .. }) => {
                let Some(snapshot) = self.snapshot.take() else { return Vec::new() };
                return self.replace(snapshot, *revision);
            }
            Line::Change(change) => return vec![self.change(change)],
            Line::Heartbeat(_) | Line::Lagged(_) | Line::Closed(_) | Line::View(_) | Line::Other => {}
        }
        Vec::new()
    }

    /// Takes over a snapshot. Returns the differences, if there was a state before.
    fn replace(&mut self, snapshot: BTreeMap<Key, Object>, revision: u64) -> Vec<Change> {
        let mut former = std::mem::take(&mut self.objects);
        let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
        let missed =
            |old, new| Change { revision, time: time.clone(), cause: Cause::Sync, by: None, values: values(old, new) };
        let mut changes = Vec::new();
        for (key, object) in &snapshot {
            let old = former.remove(key);
            if old.as_ref().map(lasting) != Some(lasting(object)) {
                changes.push(missed(old, Some(object.clone())));
            }
        }
        self.objects = snapshot;
        if self.is_joined {
            changes.extend(former.into_values().map(|old| missed(Some(old), None)));
        } else {
            // The daemon will hear of them again.
            self.objects.append(&mut former);
        }
        if std::mem::replace(&mut self.has_state, true) { changes } else { Vec::new() }
    }

    /// Takes over a change. For an object that the daemon has only heard of again, the command gets the former value.
    fn change(&mut self, change: &Change) -> Change {
        let (old, new) = objects(change.values.clone());
        let Some(key) = new.as_ref().or(old.as_ref()).and_then(key) else { return change.clone() };
        let known = match &new {
            Some(new) => self.objects.insert(key, new.clone()),
            None => self.objects.remove(&key),
        };
        Change { values: values(old.or(known), new), ..change.clone() }
    }
}

fn key(object: &Object) -> Option<Key> {
    Some(match object {
        Object::Members { value } => (Topic::Members, value.id.to_string()),
        Object::Specs { value } => (Topic::Specs, format!("{:?} {} {:?}", value.node, value.field, value.key)),
        Object::Networks { value } => (Topic::Networks, format!("{} {}", value.network, value.node)),
        Object::Endpoints { value } => (Topic::Endpoints, format!("{} {} {}", value.network, value.node, value.id)),
        Object::Conflicts { value } => (Topic::Conflicts, format!("{} {}", value.network, value.address)),
        Object::Other => return None,
    })
}

/// The object without what differs after each start of the daemon.
fn lasting(object: &Object) -> Object {
    let mut object = object.clone();
    let without_time = |since: &mut Option<String>| since.iter_mut().for_each(String::clear);
    match &mut object {
        Object::Members { value } => {
            value.since.clear();
            (value.incarnation, value.last_heard_ms, value.rtt_us, value.distance_us) = (0, None, None, None);
        }
        Object::Networks { value } => without_time(&mut value.owner_down_since),
        Object::Endpoints { value } => without_time(&mut value.owner_down_since),
        Object::Specs { .. } | Object::Conflicts { .. } | Object::Other => {}
    }
    object
}

/// The objects before and after a change.
fn objects(values: Values) -> (Option<Object>, Option<Object>) {
    match values {
        Values::Members { old, new } => {
            (old.map(|value| Object::Members { value }), new.map(|value| Object::Members { value }))
        }
        Values::Specs { old, new } => {
            (old.map(|value| Object::Specs { value }), new.map(|value| Object::Specs { value }))
        }
        Values::Networks { old, new } => {
            (old.map(|value| Object::Networks { value }), new.map(|value| Object::Networks { value }))
        }
        Values::Endpoints { old, new } => {
            (old.map(|value| Object::Endpoints { value }), new.map(|value| Object::Endpoints { value }))
        }
        Values::Conflicts { old, new } => {
            (old.map(|value| Object::Conflicts { value }), new.map(|value| Object::Conflicts { value }))
        }
        Values::Other => (None, None),
    }
}

/// The values of a change from one object to the other. Both are of the same topic.
pub(crate) fn values(old: Option<Object>, new: Option<Object>) -> Values {
    macro_rules! of_topic {
        ($topic:ident) => {{
            let value = |object| match object {
                Some(Object::$topic { value }) => Some(value),
                _ => None,
            };
            Values::$topic { old: value(old), new: value(new) }
        }};
    }
    match new.as_ref().or(old.as_ref()) {
        Some(Object::Members { .. }) => of_topic!(Members),
        Some(Object::Specs { .. }) => of_topic!(Specs),
        Some(Object::Networks { .. }) => of_topic!(Networks),
        Some(Object::Endpoints { .. }) => of_topic!(Endpoints),
        Some(Object::Conflicts { .. }) => of_topic!(Conflicts),
        Some(Object::Other) | None => Values::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Member;
    use crate::record::Status;
    use crate::testing::members;

    fn item(member: &Member) -> Line {
        Line::Item(Item { object: Object::Members { value: Box::new(member.clone()) } })
    }

    /// The statuses before and after each change of the snapshot.
    fn snapshot(known: &mut ToldState, joined: bool, members: &[Member]) -> Vec<(Option<Status>, Option<Status>)> {
        known.expect_snapshot();
        let node = members.first().map(|member| member.id).unwrap();
        let hello = Line::Hello(Hello { node, version: String::new(), joined, oldest: 1, revision: 7 });
        let synced = Line::Synced(Synced { revision: 7, ..Synced::default() });
        let lines = std::iter::once(hello).chain(members.iter().map(item)).chain([synced]);
        let changes: Vec<_> = lines.flat_map(|line| known.add(&line)).collect();
        let statuses = |change: Change| match change.values {
            Values::Members { old, new } => (old.map(|old| old.status), new.map(|new| new.status)),
            other => panic!("{other:?}"),
        };
        changes.into_iter().map(statuses).collect()
    }

    #[test]
    fn difference_after_a_gap_is_reported_as_changes() {
        let [own, other, third] = members().try_into().unwrap();
        let with = |status| Member { status, since: "later".into(), incarnation: 9, ..other.clone() };
        let (ready, down) = (with(Status::Ready), with(Status::Down));
        let mut known = ToldState::default();
        assert_eq!(snapshot(&mut known, true, &[own.clone(), ready.clone()]), [], "the first state is no change");
        assert_eq!(snapshot(&mut known, true, &[own.clone(), Member { since: "x".into(), ..ready }]), []);
        let failed = (Some(Status::Ready), Some(Status::Down));
        assert_eq!(snapshot(&mut known, true, &[own.clone(), down.clone()]), [failed]);
        // A daemon that has not found the cluster yet lists itself only.
        assert_eq!(snapshot(&mut known, false, std::slice::from_ref(&own)), []);
        let again = Values::Members { old: None, new: Some(Box::new(with(Status::Ready))) };
        let again = Change { revision: 8, time: String::new(), cause: Cause::Sync, by: None, values: again };
        let [told] = known.add(&Line::Change(Box::new(again))).try_into().unwrap();
        let Values::Members { old, .. } = told.values else { panic!("{told:?}") };
        assert_eq!(old.map(|old| old.status), Some(Status::Down));
        let new = (None, Some(third.status));
        assert_eq!(snapshot(&mut known, true, &[own, third]), [new, (Some(Status::Ready), None)]);
    }
}
