//! Deploys of a service that all hosts share. Each drives a [`Turn`] as the daemon does, and `promises::turns` judges them.

use gossipd::driver::turn::{Leaving, Step, Turn};
use gossipd::node::{Event, Write};
use gossipd::record::network::{Cidr, Endpoint, EndpointId, EndpointName, EndpointState, NetworkId, Service};
use gossipd::wire::endpoint_delta::{Scope, VersionRef};

use super::World;
use super::deploy_state::{Deploy, Deploys, Phase};
use super::host::{HostId, Input};
use super::node_under_test::Writer;
use super::promises::deadlines::DEPLOY_US;
use super::rare_states::Rare;
use crate::scenario::write_workload::endpoint_id;

/// The name of the service. Nothing checks its health.
pub(super) const DEPLOYED: &str = "deployed";
/// Time between two steps.
const STEP_US: u64 = 20_000;
/// The time for which a server is out of use.
const WORK_US: u64 = 400_000;
/// The slot of the service's endpoint, below those of the other services. The slots of marks are below it.
const SLOT: u32 = u32::MAX - 16;
/// Each process has another mark than the one before it, whose lease may not have ended.
const MARKS: u32 = 4;

/// The ids that marks can have.
pub(super) fn mark_ids() -> impl Iterator<Item = EndpointId> {
    (1..=MARKS).map(|number| endpoint_id(SLOT - number))
}

fn set(host: HostId, state: EndpointState) -> Write {
    let name = DEPLOYED.to_owned();
    let [_, _, high, low] = u32::try_from(host.index()).unwrap_or_default().to_be_bytes();
    let endpoint = Endpoint {
        service: Some(Service { id: name.clone(), name, vip_v4: None, vip_v6: None }),
        addresses: vec![Cidr::host([172, 30, high, low].into())],
        state,
        ..Endpoint::default()
    };
    Write::Set { network: NetworkId::HOST, endpoints: vec![(endpoint_id(SLOT), Some(endpoint))] }
}

impl World {
    fn deploys(&mut self, host: HostId) -> &mut Deploys {
        &mut self.host_mut(host).services.session.deploys
    }

    /// The endpoint of the service on `host`.
    pub(super) fn deployed_name(&self, host: HostId) -> EndpointName {
        EndpointName { network: NetworkId::HOST, owner: self.node_id(host), id: endpoint_id(SLOT) }
    }

    /// The state of that endpoint after all writes so far.
    pub(super) fn deployed_state(&self, host: HostId) -> Option<EndpointState> {
        Some(self.node(host)?.drafted().endpoint(self.deployed_name(host))?.state)
    }

    pub(super) fn note_served(&mut self, host: HostId, event: &Event) {
        if !self.host(host).services.is_deployed {
            return;
        }
        let now_ms = self.host(host).now(self.now_us()).unix_ms;
        let mut served = std::mem::take(&mut self.deploys(host).served);
        if let Some(node) = self.node(host) {
            served.follow(node, event, now_ms);
        }
        self.deploys(host).served = served;
    }

    /// Registers the service where it is missing, and enables it where no deploy runs.
    pub(crate) fn keep_deployed(&mut self) {
        for host in self.hosts() {
            let services = &self.host(host).services;
            let is_idle = services.session.deploys.running.is_none() && !services.session.deploys.is_writing;
            let Some(node) = self.node(host).filter(|_| services.is_deployed && is_idle) else { continue };
            if !node.drafted().is_attached(NetworkId::HOST, self.node_id(host)) {
                let (name, vtep) = ("host".to_owned(), self.addr(host).ip());
                self.write_for_deploy(host, Write::Attach { network: NetworkId::HOST, name, vtep, mac: None }, false);
            } else if self.deployed_state(host) != Some(EndpointState::Enabled) {
                self.write_for_deploy(host, set(host, EndpointState::Enabled), false);
            }
        }
    }

    fn write_for_deploy(&mut self, host: HostId, write: Write, is_mark: bool) {
        self.end_rest();
        self.deploys(host).is_writing = true;
        self.arrive(host, Input::Write { writer: Writer::Deploy { is_mark }, write });
    }

    pub(super) fn deploy_written(&mut self, host: HostId, is_stored: bool) {
        let deploys = self.deploys(host);
        deploys.is_writing = false;
        deploys.has_failed |= !is_stored;
    }

