//! The nearest endpoints first: which endpoints of a service a node uses, and how much each of them gets.
//!
//! Labels of the endpoints say how near. Every node knows all endpoints, and where all nodes are, so each decides for
//! itself.
//!
//! * The endpoints of a service are in rings around the node: on the node itself, in its zone, in its region, elsewhere.
//!   A preference for the zone makes the two innermost rings one.
//! * The innermost ring takes the traffic. While it has fewer endpoints than the service wants, the next one joins in.
//! * Endpoints on nodes that this node does not reach come last, whatever the service prefers. If there are no others, they count as usual.
//! * The setting of a service is that of its endpoints. If they differ, the widest preference counts, and the largest
//!   number: so no endpoint gets more than one of them expects.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use super::id::NodeId;
use super::limits::RecordError;
use super::publish::{PUBLISH_ADDRESS_LABEL, PUBLISH_SUBNETS_MAX, publish_subnets};

pub use crate::reserved::{MIN_USABLE_LABEL, PREFER_LABEL, PREFER_MIN_LABEL, TAGS_LABEL, WEIGHT_LABEL};

/// Label of a node with its region.
pub const REGION_LABEL: &str = "region";
/// Label of a node with its zone: a part of a region that fails by itself.
pub const ZONE_LABEL: &str = "zone";

/// Largest weight of an endpoint: that of HAProxy.
pub const WEIGHT_MAX: u16 = 256;
/// Largest value of [`PREFER_MIN_LABEL`] and [`MIN_USABLE_LABEL`].
pub const PREFER_MIN_MAX: u16 = 1_000;
/// Longest tag, in bytes: a label of a DNS name (RFC 1035 §2.3.4).
const TAG_BYTES_MAX: usize = 63;

type Labels = BTreeMap<String, String>;

/// Which clients an endpoint serves first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Preference {
    /// Those on its own node.
    Node,
    /// Those in its own zone.
    Zone,
    /// Those in its own region.
    Region,
}

impl Preference {
    /// The word in options, files and labels.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Zone => "zone",
            Self::Region => "region",
        }
    }
}

impl FromStr for Preference {
    type Err = RecordError;

    fn from_str(text: &str) -> Result<Self, RecordError> {
        let found =
            [Self::Node, Self::Zone, Self::Region].into_iter().find(|scope| scope.word().eq_ignore_ascii_case(text));
        let (what, expected) = ("a preference", "node, zone, region");
        found.ok_or_else(|| RecordError::Word { what, value: text.to_owned(), expected })
    }
}

/// What the options `--prefer`, `--prefer-min`, `--weight`, `--tag` and `--min-usable` say, and the keys of a file in `services.d`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrafficSettings {
    /// Which clients the endpoint serves first.
    pub prefer: Option<String>,
    /// How many endpoints should be near.
    pub prefer_min: Option<u16>,
    /// Its share of the traffic.
    pub weight: Option<u16>,
    /// Names for it in DNS.
    pub tags: Vec<String>,
    /// How many nodes of its service keep serving during maintenance.
    pub min_usable: Option<u16>,
}

impl TrafficSettings {
    /// The labels with these settings.
    pub fn labels(self) -> impl Iterator<Item = (String, String)> {
        let Self { prefer, prefer_min, weight, tags, min_usable } = self;
        let labels = [
            (PREFER_LABEL, prefer),
            (PREFER_MIN_LABEL, prefer_min.map(|count| count.to_string())),
            (MIN_USABLE_LABEL, min_usable.map(|count| count.to_string())),
            (WEIGHT_LABEL, weight.map(|weight| weight.to_string())),
            (TAGS_LABEL, Some(tags.join(",")).filter(|tags| !tags.is_empty())),
        ];
        labels.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?)))
    }
}

