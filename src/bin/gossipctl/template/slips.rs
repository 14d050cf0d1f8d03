//! Tells a slip in a name from a value that may be missing.
//!
//! MiniJinja has one undefined value for both. So gossipd's own objects are [`Record`]s, whose fields are the same in each state of
//! the cluster, and only a name that such an object lacks is a slip. Labels, and the tables of a template, may lack any key.

use std::borrow::Cow;
use std::sync::Arc;

use minijinja::value::{Enumerator, Object, Rest, Value, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State, filters};

use super::context::Labels;

/// A node, a service or an endpoint, or a part of one. To a template it is a table like any other.
#[derive(Debug)]
struct Record(Vec<(Cow<'static, str>, Value)>);

impl Object for Record {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        self.get_value_by_str(key.as_str()?)
    }

    fn get_value_by_str(self: &Arc<Self>, key: &str) -> Option<Value> {
        self.0.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.0.iter().map(|(name, _)| Value::from(&**name)).collect())
    }
}

/// A record with these fields, in this order.
pub(super) fn record<const N: usize>(fields: [(&'static str, Value); N]) -> Value {
    Value::from_object(Record(fields.into_iter().map(|(name, value)| (name.into(), value)).collect()))
}

/// The same value, with each table but labels as a [`Record`].
pub(super) fn with_records(value: Value) -> Value {
    let items = || value.try_iter().into_iter().flatten();
    match value.kind() {
        ValueKind::Map if !Labels::is(&value) => {
            let field = |name: Value| {
                let field = value.get_item(&name).unwrap_or_default();
                (name.to_string().into(), with_records(field))
            };
            Value::from_object(Record(items().map(field).collect()))
        }
        ValueKind::Seq => Value::from(Vec::from_iter(items().map(with_records))),
        _ => value,
    }
}

/// Adds Python's methods, and what [`rewrite`](super::conditions::rewrite) uses. Filters that test a field of each item get the same rule.
///
/// The checks are methods, because a slice may follow them. `x._field("a", "b")` is `x.a.b`, and `x._own_field` is the same for a
/// variable of gossipd. `x._variable("x")` is `x`, which has to be defined.
pub(super) fn add_checks(environment: &mut Environment<'_>) {
    environment.set_unknown_method_callback(|state, value, method, arguments| {
        let mut names = arguments.iter().filter_map(Value::as_str);
        match method {
            "_field" => look_up(value, false, names),
            "_own_field" => look_up(value, true, names),
            "_variable" if value.is_undefined() => {
                Err(unknown(names.next().unwrap_or_default(), "expected nodes, services, or a variable that is set"))
            }
            "_variable" => Ok(value.clone()),
            _ => minijinja_contrib::pycompat::unknown_method_callback(state, value, method, arguments),
        }
    });

    // `1 if false` is undefined, too, but MiniJinja compares it. Only `string` tells the two kinds apart.
    environment.add_filter("_or", |state: &State<'_, '_>, value: Value, missing: Value| {
        if value.is_undefined() && filters::string(state, &value).is_err() { missing } else { value }
    });

    for (name, rejects) in [("selectattr", false), ("rejectattr", true)] {
        type Arguments = Rest<ValueOrKwargs>;
        let filter = if rejects { filters::rejectattr } else { filters::selectattr };
        environment.add_filter(
            name,
            move |state: &mut State<'_, '_>, items: Value, path: String, test: Option<String>, arguments: Arguments| {
                if !test.as_deref().is_some_and(asks_for_existence) {
                    check_path(&items, &path)?;
                }
                filter(state, items, path.into(), test.map(Cow::Owned), arguments)
            },
        );
    }
}

pub(super) fn asks_for_existence(test: &str) -> bool {
    matches!(test, "defined" | "undefined")
}

/// The value behind a row of keys. `is_own`: `start` is known to be a value of gossipd.
///
/// A list or a text of gossipd has no fields. But in a variable, it may stand for a missing object, as in `s.servers and s.servers[0]`.
/// So its key is a slip only if the same row has led there.
fn look_up<'a>(start: &Value, mut is_own: bool, keys: impl Iterator<Item = &'a str>) -> Result<Value, Error> {
    let mut value = start.clone();
    let mut before = None;
    for key in keys {
        if value.is_undefined() {
            let missing = before.map_or_else(|| format!("the value before `{key}`"), |before| format!("`{before}`"));
            return Err(Error::new(ErrorKind::UndefinedError, format!("{missing} is undefined")));
        }
        let found = value.get_attr(key)?;
        if let Some(Record(fields)) = value.downcast_object_ref() {
            if found.is_undefined() {
                let names = Vec::from_iter(fields.iter().map(|(name, _)| name.to_string()));
                return Err(unknown(key, &format!("expected one of {}", names.join(", "))));
            }
            is_own = true;
        } else if is_own && !value.is_none() && !Labels::is(&value) {
            return Err(unknown(key, &format!("a {} has no fields", value.kind())));
        } else {
            is_own = false;
        }
        value = found;
        before = Some(key);
    }
    Ok(value)
}

fn unknown(name: &str, known: &str) -> Error {
    Error::new(ErrorKind::UndefinedError, format!("`{name}` is unknown: {known}"))
}

/// Refuses a path such as `labels.zone` that has a slip for one of the items.
fn check_path(items: &Value, path: &str) -> Result<(), Error> {
    for item in items.try_iter()? {
        look_up(&item, false, path.split('.').take_while(|key| key.parse::<usize>().is_err()))?;
    }
    Ok(())
}
