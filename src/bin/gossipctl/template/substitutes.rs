//! Which endpoints of other nodes a template can do without, while this node is [cut off](crate::api::Member::is_cut_off).
//!
//! A template may select some endpoints of a service, such as the primary by a label. The local standby is no substitute for that primary.
//! So an own endpoint substitutes for another endpoint only if both are equal in all that the template may select by.
//! The same holds for a substitute of an endpoint behind a broken link.

use std::collections::BTreeSet;

use gossipd_core::reserved::{LABEL_PREFIX, TAGS_LABEL};
use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;

/// With these words, a tag that prints can also select.
const SELECTING: [&str; 4] = ["if", "selectattr", "rejectattr", "groupby"];

/// The names by which a template may tell the endpoints of a service apart.
#[derive(Debug, Default)]
pub(crate) struct Selectors {
    /// The attributes and strings of all tags.
    named: BTreeSet<String>,
    /// Those of statements and conditions.
    tested: BTreeSet<String>,
    /// The template uses labels as a whole, as in `server.labels | tojson`.
    reads_all_labels: bool,
    reads_tags: bool,
}

impl Selectors {
    /// Mistakes in the text are left to the parser.
    pub(crate) fn of(text: &str, syntax: SyntaxConfig) -> Self {
        let tokens: Vec<_> = tokenize(text, false, syntax).map_while(Result::ok).map(|(token, _)| token).collect();
        let reads_all_labels = (0..tokens.len()).filter_map(|at| tokens.get(at..)).any(starts_with_all_labels);
        let reads_tags = (0..=tokens.len()).filter_map(|at| tokens.get(..at)).any(ends_with_tags);
        let mut selectors = Self { reads_all_labels, reads_tags, ..Self::default() };
        let mut of_tag = Vec::new();
        let mut may_select = false;
        let mut has_macro = false;
        let mut follows_dot = false;

        for token in tokens {
            match &token {
                Token::BlockStart => may_select = true,
                Token::VariableStart => may_select = false,
                Token::Ident(name) if follows_dot => of_tag.push((*name).to_owned()),
                Token::Ident("macro") => has_macro = true,
                Token::Ident(name) if SELECTING.contains(name) => may_select = true,
                Token::Str(string) => of_tag.extend(with_parts(string)),
                Token::String(string) => of_tag.extend(with_parts(string)),
                Token::BlockEnd | Token::VariableEnd => {
                    if may_select {
                        selectors.tested.extend(of_tag.iter().cloned());
                    }
                    selectors.named.extend(of_tag.drain(..));
                }
                _ => {}
            }
            follows_dot = matches!(token, Token::Dot);
        }

        // A macro may test whatever it is given.
        if has_macro {
            selectors.tested.clone_from(&selectors.named);
        }
        selectors
    }

    /// Whether the template reads the `targets` of a service.
    pub(crate) fn reads_targets(&self) -> bool {
        self.named.contains("targets")
    }

    /// Whether the template reads the `tags` of an endpoint.
    pub(crate) const fn reads_tags(&self) -> bool {
        self.reads_tags
    }

    /// Whether the template can use an endpoint as a fallback.
    pub(crate) fn reads_priority(&self) -> bool {
        self.named.contains("priority")
    }

    /// Whether the template tests this field of an endpoint, and does not just print it.
    pub(crate) fn tests(&self, field: &str) -> bool {
        self.tested.contains(field)
    }

    /// Whether the template names this label or its value. A printed label counts, as the reader of the file may select by it.
    pub(crate) fn names_label(&self, key: &str, value: &str) -> bool {
        // The other labels of gossipd differ between equal replicas, such as the record of a task.
        let is_of_user = !key.starts_with(LABEL_PREFIX) || key == TAGS_LABEL;
        let is_named = self.named.contains("labels") && (self.named.contains(key) || self.named.contains(value));
        is_named || self.reads_all_labels && is_of_user
    }
}

