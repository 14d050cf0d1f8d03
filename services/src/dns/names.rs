//! The names of services, tasks and other containers, as a container sees them.
//!
//! | name | addresses |
//! |---|---|
//! | `redis`, `redis.NETWORK` | that service. Without a virtual address: its tasks that can take traffic; the nearest ones, if it prefers them |
//! | `tasks.redis`, `tasks.redis.NETWORK` | its tasks, also those that are starting: clusters form before their members are healthy |
//! | `redis.1.ID`, `redis.1.ID.NETWORK` | one task. The second is the name of its address |
//! | the host name or the short id of a task's container, also with `.NETWORK` | the tasks that have it, from their start to their end |
//! | the name, host name, short id or alias of another container, also with `.NETWORK` | containers that users have [started](crate::model::attached) with it |
//!
//! All of them exist below [`DOMAIN`], too.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use gossipd::api::nearness;
use gossipd::record::{NodeId, Status};
use gossipd_core::dns::Data;
use gossipd_core::traffic::Traffic;

use crate::cluster::{ListedTask, Tables};
use crate::engine::name_servers::DOMAIN;
use crate::host::local::Local;
use crate::model::attached::SHORT_ID_CHARS;
use crate::model::document::Document;
use crate::model::net::only_v4;
use crate::model::network::{DOCKER_NETWORK, Membership, TaskNetworks};
use crate::model::placement;
use crate::model::task::State;

/// Before the name of a service: all of its tasks.
const TASKS: &str = "tasks.";
/// After the numbers of an address, the last one first: the name of the address.
const REVERSE: &str = ".in-addr.arpa";

/// What the name server answers from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Known<'a> {
    pub(super) tables: &'a Tables,
    pub(super) local: &'a Local,
}

/// Whether containers in these two sets of networks find each other.
fn meet(own: &BTreeSet<&str>, seen: &BTreeSet<&str>) -> bool {
    own.is_empty() && seen.is_empty() || !own.is_disjoint(seen)
}

/// Whether containers in these networks find the tasks of a service's present spec.
fn is_spec_visible(tables: &Tables, service: &Document, seen: &BTreeSet<&str>) -> bool {
    meet(&tables.networks(&service.spec.membership), seen)
}

/// Whether containers in these networks find a service, or its old tasks.
fn is_visible(tables: &Tables, service: &Document, seen: &BTreeSet<&str>) -> bool {
    is_spec_visible(tables, service, seen) || tables.kept_networks(service).any(|kept| meet(&tables.ids_of(kept), seen))
}

/// Whether a service has a name for containers in these networks. An alias counts in its own network only.
fn has_name(tables: &Tables, service: &Document, name: &str, seen: &BTreeSet<&str>) -> bool {
    let is_alias = |(network, alias): (&str, &str)| {
        alias.eq_ignore_ascii_case(name) && (seen.is_empty() || seen.contains(tables.overlay_id(network)))
    };
    let kept = || tables.kept_networks(service).flat_map(TaskNetworks::aliases);
    (service.name.eq_ignore_ascii_case(name) || service.spec.membership.aliases().any(is_alias) || kept().any(is_alias))
        && is_visible(tables, service, seen)
}

/// The service that a name stands for in these networks. Of several, that of the stack comes first.
fn find<'a>(tables: &'a Tables, name: &str, seen: &BTreeSet<&str>, stack: Option<&str>) -> Option<&'a Arc<Document>> {
    let named = tables.services_called(name).filter(|service| has_name(tables, service, name, seen));
    named.min_by_key(|service| {
        let is_own_stack = stack.is_some() && service.spec.membership.stack.as_deref() == stack;
        (!is_own_stack, service.created_ms, &service.id)
    })
}

/// The addresses of the containers that users have started with this name, or with this alias. Those of suspects come last.
fn attached(tables: &Tables, name: &str, seen: &BTreeSet<&str>) -> Option<Vec<Ipv4Addr>> {
    let is_up = |node| tables.members.get(node).is_some_and(|member| member.status.is_up());
    let named = tables.attached().iter().filter(|container| container.has_name(name, seen) && is_up(container.node));
    best(
        named.filter_map(|container| Some((is_suspect(tables, container.node), only_v4(container.address)?))).collect(),
    )
}

