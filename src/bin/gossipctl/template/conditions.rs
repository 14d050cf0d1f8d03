//! Lets a condition test a label that is missing, while an unknown name stays an error.
//!
//! MiniJinja has one undefined value for both, and either allows it in all conditions or in none. So templates run in its strict
//! mode, and [`rewrite`] sends each lookup that a condition tests through a filter: `n.labels.canary` becomes
//! `n.labels|_tested("canary", none)`. The filter sees in what the key is missing. Lines keep their numbers.

use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::Range;

use minijinja::machinery::ast::{BinOpKind, CallArg, Expr, Macro, Stmt, UnaryOpKind};
use minijinja::value::{Rest, Value, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State, filters};

use super::context::Labels;

/// Adds the filters that [`rewrite`] uses. Those that test a field of each item get the same rule.
pub(super) fn add_filters(environment: &mut Environment<'_>) {
    type Arguments = Rest<ValueOrKwargs>;
    environment.add_filter("_variable", |value: Value, name: &str| {
        if value.is_undefined() {
            Err(unknown(name, "expected nodes, services, or a variable that is set"))
        } else {
            Ok(value)
        }
    });
    environment.add_filter("_assigned", look_up);
    environment.add_filter("_tested", |of: &Value, key: &str, missing: Value| {
        look_up(of, key).map(|found| if found.is_undefined() { missing } else { found })
    });
    for (name, rejects) in [("selectattr", false), ("rejectattr", true)] {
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

fn asks_for_existence(test: &str) -> bool {
    matches!(test, "defined" | "undefined")
}

/// The value of a key. It is undefined if the key is a missing label, or belongs to a field that is null.
fn look_up(of: &Value, key: &str) -> Result<Value, Error> {
    let found = of.get_attr(key)?;
    // `loop.previtem` exists, and can be undefined.
    let exists = || of.as_object().is_some_and(|object| object.get_value_by_str(key).is_some());
    if !found.is_undefined() || of.is_none() || Labels::is(of) || exists() {
        return Ok(found);
    }

    let known = match of.kind() {
        ValueKind::Map => {
            let names: Vec<_> = of.try_iter()?.map(|name| name.to_string()).collect();
            format!("expected one of {}", names.join(", "))
        }
        kind => format!("a {kind} has no fields"),
    };
    Err(unknown(key, &known))
}

fn unknown(name: &str, known: &str) -> Error {
    Error::new(ErrorKind::UndefinedError, format!("`{name}` is unknown: {known}"))
}

/// Refuses a path such as `labels.zone` that has an unknown name for one of the items.
fn check_path(items: &Value, path: &str) -> Result<(), Error> {
    for mut value in items.try_iter()? {
        for key in path.split('.').take_while(|key| key.parse::<usize>().is_err()) {
            value = look_up(&value, key)?;
        }
    }
    Ok(())
}

/// The text with the filters. `tree` is the parsed text, and `undeclared` has the variables that it may use without having set them.
pub(super) fn rewrite(text: &str, tree: &Stmt<'_>, undeclared: HashSet<String>) -> String {
    let mut rewriter = Rewriter { text, undeclared, edits: Vec::new() };
    rewriter.statement(tree);
    rewriter.edits.sort_by_key(|edit| (edit.range.start, edit.range.end));

    let mut rewritten = String::new();
    let mut done = 0;
    for Edit { range, text: new } in rewriter.edits {
        rewritten.extend([text.get(done..range.start).unwrap_or_default(), &new]);
        done = range.end;
    }
    rewritten + text.get(done..).unwrap_or_default()
}

/// What a template does with the value of an expression.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// It needs the value, or asks whether there is one. Strict mode has the right rule.
    Plain,
    /// A variable or a macro gets it. The template may test it later, when its origin is no longer known.
    Assigned,
    /// It is a condition, or is compared.
    Tested,
    /// It stands behind `in`.
    Searched,
}

struct Edit {
    range: Range<usize>,
    text: String,
}

struct Rewriter<'a> {
    text: &'a str,
    undeclared: HashSet<String>,
    edits: Vec<Edit>,
}

