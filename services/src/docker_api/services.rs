//! `/services` and `/tasks`. The room [`writes`](crate::writes) checks and stores specs.

use std::collections::BTreeSet;
use std::sync::Arc;

use gossipd::record::Status;
use serde_json::{Value, json};

use super::api::{Api, read_index};
use super::http::Request;
use super::refusal::{Refusal, Reply, refuse};
use crate::cluster::Tables;
use crate::dns::shared_names;
use crate::model::attached::SHORT_ID_CHARS;
use crate::model::document::{Document, Spec as _, rival_name};
use crate::model::json::{path, text};
use crate::model::network::{HOST_NETWORK, Membership};
use crate::model::stored;
use crate::model::task::TaskName;
use crate::status::docker_json::Shown;
use crate::status::scale_down::await_surplus_writers;
use crate::status::{Listing, TaskStatus};
use crate::writes::Refused;
use crate::writes::checks::Submitted;
use crate::writes::files::Login;
use crate::writes::services::{Created, Next};

/// Warnings about the names and the volumes that a new service shares with other services and containers.
fn warnings_about_others(tables: &Arc<Tables>, service: &Document) -> Vec<String> {
    let of_service = |(name, other): (String, String)| {
        format!(
            "the name {name} belongs to service {other} in a network of both; only containers of the same stack reach the new service by it"
        )
    };
    // The engine leads to it, in whatever networks it is.
    let name = &service.name;
    let container =
        tables.attached().iter().find(|container| container.name.eq_ignore_ascii_case(name)).map(|container| {
            let node = tables.host_name(container.node);
            format!(
                "the name {name} is that of a container on node {node}: until it ends, tasks there reach it by the name"
            )
        });
    let volumes = (!service.spec.mounts.is_empty()).then(|| Listing::new(Arc::clone(tables)).volume_warnings(service));
    shared_names(tables, service)
        .into_iter()
        .map(of_service)
        .chain(container)
        .chain(volumes.unwrap_or_default())
        .collect()
}

impl Api {
    /// The present state, for an answer.
    async fn shown_state(&self) -> Shown {
        let tables = self.tables.snapshot();
        let uses_host = tables.services.all().any(|service| service.spec.membership.uses_host_network());
        Shown::new(tables, if uses_host { self.host_network().await } else { None })
    }

    pub(crate) async fn services(&self, request: &Request) -> Reply {
        self.writes.manager().await?;
        let filters = request.filters();
        filters.check(&["id", "name", "label", "mode", "runtime"])?;
        self.deploys.note_list(request);
        let shown = self.shown_state().await;
        let matches = |document: &&Arc<Document>| {
            filters.match_start("id", &document.id)
                && filters.match_start("name", &document.name)
                && filters.matches("mode", |mode| mode == document.spec.mode_name())
                && filters.match_start("runtime", "container")
                && filters.match_labels("label", &document.spec.labels)
        };
        let mut services: Vec<_> =
            shown.listing.tables.services.all().filter(matches).map(|service| shown.service(service)).collect();
        if request.parameter("status").is_some() && !request.is_set("status") {
            for service in services.iter_mut().filter_map(Value::as_object_mut) {
                service.remove("ServiceStatus");
            }
        }
        Ok(Value::Array(services))
    }

    pub(crate) async fn service(&self, reference: &str, request: &Request) -> Reply {
        self.writes.manager().await?;
        let document = self.writes.service(reference)?;
        self.deploys.note_inspect(document.spec.membership.stack.as_deref(), &document.id);
        let shown = self.shown_state().await;
        Ok(if request.is_set("insertDefaults") {
            shown.service_with_defaults(&document)
        } else {
            shown.service(&document)
        })
    }

    /// Clients create the services of a stack one after the other. If one is refused, the others run.
    fn name_started_services(&self, spec: &Value, refusal: Refusal) -> Refusal {
        let Some(stack) = Membership::parse(spec).stack else { return refusal };
        let tables = self.tables.snapshot();
        let started = tables.services.all().filter(|service| service.spec.membership.stack.as_ref() == Some(&stack));
        let started: Vec<_> = started.map(|service| service.name.as_str()).collect();
        if started.is_empty() {
            return refusal;
        }
        let (Refusal { status, message }, started) = (refusal, started.join(", "));
        refuse(
            status,
            format!("{message} (these services of the stack run: {started}; to remove them: docker stack rm {stack})"),
        )
    }

