//! Fields of Docker's JSON. Their names are found in any case, because Docker's own server reads them so, and some clients rely on it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// A field of an object, by its name in any case.
pub(crate) fn field<'a>(value: &'a Value, name: &str) -> &'a Value {
    let fields = value.as_object();
    let found = fields.and_then(|fields| {
        fields
            .get(name)
            .or_else(|| fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value))
    });
    found.unwrap_or(&Value::Null)
}

/// A field of nested objects: `TaskTemplate.ContainerSpec.Image`.
pub(crate) fn path<'a>(value: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(value, field)
}

/// As [`field`], to change the value.
pub(crate) fn field_mut<'a>(value: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let mut fields = value.as_object_mut()?.iter_mut();
    fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

/// As [`path`], to change the value.
pub(crate) fn path_mut<'a>(value: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    path.split('.').try_fold(value, field_mut)
}

/// A text, which is empty if the value is none.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of a list. None: the value is no list.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The value, which becomes an empty object unless it is an object.
pub(crate) fn object(value: &mut Value) -> &mut Value {
    if !value.is_object() {
        *value = json!({});
    }
    value
}

/// An object's field, which is created if it is missing.
pub(crate) fn entry<'a>(value: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let fields = object(value).as_object_mut()?;
    let key = fields.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned().unwrap_or_else(|| name.to_owned());
    Some(fields.entry(key).or_insert(Value::Null))
}

/// Whether a value says nothing: `null`, an empty list or object, or an object of such values.
pub(crate) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.values().all(is_blank),
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::Bool(value) => !value,
        Value::String(text) => text.is_empty(),
    }
}

/// The labels of a document.
pub(crate) fn labels(content: &Value) -> BTreeMap<String, String> {
    let labels = field(content, "Labels").as_object().into_iter().flatten();
    labels.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned())).collect()
}

/// A number that counts something.
pub(super) fn count(value: &Value) -> Option<u32> {
    value.as_u64().map(|number| u32::try_from(number).unwrap_or(u32::MAX))
}

/// The value without `null`, which says as much as a missing field.
pub(crate) fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let said = fields.iter().filter(|(_, value)| !value.is_null());
            said.map(|(key, value)| (key.clone(), without_nulls(value))).collect()
        }
        Value::Array(values) => values.iter().filter(|value| !value.is_null()).map(without_nulls).collect(),
        other => other.clone(),
    }
}

/// For serde's `skip_serializing_if`.
pub(crate) const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The same for any type.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The paths at which two values differ, such as `Mode.Replicated.Replicas`.
pub(crate) fn differences(one: &Value, other: &Value) -> Vec<String> {
    let (Some(first), Some(second)) = (one.as_object(), other.as_object()) else {
        return Vec::from_iter((one != other).then(String::new));
    };
    let below = |name: &String| {
        let paths = differences(field(one, name), field(other, name));
        Vec::from_iter(
            paths.into_iter().map(|rest| if rest.is_empty() { name.clone() } else { format!("{name}.{rest}") }),
        )
    };
    first.keys().chain(second.keys().filter(|name| !first.contains_key(*name))).flat_map(below).collect()
}
