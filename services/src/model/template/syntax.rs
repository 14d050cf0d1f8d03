//! Reads the language of templates: Go's `text/template`, without `define`, `template` and `block`.
//!
//! ```text
//! {{.Service.Name}}-{{.Task.Slot | printf "%02s"}}
//! {{if eq (env "TLS") "1"}}https{{else}}http{{end}}
//! {{range $key, $value := .Service.Labels}}{{$key}}={{$value}} {{end}}
//! ```

use serde_json::Value;

use super::functions;

/// Parentheses and blocks within each other, at most.
const DEPTH_MAX: u32 = 32;
/// Variables that are declared at one place, at most. Each use searches them.
const VARIABLES_MAX: usize = 1_000;

/// An argument of a function, or the whole of a command.
#[derive(Debug)]
pub(super) enum Operand<'a> {
    Literal(Value),
    /// A variable, or the dot for an empty name, and the fields below it.
    Path(&'a str, Vec<&'a str>),
    /// A function and its arguments. The result of the command before it is the last argument.
    Call(&'a str, Vec<Self>),
}

/// `$a, $b := VALUE`, or a value alone.
#[derive(Debug)]
pub(super) struct Pipeline<'a> {
    /// The action, for errors.
    pub(super) source: &'a str,
    pub(super) variables: Vec<&'a str>,
    /// The variables exist already.
    pub(super) assigns: bool,
    pub(super) value: Operand<'a>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keyword {
    If,
    With,
    Range,
}

