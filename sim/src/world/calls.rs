//! Calls of daemons beside spec changes and writes of endpoints, as the commands that a daemon gives to its node.

use std::net::Ipv4Addr;

use gossipd::node::Command;
use gossipd::record::Status;

use super::World;
use super::host::{HostId, Input};
use crate::scenario::hunt::parts::CallKind;

impl World {
    /// Gives a command to the node on `host`.
    pub(super) fn command(&mut self, host: HostId, command: Command) {
        self.note_input("Command", &command);
        self.with_node(host, |node, now| node.handle_command(now, command));
    }

    /// A program or an operator calls the daemon on `host`. A process that is stopped or busy handles the call later.
    pub(crate) fn call(&mut self, host: HostId, call: CallKind) {
        if self.node(host).is_some() {
            self.arrive(host, Input::Call(call));
        }
    }

    pub(super) fn handle_call(&mut self, host: HostId, call: CallKind) {
        self.log(host, || format!("is called: {}", call.word()));
        self.end_rest();
        // Each call has another value.
        let number = self.now_us();
        let [.., high, low] = (number / 1_000).to_be_bytes();
        match call {
            CallKind::Metadata { bytes } => {
                self.change_meta(host, Command::Metadata([("key".to_owned(), format!("{number:0bytes$}"))].into()));
            }
            CallKind::LeaderTerm => self.change_meta(host, Command::LeaderTerm(Some(number))),
            CallKind::ServicesAgent => self.change_meta(host, Command::ServicesAgent(Some(low.into()))),
            CallKind::DataPath => self.change_meta(host, Command::DataPath(Ipv4Addr::new(192, 168, high, low).into())),
            CallKind::Shutdown => self.announce_shutdown(host),
            CallKind::Applied => self.report_applied(host, self.node(host).map(gossipd::node::Node::revision)),
            CallKind::AppliedNoLonger => self.report_applied(host, None),
            CallKind::Doctor => self.run_doctor(host),
            CallKind::JoinAgain => self.join_again(host),
            CallKind::RenewCertificate => self.renew_key(host),
            CallKind::RotateCa => self.rotate_ca(host),
            CallKind::AdmitNext => self.admit_next_through(host),
            CallKind::Backup => self.back_up(host),
            CallKind::Register => self.host_mut(host).services.is_deployed = true,
            CallKind::Deploy => self.begin_deploy(host),
        }
    }

    fn change_meta(&mut self, host: HostId, command: Command) {
        self.command(host, command.clone());
        self.judge_own_meta(host, &command);
    }

    /// The manager that admits the node has the same CAs, so no entry of the node has lost its proof.
    fn join_again(&mut self, host: HostId) {
        let Some(node) = self.node(host) else { return };
        let anchors = gossipd::wire::certificate::Anchors::new(&node.authorities().trusted);
        let is_proven = node.unproven_specs().is_empty();
        let contacts: Vec<_> = self.running().map(|other| self.addr(other)).collect();
        // A node does not look for members at the address of a member that has left.
        let left = self.oracle.view(host).iter().filter(|(_, row)| row.status == Status::Left);
        let left: Vec<_> = left.map(|(_, row)| row.identity.addr).collect();
        self.note_addresses(host, contacts.iter().copied().filter(|addr| !left.contains(addr)));
        self.command(host, Command::AddContacts(contacts));
        if let Some(anchors) = anchors.ok().filter(|_| is_proven) {
            self.command(host, Command::TrustAnchors(anchors));
            // The node forgets deletions, which is right only beside a restored manager.
            if self.oracle.specs.all().iter().all(|accepted| !accepted.spec().is_deletion()) {
                self.command(host, Command::FollowRestoredManager(Vec::new()));
            }
        }
    }
}
