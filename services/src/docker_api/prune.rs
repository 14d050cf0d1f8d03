//! `POST /networks/prune`. A stopped container has no endpoint, but cannot start without its networks. So the agents of all nodes are asked.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use gossipd::api::{Member, parse_time};
use gossipd::record::Status;
use gossipd_core::reserved::{AgentRequest, VOLUMES_TASK_PREFIX, WORKER};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::api::Api;
use super::http::Request;
use super::refusal::Reply;
use crate::cluster::Tables;
use crate::cluster::documents::Documents;
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::json::{field, labels, list};
use crate::model::network::NetworkSpec;

/// How long an agent may take to read its containers.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);

/// The time of the filter `until`, in milliseconds since the Unix epoch: a duration before now, a date, or seconds since the epoch.
fn parse_until(text: &str) -> Option<u64> {
    let seconds = || Some(Duration::from_secs(text.split('.').next()?.parse().ok()?));
    let ago = || Duration::from_millis(now_unix_ms()).checked_sub(humantime::parse_duration(text).ok()?);
    u64::try_from(ago().or_else(seconds).or_else(|| parse_time(text)?.duration_since(UNIX_EPOCH).ok())?.as_millis())
        .ok()
}

/// Whether a member may have containers in overlay networks. The endpoints of a node that is down may be unknown.
fn may_have_containers(tables: &Tables, member: &Member) -> bool {
    let mut tasks = tables
        .network
        .endpoints()
        .filter(|endpoint| endpoint.node == member.id)
        .filter_map(|endpoint| endpoint.task.as_deref());
    let has_engine = tasks.any(|task| task == WORKER || task.starts_with(VOLUMES_TASK_PREFIX));
    let has_stopped_agent = member.services_agent.is_none() && tables.subnet(member.id).is_some();
    member.status != Status::Left && (!member.status.is_up() || has_engine || has_stopped_agent)
}

impl Api {
    /// Removes the unused networks of the local engine, and on a manager the unused overlay networks.
    pub(super) async fn prune_networks(&self, request: &Request) -> Reply {
        let filters = request.filters();
        let until = filters.resolve("until", |text| Some(parse_until(text)?.to_string()));
        // The engine knows more forms. No overlay network is older than a time that this agent cannot read.
        let until_ms = until
            .map_or(0, |times| times.into_iter().flatten().filter_map(|ms| ms.parse().ok()).min().unwrap_or(u64::MAX));
        let pruned = self.docker.post(&format!("/networks/prune?{}", request.raw_query), &Value::Null).await?;
        let mut deleted = list(field(&pruned, "NetworksDeleted")).to_vec();
        let overlays = if self.writes.manager().await.is_ok() { self.overlays().await } else { Documents::new("") };
        let has_attachable = overlays.all().any(|network| network.spec.is_attachable);
        let needed = if has_attachable { self.networks_of_containers().await } else { None };
        let is_needed = |network: &Document<NetworkSpec>| {
            network.spec.is_attachable
                && needed.as_ref().is_none_or(|needed| needed.iter().any(|reference| network.is_meant_by(reference)))
        };
        for network in overlays.all().filter(|network| network.created_ms <= until_ms && !is_needed(network)) {
            let labels = labels(&network.content);
            let is_spared = filters.is_set("label!") && filters.match_labels("label!", &labels);
            // A network that is in use is refused.
            if filters.match_labels("label", &labels)
                && !is_spared
                && matches!(self.remove_network(&network.id).await, Some(Ok(_)))
            {
                deleted.push(network.name.as_str().into());
            }
        }
        Ok(json!({ "NetworksDeleted": deleted }))
    }

    /// The overlay networks that the containers of users need on any node. None: a node is down or silent.
    async fn networks_of_containers(&self) -> Option<BTreeSet<String>> {
        let tables = self.tables.snapshot();
        let mut answers = JoinSet::new();
        for member in tables.members.iter().filter(|member| may_have_containers(&tables, member)) {
            if !member.status.is_up() {
                return None;
            }
            let (api, node) = (self.clone(), member.id);
            answers.spawn(async move {
                let answer = timeout(ASK_TIMEOUT, api.writes.daemon.call(node, AgentRequest::Networks(()))).await;
                serde_json::from_str::<Vec<String>>(&answer.ok()?.ok()?).ok()
            });
        }
        let mut needed = BTreeSet::new();
        while let Some(answer) = answers.join_next().await {
            needed.extend(answer.ok()??);
        }
        Some(needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_until_keeps_the_offset_of_a_time() {
        for text in ["1970-01-02T01:00:00.000+01:00", "1970-01-01T19:00:00-05:00", "1970-01-02", "86400.5"] {
            assert_eq!(parse_until(text), Some(86_400_000), "{text}");
        }
    }
}
