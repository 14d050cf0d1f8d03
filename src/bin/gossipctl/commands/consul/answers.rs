//! The index of an answer is that of the catalog in which the answer was last found to differ. So other services wake no request.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use tokio::sync::watch;

use super::catalog::{Catalog, Changes};
use super::query::Query;

/// Beyond so many answers or bytes, the answers without a waiting request are dropped. Their indexes rise once.
const KEPT_MAX: (usize, usize) = (16_384, 64 << 20);

/// An index and a body.
pub(super) type Answer = (u64, Bytes);

#[derive(Default)]
pub(super) struct Answers {
    catalog: Option<Catalog>,
    /// The index of the latest catalog.
    index: u64,
    /// With the index up to which each is right.
    kept: BTreeMap<Query, (u64, watch::Sender<Answer>)>,
}

/// The lowest index of a catalog that is made at this time: tenths of a millisecond since 1970. So it rises over restarts, and has
/// the 14 digits that Lua prints of a number.
pub(super) fn index_at(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() / 100).unwrap_or_default()
}

fn refresh((index, catalog): (u64, &Catalog), query: &Query, (checked, answer): &mut (u64, watch::Sender<Answer>)) {
    if std::mem::replace(checked, index) != index {
        let body = Bytes::from(catalog.answer(query).to_string());
        if answer.borrow().1 != body {
            answer.send_replace((index, body));
        }
    }
}

impl Answers {
    /// Takes a new catalog, and wakes the requests whose answers differ.
    pub(super) fn set(&mut self, lowest_index: u64, catalog: Catalog) {
        self.catalog = Some(catalog);
        self.wake(lowest_index, |_| true);
    }

    /// The same for a change of the catalog.
    pub(super) fn change(&mut self, lowest_index: u64, changes: Changes) {
        let Some(touched) = self.catalog.as_mut().map(|catalog| catalog.change(changes)) else { return };
        self.wake(lowest_index, |query| touched.concerns(query));
    }

    fn wake(&mut self, lowest_index: u64, may_differ: impl Fn(&Query) -> bool) {
        let (Some(catalog), before) = (&self.catalog, self.index) else { return };
        self.index = lowest_index.max(before.saturating_add(1));
        for (query, kept) in &mut self.kept {
            if kept.0 == before && !may_differ(query) {
                kept.0 = self.index;
            } else if kept.1.receiver_count() > 0 {
                refresh((self.index, catalog), query, kept);
            }
        }
    }

    /// The index of the latest catalog.
    pub(super) const fn index(&self) -> u64 {
        self.index
    }

    /// Drops the catalog, and closes the channels of all answers.
    pub(super) fn clear(&mut self) {
        *self = Self { index: self.index, ..Self::default() };
    }

    /// The present answer, and its changes. `None`: there is no catalog.
    pub(super) fn get(&mut self, query: &Query) -> Option<watch::Receiver<Answer>> {
        let catalog = (self.index, self.catalog.as_ref()?);
        let bytes = || self.kept.values().map(|(_, answer)| answer.borrow().1.len()).sum::<usize>();
        if !self.kept.contains_key(query) && (self.kept.len() >= KEPT_MAX.0 || bytes() >= KEPT_MAX.1) {
            self.kept.retain(|_, (_, answer)| answer.receiver_count() > 0);
        }
        let kept = self.kept.entry(query.clone()).or_default();
        refresh(catalog, query, kept);
        Some(kept.1.subscribe())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, from_value, json};

    use super::super::query::parse;
    use super::*;
    use crate::api::{CUT_OFF_KEY, Endpoint, Member, Port};
    use crate::record::NodeId;
    use crate::record::network::Protocol::{Tcp, Udp};
    use crate::record::network::{EndpointId, EndpointState};

    fn member(number: u8, status: &str) -> Member {
        let fields = json!({
            "id": NodeId::from_bytes([number; 16]), "hostname": "same", "address": format!("10.0.0.{number}:7946"),
            "status": status, "since": "", "generation": 1, "incarnation": 0, "self": false,
        });
        from_value(fields).unwrap()
    }

    fn endpoint(service: &str, state: &str) -> Endpoint {
        let id = NodeId::from_bytes([1; 16]);
        let fields = json!({
            "id": id, "network": id, "node": id, "service": { "name": service }, "state": state, "addresses": ["10.0.0.1/32"],
            "ports": [], "aliases": [], "task_aliases": [], "labels": {},
        });
        from_value(fields).unwrap()
    }

