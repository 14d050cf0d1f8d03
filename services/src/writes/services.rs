//! The writes of services. Each one holds the [`Writer`] from its [checks](super::checks) until this node has its last register.

use std::net::Ipv4Addr;
use std::sync::Arc;

use gossipd::api::REGISTERS_AT_ONCE_MAX;
use gossipd::client::ClientError;
use serde_json::Value;

use super::attempts::{Attempt, is_unproven};
use super::checks::{self, Checked, Submitted};
use super::files::Login;
use super::twins::{self, Deploy};
use super::{Cause, Refused, Writes, check_index, find, minority};
use crate::cluster::Tables;
use crate::cluster::documents::{Change, Previous};
use crate::cluster::locks::Scope;
use crate::cluster::virtual_addresses;
use crate::cluster::writer::Writer;
use crate::host::clock::{new_id, now_unix_ms};
use crate::model::document::Document;
use crate::model::json::path_mut;
use crate::model::protections::Protections;
use crate::model::protocol::Rules;
use crate::model::service::{Mode, ServiceSpec};
use crate::model::task::State;
use crate::model::{equality, stored};

/// Virtual addresses that a manager tries for a service that lacks one. Others may choose the same one at the same time.
const ADDRESSES_TRIED_MAX: usize = 10;

/// What an update makes of a service.
pub(crate) enum Next {
    Spec(Submitted),
    /// Its previous spec.
    Previous {
        asks_for_address: bool,
    },
}

/// A new service.
#[derive(Debug)]
pub(crate) struct Created {
    pub(crate) id: String,
    pub(crate) warnings: Vec<String>,
}

/// Whether a service has tasks that have done their work, and a write changes only constraints, which their nodes meet. With a new version,
/// they would run again.
fn keeps_runs(tables: &Tables, document: &Document, contents: [&Value; 2], next: &ServiceSpec) -> bool {
    let [before, after] = contents.map(|content| equality::fingerprint(content, &|name| tables.network_id(name)));
    let own = || tables.tasks().of_service(&document.id).filter(|task| task.record.version == document.version);
    let has_run = own().any(|task| task.record.state == State::Complete) || !tables.past(document).runs.0.is_empty();
    let mut counted =
        own().filter(|task| task.record.state != State::Shutdown).filter_map(|task| tables.members.get(task.node));
    let are_met = counted.all(|member| next.placement.allows(member, Rules::of(document.rules)));
    !next.restart.after_success && before == after && has_run && are_met
}

impl Writes {
    /// A service, by name or id.
    pub(crate) fn service(&self, reference: &str) -> Result<Arc<Document>, Refused> {
        find(&self.tables.snapshot().services, "service", reference)
    }

    /// The right to write a service.
    async fn service_writer(&self, scope: Scope<'_>) -> Result<Writer<'_>, Refused> {
        let writer = self.writer_of(scope).await?;
        minority::check(&self.tables.snapshot())?;
        Ok(writer)
    }

    /// Repeats the check of [`Self::service_writer`] after a write. In the first moment of a cut, a manager lists all nodes as ready.
    fn check_side(&self) -> Result<(), Refused> {
        minority::check(&self.tables.snapshot()).map_err(Refused::after_write)
    }

    /// The right to change a service, by name or id.
    async fn update_writer(&self, reference: &str) -> Result<Writer<'_>, Refused> {
        let name = self.tables.snapshot().services.name(reference);
        self.service_writer(Scope { service: name.as_deref(), is_independent: false }).await
    }

    pub(crate) async fn create(&self, mut submitted: Submitted, login: Option<Login<'_>>) -> Result<Created, Refused> {
        let deploy = submitted.deploy.take();
        let mut scope = submitted.scope();
        scope.is_independent &= login.is_none();
        let writer = self.service_writer(scope).await?;
        let id = Protections::default().mark(&new_id()?);
        let mut checked = checks::creation(&self.tables.snapshot(), submitted, &id)?;
        let rivals = twins::judge(&self.tables.snapshot(), &id, &mut checked, deploy.as_ref())?;
        let Checked { content, spec, warnings } = checked;
        let mut address = self.free_addresses(&id, &spec)?.first().copied();
        let draft = self.tables.snapshot().services.draft(
            &writer,
            (&spec.name, &id),
            (&content, 0),
            Change { rivals: Some(rivals), ..Change::new(now_unix_ms()) },
        )?;
        if let Some(login) = login {
            self.write_login(&writer, &id, login).await?;
        }
        loop {
            let write = draft.write(&writer, address.map(|address| virtual_addresses::claim(address, &id)));
            let written = self.finish(&writer, write, |tables| tables.services.with_id(&id).is_some()).await?;
            let Err(error) = written else { break };
            let (exists, is_taken) = {
                let tables = self.tables.snapshot();
                let owner = address.and_then(|address| tables.virtual_addresses.service_at(address));
                (tables.services.with_id(&id).is_some(), owner.is_some_and(|owner| owner != id))
            };
            match (exists, is_taken) {
                // Another manager has chosen the same address a moment later. A repair gives this service another address.
                (true, true) => break,
                (false, true) => match self.free_addresses(&id, &spec) {
                    Ok(free) => address = free.first().copied(),
                    Err(refused) => return self.remove_login(&writer, &id).await.and(Err(refused)),
                },
                _ => {
                    // After any other error, gossipd may still carry out the write.
                    if !exists && matches!(error.downcast_ref(), Some(ClientError::Problem(_))) {
                        self.remove_login(&writer, &id).await?;
                    }
                    return Err(error.into());
                }
            }
        }
        self.check_side()?;
        Ok(Created { id, warnings })
    }

