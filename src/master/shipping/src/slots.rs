//! Bounds the transfers that one master relays, so that no namespace can occupy them all.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const MAX_TRANSFERS: usize = 12;
const MAX_PER_NAMESPACE: usize = 4;

pub struct Slots {
    all: Arc<Semaphore>,
    namespaces: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Default for Slots {
    fn default() -> Self {
        Self { all: Arc::new(Semaphore::new(MAX_TRANSFERS)), namespaces: Mutex::default() }
    }
}

impl Slots {
    /// Waits for a slot, which is free again when the result is dropped. The caller sets the timeout.
    pub async fn take(&self, namespace: &str) -> [OwnedSemaphorePermit; 2] {
        let own = self.of(namespace).acquire_owned().await;
        [own, Arc::clone(&self.all).acquire_owned().await].map(|permit| permit.expect("nothing closes the semaphore"))
    }

    fn of(&self, namespace: &str) -> Arc<Semaphore> {
        let mut namespaces = self.namespaces.lock();
        namespaces.retain(|_, semaphore| semaphore.strong_count() > 0);
        let known = namespaces.get(namespace).and_then(Weak::upgrade);
        let semaphore = known.unwrap_or_else(|| Arc::new(Semaphore::new(MAX_PER_NAMESPACE)));
        namespaces.insert(namespace.to_owned(), Arc::downgrade(&semaphore));
        semaphore
    }
}