    #[test]
    fn running_node_keeps_the_name_that_it_shares_with_a_failed_node() {
        let catalog = Catalog::of(Changes::of([member(1, "down"), member(2, "ready")].iter(), [].iter()), "dc1", false);
        let nodes = catalog.answer(&parse("/v1/catalog/nodes", "", "dc1").unwrap().0);
        assert_eq!((&nodes[0]["Node"], &nodes[0]["Address"]), (&json!("same"), &json!("10.0.0.2")));
        assert_eq!(nodes[1]["Node"], format!("same-{}", member(1, "down").id));
    }

    /// An enabled endpoint on the node with this number.
    fn on(node: u8, number: u8, service: &str, tag: &str) -> Endpoint {
        Endpoint {
            node: NodeId::from_bytes([node; 16]),
            id: EndpointId::from_bytes([number; 16]),
            addresses: vec![format!("10.0.0.{node}/32")],
            labels: [("k".to_owned(), tag.to_owned())].into(),
            ..endpoint(service, "enabled")
        }
    }

    #[test]
    fn instance_of_a_suspect_node_passes_only_if_no_usable_one_matches() {
        let endpoints = [on(1, 1, "web", "a"), on(2, 2, "web", "b"), on(2, 3, "db", "b")];
        let ask = |suspect: Member, path: &str, parameters: &str| {
            let catalog =
                Catalog::of(Changes::of([member(1, "ready"), suspect].iter(), endpoints.iter()), "dc1", false);
            catalog.answer(&parse(path, parameters, "dc1").unwrap().0).as_array().unwrap().clone()
        };
        let passing = |suspect: Member, service: &str, parameters: &str| -> Vec<Value> {
            let listed = ask(suspect, &format!("/v1/health/service/{service}"), parameters);
            listed.iter().map(|entry| entry["Service"]["Address"].clone()).collect()
        };
        let suspect = || member(2, "suspect");
        assert_eq!(passing(suspect(), "web", "passing"), ["10.0.0.1"]);
        assert_eq!(passing(suspect(), "web", "passing&tag=k=b"), ["10.0.0.2"]);
        assert_eq!(passing(suspect(), "db", "passing"), ["10.0.0.2"]);
        assert!(passing(Member { maintenance_s: Some(60), ..suspect() }, "db", "passing").is_empty());
        // fabio reads all checks, and drops each instance of a node whose own check is critical.
        let critical = ask(suspect(), "/v1/health/state/critical", "");
        assert_eq!(Vec::from_iter(critical.iter().map(|check| &check["ServiceName"])), ["web"]);
    }

    #[test]
    fn instance_of_another_node_is_critical_only_if_this_node_is_cut_off_and_has_one_that_matches() {
        let disabled = Endpoint { state: EndpointState::Disabled, ..on(1, 4, "db", "a") };
        let endpoints =
            [on(1, 1, "web", "a"), on(2, 2, "web", "b"), on(2, 3, "db", "b"), disabled, on(2, 5, "web", "a")];
        let metadata = [(CUT_OFF_KEY.to_owned(), "true".to_owned())].into();
        let members = [Member { is_self: true, metadata, ..member(1, "ready") }, member(2, "ready")];
        let catalog = Catalog::of(Changes::of(members.iter(), endpoints.iter()), "dc1", false);
        for (path, parameters, field, expected) in [
            ("health/service/web", "passing", "/Service/Address", json!(["10.0.0.1"])),
            ("health/service/web", "passing&tag=k=b", "/Service/Address", json!(["10.0.0.2"])),
            ("health/service/db", "passing", "/Service/Address", json!(["10.0.0.2"])),
            // Traefik and fabio ask so, and take their routes from the tags.
            ("health/service/web", "", "/Checks/1/Status", json!(["passing", "passing", "critical"])),
            ("health/checks/web", "", "/Status", json!(["passing", "passing", "critical"])),
            ("health/state/critical", "", "/ServiceName", json!(["db", "web"])),
            ("health/state/critical", "", "/ServiceTags/0", json!(["k=a", "k=a"])),
            ("catalog/service/web", "", "/ServiceAddress", json!(["10.0.0.1", "10.0.0.2", "10.0.0.2"])),
        ] {
            let answer = catalog.answer(&parse(&format!("/v1/{path}"), parameters, "dc1").unwrap().0);
            let found = answer.as_array().unwrap().iter().map(|entry| entry.pointer(field).unwrap().clone());
            assert_eq!(found.collect::<Value>(), expected, "{path}?{parameters}");
        }
    }

    #[test]
    fn instance_of_a_ready_node_is_critical_until_the_new_table_of_that_node_has_arrived() {
        let outdated =
            Endpoint { owner_down_since: Some("2027-01-01T00:00:00.000Z".to_owned()), ..endpoint("web", "enabled") };
        let catalog = Catalog::of(Changes::of([member(1, "ready")].iter(), [outdated].iter()), "dc1", false);
        assert_eq!(catalog.answer(&parse("/v1/health/service/web", "passing", "dc1").unwrap().0), json!([]));
    }

