//! Gives each service the image that its container runs, and brings the images to the nodes before anything stops.
//!
//! A tag such as `postgres:latest` may have moved since the container was created, to a version that cannot open the
//! data.

use std::collections::BTreeMap;

use barque_admin::images::Resolution;
use barque_api::compose::Image;
use barque_api::validation::Fields as _;
use barque_compose::Inspection;
use barque_images::Reference;
use serde_json::Value;

use crate::cmd::apply::containers;
use crate::cmd::apply::data::placement::claims_of;
use crate::cmd::apply::data::transfers::Transfers;
use crate::cmd::apply::delivery::Kept;
use crate::cmd::apply::error::{ApplyError, MoveError};
use crate::cmd::apply::project::Project;
use crate::cmd::apply::tags::{Lookup, tag};
use crate::cmd::docker::engine::Container;
use crate::cmd::docker::{DockerError, QUERY_TIMEOUT, docker};
use crate::cmd::image::local::Local;
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::prepull::plan::{self, Place};
use crate::cmd::release::prepull::probe::{self, Outcome};
use crate::cmd::remedy::quoted;

#[derive(Default)]
pub struct Versions {
    /// By the name of the service's container.
    pub kept: BTreeMap<String, Kept>,
    /// What the containers' images declare, by the name that the conversion has for them.
    pub descriptions: BTreeMap<String, Image>,
    /// For the plan.
    pub lines: Vec<String>,
}

/// `None` only if Docker lacks the image. After any other failure, the service might get another version unasked.
async fn find(image: &str, repository: &str, command: &str) -> Result<Option<Local>, ApplyError> {
    match Local::inspect_as(image, repository, command.to_owned()).await {
        Ok(local) => Ok(Some(local)),
        Err(error) if error.is_missing() => Ok(None),
        Err(source) => Err(MoveError::Inspect { image: image.to_owned(), source }.into()),
    }
}

/// The digest under which Docker has pulled an image from the repository of `wanted`.
async fn digest(local: &Local, wanted: &Reference) -> Result<Option<String>, DockerError> {
    let json = docker("image inspect", &["--format={{json .RepoDigests}}", &local.id], QUERY_TIMEOUT).await?;
    let names: Option<Vec<String>> = serde_json::from_str(&json)?;
    let mut names = names.into_iter().flatten().filter_map(|name| name.parse::<Reference>().ok());
    Ok(names.find(|name| name.repository() == wanted.repository()).and_then(|name| name.digest().map(str::to_owned)))
}

/// `is_only_node`: the cluster has no other node than Docker's machine. `command` tells how to ship the images again.
pub async fn choose(
    cluster: &Cluster,
    project: &Project,
    members: &[&Container],
    is_only_node: bool,
    command: &str,
) -> Result<Versions, ApplyError> {
    let (mut versions, pulled) = (Versions::default(), project.pulled());
    let lookup = Lookup { namespace: project.namespace(), objects: &[], live: &[], pull: false };
    let resolutions = lookup.resolve(&cluster.remote, &pulled).await?;
    for workload in project.drafts() {
        let container = containers::first(workload);
        let (service, image) = (container.text("name"), container.text("image"));
        let Some(wanted) = containers::image(container) else { continue };
        let member = members.iter().find(|member| member.service() == service);
        let is_same = member.is_some_and(|member| {
            member.config.image.parse::<Reference>().is_ok_and(|running| containers::names(container, &running))
        });
        // After `docker compose down`, the tag in Docker is the best sign of what has run.
        let repository = wanted.path().rsplit('/').next().unwrap_or(service);
        let id = member.map_or(image, |member| member.image.as_str());
        let local = find(id, repository, command).await?;
        versions.descriptions.extend(local.as_ref().map(|local| (image.to_owned(), local.description.clone())));
        let line = match (local, tag(container)) {
            _ if !pulled.contains(workload) => "as any apply builds it, which may differ from what ran".to_owned(),
            _ if member.is_some() && !is_same => format!("{image} as in the file, NOT the image of its container"),
            (_, None) => image.to_owned(),
            (None, Some(_)) => format!("{image} from its registry, which may be ANOTHER VERSION: Docker has no image"),
            (Some(local), Some(full)) => {
                let tagged = find(image, repository, "").await?;
                let is_found = resolutions
                    .iter()
                    .any(|((_, name), _, resolution)| *name == full && matches!(resolution, Resolution::Digest(_)));
                if is_only_node
                    && container["imagePullPolicy"] != "Always"
                    && tagged.is_some_and(|other| other.id == local.id)
                {
                    format!("{image}, the version in Docker")
                } else if is_found && let Some(digest) = digest(&local, &wanted).await? {
                    let has_tag = image.rsplit('/').next().is_some_and(|last| last.contains(':'));
                    let pinned = format!("{image}{}@{digest}", if has_tag { "" } else { ":latest" });
                    versions.kept.insert(service.to_owned(), Kept::Pinned(pinned));
                    format!("{image}, pinned to the version in Docker")
                } else {
                    versions.kept.insert(service.to_owned(), Kept::Shipped(Box::new(local)));
                    format!("{image}, shipped from Docker; later applies take the tag, or --ship {}", quoted(image))
                }
            }
        };
        versions.lines.push(format!("{service}: {line}"));
    }
    Ok(versions)
}

/// Has each image pulled by the node of its service's data, or else by any that the service may run on.
pub async fn pull(
    cluster: &Cluster,
    namespace: &str,
    objects: &[Value],
    transfers: &Transfers,
) -> Result<(), ApplyError> {
    let pods = format!("/api/v1/namespaces/{namespace}/pods");
    for workload in objects.iter().filter(|object| containers::first(object).is_object()) {
        let (container, spec) = (containers::first(workload), containers::pod_spec(workload));
        let pod = if let Some(node) = claims_of(workload).find_map(|claim| transfers.nodes.get(claim)) {
            plan::probe(workload, container, Place::On(node))
        } else {
            let mut pod = Inspection::pod_for(container);
            for (key, value) in spec.entries("nodeSelector") {
                pod["spec"]["nodeSelector"][key] = value.clone();
            }
            if let Some(affinity) = spec["affinity"].given("nodeAffinity") {
                pod["spec"]["affinity"]["nodeAffinity"] = affinity.clone();
            }
            pod
        };
        let image = container.text("image").to_owned();
        match probe::run(&cluster.remote, &pods, pod, &container["resources"], false).await?.outcome {
            Outcome::Described(_) => {}
            Outcome::Unreadable(why) | Outcome::Unschedulable(why) => {
                return Err(MoveError::NoImage { image, why: why.replace(char::is_control, " ") }.into());
            }
            Outcome::Untried(why) | Outcome::Refused(why) => {
                let why = why.replace(char::is_control, " ");
                cluster.relay(format!("Warning: cannot check that a node can get {image}: {why}"));
            }
        }
    }
    Ok(())
}
