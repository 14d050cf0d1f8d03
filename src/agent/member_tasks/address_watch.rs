//! Follows changes of this machine's addresses.
//!
//! An address that the operator named by its interface, or that the daemon chose, can change while the daemon runs
//! (DHCP). Then the node announces the new address, and sockets on the old one are bound again. An IP address that the
//! operator named is never changed. For some minutes, the node returns to an address that [it has lost](super::lost_addresses).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gossipd_client::api::NodeOptions;
use gossipd_core::driver::Terms;
use gossipd_core::node::{Command, Node, Write};
use gossipd_core::record::network::{Attachment, Cidr, NetworkId};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::lost_addresses::LostAddresses;
use crate::agent::config::Settings;
use crate::agent::mutex::lock;
use crate::agent::net::addresses::{
    AddrError, AddrSpec, Addresses, InterfaceAddr, SharedAddresses, choose, interface_addrs, ip_of,
};
use crate::agent::net::sockets::{BindError, Sockets};
use crate::agent::protocol_task::errors::Stopped;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::security::Trust;
use crate::agent::storage::state_dir::StoredCluster;

/// Time between two checks. A check reads the addresses of all interfaces: 40 µs on a machine with four, so 0.002 % of
/// a processor. There are no checks if all addresses are fixed.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The addresses that the operator asked for, in the options of `init` or `join` and in the configuration.
#[derive(Debug, Clone)]
pub(in crate::agent) struct AddressConfig {
    listen: Option<AddrSpec>,
    advertise: Option<AddrSpec>,
    data_path: Option<AddrSpec>,
    port: u16,
}

impl AddressConfig {
    /// Merges the options of `init` or `join` with the configuration. An option overrides the address of the same kind.
    ///
    /// # Errors
    /// [`AddrError`] if an option is not an address.
    pub(in crate::agent) fn new(options: &NodeOptions, settings: &Settings) -> Result<Self, AddrError> {
        let Settings { listen_addr, advertise_addr, data_path_addr, port, .. } = settings;
        let option = |text: &Option<String>, configured: &Option<AddrSpec>| match text {
            Some(text) => text.parse().map(Some),
            None => Ok(configured.clone()),
        };
        Ok(Self {
            listen: option(&options.listen_addr, listen_addr)?,
            advertise: option(&options.advertise_addr, advertise_addr)?,
            data_path: option(&options.data_path_addr, data_path_addr)?,
            port: *port,
        })
    }

    /// Without a configuration file.
    #[cfg(test)]
    pub(in crate::agent) fn of_options(options: &NodeOptions) -> Self {
        let spec = |text: &Option<String>| text.as_ref().map(|text| text.parse().unwrap());
        Self {
            listen: spec(&options.listen_addr),
            advertise: spec(&options.advertise_addr),
            data_path: spec(&options.data_path_addr),
            port: 7946,
        }
    }

    /// [`Self::new`] for a stored membership. If no address is named, it keeps the one that the daemon chose at the join.
    ///
    /// # Errors
    /// [`AddrError`] if an option is not an address.
    pub(in crate::agent) fn of_member(stored: &StoredCluster, settings: &Settings) -> Result<Self, AddrError> {
        let mut config = Self::new(&stored.options.known(), settings)?;
        if let Some(chosen) = stored.chosen_addr.clone().filter(|_| !config.names_an_address()) {
            config.advertise = Some(AddrSpec::chosen(chosen));
        }
        Ok(config)
    }

    /// Whether the operator named the address that other nodes use.
    pub(in crate::agent) fn names_an_address(&self) -> bool {
        self.advertise.is_some() || self.listen.as_ref().is_some_and(|listen| !listen.is_unspecified())
    }

    /// Chooses the advertised address if none is named: the `local` address of a connection to the cluster, or this
    /// machine's only address. Returns the choice, to be stored for later starts.
    ///
    /// # Errors
    /// [`AddrError`], with the candidates if there are several.
    pub(in crate::agent) fn choose(&mut self, local: Option<IpAddr>) -> Result<Option<InterfaceAddr>, AddrError> {
        if self.names_an_address() {
            return Ok(None);
        }
        let chosen = choose(local, &interface_addrs())?;
        self.advertise = Some(AddrSpec::chosen(chosen.clone()));
        Ok(Some(chosen))
    }

