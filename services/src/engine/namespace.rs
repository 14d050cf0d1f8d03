//! What the agent changes in the network namespace of a task's container, as the engine has one network for all tasks of a node.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;

use anyhow::Result;
use serde_json::Value;
use tokio::task::spawn_blocking;

use crate::host::netns;
use crate::host::tools::{field, rows, run, run_line};
use crate::model::net::CONTAINER_MTU;

/// Docker's name server in each container.
pub(crate) const ENGINE_SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// How long a rule that leads queries to the agent holds unless it is written again, in seconds. So it ends with the agent.
pub(crate) const RULE_TIMEOUT_S: u32 = 60;

/// Limits the packets that a container sends to other nodes. Its interface keeps its MTU: a smaller one would drop the large packets of
/// earlier containers and of clients, without telling them.
pub(super) async fn limit_packets(namespace: PathBuf, gateway: Ipv4Addr, mtu: u64) -> Result<()> {
    let limit = move || run_line(&format!("ip route replace default via {gateway} mtu {mtu}")).map(drop);
    spawn_blocking(move || netns::inside(&namespace, limit)).await?
}

/// The same for a container that runs already. A default route that the container has set itself stays.
pub(crate) async fn refit_packets(namespace: PathBuf, gateway: Ipv4Addr, mtu: u64) -> Result<()> {
    let refit = move || {
        let routes = rows("ip -j -4 route show default")?;
        let Some(route) = routes.first().filter(|route| field(route, "gateway") == Some(&gateway.to_string())) else {
            return Ok(());
        };
        let present = route.pointer("/metrics/0/mtu").and_then(Value::as_u64).unwrap_or(CONTAINER_MTU);
        let mtu = mtu.min(CONTAINER_MTU);
        if present == mtu {
            Ok(())
        } else {
            run_line(&format!("ip route replace default via {gateway} mtu {mtu}")).map(drop)
        }
    };
    spawn_blocking(move || netns::inside(&namespace, refit)).await?
}

/// A set with the protocols of queries, which becomes empty after [`RULE_TIMEOUT_S`].
pub(crate) fn expiring_protocols() -> String {
    let elements = format!("tcp timeout {RULE_TIMEOUT_S}s, udp timeout {RULE_TIMEOUT_S}s");
    format!("set protocols {{ type inet_proto; flags timeout; elements = {{ {elements} }}; }}")
}

/// A program that keeps its socket, as nginx does, would go on asking the server before. Call it in the namespace.
///
/// It does not wait: `conntrack` walks through the connections of the whole machine, and other containers wait for their names.
pub(crate) fn forget_queries() {
    let arguments = format!("-D -p udp --orig-dst {ENGINE_SERVER} --orig-port-dst 53");
    let mut command = Command::new("conntrack");
    command.args(arguments.split(' ')).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // It fails if there is no such flow. The thread only reaps it, so it also runs if the agent ends now.
    let _ = command.spawn().and_then(|mut child| thread::Builder::new().spawn(move || child.wait()));
}

/// Leads the queries of a container past Docker's name server, to the agent at the gateway. `is_first`: they went to Docker's until now.
pub(crate) async fn bypass_engine_server(namespace: PathBuf, gateway: Ipv4Addr, is_first: bool) -> Result<()> {
    let (table, protocols) = ("ip gossipd_hidden", expiring_protocols());
    let guard = "chain loopback {
           type filter hook prerouting priority -300
           iifname != \"lo\" ip daddr 127.0.0.0/8 drop
         }";
    let only_guard = format!("table {table} {{\n{guard}\n}}\n");
    let rules = format!(
        "table {table} {{}}
         delete table {table}
         table {table} {{
           {protocols}
           chain output {{
             type nat hook output priority -110
             ip daddr {ENGINE_SERVER} meta l4proto @protocols th dport 53 dnat to {gateway}
           }}
           chain source {{
             type nat hook postrouting priority 90
             ip saddr 127.0.0.0/8 ip daddr {gateway} masquerade
           }}
           {guard}
         }}
"
    );
    let bypass = move || {
        if is_first {
            // The queries come from a loopback address. Without this option, the kernel refuses each query that the rules lead out.
            // The guard keeps neighbours from using the option.
            run("nft", &["-f", "-"], &only_guard)?;
            fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1")?;
        }
        run("nft", &["-f", "-"], &rules)?;
        if is_first {
            forget_queries();
        }
        Ok(())
    };
    spawn_blocking(move || netns::inside(&namespace, bypass)).await?
}