/// Checks the labels of this module, and [`PUBLISH_ADDRESS_LABEL`].
///
/// # Errors
/// A sentence that names the label, its value, and what is expected.
pub fn check_traffic_labels(labels: &Labels) -> Result<(), String> {
    let refused = |label: &str, value: &str, expected: &str| {
        Err(format!("label {label:?} with the value {value:?} is refused: expected {expected}"))
    };
    let value = |label: &str| labels.get(label).map(String::as_str);
    if let Some(text) = value(PREFER_LABEL).filter(|text| text.parse::<Preference>().is_err()) {
        return refused(PREFER_LABEL, text, "node, zone or region");
    }
    if let Some(text) = value(PREFER_MIN_LABEL) {
        if number(text, PREFER_MIN_MAX).is_none() {
            return refused(PREFER_MIN_LABEL, text, &format!("a number from 1 to {PREFER_MIN_MAX}"));
        }
        if value(PREFER_LABEL).is_none() {
            return refused(PREFER_MIN_LABEL, text, &format!("also the label {PREFER_LABEL:?}: node, zone or region"));
        }
    }
    if let Some(text) = value(MIN_USABLE_LABEL).filter(|_| min_usable(labels).is_none()) {
        return refused(MIN_USABLE_LABEL, text, &format!("a number from 1 to {PREFER_MIN_MAX}"));
    }
    if let Some(text) = value(WEIGHT_LABEL).filter(|text| number(text, WEIGHT_MAX).is_none()) {
        let expected = format!("a number from 1 to {WEIGHT_MAX}; 'gossipctl endpoint disable' takes all traffic away");
        return refused(WEIGHT_LABEL, text, &expected);
    }
    if let Some(text) = value(PUBLISH_ADDRESS_LABEL).filter(|text| publish_subnets(text).is_none()) {
        let expected = format!(
            "1 to {PUBLISH_SUBNETS_MAX} IPv4 subnets or addresses with commas between them, such as 10.130.0.0/16"
        );
        return refused(PUBLISH_ADDRESS_LABEL, text, &expected);
    }
    let is_tag = |tag: &str| {
        let is_inside = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        let has_ends = !tag.starts_with('-') && !tag.ends_with('-');
        (1..=TAG_BYTES_MAX).contains(&tag.len()) && has_ends && tag.bytes().all(is_inside)
    };
    match value(TAGS_LABEL).and_then(|text| text.split(',').find(|tag| !is_tag(tag))) {
        Some(tag) => refused(
            TAGS_LABEL,
            tag,
            "names of 1 to 63 letters, digits and '-', with commas between them; \
             a tag of Consul such as traefik.enable=true is a label: use '--label KEY=VALUE', or the key 'labels' in a file",
        ),
        None => Ok(()),
    }
}

fn number(text: &str, max: u16) -> Option<u16> {
    text.parse().ok().filter(|number| (1..=max).contains(number))
}

/// An endpoint's share of the traffic.
pub fn weight(labels: &Labels) -> u16 {
    labels.get(WEIGHT_LABEL).and_then(|text| number(text, WEIGHT_MAX)).unwrap_or(1)
}

/// An endpoint's tags.
pub fn tags(labels: &Labels) -> impl Iterator<Item = &str> {
    labels.get(TAGS_LABEL).into_iter().flat_map(|text| text.split(',')).filter(|tag| !tag.is_empty())
}

/// The value of [`MIN_USABLE_LABEL`].
pub fn min_usable(labels: &Labels) -> Option<u16> {
    number(labels.get(MIN_USABLE_LABEL)?, PREFER_MIN_MAX)
}

/// Where a node is. Without a name, it is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Place<'a> {
    /// The region.
    pub region: Option<&'a str>,
    /// The zone in it.
    pub zone: Option<&'a str>,
}

/// The ring of endpoints that are neither on the node nor in its zone or region.
const ELSEWHERE: u16 = 3;
/// The ring of endpoints that the node does not reach.
const UNREACHED: u16 = ELSEWHERE + 1;

/// How far all nodes are from one of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Nearness {
    /// The ring of each node that is not elsewhere.
    rings: BTreeMap<NodeId, u16>,
    unreached: BTreeSet<NodeId>,
}

