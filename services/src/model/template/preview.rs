//! Finds what fails in the template of a config or secret whatever the values of a task are. It looks only at what runs in any case: not into
//! blocks, and not behind the first argument of `and` and `or`.

use serde_json::Value;

use super::budget::Budget;
use super::functions;
use super::syntax::{Keyword, Node, Operand, invalid};

/// # Errors
/// The first action that fails for each task, and why.
pub(super) fn check(nodes: &[Node<'_>], names: &Value, budget: &mut Budget) -> Result<(), String> {
    for node in nodes {
        let (keyword, pipeline) = match node {
            Node::Action(pipeline) => (None, pipeline),
            Node::Block(branches, _) => match branches.first() {
                Some((keyword, pipeline, _)) => (Some(*keyword), pipeline),
                None => continue,
            },
            Node::Text(_) | Node::Break | Node::Continue => continue,
        };
        let used = sample(&pipeline.value, names, budget).and_then(|value| match (keyword, value) {
            (None, Some(value)) if pipeline.variables.is_empty() => functions::shown(&value).map(drop),
            (Some(Keyword::Range), Some(Value::String(_) | Value::Bool(_))) => Err(functions::NO_RANGE.to_owned()),
            _ => Ok(()),
        });
        used.map_err(|reason| invalid(pipeline.source, &reason))?;
    }
    Ok(())
}

/// A value of the type that an operand has for each task. None: the type depends on the task.
fn sample(operand: &Operand<'_>, names: &Value, budget: &mut Budget) -> Result<Option<Value>, String> {
    match operand {
        Operand::Literal(value) => Ok(Some(value.clone())),
        Operand::Path("", fields) if matches!(fields[..], ["Service", "Labels", _]) => Ok(Some("x".into())),
        Operand::Path("", fields) => functions::field(names, "", fields).cloned().map(Some),
        Operand::Path(..) => Ok(None),
        Operand::Call("and" | "or", arguments) => {
            arguments.iter().take(1).try_for_each(|first| sample(first, names, budget).map(drop)).map(|()| None)
        }
        Operand::Call(function, arguments) => {
            let values =
                arguments.iter().map(|argument| sample(argument, names, budget)).collect::<Result<Vec<_>, _>>()?;
            let values: Option<Vec<_>> = values.into_iter().collect();
            let size = |value: &Value| value.as_str().map_or(0, str::len);
            match (*function, &arguments[..], values) {
                ("env" | "secret" | "config", [_], _) => Ok(Some("x".into())),
                ("printf", [Operand::Path(..) | Operand::Call(..), ..], _) | (.., None) => Ok(None),
                (.., Some(values)) => {
                    let repeats = if *function == "join" { values.first().map_or(0, size) } else { 0 };
                    budget.spend(
                        values.iter().map(|value| size(value).saturating_add(repeats)).fold(0, usize::saturating_add),
                    )?;
                    functions::call(function, &values, names).map(Some)
                }
            }
        }
    }
}
