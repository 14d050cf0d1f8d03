//! The rule about answers: what a node says about a service agrees with what runs. `world::oracle::answers` decides when it has to.

use gossipd_core::traffic::Answer;

use super::{Checks, Rule};
use crate::scenario::service_workload::ServiceKind;
use crate::world::host::HostId;

impl Checks {
    /// Two calm nodes. `wrong`: the answer about a service, if it has been wrong for too long.
    pub(crate) fn answered(&mut self, host: HostId, (owner, kind): (HostId, ServiceKind), wrong: Option<Answer<()>>) {
        self.check(Rule::Answers, wrong.is_none(), || {
            let what = match wrong {
                Some(Answer::Found(())) => "still gives the ended",
                Some(Answer::Denied) => "still denies the running",
                Some(Answer::NotKnownYet) | None => "still does not know the running",
            };
            format!("{host} {what} service {kind:?} of {owner}")
        });
    }

    /// A joined node in a calm cluster, and a service that runs.
    pub(crate) fn joined_has(&mut self, host: HostId, (owner, kind): (HostId, ServiceKind), is_listed: bool) {
        self.check(Rule::Answers, is_listed, || {
            format!("{host} is joined without the running service {kind:?} of {owner}")
        });
    }

    /// A node that reaches no other, and a service that has ended.
    pub(crate) fn mute_trusts(&mut self, host: HostId, (owner, kind): (HostId, ServiceKind), is_trusted: bool) {
        self.check(Rule::Answers, !is_trusted, || {
            format!("{host} reaches no node, and trusts a view with the ended service {kind:?} of {owner}")
        });
    }
}
