//! The finding `members-suspect`: members that stay suspect, because too few other members confirm their failure. Pure.

use gossipd_core::node::Member;
use gossipd_core::record::{NodeId, Status};

use super::named::Named;
use super::refusals::list;

/// The suspects that do not go down.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Unconfirmed {
    pub suspects: Vec<Named>,
    /// Ready members that answer this node over TCP only. Requests to probers and their reports are datagrams.
    pub without_udp: Vec<Named>,
}

impl Unconfirmed {
    pub(super) fn among(others: &[&Member], suspects: &[NodeId]) -> Self {
        let named = |is_meant: &dyn Fn(&Member) -> bool| {
            others.iter().filter(|member| is_meant(member)).map(|member| Named::of(member)).collect()
        };
        Self {
            suspects: named(&|member| suspects.contains(&member.swim.identity.id)),
            without_udp: named(&|member| member.status == Status::Ready && member.tcp_only),
        }
    }

    /// What is wrong, and the remedy; `None` if there is no such suspect. `is_copy`: this machine has the copy of a disk, and is muted.
    pub(super) fn report(&self, is_copy: bool) -> Option<(String, String)> {
        if self.suspects.is_empty() {
            return None;
        }

        let (cause, remedy) = if is_copy {
            (
                "this machine has the copy of another machine's disk, and asks no member".to_owned(),
                "do what 'identity-conflict' says",
            )
        } else if self.without_udp.is_empty() {
            (
                "too few other members confirm the failure".to_owned(),
                "run 'gossipctl status' on the other members, and end udp-blocked, slow or identity-conflict there",
            )
        } else {
            (
                format!(
                    "no report comes over UDP from {}, which this node reaches over TCP only",
                    list(&self.without_udp)
                ),
                "let in 7946/udp on all machines; a member that reports identity-conflict as the copy of a disk sends no reports either",
            )
        };
        let what = format!(
            "silent, and suspect instead of down: {}; {cause}; traffic avoids a suspect, but its tasks move only when it is down",
            list(&self.suspects)
        );
        Some((what, format!("{remedy}; if a node is gone for good, run 'gossipctl node rm --force NODE' on a manager")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_names_the_suspect_and_why_no_member_confirms() {
        let what = |without_udp: &[&str], is_copy| {
            let without_udp = without_udp.iter().map(|name| (*name).into()).collect();
            Unconfirmed { suspects: vec!["w3".into()], without_udp }.report(is_copy).unwrap().0
        };
        for (text, cause) in [
            (what(&[], false), "too few other members"),
            (what(&["w2"], false), "over UDP from w2"),
            (what(&["w2"], true), "copy of another machine's disk"),
        ] {
            assert!(text.contains(cause) && text.contains(": w3;") && text.contains("only when it is down"), "{text}");
        }
    }
}
