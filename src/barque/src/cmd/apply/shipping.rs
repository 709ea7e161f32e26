//! The images that one apply ships to one cluster.

use std::collections::BTreeMap;

use barque_api::compose::Image;
use barque_images::Reference;
use serde_json::Value;

use super::containers;
use super::error::ApplyError;
use crate::cmd::image::local::Local;
use crate::cmd::image::ship::ship;
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::hooks::inputs::namespace_of;

pub struct Shipper<'a> {
    cluster: &'a Cluster,
    /// For objects that name none.
    namespace: &'a str,
    dry_run: bool,
    /// By shipped name.
    pub descriptions: BTreeMap<String, Image>,
}

impl<'a> Shipper<'a> {
    pub fn new(cluster: &'a Cluster, namespace: &'a str, dry_run: bool) -> Self {
        Self { cluster, namespace, dry_run, descriptions: BTreeMap::new() }
    }

    /// Returns the shipped name.
    pub async fn ship(&mut self, local: &Local, namespace: &str) -> Result<String, ApplyError> {
        let shipped = ship(self.cluster, local, namespace, self.dry_run).await;
        let name = shipped.map_err(|source| ApplyError::Ship { image: local.repository.clone(), source })?.to_string();
        self.descriptions.insert(name.clone(), local.description.clone());
        Ok(name)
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
            let namespace = namespace_of(object, self.namespace).to_owned();
            for container in containers::all_mut(object).filter(|it| containers::names(it, image)) {
                users.entry(namespace.clone()).or_default().push(container);
            }
        }
        for (namespace, users) in users {
            let name = self.ship(local, &namespace).await?;
            for container in users {
                containers::set_image(container, &name);
            }
        }
        Ok(())
    }
}