fn is_suspect(tables: &Tables, node: NodeId) -> bool {
    tables.members.get(node).is_some_and(|member| member.status == Status::Suspect)
}

/// The addresses with the lowest rank.
fn best<R: Ord + Copy>(ranked: Vec<(R, Ipv4Addr)>) -> Option<Vec<Ipv4Addr>> {
    let best = ranked.iter().map(|(rank, _)| *rank).min()?;
    Some(ranked.into_iter().filter(|(rank, _)| *rank == best).map(|(_, address)| address).collect())
}

/// The addresses of the tasks in these networks whose containers have this host name or short id. Tasks of the stack come first, and tasks
/// that are ending come last. Among equals, those of suspects are left out.
fn by_host_name(tables: &Tables, name: &str, seen: &BTreeSet<&str>, stack: Option<&str>) -> Option<Vec<Ipv4Addr>> {
    let has_name = |task: &&ListedTask| {
        let short_id = task.record.container.as_ref().and_then(|id| id.get(..SHORT_ID_CHARS));
        short_id
            .into_iter()
            .chain([task.record.hostname.as_str()])
            .any(|alias| !alias.is_empty() && alias.eq_ignore_ascii_case(name))
    };
    let found = |task: &ListedTask| {
        let membership = tables.membership_of(task, tables.services.find(&task.service_id)?);
        let is_seen = !tables.networks(&membership).is_disjoint(seen) && tables.members.get(task.node)?.status.is_up();
        let serving = v4(task).next().filter(|_| task.record.state.has_begun());
        let address = serving.or_else(|| only_v4(tables.leaving_address(task)?)).filter(|_| is_seen)?;
        let is_foreign = stack.is_none() || membership.stack.as_deref() != stack;
        Some(((serving.is_none(), is_foreign, is_suspect(tables, task.node)), address))
    };
    best(tables.tasks().iter().filter(has_name).filter_map(found).collect())
}

/// The host names of the containers on a node that a container with this membership does not reach. The engine would answer them.
pub(crate) fn hidden_names(tables: &Tables, node: NodeId, asking: &Membership) -> BTreeSet<String> {
    let seen = tables.networks(asking);
    let is_named = |task: &&ListedTask| {
        !task.record.hostname.is_empty() && (task.record.state.is_live() || task.record.leaving.is_some())
    };
    let is_hidden = |task: &&ListedTask| {
        tables.services.find(&task.service_id).is_none_or(|service| !is_visible(tables, service, &seen))
    };
    let of_tasks = tables.tasks_on(node).filter(is_named).filter(is_hidden).map(|task| &task.record.hostname);
    let attached = tables.attached().iter().filter(|container| {
        container.node == node && !container.is_in(&seen) && !container.id.starts_with(&container.hostname)
    });
    let is_plain = |name: &&String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let names = of_tasks.chain(attached.map(|container| &container.hostname)).filter(is_plain);
    names.flat_map(|name| [name.clone(), name.to_ascii_lowercase()]).collect()
}