    /// The spec of a request. Clients name the network of the machine by the id that the local engine has for it.
    async fn submitted(&self, request: &Request) -> Submitted {
        let mut submitted = Submitted::new(&request.body);
        let fields = request.body.as_object().into_iter().flat_map(|fields| fields.keys());
        submitted.parameters = fields.filter(|name| request.parameter(name).is_some()).cloned().collect();
        for target in stored::networks(&mut submitted.content).filter(|target| *target != HOST_NETWORK) {
            let is_overlay = self.tables.snapshot().overlays.find(text(target)).is_some();
            if !is_overlay && self.local_network(text(target)).await.as_deref() == Some(HOST_NETWORK) {
                *target = HOST_NETWORK.into();
            }
        }
        submitted
    }

    fn login<'a>(&'a self, request: &'a Request) -> Option<Login<'a>> {
        Some(Login { header: request.login.as_deref()?, blobs: &self.blobs })
    }

    /// A deploy has written the service with this id, so the services that it has written before are no twins of that one.
    async fn pair_twins(&self, stack: Option<&str>, id: &str, deploy: Option<BTreeSet<String>>) -> Result<(), Refused> {
        let Some(earlier) = deploy else { return Ok(()) };
        self.deploys.note_write(stack, id);
        let mut written = earlier.clone();
        written.insert(id.to_owned());
        for other in &earlier {
            let is_rival = |it: &Arc<Document>| it.rivals.iter().any(|rival| rival == rival_name(id));
            let waits = |it: &Arc<Document>| it.spec.awaited_twin().is_some();
            if self.tables.snapshot().services.with_id(other).is_some_and(|it| is_rival(it) || waits(it)) {
                self.writes.review_twins(other, Some(&written)).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn create_service(&self, request: &Request) -> Reply {
        let mut submitted = self.submitted(request).await;
        let stack = Membership::parse(&request.body).stack;
        let deploy = self.deploys.of(stack.as_deref(), None);
        submitted.deploy.clone_from(&deploy);
        let created = self.writes.create(submitted, self.login(request)).await;
        let Created { id, warnings } =
            created.map_err(|refused| self.name_started_services(&request.body, refused.into()))?;
        self.pair_twins(stack.as_deref(), &id, deploy).await?;
        let tables = self.tables.snapshot();
        let of_others = tables.services.with_id(&id).map(|service| warnings_about_others(&tables, service));
        Ok(json!({ "ID": id, "Warnings": Vec::from_iter(of_others.into_iter().flatten().chain(warnings)) }))
    }

    pub(crate) async fn update_service(&self, reference: &str, request: &Request) -> Reply {
        let is_rollback = request.parameter("rollback") == Some("previous");
        let present = self.writes.service(reference).ok().filter(|_| !is_rollback);
        let stack = present.as_ref().and_then(|service| service.spec.membership.stack.as_deref());
        let deploy = self.deploys.of(stack, present.as_ref().map(|service| service.id.as_str()));
        let next = if is_rollback {
            Next::Previous { asks_for_address: text(path(&request.body, "EndpointSpec.Mode")) == "vip" }
        } else {
            let mut submitted = self.submitted(request).await;
            submitted.deploy.clone_from(&deploy);
            Next::Spec(submitted)
        };
        let mut warnings = self.writes.update(reference, read_index(request), next, self.login(request)).await?;
        if let Some(service) = &present {
            self.pair_twins(stack, &service.id, deploy).await?;
        }
        let with_mounts = self.writes.service(reference).ok().filter(|service| !service.spec.mounts.is_empty());
        warnings.extend(with_mounts.and_then(|service| Listing::new(self.tables.snapshot()).wait_warning(&service)));
        Ok(json!({ "Warnings": warnings }))
    }

    pub(super) async fn remove_service(&self, reference: &str) -> Reply {
        self.writes.remove(reference).await?;
        Ok(Value::Null)
    }

    pub(crate) async fn tasks(&self, request: &Request) -> Reply {
        self.writes.manager().await?;
        let filters = request.filters();
        filters.check(&["id", "name", "service", "node", "desired-state", "label", "runtime", "_up-to-date"])?;
        // Only Docker's client asks so, while it waits after a write.
        if filters.is_set("_up-to-date") {
            for service in filters.words("service") {
                await_surplus_writers(&self.tables, service).await;
            }
        }
        let shown = self.shown_state().await;
        let (listing, tables) = (&shown.listing, &shown.listing.tables);
        let services = filters.resolve("service", |service| Some(tables.services.find(service)?.id.clone()));
        let services = services.map_err(|service| refuse(404, format!("service {service} not found")))?;
        let node_id = |node: &str| {
            let present = || tables.members.iter().filter(|member| member.status != Status::Left);
            let named =
                present().find(|member| member.id.to_string() == node || member.hostname.as_deref() == Some(node));
            named
                .or_else(|| present().find(|member| member.id.to_string().starts_with(node)))
                .map(|member| member.id.to_string())
        };
        let nodes = filters.resolve("node", node_id);
        let nodes = nodes.map_err(|node| refuse(404, format!("node {node} not found")))?;
        let is_meant = |document: &Document| {
            services.as_ref().is_none_or(|services| services.contains(&document.id))
                // 'docker stack ps' names its stack so.
                && filters.match_labels("label", &document.spec.labels)
                && filters.match_start("runtime", "container")
        };
        let all = tables.services.all().map(|service| (service, false));
        let all = all.chain(tables.removed_services.iter().map(|service| (service, true)));
        let mut tasks = Vec::new();
        for (document, is_removed) in all.filter(|(document, _)| is_meant(document)) {
            let successors = filters.words("id").iter().filter_map(|id| listing.successor(document, id));
            let successors = Vec::from_iter(successors.map(|task| TaskName::parse(&task.name).id));
            let is_wanted = |status: &&TaskStatus<'_>| {
                let TaskStatus { id, slot, node, desired, task, .. } = status;
                // 'docker stack rm' waits for the tasks that are still ending.
                (!is_removed || task.is_some_and(|task| listing.is_ending(task)))
                    && filters.matches("desired-state", |wanted| wanted == *desired)
                    && nodes.as_ref().is_none_or(|nodes| node.is_some_and(|node| nodes.contains(&node.to_string())))
                    && filters.match_start("name", &format!("{}.{slot}.{id}", document.name))
                    && (filters.match_start("id", id) || successors.contains(&id.as_str()))
            };
            let listed =
                if filters.is_set("_up-to-date") { listing.up_to_date(document) } else { listing.tasks(document) };
            tasks.extend(listed.iter().filter(is_wanted).map(|status| shown.task(status, document)));
        }
        Ok(Value::Array(tasks))
    }

    pub(crate) async fn task(&self, reference: &str) -> Reply {
        self.writes.manager().await?;
        let shown = self.shown_state().await;
        let (listing, tables) = (&shown.listing, &shown.listing.tables);
        let Some(task) = listing.find_task(reference) else {
            let without_record = |document: &Arc<Document>| {
                let status = listing.tasks(document).into_iter().find(|status| status.id.starts_with(reference))?;
                Some(shown.task(&status, document))
            };
            // The id of a slot without a task begins with its number, so shorter beginnings are not unique.
            let found = tables.services.all().filter(|_| reference.len() >= SHORT_ID_CHARS).find_map(without_record);
            return found.ok_or_else(|| refuse(404, format!("task {reference} not found")));
        };
        let removed =
            tables.removed_services.iter().find(|service| service.id == task.service_id && listing.is_ending(task));
        let document = removed.cloned().map_or_else(|| self.writes.service(&task.service_id), Ok)?;
        Ok(shown.task(&listing.task(task, &document), &document))
    }
}
