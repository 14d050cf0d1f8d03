//! Templates of `gossipctl render`: written for MiniJinja, built in or from a file. [`Context`] lists the
//! variables.

mod context;

use std::path::Path;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Serde, Value};
use minijinja::{Environment, UndefinedBehavior};

pub(crate) use self::context::Context;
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

/// A parsed template.
pub(crate) struct Template {
    environment: Environment<'static>,
    name: String,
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
        let parsed = |error: minijinja::Error| {
            let hint = error.line().map(|line| mistyped_in_line(&text, line)).unwrap_or_default();
            let mut failure = invalid(&error);
            failure.message.push_str(&hint);
            failure
        };
        let mut environment = Environment::new();
        // Lines with a tag only leave no empty line. A variable that does not exist is a mistake, except as a condition.
        let mut syntax = SyntaxConfig::builder();
        let syntax = syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build();
        environment.set_syntax(syntax.map_err(|error| invalid(&error))?);
        environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        // Then an error names the value that is undefined.
        environment.set_debug(true);
        environment.set_auto_escape_callback(|_| minijinja::AutoEscape::None);
        environment.set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);
        environment.add_template_owned(name.to_owned(), text.clone()).map_err(parsed)?;
        Ok(Self { environment, name: name.to_owned() })
    }

    pub(crate) fn render(&self, context: &Context) -> Result<String, Failure> {
        let rendered =
            self.environment.get_template(&self.name).and_then(|template| template.render(Value::from(Serde(context))));
        rendered.map_err(|error| invalid(&error))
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
        Context::new([&node, &left].into_iter(), all.iter(), &wanted, "gossip.internal")
    }

    fn built_in(name: &str, wanted: &[&str]) -> String {
        Template::load(name).unwrap().render(&context(wanted)).unwrap()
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
        assert_eq!(servers("nginx", &all.without_new(&context(&[3]))), far);
        assert_eq!(servers("nginx", &context(&[3]).without_new(&all)), far);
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
}