impl Nearness {
    /// As the node `me` at this place sees the others. Without its region and zone, only its own endpoints are near.
    pub fn new<'a>(me: NodeId, place: Place<'_>, nodes: impl Iterator<Item = (NodeId, Place<'a>)>) -> Self {
        let ring = |id: NodeId, other: Place<'_>| {
            let is_region = place.region == other.region;
            match id == me {
                true => Preference::Node as u16,
                // A zone has its name within its region. Where regions have no zones, each of them is one.
                false if place == other && place != Place::default() => Preference::Zone as u16,
                false if is_region && place.region.is_some() => Preference::Region as u16,
                false => ELSEWHERE,
            }
        };
        let rings = nodes.map(|(id, other)| (id, ring(id, other))).filter(|(_, ring)| *ring < ELSEWHERE);
        Self { rings: rings.collect(), unreached: BTreeSet::new() }
    }

    /// The same, where these nodes are the farthest: the node does not reach them.
    #[must_use]
    pub fn with_unreached(self, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self { unreached: nodes.into_iter().collect(), ..self }
    }

    /// The priorities of endpoints that can take traffic, all of one service: those with 0 get it. If they are gone,
    /// those with the next number do.
    pub fn priorities<'a>(&self, endpoints: impl Iterator<Item = (NodeId, &'a Labels)> + Clone) -> Vec<u16> {
        let preference = |(_, labels): (NodeId, &'a Labels)| {
            let wanted = labels.get(PREFER_LABEL).and_then(|text| text.parse::<Preference>().ok());
            wanted.map_or(ELSEWHERE, |wanted| wanted as u16)
        };
        let wanted = endpoints.clone().map(preference).max().unwrap_or(ELSEWHERE);
        let enough = |(_, labels): (NodeId, &'a Labels)| {
            labels.get(PREFER_MIN_LABEL).and_then(|text| number(text, PREFER_MIN_MAX)).unwrap_or(1)
        };
        let enough = usize::from(endpoints.clone().map(enough).max().unwrap_or(1));
        let reaches_any = endpoints.clone().any(|(node, _)| !self.unreached.contains(&node));
        let ring = |(node, _)| match reaches_any && self.unreached.contains(&node) {
            true => UNREACHED,
            false => self.rings.get(&node).copied().unwrap_or(ELSEWHERE).max(wanted),
        };
        let rings: Vec<u16> = endpoints.map(ring).collect();
        let within = |last: u16| rings.iter().filter(|ring| **ring <= last).count();
        let last = (wanted..ELSEWHERE).find(|last| within(*last) >= enough).unwrap_or(ELSEWHERE);
        rings.iter().map(|ring| ring.saturating_sub(last)).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn id(n: u8) -> NodeId {
        NodeId::from_bytes([n; 16])
    }

    /// Nodes 1 and 2 in one zone, 3 in another one of the region, 4 in another region, 5 anywhere.
    const PLACES: [Place<'_>; 5] = [
        Place { region: Some("eu"), zone: Some("a") },
        Place { region: Some("eu"), zone: Some("a") },
        Place { region: Some("eu"), zone: Some("b") },
        Place { region: Some("us"), zone: Some("a") },
        Place { region: None, zone: None },
    ];

    /// As node `n` sees the nodes at these places.
    fn nearness(n: u8, places: &[Place<'_>]) -> Nearness {
        Nearness::new(id(n), places[usize::from(n) - 1], (1..).map(id).zip(places.iter().copied()))
    }

    /// The priorities of endpoints on these nodes, as node 1 sees them.
    fn priorities(settings: &[(&str, &str)], nodes: &[u8]) -> Vec<u16> {
        let labels = labels(settings);
        nearness(1, &PLACES).priorities(nodes.iter().map(|node| (id(*node), &labels)))
    }

    #[test]
    fn nearest_ring_with_enough_endpoints_takes_the_traffic_and_the_others_follow() {
        let prefer = |near| [(PREFER_LABEL, near)];
        for (settings, nodes, expected) in [
            (&[][..], &[1, 2, 3, 4, 5][..], &[0, 0, 0, 0, 0][..]),
            (&prefer("node"), &[1, 2, 3, 4, 5], &[0, 1, 2, 3, 3]),
            (&prefer("zone"), &[1, 2, 3, 4, 5], &[0, 0, 1, 2, 2]),
            (&prefer("region"), &[1, 2, 3, 4, 5], &[0, 0, 0, 1, 1]),
            (&prefer("node"), &[2, 3, 4], &[0, 1, 2]),
            (&prefer("zone"), &[3, 4, 3], &[0, 1, 0]),
            (&prefer("zone"), &[4, 5], &[0, 0]),
            (&prefer("anywhere"), &[1, 4], &[0, 0]),
            (&[(PREFER_LABEL, "zone"), (PREFER_MIN_LABEL, "2")], &[2, 3, 3, 4], &[0, 0, 0, 1]),
            (&[(PREFER_LABEL, "zone"), (PREFER_MIN_LABEL, "2")], &[1, 2, 3, 4], &[0, 0, 1, 2]),
            (&[(PREFER_LABEL, "zone"), (PREFER_MIN_LABEL, "9")], &[1, 3, 4], &[0, 0, 0]),
        ] {
            assert_eq!(priorities(settings, nodes), expected, "{settings:?} {nodes:?}");
        }
    }

    #[test]
    fn endpoints_that_the_node_does_not_reach_come_last_unless_there_are_no_others() {
        let near = nearness(1, &PLACES).with_unreached([id(3), id(4)]);
        for (settings, nodes, expected) in [
            (&[][..], &[1, 3, 4, 5][..], &[0, 1, 1, 0][..]),
            (&[(PREFER_LABEL, "region")], &[3, 5], &[1, 0]),
            (&[(PREFER_LABEL, "zone")], &[2, 3, 5], &[0, 3, 2]),
            (&[(PREFER_LABEL, "zone"), (PREFER_MIN_LABEL, "9")], &[2, 3], &[0, 1]),
            (&[], &[3, 4], &[0, 0]),
            (&[(PREFER_LABEL, "region")], &[3, 4], &[0, 1]),
        ] {
            let labels = labels(settings);
            let priorities = near.priorities(nodes.iter().map(|node| (id(*node), &labels)));
            assert_eq!(priorities, expected, "{settings:?} {nodes:?}");
        }
    }

    #[test]
    fn endpoints_with_different_settings_have_the_widest() {
        let labels = |near| [(PREFER_LABEL.to_owned(), near)].into();
        let (zone, region, none) = (labels("zone".to_owned()), labels("region".to_owned()), Labels::new());
        let near = nearness(1, &PLACES);
        assert_eq!(near.priorities([(id(1), &zone), (id(3), &region), (id(4), &zone)].into_iter()), [0, 0, 1]);
        assert_eq!(near.priorities([(id(1), &zone), (id(4), &none)].into_iter()), [0, 0]);
    }

    #[test]
    fn region_without_zones_is_one_and_a_node_without_a_place_is_near_to_itself_only() {
        let regions = PLACES.map(|place| Place { zone: None, ..place });
        let wanted = labels(&[(PREFER_LABEL, "zone")]);
        assert_eq!(nearness(1, &regions).priorities((2..=5).map(|n| (id(n), &wanted))), [0, 0, 2, 2]);
        assert_eq!(nearness(5, &PLACES).rings, [(id(5), 0)].into());
    }

    #[test]
    fn refused_label_is_named_with_what_is_expected() {
        for good in [
            &[][..],
            &[(PREFER_LABEL, "Zone"), (PREFER_MIN_LABEL, "3"), (WEIGHT_LABEL, "256"), (TAGS_LABEL, "primary,eu-1")],
        ] {
            assert_eq!(check_traffic_labels(&labels(good)), Ok(()));
        }
        for (bad, expected) in [
            (&[(PREFER_LABEL, "rack")][..], "expected node, zone or region"),
            (&[(PREFER_LABEL, "zone"), (PREFER_MIN_LABEL, "0")], "expected a number from 1 to 1000"),
            (&[(PREFER_MIN_LABEL, "2")], "expected also the label \"gossipd.prefer\""),
            (&[(WEIGHT_LABEL, "0")], "'gossipctl endpoint disable'"),
            (&[(PUBLISH_ADDRESS_LABEL, "eth1")], "\"eth1\" is refused: expected 1 to 16 IPv4 subnets"),
            (&[(TAGS_LABEL, "a,,b")], "names of 1 to 63 letters"),
            (&[(TAGS_LABEL, "a.b")], "\"a.b\""),
        ] {
            let error = check_traffic_labels(&labels(bad)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