/// The addresses that a name stands for, as a container in these networks sees it. None: nothing has the name.
fn resolve(Known { tables, local }: Known<'_>, name: &str, asking: Option<&Membership>) -> Option<Vec<Ipv4Addr>> {
    let seen = asking.map(|spec| tables.networks(spec)).unwrap_or_default();
    let stack = asking.and_then(|asking| asking.stack.as_deref());
    let of_service = |name: &str, seen: &BTreeSet<&str>| {
        let of_tasks = name.get(..TASKS.len()).filter(|start| start.eq_ignore_ascii_case(TASKS));
        let all = of_tasks.and_then(|_| Some((find(tables, name.get(TASKS.len()..)?, seen, stack)?, true)));
        let (service, has_starting) = all.or_else(|| Some((find(tables, name, seen, stack)?, false)))?;
        if !is_spec_visible(tables, service, seen) {
            // The virtual address would lead to new tasks, too, which these networks do not reach.
            let is_reached = |task: &ListedTask| meet(&tables.networks(&tables.membership_of(task, service)), seen);
            return Some(addresses(tables, service, has_starting, &is_reached));
        }
        let own = tables.virtual_address(service).filter(|_| !has_starting);
        let own = own.filter(|address| local.is_in_force(*address));
        Some(own.map_or_else(|| addresses(tables, service, has_starting, &|_| true), |address| vec![address]))
    };
    let in_networks = |name: &str, seen: &BTreeSet<&str>| {
        of_service(name, seen)
            .or_else(|| attached(tables, name, seen))
            .or_else(|| by_host_name(tables, name, seen, stack))
    };
    // The name of a network may follow, and both may have dots.
    let in_one_network = || {
        name.rmatch_indices('.').find_map(|(dot, _)| {
            let wanted = name.get(dot + 1..)?;
            let mut networks = tables.overlays.all().filter(|network| seen.contains(network.id.as_str()));
            let network = networks.find(|network| network.name.eq_ignore_ascii_case(wanted))?;
            in_networks(name.get(..dot)?, &[network.id.as_str()].into())
        })
    };
    in_networks(name, &seen).or_else(in_one_network).or_else(|| {
        let of_task = |task: &&ListedTask| {
            let start = name.get(..task.name.len()).filter(|start| start.eq_ignore_ascii_case(&task.name));
            start.and_then(|start| name.get(start.len()..)).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let task = tables.tasks().iter().find(of_task)?;
        let service = tables.services.find(&task.service_id)?;
        let network = name.get(task.name.len() + 1..).unwrap_or(DOCKER_NETWORK);
        let is_known = common_networks(tables, service, &seen).any(|known| known.eq_ignore_ascii_case(network));
        (is_known && is_visible(tables, service, &seen)).then(|| v4(task).collect())
    })
}

/// The names of the networks in which a service is found from these, and that of the Docker network that all tasks of a node have.
fn common_networks<'a>(
    tables: &'a Tables,
    service: &'a Document,
    seen: &BTreeSet<&str>,
) -> impl Iterator<Item = &'a str> {
    let mut own = tables.networks(&service.spec.membership);
    own.extend(tables.kept_networks(service).flat_map(|kept| tables.ids_of(kept)));
    let common: Vec<_> = own.into_iter().filter(|id| seen.contains(id)).collect();
    common.into_iter().filter_map(|id| Some(tables.overlays.find(id)?.name.as_str())).chain([DOCKER_NETWORK])
}

/// The name of the container with an address, as Docker gives it: `TASK.NETWORK`. None: no subnet of the cluster has the address.
fn reverse(tables: &Tables, name: &str, asking: Option<&Membership>) -> Option<Option<String>> {
    let end = name.len().checked_sub(REVERSE.len())?;
    let numbers = name.get(..end).filter(|_| name.get(end..).is_some_and(|end| end.eq_ignore_ascii_case(REVERSE)))?;
    let numbers: Vec<u8> = numbers.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let [d, c, b, a] = *numbers.as_slice() else { return None };
    let asked = Ipv4Addr::new(a, b, c, d);
    if !tables.is_of_tasks(asked) {
        return None;
    }
    let seen = asking.map(|spec| tables.networks(spec)).unwrap_or_default();
    if let Some(found) = tables.attached().iter().find(|container| container.address == asked && container.is_in(&seen))
    {
        let network = found.overlays.membership.networks().find(|id| seen.contains(id))?;
        return Some(Some(format!("{}.{}", found.name, tables.overlays.find(network)?.name)));
    }
    let mut tasks = tables.tasks().iter().filter(|task| is_ready(task, true));
    let task = tasks.find(|task| v4(task).any(|address| address == asked));
    Some(task.and_then(|task| {
        let service = tables.services.find(&task.service_id).filter(|service| is_visible(tables, service, &seen))?;
        Some(format!("{}.{}", task.name, common_networks(tables, service, &seen).next()?))
    }))
}

/// What the agent knows of a name.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found {
    Records(Vec<Data>),
    /// Only the agent could know it, and it does not exist.
    NoName,
    /// Other name servers may know it.
    Nothing,
}