    /// Resolves interfaces to their current addresses.
    ///
    /// # Errors
    /// [`AddrError`].
    pub(in crate::agent) fn resolve(&self) -> Result<Addresses, AddrError> {
        self.resolve_among(&interface_addrs())
    }

    /// Resolves the addresses of a member at its start. `last` are the addresses that its interfaces had before: they
    /// are used again while an interface has none, and the node waits for them.
    ///
    /// # Errors
    /// [`AddrError`].
    pub(in crate::agent) fn resolve_at_start(&self, last: &[InterfaceAddr]) -> Result<Addresses, AddrError> {
        self.resolve_at_start_among(interface_addrs(), last)
    }

    fn resolve_at_start_among(
        &self,
        mut system: Vec<InterfaceAddr>,
        last: &[InterfaceAddr],
    ) -> Result<Addresses, AddrError> {
        let at_start = |spec: &Option<AddrSpec>| spec.as_ref().map(|spec| spec.at_start(&system, last)).transpose();
        let fixed = Self {
            listen: at_start(&self.listen)?,
            advertise: at_start(&self.advertise)?,
            data_path: at_start(&self.data_path)?,
            port: self.port,
        };
        // This machine had the advertised address when it joined.
        let advertised = fixed.advertise.as_ref().and_then(|spec| ip_of(spec, &[]).ok());
        system.extend(advertised.map(|ip| InterfaceAddr { name: String::new(), ip }));
        fixed.resolve_among(&system)
    }

    /// Whether an interface of this machine must have the advertised address. Otherwise NAT may translate it.
    pub(in crate::agent) fn advertises_interface(&self) -> bool {
        self.advertise.as_ref().or(self.listen.as_ref()).is_some_and(AddrSpec::may_change)
    }

    fn resolve_among(&self, system: &[InterfaceAddr]) -> Result<Addresses, AddrError> {
        let Self { listen, advertise, data_path, port } = self;
        Addresses::resolve(listen.as_ref(), advertise.as_ref(), data_path.as_ref(), *port, system)
    }

    /// Whether an address depends on an interface, so that changes must be followed.
    pub(in crate::agent) fn may_change(&self) -> bool {
        [&self.listen, &self.advertise, &self.data_path].into_iter().flatten().any(AddrSpec::may_change)
    }

    /// The options of `join` whose address follows an interface, each with its value and its address in `now`.
    pub(in crate::agent) fn following(&self, now: &Addresses) -> Vec<(&'static str, &AddrSpec, IpAddr)> {
        let all = [
            ("--listen-addr", &self.listen, now.listen.ip()),
            ("--advertise-addr", &self.advertise, now.advertise.ip()),
            ("--data-path-addr", &self.data_path, now.data_path),
        ];
        let named = all.into_iter().filter_map(|(option, spec, ip)| Some((option, spec.as_ref()?, ip)));
        named.filter(|(_, spec, _)| spec.may_change()).collect()
    }

    /// The addresses to use in place of `now`; `None` if nothing has changed. Of several addresses of an interface, a `lost` one comes
    /// first, and then the one in use.
    ///
    /// # Errors
    /// [`AddrError`]. During a change an interface may have no address, or two new ones.
    fn moved(
        &self,
        now: &Addresses,
        system: &[InterfaceAddr],
        lost: &[InterfaceAddr],
    ) -> Result<Option<Addresses>, AddrError> {
        // The address family stays: nodes that use the IPv4 address may not have IPv6.
        let family_of = |ip: IpAddr| -> Vec<_> {
            system.iter().filter(|address| address.ip.is_ipv4() == ip.is_ipv4()).cloned().collect()
        };
        let preferred = |spec: &Option<AddrSpec>, in_use: IpAddr| {
            let wanted = lost.iter().map(|address| address.ip).chain([in_use]);
            spec.as_ref().map(|spec| spec.preferring(wanted, &family_of(in_use)))
        };

        // If its interface has no address at the moment, the old one stays.
        let data_path = preferred(&self.data_path, now.data_path)
            .map(|spec| ip_of(&spec, &family_of(now.data_path)).unwrap_or(now.data_path));
        let listen = preferred(&self.listen, now.listen.ip());
        let advertise = preferred(&self.advertise, now.advertise.ip());
        let found =
            Addresses::resolve(listen.as_ref(), advertise.as_ref(), None, self.port, &family_of(now.advertise.ip()))?;
        let data_path = data_path.unwrap_or(found.data_path);
        let found = Addresses { data_path, ..found.with_bound_port(now.listen.port()) };
        Ok((found != *now).then_some(found))
    }
}

