//! Faults that wait for a moment of their hosts. The world notices the moment, and stops until `run` has begun the fault.

use gossipd::wire::rpc::Request;

use super::World;
use super::host::HostId;
use super::rare_states::Rare;
use crate::scenario::hunt::parts::{Aim, Moment};

/// Faults by their index in the plan.
#[derive(Debug, Default)]
pub(super) struct Aims {
    waiting: Vec<(usize, Vec<HostId>, Aim)>,
    due: Vec<usize>,
}

impl Aims {
    pub(super) const fn is_any_due(&self) -> bool {
        !self.due.is_empty()
    }
}

impl World {
    /// A fault waits for a moment of one of `hosts`.
    pub(crate) fn aim(&mut self, fault: usize, hosts: Vec<HostId>, aim: Aim) {
        self.aims.waiting.push((fault, hosts, aim));
    }

    /// A fault waits no longer. Returns whether its moment has not come.
    pub(crate) fn drop_aim(&mut self, fault: usize) -> bool {
        self.aims.waiting.extract_if(.., |(waiting, ..)| *waiting == fault).count() > 0
    }

    /// The faults whose moment has come since the last call.
    pub(crate) fn take_due_faults(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.aims.due)
    }

    /// The node on `host` has this moment.
    pub(super) fn note_moment(&mut self, host: HostId, moment: Moment) {
        let Aims { waiting, due } = &mut self.aims;
        let hit = waiting.extract_if(.., |(_, hosts, aim)| {
            let is_such = aim.moment == moment && hosts.contains(&host);
            let is_due = is_such && aim.skipped == 0;
            aim.skipped = aim.skipped.saturating_sub(is_such.into());
            is_due
        });
        let before = due.len();
        due.extend(hit.map(|(fault, ..)| fault));
        match moment {
            _ if due.len() == before => {}
            Moment::Asking | Moment::Answering => self.reach(Rare::FaultDuringSync),
            Moment::Storing => self.reach(Rare::FaultBeforeStoring),
            Moment::Stored => self.reach(Rare::FaultBeforeSending),
            Moment::Started | Moment::Joined => self.reach(Rare::FaultAfterStart),
            Moment::Suspected | Moment::Suspecting | Moment::Returning => self.reach(Rare::FaultDuringDetection),
        }
    }

    /// The node on `host` sends or answers this request.
    pub(super) fn note_request(&mut self, host: HostId, moment: Moment, request: &[u8]) {
        if !self.aims.waiting.is_empty() && !matches!(Request::from_bytes(request), Ok(Request::Alive { .. })) {
            self.note_moment(host, moment);
        }
    }
}
