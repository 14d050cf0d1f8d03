//! Templates of `gossipctl render`: written for MiniJinja, built in or from a file. [`Context`] lists the
//! variables.
//!
//! A template whose names are all known gives the text that plain MiniJinja gives in its mode `SemiStrict`, in each state of the cluster.
//! Beyond that, a slip in a name is an error ([`slips`]), and a missing label can be compared ([`conditions`]).

mod conditions;
mod context;
mod depth;
#[cfg(test)]
mod rule_tests;
mod slips;
mod substitutes;

use std::io;
use std::path::Path;

use gossipd_core::reserved::TAGS_LABEL;
use minijinja::syntax::SyntaxConfig;
use minijinja::{Environment, UndefinedBehavior, machinery};

pub(crate) use self::context::{Context, LastResort, Listed};
use self::substitutes::Selectors;
use crate::options::read_file;
use crate::output::{Exit, Failure};
use crate::record::mistyped_in_line;

/// Largest template, in bytes.
const TEMPLATE_BYTES_MAX: u64 = 1024 * 1024;

/// The built-in templates.
const BUILT_IN: [(&str, &str); 4] = [
    ("hosts", include_str!("templates/hosts.j2")),
    ("nginx", include_str!("templates/nginx.j2")),
    ("haproxy", include_str!("templates/haproxy.j2")),
    ("prometheus", include_str!("templates/prometheus.j2")),
];

/// The largest output. A million endpoints in the file for nginx take half of it.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// A parsed template.
pub(crate) struct Template {
    environment: Environment<'static>,
    name: String,
    last_resort: LastResort,
    has_services: bool,
    selectors: Selectors,
}

impl Template {
    pub(crate) fn load(name: &str) -> Result<Self, Failure> {
        let text = match BUILT_IN.iter().find(|(built_in, _)| *built_in == name) {
            Some((_, text)) => (*text).to_owned(),
            None => read_file(Path::new(name), "the template", TEMPLATE_BYTES_MAX).map_err(|mut failure| {
                let names = BUILT_IN.map(|(name, _)| name).join(", ");
                failure.message.push_str(&format!("; the built-in templates are {names}"));
                failure
            })?,
        };
        Self::parse(name, &text)
    }

    fn parse(name: &str, text: &str) -> Result<Self, Failure> {
        // Lines with a tag only leave no empty line.
        let mut syntax = SyntaxConfig::builder();
        let syntax = syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build();
        let syntax = syntax.map_err(|error| invalid(&error))?;
        if let Some(line) = depth::first_excess(text, syntax.clone()) {
            let message = format!(
                "template: more than {} operators in one tag, or branches of one condition (in {name}:{line}); divide them, or use a list",
                depth::LEVELS_MAX
            );
            return Err(Failure::new(Exit::Usage, message));
        }

        let mut environment = Environment::new();
        environment.set_syntax(syntax.clone());
        environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        // Then an error names the value that is undefined.
        environment.set_debug(true);
        environment.set_auto_escape_callback(|_| minijinja::AutoEscape::None);
        slips::add_checks(&mut environment);

        let parsed = |error: minijinja::Error| {
            let hint = error.line().map(|line| mistyped_in_line(text, line)).unwrap_or_default();
            let mut failure = invalid(&error);
            failure.message.push_str(&hint);
            failure
        };
        let selectors = Selectors::of(text, syntax.clone());
        let tree = machinery::parse(text, name, syntax).map_err(parsed)?;
        environment.add_template_owned(name.to_owned(), conditions::rewrite(text, &tree)).map_err(parsed)?;
        // Any other template would send the traffic of the whole service to a suspect.
        let names_tags = selectors.reads_tags() || text.contains(TAGS_LABEL);
        let last_resort = if names_tags { LastResort::PerTag } else { LastResort::PerService };
        Ok(Self { environment, name: name.to_owned(), last_resort, has_services: text.contains("services"), selectors })
    }

    /// Whether a change of a service may change the text.
    pub(crate) const fn has_services(&self) -> bool {
        self.has_services
    }

    pub(crate) fn reads_targets(&self) -> bool {
        self.selectors.reads_targets()
    }

