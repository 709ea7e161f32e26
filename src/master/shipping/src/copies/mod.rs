//! Gets images to the nodes that ask for them, and tells commands what a tag stands for.

mod fetch;
mod pin;
mod resolve;
mod supply;

use std::sync::Arc;
use std::time::Duration;

use barque_api::{Reason, StatusError};
use barque_apiserver::Router;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::Shipping;
use crate::search::Recent;

const MAX_SEARCHES: usize = 16;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// The gRPC service `ImageSupply`, and the routes for pins.
pub struct Copies {
    master: Arc<Shipping>,
    /// Two limits, so that no user's requests delay a failover.
    node_searches: Semaphore,
    user_searches: Semaphore,
    recent: Recent,
}

impl Copies {
    /// With the settings of `master`.
    pub fn new(master: Arc<Shipping>) -> Arc<Self> {
        let (node_searches, user_searches) = (Semaphore::new(MAX_SEARCHES), Semaphore::new(MAX_SEARCHES));
        Arc::new(Self { master, node_searches, user_searches, recent: Recent::default() })
    }

    /// Adds the routes.
    pub fn register(self: &Arc<Self>, router: &mut Router) {
        router.route(self, Self::image_defaults);
        router.route(self, Self::resolve_tag);
    }
}

async fn acquire(searches: &Semaphore) -> Result<SemaphorePermit<'_>, StatusError> {
    let permit = timeout(QUEUE_TIMEOUT, searches.acquire()).await.ok().and_then(Result::ok);
    permit.ok_or_else(|| StatusError::new(Reason::ServiceUnavailable, "the master is busy looking for other images"))
}
