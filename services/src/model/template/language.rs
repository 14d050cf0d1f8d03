//! The language of templates: the part of Go's `text/template` without control structures.
//!
//! ```text
//! {{.Service.Name}}-{{.Task.Slot}}
//! {{index .Service.Labels "com.docker.stack.namespace"}}
//! {{join "." .Task.Slot .Service.Name}}
//! {{.Node.ID | printf "%s-data"}}
//! ```

use serde_json::Value;

/// Longest result, in bytes: a config may have templates.
const BYTES_MAX: usize = 2 << 20;
/// Where the names have the values of functions with one name as argument, such as `env "HOME"`.
pub(crate) const FUNCTIONS: &str = "functions";
/// Parentheses within parentheses, at most.
const DEPTH_MAX: u32 = 16;

const fn is_space(letter: char) -> bool {
    matches!(letter, ' ' | '\t' | '\r' | '\n')
}

/// Replaces the templates in a text by the values of these names.
///
/// # Errors
/// The first invalid template, and why.
pub(crate) fn expand(text: &str, names: &Value) -> Result<String, String> {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, action)) = rest.split_once("{{") {
        // "{{- " removes the space before it.
        let trimmed = action.strip_prefix('-').filter(|action| action.starts_with(is_space));
        out += if trimmed.is_some() { before.trim_end_matches(is_space) } else { before };
        let mut parser = Parser { rest: trimmed.unwrap_or(action), names, depth: 0 };
        let value = parser.action().map_err(|reason| {
            let shown: String = rest.get(before.len()..).unwrap_or_default().chars().take(60).collect();
            format!("the template {shown:?} is invalid: {reason}")
        })?;
        out += &value;
        rest = parser.rest;
        if out.len() > BYTES_MAX {
            return Err(format!("a text with templates has up to {BYTES_MAX} bytes"));
        }
    }
    Ok(out + rest)
}

#[derive(Debug, PartialEq, Eq)]
enum Token<'a> {
    /// `.Node.Hostname`
    Field(&'a str),
    Text(String),
    /// A function.
    Word(&'a str),
    /// `|`, `(` or `)`
    Sign(char),
    /// `}}`
    End,
}

/// Reads one action: what stands between `{{` and `}}`.
struct Parser<'a> {
    rest: &'a str,
    names: &'a Value,
    depth: u32,
}

impl<'a> Parser<'a> {
    fn action(&mut self) -> Result<String, String> {
        let (value, end) = self.pipeline()?;
        if end != Token::End {
            return Err("a parenthesis is missing".to_owned());
        }
        as_text(&value).map(str::to_owned)
    }

    /// Commands that pass their results on: `.Task.Slot | printf "%s"`. Returns the last result, and the token after it.
    fn pipeline(&mut self) -> Result<(Value, Token<'a>), String> {
        let mut piped = None;
        loop {
            match self.command(piped)? {
                (value, Token::Sign('|')) => piped = Some(value),
                last => return Ok(last),
            }
        }
    }

    fn command(&mut self, piped: Option<Value>) -> Result<(Value, Token<'a>), String> {
        let mut token = self.next()?;
        let function = if let Token::Word(name) = token { Some(name) } else { None };
        if function.is_some() {
            token = self.next()?;
        }
        let mut arguments = Vec::new();
        loop {
            arguments.push(match token {
                Token::Field(name) => self.field(name)?,
                Token::Text(text) => text.into(),
                Token::Sign('(') => self.nested()?,
                Token::Word(name) => return Err(format!("{name} needs parentheses")),
                Token::Sign(_) | Token::End => break,
            });
            token = self.next()?;
        }
        arguments.extend(piped);
        let value = match (function, arguments.as_slice()) {
            (Some(name), arguments) => call(name, arguments, self.names)?,
            (None, [value]) => value.clone(),
            (None, []) => return Err("it says nothing".to_owned()),
            (None, _) => return Err("only index, join and printf take several values".to_owned()),
        };
        Ok((value, token))
    }