/// Looks up what a container asks for.
pub(super) fn look_up(known: Known<'_>, name: &str, asking: Option<&Membership>) -> Found {
    let addresses = |name: &str| {
        Some(resolve(known, name, asking)?.into_iter().map(|address| Data::Address(address.into())).collect())
    };
    let start = name.len().checked_sub(DOMAIN.len());
    if let Some(start) = start.filter(|start| name.get(*start..).is_some_and(|end| end.eq_ignore_ascii_case(DOMAIN))) {
        match name.get(..start) {
            Some("") => return Found::Records(Vec::new()),
            Some(inside) if inside.ends_with('.') => {
                return addresses(inside.trim_end_matches('.')).map_or(Found::NoName, Found::Records);
            }
            _ => {}
        }
    }
    match reverse(known.tables, name, asking) {
        Some(Some(found)) => Found::Records(vec![Data::Name(found)]),
        Some(None) => Found::NoName,
        None => addresses(name).map_or(Found::Nothing, Found::Records),
    }
}

/// Names of a new service that an older one has in the same networks, each with that one. Only containers of the new one's stack reach it
/// by them.
pub(crate) fn shared_names(tables: &Tables, service: &Document) -> Vec<(String, String)> {
    let seen = tables.networks(&service.spec.membership);
    let stack = service.spec.membership.stack.as_deref();
    let is_other = |other: &&Arc<Document>| {
        let is_own_stack = stack.is_some() && other.spec.membership.stack.as_deref() == stack;
        other.id != service.id && !is_own_stack && other.created_ms <= service.created_ms
    };
    let names = service.spec.membership.aliases().map(|(_, alias)| alias).chain([service.name.as_str()]);
    let names: BTreeSet<_> = names.map(str::to_ascii_lowercase).collect();
    let shared = |name: String| {
        let others =
            tables.services_called(&name).filter(is_other).filter(|other| has_name(tables, other, &name, &seen));
        let first = others.min_by_key(|other| (other.created_ms, &other.id))?;
        Some((name, first.name.clone()))
    };
    names.into_iter().filter_map(shared).collect()
}

fn v4(task: &ListedTask) -> impl Iterator<Item = Ipv4Addr> {
    task.addresses().filter_map(only_v4)
}

/// Whether a task runs. `has_starting`: or starts.
fn is_ready(task: &ListedTask, has_starting: bool) -> bool {
    task.record.state == State::Running || has_starting && task.record.state == State::Starting
}

