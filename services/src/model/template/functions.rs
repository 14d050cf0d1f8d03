//! The functions of templates: those of Go, and those that Docker Swarm adds.

use std::cmp::Ordering;

use serde_json::Value;

use super::bytes;

/// Where the names have the values of functions with one name as argument, such as `env "HOME"`.
pub(super) const OF_FILES: &str = "functions";
const NAMES: [&str; 18] = [
    "and", "or", "not", "eq", "ne", "lt", "le", "gt", "ge", "len", "print", "println", "index", "join", "printf",
    "env", "secret", "config",
];

/// Why `range` refuses a value.
pub(super) const NO_RANGE: &str = "range needs labels or a number";

/// What the value of a variable has below these fields.
pub(super) fn field<'a>(mut value: &'a Value, variable: &str, fields: &[&str]) -> Result<&'a Value, String> {
    for key in fields {
        let known = || value.as_object().into_iter().flatten().map(|(key, _)| key.as_str()).collect::<Vec<_>>();
        let missing = || format!("{variable}.{} has no {key:?}; there are: {}", fields.join("."), known().join(", "));
        value = value.get(key).ok_or_else(missing)?;
    }
    Ok(value)
}

/// Checks that a function exists.
pub(super) fn check(name: &str) -> Result<(), String> {
    if NAMES.contains(&name) {
        return Ok(());
    }
    Err(format!("{name} is not supported; the functions are {}", NAMES.join(", ")))
}

pub(super) fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_i64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(all) => !all.is_empty(),
        Value::Object(all) => !all.is_empty(),
    }
}

/// A value as a template prints it.
pub(super) fn shown(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Null => Ok(String::new()),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        Value::Array(_) | Value::Object(_) => Err("it names several values: name one of them".to_owned()),
    }
}

fn compare(one: &Value, other: &Value) -> Result<Ordering, String> {
    match (one, other) {
        (Value::String(one), Value::String(other)) => Ok(one.cmp(other)),
        (Value::Number(one), Value::Number(other)) => Ok(one.as_i64().cmp(&other.as_i64())),
        (Value::Bool(one), Value::Bool(other)) => Ok(one.cmp(other)),
        _ => Err("it compares values of two types; variables, labels and slots are texts, such as \"1\"".to_owned()),
    }
}

/// Calls any function but `and` and `or`, which do not need all of their arguments.
pub(super) fn call(function: &str, arguments: &[Value], names: &Value) -> Result<Value, String> {
    let texts = |values: &[Value]| values.iter().map(shown).collect::<Result<Vec<_>, _>>();
    Ok(match (function, arguments) {
        ("env" | "secret" | "config", [name]) => {
            let known = names.get(OF_FILES).and_then(|functions| functions.get(function));
            let (known, name) =
                (known.ok_or_else(|| format!("{function} is for configs and secrets only"))?, shown(name)?);
            // A variable that is not set is empty.
            let value = known.get(&name).cloned().or_else(|| (function == "env").then(|| "".into()));
            value.ok_or_else(|| format!("the task has no {function} {name:?}"))?
        }
        // A label that is not set is empty.
        ("index", [Value::Object(labels), key]) => labels.get(&shown(key)?).cloned().unwrap_or_else(|| "".into()),
        ("index", _) => return Err("index needs labels and a name, as in: index .Service.Labels \"team\"".to_owned()),
        ("join", [separator, values @ ..]) => texts(values)?.join(&shown(separator)?).into(),
        ("printf", [format, values @ ..]) => format_values(&shown(format)?, values)?.into(),
        ("println", values) => (texts(values)?.join(" ") + "\n").into(),
        ("print", values) => {
            let mut out = String::new();
            for (n, value) in values.iter().enumerate() {
                let follows_other = n.checked_sub(1).and_then(|n| values.get(n)).is_some_and(|last| !last.is_string());
                out.extend((follows_other && !value.is_string()).then_some(' '));
                out += &shown(value)?;
            }
            out.into()
        }
        ("len", [Value::String(text)]) => bytes::from_text(text).len().into(),
        ("len", [Value::Object(labels)]) => labels.len().into(),
        ("not", [value]) => (!is_true(value)).into(),
        ("eq", [first, others @ ..]) if !others.is_empty() => others
            .iter()
            .try_fold(false, |is_equal, other| Ok::<_, String>(is_equal || compare(first, other)?.is_eq()))?
            .into(),
        ("ne", [one, other]) => compare(one, other)?.is_ne().into(),
        ("lt", [one, other]) => compare(one, other)?.is_lt().into(),
        ("le", [one, other]) => compare(one, other)?.is_le().into(),
        ("gt", [one, other]) => compare(one, other)?.is_gt().into(),
        ("ge", [one, other]) => compare(one, other)?.is_ge().into(),
        _ => return Err(format!("{function} cannot take these {} values", arguments.len())),
    })
}

/// The flags, the width and the precision of a verb of `printf`.
fn is_flag(letter: char) -> bool {
    matches!(letter, '-' | '.' | '0'..='9')
}

/// Go's `printf`, with the flags `-` and `0`, a width and a precision.
fn format_values(format: &str, values: &[Value]) -> Result<String, String> {
    let (mut out, mut rest, mut values) = (String::new(), format, values.iter());
    let number = |digits: &str| {
        let number = if digits.is_empty() { Ok(0) } else { digits.parse::<u8>().map(usize::from) };
        number.map_err(|_| format!("printf has no width or precision {digits}"))
    };
    while let Some((before, directive)) = rest.split_once('%') {
        out += before;
        let mut letters = directive.trim_start_matches(is_flag).chars();
        let flags = directive.get(..directive.len() - letters.as_str().len()).unwrap_or_default();
        let verb = letters.next();
        rest = letters.as_str();
        if verb == Some('%') {
            out.push('%');
            continue;
        }
        let (flags, precision) = flags.split_once('.').map_or((flags, None), |(flags, digits)| (flags, Some(digits)));
        let precision = precision.map(number).transpose()?;
        let value = values.next().ok_or("printf has fewer values than %s")?;
        let start = |text: &str| text.chars().take(precision.unwrap_or(usize::MAX)).collect::<String>();
        let text = match (verb, value, value.as_i64().zip(precision)) {
            (Some('q'), Value::String(text), _) => Value::from(start(text)).to_string(),
            (Some('s' | 'v'), Value::String(text), _) => start(text),
            (Some('d' | 'v'), _, Some((number, digits))) => {
                format!("{number:0width$}", width = digits + usize::from(number < 0))
            }
            (Some('v'), ..) | (Some('d'), Value::Number(_), _) | (Some('t'), Value::Bool(_), _) => shown(value)?,
            _ => return Err("printf knows %v, %s and %q for texts, %d for numbers, %t and %%".to_owned()),
        };
        let width = number(flags.trim_start_matches(['-', '0']))?;
        out += &match (flags.chars().next(), value.as_i64()) {
            _ if flags.contains('-') => format!("{text:<width$}"),
            (Some('0'), Some(number)) if precision.is_none() => format!("{number:0width$}"),
            (Some('0'), None) => format!("{text:0>width$}"),
            _ => format!("{text:>width$}"),
        };
    }
    if values.next().is_some() { Err("printf has more values than %s".to_owned()) } else { Ok(out + rest) }
}