    /// Changes a service. `read`: the index that the client has seen. Returns warnings.
    pub(crate) async fn update(
        &self,
        reference: &str,
        read: Option<u64>,
        next: Next,
        login: Option<Login<'_>>,
    ) -> Result<Vec<String>, Refused> {
        let writer = self.update_writer(reference).await?;
        let document = self.service(reference)?;
        check_index(read, document.index)?;
        self.replace(&writer, &document, next, login).await
    }

    /// Changes the number of tasks, as `docker service scale` does.
    pub(crate) async fn scale(&self, reference: &str, count: u32) -> Result<(), Refused> {
        let writer = self.update_writer(reference).await?;
        let document = self.service(reference)?;
        let mut body = stored::shown(&document.content, |network| self.tables.snapshot().network_id(network));
        let place =
            if document.spec.is_job() { "Mode.ReplicatedJob.TotalCompletions" } else { "Mode.Replicated.Replicas" };
        let Some(replicas) = path_mut(&mut body, place) else {
            return Err(Cause::Invalid.refuse(format!("service {reference} is global: it has one task on each node")));
        };
        *replicas = count.into();
        let mut submitted = Submitted::new(&body);
        submitted.asks_for_address = false;
        self.replace(&writer, &document, Next::Spec(submitted), None).await.map(drop)
    }

    /// Brings the previous spec of a service back, as its update has failed. Does nothing if the service has changed since.
    pub(crate) async fn roll_back(&self, failed: &Document) -> Result<(), Refused> {
        let writer = self.update_writer(&failed.id).await?;
        let is_present =
            self.tables.snapshot().services.with_id(&failed.id).is_some_and(|service| service.index == failed.index);
        let Some(previous) = failed.previous.as_ref().filter(|_| is_present) else { return Ok(()) };
        tracing::info!("service {}: the update has failed; the earlier spec comes back", failed.name);
        let change = Change {
            is_rollback: true,
            previous: Previous::Failed,
            is_separated: self.tables.snapshot().is_separated(failed),
            ..Change::new(now_unix_ms())
        };
        self.write(&writer, (&failed.name, &failed.id), (previous, failed.index), change).await
    }

    /// Judges again whether the service with this id is a twin, and stores the result.
    pub(crate) async fn review_twins(&self, id: &str, deploy: Deploy<'_>) -> Result<(), Refused> {
        let writer = self.update_writer(id).await?;
        let service = self.service(id)?;
        let mut next = Checked { content: service.content.clone(), spec: service.spec.clone(), warnings: Vec::new() };
        let rivals = twins::judge(&self.tables.snapshot(), id, &mut next, deploy)?;
        if rivals == service.rivals && next.content == service.content {
            return Ok(());
        }
        let change = Change {
            replaces_tasks: false,
            previous: Previous::Kept,
            rivals: Some(rivals),
            ..Change::new(now_unix_ms())
        };
        self.write(&writer, (&service.name, id), (&next.content, service.index), change).await
    }

    pub(crate) async fn remove(&self, reference: &str) -> Result<(), Refused> {
        let locked = self.tables.snapshot().services.name(reference);
        let writer = self.service_writer(Scope { service: locked.as_deref(), is_independent: true }).await?;
        let (name, mut deletions, id) = {
            let all = &self.tables.snapshot().services;
            // The service may have gone meanwhile, and its name may be the beginning of another id.
            let name = all.name(reference).filter(|name| locked.as_ref().is_none_or(|locked| locked == name));
            let name = name.ok_or_else(|| Cause::Missing.refuse(format!("service {reference} not found")))?;
            let (deletions, id) = (all.removal(&name), all.find(&name).map(|document| document.id.clone()));
            (name, deletions, id)
        };
        deletions.extend(id.iter().flat_map(|id| self.login_removal(id)));

        // A further request could delete the pieces of the next service with this name.
        if deletions.len() > REGISTERS_AT_ONCE_MAX {
            writer.delete(deletions).await?;
        } else {
            self.finish(&writer, writer.delete(deletions), |tables| !tables.services.has_name(&name)).await??;
        }
        self.check_side()
    }