/// The addresses of a service's tasks that take traffic: of the nearest ones, if it prefers them. `has_starting`: of all, also of those
/// that are not ready yet, or are about to move; of those of suspects only if there are no others.
fn addresses(
    tables: &Tables,
    service: &Document,
    has_starting: bool,
    is_reached: &dyn Fn(&ListedTask) -> bool,
) -> Vec<Ipv4Addr> {
    let traffic = |task: &ListedTask| {
        tables.members.get(task.node).map_or(Traffic::None, |member| placement::observed(member).traffic())
    };
    let own = tables.tasks().of_service(&service.id);
    let mut ready: Vec<_> = own.filter(|task| is_ready(task, has_starting) && traffic(task) != Traffic::None).collect();
    ready.retain(|task| !task.addresses.is_empty() && is_reached(task));
    if ready.is_empty() {
        let withdrawn = tables.withdrawn_own_tasks().filter(|(id, _)| *id == service.id);
        return withdrawn.filter_map(|(_, address)| only_v4(address)).collect();
    }
    if has_starting {
        let ranked =
            ready.into_iter().flat_map(|task| v4(task).map(|address| (is_suspect(tables, task.node), address)));
        return best(ranked.collect()).unwrap_or_default();
    }
    let (first, labels) = (ready.iter().map(|task| traffic(task)).min(), service.spec.traffic_labels());
    ready.retain(|task| Some(traffic(task)) == first);
    let priorities = nearness(tables.members.iter()).priorities(ready.iter().map(|task| (task.node, &labels)));
    ready.into_iter().zip(priorities).filter(|(_, priority)| *priority == 0).flat_map(|(task, _)| v4(task)).collect()
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use gossipd::client::Update;
    use gossipd::record::network::{EndpointId, NetworkId};
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::SharedTables;
    use crate::model::ids::fnv1a;
    use crate::model::record::TaskRecord;
    use gossipd_core::reserved::CONTAINER_LABEL;
    use gossipd_core::reserved::GATEWAY;

    /// The registers of a service: its head and its text. `networks`: each with an alias.
    pub(crate) fn service(name: &str, created_ms: u64, stack: Option<&str>, networks: &[(&str, &str)]) -> [Value; 2] {
        let networks = networks.iter().map(|(network, alias)| json!({ "Target": network, "Aliases": [alias] }));
        let labels = stack.map(|stack| json!({ "com.docker.stack.namespace": stack }));
        let text = json!({ "Name": name, "Labels": labels, "TaskTemplate": { "Networks": Vec::from_iter(networks),
            "ContainerSpec": { "DNSConfig": { "Nameservers": ["10.9.9.9"] } } } })
        .to_string();
        document("services", name, created_ms, text)
    }

    fn document(kind: &str, name: &str, created_ms: u64, text: String) -> [Value; 2] {
        let location = json!({ "at": format!("{name}/me/a"), "pieces": 1, "sum": fnv1a(text.bytes()) });
        let head = json!({ "id": name, "revision": 1, "created_ms": created_ms, "text": location, "previous": null });
        let register = |key: String, value: String| {
            json!({ "node": null, "field": "register", "key": format!("{kind}/{key}"), "value": value, "version": 1,
                "by": NodeId::from_bytes([1; 16]), "at": "", "reason": null, "deadline": null })
        };
        [register(name.to_owned(), head.to_string()), register(format!("{name}/me/a/0"), text)]
    }

    pub(crate) fn tables(documents: &[[Value; 2]]) -> SharedTables {
        view_with(documents, &[])
    }

    /// `tasks`, the oldest first: each with its service, its state and the last number of its address.
    pub(crate) fn view_with(documents: &[[Value; 2]], tasks: &[(&str, &str, State, u8)]) -> SharedTables {
        view_with_attached(documents, tasks, &[])
    }

    /// `attached`: containers of users, each with its network, an alias there and the last number of its address. From 240 on, these
    /// numbers are on a suspect.
    fn view_with_attached(
        documents: &[[Value; 2]],
        tasks: &[(&str, &str, State, u8)],
        attached: &[(&str, &str, &str, u8)],
    ) -> SharedTables {
        let node = NodeId::from_bytes([1; 16]);
        let member = json!({ "id": node, "address": "10.130.0.1:7946", "status": "ready", "since": "", "incarnation": 0, "self": true,
            "generation": 0, "labels": {}, "degraded": [] });
        let silent = NodeId::from_bytes([2; 16]);
        let suspect = json!({ "id": silent, "address": "10.130.0.2:7946", "status": "suspect", "since": "", "incarnation": 0,
            "self": false, "generation": 0, "labels": {}, "degraded": [] });
        let owner = |n: u8| if n < 240 { node } else { silent };
        let endpoint = |(number, (task, service, state, n)): (u8, &(&str, &str, State, u8))| {
            let record = TaskRecord { created_ms: number.into(), ..TaskRecord::new(1, (1, 0), *state) };
            let (name, label) = record.label();
            json!({ "id": EndpointId::from_bytes([number; 16]), "network": NetworkId::from_bytes([8; 16]), "node": owner(*n), "task": task,
                "service": { "id": service, "name": service }, "state": "enabled", "addresses": [format!("10.210.1.{n}/24")],
                "ports": [], "aliases": [], "task_aliases": [], "labels": { name: label } })
        };
        let attached = attached.iter().map(|(name, network, alias, n)| {
            let text = json!({ "ID": format!("{n:064}"), "Name": name, "Networks": [{ "Target": network, "Aliases": [alias] }] });
            json!({ "id": EndpointId::from_bytes([*n; 16]), "network": NetworkId::from_bytes([8; 16]), "node": owner(*n), "task": name,
                "state": "enabled", "addresses": [format!("10.210.1.{n}/24")], "ports": [], "aliases": [], "task_aliases": [],
                "labels": { CONTAINER_LABEL: text.to_string() } })
        });
        let gateway = json!({ "id": EndpointId::from_bytes([255; 16]), "network": NetworkId::from_bytes([8; 16]), "node": node, "task": GATEWAY,
            "state": "disabled", "addresses": ["10.210.1.1/24"], "ports": [], "aliases": [], "task_aliases": [], "labels": {} });
        let tables = SharedTables::new();
        tables.apply(&Update::Snapshot {
            revision: 1,
            members: [member, suspect].map(|member| serde_json::from_value(member).unwrap()).into(),
            specs: documents.iter().flatten().cloned().map(|spec| serde_json::from_value(spec).unwrap()).collect(),
            networks: Vec::new(),
            endpoints: (1..)
                .zip(tasks)
                .map(endpoint)
                .chain(attached)
                .chain([gateway])
                .map(|endpoint| serde_json::from_value(endpoint).unwrap())
                .collect(),
            conflicts: Vec::new(),
        });
        tables
    }

    #[test]
    fn names_of_tasks_and_networks_lead_to_their_addresses() {
        let tables = view_with(
            &[
                service("shop_db", 1, Some("shop"), &[("back", "db")]),
                service("shop_web", 2, Some("shop"), &[("back", "web"), ("front", "web")]),
                service("other", 3, None, &[("front", "db")]),
                document("networks", "back", 1, "{}".to_owned()),
                document("networks", "front", 1, "{}".to_owned()),
            ],
            &[
                ("shop_db.1.x", "shop_db", State::Running, 2),
                ("shop_db.2.y", "shop_db", State::Starting, 3),
                ("shop_db.3.z", "shop_db", State::Failed, 4),
                ("other.1.o", "other", State::Running, 5),
            ],
        );
        let tables = tables.snapshot();
        let found = |asking: &str, name: &str| {
            let addresses = resolve(
                Known { tables: &tables, local: &Local::default() },
                name,
                tables.services.find(asking).map(|service| &*service.spec.membership),
            );
            addresses.map(|addresses| addresses.iter().map(|address| address.octets()[3]).collect::<Vec<_>>())
        };
        assert_eq!(found("shop_web", "db"), Some(vec![2]));
        assert_eq!(found("shop_web", "Tasks.db"), Some(vec![2, 3]), "one of them is not ready yet");
        assert_eq!(found("shop_web", "db.front"), Some(vec![5]), "the service with that name in this network");
        assert_eq!((found("shop_web", "tasks.shop_db.back"), found("other", "db.back")), (Some(vec![2, 3]), None));
        assert_eq!((found("shop_web", "shop_db.2.y"), found("other", "shop_db.2.y")), (Some(vec![3]), None));
        assert_eq!((found("shop_web", "example.com"), found("shop_web", "tasks.")), (None, None));
    }

    #[test]
    fn containers_of_users_and_tasks_find_each_other_in_common_networks() {
        let tables = view_with_attached(
            &[
                service("web", 1, None, &[("back", "www")]),
                service("other", 2, None, &[("front", "other")]),
                document("networks", "back", 1, "{}".to_owned()),
                document("networks", "front", 1, "{}".to_owned()),
            ],
            &[("web.1.x", "web", State::Running, 2), ("other.1.y", "other", State::Running, 3)],
            &[("shell", "back", "tool", 200), ("second", "back", "tool", 201), ("far", "front", "web", 202)],
        );
        let tables = tables.snapshot();
        let spec = |container: &str| {
            let attached = tables
                .attached()
                .iter()
                .find(|attached| attached.name == container)
                .map(|attached| &*attached.overlays.membership);
            attached.or_else(|| Some(&tables.services.find(container)?.spec.membership))
        };
        let found = |asking: &str, name: &str| {
            let addresses =
                resolve(Known { tables: &tables, local: &Local::default() }, name, spec(asking)).unwrap_or_default();
            addresses.iter().map(|address| address.octets()[3]).collect::<Vec<_>>()
        };
        for asking in ["web", "second"] {
            assert_eq!((found(asking, "Shell"), found(asking, "shell.back")), (vec![200], vec![200]));
            assert_eq!((found(asking, "tool"), found(asking, "000000000000")), (vec![200, 201], vec![200, 201]));
            assert_eq!((found(asking, "far"), found(asking, "shell.front")), (vec![], vec![]));
        }
        assert_eq!(
            (found("shell", "www"), found("shell", "tasks.web"), found("shell", "other")),
            (vec![2], vec![2], vec![])
        );
        assert_eq!((found("far", "web"), found("shell", "web")), (vec![202], vec![2]), "an alias of another network");
        let name = |asking| reverse(&tables, "200.1.210.10.in-addr.arpa", spec(asking));
        assert_eq!((name("web"), name("other")), (Some(Some("shell.back".to_owned())), Some(None)));
    }

    #[test]
    fn name_leads_to_a_suspect_only_if_no_other_node_has_the_name() {
        let tables = view_with_attached(
            &[
                service("web", 1, None, &[("back", "www")]),
                service("db", 2, None, &[("back", "sql")]),
                document("networks", "back", 1, "{}".to_owned()),
            ],
            &[
                ("web.1.x", "web", State::Running, 2),
                ("web.2.y", "web", State::Running, 240),
                ("db.1.z", "db", State::Running, 241),
            ],
            &[("first", "back", "tool", 200), ("second", "back", "tool", 242)],
        );
        let tables = tables.snapshot();
        let known = Known { tables: &tables, local: &Local::default() };
        let asking = tables.services.find("web").map(|service| &*service.spec.membership);
        for (name, n) in [("web", 2), ("tasks.web", 2), ("db", 241), ("tasks.db", 241), ("tool", 200), ("second", 242)]
        {
            assert_eq!(resolve(known, name, asking), Some(vec![Ipv4Addr::new(10, 210, 1, n)]), "{name}");
        }
    }

    #[test]
    fn name_leads_to_the_virtual_address_where_that_leads_to_the_tasks() {
        let [mut register, _] = service("web", 1, None, &[]);
        for (key, value) in [("key", "vips/10.211.0.7"), ("value", "web")] {
            register.as_object_mut().unwrap().insert(key.to_owned(), value.into());
        }
        let documents = [service("web", 1, None, &[]), [register.clone(), register]];
        let tables = view_with(&documents, &[("web.1.x", "web", State::Running, 2)]);
        let known = Known { tables: &tables.snapshot(), local: &Local::default() };
        let (virtual_one, task) = (Ipv4Addr::new(10, 211, 0, 7), Ipv4Addr::new(10, 210, 1, 2));
        let cases = [(None, virtual_one), (Some([].into()), task), (Some([virtual_one].into()), virtual_one)];
        for (in_force, expected) in cases {
            in_force.into_iter().for_each(|addresses| known.local.set_in_force(addresses));
            assert_eq!(resolve(known, "web", None), Some(vec![expected]));
            assert_eq!(resolve(known, "tasks.web", None), Some(vec![task]));
        }
    }

    #[test]
    fn name_stands_for_the_service_of_the_own_stack_or_the_oldest_one() {
        let tables = tables(&[
            service("blog_db", 2, Some("blog"), &[("shared", "db")]),
            service("shop_db", 1, Some("shop"), &[("shared", "db")]),
            service("blog_web", 3, Some("blog"), &[("shared", "web"), ("public", "www")]),
            service("other", 4, None, &[("shared", "other")]),
            service("proxy", 5, None, &[("public", "proxy")]),
        ]);
        let tables = tables.snapshot();
        let found = |asking: &str, name: &str| {
            let asking = tables.services.find(asking).unwrap();
            let stack = asking.spec.membership.stack.as_deref();
            find(&tables, name, &tables.networks(&asking.spec.membership), stack).map_or("none", |service| &service.id)
        };
        assert_eq!(found("blog_web", "db"), "blog_db");
        assert_eq!(found("shop_db", "DB"), "shop_db");
        assert_eq!(found("other", "db"), "shop_db");
        assert_eq!((found("proxy", "db"), found("other", "blog_db")), ("none", "blog_db"));
        assert_eq!((found("proxy", "www"), found("other", "www")), ("blog_web", "none"), "an alias of one network");

        let shared = |name: &str| shared_names(&tables, tables.services.find(name).unwrap());
        assert_eq!(shared("blog_db"), [("db".to_owned(), "shop_db".to_owned())]);
        assert_eq!(shared("shop_db"), []);
    }
}
