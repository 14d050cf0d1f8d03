//! Services whose tasks do not start on this node. They are a finding of `gossipctl status`, until one starts.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::logins::is_refusal;
use crate::model::problem::{Kind, Problem, printable};

/// Longest reason in a report, in characters.
const REASON_CHARS_MAX: usize = 200;

#[derive(Debug, Default)]
pub(crate) struct StartFailures {
    /// The last reason, by the name of the service, with its version.
    reasons: BTreeMap<String, (u64, String)>,
    /// The services whose last reason is that no manager could send a secret.
    deferred: BTreeSet<String>,
}

impl StartFailures {
    pub(crate) fn failed(&mut self, service: &str, version: u64, reason: String) {
        self.reasons.insert(service.to_owned(), (version, reason));
        self.deferred.remove(service);
    }

    pub(crate) fn deferred(&mut self, service: &str, version: u64, reason: String) {
        self.failed(service, version, reason);
        self.deferred.insert(service.to_owned());
    }

    /// Forgets deferred tasks when a manager can send their secrets. They may start on other nodes.
    pub(crate) fn end_deferred(&mut self, has_sender: impl FnOnce() -> bool) {
        if !self.deferred.is_empty() && has_sender() {
            std::mem::take(&mut self.deferred).iter().for_each(|service| self.started(service));
        }
    }

    pub(crate) fn started(&mut self, service: &str) {
        self.reasons.remove(service);
    }

    fn text(&self) -> Option<String> {
        let (service, (_, reason)) = self.reasons.first_key_value()?;
        let reason = printable(reason, REASON_CHARS_MAX);
        let more = match self.reasons.len() {
            1 => String::new(),
            count => format!(" (and {} more)", count - 1),
        };
        Some(format!("tasks of service {service} do not start on this node: {reason}{more}"))
    }

    /// The finding. `is_present`: whether a service has this version.
    pub(crate) fn problem(&mut self, is_present: impl Fn(&str, u64) -> bool) -> Option<Problem> {
        self.reasons.retain(|service, (version, _)| is_present(service, *version));
        let (service, (_, reason)) = self.reasons.first_key_value()?;
        let look = format!("'gossipctl service ps {service}' shows where they run instead");
        let remedy = if is_refusal(reason) {
            format!(
                "check the name of the image; to renew its login, run 'docker login' on a manager, and 'docker service update --with-registry-auth {service}'; {look}"
            )
        } else {
            look
        };
        let services = self.reasons.keys().cloned().collect();
        Some(Problem { services, ..Problem::new(Kind::Tasks, self.text()?, remedy) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_names_a_service_until_a_task_starts() {
        let mut failures = StartFailures::default();
        assert_eq!(failures.text(), None);
        failures.failed("web", 1, "no such path".to_owned());
        failures.failed("db", 1, "x".repeat(1_000));
        let text = failures.text().unwrap_or_default();
        assert!(text.starts_with("tasks of service db do not start on this node: xx") && text.len() < 300, "{text}");
        assert!(text.ends_with(" (and 1 more)"), "{text}");
        failures.started("db");
        let expected = "tasks of service web do not start on this node: no such path";
        assert_eq!(failures.text().as_deref(), Some(expected));
    }
}
