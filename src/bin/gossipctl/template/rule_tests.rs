//! The rule of templates: with known names, the text is that of plain MiniJinja, whatever the state of the cluster.

use minijinja::value::{Serde, Value};
use minijinja::{Environment, UndefinedBehavior};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed, TestRunner};

use super::{Context, Template};
use crate::api::{Endpoint, Member, Port, Service};
use crate::record::NodeId;
use crate::record::network::{EndpointState, Protocol};

/// Values that each template has, in a loop over services `s` and nodes `n`. Many are missing in some states.
const VALUES: &[&str] = &[
    "s",
    "s.name",
    "s.servers",
    "s['servers'][0]",
    "s.servers[1:]",
    "s.servers | first",
    "s.endpoints | map(attribute='labels.zone') | first",
    "s.servers | selectattr('labels.zone') | list",
    "(s.servers | first or 'sorry:80').hostport",
    "(s.servers and s.servers[0]).node",
    "(s.servers[0].labels if s.servers else {}).zone",
    "services.0[\"name\"]",
    "n.labels.zone",
    "(n.labels).zone",
    "n\n.labels['zone']",
    "n.labels[s.name]",
    "n.labels.get('zone')",
    "n.platform",
    "n.platform.os",
    "n.leader_term",
    "n | list",
    "dict(n.daemon_labels, **n.labels).zone",
    "dict(s, extra=1).other",
    "own.web",
    "own.get(s.name, {}).port",
    "[own.web, {}] | rejectattr('port') | list",
    "space.unset",
    "loop.previtem",
    "sometimes",
    "below",
    "s.later is defined",
    "s.later | default(0)",
    "(later and later.port) | default('é')",
    "(1 if false)",
    "'a'",
    "none",
];

/// Each `@` stands for an expression.
const OPERATIONS: &[&str] = &[
    "@ and @",
    "@ or @",
    "(@ and @)",
    "(@ or @)",
    "(not @)",
    "(@ if @ else @)",
    "(@ if @)",
    "(@ == @)",
    "(@ < @ <= @)",
    "(@ in @)",
    "(@ not in @)",
    "(@ ~ @)",
    "(@) | default(@)",
    "(@) | bool",
    "(@) | tojson",
    "((@) is none)",
    "((@) is defined)",
    "[@, @]",
    "{'key': @}.key",
];

const STATEMENTS: &[&str] = &[
    "{{ @ }}",
    "{% if @ %}yes{% elif (@) %}else{% endif %}",
    "{% set v = @ %}{{ v | default('absent') }}",
    "{% with v = @ %}{{ 'yes' if v else 'no' }}{% endwith %}",
    "{% for item in [1] if @ %}{{ item }}{% endfor %}",
    "{% for item in (@) or [] %}{{ item }}{% endfor %}",
    "{% macro m(a, b) %}{{ 'yes' if a or b or caller else a is defined }}{% endmacro %}{{ m(@) }}",
];

fn fill(pattern: &str, parts: &[String]) -> String {
    let mut pieces = pattern.split('@');
    let first = pieces.next().unwrap().to_owned();
    pieces.zip(parts).fold(first, |text, (piece, part)| text + part + piece)
}

fn templates() -> impl Strategy<Value = String> {
    let expression = select(VALUES).prop_map(str::to_owned).prop_recursive(2, 6, 3, |inner| {
        (select(OPERATIONS), prop::collection::vec(inner, 3)).prop_map(|(operation, parts)| fill(operation, &parts))
    });
    (select(STATEMENTS), prop::collection::vec(expression, 2)).prop_map(|(statement, parts)| {
        format!(
            "{{% set own = {{'web': {{'port': 81}}}} %}}{{% set space = namespace() %}}\
             {{% for s in services %}}{{% for n in nodes %}}{{% if n.labels.zone %}}{{% set sometimes = 1 %}}{{% endif %}}\
             {};{{% set below = 1 %}}{{% endfor %}}{{% endfor %}}",
            fill(statement, &parts)
        )
    })
}

/// One or two nodes, and the services `db` and `web` with up to three endpoints in all.
fn states() -> impl Strategy<Value = Context> {
    let nodes = prop::collection::vec(any::<[bool; 2]>(), 1..3);
    let endpoints = prop::collection::vec((select(&["db", "web"][..]), any::<[bool; 2]>()), 0..4);
    (nodes, endpoints).prop_map(|(nodes, endpoints)| {
        let labels = |has_zone: bool| has_zone.then(|| ("zone".to_owned(), "a".to_owned())).into_iter().collect();
        let nodes = Vec::from_iter((1..).zip(nodes).map(|(n, [has_zone, has_platform])| {
            let member: Member = crate::fake::member();
            let platform = if has_platform { member.platform.clone() } else { None };
            Member { id: NodeId::from_bytes([n; 16]), labels: labels(has_zone), platform, ..member }
        }));
        let endpoints = Vec::from_iter((1..).zip(endpoints).map(|(n, (name, [has_zone, is_enabled]))| Endpoint {
            node: nodes[0].id,
            service: Some(Service { id: None, name: name.to_owned(), vip_v4: None, vip_v6: None }),
            addresses: vec![format!("10.0.0.{n}/32")],
            ports: vec![Port::of_machine(Protocol::Tcp, 80)],
            labels: labels(has_zone),
            state: if is_enabled { EndpointState::Enabled } else { EndpointState::Disabled },
            ..crate::fake::endpoint()
        }));
        Context::new(nodes.iter(), endpoints.iter(), &["db".to_owned(), "web".to_owned()], "gossip.internal")
    })
}

#[test]
fn template_of_known_names_gives_the_text_of_minijinja_in_each_state() {
    let mut plain = Environment::new();
    plain.set_undefined_behavior(UndefinedBehavior::SemiStrict);
    plain.set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);

    let compared = std::cell::Cell::new(0);
    let config = Config { cases: 1_500, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() };
    let result = TestRunner::new(config).run(&(templates(), states()), |(text, context)| {
        let Ok(expected) = plain.render_str(&text, Value::from(Serde(&context))) else { return Ok(()) };
        compared.set(compared.get() + 1);
        let found = Template::parse("t.j2", &text).and_then(|template| template.render(&context));
        prop_assert_eq!(found.map_err(|failure| failure.message), Ok(expected), "{}", text);
        Ok(())
    });
    result.unwrap();
    assert!(compared.get() > 700, "MiniJinja has refused too many templates: {}", compared.get());
}
