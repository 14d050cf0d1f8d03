//! WireGuard, with one peer for each other node: the tunnel device with `--encrypted`, or a device inside the tunnel as soon as an overlay
//! network wants encryption.
//!
//! The private key exists in the device only. A new device gets a new key. Each node publishes its public key as a label of
//! its gateway endpoint, which the node signs, so no other member can replace it.
//!
//! On a kernel without WireGuard the program `wireguard-go` provides the device, if it is installed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;

use anyhow::{Context as _, Result};

use super::config::{NetworkConfig, SECURE};
use super::device::{Device, Kind};
use super::veths;
use crate::host::tools::{optional, read, run, run_line};

/// A device that exists for a moment only.
const TRIAL: &str = "gossipdwg9";
/// Length of a key in base64.
const KEY_CHARS: usize = 44;

/// Whether a text of another node can be a public key. It becomes a line of a configuration.
pub(crate) fn is_key(text: &str) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/".contains(&byte);
    let Some((digits, last)) = text.strip_suffix('=').and_then(|text| text.split_at_checked(KEY_CHARS - 2)) else {
        return false;
    };
    // 43 digits have 258 bits. `wg` refuses the whole configuration if the last two are not 0.
    digits.bytes().all(is_digit) && last.len() == 1 && "AEIMQUYcgkosw048".contains(last)
}

/// The `public` or the `private` key of a device. None: it has no key yet.
fn key(link: &str, kind: &str) -> Result<Option<String>> {
    let shown = read(&format!("wg show {link} {kind}-key"), |text| is_key(text.trim()) || text.trim() == "(none)")?;
    Ok(Some(shown.trim().to_owned()).filter(|key| is_key(key)))
}

/// The public key of a device.
///
/// # Errors
/// There is none of this module with that name, it has no key, or `wg` fails.
pub(crate) fn public_key(link: &str) -> Result<String> {
    key(link, "public")?.with_context(|| format!("{link} has no key"))
}

/// Whether this machine could have such a device.
pub(crate) fn is_possible() -> bool {
    let add = || {
        // An earlier agent may have left the device.
        let _ = run_line(&format!("ip link add {TRIAL} type wireguard"));
        run_line(&format!("ip link del {TRIAL}"))
    };
    let is_installed = |line| !matches!(optional(run_line(line)), Ok(None));
    is_installed("wg --version")
        && (exists(SECURE).unwrap_or(true) || run_line("wireguard-go --version").is_ok() || add().is_ok())
}

