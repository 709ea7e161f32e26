//! The images that one apply ships to one cluster.

use std::collections::BTreeMap;

use barque_admin::images::ShippedImage;
use barque_admin::routes::ListImages;
use barque_api::compose::Image;
use barque_api::validation::Fields as _;
use barque_compose::ARCHITECTURE_LABEL;
use barque_images::Reference;
use serde_json::{Value, json};

use super::containers;
use super::error::ApplyError;
use super::nodes::Nodes;
use super::targets::platforms;
use crate::cmd::image::local::Local;
use crate::cmd::image::platform::architecture;
use crate::cmd::image::ship::{Purpose, ship};
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::hooks::inputs::namespace_of;

pub struct Shipper<'a> {
    cluster: &'a Cluster,
    /// For objects that name none.
    namespace: &'a str,
    dry_run: bool,
    /// The shipped names, by namespace.
    names: BTreeMap<String, Vec<String>>,
    /// By shipped name.
    pub descriptions: BTreeMap<String, Image>,
}

impl<'a> Shipper<'a> {
    pub fn new(cluster: &'a Cluster, namespace: &'a str, dry_run: bool) -> Self {
        Self { cluster, namespace, dry_run, names: BTreeMap::new(), descriptions: BTreeMap::new() }
    }

    pub fn note(&self, text: String) {
        self.cluster.note(text);
    }

    pub fn note_restriction(&self, workload: &str, architecture: &str) {
        self.note(format!("Note: {workload} is restricted to {architecture} nodes."));
    }

    /// The images of a namespace that a ready node holds.
    pub async fn held(&self, namespace: &str) -> Result<Vec<ShippedImage>, ApplyError> {
        let list = self.cluster.remote.call(ListImages { namespace: namespace.to_owned() }).await?.body;
        Ok(list.items.into_iter().filter(|it| it.is_uploaded && !it.nodes.is_empty()).collect())
    }

    /// Returns the shipped name.
    pub async fn ship(&mut self, local: &Local, namespace: &str) -> Result<String, ApplyError> {
        let shipped = ship(self.cluster, local, namespace, Purpose::Apply { dry_run: self.dry_run }).await;
        let name = shipped.map_err(|source| ApplyError::Ship { image: local.repository.clone(), source })?.to_string();
        self.descriptions.insert(name.clone(), local.description.clone());
        self.names.entry(namespace.to_owned()).or_default().push(name.clone());
        Ok(name)
    }

    /// Nothing names the images yet, so at a namespace's limit a later one may have evicted an earlier one.
    pub async fn confirm(&self) -> Result<(), ApplyError> {
        for (namespace, names) in &self.names {
            if self.dry_run || names.len() < 2 {
                continue;
            }
            let list = self.cluster.remote.call(ListImages { namespace: namespace.clone() }).await?.body;
            let kept: Vec<String> = list.items.iter().map(|it| it.image.contents.name.to_string()).collect();
            // Simulated nodes have no platform here, and take no image.
            if let Some(image) = names.iter().find(|&name| !list.platforms.is_empty() && !kept.contains(name)) {
                return Err(ApplyError::Evicted { image: image.clone() });
            }
        }
        Ok(())
    }

    /// Ships an image to the namespace of each object that names it, and puts the shipped name there.
    pub async fn replace<'v>(
        &mut self,
        image: &Reference,
        local: &Local,
        objects: impl Iterator<Item = &'v mut Value>,
    ) -> Result<(), ApplyError> {
        let mut users = BTreeMap::<String, Vec<&mut Value>>::new();
        for object in objects {
            if containers::all(object).any(|container| containers::names(container, image)) {
                let namespace = namespace_of(object, self.namespace).to_owned();
                users.entry(namespace).or_default().push(object);
            }
        }
        for (namespace, mut workloads) in users {
            let nodes = Nodes::read(&self.cluster.remote, &namespace).await?;
            let wanted: Vec<String> =
                nodes.architectures_for(workloads[0]).iter().map(|name| format!("linux/{name}")).collect();
            let local = local.variant_for(&wanted).await;
            for workload in &mut workloads {
                self.restrict(workload, &local, &nodes)?;
            }
            let name = self.ship(&local, &namespace).await?;
            for container in workloads.into_iter().flat_map(containers::all_mut) {
                if containers::names(container, image) {
                    containers::set_image(container, &name);
                }
            }
        }
        Ok(())
    }

    /// Keeps a workload's Pods off the nodes that cannot run an image, and refuses if that leaves none.
    fn restrict(&self, workload: &mut Value, local: &Local, nodes: &Nodes) -> Result<(), ApplyError> {
        let Some(own) = architecture(&local.platform) else { return Ok(()) };
        let (met, name) = (nodes.architectures_for(workload), workload["metadata"].text("name").to_owned());
        // Shipping itself refuses an image that no node of the cluster can run.
        if met.iter().all(|other| *other == own) || (nodes.listed.is_empty() && !nodes.architectures.contains(&own)) {
            return Ok(());
        }
        if !met.contains(own.as_str()) {
            let (image, platform) = (local.repository.clone(), local.platform.clone());
            return Err(ApplyError::ShippedForOther { image, platform, workload: name, nodes: platforms(met) });
        }
        self.note_restriction(&name, &own);
        // The cluster refuses a `nodeSelector` that is no map, so one is left as it is.
        if let Some(spec) = containers::pod_spec_mut(workload).and_then(Value::as_object_mut) {
            let selector = spec.entry("nodeSelector").or_insert(Value::Null);
            if selector.is_null() || selector.is_object() {
                selector[ARCHITECTURE_LABEL] = json!(own);
            }
        }
        Ok(())
    }
}
