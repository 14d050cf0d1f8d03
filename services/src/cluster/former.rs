//! The previous spec of a service, with which slots go on while its update is held up.

use gossipd::api::Member;

use super::Tables;
use crate::model::document::{Document, Spec as _};
use crate::model::equality::fingerprint;
use crate::model::json::{entry, field};
use crate::model::service::ServiceSpec;
use crate::planner::plan::Former;
use crate::planner::service::runs_once;

impl Tables {
    /// Whether a service has tasks of an earlier version that could start again, and its update has not ended.
    pub(crate) fn may_fall_back(&self, service: &Document) -> bool {
        service.previous.is_some()
            && restarts(&service.spec)
            && self.tasks.of_service(&service.id).any(|task| task.record.version < service.version)
            && self.past(service).updated_ms.is_none()
    }

    /// The previous spec as a service of its own, and what its tasks [run](crate::model::record::TaskRecord::runs). None: no slot can go
    /// on with it.
    pub(crate) fn former(&self, service: &Document) -> Option<(Document, u64)> {
        let previous = service.previous.as_ref().filter(|_| self.may_fall_back(service))?;
        let runs = fingerprint(previous, &|name| self.network_id(name));
        Some((self.former_running(service, runs)?, runs))
    }

    /// The same, if tasks with this fingerprint are those of the previous spec.
    pub(crate) fn former_running(&self, service: &Document, runs: u64) -> Option<Document> {
        let own = self.tasks.of_service(&service.id).map(|task| &task.record);
        let old = own.filter(|record| record.runs == Some(runs) && record.version < service.version);
        let version = old.map(|record| record.version).max()?;

        let mut content = service.previous.clone()?;
        *entry(&mut content, "Mode")? = field(&service.content, "Mode").clone();
        let spec = ServiceSpec::parse(&content);
        (restarts(&spec) && spec.problem.is_none()).then(|| Document {
            name: service.name.clone(),
            id: service.id.clone(),
            index: service.index,
            version,
            created_ms: service.created_ms,
            updated_at: service.updated_at.clone(),
            content,
            spec,
            previous: None,
            is_rollback: false,
            failed_version: None,
            rules: self.services.previous_rules(&service.name).unwrap_or(service.rules),
            is_separated: service.is_separated,
            cuts: Default::default(),
            rivals: Vec::new(),
            undone: None,
        })
    }

    /// What the planner needs of such a spec.
    pub(crate) fn planned_former<'a>(
        &self,
        former: &Document,
        runs: u64,
        members: impl Iterator<Item = &'a Member>,
    ) -> Box<Former> {
        let is_incomplete = self.removed_part(&former.spec).is_some();
        Box::new(Former { service: self.planned(former, members), runs, is_incomplete })
    }

    /// A secret, config or network of a spec that is gone, as people call it.
    pub(crate) fn removed_part(&self, spec: &ServiceSpec) -> Option<String> {
        let secret = spec.secrets.iter().find(|secret| self.secrets.with_id(&secret.id).is_none());
        let config = spec.configs.iter().find(|config| self.configs.with_id(&config.id).is_none());
        let network = spec.membership.networks().find(|network| self.overlays.find(network).is_none());
        let secret = secret.map(|secret| format!("secret {}", secret.name));
        let config = config.map(|config| format!("config {}", config.name));
        secret.or(config).or_else(|| Some(format!("network {}", network?)))
    }
}

fn restarts(spec: &ServiceSpec) -> bool {
    !spec.is_job() && !runs_once(spec)
}
