//! The agent's interface to device plugins: what the node has, and what a container gets.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::devices::choice::Choice;
use crate::devices::grant::Grant;
use crate::devices::plugin::{CALL_TIMEOUT, Plugin};
use crate::devices::record::{self, Allocation, RECORD_FILE};
use crate::devices::registry::{Amount, Registry};
use crate::devices::{Error, Ids, registration, sockets};

/// Where a [`Manager`] works.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Holds the directory `device-plugins`.
    pub kubelet_dir: PathBuf,
    /// Keeps the names of the resources that plugins have registered.
    pub resources_file: PathBuf,
    /// Holds a directory for each Pod, named by its UID.
    pub pods_dir: PathBuf,
    /// Changes with each boot of the machine.
    pub boot_id: String,
}

/// A container that is about to be created.
#[derive(Debug, Clone)]
pub struct Request {
    /// Its Pod's directory must exist.
    pub pod_uid: String,
    /// Its name.
    pub container: String,
    /// It is an init container, and no sidecar.
    pub init: bool,
    /// Its limits by resource. Those that no plugin has ever registered are ignored.
    pub limits: BTreeMap<String, usize>,
}

/// The device plugins of one node.
pub struct Manager {
    settings: Settings,
    registry: Arc<Registry>,
}

impl Manager {
    /// Loads the names of the known resources. They have no devices until their plugins register.
    ///
    /// # Errors
    /// When [`Settings::resources_file`] exists and cannot be read.
    pub fn open(settings: Settings) -> Result<Self, Error> {
        Ok(Self { registry: Arc::new(Registry::open(settings.resources_file.clone())?), settings })
    }

    /// Serves plugins until it is dropped. If the socket cannot be had, it logs why and returns.
    pub async fn serve(&self) {
        let dir = &self.settings.kubelet_dir;
        match sockets::listen(dir) {
            Ok(listener) => registration::serve(listener, dir, Arc::clone(&self.registry)).await,
            Err(error) => tracing::warn!(error = error.text(), "device plugins cannot register on this node"),
        }
    }

    /// Every resource that a plugin has ever registered.
    pub fn amounts(&self) -> BTreeMap<String, Amount> {
        self.registry.amounts()
    }

    /// Waits until [`Self::amounts`] may have changed. For one caller only.
    pub async fn changed(&self) {
        self.registry.changed.notified().await;
    }

    /// Gives a container its devices: at a restart, those that it had. Call it before each
    /// start, and for one container of a Pod at a time.
    ///
    /// # Errors
    /// When the container must not start yet. The call can be repeated.
    pub async fn allocate(&self, request: &Request) -> Result<Vec<Grant>, Error> {
        let mut grants = Vec::new();
        for (resource, count) in &request.limits {
            if *count > 0 && self.registry.read(resource, |_| ()).is_some() {
                let grant = self.grant(request, resource, *count).await;
                grants.push(grant.map_err(|error| Error::Allocate(resource.clone(), Box::new(error)))?);
            }
        }
        Ok(grants)
    }

    async fn grant(&self, request: &Request, resource: &str, count: usize) -> Result<Grant, Error> {
        let file = self.record_file(request);
        let own = spawn_blocking(move || record::load::<Vec<Allocation>>(&file)).await??;
        let saved = own.iter().find(|it| it.container == request.container && it.resource == resource).cloned();
        let allocation = match saved {
            Some(saved) if saved.boot_id == self.settings.boot_id => saved,
            _ => self.assign(request, resource, count, own).await?,
        };
        if allocation.pre_start {
            let (mut plugin, _) = self.plugin(resource)?;
            plugin.pre_start(&allocation.ids).await?;
        }
        Ok(allocation.grant)
    }

    /// Chooses devices, has the plugin allocate them, and adds that to the Pod's `own` allocations on disk.
    async fn assign(
        &self,
        request: &Request,
        resource: &str,
        count: usize,
        mut own: Vec<Allocation>,
    ) -> Result<Allocation, Error> {
        let lock = self.registry.read(resource, |it| Arc::clone(&it.allocating)).ok_or(Error::NoPlugin)?;
        let guard = timeout(CALL_TIMEOUT, lock.lock_owned()).await.map_err(|_| Error::Busy)?;
        let (mut plugin, healthy) = self.plugin(resource)?;
        let (pods_dir, uid, name) = (self.settings.pods_dir.clone(), request.pod_uid.clone(), resource.to_owned());
        let held = spawn_blocking(move || record::held_by_others(&pods_dir, &uid, &name)).await??;
        let of_resource: Vec<&Allocation> = own.iter().filter(|it| it.resource == resource).collect();
        let choice = Choice::new(&request.container, count, &of_resource, &(&healthy - &held))?;
        let preferred = plugin.preferred(&choice).await.unwrap_or_else(|error| {
            tracing::warn!(resource, error = error.text(), "choosing devices without the plugin's preference");
            Vec::new()
        });
        let ids = choice.pick(&preferred);
        let grant = plugin.allocate(&ids).await?;
        let allocation = Allocation {
            container: request.container.clone(),
            resource: resource.to_owned(),
            init: request.init,
            ids,
            boot_id: self.settings.boot_id.clone(),
            pre_start: plugin.options.pre_start_required,
            grant,
        };
        own.retain(|it| it.container != request.container || it.resource != resource);
        own.push(allocation.clone());
        let file = self.record_file(request);
        let save = move || {
            let saved = record::save(&file, &own);
            // Held until here, because the write goes on if this future is dropped.
            drop(guard);
            saved
        };
        spawn_blocking(save).await??;
        Ok(allocation)
    }

    /// A resource's plugin, and its healthy devices.
    fn plugin(&self, resource: &str) -> Result<(Plugin, Ids), Error> {
        let connected = self.registry.read(resource, |it| Some((it.plugin.clone()?, it.healthy.clone())));
        connected.flatten().ok_or(Error::NoPlugin)
    }

    fn record_file(&self, request: &Request) -> PathBuf {
        self.settings.pods_dir.join(&request.pod_uid).join(RECORD_FILE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_container_restarts_without_its_plugin_until_the_machine_reboots() {
        let dir = tempfile::tempdir().unwrap();
        let resources_file = dir.path().join("resources.json");
        std::fs::write(&resources_file, r#"["a.test/gpu"]"#).unwrap();
        let grant = Grant { cdi_devices: vec!["a.test/gpu=0".to_owned()], ..Grant::default() };
        let saved = Allocation {
            container: "main".to_owned(),
            resource: "a.test/gpu".to_owned(),
            boot_id: "first".to_owned(),
            grant: grant.clone(),
            ..Allocation::default()
        };
        std::fs::create_dir(dir.path().join("u")).unwrap();
        record::save(&dir.path().join("u").join(RECORD_FILE), &[saved]).unwrap();
        let manager = |boot_id: &str| {
            let (kubelet_dir, pods_dir) = (dir.path().to_owned(), dir.path().to_owned());
            let resources_file = resources_file.clone();
            Manager::open(Settings { kubelet_dir, resources_file, pods_dir, boot_id: boot_id.to_owned() }).unwrap()
        };
        let limits = [("a.test/gpu".to_owned(), 1), ("a.test/licence".to_owned(), 1)].into();
        let request = Request { pod_uid: "u".to_owned(), container: "main".to_owned(), init: false, limits };
        assert_eq!(manager("first").allocate(&request).await.unwrap(), [grant]);
        let error = manager("second").allocate(&request).await.unwrap_err().text();
        assert!(error.starts_with("cannot allocate a.test/gpu: its device plugin is not registered"), "{error}");
    }
}
