//! The services of each host: programs beside the daemon, which register an endpoint and may end. They outlive the daemon, but not the machine.
//!
//! They use the driver as the API and the health checks of a real daemon do. `oracle::answers` compares the answers of nodes with what runs here.

use std::time::Duration;

use gossipd::driver::Terms;
use gossipd::driver::turn::MARK_GRACE;
use gossipd::node::Write;
use gossipd::record::network::{Cidr, Endpoint, EndpointId, EndpointName, Service};
use gossipd_core::health::{Event, Health, Rhythm, Source};
use gossipd_core::reserved::{CHECK_LABEL, WATCH_LABEL, WATCH_PORT};

use super::World;
use super::host::{HostId, Input};
use super::node_under_test::Writer;
use super::probes::{Probe, SILENT};
use super::service_state::{LEASE, Registration};
use crate::scenario::service_workload::{NETWORKS, ServiceKind, ServicesPlan, TURN_US, network_of};
use crate::scenario::write_workload::{endpoint_id, network_id};

/// Services start so long after the boot of their machine.
const BOOT_US: u64 = 2_000_000;
/// Failed checks in a row that make an endpoint unhealthy.
pub(super) const FALL: u32 = 2;
/// A check runs in each turn.
const RHYTHM: Rhythm = Rhythm { interval: Some(Duration::from_micros(TURN_US)), fall: FALL, rise: 1 };
/// The grace time of a lease.
pub(super) const GRACE_US: u64 = 3_000_000;

const CHECKED: Registration = Registration::Service(ServiceKind::Checked);

/// Above the ids of write loads.
pub(super) fn id_of(kind: ServiceKind) -> EndpointId {
    endpoint_id(u32::MAX - kind as u32)
}

impl World {
    /// The name of the endpoint of a service.
    pub(super) fn endpoint_of(&self, host: HostId, kind: ServiceKind) -> EndpointName {
        EndpointName { network: network_id(network_of(host.index())), owner: self.node_id(host), id: id_of(kind) }
    }

    /// One turn of all services. Then the answers of all nodes are judged.
    pub(crate) fn run_services(&mut self, plan: &ServicesPlan) {
        for host in self.hosts() {
            self.follow_plan(host, plan);
            if self.is_running(host) && !self.host(host).is_paused() {
                self.close_lease(host);
                self.register(host, plan);
                self.run_check(host);
            }
        }
        for host in self.hosts() {
            self.judge_answers(host);
        }
    }

    fn follow_plan(&mut self, host: HostId, plan: &ServicesPlan) {
        let now_us = self.now_us();
        if !self.host(host).is_up() {
            return;
        }
        let is_booted = now_us >= *self.host_mut(host).services.booted_us.get_or_insert(now_us + BOOT_US);
        for kind in ServiceKind::ALL {
            let is_running = is_booted && plan.runs(host.index(), kind, now_us);
            if self.host_mut(host).services.set_running(kind, is_running, now_us) {
                self.log(host, || {
                    format!("has a service {kind:?} that {}", if is_running { "starts" } else { "ends" })
                });
            }
        }
    }

    /// Asks for the next registration that is missing.
    fn register(&mut self, host: HostId, plan: &ServicesPlan) {
        let check = plan.check(host.index(), self.now_us());
        let services = &self.host(host).services;
        let [all, _] = NETWORKS;
        let networks = [all, network_of(host.index())].map(Registration::Network);
        let mut wanted = networks.into_iter().chain(ServiceKind::ALL.map(Registration::Service));
        let missing = wanted.find(|registration| match *registration {
            LEASE => services.life(ServiceKind::Leased).is_running && services.session.lease.is_none(),
            // The port of a server that has never listened is not watched.
            CHECKED if check.is_none() && !services.life(ServiceKind::Checked).is_running => false,
            CHECKED => services.confirmed_us(CHECKED).is_none() || services.check != check,
            other => services.confirmed_us(other).is_none(),
        });
        let Some(registration) = missing.filter(|_| services.session.asked.is_none()) else { return };

        let write = match registration {
            Registration::Network(number) => {
                let (network, name) = (network_id(number), format!("net{number}"));
                Write::Attach { network, name, vtep: self.addr(host).ip(), mac: None }
            }
            Registration::Service(kind) => {
                let mut new = endpoint(host, kind);
                if kind == ServiceKind::Checked {
                    self.give_check(host, &mut new, check);
                }
                let endpoints = vec![(id_of(kind), Some(new))];
                Write::Set { network: network_id(network_of(host.index())), endpoints }
            }
        };
        self.host_mut(host).services.session.asked = Some(registration);
        self.arrive(host, Input::Write { writer: Writer::Service(registration), write });
    }

