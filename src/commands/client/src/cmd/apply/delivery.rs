//! The order in which an apply deals with images: choose and build once, then ship and pin for each cluster.

use std::collections::BTreeMap;

use barque_api::validation::Fields as _;
use barque_compose::Conversion;
use barque_images::Reference;
use clap::Args;
use serde_json::Value;

use super::containers;
use super::error::ApplyError;
use super::existing::{self, Live};
use super::pins::{self, Pins};
use super::project::Project;
use super::shipping::Shipper;
use super::tags::{Lookup, tag};
use crate::cmd::image::local::Local;
use crate::cmd::image::ship::defaults;
use crate::cmd::release::cluster::Cluster;

/// Which images the workloads get.
#[derive(Debug, Clone, Args)]
pub struct DeliveryArgs {
    /// Send this image of the local Docker to the cluster, and use it wherever the files name it.
    #[arg(long, value_name = "IMAGE")]
    ship: Vec<Reference>,
    /// Pin each tag to its present digest [default: for a Compose project, unless the cluster's settings say otherwise and it has no pins].
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pin_images: Option<bool>,
    /// Pin each tag to what its registry has now, even if the nodes have an image with that tag.
    #[arg(long)]
    pull: bool,
}

/// How a service gets the very image that it ran under Docker Compose.
pub enum Kept {
    /// By this name with a digest.
    Pinned(String),
    Shipped(Box<Local>),
}

pub struct Delivery {
    /// By the name of the service's container.
    pub kept: BTreeMap<String, Kept>,
    args: DeliveryArgs,
    /// The images of `--ship`.
    locals: Vec<Local>,
    /// For each cluster, whether it pins Compose projects.
    pins_by_default: Vec<bool>,
}

impl Delivery {
    pub fn new(args: &DeliveryArgs) -> Self {
        Self { kept: BTreeMap::new(), args: args.clone(), locals: Vec::new(), pins_by_default: Vec::new() }
    }

    /// Makes the checks that need no image, and then builds. `objects` are those of the manifests, and `command`
    /// tells how to ship the images again.
    pub async fn prepare(
        &mut self,
        clusters: &[Cluster],
        objects: &[Value],
        mut project: Option<&mut Project>,
        push: bool,
        command: &str,
    ) -> Result<(), ApplyError> {
        let args = &self.args;
        let is_asked = args.pin_images == Some(true) || args.pull || !args.ship.is_empty();
        if args.pull && !args.pin_images.unwrap_or(project.is_some()) {
            return Err(ApplyError::PullWithoutPins);
        }
        if !is_asked && project.is_none() {
            return Ok(());
        }
        for cluster in clusters {
            self.pins_by_default.push(defaults(&cluster.remote).await?.pin_compose_projects);
        }
        if let Some(project) = project.as_deref_mut() {
            for cluster in clusters {
                project.choose_builds(cluster, objects, &args.ship).await?;
            }
        }
        let ships = !args.ship.is_empty() || project.as_deref().is_some_and(Project::ships);
        if clusters.is_empty() && (is_asked || ships) {
            return Err(ApplyError::NeedsCluster);
        }
        let services = project.as_deref().map(Project::pulled).unwrap_or_default();
        for wanted in &args.ship {
            let image = wanted.as_written().to_owned();
            if !objects.iter().chain(&services).flat_map(containers::all).any(|it| containers::names(it, wanted)) {
                return Err(ApplyError::Unnamed { image });
            }
            let local = Local::inspect(wanted, command.to_owned()).await;
            self.locals.push(local.map_err(|source| ApplyError::Ship { image, source })?);
        }
        match project {
            Some(project) => project.build(clusters, push, command).await,
            None => Ok(()),
        }
    }