impl Rewriter<'_> {
    fn statements(&mut self, statements: &[Stmt<'_>]) {
        for statement in statements {
            self.statement(statement);
        }
    }

    fn statement(&mut self, statement: &Stmt<'_>) {
        match statement {
            Stmt::Template(template) => self.statements(&template.children),
            Stmt::EmitExpr(emit) => self.expression(&emit.expr, Use::Plain),
            Stmt::ForLoop(each) => {
                self.expression(&each.iter, Use::Plain);
                self.expressions(&each.filter_expr, Use::Tested);
                self.statements(&each.body);
                self.statements(&each.else_body);
            }
            Stmt::IfCond(condition) => {
                self.expression(&condition.expr, Use::Tested);
                self.statements(&condition.true_body);
                self.statements(&condition.false_body);
            }
            Stmt::WithBlock(with) => {
                self.expressions(with.assignments.iter().map(|(_, value)| value), Use::Assigned);
                self.statements(&with.body);
            }
            Stmt::Set(set) => {
                self.expression(&set.expr, Use::Assigned);
                self.declare(&set.target);
            }
            Stmt::SetBlock(set) => {
                self.expressions(&set.filter, Use::Plain);
                self.statements(&set.body);
                self.declare(&set.target);
            }
            Stmt::AutoEscape(block) => self.statements(&block.body),
            Stmt::FilterBlock(block) => {
                self.expression(&block.filter, Use::Plain);
                self.statements(&block.body);
            }
            Stmt::Macro(definition) => self.definition(definition),
            Stmt::CallBlock(block) => {
                self.arguments(&block.call.args, Use::Assigned);
                self.definition(&block.macro_decl);
            }
            Stmt::Do(action) => self.arguments(&action.call.args, Use::Assigned),
            Stmt::EmitRaw(_) | Stmt::Continue(_) | Stmt::Break(_) => {}
        }
    }

    /// A variable that only one branch sets is no unknown name.
    fn declare(&mut self, target: &Expr<'_>) {
        if let Expr::Var(variable) = target {
            self.undeclared.remove(variable.id);
        }
    }

    fn definition(&mut self, definition: &Macro<'_>) {
        self.expressions(&definition.defaults, Use::Assigned);
        self.statements(&definition.body);
    }

    fn arguments(&mut self, arguments: &[CallArg<'_>], usage: Use) {
        for argument in arguments {
            match argument {
                CallArg::Pos(value) | CallArg::Kwarg(_, value) => self.expression(value, usage),
                CallArg::PosSplat(values) | CallArg::KwargSplat(values) => self.expression(values, Use::Plain),
            }
        }
    }

    fn expressions<'e>(&mut self, expressions: impl IntoIterator<Item = &'e Expr<'e>>, usage: Use) {
        for expression in expressions {
            self.expression(expression, usage);
        }
    }

    fn expression(&mut self, expression: &Expr<'_>, usage: Use) {
        let end = expression.span().end_offset as usize;
        match expression {
            Expr::Const(_) => {}
            Expr::Var(variable) if self.undeclared.contains(variable.id) => {
                if usage == Use::Assigned {
                    self.edits.push(Edit { range: end..end, text: format!("|_variable(\"{}\")", variable.id) });
                }
            }
            // It may hold a missing label, or be an argument that the caller of a macro has left out.
            Expr::Var(_) => self.allow_missing(end, usage),
            Expr::GetAttr(lookup) => {
                self.expression(&lookup.expr, Use::Plain);
                self.check_key('.', end - lookup.name.len()..end, end, usage);
            }
            Expr::GetItem(lookup) => {
                self.expressions([&lookup.expr, &lookup.subscript_expr], Use::Plain);
                match &lookup.subscript_expr {
                    Expr::Const(key) if key.value.as_str().is_some() => {
                        self.check_key(
                            '[',
                            key.span().start_offset as usize..key.span().end_offset as usize,
                            end,
                            usage,
                        );
                    }
                    // An index or a computed key is no name.
                    _ => self.allow_missing(end, usage),
                }
            }
            Expr::Slice(slice) => {
                self.expression(&slice.expr, Use::Plain);
                self.expressions([&slice.start, &slice.stop, &slice.step].into_iter().flatten(), Use::Plain);
            }
            Expr::UnaryOp(operation) => match operation.op {
                UnaryOpKind::Not => self.expression(&operation.expr, Use::Tested),
                UnaryOpKind::Neg => self.expression(&operation.expr, Use::Plain),
            },
            Expr::BinOp(operation) => {
                let (left, right) = uses_of_operands(&operation.op, usage);
                self.expression(&operation.left, left);
                self.expression(&operation.right, right);
            }
            Expr::Compare(chain) => {
                self.expression(&chain.expr, Use::Tested);
                self.expressions(chain.ops.iter().map(|operation| &operation.expr), Use::Tested);
            }
            Expr::IfExpr(choice) => {
                self.expression(&choice.test_expr, Use::Tested);
                self.expression(&choice.true_expr, usage);
                self.expressions(&choice.false_expr, usage);
            }
            Expr::Filter(filter) => {
                self.expressions(&filter.expr, if filter.name == "bool" { Use::Tested } else { Use::Plain });
                self.arguments(&filter.args, Use::Plain);
            }
            Expr::Test(test) => {
                self.expression(&test.expr, if asks_for_existence(test.name) { Use::Plain } else { Use::Assigned });
                self.arguments(&test.args, Use::Plain);
            }
            Expr::Call(call) => {
                self.expression(&call.expr, Use::Plain);
                self.arguments(&call.args, Use::Assigned);
            }
            Expr::List(list) => self.expressions(&list.items, Use::Assigned),
            Expr::Tuple(tuple) => self.expressions(&tuple.items, Use::Assigned),
            Expr::Map(map) => self.expressions(map.keys.iter().chain(&map.values), Use::Assigned),
        }
    }

    /// Replaces `.key` or `["key"]`, which begins with `opening` and ends at `end`, by a filter.
    fn check_key(&mut self, opening: char, key: Range<usize>, end: usize, usage: Use) {
        let Some(start) = self.text.get(..key.start).and_then(|before| before.rfind(opening)) else { return };
        let key = self.text.get(key).unwrap_or_default();
        let key = if opening == '.' { format!("\"{key}\"") } else { key.to_owned() };
        let text = match usage.missing() {
            Some(missing) => format!("|_tested({key}, {missing})"),
            None if usage == Use::Assigned => format!("|_assigned({key})"),
            None => return,
        };
        self.edits.push(Edit { range: start..end, text });
    }

    fn allow_missing(&mut self, end: usize, usage: Use) {
        if let Some(missing) = usage.missing() {
            self.edits.push(Edit { range: end..end, text: format!("|default({missing})") });
        }
    }
}

impl Use {
    /// What stands for a missing value. `None`: it stays undefined.
    const fn missing(self) -> Option<&'static str> {
        match self {
            Self::Plain | Self::Assigned => None,
            Self::Tested => Some("none"),
            Self::Searched => Some("[]"),
        }
    }
}

/// How an operator uses its left and its right side. `usage` is that of its result.
const fn uses_of_operands(operator: &BinOpKind, usage: Use) -> (Use, Use) {
    use BinOpKind::{Add, Concat, Div, Eq, FloorDiv, Gt, Gte, In, Lt, Lte, Mul, Ne, Pow, Rem, ScAnd, ScOr, Sub};
    match operator {
        Eq | Ne | Lt | Lte | Gt | Gte => (Use::Tested, Use::Tested),
        In => (Use::Tested, Use::Searched),
        ScAnd | ScOr => (Use::Tested, usage),
        Add | Sub | Mul | Div | FloorDiv | Rem | Pow | Concat => (Use::Plain, Use::Plain),
    }
}