    /// Gives the endpoint of the checked service this check, and the health that the daemon gives such a write.
    fn give_check(&mut self, host: HostId, new: &mut Endpoint, check: Option<usize>) {
        let (label, value) = match check {
            Some(number) => (CHECK_LABEL, format!("tcp://127.0.0.1:{}", 80 + number)),
            None => (WATCH_LABEL, WATCH_PORT.to_owned()),
        };
        new.labels.insert(label.to_owned(), value);

        let name = self.endpoint_of(host, ServiceKind::Checked);
        let is_registered = self.host(host).services.confirmed_us(CHECKED).is_some();
        let old = self.node(host).and_then(|node| node.drafted().endpoint(name)).filter(|_| is_registered);
        let event = Event::of_write(old.as_ref(), new);
        Health::of(old.as_ref().unwrap_or(new)).after(Source::of(&new.labels), [event]).store_in(new);
        let services = &mut self.host_mut(host).services;
        services.check = check;
        services.has_watched |= check.is_none();
    }

    /// The terms of a write that the daemon on `host` takes now.
    pub(super) fn terms_of(&mut self, host: HostId, writer: Writer) -> Terms {
        let now_us = self.now_us();
        let target = self.host_mut(host);
        if let (Writer::Deploy { is_mark: true }, Some(driver)) = (writer, target.driver_mut()) {
            return Terms::Leased(driver.new_lease(), MARK_GRACE);
        }
        let (Writer::Service(LEASE), Some(driver)) = (writer, target.driver_mut()) else { return Terms::Plain };
        let lease = driver.new_lease();
        target.services.session.lease = Some(lease);
        // The service has come back too late for the lease that it had before the restart of the daemon.
        if now_us >= target.started_us() + GRACE_US {
            target.services.confirmed_us.remove(&LEASE);
        }
        Terms::Leased(lease, Duration::from_micros(GRACE_US))
    }

    /// The daemon notices that a service has ended. As the API does, it lets a write that waits end first.
    fn close_lease(&mut self, host: HostId) {
        let services = &mut self.host_mut(host).services;
        let is_closed = !services.life(ServiceKind::Leased).is_running && services.session.asked != Some(LEASE);
        if let Some(lease) = services.session.lease.take_if(|_| is_closed) {
            let grace = Duration::from_micros(GRACE_US);
            self.host_mut(host).services.leased_until_us = Some(self.now_us());
            self.with_node(host, |node, now| node.driver_mut().map(|driver| driver.release(now, lease, grace)));
        }
    }

    /// The daemon on `host` has answered a registration.
    pub(super) fn registration_ended(&mut self, host: HostId, registration: Registration, is_confirmed: bool) {
        let now_us = self.now_us();
        let services = &mut self.host_mut(host).services;
        services.session.asked = None;
        if is_confirmed {
            services.confirmed_us.entry(registration).or_insert(now_us);
        } else if registration == LEASE {
            services.session.lease = None;
        }
    }

    /// The probe runs in each turn, whenever it is due.
    fn run_check(&mut self, host: HostId) {
        let (name, now_us) = (self.endpoint_of(host, ServiceKind::Checked), self.now_us());
        let Some(endpoint) = self.node(host).and_then(|node| node.endpoints().endpoint(name)) else { return };
        let services = &mut self.host_mut(host).services;
        if services.confirmed_us(CHECKED).is_none() {
            return;
        }

        let url = endpoint.labels.get(CHECK_LABEL).cloned();
        let mut probe = match services.session.probe.take() {
            Some((known, probe)) if known == url => probe,
            Some(_) => Probe::new(&endpoint, RHYTHM, Event::Changed, now_us),
            None => Probe::new(&endpoint, RHYTHM, Event::Restarted, now_us),
        };
        let runs = services.life(ServiceKind::Checked).is_running;
        let verdict = probe.look(Health::of(&endpoint), runs, now_us).cloned();
        services.session.probe = Some((url, probe));
        if let Some(health) = verdict {
            self.write_health(host, name, health);
        }
    }

    pub(super) fn write_health(&mut self, host: HostId, name: EndpointName, Health { failure, .. }: Health) {
        let write = Write::SetHealth { network: name.network, id: name.id, failure };
        self.arrive(host, Input::Write { writer: Writer::Check, write });
    }

    /// The first writes of a daemon after a boot. No server listens yet.
    pub(super) fn look_at_ports_after_boot(&mut self, host: HostId) {
        let Some(node) = self.node(host).filter(|_| self.host(host).has_booted()) else { return };
        let mut changed = Vec::new();
        for (name, body) in node.endpoints().endpoints_of(node.identity().id) {
            let Some(endpoint) = body.endpoint().ok().filter(|it| Source::of(&it.labels) == Source::Port) else {
                continue;
            };
            let health = Health::of(&endpoint).after(Source::Port, [Event::Booted, Event::Looked(Some(SILENT))]);
            if health.state != endpoint.state {
                changed.push((name, health));
            }
        }
        for (name, health) in changed {
            self.write_health(host, name, health);
        }
    }
}

/// The only endpoint of a service, without its check.
fn endpoint(host: HostId, kind: ServiceKind) -> Endpoint {
    let [_, _, high, low] = u32::try_from(host.index()).unwrap_or_default().to_be_bytes();
    let name = format!("{kind:?}-{host}");
    Endpoint {
        service: Some(Service { id: name.clone(), name, vip_v4: None, vip_v6: None }),
        addresses: vec![Cidr { addr: [172, 16 + kind as u8, high, low].into(), prefix: 12 }],
        ..Endpoint::default()
    }
}