#[derive(Debug)]
pub(super) enum Node<'a> {
    Text(&'a str),
    Action(Pipeline<'a>),
    /// The first branch with a true value runs, and otherwise the last nodes.
    Block(Vec<(Keyword, Pipeline<'a>, Vec<Self>)>, Vec<Self>),
    Break,
    Continue,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token<'a> {
    /// `.Node.Hostname`, `$label`
    Path(&'a str),
    Literal(Value),
    /// A function or a keyword.
    Word(&'a str),
    /// `|`, `(`, `)`, `,`, `=`, or `:` for `:=`
    Sign(char),
    /// `}}`
    End,
}

/// What ends a list of nodes.
#[derive(Debug, PartialEq, Eq)]
enum Ending {
    Else,
    End,
    Text,
}

const fn is_space(letter: char) -> bool {
    matches!(letter, ' ' | '\t' | '\r' | '\n')
}

/// The error about the action at the start of a text.
pub(super) fn invalid(source: &str, reason: &str) -> String {
    let action = source.split_inclusive("}}").next().unwrap_or_default();
    format!("the template {:?} is invalid: {reason}", action.chars().take(60).collect::<String>())
}

#[derive(Debug)]
pub(super) struct Template<'a> {
    pub(super) nodes: Vec<Node<'a>>,
    pub(super) has_loop: bool,
    /// The template may reach the values of the node: by their name, or through the dot or `$` as a whole.
    pub(super) reads_node: bool,
    /// The same for the labels of the service.
    pub(super) reads_labels: bool,
}

/// # Errors
/// The first invalid action, and why.
pub(super) fn parse(text: &str) -> Result<Template<'_>, String> {
    let mut parser = Parser {
        rest: text,
        source: text,
        depth: 0,
        loops: 0,
        variables: vec!["$"],
        has_loop: false,
        reads_node: false,
        reads_labels: false,
    };
    let nodes = parser.nodes().and_then(|(nodes, ending)| match ending {
        Ending::Text => Ok(nodes),
        Ending::Else | Ending::End => Err("no if, range or with is open".to_owned()),
    });
    Ok(Template {
        nodes: nodes.map_err(|reason| invalid(parser.source, &reason))?,
        has_loop: parser.has_loop,
        reads_node: parser.reads_node,
        reads_labels: parser.reads_labels,
    })
}

struct Parser<'a> {
    rest: &'a str,
    /// The text from the present action on.
    source: &'a str,
    depth: u32,
    /// Open `range` blocks.
    loops: u32,
    /// The variables that are declared here.
    variables: Vec<&'a str>,
    has_loop: bool,
    reads_node: bool,
    reads_labels: bool,
}

impl<'a> Parser<'a> {
    /// Reads up to the end of the text or of a block. After `else`, the rest of its action follows.
    fn nodes(&mut self) -> Result<(Vec<Node<'a>>, Ending), String> {
        let mut nodes = Vec::new();
        while let Some(start) = self.rest.find("{{") {
            let (before, source) = self.rest.split_at(start);
            let action = source.get(2..).unwrap_or_default();
            // "{{- " removes the space before it.
            let trimmed = action.strip_prefix('-').and_then(|action| action.strip_prefix(is_space));
            nodes.push(Node::Text(if trimmed.is_some() { before.trim_end_matches(is_space) } else { before }));
            (self.source, self.rest) = (source, trimmed.unwrap_or(action));
            if let Some(comment) = self.rest.strip_prefix("/*") {
                self.rest = comment.split_once("*/").ok_or("its end */ is missing")?.1;
                self.end()?;
            } else if let Some(keyword) = self.keyword()? {
                nodes.push(self.block(keyword)?);
            } else if self.take(&Token::Word("else"))? {
                return Ok((nodes, Ending::Else));
            } else if self.take(&Token::Word("end"))? {
                return self.end().map(|()| (nodes, Ending::End));
            } else {
                nodes.push(self.action()?);
            }
        }
        nodes.push(Node::Text(std::mem::take(&mut self.rest)));
        Ok((nodes, Ending::Text))
    }

    fn action(&mut self) -> Result<Node<'a>, String> {
        for (word, node) in [("break", Node::Break), ("continue", Node::Continue)] {
            if self.take(&Token::Word(word))? {
                return if self.loops > 0 { self.end().map(|()| node) } else { Err("no range is open".to_owned()) };
            }
        }
        self.pipeline(1).map(Node::Action)
    }

    fn keyword(&mut self) -> Result<Option<Keyword>, String> {
        for (word, keyword) in [("if", Keyword::If), ("with", Keyword::With), ("range", Keyword::Range)] {
            if self.take(&Token::Word(word))? {
                return Ok(Some(keyword));
            }
        }
        Ok(None)
    }

    /// Reads something within the present block or parenthesis.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        if self.depth == DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} parentheses, pipes or blocks are open"));
        }
        self.depth += 1;
        let done = read(self);
        self.depth -= 1;
        done
    }

    /// Reads from the condition of a block to its end.
    fn block(&mut self, mut keyword: Keyword) -> Result<Node<'a>, String> {
        let (source, declared, mut branches) = (self.source, self.variables.len(), Vec::new());
        let (otherwise, ending) = loop {
            self.has_loop |= keyword == Keyword::Range;
            let is_loop = u32::from(keyword == Keyword::Range);
            let pipeline = self.pipeline(1 + is_loop as usize)?;
            let of_conditions = self.variables.len();
            self.loops += is_loop;
            let (nodes, ending) = self.nested(Self::nodes)?;
            self.loops -= is_loop;
            self.variables.truncate(of_conditions);
            branches.push((keyword, pipeline, nodes));
            if ending != Ending::Else {
                break (Vec::new(), ending);
            }
            match self.keyword()? {
                Some(next) => keyword = next,
                None => break self.end().and_then(|()| self.nested(Self::nodes))?,
            }
        };
        self.variables.truncate(declared);
        if ending != Ending::End {
            self.source = source;
            return Err("its {{end}} is missing".to_owned());
        }
        Ok(Node::Block(branches, otherwise))
    }

    /// Reads the rest of an action, which may set so many variables.
    fn pipeline(&mut self, variables_max: usize) -> Result<Pipeline<'a>, String> {
        let (start, mut variables) = (self.rest, Vec::new());
        let assigns = loop {
            let name = match self.next()? {
                Token::Path(name) if !name.contains('.') && variables.len() < variables_max => name,
                _ => break None,
            };
            variables.push(name);
            match self.next()? {
                Token::Sign(',') => {}
                Token::Sign(sign @ (':' | '=')) => break Some(sign == '='),
                _ => break None,
            }
        };
        if assigns.is_none() {
            (self.rest, variables) = (start, Vec::new());
        }
        let value = self.commands()?;
        self.end()?;
        match assigns {
            Some(true) => variables.iter().try_for_each(|name| self.check_declared(name))?,
            _ if self.variables.len() > VARIABLES_MAX => {
                return Err(format!("up to {VARIABLES_MAX} variables are possible"));
            }
            _ => self.variables.extend(&variables),
        }
        Ok(Pipeline { source: self.source, variables, assigns: assigns == Some(true), value })
    }

    fn check_declared(&self, name: &str) -> Result<(), String> {
        if self.variables.contains(&name) { Ok(()) } else { Err(format!("the variable {name} is not declared")) }
    }

    fn commands(&mut self) -> Result<Operand<'a>, String> {
        self.command(None)
    }

    /// Reads a command, and those to which it passes its result: `.Task.Slot | printf "%s"`.
    fn command(&mut self, piped: Option<Operand<'a>>) -> Result<Operand<'a>, String> {
        let function = if let Token::Word(name) = self.peek()? { self.next().map(|_| Some(name))? } else { None };
        if let Some(name) = function {
            functions::check(name)?;
        }
        let mut arguments = Vec::new();
        while let Some(operand) = self.operand()? {
            arguments.push(operand);
        }
        arguments.extend(piped);
        let value = match function {
            Some(name) => Operand::Call(name, arguments),
            None if arguments.len() > 1 => return Err("only a function takes several values".to_owned()),
            None => arguments.pop().ok_or("it says nothing")?,
        };
        if self.take(&Token::Sign('|'))? { self.nested(|parser| parser.command(Some(value))) } else { Ok(value) }
    }

    fn operand(&mut self) -> Result<Option<Operand<'a>>, String> {
        let start = self.rest;
        Ok(Some(match self.next()? {
            Token::Literal(value) => Operand::Literal(value),
            Token::Path(path) => {
                self.reads_node |= matches!(path, "." | "$") || path.contains(".Node");
                self.reads_labels |=
                    matches!(path, "." | "$") || path.ends_with(".Service") || path.contains(".Labels");
                let mut parts = path.split('.');
                let variable = parts.next().unwrap_or_default();
                if !variable.is_empty() {
                    self.check_declared(variable)?;
                }
                Operand::Path(variable, parts.filter(|_| path != ".").collect())
            }
            Token::Sign('(') => {
                let value = self.nested(Self::commands)?;
                if self.next()? != Token::Sign(')') {
                    return Err("a parenthesis is missing".to_owned());
                }
                value
            }
            Token::Word(name) => return Err(format!("{name} needs parentheses")),
            Token::Sign(_) | Token::End => {
                self.rest = start;
                return Ok(None);
            }
        }))
    }

    fn end(&mut self) -> Result<(), String> {
        match self.next()? {
            Token::End => Ok(()),
            Token::Sign(')') => Err("a parenthesis is missing".to_owned()),
            _ => Err("its end }} is expected earlier".to_owned()),
        }
    }

    fn peek(&mut self) -> Result<Token<'a>, String> {
        let start = self.rest;
        let token = self.next();
        self.rest = start;
        token
    }

    /// Reads this token, if it is the next one.
    fn take(&mut self, token: &Token<'_>) -> Result<bool, String> {
        if self.peek()? == *token { self.next().map(|_| true) } else { Ok(false) }
    }

    fn next(&mut self) -> Result<Token<'a>, String> {
        let (token, rest) = token(self.rest)?;
        self.rest = rest;
        Ok(token)
    }
}