    async fn replace(
        &self,
        writer: &Writer<'_>,
        document: &Document,
        next: Next,
        login: Option<Login<'_>>,
    ) -> Result<Vec<String>, Refused> {
        let (tables, is_rollback) = (self.tables.snapshot(), matches!(next, Next::Previous { .. }));
        let (asks_for_address, deploy, mut checked) = match next {
            Next::Spec(mut it) => (it.asks_for_address, it.deploy.take(), checks::update(&tables, it, document)?),
            Next::Previous { asks_for_address } => (asks_for_address, None, checks::rollback(&tables, document)?),
        };
        let rivals = Some(twins::judge(&tables, &document.id, &mut checked, deploy.as_ref())?);
        let Checked { content, spec, mut warnings } = checked;
        // "docker service update --force" counts a field up. Each update runs a job again.
        let before = checks::present_form(&tables, document);
        let replaces_tasks = spec.is_job()
            || equality::replaces_tasks(&before, &stored::stored(&content), &|name| tables.network_id(name))
                && !keeps_runs(&tables, document, [&before, &stored::stored(&content)], &spec);
        let attempt =
            if replaces_tasks || is_rollback { Attempt::Unrelated } else { Attempt::of(&tables, document, &content) };
        let is_retry = attempt == Attempt::Retried;
        warnings.extend(attempt.warning(&document.name));
        // A rollback has to lead to the last good spec. But before a rollback, there was the spec that has failed.
        let keeps_previous =
            !is_rollback && !document.is_rollback && (attempt != Attempt::Unrelated || is_unproven(&tables, document));
        let previous = match spec.awaited_twin().or(document.spec.awaited_twin()) {
            // A slot can go on with the previous spec, which would not wait.
            Some(_) => Previous::Dropped,
            None if keeps_previous => Previous::Kept,
            None => Previous::Replaced,
        };
        // Programs may rely on the addresses of the tasks, so a service from before there were others keeps them until a client asks.
        let was_separated = tables.is_separated(document);
        let is_wanted =
            asks_for_address || tables.are_internal(spec.membership.networks(), false) || document.is_separated;
        drop(tables);
        if let Some(login) = login {
            self.write_login(writer, &document.id, login).await?;
        }
        if is_wanted && !was_separated {
            self.assign_address(writer, &document.id, &spec).await?;
        }
        let cut = match (document.spec.mode, spec.mode) {
            (Mode::Replicated(before), Mode::Replicated(kept)) if kept < before && !replaces_tasks && !is_retry => {
                Some(kept)
            }
            _ => None,
        };
        let (cut, is_separated) = (cut.filter(|_| !spec.restart.after_success), was_separated || is_wanted);
        let change = Change::new(now_unix_ms());
        let change = Change { replaces_tasks, is_retry, previous, is_rollback, is_separated, cut, rivals, ..change };
        self.write(writer, (&document.name, &document.id), (&content, document.index), change).await?;
        Ok(warnings)
    }

    /// See [`Documents::write`](crate::cluster::documents::Documents::write). The spec is in the tables when this returns.
    async fn write(
        &self,
        writer: &Writer<'_>,
        (name, id): (&str, &str),
        content: (&Value, u64),
        change: Change,
    ) -> Result<(), Refused> {
        let documents = self.tables.snapshot().services.only(name);
        let (_, replaced) = content;
        let is_listed = |tables: &Tables| tables.services.with_id(id).is_some_and(|service| service.index != replaced);
        self.finish(writer, documents.write(writer, (name, id), content, change), is_listed).await??;
        self.check_side()
    }

    /// Gives a service its virtual address, unless it has one. Also if it does not use any: all agents repair a separated
    /// service that lacks one.
    pub(super) async fn assign_address(
        &self,
        writer: &Writer<'_>,
        id: &str,
        spec: &ServiceSpec,
    ) -> Result<(), Refused> {
        Ok(virtual_addresses::assign(writer.daemon, id, self.free_addresses(id, spec)?).await?)
    }

    /// The addresses to try for a service; none: it needs none, or has one.
    fn free_addresses(&self, id: &str, spec: &ServiceSpec) -> Result<Vec<Ipv4Addr>, Refused> {
        let tables = self.tables.snapshot();
        if spec.membership.uses_host_network() || tables.virtual_addresses.of(id).is_some() {
            return Ok(Vec::new());
        }
        let free = tables.virtual_addresses.free(self.vip_pool, id).filter(|address| !tables.is_of_tasks(*address));
        let free: Vec<_> = free.take(ADDRESSES_TRIED_MAX).collect();
        if free.is_empty() {
            let pool = self.vip_pool;
            let message = format!(
                "all virtual addresses of {pool} are in use: remove services, or start the agents of the managers with a larger --vip-pool"
            );
            return Err(Cause::Unavailable.refuse(message));
        }
        Ok(free)
    }
}
