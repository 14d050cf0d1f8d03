//! The rule as a table. The simulator's hunt runs the protocol.

use super::rule::{Afterwards, Away, Marks, Need, Part, Server, Service};
use crate::record::NodeId;
use crate::record::network::{NetworkId, Protocol, PublishMode, PublishedPort};

/// Nodes with spaces between them, and their endpoints with `+`. An endpoint is a letter, and then `:PORT`, `#TAG` or `>MIN`.
///
/// `T` is taken, `t` was taken and fails now, `b` leaves and was broken, `U` usable, `M` marked, `I` idle, `x` unhealthy, `o` disabled.
/// A node with `~` in front has not served lately.
fn service(text: &str) -> Service {
    let part = |text: &str| Part {
        servers: text.trim_start_matches('~').split('+').map(server).collect(),
        is_holder: true,
        is_expected: !text.starts_with('~'),
        ..Part::default()
    };
    text.split(' ').zip(0..).map(|(text, number)| (NodeId::from_bytes([number; 16]), part(text))).collect()
}

fn server(text: &str) -> Server {
    let kind = text.chars().next().unwrap();
    let after = |sign| text.split_once(sign).map(|(_, rest)| rest);
    let port = after(':').map_or(80, |port| port.parse().unwrap());
    Server {
        network: NetworkId::HOST,
        away: match kind {
            't' | 'b' | 'x' => Some(Away::Unhealthy),
            'o' => Some(Away::Disabled),
            _ => None,
        },
        is_in_use: kind.is_uppercase(),
        is_idle: kind == 'I',
        is_leaving: "Ttb".contains(kind),
        is_taken: "Tt".contains(kind),
        marked: (kind == 'M').then_some(Marks::All),
        ports: vec![PublishedPort { protocol: Protocol::Tcp, published: port, target: port, mode: PublishMode::Host }],
        tags: after('#').map(str::to_owned).into_iter().collect(),
        min_usable: after('>').map(|count| count.parse().unwrap()),
    }
}

fn verdict(text: &str) -> String {
    let Some(shortage) = Afterwards::new(&service(text), Marks::All).shortage() else { return "go".to_owned() };
    let need = match shortage.need {
        Need::Nodes { count, .. } => format!("{count} nodes"),
        Need::Port(port) => format!("port {port}"),
        Need::Tag(tag) => format!("tag {tag}"),
    };
    let others: Vec<_> = shortage.others.iter().map(|(_, away)| away).collect();
    if shortage.is_hopeless { format!("never {need}") } else { format!("{need} {others:?}") }
}

#[test]
fn command_leaves_half_of_the_nodes_and_each_shared_port_and_tag() {
    let rows = [
        ("T", "go"),
        ("T U", "go"),
        ("T o", "1 nodes [Disabled]"),
        ("T ~o", "1 nodes [Disabled]"),
        ("T M", "1 nodes [Marked]"),
        ("T U U", "go"),
        ("T U o", "2 nodes [Disabled]"),
        ("T U ~x", "go"),
        ("T U U o", "go"),
        ("T U U U x", "go"),
        ("T U U M x", "3 nodes [Marked, Unhealthy]"),
        // Batches.
        ("T T U U", "go"),
        ("T T U", "never 2 nodes"),
        ("T T", "never 1 nodes"),
        // A quorum that has failed meanwhile, and a server that was broken before.
        ("t x o", "2 nodes [Unhealthy, Disabled]"),
        ("b x o", "go"),
        // Blue and green.
        ("T+U o", "go"),
        ("T#blue+U#green o#blue o#blue", "go"),
        ("T+M o", "1 nodes [Marked, Disabled]"),
        // --min-usable.
        ("T U>1 o o o", "go"),
        ("T>2 U>3 U o", "3 nodes [Disabled]"),
        ("T>3 U U", "never 3 nodes"),
        ("T>1", "go"),
        // A server that has never listened.
        ("T ~I", "1 nodes [Idle]"),
        ("T U ~I", "go"),
        ("T+T:443 x+U:443", "port 80 [Unhealthy]"),
        ("T#live U#test U#live", "go"),
        ("T#live U#test U#test o#live", "tag live [Disabled]"),
        ("T#live T#live U#test U#test", "never tag live"),
        ("T#only U U", "go"),
        ("T#primary+b#replica x#primary+U#replica x#primary+U#replica", "tag primary [Unhealthy, Unhealthy]"),
        ("T#primary+b#replica x#primary+U#replica", "go"),
        ("t#primary+T#replica U#primary+x#replica x#primary+U#replica", "go"),
    ];
    for (service, expected) in rows {
        assert_eq!(verdict(service), expected, "{service}");
    }
}