    pub(crate) const fn last_resort(&self) -> LastResort {
        self.last_resort
    }

    pub(crate) fn render(&self, context: &Context) -> Result<String, Failure> {
        let adapted = context.adapted_to(&self.selectors);
        let variables = adapted.as_ref().unwrap_or(context).variables();
        let template = self.environment.get_template(&self.name).map_err(|error| invalid(&error))?;
        let mut output = Limited(Vec::new());
        match template.render_captured_to(variables, &mut output) {
            Ok(_) => Ok(String::from_utf8_lossy_owned(output.0)),
            Err(error) if error.kind() == minijinja::ErrorKind::WriteFailure => {
                let limit = OUTPUT_BYTES_MAX >> 20;
                let message = format!(
                    "template: the output of {} exceeds {limit} MiB; look for a loop that repeats too often",
                    self.name
                );
                Err(Failure::new(Exit::Usage, message))
            }
            Err(error) => Err(invalid(&error)),
        }
    }
}

/// Output of up to [`OUTPUT_BYTES_MAX`].
struct Limited(Vec<u8>);

impl io::Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > OUTPUT_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A mistake in a template. minijinja's text names the file and the line.
fn invalid(error: &minijinja::Error) -> Failure {
    Failure::new(Exit::Usage, format!("template: {error}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::api::{Endpoint, Member, PREFER_LABEL, Port, Service, WEIGHT_LABEL, ZONE_LABEL};
    use crate::record::network::{EndpointState, NetworkId, Protocol, PublishMode};
    use crate::record::{NodeId, Status};

    fn context(wanted: &[&str]) -> Context {
        let node: Member = crate::fake::member();
        let left = Member { id: NodeId::from_bytes([9; 16]), status: Status::Left, ..crate::fake::member() };
        let endpoint = |service: &str, address: &str| Endpoint {
            network: NetworkId::HOST,
            service: Some(Service { id: None, name: service.to_owned(), vip_v4: None, vip_v6: None }),
            task: Some(service.to_owned()),
            addresses: vec![address.to_owned()],
            // The same server twice, and a port that neither proxy uses.
            ports: [(80, Protocol::Tcp), (81, Protocol::Tcp), (80, Protocol::Udp)]
                .map(|(published, protocol)| Port { protocol, published, target: 80, mode: PublishMode::Host })
                .to_vec(),
            ..crate::fake::endpoint()
        };
        let disabled = Endpoint { state: EndpointState::Disabled, ..endpoint("db", "10.0.0.1/32") };
        let all = [endpoint("web", "fd00::1/128"), endpoint("web", "10.0.0.1/32"), disabled];
        let wanted: Vec<_> = wanted.iter().map(|name| (*name).to_owned()).collect();
        Context::new([&node, &left].into_iter(), all.iter(), &wanted, "gossip.internal").with_targets(all.iter())
    }

    fn built_in(name: &str, wanted: &[&str]) -> String {
        Template::load(name).unwrap().render(&context(wanted)).unwrap()
    }

    #[test]
    fn endless_output_is_an_error_that_names_the_limit() {
        let text =
            r#"{% for a in range(100000) %}{% for b in range(100000) %}{{ "x" * 100000 }}{% endfor %}{% endfor %}"#;
        let failure = Template::parse("t.j2", text).unwrap().render(&context(&[])).unwrap_err();
        assert!(failure.message.contains("t.j2 exceeds 64 MiB"), "{}", failure.message);
    }

    #[test]
    fn built_in_templates_list_usable_endpoints() {
        insta::assert_snapshot!(built_in("nginx", &[]));
        insta::assert_snapshot!(built_in("haproxy", &["web"]));
        insta::assert_snapshot!(built_in("hosts", &[]));
        let targets: serde_json::Value = serde_json::from_str(&built_in("prometheus", &[])).unwrap();
        assert_eq!(targets[0]["targets"][0], "10.0.0.1:80");
        // The last group is empty, so that each one before it can end with a comma.
        assert_eq!(targets.as_array().unwrap().len(), 3);
    }

    #[test]
    fn proxies_use_far_endpoints_when_no_near_one_is_left() {
        let node = |n: u8, zone: &str| Member {
            id: NodeId::from_bytes([n; 16]),
            hostname: Some(format!("swarm{n}")),
            labels: [(ZONE_LABEL.to_owned(), zone.to_owned())].into(),
            is_self: n == 1,
            ..crate::fake::member()
        };
        let members = [node(1, "a"), node(2, "a"), node(3, "b")];
        let endpoint = |n: u8| Endpoint {
            node: NodeId::from_bytes([n; 16]),
            service: Some(Service { id: None, name: "web".to_owned(), vip_v4: None, vip_v6: None }),
            addresses: vec![format!("10.0.0.{n}/32")],
            ports: vec![Port::of_machine(Protocol::Tcp, 80)],
            labels: [(PREFER_LABEL, "zone"), (WEIGHT_LABEL, "2")].map(|(a, b)| (a.to_owned(), b.to_owned())).into(),
            ..crate::fake::endpoint()
        };
        let context = |nodes: &[u8]| {
            let endpoints: Vec<_> = nodes.iter().map(|n| endpoint(*n)).collect();
            Context::new(members.iter(), endpoints.iter(), &[], "gossip.internal")
        };
        let servers = |name: &str, context: &Context| {
            let text = Template::load(name).unwrap().render(context).unwrap();
            let lines = text
                .lines()
                .map(str::trim)
                .filter(|line| line.starts_with("server ") || line.starts_with("option all"));
            lines.map(str::to_owned).collect::<Vec<_>>()
        };
        let all = context(&[2, 3]);
        assert_eq!(
            servers("nginx", &all),
            ["server 10.0.0.2:80 weight=2; # swarm2", "server 10.0.0.3:80 weight=2 backup; # swarm3"]
        );
        assert_eq!(
            servers("haproxy", &all),
            [
                "option allbackups",
                "server swarm2-10.0.0.2:80 10.0.0.2:80 weight 2 check observe layer4 error-limit 1 on-error mark-down",
                "server swarm3-10.0.0.3:80 10.0.0.3:80 weight 2 backup"
            ]
        );
        let far = ["server 10.0.0.3:80 weight=2; # swarm3"];
        assert_eq!(servers("nginx", &context(&[3])), far);
        // A new near endpoint waits for the next reload, so the far one still takes the traffic.
        assert_eq!(servers("nginx", &all.without_new(&context(&[3]), &[].into())), far);
        assert_eq!(servers("nginx", &context(&[3]).without_new(&all, &[].into())), far);
    }

    #[test]
    fn suspect_node_stays_in_the_file_only_while_its_service_has_no_usable_server() {
        let servers = |nodes: &[(Status, Protocol)]| {
            let mut members = Vec::new();
            let mut endpoints = Vec::new();
            for (n, (status, protocol)) in (1_u8..).zip(nodes) {
                let id = NodeId::from_bytes([n; 16]);
                members.push(Member { id, status: *status, ..crate::fake::member() });
                endpoints.push(Endpoint {
                    node: id,
                    service: Some(Service { id: None, name: "web".to_owned(), vip_v4: None, vip_v6: None }),
                    addresses: vec![format!("10.0.0.{n}/32")],
                    ports: vec![Port::of_machine(*protocol, 80)],
                    ..crate::fake::endpoint()
                });
            }
            let context = Context::new(members.iter(), endpoints.iter(), &[], "gossip.internal");
            let text = Template::load("nginx").unwrap().render(&context).unwrap();
            Vec::from_iter((1..=nodes.len()).filter(|n| text.contains(&format!("server 10.0.0.{n}:80;"))))
        };
        let [ready, suspect, down] =
            [Status::Ready, Status::Suspect, Status::Down].map(|status| (status, Protocol::Tcp));
        assert_eq!(servers(&[suspect, ready]), [2]);
        assert_eq!(servers(&[suspect, down, suspect]), [1, 3]);
        assert_eq!(servers(&[suspect, (Status::Ready, Protocol::Udp)]), [1]);
    }

    #[test]
    fn template_that_names_tags_keeps_a_suspect_with_a_tag_that_no_usable_endpoint_has() {
        let listed = |unused: &str, nodes: &[(Status, &str)]| {
            let mut members = Vec::new();
            let mut endpoints = Vec::new();
            for (n, (status, tags)) in (1_u8..).zip(nodes) {
                let id = NodeId::from_bytes([n; 16]);
                members.push(Member { id, status: *status, ..crate::fake::member() });
                endpoints.push(Endpoint {
                    node: id,
                    service: Some(Service { id: None, name: "db".to_owned(), vip_v4: None, vip_v6: None }),
                    addresses: vec![format!("10.0.0.{n}/32")],
                    ports: vec![Port::of_machine(Protocol::Tcp, n.into())],
                    labels: [(TAGS_LABEL.to_owned(), (*tags).to_owned())].into(),
                    ..crate::fake::endpoint()
                });
            }
            let lists = "{% for list in [services[0].endpoints, services[0].servers] %}\
                {{ list | map(attribute='port') | join }};{% endfor %}";
            let template =
                Template::parse("t.j2", &format!("{{% if false %}}{{{{ {unused} }}}}{{% endif %}}{lists}")).unwrap();
            let context = Context::select(members.iter(), endpoints.iter(), &[], "a", template.last_resort());
            template.render(&context).unwrap()
        };
        let [ready, suspect, down] = [Status::Ready, Status::Suspect, Status::Down];
        for (nodes, expected) in [
            (&[(suspect, "primary"), (ready, "standby")][..], "12;12;"),
            (&[(suspect, "a,primary"), (ready, "a"), (suspect, "a")], "12;12;"),
            (&[(suspect, "Primary"), (ready, "a,primary")], "2;2;"),
            (&[(suspect, ""), (ready, "standby")], "2;2;"),
            (&[(down, "primary"), (ready, "standby")], "2;2;"),
        ] {
            assert_eq!(listed("'gossipd.tags'", nodes), expected, "{nodes:?}");
            assert_eq!(listed("services[0].servers[0].tags", nodes), expected, "{nodes:?}");
            assert_eq!(listed("'no tags'", nodes), "2;2;", "{nodes:?}");
        }
        assert_eq!(listed("'gossipd.tags'", &[(suspect, ""), (suspect, "a")]), "12;12;");
    }

    #[test]
    fn wanted_tag_has_its_own_last_resort() {
        let node = |n: u8, status| Member { id: NodeId::from_bytes([n; 16]), status, ..crate::fake::member() };
        let members = [node(1, Status::Suspect), node(2, Status::Ready)];
        let endpoints = [(1, "Primary"), (2, "replica")].map(|(n, tag)| Endpoint {
            node: NodeId::from_bytes([n; 16]),
            service: Some(Service { id: None, name: "db".to_owned(), vip_v4: None, vip_v6: None }),
            addresses: vec![format!("10.0.0.{n}/32")],
            ports: vec![Port::of_machine(Protocol::Tcp, n.into())],
            labels: [(TAGS_LABEL.to_owned(), tag.to_owned())].into(),
            ..crate::fake::endpoint()
        });
        let wanted = ["db", "primary.db"].map(str::to_owned);
        let context = Context::new(members.iter(), endpoints.iter(), &wanted, "a");
        let text = "{% for service in services %}{{ service.name }}: {{ service.servers | map(attribute='tags') | list }};{% endfor %}";
        let rendered = Template::parse("t.j2", text).unwrap().render(&context).unwrap();
        assert_eq!(rendered.replace('"', "'"), "db: [['replica']];primary.db: [['primary']];");
    }

    #[test]
    fn node_without_host_name_has_its_id_as_name() {
        let unnamed = Member { hostname: None, ..crate::fake::member() };
        let expected = format!("10.130.27.207 {}\n", unnamed.id);
        let context = Context::new(std::iter::once(&unnamed), std::iter::empty(), &[], "gossip.internal");
        let text = Template::load("hosts").unwrap().render(&context).unwrap();
        assert!(text.ends_with(&expected), "{text}");
    }

    #[test]
    fn template_has_macros_and_the_methods_of_python() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("t.j2");
        let node = Member { labels: [("zone".to_owned(), "fra-1".to_owned())].into(), ..crate::fake::member() };
        let context = Context::new(std::iter::once(&node), std::iter::empty(), &[], "gossip.internal");
        for (text, expected) in [
            ("{% for key, value in nodes[0].labels.items() %}{{ key }}={{ value }}{% endfor %}", "zone=fra-1"),
            ("{{ nodes[0].labels.get('rack', 'none') }} {{ ','.join(nodes[0].labels.keys()) }}", "none zone"),
            ("{{ nodes[0].labels.zone.split('-')[0].upper() }} {{ 1 if 'web-1'.startswith('web') }}", "FRA 1"),
            ("{% macro line(port, word='listen') %}{{ word }} {{ port }};{% endmacro %}{{ line(80) }}", "listen 80;"),
            ("{% for n in [1, 2] %}{{ n }}{% break %}{% endfor %}", "1"),
        ] {
            fs::write(&path, text).unwrap();
            assert_eq!(Template::load(path.to_str().unwrap()).unwrap().render(&context).unwrap(), expected);
        }
        fs::write(&path, "{% macro again() %}{{ again() }}{% endmacro %}{{ again() }}").unwrap();
        let message = Template::load(path.to_str().unwrap()).unwrap().render(&context).unwrap_err().message;
        assert!(message.contains("recursion limit"), "{message}");
    }

    #[test]
    fn mistake_in_a_template_is_reported_with_its_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("t.j2");
        for (text, expected) in [("\n{% for %}", "line 2"), ("\n\n{{ nodse }}", "line 3"), ("{{ nodes", "line 1")] {
            fs::write(&path, text).unwrap();
            let rendered = Template::load(path.to_str().unwrap()).and_then(|template| template.render(&context(&[])));
            let message = rendered.unwrap_err().message;
            assert!(message.contains(&format!("t.j2:{}", expected.trim_start_matches("line "))), "{message}");
        }
    }

    /// Renders a text with a node `n` that has the label `zone`, a service `s` and its endpoint `e`.
    fn rendered(text: &str) -> Result<String, String> {
        let mut context = context(&["web"]);
        let node = Member { labels: [("zone".into(), "a".into())].into(), platform: None, ..crate::fake::member() };
        context.nodes = Context::new([&node].into_iter(), [].into_iter(), &[], "gossip.internal").nodes;
        let text = format!("{{% set n, s, e = nodes[0], services[0], services[0].servers[0] %}}\n{text}");
        Template::parse("t.j2", &text).and_then(|template| template.render(&context)).map_err(|failure| failure.message)
    }

    /// Places where a template tests a value. Each gives "no" for a missing one.
    const TESTS: [&str; 19] = [
        "{% if VALUE %}yes{% else %}no{% endif %}",
        "{% if false %}{% elif (VALUE) %}yes{% else %}no{% endif %}",
        "{{ 'no' if not VALUE }}",
        "{{ VALUE or 'no' }}",
        "{{ 'yes' if true and VALUE else 'no' }}",
        "{{ 'yes' if VALUE == 'x' else 'no' }}",
        "{{ 'no' if 'x' != VALUE }}",
        "{{ 'yes' if 'a' < VALUE < 'z' else 'no' }}",
        "{{ 'no' if VALUE not in ['x'] }}",
        "{{ 'yes' if 'x' in VALUE else 'no' }}",
        "{{ 'yes' if VALUE is string else 'no' }}",
        "{{ 'yes' if VALUE | bool else 'no' }}",
        "{% for _ in [1] if VALUE %}yes{% else %}no{% endfor %}",
        "{% set v = VALUE %}{{ 'yes' if v else 'no' }}",
        "{% with v = VALUE %}{{ 'no' if v != 'x' }}{% endwith %}",
        "{% set space = namespace(v=VALUE) %}{{ 'yes' if space.v else 'no' }}",
        "{% macro m(v) %}{{ 'yes' if v else 'no' }}{% endmacro %}{{ m(VALUE) }}",
        "{% filter lower %}{{ 'YES' if VALUE else 'NO' }}{% endfilter %}",
        "{% set labels = n.labels %}é{# ü #}{{ 'yes' if labels.rack or VALUE else 'no' }}",
    ];

    #[test]
    fn unknown_name_is_an_error_wherever_it_is_tested() {
        for (value, name) in [
            ("s.server", "server"),
            ("s['server']", "server"),
            ("n.name", "name"),
            ("n.lables.canary", "lables"),
            ("s.servers.length", "length"),
            ("servics", "servics"),
        ] {
            for test in TESTS {
                let text = test.replace("VALUE", value);
                let message = rendered(&text).expect_err(&text);
                assert!(message.contains(name) && message.contains("t.j2:2"), "{text}: {message}");
            }
        }
        for text in ["{{ 1 if services.web }}", "{{ 1 if n.status.ready }}", "{{ s.server[:2] }}", "{{ servics[:2] }}"]
        {
            assert!(rendered(text).unwrap_err().contains("` is unknown: "), "{text}");
        }
        for filter in ["selectattr('prioirty')", "rejectattr('prioirty', 'eq', 0)"] {
            let message = rendered(&format!("{{{{ s.servers | {filter} }}}}")).unwrap_err();
            assert!(message.contains("`prioirty` is unknown: expected one of "), "{message}");
        }
    }

    #[test]
    fn missing_label_and_null_field_are_false_wherever_they_are_tested() {
        for value in [
            "n.labels.canary",
            "n.labels['a.b']",
            "n.labels[s.name]",
            "n.daemon_labels.canary",
            "n['metadata'] . canary",
            "e.labels.canary",
            "n.platform.os",
            "s.servers[9]",
        ] {
            for test in TESTS {
                let text = test.replace("VALUE", value);
                assert_eq!(rendered(&text).as_deref().map(|text| text.trim_start_matches('é')), Ok("no"), "{text}");
            }
        }
    }

    #[test]
    fn template_can_ask_whether_a_value_exists_but_cannot_print_a_missing_label() {
        for condition in [
            "n.labels.zone == 'a' and 'zone' in n.labels and 'rack' not in n.labels",
            "n.labels.rack is undefined and n.labels.rack | default('x') == 'x'",
            "s.later is not defined and not s.later | default(false) and later is undefined",
            "not n.platform and n.leader_term is none",
            "nodes | selectattr('labels.rack') | list == [] and nodes | selectattr('later', 'undefined') | list",
            "n.labels | tojson == '{\"zone\": \"a\"}' or n.labels | tojson == '{\"zone\":\"a\"}'",
        ] {
            assert_eq!(rendered(&format!("{{{{ 'yes' if {condition} }}}}")).as_deref(), Ok("yes"), "{condition}");
        }
        for text in [
            "{% macro m(a, b) %}{{ 'yes' if not b }}{% endmacro %}{{ m(1) }}",
            "{% for _ in [1] %}{{ 'yes' if not loop.previtem }}{% endfor %}",
            "{% if n.labels.rack %}{% set v = 1 %}{% endif %}{{ 'yes' if not v }}",
        ] {
            assert_eq!(rendered(text).as_deref(), Ok("yes"), "{text}");
        }
        for text in ["{{ n.labels.rack }}", "{{ 'x' ~ n.labels.rack }}", "{% set v = n.labels.rack %}{{ v }}"] {
            assert!(rendered(text).unwrap_err().contains("undefined"), "{text}");
        }
    }

    #[test]
    fn missing_label_before_and_is_absent_for_default_and_else_an_error() {
        for (text, expected) in [
            ("{{ (n.labels.rack and n.labels.rack ~ '.lan') | default('lan') }}", "lan"),
            ("{% set v = n.labels.rack and 1 %}{{ v | default('lan') if n.labels.rack != 'x' }}", "lan"),
            (
                "{% for _ in (n.labels.racks and n.labels.racks.split(',')) or [] %}{% else %}no rack{% endfor %}",
                "no rack",
            ),
        ] {
            assert_eq!(rendered(text).as_deref(), Ok(expected), "{text}");
        }
        for text in
            ["{{ n.labels.rack and 1 }}", "{% for _ in n.labels.racks and n.labels.racks.split(',') %}{% endfor %}"]
        {
            assert!(rendered(text).unwrap_err().contains("undefined"), "{text}");
        }
    }
}