/// The public keys of this machine's devices, so that not each pass runs `wg`.
#[derive(Debug, Default)]
pub(super) struct Keys(BTreeMap<&'static str, String>);

impl Keys {
    /// Forgets the keys of devices that are gone or replaced. `found`: the key at the last comparison of the links.
    pub(super) fn refresh(&mut self, found: Option<&str>) {
        self.0.retain(|link, key| found.is_none_or(|found| found == key) && veths::interfaces().contains(*link));
    }

    /// See [`ensure`]. `told`: the key that other nodes have. It holds while the device is there and `wg` fails, which the comparison of
    /// the links reports.
    pub(super) fn ensure(&mut self, link: &'static str, told: impl FnOnce() -> Option<String>) -> Result<String> {
        if let Some(key) = self.0.get(link) {
            return Ok(key.clone());
        }
        let key = ensure(link).or_else(|error| told().filter(|_| exists(link).unwrap_or(true)).ok_or(error))?;
        self.0.insert(link, key.clone());
        Ok(key)
    }
}

/// Creates the device, if it does not exist. Returns its public key.
///
/// # Errors
/// `wg` is not installed, or neither the kernel nor `wireguard-go` provides such a device.
pub(crate) fn ensure(link: &str) -> Result<String> {
    if !exists(link)? {
        create(link)?;
    } else if let Some(key) = key(link, "public")? {
        return Ok(key);
    }
    // The device is new, or an agent has ended before it could set the key.
    let key = read("wg genkey", |text| is_key(text.trim()))?;
    run("wg", &["set", link, "private-key", "/dev/stdin"], &key)?;
    public_key(link)
}

/// Deletes a device, if it is one of this module.
///
/// # Errors
/// `ip` fails.
pub(super) fn remove(link: &str) -> Result<()> {
    if exists(link)? { run_line(&format!("ip link del {link}")).map(drop) } else { Ok(()) }
}

/// Whether a device of this module has the name. `wg` fails in the same way without a device, and for a defect of its own.
pub(super) fn exists(link: &str) -> Result<bool> {
    Ok(Device::read(link)?.is_some_and(|device| device.kind == Kind::WireGuard))
}

fn create(link: &str) -> Result<()> {
    run_line("wg --version").context("encryption needs the package wireguard-tools")?;
    // A VXLAN device, or none.
    let _ = run_line(&format!("ip link del {link}"));
    run_line(&format!("ip link add {link} type wireguard"))
        .or_else(|error| run_line(&format!("wireguard-go {link}")).map_err(|_| error))
        .context("encryption needs a kernel with WireGuard, or the package wireguard-go")
        .map(drop)
}

/// The input for `wg syncconf` of a device.
fn configuration(config: &NetworkConfig, link: &str, private_key: &str) -> String {
    let port = if link == SECURE { config.secure_port() } else { config.data_path_port };
    let mut text = format!("[Interface]\nPrivateKey = {private_key}\nListenPort = {port}\n");
    let mut keys = BTreeSet::new();
    for (subnet, remote) in &config.remotes {
        let (key, address) =
            if link == SECURE { (&remote.inner_key, subnet.tunnel().into()) } else { (&remote.key, remote.address) };
        // Of two nodes that claim one key, the second gets no tunnel.
        let Some(key) = key.as_ref().filter(|key| keys.insert(*key)) else { continue };
        let endpoint = SocketAddr::new(address, port);
        let _ = write!(text, "[Peer]\nPublicKey = {key}\nAllowedIPs = {subnet}\nEndpoint = {endpoint}\n");
        // The handshake begins at once. Later, the packets of containers are enough. Older versions of `wg` keep a value that is left out.
        if link == SECURE {
            let seconds = if config.secured.contains(subnet) { "off" } else { "1" };
            let _ = writeln!(text, "PersistentKeepalive = {seconds}");
        }
    }
    text
}

/// Makes the other nodes of the configuration the peers of a device. Peers that stay keep their sessions.
///
/// # Errors
/// `wg` fails.
pub(crate) fn set_peers(config: &NetworkConfig, link: &str) -> Result<()> {
    let private_key = key(link, "private")?.with_context(|| format!("{link} has no key"))?;
    run("wg", &["syncconf", link, "/dev/stdin"], &configuration(config, link, &private_key)).map(drop)
}

/// The keys of the peers that have answered on [`SECURE`].
///
/// # Errors
/// `wg` fails.
pub(crate) fn answered() -> Result<BTreeSet<String>> {
    let is_peer = |line: &str| line.split_once('\t').is_some_and(|(key, at)| is_key(key) && at.parse::<u64>().is_ok());
    let listed = read(&format!("wg show {SECURE} latest-handshakes"), |text| text.lines().all(is_peer))?;
    let answered = listed.lines().filter_map(|line| line.split_once('\t')).filter(|(_, at)| *at != "0");
    Ok(answered.map(|(key, _)| key.to_owned()).collect())
}

/// The overhead of the tunnel in bytes, which the MTU has to leave.
pub(crate) const fn overhead(is_v4: bool) -> u64 {
    if is_v4 { 60 } else { 80 }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::mesh::config::{Remote, TUNNEL};
    use crate::model::net::Pool;

    #[test]
    fn each_other_node_is_a_peer_with_its_subnet() {
        let pool: Pool = "10.210.0.0/16".parse().unwrap();
        let remote = |n: u8| {
            let subnet = pool.subnet_of([10, 210, n, 0].into()).unwrap();
            (
                subnet,
                Remote {
                    address: [10, 130, 0, n].into(),
                    key: Some(format!("KEY{n}")),
                    inner_key: None,
                    keeps_clients: true,
                },
            )
        };
        let remotes = [remote(2), remote(3)].into();
        let config = NetworkConfig { remotes, data_path_port: 4789, ..NetworkConfig::default() };
        let expected = "\
[Interface]
PrivateKey = OWN
ListenPort = 4789
[Peer]
PublicKey = KEY2
AllowedIPs = 10.210.2.0/24
Endpoint = 10.130.0.2:4789
[Peer]
PublicKey = KEY3
AllowedIPs = 10.210.3.0/24
Endpoint = 10.130.0.3:4789
";
        assert_eq!(configuration(&config, TUNNEL, "OWN"), expected);
    }

    #[test]
    fn peers_inside_the_tunnel_are_called_until_they_answer() {
        let pool: Pool = "10.210.0.0/16".parse().unwrap();
        let subnet = |n: u8| pool.subnet_of([10, 210, n, 0].into()).unwrap();
        let remote = |n| {
            let inner_key = Some(format!("KEY{n}"));
            (subnet(n), Remote { address: [10, 130, 0, n].into(), key: None, inner_key, keeps_clients: true })
        };
        let remotes = [remote(2), remote(3)].into();
        let secured = [subnet(2)].into();
        let config = NetworkConfig { remotes, secured, data_path_port: 4789, ..NetworkConfig::default() };
        let expected = "\
[Interface]
PrivateKey = OWN
ListenPort = 4791
[Peer]
PublicKey = KEY2
AllowedIPs = 10.210.2.0/24
Endpoint = 10.210.2.0:4791
PersistentKeepalive = off
[Peer]
PublicKey = KEY3
AllowedIPs = 10.210.3.0/24
Endpoint = 10.210.3.0:4791
PersistentKeepalive = 1
";
        assert_eq!(configuration(&config, SECURE, "OWN"), expected);
    }

    #[test]
    fn text_that_would_add_lines_is_no_key() {
        assert!(is_key("dTk4oM5eRVxhFkvzmBz3Cap0T0DRzoyr8I94cATjYmQ="));
        for text in [String::new(), "k".repeat(44), format!("{}\n[Peer]=", "k".repeat(36))] {
            assert!(!is_key(&text), "{text}");
        }
        assert!(is_key(&("k".repeat(43) + "=")) && !is_key(&("b".repeat(43) + "=")), "the last two bits have to be 0");
    }
}