/// The addresses of the configuration that have no effect, because `init` or `join` named others: what, and the remedy.
pub(in crate::agent) fn ignored_addresses(options: &NodeOptions, settings: &Settings) -> Vec<(String, String)> {
    let Settings { listen_addr, advertise_addr, data_path_addr, .. } = settings;
    ignored_among(options, [listen_addr, advertise_addr, data_path_addr], &interface_addrs())
}

fn ignored_among(
    options: &NodeOptions,
    configured: [&Option<AddrSpec>; 3],
    system: &[InterfaceAddr],
) -> Vec<(String, String)> {
    let keys = ["listen_addr", "advertise_addr", "data_path_addr"];
    let named = [&options.listen_addr, &options.advertise_addr, &options.data_path_addr];
    let ignored = keys.into_iter().zip(named).zip(configured).filter_map(|((key, named), configured)| {
        let (named, configured) = (named.as_ref()?, configured.as_ref()?);
        let spec: AddrSpec = named.parse().ok()?;
        let is_same = spec == *configured || ip_of(&spec, system).ok()? == ip_of(configured, system).ok()?;
        (!is_same).then(|| {
            let option = key.replace('_', "-");
            (
                format!("{key} {configured} of the configuration has no effect: 'gossipctl init' or 'join' was given --{option} {named}"),
                format!("run 'gossipctl join --{option} {configured} MEMBER' with the address of a member, or remove {key} from the configuration"),
            )
        })
    });
    ignored.collect()
}

/// Writes attachments again that have this node's former data-path address. The former address is stored, because it
/// may have changed while the daemon was not running.
///
/// # Errors
/// A text for the log; the next call tries again.
pub(in crate::agent) async fn move_attachments(trust: &Trust, core: &CoreHandle) -> Result<(), String> {
    let data_path = core.query(Node::data_path_addr).await.map_err(|e| e.to_string())?;
    let before = trust.stored().data_path;
    if before == Some(data_path) {
        return Ok(());
    }
    let own = |node: &Node| node.endpoints().attachments_of(node.identity().id).collect::<Vec<_>>();
    for (network, Attachment { name, mac, vtep, epoch: _ }) in core.query(own).await.map_err(|e| e.to_string())? {
        if before == Some(vtep) {
            tracing::info!(network = %name, before = %vtep, vtep = %data_path, "attachment moved to the new data-path address");
            let moved = Write::Attach { network, name, vtep: data_path, mac };
            core.write(moved).await.map_err(|e| e.to_string())?;
        }
    }
    if let Some(before) = before {
        move_host_endpoints(core, before, data_path).await?;
    }
    trust.note_data_path(data_path).await.map_err(|e| e.to_string())
}

/// Writes endpoints in the network `host` again that have this node's former data-path address.
async fn move_host_endpoints(core: &CoreHandle, before: IpAddr, data_path: IpAddr) -> Result<(), String> {
    let network = NetworkId::HOST;
    let moved = move |node: &Node| {
        let own = node.drafted().endpoints_of(node.identity().id).filter(|(name, _)| name.network == network);
        let own = own.filter_map(|(name, body)| Some((name.id, body.endpoint().ok()?)));
        let old = own.filter(|(_, endpoint)| endpoint.addresses.iter().any(|cidr| cidr.addr == before));
        let moved = old.map(|(id, mut endpoint)| {
            endpoint.addresses.retain(|cidr| cidr.addr != before && cidr.addr != data_path);
            endpoint.addresses.insert(0, Cidr::host(data_path));
            (id, Some(endpoint))
        });
        Write::Set { network, endpoints: moved.collect() }
    };
    core.write_with(Terms::Unchanged, moved).await.map_err(|e| e.to_string())?;
    Ok(())
}

