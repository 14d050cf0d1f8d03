//! Rewrites the places where MiniJinja's mode `SemiStrict` would let a slip pass, or would refuse a missing label.
//!
//! No edit changes the text that MiniJinja gives. It only adds an error, or a value in the place of an error:
//!
//! | place | becomes | so that |
//! |---|---|---|
//! | `if s.server` | `s._field("server")` | a field that gossipd's object lacks is an error ([`slips`](super::slips)) |
//! | `if servics` | `servics._variable("servics")` | a variable that nothing sets is an error |
//! | `n.labels.zone == "a"` | `n._field("labels", "zone")\|_or(none)` | a missing value can be compared |
//!
//! Lines keep their numbers.

use std::collections::BTreeSet;
use std::ops::Range;

use minijinja::machinery::ast::{BinOpKind, CallArg, Expr, Macro, Stmt, UnaryOpKind};

use super::slips::asks_for_existence;

/// The text with the edits. `tree` is the parsed text.
pub(super) fn rewrite(text: &str, tree: &Stmt<'_>) -> String {
    let set = BTreeSet::from(["caller".to_owned(), "loop".to_owned()]);
    let mut rewriter = Rewriter { text, set, edits: Vec::new() };
    // A loop or a macro can use a variable above the line that sets it. So the first walk only collects the variables.
    rewriter.statement(tree);
    rewriter.edits.clear();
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
    /// It needs the value, so MiniJinja refuses a slip.
    Plain,
    /// It asks whether there is a value, with `default` or `is defined`.
    Optional,
    /// It tests the value, or keeps it for a later test. MiniJinja would let a slip pass.
    Tested,
    /// It compares the value.
    Compared,
    /// The value stands behind `in`.
    Searched,
}

struct Edit {
    range: Range<usize>,
    text: String,
}

