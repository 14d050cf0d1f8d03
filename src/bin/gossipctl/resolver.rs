//! Whether programs of this machine resolve the names of the cluster, for `doctor`.
//!
//! The result is a line and no finding: a machine may not need the names, and scripts rely on the exit code.

use std::net::IpAddr;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

/// Time for the machine's resolver.
const DEADLINE: Duration = Duration::from_secs(3);

/// Asks the machine's resolver for the name of this node's address, and describes the result.
pub(crate) async fn describe(domain: &str, address: IpAddr) -> String {
    let name = match address {
        IpAddr::V4(address) => format!("{:08x}.addr.{domain}.", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}.addr.{domain}.", address.to_bits()),
    };
    // A process can be ended at the deadline, and a call of `getaddrinfo` cannot.
    let getent = Command::new("getent").args(["hosts", &name]).stdin(Stdio::null()).kill_on_drop(true).output();
    let has_address = |out| String::from_utf8_lossy(out).split_whitespace().any(|word| word.parse() == Ok(address));
    let names = format!("names such as web.service.{domain}");
    let fault = match &tokio::time::timeout(DEADLINE, getent).await {
        Ok(Ok(output)) if has_address(&output.stdout) => return format!("Programs of this machine resolve {names}.\n"),
        Ok(Ok(_)) => "its resolver does not get them from gossipd",
        Ok(Err(error)) => return format!("It is unknown whether programs resolve {names}: getent: {error}\n"),
        Err(_) => "its resolver gives no answer in time",
    };
    format!(
        "Programs of this machine do not resolve {names}: {fault}.\n\
         gossipd answers at dns.listen of its configuration, which the package sets to 127.0.0.1:8600.\n\
         Forward {domain} there (docs/dns.md), or use systemd-resolved and restart gossipd.\n"
    )
}