    /// Ships and pins the images of the manifests' `objects` and of the project, and converts that.
    pub async fn deliver(
        &self,
        cluster: &Cluster,
        namespace: &str,
        objects: &mut [Value],
        project: Option<&mut Project>,
        dry_run: bool,
    ) -> Result<Option<Conversion>, ApplyError> {
        let mut services = project.as_deref().map(Project::pulled).unwrap_or_default();
        let mut shipper = Shipper::new(cluster, namespace, dry_run);
        for (image, local) in self.args.ship.iter().zip(&self.locals) {
            shipper.replace(image, local, objects.iter_mut().chain(&mut services)).await?;
        }
        let Some(project) = project else {
            shipper.confirm().await?;
            if self.args.pin_images == Some(true) {
                self.pin(cluster, namespace, objects, &mut [], Vec::new()).await?;
            }
            return Ok(None);
        };
        for workload in &mut services {
            let container = containers::first(workload);
            // `--ship` may have replaced the tag.
            let kept = self.kept.get(container.text("name")).filter(|_| tag(container).is_some());
            match kept.zip(containers::image(container)) {
                Some((Kept::Pinned(image), _)) => {
                    containers::all_mut(workload).for_each(|container| containers::set_image(container, image));
                }
                Some((Kept::Shipped(local), image)) => {
                    shipper.replace(&image, local, std::iter::once(workload)).await?;
                }
                None => {}
            }
        }
        project.ship(cluster, &mut shipper).await?;
        shipper.confirm().await?;
        let Live { images, workloads, .. } = project.live(&cluster.remote).await?;
        let by_default = self.pins_by_default.get(cluster.position.unwrap_or(0)) == Some(&true);
        project.data.is_deployed = !workloads.is_empty();
        existing::warn_of_stopped(cluster, project.drafts(), &workloads);
        let keeps_pins = self.kept.values().any(|kept| matches!(kept, Kept::Pinned(_)));
        let is_pinned = self.args.pin_images.unwrap_or(by_default || keeps_pins || pins::is_marked(&workloads));
        if is_pinned {
            self.pin(cluster, namespace, objects, &mut services, workloads.clone()).await?;
        } else if self.args.pull {
            return Err(ApplyError::PullWithoutPins);
        } else {
            warn_of_pulls(cluster, &services);
        }
        project.replace_images(&services, self.args.pull);
        let images = project.describe(&cluster.remote, images, &shipper.descriptions, dry_run).await?;
        let mut conversion = project.convert_for(Some(&cluster.remote), &images).await?;
        for object in &mut conversion.objects {
            // Without the cluster's setting, only the mark remembers the choice, so it is set even if no pin was found.
            let image = containers::first(object)["image"].as_str();
            if is_pinned && image.is_some_and(|image| image.contains('@') || !by_default) {
                pins::mark(object);
            }
        }
        Ok(Some(conversion))
    }

    /// Pins the workloads of Compose `services`, which run as `live`, and with the flag the manifests' too.
    async fn pin(
        &self,
        cluster: &Cluster,
        namespace: &str,
        objects: &mut [Value],
        services: &mut [Value],
        mut live: Vec<Value>,
    ) -> Result<(), ApplyError> {
        let count = if self.args.pin_images == Some(true) { objects.len() } else { 0 };
        let present = existing::read_workloads(&cluster.remote, namespace, &objects[..count]).await?;
        live.extend_from_slice(&present);
        let (written, workloads) = (objects.to_vec(), [&objects[..count], &*services].concat());
        let lookup = Lookup { namespace, objects: &written, live: &live, pull: self.args.pull };
        let pins = Pins::resolve(cluster, &lookup, &workloads).await?;
        // A changed Job of a project gets a new name, so no live one is in its way.
        for (object, live) in objects.iter_mut().zip(present).chain(services.iter_mut().map(|it| (it, Value::Null))) {
            for warning in pins.apply(object, &live) {
                cluster.note(format!("Warning: {warning}"));
            }
        }
        Ok(())
    }
}

fn warn_of_pulls(cluster: &Cluster, services: &[Value]) {
    for container in services.iter().map(containers::first) {
        if container["imagePullPolicy"] == "Always" && tag(container).is_some() {
            cluster.note(format!(
                "Warning: services.{}.pull_policy: a new image under the same tag is only deployed with --pin-images",
                container.text("name")
            ));
        }
    }
}
