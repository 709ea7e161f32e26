//! The routes. Those of ownership and adoption need no `volumes.ceph`, because users can write `rbd` volumes themselves.

use std::sync::Arc;
use std::time::Duration;

use barque_admin::routes::{AdoptCephVolumes, GetCephOwnership, ListCephImages};
use barque_admin::volumes::{AdoptedVolume, Adoption, CephImageList};
use barque_api::rbd::Ownership;
use barque_api::world::World;
use barque_api::{Reason, StatusError};
use barque_apiserver::Router;
use barque_backup::History;
use barque_master_core::ceph::Ceph;
use barque_pipeline::auth::User;
use barque_process::errors::chain;
use barque_raft::RaftStore;
use barque_store::{Snapshot, Store, StoreError};
use tracing::info;

use crate::plan::Refusal;
use crate::{adoption, inventory};

const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Further images without a volume are listed by their names alone.
const MAX_INSPECTED: usize = 50;

/// Adds the routes of ownership and adoption.
pub fn register(router: &mut Router, store: RaftStore, world: World) {
    let routes = Arc::new(Routes { store, world });
    router.route(&routes, Routes::ownership);
    router.route(&routes, Routes::adopt);
}

/// Adds the route that lists images.
pub fn register_images(router: &mut Router, store: RaftStore, world: World, ceph: Option<Ceph>) {
    router.route(&Arc::new(Images { routes: Routes { store, world }, ceph }), Images::list);
}

struct Images {
    routes: Routes,
    ceph: Option<Ceph>,
}

impl Images {
    async fn list(&self, _: &User, request: ListCephImages) -> Result<CephImageList, StatusError> {
        let ceph = self.ceph.as_ref().ok_or_else(|| StatusError::bad_request(Refusal::NoSetting.to_string()))?;
        let ((snapshot, epoch), mut list) = (self.routes.read().await?, CephImageList::default());
        let mut budget = 0..MAX_INSPECTED;
        let is_wanted =
            |image: &str| if request.image.is_empty() { budget.next().is_some() } else { image == request.image };
        let images = inventory::list(ceph, &snapshot, &ownership_in(&snapshot, epoch)?.owner, is_wanted).await;
        list.items = images.map_err(|error| StatusError::bad_request(chain(&error)))?;
        Ok(list)
    }
}

fn ownership_in(snapshot: &Snapshot, epoch: u32) -> Result<Ownership, StatusError> {
    adoption::ownership(snapshot, epoch)?
        .ok_or_else(|| StatusError::new(Reason::ServiceUnavailable, "the namespace kube-system does not exist yet"))
}

struct Routes {
    store: RaftStore,
    world: World,
}

fn unavailable(error: StoreError) -> StatusError {
    StatusError::new(Reason::ServiceUnavailable, error.to_string())
}

/// What an adoption would cover.
pub fn adoptable(snapshot: &Snapshot, epoch: u32) -> Result<Adoption, StatusError> {
    if History::of(snapshot)?.copy_of.is_some() {
        let text = "this cluster was restored with --copy, so it cannot adopt its original's Ceph volumes";
        return Err(StatusError::new(Reason::Conflict, text));
    }
    let mut response = Adoption::default();
    response.volumes.extend(adoption::unadopted(snapshot, epoch)?.into_iter().map(AdoptedVolume::of));
    response.is_needed = epoch > 0 && adoption::ownership(snapshot, epoch)?.is_none_or(|it| !it.has_adopted);
    response.awaited_nodes = barque_runtime::epoch::awaited(snapshot, epoch);
    Ok(response)
}

impl Routes {
    /// A linearizable snapshot, and its epoch.
    async fn read(&self) -> Result<(Arc<Snapshot>, u32), StatusError> {
        self.store.read_barrier(READ_TIMEOUT).await.map_err(unavailable)?;
        Ok((self.store.view().snapshot(), self.store.epoch().0))
    }

    async fn ownership(&self, _: &User, _: GetCephOwnership) -> Result<Ownership, StatusError> {
        let (snapshot, epoch) = self.read().await?;
        ownership_in(&snapshot, epoch)
    }

    async fn adopt(&self, user: &User, request: AdoptCephVolumes) -> Result<Adoption, StatusError> {
        let (snapshot, epoch) = self.read().await?;
        let response = adoptable(&snapshot, epoch)?;
        if request.confirm && response.is_needed {
            let ops = vec![adoption::adopt(epoch)];
            if !barque_master_core::records::commit(&self.store, &self.world, Vec::new(), ops)
                .await
                .map_err(unavailable)?
            {
                return Err(StatusError::new(Reason::Conflict, "the adoption was not stored; try again"));
            }
            info!(user = %user.name, epoch, "adopted the Ceph volumes of earlier epochs");
        }
        Ok(response)
    }
}