    pub(super) fn begin_deploy(&mut self, host: HostId) {
        let since_us = self.now_us();
        let mark = mark_ids().nth(usize::try_from(self.host(host).process() % u64::from(MARKS)).unwrap_or_default());
        let Some(mark) = mark.filter(|_| self.deploys(host).running.is_none()) else { return };
        let turn = Turn::new(Leaving::Endpoints([(NetworkId::HOST, endpoint_id(SLOT))].into()), mark);
        let deploys = self.deploys(host);
        deploys.running = Some(Deploy { turn, phase: Phase::Turn, since_us });
        deploys.has_failed = false;
        self.deploy_step(host);
    }

    pub(super) fn deploy_step(&mut self, host: HostId) {
        let process = self.host(host).process();
        if self.deploys(host).is_writing {
            return self.schedule_input(host, STEP_US, Input::Deploy);
        }
        let Some(mut deploy) = self.deploys(host).running.take() else { return };

        let is_overdue = self.now_us() >= deploy.since_us + self.hosts.count() as u64 * DEPLOY_US;
        let goes_on = if is_overdue || self.deploys(host).has_failed {
            self.give_up(host, &mut deploy, is_overdue);
            false
        } else {
            self.advance(host, &mut deploy)
        };
        // Each input may end the process.
        if goes_on && self.is_running(host) && self.host(host).process() == process {
            self.deploys(host).running = Some(deploy);
            self.schedule_input(host, STEP_US, Input::Deploy);
        }
    }

    /// Returns whether the deploy goes on.
    fn advance(&mut self, host: HostId, deploy: &mut Deploy) -> bool {
        match deploy.phase {
            Phase::Turn => return self.take_turn(host, deploy),
            Phase::Disabled => {
                let (scope, owner) = (Scope::Network(NetworkId::HOST), self.node_id(host));
                let nonce = self.with_node(host, |node, now| {
                    let node = node.gossipd_mut()?;
                    let version = node.endpoints().version(scope, owner);
                    node.handle_await_endpoint_acks(now, VersionRef { scope, owner, version })
                });
                deploy.phase = nonce.flatten().map_or(Phase::Disabled, Phase::Confirming);
            }
            Phase::Confirming(nonce) if self.node(host).is_some_and(|node| node.has_all_possible_acks(nonce)) => {
                self.end_questions(host, deploy);
                self.write_for_deploy(host, deploy.turn.unmark(), false);
                deploy.phase = Phase::Working(self.now_us() + WORK_US);
            }
            Phase::Confirming(_) => {}
            Phase::Working(until_us) => return self.now_us() < until_us,
        }
        true
    }

    fn take_turn(&mut self, host: HostId, deploy: &mut Deploy) -> bool {
        let served = std::mem::take(&mut self.deploys(host).served);
        let now = self.host(host).now(self.now_us());
        let node = self.host_mut(host).node_mut().and_then(|node| node.gossipd_mut());
        let step = node.map(|node| deploy.turn.poll(node, &served, now));
        // Before the actions of the node, whose events go there.
        self.deploys(host).served = served;
        self.with_node(host, |_, _| ());
        match step.filter(|_| self.is_running(host)) {
            Some(Step::Wait(_)) => {}
            Some(Step::Mark(write)) => self.write_for_deploy(host, write, true),
            Some(Step::Unmark(write)) => {
                self.reach(Rare::TurnYielded);
                self.write_for_deploy(host, write, false);
            }
            Some(Step::Go(_)) => {
                self.log(host, || "has its turn".to_owned());
                self.judge_turn(host);
                self.write_for_deploy(host, set(host, EndpointState::Disabled), false);
                deploy.phase = Phase::Disabled;
            }
            Some(Step::Refuse(_)) | None => {
                self.give_up(host, deploy, true);
                return false;
            }
        }
        true
    }

    fn give_up(&mut self, host: HostId, deploy: &mut Deploy, is_judged: bool) {
        if is_judged {
            self.judge_given_up_deploy(host, deploy.since_us);
        }
        self.end_questions(host, deploy);
        if self.is_running(host) {
            self.write_for_deploy(host, deploy.turn.unmark(), false);
        }
    }

    fn end_questions(&mut self, host: HostId, deploy: &mut Deploy) {
        self.with_node(host, |node, _| {
            let node = node.gossipd_mut()?;
            if let Phase::Confirming(nonce) = deploy.phase {
                node.stop_awaiting_acks(nonce);
            }
            deploy.turn.stop_asking(node);
            Some(())
        });
    }
}
