//! Refuses a template that would overflow the stack.
//!
//! MiniJinja limits the nesting of blocks and of brackets in expressions. But each operator of a chain and each `elif` is a further
//! level of its syntax tree, too, and it walks that tree by recursion.

use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;

/// Operators of one tag, with the `elif`s that lead to it.
pub(super) const LEVELS_MAX: usize = 1_000;

/// The line of the first tag that is too deep. Other mistakes are left to the parser.
pub(super) fn first_excess(text: &str, syntax: SyntaxConfig) -> Option<usize> {
    // For each open `if`, the `elif`s around it.
    let mut outer = Vec::new();
    let mut branches = 0;
    let mut operators = 0;
    let mut brackets = 0_usize;
    let mut previous = Token::BlockEnd;

    for (token, span) in tokenize(text, false, syntax).map_while(Result::ok) {
        match (&previous, &token) {
            (_, Token::BlockStart | Token::VariableStart) => operators = 0,
            (Token::BlockStart, Token::Ident("if")) => outer.push(branches),
            (Token::BlockStart, Token::Ident("elif")) => branches += 1,
            (Token::BlockStart, Token::Ident("endif")) => branches = outer.pop().unwrap_or(0),
            (_, Token::ParenOpen | Token::BracketOpen) => {
                brackets += 1;
                // The items of a long table are no chain. Calls and subscripts are.
                let begins_item = matches!(previous, Token::Comma | Token::Colon);
                operators += usize::from(!begins_item);
            }
            (_, Token::ParenClose | Token::BracketClose) => brackets = brackets.saturating_sub(1),
            (_, token) => operators += usize::from(is_operator(token)),
        }
        if branches + operators.max(brackets) > LEVELS_MAX {
            return Some(text.get(..span.start_offset as usize).unwrap_or_default().matches('\n').count() + 1);
        }
        previous = token;
    }
    None
}

/// Comparisons are missing: a chain of them is one level.
fn is_operator(token: &Token<'_>) -> bool {
    use Token::{Div, Dot, FloorDiv, Ident, Minus, Mod, Mul, Pipe, Plus, Pow, Tilde};
    matches!(
        token,
        Plus | Minus
            | Mul
            | Div
            | FloorDiv
            | Pow
            | Mod
            | Dot
            | Tilde
            | Pipe
            | Ident("and" | "or" | "not" | "if" | "is")
    )
}
