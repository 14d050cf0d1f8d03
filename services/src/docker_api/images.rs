//! `docker image prune --filter replaceable=true`: removes the images that no service needs, and that a registry would give back. The
//! engine knows neither fact, and refuses the filter.

use std::collections::BTreeSet;

use anyhow::Result;
use gossipd::client::Standing;
use serde_json::{Value, json};

use super::api::Api;
use super::http::Request;
use super::refusal::{Reply, refuse};
use crate::blobs::{reference, secret_text};
use crate::cluster::Tables;
use crate::model::document::login_name;
use crate::model::json::{field, list, path, text};

const FILTER: &str = "replaceable";

pub(super) fn is_prune(request: &Request) -> bool {
    request.method == "POST" && request.path == "/images/prune" && request.filters().is_set(FILTER)
}

/// The name of an image without tag and digest, as the engine lists it.
fn repository(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image).trim_start_matches("docker.io/").trim_start_matches("library/");
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}

/// The tags or the digests of a listed image.
fn names<'a>(image: &'a Value, kind: &str) -> Vec<&'a str> {
    list(field(image, kind)).iter().map(text).filter(|name| !name.starts_with("<none>")).collect()
}

impl Api {
    pub(super) async fn prune_images(&self, request: &Request) -> Reply {
        let (filters, tables) = (request.filters(), self.tables.snapshot());
        filters.check(&[FILTER, "dangling"])?;
        if filters.words(FILTER) != ["true"] {
            return Err(refuse(400, format!("invalid filter '{FILTER}': expected {FILTER}=true")));
        }
        if tables.standing() != Standing::Current || tables.services.unreadable().next().is_some() {
            return Err(refuse(
                503,
                "no image was removed, as this node does not know all services at present: try again later",
            ));
        }
        let takes_tagged = filters.words("dangling").iter().any(|word| word == "false" || word == "0");
        let (images, needed) = (self.docker.get("/images/json").await?, self.needed_images(&tables).await?);
        let (mut deleted, mut bytes) = (Vec::new(), 0_u64);
        for image in list(&images).iter().filter(|image| !needed.contains(text(field(image, "Id")))) {
            let (tags, digests) = (names(image, "RepoTags"), names(image, "RepoDigests"));
            if !takes_tagged && !tags.is_empty() || !self.is_replaceable(&tables, &tags, &digests).await {
                continue;
            }
            // The image goes with its last name.
            for name in tags.iter().chain(&digests) {
                // A build or a pull may have moved a tag meanwhile.
                if self.docker.image_id(name).await?.as_deref() == field(image, "Id").as_str() {
                    let steps = self.docker.send("DELETE", &format!("/images/{name}"), None).await?.json();
                    deleted.extend_from_slice(list(
                        &steps.inspect_err(|error| tracing::warn!("image {name}: {error:#}")).unwrap_or_default(),
                    ));
                }
            }
            if deleted.iter().any(|step| field(step, "Deleted") == field(image, "Id")) {
                bytes = bytes.saturating_add(field(image, "Size").as_u64().unwrap_or(0));
            }
        }
        Ok(json!({ "ImagesDeleted": deleted, "SpaceReclaimed": bytes }))
    }

    /// The ids of the images of all containers, specs and previous specs.
    async fn needed_images(&self, tables: &Tables) -> Result<BTreeSet<String>> {
        let containers = self.docker.get("/containers/json?all=true").await?;
        let mut needed =
            BTreeSet::from_iter(list(&containers).iter().map(|listed| text(field(listed, "ImageID")).to_owned()));
        let specs = tables.services.all().flat_map(|service| service.previous.iter().chain([&service.content]));
        let named = BTreeSet::from_iter(specs.map(|spec| text(path(spec, "TaskTemplate.ContainerSpec.Image"))));
        for name in named {
            needed.extend(self.docker.image_id(name).await?);
        }
        Ok(needed)
    }

    /// Whether each repository after which an image is named has it now.
    async fn is_replaceable(&self, tables: &Tables, tags: &[&str], digests: &[&str]) -> bool {
        for digest in digests {
            if !self.docker.registry_has(digest, self.login_for(tables, repository(digest))).await {
                return false;
            }
        }
        !digests.is_empty() && tags.iter().all(|tag| digests.iter().any(|digest| repository(digest) == repository(tag)))
    }

    /// The login that came with a service of this repository, if this node has it.
    fn login_for(&self, tables: &Tables, wanted: &str) -> Option<String> {
        tables.services.all().filter(|service| repository(&service.spec.image) == wanted).find_map(|service| {
            let blob = self.blobs.read(&reference(tables.secrets.find(&login_name(&service.id))?)?.hash).ok()??;
            secret_text(&blob)
        })
    }
}
