//! The routes of ownership and adoption. They need no `volumes.ceph`, because users can write `rbd` volumes themselves.

use std::sync::Arc;
use std::time::Duration;

use barque_admin::routes::{AdoptCephVolumes, GetCephOwnership};
use barque_admin::volumes::{AdoptedVolume, Adoption};
use barque_api::rbd::Ownership;
use barque_api::world::World;
use barque_api::{Reason, StatusError};
use barque_apiserver::{Router, User};
use barque_backup::History;
use barque_raft::RaftStore;
use barque_store::{Snapshot, Store, StoreError};
use tracing::info;

use crate::adoption;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds the routes.
pub fn register(router: &mut Router, store: RaftStore, world: World) {
    let routes = Arc::new(Routes { store, world });
    router.route(&routes, Routes::ownership);
    router.route(&routes, Routes::adopt);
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
        adoption::ownership(&snapshot, epoch)?
            .ok_or_else(|| StatusError::new(Reason::ServiceUnavailable, "the namespace kube-system does not exist yet"))
    }

    async fn adopt(&self, user: &User, request: AdoptCephVolumes) -> Result<Adoption, StatusError> {
        let (snapshot, epoch) = self.read().await?;
        let response = adoptable(&snapshot, epoch)?;
        if request.confirm && response.is_needed {
            let ops = vec![adoption::adopt(epoch)];
            if !barque_master::records::commit(&self.store, &self.world, Vec::new(), ops).await.map_err(unavailable)? {
                return Err(StatusError::new(Reason::Conflict, "the adoption was not stored; try again"));
            }
            info!(user = %user.name, epoch, "adopted the Ceph volumes of earlier epochs");
        }
        Ok(response)
    }
}