    #[test]
    fn udp_ports_are_instances_only_if_the_endpoint_has_no_tcp_port() {
        for (ports, expected) in [(&[(Tcp, 80), (Udp, 8125), (Tcp, 81)][..], &[80, 81][..]), (&[(Udp, 53)], &[53])] {
            let ports = ports.iter().map(|(protocol, port)| Port::of_machine(*protocol, *port)).collect();
            let endpoint = Endpoint { ports, ..endpoint("web", "enabled") };
            let catalog = Catalog::of(Changes::of([member(1, "ready")].iter(), [endpoint].iter()), "dc1", false);
            let listed = catalog.answer(&parse("/v1/catalog/service/web", "", "dc1").unwrap().0);
            let listed: Value =
                listed.as_array().unwrap().iter().map(|instance| instance["ServicePort"].clone()).collect();
            assert_eq!(listed, json!(expected));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn index_rises_exactly_when_the_answer_differs(
            steps in prop::collection::vec(("ready|suspect|down", "web|db", "enabled|disabled|unhealthy", any::<bool>()), 1..20),
        ) {
            let query = parse("/v1/health/service/web", "passing", "dc1").unwrap().0;
            let (mut answers, mut last) = (Answers::default(), Answer::default());
            for (revision, (status, service, state, waits)) in (1..).zip(steps) {
                let waiting = answers.get(&query).filter(|_| waits);
                answers.set(revision, Catalog::of(Changes::of([member(1, &status)].iter(), [endpoint(&service, &state)].iter()), "dc1", false));
                let is_woken = waiting.map(|request| request.has_changed().unwrap());
                let present = answers.get(&query).unwrap().borrow().clone();
                // The only instance passes on a suspect node, too.
                let is_usable = status != "down" && [&*service, &*state] == ["web", "enabled"];
                prop_assert_eq!(serde_json::from_slice::<Vec<Value>>(&present.1).unwrap().len(), usize::from(is_usable));
                prop_assert_eq!(present.0, if present.1 == last.1 { last.0 } else { revision });
                prop_assert!(is_woken.is_none_or(|is_woken| is_woken == (present != last)));
                last = present;
            }
        }

        #[test]
        fn waiting_requests_have_the_answers_of_a_new_catalog_after_each_change(
            steps in prop::collection::vec((1_u8..4, 0_u8..3, "ready|suspect|down|left|", "same|other", "web|Web|db|", "enabled|unhealthy", "a|b"), 1..14),
        ) {
            let paths = ["health/service/web", "health/state/any", "health/checks/db", "health/node/same", "catalog/services",
                "catalog/service/db", "catalog/nodes", "catalog/node/other", "agent/self", "status/leader"];
            let queries = paths.iter().flat_map(|path| ["", "tag=k=a"].map(|rest| parse(&format!("/v1/{path}"), rest, "dc1")));
            let (mut answers, mut all) = (Answers::default(), Changes::default());
            answers.set(1, Catalog::of(Changes::default(), "dc1", false));
            let waiting = Vec::from_iter(queries.flatten().map(|(query, _)| (answers.get(&query).unwrap(), query)));
            prop_assert!(waiting.len() > paths.len());
            for (node, number, status, hostname, service, state, tag) in steps {
                let (id, mut changes) = (NodeId::from_bytes([node; 16]), Changes::default());
                if number == 0 {
                    let new = || Member { hostname: Some(hostname), is_self: node == 1, ..member(node, &status) };
                    changes.members.insert(id, (!status.is_empty()).then(new));
                } else {
                    let key = (id, EndpointId::from_bytes([number; 16]));
                    let new = Endpoint { node: id, id: key.1, labels: [("k".to_owned(), tag)].into(), ..endpoint(&service, &state) };
                    changes.endpoints.insert(key, (!service.is_empty()).then_some(new));
                }
                all.members.extend(changes.members.clone());
                all.endpoints.extend(changes.endpoints.clone());
                answers.change(1, changes);
                let whole = Catalog::of(Changes::of(all.members.values().flatten(), all.endpoints.values().flatten()), "dc1", false);
                for (answer, query) in &waiting {
                    prop_assert_eq!(answer.borrow().1.clone(), whole.answer(query).to_string(), "{:?}", query);
                }
            }
        }

        #[test]
        fn request_with_a_filter_is_refused(path in "/v1/(health|catalog)/(service|state|nodes)(/.{0,4})?", rest in "(tag=a&|wait=.{0,5}&|.)*") {
            let parameters = format!("{rest}&filter=a");
            prop_assert!(parse(&path, &parameters, "dc1").is_err());
        }
    }
}