/// Whether the tokens begin with `.labels`, and pick no single label from them.
fn starts_with_all_labels(tokens: &[Token<'_>]) -> bool {
    let [Token::Dot, Token::Ident("labels"), rest @ ..] = tokens else { return false };
    match rest {
        [Token::Dot, Token::Ident(name), ..] => ["items", "keys", "values"].contains(name),
        [Token::BracketOpen, ..] => false,
        _ => true,
    }
}

/// Whether the tokens end with the field `tags`. A label of the user may have that name, too.
fn ends_with_tags(tokens: &[Token<'_>]) -> bool {
    match tokens {
        [.., Token::Ident("labels"), Token::Dot | Token::BracketOpen, _]
        | [.., Token::Ident("labels"), Token::Dot, Token::Ident("get"), Token::ParenOpen, _] => false,
        [.., Token::Dot, Token::Ident("tags")] | [.., Token::Str("tags")] => true,
        _ => false,
    }
}

/// A string, and the attributes in it if it is a path such as `labels.role`.
fn with_parts(string: &str) -> impl Iterator<Item = String> {
    string.split('.').chain([string]).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use gossipd_core::reserved::{CUT_OFF_KEY, REACH_KEY};

    use crate::api::{Endpoint, Member, Port, Service};
    use crate::record::network::Protocol;
    use crate::record::{NodeId, Status};
    use crate::template::{Context, Template};

    /// The first node is this one. Each node has `db`, whose primary is on the second node. Only that node has `mail`.
    fn context(is_cut_off: bool) -> Context {
        context_with_mark(is_cut_off.then_some((1, CUT_OFF_KEY)))
    }

    /// `mark`: a node, and a key in its metadata.
    fn context_with_mark(mark: Option<(u8, &str)>) -> Context {
        let id = |n: u8| NodeId::from_bytes([n; 16]);
        let member = |n: u8| Member {
            id: id(n),
            hostname: Some(format!("n{n}")),
            status: Status::Ready,
            is_self: n == 1,
            metadata: mark
                .iter()
                .filter(|(node, _)| *node == n)
                .map(|(_, key)| ((*key).to_owned(), "true".to_owned()))
                .collect(),
            ..crate::fake::member()
        };
        let endpoint = |(n, service, role): (u8, &str, &str)| Endpoint {
            node: id(n),
            service: Some(Service { id: None, name: service.to_owned(), vip_v4: None, vip_v6: None }),
            task: Some(role.to_owned()),
            addresses: vec![format!("10.0.0.{n}/32")],
            ports: vec![Port::of_machine(Protocol::Tcp, 80)],
            labels: [("role", role), ("gossipd.tags", role), ("serial", n.to_string().as_str())]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            ..crate::fake::endpoint()
        };
        let endpoints = [(1, "db", "standby"), (2, "db", "primary"), (3, "db", "standby"), (2, "mail", "primary")];
        let endpoints = endpoints.map(endpoint);
        Context::new([1, 2, 3].map(member).iter(), endpoints.iter(), &[], "gossip.internal")
            .with_targets(endpoints.iter())
    }

    #[test]
    fn cut_off_node_leaves_out_only_the_endpoints_that_a_template_cannot_tell_from_its_own() {
        for (selection, connected, cut_off) in [
            ("", "n1n2n3;n2;", "n1;n2;"),
            ("if service.name == 'db'", "n1n2n3;;", "n1;;"),
            ("if one.labels.role == 'primary'", "n2;n2;", "n2;n2;"),
            ("if one.labels.role == 'standby'", "n1n3;;", "n1;;"),
            ("if 'primary' in one.labels.values()", "n2;n2;", "n2;n2;"),
            ("if 'primary' in one.labels.get('gossipd.tags', '').split(',')", "n2;n2;", "n2;n2;"),
            ("if 'primary' in one.tags", "n2;n2;", "n2;n2;"),
            ("if 'standby' in one['tags']", "n1n3;;", "n1;;"),
            (
                "if not one.labels.tags and not one.labels['tags'] and not one.labels.get('tags')",
                "n1n2n3;n2;",
                "n1;n2;",
            ),
            ("| selectattr('labels.role', 'eq', 'primary')", "n2;n2;", "n2;n2;"),
            ("if one.labels.role == 'primary' and one.priority == 0", "n2;n2;", "n2;n2;"),
            ("if one.task == 'primary'", "n2;n2;", "n2;n2;"),
            ("if one['node'] == 'n3'", "n3;;", "n3;;"),
            ("if one.priority == 0", "n1n2n3;n2;", "n1;n2;"),
            ("if one.priority > 0", ";;", "n2n3;;"),
        ] {
            for list in ["endpoints", "servers"] {
                let text =
                    "{% for service in services %}{% for one in service.LIST %}{{ one.node }}{% endfor %};{% endfor %}";
                let template = Template::parse("t.j2", &text.replace("LIST", &format!("{list} {selection}"))).unwrap();
                let texts = [false, true].map(|is_cut_off| template.render(&context(is_cut_off)).unwrap());
                assert_eq!(texts, [connected, cut_off], "{list} {selection}");
            }
        }
    }

    #[test]
    fn template_that_prints_all_labels_keeps_endpoints_with_other_labels_on_a_cut_off_node() {
        for printed in [
            "{{ one.labels }}",
            "{{ one.labels | tojson }}",
            "{% for key, value in one.labels.items() %}{{ key }}={{ value }}{% endfor %}",
            "{% for key in one.labels %}{{ one.labels[key] }}{% endfor %}",
        ] {
            let text = "{% for service in services %}{% for one in service.servers %}PRINTED{% endfor %}{% endfor %}";
            let template = Template::parse("t.j2", &text.replace("PRINTED", printed)).unwrap();
            assert_eq!(
                template.render(&context(true)).unwrap(),
                template.render(&context(false)).unwrap(),
                "{printed}"
            );
        }
    }

    #[test]
    fn endpoint_behind_a_broken_link_is_a_fallback_only_if_the_template_has_a_substitute() {
        for (unreached, selection, expected) in [
            (2, "", "n1,n2 backup,n3,;n2,;"),
            (2, "if one.labels.role == 'primary'", "n2,;n2,;"),
            (2, "if one.labels.role == 'primary' and one.priority == 0", "n2,;n2,;"),
            (3, "if one.labels.role == 'standby'", "n1,n3 backup,;;"),
        ] {
            let text = "{% for service in services %}{% for one in service.servers SELECTION %}\
                {{ one.node }}{% if one.priority %} backup{% endif %},{% endfor %};{% endfor %}";
            let template = Template::parse("t.j2", &text.replace("SELECTION", selection)).unwrap();
            let rendered = template.render(&context_with_mark(Some((unreached, REACH_KEY)))).unwrap();
            assert_eq!(rendered, expected, "{selection}");
        }
    }

    #[test]
    fn cut_off_node_gives_proxies_the_other_nodes_as_backups_and_prometheus_all_targets() {
        let lines = |name: &str, word: &str| {
            let text = Template::load(name).unwrap().render(&context(true)).unwrap();
            let with_word = text.lines().filter(|line| line.contains(word));
            with_word.filter_map(|line| line.split("10.0.0.").nth(1)?.chars().next()).collect::<String>()
        };
        for proxy in ["nginx", "haproxy"] {
            assert_eq!([lines(proxy, "server"), lines(proxy, " backup")], ["1232", "23"], "{proxy}");
        }
        assert_eq!(lines("prometheus", "targets"), "1232");
    }
}
