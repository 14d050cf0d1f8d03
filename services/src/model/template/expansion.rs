//! Runs a [template](crate::model::template::syntax). Its time and its memory are bounded.

use serde_json::Value;

use super::budget::{Budget, STEP_BYTES};
use super::functions::{self, is_true, shown};
use super::syntax::{self, Keyword, Node, Operand, Pipeline, invalid};

/// Longest result, in bytes: a config may have templates.
const BYTES_MAX: usize = 2 << 20;

/// Replaces the templates in a text by the values of these names.
///
/// # Errors
/// The first invalid template, and why; or the budget is spent.
pub(super) fn expand(text: &str, names: &Value, budget: &mut Budget) -> Result<String, String> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    budget.spend(text.len())?;
    let mut expansion = Expansion { names, variables: Vec::new(), budget, out: String::new() };
    let done = expansion.run(&syntax::parse(text)?.nodes, names);
    if expansion.budget.is_spent { Err(expansion.budget.refusal()) } else { done.map(|_| expansion.out) }
}

/// How a list of nodes has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

struct Expansion<'a> {
    names: &'a Value,
    /// The innermost variable is the last one.
    variables: Vec<(&'a str, Value)>,
    budget: &'a mut Budget,
    out: String,
}

fn bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Object(fields) => fields.iter().map(|(key, value)| STEP_BYTES + key.len() + bytes(value)).sum(),
        _ => 0,
    }
}

impl<'a> Expansion<'a> {
    fn run(&mut self, nodes: &[Node<'a>], dot: &Value) -> Result<Flow, String> {
        let (declared, mut flow) = (self.variables.len(), Flow::Next);
        for node in nodes {
            match node {
                Node::Text(text) => self.out += text,
                Node::Action(pipeline) => {
                    let value = self.evaluate(pipeline, dot)?;
                    if pipeline.variables.is_empty() {
                        self.out += &shown(&value).map_err(|reason| invalid(pipeline.source, &reason))?;
                    }
                    self.set(pipeline, [value])?;
                }
                Node::Block(branches, otherwise) => flow = self.block(branches, otherwise, dot)?,
                Node::Break => flow = Flow::Break,
                Node::Continue => flow = Flow::Continue,
            }
            self.budget.spend(if let Node::Text(text) = node { text.len() } else { 0 })?;
            if self.out.len() > BYTES_MAX {
                return Err(format!("a text with templates has up to {BYTES_MAX} bytes"));
            }
            if flow != Flow::Next {
                break;
            }
        }
        self.variables.truncate(declared);
        Ok(flow)
    }

    fn block(
        &mut self,
        branches: &[(Keyword, Pipeline<'a>, Vec<Node<'a>>)],
        otherwise: &[Node<'a>],
        dot: &Value,
    ) -> Result<Flow, String> {
        let (declared, mut flow) = (self.variables.len(), None);
        for (keyword, pipeline, nodes) in branches {
            let value = self.evaluate(pipeline, dot)?;
            self.set(pipeline, [Value::Null, value.clone()])?;
            flow = match keyword {
                Keyword::Range => self.range(pipeline, nodes, value)?.then_some(Flow::Next),
                _ if !is_true(&value) => None,
                Keyword::If => Some(self.run(nodes, dot)?),
                Keyword::With => Some(self.run(nodes, &value)?),
            };
            if flow.is_some() {
                break;
            }
        }
        let flow = flow.map_or_else(|| self.run(otherwise, dot), Ok);
        self.variables.truncate(declared);
        flow
    }

    /// Runs the nodes for each label, or for each number below a count. Returns whether there was any.
    fn range(&mut self, pipeline: &Pipeline<'a>, nodes: &[Node<'a>], value: Value) -> Result<bool, String> {
        let elements: Box<dyn Iterator<Item = [Value; 2]>> = match value {
            Value::Object(labels) => Box::new(labels.into_iter().map(|(key, value)| [key.into(), value])),
            Value::Number(count) => Box::new((0..count.as_u64().unwrap_or(0)).map(|n| [n.into(), n.into()])),
            _ => return Err(invalid(pipeline.source, functions::NO_RANGE)),
        };
        let (declared, mut has_run) = (self.variables.len(), false);
        for [key, element] in elements {
            has_run = true;
            self.variables.truncate(declared);
            self.set(pipeline, [key, element.clone()])?;
            if self.run(nodes, &element)? == Flow::Break {
                break;
            }
        }
        Ok(has_run)
    }

    /// Gives the variables of a pipeline the last ones of these values.
    fn set<const N: usize>(&mut self, pipeline: &Pipeline<'a>, values: [Value; N]) -> Result<(), String> {
        if pipeline.assigns {
            self.budget.spend(self.variables.len())?;
        }
        for (name, value) in pipeline.variables.iter().rev().zip(values.into_iter().rev()) {
            match self.variables.iter_mut().rev().filter(|_| pipeline.assigns).find(|(known, _)| known == name) {
                Some((_, known)) => *known = value,
                None => self.variables.push((name, value)),
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, pipeline: &Pipeline<'a>, dot: &Value) -> Result<Value, String> {
        self.value(&pipeline.value, dot).map_err(|reason| invalid(pipeline.source, &reason))
    }

    fn value(&mut self, operand: &Operand<'a>, dot: &Value) -> Result<Value, String> {
        let value = match operand {
            Operand::Literal(value) => value.clone(),
            Operand::Path(variable, fields) => {
                self.budget.spend(self.variables.len())?;
                self.field(variable, fields, dot)?.clone()
            }
            Operand::Call(function @ ("and" | "or"), arguments) => {
                let mut last = Err(format!("{function} needs a value"));
                for argument in arguments {
                    last = Ok(self.value(argument, dot)?);
                    if last.as_ref().is_ok_and(is_true) == (*function == "or") {
                        break;
                    }
                }
                last?
            }
            Operand::Call(function, arguments) => {
                let values: Vec<_> =
                    arguments.iter().map(|argument| self.value(argument, dot)).collect::<Result<_, _>>()?;
                // `join` repeats its first argument.
                self.budget.spend(
                    values.first().filter(|_| *function == "join").map_or(0, bytes).saturating_mul(values.len()),
                )?;
                functions::call(function, &values, self.names)?
            }
        };
        self.budget.spend(bytes(&value)).map(|()| value)
    }

    fn field<'b>(&'b self, variable: &str, fields: &[&str], dot: &'b Value) -> Result<&'b Value, String> {
        let known = self.variables.iter().rev().find(|(name, _)| *name == variable).map(|(_, value)| value);
        functions::field(if variable.is_empty() { dot } else { known.unwrap_or(self.names) }, variable, fields)
    }
}