struct Rewriter<'a> {
    text: &'a str,
    /// The variables that any line of the template sets.
    set: BTreeSet<String>,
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
                self.declare(&each.target);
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
                self.expressions(with.assignments.iter().map(|(_, value)| value), Use::Tested);
                for (target, _) in &with.assignments {
                    self.declare(target);
                }
                self.statements(&with.body);
            }
            Stmt::Set(set) => {
                self.expression(&set.expr, Use::Tested);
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
                self.arguments(&block.call.args, Use::Tested);
                self.definition(&block.macro_decl);
            }
            Stmt::Do(action) => self.arguments(&action.call.args, Use::Tested),
            Stmt::EmitRaw(_) | Stmt::Continue(_) | Stmt::Break(_) => {}
        }
    }

    fn declare(&mut self, target: &Expr<'_>) {
        let items = match target {
            Expr::Var(variable) => {
                self.set.insert(variable.id.to_owned());
                return;
            }
            Expr::List(list) => &list.items,
            Expr::Tuple(tuple) => &tuple.items,
            _ => return,
        };
        for item in items {
            self.declare(item);
        }
    }

    fn definition(&mut self, definition: &Macro<'_>) {
        self.set.insert(definition.name.to_owned());
        for argument in &definition.args {
            self.declare(argument);
        }
        self.expressions(&definition.defaults, Use::Tested);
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
            Expr::Var(variable) if usage.is_checked() && !self.set.contains(variable.id) => {
                self.edits.push(Edit { range: end..end, text: format!("._variable(\"{}\")", variable.id) });
            }
            // It may hold a missing label, or be an argument that the caller of a macro has left out.
            Expr::Var(_) => self.allow_missing(end, usage),
            Expr::GetAttr(lookup) => {
                if !self.check_keys(expression, usage) {
                    self.expression(&lookup.expr, Use::Plain);
                }
                self.allow_missing(end, usage);
            }
            Expr::GetItem(lookup) => {
                if !self.check_keys(expression, usage) {
                    self.expressions([&lookup.expr, &lookup.subscript_expr], Use::Plain);
                }
                self.allow_missing(end, usage);
            }
            Expr::Slice(slice) => {
                // A slice of an undefined value is empty.
                self.expression(&slice.expr, if usage == Use::Optional { usage } else { Use::Tested });
                self.expressions([&slice.start, &slice.stop, &slice.step].into_iter().flatten(), Use::Plain);
            }
            Expr::UnaryOp(operation) => match operation.op {
                UnaryOpKind::Not => self.expression(&operation.expr, Use::Tested),
                UnaryOpKind::Neg => self.expression(&operation.expr, Use::Plain),
            },
            Expr::BinOp(operation) => {
                let (left, right) = self.uses_of_operands(&operation.op, usage);
                self.expression(&operation.left, left);
                self.expression(&operation.right, right);
            }
            Expr::Compare(chain) => {
                self.expression(&chain.expr, Use::Compared);
                self.expressions(chain.ops.iter().map(|operation| &operation.expr), Use::Compared);
            }
            Expr::IfExpr(choice) => {
                self.expression(&choice.test_expr, Use::Tested);
                self.expression(&choice.true_expr, usage);
                self.expressions(&choice.false_expr, usage);
            }
            Expr::Filter(filter) => {
                let input = match filter.name {
                    "bool" => Use::Tested,
                    "default" | "d" => Use::Optional,
                    _ => Use::Plain,
                };
                self.expressions(&filter.expr, input);
                self.arguments(&filter.args, Use::Plain);
            }
            Expr::Test(test) => {
                self.expression(&test.expr, if asks_for_existence(test.name) { Use::Optional } else { Use::Tested });
                self.arguments(&test.args, Use::Plain);
            }
            Expr::Call(call) => {
                self.expression(&call.expr, Use::Plain);
                self.arguments(&call.args, Use::Tested);
            }
            Expr::List(list) => self.expressions(&list.items, Use::Tested),
            Expr::Tuple(tuple) => self.expressions(&tuple.items, Use::Tested),
            Expr::Map(map) => self.expressions(map.keys.iter().chain(&map.values), Use::Tested),
        }
    }

    /// Replaces the row of constant keys at the end of an expression by one method. Returns whether it has done so. An index or a
    /// computed key is no name.
    fn check_keys(&mut self, expression: &Expr<'_>, usage: Use) -> bool {
        let end = expression.span().end_offset as usize;
        let mut start = end;
        let mut base = expression;
        let mut keys = Vec::new();
        while let Some((inner, opening, key)) = self.last_key(base) {
            // A bracket in between ends the row.
            if !self.text.get(base.span().end_offset as usize..start).unwrap_or_default().trim().is_empty() {
                break;
            }
            keys.insert(0, key);
            start = opening;
            base = inner;
        }
        if keys.is_empty() || !usage.is_checked() {
            return false;
        }

        self.expression(base, Use::Plain);
        let is_own = matches!(base, Expr::Var(variable)
            if matches!(variable.id, "nodes" | "services") && !self.set.contains(variable.id));
        let method = if is_own { "_own_field" } else { "_field" };
        let lines = self.text.get(start..end).unwrap_or_default().matches('\n').count();
        // The space keeps `services.0` from becoming a number with a point.
        let text = format!(" .{method}({}{})", keys.join(", "), "\n".repeat(lines));
        self.edits.push(Edit { range: start..end, text });
        true
    }

    /// The parts of `x.key` or `x["key"]`: `x`, the place of the point or the bracket, and the key in quotes.
    fn last_key<'e>(&self, expression: &'e Expr<'e>) -> Option<(&'e Expr<'e>, usize, String)> {
        let opening = |sign, key_start| self.text.get(..key_start)?.rfind(sign);
        match expression {
            Expr::GetAttr(lookup) => {
                let start = expression.span().end_offset as usize - lookup.name.len();
                Some((&lookup.expr, opening('.', start)?, format!("\"{}\"", lookup.name)))
            }
            Expr::GetItem(lookup) => {
                let Expr::Const(key) = &lookup.subscript_expr else { return None };
                key.value.as_str()?;
                let key = key.span().start_offset as usize..key.span().end_offset as usize;
                Some((&lookup.expr, opening('[', key.start)?, self.text.get(key)?.to_owned()))
            }
            _ => None,
        }
    }

    fn allow_missing(&mut self, end: usize, usage: Use) {
        let missing = match usage {
            Use::Plain | Use::Optional | Use::Tested => return,
            Use::Compared => "none",
            Use::Searched => "[]",
        };
        self.edits.push(Edit { range: end..end, text: format!("|_or({missing})") });
    }

    /// How an operator uses its left and its right side. `usage` is that of its result.
    fn uses_of_operands(&self, operator: &BinOpKind, usage: Use) -> (Use, Use) {
        use BinOpKind::{Add, Concat, Div, Eq, FloorDiv, Gt, Gte, In, Lt, Lte, Mul, Ne, Pow, Rem, ScAnd, ScOr, Sub};
        match operator {
            Eq | Ne | Lt | Lte | Gt | Gte => (Use::Compared, Use::Compared),
            In => (Use::Compared, Use::Searched),
            // A missing left side is the result.
            ScAnd if matches!(usage, Use::Optional | Use::Compared | Use::Searched) => (usage, usage),
            ScOr if usage == Use::Optional => (usage, usage),
            ScAnd | ScOr => (Use::Tested, usage),
            Add | Sub | Mul | Div | FloorDiv | Rem | Pow | Concat => (Use::Plain, Use::Plain),
        }
    }
}

impl Use {
    const fn is_checked(self) -> bool {
        matches!(self, Self::Tested | Self::Compared | Self::Searched)
    }
}