    fn nested(&mut self) -> Result<Value, String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} parentheses are open"));
        }
        let (value, end) = self.pipeline()?;
        self.depth -= 1;
        if end == Token::Sign(')') { Ok(value) } else { Err("a parenthesis is missing".to_owned()) }
    }

    fn field(&self, name: &str) -> Result<Value, String> {
        let mut value = self.names;
        for key in name.split('.').skip(1) {
            let known = || value.as_object().into_iter().flatten().map(|(key, _)| key.as_str()).collect::<Vec<_>>();
            value =
                value.get(key).ok_or_else(|| format!("{name} has no {key:?}; there are: {}", known().join(", ")))?;
        }
        Ok(value.clone())
    }

    fn next(&mut self) -> Result<Token<'a>, String> {
        let start = self.rest.trim_start_matches(is_space);
        let is_after_space = start.len() < self.rest.len();
        if let Some(rest) = start.strip_prefix("}}") {
            self.rest = rest;
            return Ok(Token::End);
        }
        // " -}}" removes the space after it.
        if let Some(rest) = start.strip_prefix("-}}").filter(|_| is_after_space) {
            self.rest = rest.trim_start_matches(is_space);
            return Ok(Token::End);
        }
        let mut letters = start.chars();
        let first = letters.next().ok_or("its end }} is missing")?;
        let is_name = |letter: char| letter.is_alphanumeric() || letter == '_';
        let length = |is_part: &dyn Fn(char) -> bool| start.find(|letter| !is_part(letter)).unwrap_or(start.len());
        let end = match first {
            '|' | '(' | ')' => {
                self.rest = letters.as_str();
                return Ok(Token::Sign(first));
            }
            '"' | '`' => {
                let (text, rest) = quoted(letters.as_str(), first)?;
                self.rest = rest;
                return Ok(Token::Text(text));
            }
            '.' => length(&|letter| is_name(letter) || letter == '.'),
            first if is_name(first) && !first.is_ascii_digit() => length(&is_name),
            other => return Err(format!("{other:?} is not supported here")),
        };
        let (word, rest) = start.split_at(end);
        self.rest = rest;
        Ok(if first == '.' { Token::Field(word) } else { Token::Word(word) })
    }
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
                Some('t') => '\t',
                _ => return Err("after \\, one of \\ \" n t is expected".to_owned()),
            },
            letter => letter,
        });
    }
    Err(format!("the closing {mark} is missing"))
}

fn as_text(value: &Value) -> Result<&str, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Null => Ok(""),
        _ => Err("it names several values: name one of them".to_owned()),
    }
}

fn call(function: &str, arguments: &[Value], names: &Value) -> Result<Value, String> {
    let texts =
        |values: &[Value]| values.iter().map(|value| as_text(value).map(str::to_owned)).collect::<Result<Vec<_>, _>>();
    let known = names.get(FUNCTIONS).and_then(|functions| functions.get(function));
    match (function, arguments) {
        (_, [name]) if known.is_some() => {
            let (name, value) = (as_text(name)?, known.and_then(|known| known.get(as_text(name).ok()?)));
            // A variable that is not set is empty.
            let value = value.cloned().or_else(|| (function == "env").then(|| "".into()));
            value.ok_or_else(|| format!("the task has no {function} {name:?}"))
        }
        // A label that is not set is empty.
        ("index", [labels, key]) if !labels.is_string() => {
            Ok(labels.get(as_text(key)?).cloned().unwrap_or_else(|| "".into()))
        }
        ("index", _) => Err("index needs labels and a name, as in: index .Service.Labels \"team\"".to_owned()),
        ("join", [separator, values @ ..]) => Ok(texts(values)?.join(as_text(separator)?).into()),
        ("printf", [format, values @ ..]) => print(as_text(format)?, &texts(values)?).map(Value::from),
        ("join" | "printf", []) => Err(format!("{function} needs a text")),
        _ => Err(format!("{function} is not supported; index, join and printf are")),
    }
}