/// A task that checks this machine's addresses.
pub(in crate::agent) struct AddressWatch {
    /// The configured addresses.
    pub config: AddressConfig,
    /// The current addresses.
    pub addresses: SharedAddresses,
    /// The protocol task.
    pub core: CoreHandle,
    /// Stores the addresses that the interfaces have.
    pub trust: Arc<Trust>,
    /// Receives a new listener for the TCP server.
    pub listeners: mpsc::Sender<TcpListener>,
}

impl AddressWatch {
    /// Runs until `stop` becomes true or its sender is dropped.
    pub(in crate::agent) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            _ = self.check_for_ever() => {}
        }
    }

    async fn check_for_ever(&self) -> Result<(), Stopped> {
        // An error is logged once, not at every check.
        let mut logged = String::new();
        let in_use = *lock(&self.addresses);
        let mut lost =
            LostAddresses::at_start(&self.trust.stored().interfaces, &in_use.ips(), &interface_addrs(), Instant::now());
        self.store(&in_use).await;
        loop {
            sleep(CHECK_INTERVAL).await;
            let now = *lock(&self.addresses);
            let system = interface_addrs();
            let error = match self.config.moved(&now, &system, &lost.addresses(Instant::now())) {
                Ok(None) => {
                    lost.stayed(&now.ips(), &system);
                    String::new()
                }
                Ok(Some(found)) => match self.move_to(now, found).await? {
                    Ok(()) => {
                        lost.moved(&now.ips(), &found.ips(), &system, Instant::now());
                        self.store(&found).await;
                        String::new()
                    }
                    Err(error) => error.to_string(),
                },
                Err(error) => error.to_string(),
            };
            if !error.is_empty() && error != logged {
                tracing::error!(
                    advertise = %now.advertise,
                    retry_in = ?CHECK_INTERVAL,
                    "this machine's address has changed, and this node cannot follow yet: {error}"
                );
            }
            logged = error;
        }
    }

    /// Stores the addresses in use, with their interfaces, for a start at which an interface has none yet.
    async fn store(&self, in_use: &Addresses) {
        let mut found = interface_addrs();
        found.retain(|address| in_use.ips().contains(&address.ip));
        if let Err(error) = self.trust.note_interfaces(found).await {
            tracing::warn!(%error, "the addresses of this machine's interfaces are not stored");
        }
    }

    async fn move_to(&self, now: Addresses, found: Addresses) -> Result<Result<(), BindError>, Stopped> {
        if found.listen != now.listen {
            let sockets = match Sockets::bind(found.listen) {
                Ok(sockets) => sockets,
                Err(error) => return Ok(Err(error)),
            };
            self.core.rebind(sockets.udp).await?;
            self.listeners.send(sockets.tcp).await.map_err(|_| Stopped)?;
        }
        if found.advertise != now.advertise {
            self.core.command(Command::ChangeAddress(found.advertise)).await?;
        }
        self.core.command(Command::DataPath(found.data_path)).await?;
        *lock(&self.addresses) = found;
        tracing::info!(listen = %found.listen, advertise = %found.advertise, data_path = %found.data_path, before = %now.advertise, "this node's address has changed");
        Ok(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(list: &[(&str, &str)]) -> Vec<InterfaceAddr> {
        list.iter().map(|(name, ip)| InterfaceAddr { name: (*name).to_owned(), ip: ip.parse().unwrap() }).collect()
    }

    fn config(listen: &str, advertise: &str) -> AddressConfig {
        let spec = |text: &str| (!text.is_empty()).then(|| text.parse().unwrap());
        AddressConfig { listen: spec(listen), advertise: spec(advertise), data_path: None, port: 7946 }
    }

    /// No address is named, and the daemon has chosen this address of `eth1`.
    fn chosen(ip: &str) -> AddressConfig {
        let [address] = system(&[("eth1", ip)]).try_into().unwrap();
        AddressConfig { advertise: Some(AddrSpec::chosen(address)), ..config("", "") }
    }

    #[test]
    fn changed_interface_address_is_followed_and_named_ip_is_not() {
        let before = system(&[("lo", "127.0.0.1"), ("eth1", "10.0.0.1")]);
        let after = system(&[("lo", "127.0.0.1"), ("eth0", "192.0.2.9"), ("eth1", "10.0.0.2")]);
        let cases = [
            // Configuration; new listen and advertised address.
            (chosen("10.0.0.1"), Some("10.0.0.2:7946 10.0.0.2:7946")),
            (
                AddressConfig { listen: Some("0.0.0.0".parse().unwrap()), ..chosen("10.0.0.1") },
                Some("0.0.0.0:7946 10.0.0.2:7946"),
            ),
            (config("eth1", ""), Some("10.0.0.2:7946 10.0.0.2:7946")),
            (config("eth1:7000", "eth1"), Some("10.0.0.2:7000 10.0.0.2:7000")),
            (config("", "eth1:7000"), Some("10.0.0.2:7000 10.0.0.2:7000")),
            (config("0.0.0.0", "eth1:7000"), Some("0.0.0.0:7946 10.0.0.2:7000")),
            (config("10.0.0.1", ""), None),
            (config("", "10.0.0.1"), None),
        ];
        for (config, expected) in cases {
            let now = config.resolve_among(&before).unwrap();
            let moved = config.may_change().then(|| config.moved(&now, &after, &[]).unwrap()).flatten();
            let shown = moved.map(|found| format!("{} {}", found.listen, found.advertise));
            assert_eq!(shown.as_deref(), expected, "{config:?}");
        }
    }

    #[test]
    fn configured_address_that_differs_from_that_of_the_join_is_reported() {
        let system = system(&[("eth1", "10.0.0.1"), ("eth2", "10.0.0.2")]);
        let ignored = |named: &str, configured: &str| {
            let options = NodeOptions { advertise_addr: Some(named.to_owned()), ..NodeOptions::default() };
            ignored_among(&options, [&None, &Some(configured.parse().unwrap()), &None], &system)
        };
        assert!(ignored("10.0.0.1", "eth1").is_empty() && ignored("eth1", "eth1").is_empty());
        let found = ignored("10.0.0.1", "eth2");
        let [(what, remedy)] = found.as_slice() else { panic!("{found:?}") };
        assert!(what.starts_with("advertise_addr eth2 ") && what.ends_with("--advertise-addr 10.0.0.1"), "{what}");
        assert!(remedy.contains("'gossipctl join --advertise-addr eth2 MEMBER'"), "{remedy}");
    }

    #[test]
    fn chosen_address_stays_while_its_interface_has_it() {
        let config = chosen("10.0.0.1");
        let advertised = |system: &[(&str, &str)]| {
            let found = config.resolve_among(&self::system(system));
            found.map(|found| found.advertise.ip().to_string()).map_err(|error| error.to_string())
        };
        // Other interfaces and a second address; a new address; a missing interface.
        let docker = ("docker0", "172.17.0.1");
        assert_eq!(
            advertised(&[docker, ("eth0", "192.0.2.9"), ("eth1", "10.0.0.7"), ("eth1", "10.0.0.1")]),
            Ok("10.0.0.1".to_owned())
        );
        assert_eq!(advertised(&[docker, ("eth1", "2001:db8::1"), ("eth1", "10.0.0.7")]), Ok("10.0.0.7".to_owned()));
        assert!(advertised(&[docker, ("eth0", "192.0.2.9")]).unwrap_err().contains("\"eth1\""));
    }

    #[test]
    fn start_without_addresses_uses_the_last_ones() {
        let last = system(&[("eth1", "10.0.0.5")]);
        let late = system(&[("lo", "127.0.0.1"), ("eth0", "192.0.2.9"), ("eth1", "2001:db8::1")]);
        let moved = system(&[("eth1", "10.0.0.6")]);
        let shared = system(&[("eth1", "10.0.0.4"), ("eth1", "10.0.0.5")]);
        let at = |config: &AddressConfig, system: &[InterfaceAddr], last: &[InterfaceAddr]| {
            let found = config.resolve_at_start_among(system.to_vec(), last);
            found.map(|found| format!("{} {}", found.listen, found.advertise)).map_err(|error| error.to_string())
        };
        for (config, has_memory) in [
            (config("eth1", ""), false),
            (config("", "eth1"), false),
            (config("0.0.0.0", "eth1"), false),
            (chosen("10.0.0.5"), true),
            (config("", "10.0.0.5"), true),
            (config("10.0.0.5", ""), true),
        ] {
            let listen =
                if config.listen.as_ref().is_some_and(AddrSpec::is_unspecified) { "0.0.0.0" } else { "10.0.0.5" };
            let expected = Ok(format!("{listen}:7946 10.0.0.5:7946"));
            assert_eq!(at(&config, &late, &last), expected, "{config:?}");
            assert_eq!(at(&config, &shared, &last), expected, "{config:?}");
            if has_memory {
                assert_eq!(at(&config, &[], &[]), expected, "{config:?}");
            } else {
                assert!(at(&config, &[], &[]).unwrap_err().contains("eth1"), "{config:?}");
            }
            let new = at(&config, &moved, &last).unwrap();
            assert_eq!(new.ends_with("10.0.0.6:7946"), config.may_change(), "{config:?}: {new}");
        }
    }

    #[test]
    fn data_path_follows_its_own_interface() {
        let before = system(&[("eth0", "192.0.2.9"), ("eth0", "2001:db8::9"), ("eth1", "10.0.0.1")]);
        let config = AddressConfig { data_path: Some("eth0".parse().unwrap()), ..config("10.0.0.1", "10.0.0.1") };
        let now = config.resolve_among(&before).unwrap();
        assert!(config.may_change());
        let data_path = |system: Vec<InterfaceAddr>| {
            config.moved(&now, &system, &[]).unwrap().map(|found| (found.advertise, found.data_path.to_string()))
        };
        assert_eq!(data_path(before), None);
        let moved = system(&[("eth0", "192.0.2.10"), ("eth0", "2001:db8::9"), ("eth1", "10.0.0.1")]);
        assert_eq!(data_path(moved), Some((([10, 0, 0, 1], 7946).into(), "192.0.2.10".to_owned())));
        assert_eq!(data_path(system(&[("eth0", "2001:db8::9"), ("eth1", "10.0.0.1")])), None, "the family stays");
        assert_eq!(data_path(system(&[("eth1", "10.0.0.1")])), None);
    }

    #[test]
    fn ambiguous_or_missing_address_changes_nothing() {
        let before = system(&[("eth1", "10.0.0.1")]);
        let (config, chosen) = (config("", "eth1"), chosen("10.0.0.1"));
        let now = config.resolve_among(&before).unwrap();
        assert_eq!(config.moved(&now, &before, &[]), Ok(None));
        // A second address of the same family.
        let second = system(&[("eth1", "10.0.0.1"), ("eth1", "10.0.0.2")]);
        assert_eq!(config.moved(&now, &second, &[]), Ok(None));
        assert_eq!(chosen.moved(&now, &second, &[]), Ok(None));
        // Two new addresses.
        assert!(config.moved(&now, &system(&[("eth1", "10.0.0.2"), ("eth1", "10.0.0.3")]), &[]).is_err());
        // Another interface, while its own has no address.
        for unclear in [&[("tun0", "10.8.0.1")][..], &[]] {
            assert!(config.moved(&now, &system(unclear), &[]).is_err(), "{unclear:?}");
            assert!(chosen.moved(&now, &system(unclear), &[]).is_err(), "{unclear:?}");
        }
        // A new address of the other family.
        assert_eq!(config.moved(&now, &system(&[("eth1", "10.0.0.1"), ("eth1", "2001:db8::1")]), &[]), Ok(None));
    }

    /// Each step has the last bytes of the addresses of `eth1`, 10 s after the step before. `later` is a day, and `4m` four minutes. Returns the address in
    /// use after each step.
    fn followed(config: &AddressConfig, steps: &str) -> String {
        let first = system(&[("eth1", "10.0.0.1")]);
        let mut now = config.resolve_among(&first).unwrap();
        let mut time = Instant::now();
        let mut lost = LostAddresses::at_start(&first, &now.ips(), &first, time);
        let mut used = Vec::new();
        for step in steps.split(", ") {
            let pause = [("later", 86_400), ("4m", 240)].into_iter().find(|(name, _)| *name == step);
            time += Duration::from_secs(pause.map_or(10, |(_, seconds)| seconds));
            if pause.is_some() {
                continue;
            }
            let address =
                |byte: &str| Some(InterfaceAddr { name: "eth1".into(), ip: format!("10.0.0.{byte}").parse().ok()? });
            let present: Vec<_> = step.split(' ').filter_map(address).collect();
            match config.moved(&now, &present, &lost.addresses(time)) {
                Ok(Some(found)) => {
                    lost.moved(&now.ips(), &found.ips(), &present, time);
                    now = found;
                }
                Ok(None) => lost.stayed(&now.ips(), &present),
                Err(_) => {}
            }
            assert_eq!(now.data_path, now.advertise.ip(), "{steps}");
            used.push(now.advertise.ip().to_string().replace("10.0.0.", ""));
        }
        used.join(" ")
    }

    #[test]
    fn node_returns_to_its_own_address_and_not_to_a_floating_address() {
        let with_data_path = AddressConfig { data_path: Some("eth1".parse().unwrap()), ..config("", "eth1") };
        for config in [config("", "eth1"), config("eth1", ""), chosen("10.0.0.1"), with_data_path] {
            // 100 floats.
            for (steps, expected) in [
                ("1 100, 100, 100 1, 1 100, 1, 1 100", "1 100 1 1 1 1"),
                ("none, 100, 4m, 100 1", "1 100 1"),
                ("1 100, 100, 1, 1 100", "1 100 1 1"),
                // The lease comes back with another address.
                ("1 100, 100, 100 2, 2, 2 100", "1 100 100 2 2"),
                // The machine is renumbered first, at once or with an overlap.
                ("2, 2 100, 100, 100 2", "2 2 100 2"),
                // Its former address floats now.
                ("1 2, 2, 4m, 4m, 2 1, 2, 1 2", "1 2 2 2 2"),
                ("2, 4m, 4m, 1 2", "2 2"),
                ("1 2, 2, later, 2 100, 100, 100 2", "1 2 2 100 2"),
            ] {
                assert_eq!(followed(&config, steps), expected, "{steps} with {config:?}");
            }
        }
    }

    #[test]
    fn start_at_another_address_opens_the_way_back_and_a_restart_at_the_same_address_does_not() {
        let (own, floating) = (("eth1", "10.0.0.1"), ("eth1", "10.0.0.100"));
        let (in_use, start) = ([floating.1.parse().unwrap()], Instant::now());
        let lost = |stored: &[_], later_s| {
            let lost = LostAddresses::at_start(&system(stored), &in_use, &system(&[floating]), start);
            lost.addresses(start + Duration::from_secs(later_s))
        };
        assert_eq!(lost(&[own], 299), system(&[own]));
        assert_eq!(lost(&[own], 300), []);
        assert_eq!(lost(&[floating], 0), []);
        assert_eq!(lost(&[floating, own], 0), [], "as 0.8.0 stores a move");
    }

    #[test]
    fn port_chosen_by_the_system_stays() {
        let before = system(&[("eth1", "10.0.0.1")]);
        let config = AddressConfig { port: 0, ..config("eth1", "") };
        let now = config.resolve_among(&before).unwrap().with_bound_port(4_711);
        let moved = config.moved(&now, &system(&[("eth1", "10.0.0.2")]), &[]).unwrap().unwrap();
        assert_eq!((moved.listen, moved.advertise), (([10, 0, 0, 2], 4_711).into(), ([10, 0, 0, 2], 4_711).into()));
    }
}
