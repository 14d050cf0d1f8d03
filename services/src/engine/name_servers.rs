//! What Docker writes into the `resolv.conf` of a task's container.
//!
//! Docker's own name server stands there. With an option `ndots`, of the service, the engine or the host, it passes on no name without a dot. So with
//! `ndots:1` or more, the container looks for names in the domain [`DOMAIN`] first, which the agent answers. Docker itself sets `ndots:0` if
//! there is no such option.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::process;
use super::settings::Settings;
use crate::host::resolv_conf::{ResolvConf, ndots};
use crate::model::net::Subnet;
use crate::model::network::Membership;

/// The domain of services and tasks in their containers: `web.container.gossip.internal`.
pub(crate) const DOMAIN: &str = "container.gossip.internal";
/// What all programs do without it. Without any option, Docker takes those of the host.
const NO_OPTION: &str = "timeout:5";

/// The files of the host. systemd-resolved listens on a loopback address, and names the other servers in the second one.
const FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// The name servers of a container: the agent, and for the time in which the agent does not run, those in its spec, of the engine, or of the host.
pub(crate) fn name_servers(subnet: Subnet, membership: &Membership) -> Vec<String> {
    let wanted = membership.name_servers.clone();
    let wanted = if wanted.is_empty() { process::settings().servers } else { wanted };
    let others = if wanted.is_empty() { first_reachable(&FILES) } else { wanted };
    std::iter::once(subnet.gateway().to_string()).chain(others.iter().map(ToString::to_string)).collect()
}

/// The name servers of the first of these files that has any outside of this machine.
fn first_reachable(paths: &[&str]) -> Vec<IpAddr> {
    let reachable = |path: &&str| {
        let servers = ResolvConf::read(path).servers.into_iter().filter(|server| server.zone.is_none());
        let servers: Vec<_> = servers.map(|server| server.address).filter(|address| !address.is_loopback()).collect();
        (!servers.is_empty()).then_some(servers)
    };
    paths.iter().find_map(reachable).unwrap_or_default()
}

/// Completes the request for a container, so that it finds the names of services with any option.
pub(crate) fn find_services_with_any_option(container: &mut Value) {
    let [host, _] = FILES;
    complete(container, &defaults(process::settings(), ResolvConf::read(host)));
}

/// What a container gets that wants nothing itself: each list of the engine takes the place of the host's.
fn defaults(engine: Settings, host: ResolvConf) -> ResolvConf {
    let either = |first: Vec<String>, second| if first.is_empty() { second } else { first };
    ResolvConf { search: either(engine.search, host.search), options: either(engine.options, host.options), ..host }
}

fn complete(container: &mut Value, host: &ResolvConf) {
    let Some(config) = container.get_mut("HostConfig").and_then(Value::as_object_mut) else { return };
    let list = |key: &str| -> Vec<String> {
        let items = config.get(key).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let or_of_host = |own: Vec<String>, host: &[String]| if own.is_empty() { host.to_vec() } else { own };
    let mut options = or_of_host(list("DnsOptions"), &host.options);
    let Some(dots) = ndots(options.iter().map(String::as_str)) else { return };
    if dots == 0 {
        options.retain(|option| !option.starts_with("ndots:"));
        options.extend(options.is_empty().then(|| NO_OPTION.to_owned()));
    } else {
        // Docker means an empty list by a dot.
        let search = or_of_host(list("DnsSearch"), &host.search).into_iter().filter(|domain| domain != ".");
        let search: Vec<_> = std::iter::once(DOMAIN.to_owned()).chain(search).collect();
        config.insert("DnsSearch".to_owned(), json!(search));
    }
    config.insert("DnsOptions".to_owned(), json!(options));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::fs;

    use super::*;

    #[test]
    fn containers_get_name_servers_outside_of_the_machine() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        let (stub, uplink) = (path("stub"), path("uplink"));
        fs::write(&stub, "# systemd-resolved\nnameserver 127.0.0.53\noptions edns0\n").unwrap();
        fs::write(&uplink, b"# B\xfcro\nnameserver\t10.9.9.9 # office\nnameserver fe80::1%eth0\nnameserver fd00::9\n")
            .unwrap();
        let servers = first_reachable(&[&stub, &uplink]);
        assert_eq!(servers, [IpAddr::from([10, 9, 9, 9]), "fd00::9".parse().unwrap()]);
        assert!(first_reachable(&[&stub, "/no/such/file"]).is_empty());
    }

    #[test]
    fn lists_of_the_engine_take_the_place_of_those_of_the_host() {
        let host = || ResolvConf::parse("search corp.example\noptions rotate\n");
        let found = |options: &[&str], search: &[&str]| {
            let [options, search] = [options, search].map(|all| all.iter().map(ToString::to_string).collect());
            let mut container = json!({ "HostConfig": {} });
            complete(&mut container, &defaults(Settings { options, search, ..Settings::default() }, host()));
            container
        };
        let expected = |domain| json!({ "HostConfig": { "DnsOptions": ["ndots:1"], "DnsSearch": [DOMAIN, domain] } });
        assert_eq!(found(&["ndots:1"], &[]), expected("corp.example"));
        assert_eq!(found(&["ndots:1"], &["a.example"]), expected("a.example"));
        assert_eq!(found(&[], &["a.example"]), json!({ "HostConfig": {} }), "the engine applies it");
    }

    #[test]
    fn services_are_found_with_any_number_of_dots() {
        let plain = "nameserver 10.9.9.9\nsearch corp.example\n";
        let with_dots = "search corp.example\noptions ndots:2 rotate\n";
        for (host, options, search, expected) in [
            (plain, json!(null), json!(null), (json!(null), json!(null))),
            (plain, json!(["timeout:1"]), json!(["a.example"]), (json!(["timeout:1"]), json!(["a.example"]))),
            (plain, json!(["ndots:0"]), json!(null), (json!(["timeout:5"]), json!(null))),
            (with_dots, json!(["ndots:0", "attempts:1"]), json!(null), (json!(["attempts:1"]), json!(null))),
            (with_dots, json!(null), json!(null), (json!(["ndots:2", "rotate"]), json!([DOMAIN, "corp.example"]))),
            (with_dots, json!(["ndots:1"]), json!(["a.example"]), (json!(["ndots:1"]), json!([DOMAIN, "a.example"]))),
            (plain, json!(["ndots:1"]), json!(["."]), (json!(["ndots:1"]), json!([DOMAIN]))),
            // Docker names the mistake.
            (plain, json!(["ndots:x"]), json!(null), (json!(["ndots:x"]), json!(null))),
        ] {
            let mut container = json!({ "HostConfig": { "DnsOptions": options, "DnsSearch": search } });
            complete(&mut container, &ResolvConf::parse(host));
            let found = |key: &str| container.pointer(&format!("/HostConfig/{key}")).unwrap().clone();
            assert_eq!((found("DnsOptions"), found("DnsSearch")), expected, "{host} {options}");
        }
    }
}