/// Go's `printf`, for texts.
fn print(format: &str, values: &[String]) -> Result<String, String> {
    let (mut out, mut letters, mut values) = (String::new(), format.chars(), values.iter());
    while let Some(letter) = letters.next() {
        if letter != '%' {
            out.push(letter);
            continue;
        }
        match letters.next() {
            Some('%') => out.push('%'),
            Some('s' | 'v') => out += values.next().ok_or("printf has fewer values than %s")?,
            _ => return Err("printf knows %s, %v and %%".to_owned()),
        }
    }
    if values.next().is_some() { Err("printf has more values than %s".to_owned()) } else { Ok(out) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use serde_json::json;

    use super::*;
    use crate::random::numbers;

    fn names() -> Value {
        json!({
            "Service": { "ID": "s1", "Name": "my.web", "Labels": { "team": "blue", "a.b": "{{.Task.ID}}" } },
            "Node": { "Hostname": "swarm1" }, "Task": { "ID": "k94o", "Slot": "2" },
        })
    }

    #[test]
    fn template_gives_the_values_of_its_names() {
        for (text, expected) in [
            ("plain } {", "plain } {"),
            ("{{.Service.Name}}-{{.Task.Slot}}-data", "my.web-2-data"),
            ("{{ .Node.Hostname }} {{.Task.ID}}", "swarm1 k94o"),
            (r#"{{ index .Service.Labels "team"}}{{index .Service.Labels `none`}}"#, "blue"),
            (r#"{{index .Service.Labels "a.b"}}"#, "{{.Task.ID}}"),
            ("{{.Service.Labels.team}}", "blue"),
            (r#"{{join "-" .Task.Slot "}}" .Node.Hostname}}"#, "2-}}-swarm1"),
            (r#"{{printf "%s%%\t%v" .Task.Slot (join "" "a" (join "" "b"))}}"#, "2%\tab"),
            (r#"{{.Task.Slot | printf "r%s" | join "x" "a"}}"#, "axr2"),
            ("a  {{- .Task.Slot -}}  b {{.Task.Slot}} c", "a2b 2 c"),
        ] {
            assert_eq!(expand(text, &names()).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn text_of_a_config_can_name_variables_and_other_files() {
        let mut names = names();
        names[FUNCTIONS] = json!({ "env": { "HOST": "a" }, "secret": { "pw": "{{.x}}" } });
        assert_eq!(expand(r#"{{env "HOST"}}{{env "none"}}:{{secret "pw"}}"#, &names).as_deref(), Ok("a:{{.x}}"));
        assert!(expand(r#"{{secret "none"}}"#, &names).unwrap_err().contains("the task has no secret \"none\""));
        assert!(expand(r#"{{config "none"}}"#, &names).unwrap_err().contains("config is not supported"));
    }

    #[test]
    fn invalid_template_is_refused_with_the_reason() {
        for (text, reason) in [
            ("a {{.Node.Hostnam}}", "has no \"Hostnam\"; there are: Hostname"),
            ("{{.Node.Hostname", "}} is missing"),
            ("{{if .Node.Hostname}}x{{end}}", "if is not supported"),
            ("{{$x}}", "'$' is not supported"),
            ("{{}}", "says nothing"),
            ("{{.Service.Labels}}", "name one of them"),
            ("{{(.Task.Slot}}", "parenthesis"),
            ("{{.Task.Slot)}}", "parenthesis"),
            (r#"{{printf "%d" .Task.Slot}}"#, "%s, %v and %%"),
            (r#"{{printf "%s"}}"#, "fewer"),
            (r#"{{"a}}"#, "closing"),
        ] {
            let error = expand(text, &names()).unwrap_err();
            assert!(error.contains(reason) && error.starts_with("the template \"{{"), "{error}");
        }
    }

    #[test]
    fn any_text_is_expanded_or_refused_and_what_stands_outside_of_templates_stays() {
        const PARTS: [&str; 21] = [
            "{{.Task.Slot}}",
            "{{",
            "{{",
            "}}",
            "}}",
            " -}}",
            "{{- ",
            ".Task.Slot",
            ".Node",
            ".",
            "(",
            ")",
            "|",
            "\"",
            "`",
            "\\",
            "join",
            "printf",
            "%s",
            " ",
            "ä",
        ];
        let (mut random, mut expanded) = (numbers(1), 0);
        for _ in 0..20_000 {
            let text: String = (0..random(12)).map(|_| PARTS[random(21) as usize]).collect();
            if let Ok(out) = expand(&format!("<{text}>"), &names()) {
                assert!(out.starts_with('<') && out.ends_with('>'), "{text}: {out}");
                assert!(text.contains("{{") || out == format!("<{text}>"), "{text}: {out}");
                expanded += usize::from(text.contains("{{"));
            }
        }
        assert!(expanded > 100, "{expanded}");
    }
}