/// The first token of a text, and what follows.
fn token(text: &str) -> Result<(Token<'_>, &str), String> {
    let start = text.trim_start_matches(is_space);
    if let Some(rest) = start.strip_prefix("}}") {
        return Ok((Token::End, rest));
    }
    // " -}}" removes the space after it.
    if let Some(rest) = start.strip_prefix("-}}").filter(|_| start.len() < text.len()) {
        return Ok((Token::End, rest.trim_start_matches(is_space)));
    }
    if let Some(rest) = start.strip_prefix(":=") {
        return Ok((Token::Sign(':'), rest));
    }
    let mut letters = start.chars();
    let first = letters.next().ok_or("its end }} is missing")?;
    let is_name = |letter: char| letter.is_alphanumeric() || letter == '_' || letter == '.';
    let rest = letters.as_str().trim_start_matches(is_name);
    let word = start.get(..start.len() - rest.len()).unwrap_or_default();
    let token = match first {
        '|' | '(' | ')' | ',' | '=' => return Ok((Token::Sign(first), letters.as_str())),
        '"' | '`' => return quoted(letters.as_str(), first).map(|(text, rest)| (Token::Literal(text.into()), rest)),
        '.' | '$' => Token::Path(word),
        '-' | '+' | '0'..='9' => {
            Token::Literal(word.parse::<i64>().map_err(|_| format!("{word} is no whole number"))?.into())
        }
        _ if word == "true" || word == "false" => Token::Literal((word == "true").into()),
        first if is_name(first) => Token::Word(word),
        other => return Err(format!("{other:?} is not supported here")),
    };
    Ok((token, rest))
}

/// A text up to its closing quotation mark, and what follows.
fn quoted(text: &str, mark: char) -> Result<(String, &str), String> {
    let (mut out, mut letters) = (String::new(), text.chars());
    while let Some(letter) = letters.next() {
        out.push(match letter {
            letter if letter == mark => return Ok((out, letters.as_str())),
            '\\' if mark == '"' => match letters.next() {
                Some(escaped @ ('"' | '\\')) => escaped,
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                _ => return Err("after \\, one of \\ \" n r t is expected".to_owned()),
            },
            letter => letter,
        });
    }
    Err(format!("the closing {mark} is missing"))
}
