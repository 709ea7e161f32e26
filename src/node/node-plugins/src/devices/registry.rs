//! The resources that plugins have registered, and their devices.
//!
//! The names are kept on disk. After a restart they tell a resource whose plugin has yet to
//! register from one that an operator has put in the Node's status, which needs no allocation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::devices::plugin::Plugin;
use crate::devices::{Error, Ids, record};

const MAX_RESOURCES: usize = 256;

/// How many devices of a resource a node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Amount {
    /// All devices.
    pub capacity: usize,
    /// The healthy ones, in use or not.
    pub allocatable: usize,
}

#[derive(Default)]
pub struct Resource {
    /// Present from the plugin's first list of devices until its stream ends.
    pub plugin: Option<Plugin>,
    pub capacity: usize,
    pub healthy: Ids,
    /// Held from looking for free devices until their allocation is on disk.
    pub allocating: Arc<tokio::sync::Mutex<()>>,
}

pub struct Registry {
    /// Locked while it is written.
    file: Mutex<PathBuf>,
    resources: Mutex<BTreeMap<String, Resource>>,
    pub changed: Notify,
}

impl Registry {
    pub fn open(file: PathBuf) -> Result<Self, Error> {
        let names: BTreeSet<String> = record::load(&file)?;
        let resources = names.into_iter().map(|name| (name, Resource::default())).collect();
        Ok(Self { file: Mutex::new(file), resources: Mutex::new(resources), changed: Notify::new() })
    }

    /// Makes a resource known, first on disk. Blocks.
    pub fn add(&self, name: &str) -> Result<(), Error> {
        let file = self.file.lock();
        let mut names: BTreeSet<String> = self.resources.lock().keys().cloned().collect();
        if !names.insert(name.to_owned()) {
            return Ok(());
        }
        if names.len() > MAX_RESOURCES {
            let problem = format!("the node has {MAX_RESOURCES} resources; remove unused ones from {}", file.display());
            return Err(Error::Invalid(problem));
        }
        record::save(file.as_path(), &names)?;
        self.resources.lock().insert(name.to_owned(), Resource::default());
        self.changed.notify_one();
        Ok(())
    }

    /// `None` for a resource that no plugin has ever registered.
    pub fn read<T>(&self, name: &str, read: impl FnOnce(&Resource) -> T) -> Option<T> {
        self.resources.lock().get(name).map(read)
    }

    pub fn update(&self, name: &str, update: impl FnOnce(&mut Resource)) {
        if let Some(resource) = self.resources.lock().get_mut(name) {
            update(resource);
        }
        self.changed.notify_one();
    }

    pub fn amounts(&self) -> BTreeMap<String, Amount> {
        let amount = |it: &Resource| Amount { capacity: it.capacity, allocatable: it.healthy.len() };
        self.resources.lock().iter().map(|(name, resource)| (name.clone(), amount(resource))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out Nodes that go on offering the devices of a plugin that is gone.
    #[test]
    fn after_a_restart_a_resource_is_known_and_has_no_devices() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Registry::open(dir.path().join("resources.json")).unwrap();
        let registry = open();
        registry.add("a.test/gpu").unwrap();
        registry.update("a.test/gpu", |resource| resource.capacity = 2);
        registry.add("a.test/gpu").unwrap();
        assert_eq!(registry.amounts()["a.test/gpu"].capacity, 2);
        assert_eq!(open().amounts()["a.test/gpu"], Amount { capacity: 0, allocatable: 0 });
    }
}
