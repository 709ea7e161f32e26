//! The masters' part in images that reach a node without a registry (RFD 0027).

mod agents;
mod bucket;
mod commits;
mod controller;
mod copies;
mod delivery;
mod departure;
mod findings;
mod inventory;
mod losses;
mod needs;
mod nodes;
mod placement;
mod plan;
mod pods;
mod quota;
mod records;
#[cfg(test)]
#[path = "../../../../tests/tools/fixtures/released.rs"]
mod released;
mod rights;
mod routes;
mod saving;
mod search;
mod selector;
mod slots;
mod spare;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Weak};

use barque_api::{Reason, StatusError};
use barque_apiserver::Router;
use barque_config::{ImagesConfig, S3Config, ServerConfig};
use barque_images::shipped::Name;
use barque_master_core::connections::Pool;
use barque_master_core::nodes::NodeStreams;
use barque_pipeline::pipeline::{Consistency, Pipeline};
use barque_process::errors::chain;
use barque_raft::RaftStore;
use barque_runtime::Duty;
use barque_store::{Op, Precondition};

pub use crate::copies::Copies;
pub use crate::departure::check_departure;
pub use crate::findings::add_findings;
pub use crate::inventory::{Inventory, Prospect};
pub use crate::losses::check_rollback;
use crate::records::{IMAGES, Image};

/// For a write that conflicts with others.
const WRITE_ATTEMPTS: usize = 20;

/// What a master needs for shipped images.
pub struct Shipping {
    /// For work that outlasts a request.
    this: Weak<Self>,
    store: RaftStore,
    pipeline: Arc<Pipeline>,
    streams: Arc<NodeStreams>,
    pool: Pool,
    slots: slots::Slots,
    jobs: commits::Jobs,
    /// Deliveries of one image to many nodes would otherwise conflict with each other.
    updating: tokio::sync::Mutex<()>,
    config: ImagesConfig,
    s3: Option<S3Config>,
    backs_up_volumes: bool,
    /// `ports.allAddresses`, which commands learn together with the defaults for images.
    all_addresses: bool,
}

impl Shipping {
    /// Takes the bucket and the section `images` from `config`, and reaches agents through `streams`.
    pub fn new(
        config: &ServerConfig,
        store: RaftStore,
        pipeline: Arc<Pipeline>,
        streams: Arc<NodeStreams>,
    ) -> Arc<Self> {
        let (pool, slots, jobs, updating) = Default::default();
        let backups = config.backups();
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            store,
            pipeline,
            streams,
            pool,
            slots,
            jobs,
            updating,
            config: config.images,
            s3: backups.s3.clone(),
            backs_up_volumes: backups.volumes.enabled,
            all_addresses: config.ports.serves_all_addresses(),
        })
    }

    /// The leader's controller.
    pub fn duty(self: &Arc<Self>) -> Arc<dyn Duty> {
        Arc::clone(self) as Arc<dyn Duty>
    }

    /// Adds the routes.
    pub fn register(self: &Arc<Self>, router: &mut Router) {
        router.route(self, Self::list_images);
        router.route(self, Self::begin_image);
        router.route(self, Self::write_image);
        router.route(self, Self::commit_image);
        router.route(self, Self::delete_image);
    }

    fn shared(&self) -> Arc<Self> {
        self.this.upgrade().expect("it is borrowed from its Arc")
    }

    /// False if a precondition failed.
    async fn propose(&self, preconditions: Vec<Precondition>, ops: Vec<Op>) -> Result<bool, StatusError> {
        let committed =
            barque_master_core::records::commit(&self.store, self.pipeline.world(), preconditions, ops).await;
        committed.map_err(|error| StatusError::new(Reason::ServiceUnavailable, chain(&error)))
    }

    /// Edits an image's present record, unless that has become another image's or another namespace's.
    async fn update(&self, image: &Image, edit: impl Fn(&mut Image)) -> Result<(), StatusError> {
        let name = image.name();
        let _turn = self.updating.lock().await;
        for _ in 0..WRITE_ATTEMPTS {
            let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
            let stored = records::get(&snapshot, name)?.filter(|stored| {
                stored.contents() == image.contents()
                    && (image.namespace_uid.is_none() || image.namespace_uid == stored.namespace_uid)
            });
            let stored = stored.ok_or_else(|| not_shipped(name))?;
            let mut next = stored.clone();
            edit(&mut next);
            let unchanged = IMAGES.unchanged(&snapshot, &records::key(name));
            if next == stored || self.propose(vec![unchanged], vec![next.put()]).await? {
                return Ok(());
            }
        }
        Err(contended())
    }
}

fn not_shipped(name: &Name) -> StatusError {
    StatusError::new(Reason::NotFound, format!("the image {name} has not been shipped, or was deleted"))
}

fn contended() -> StatusError {
    StatusError::new(Reason::ServiceUnavailable, "the namespace's images keep changing; try again")
}
