//! The masters' part in Ceph RBD volumes. See `docs/rfd/0029-ceph.md`.

pub mod health;

use std::sync::Arc;

use async_trait::async_trait;
use barque_master::ceph::Ceph;
use barque_raft::RaftStore;
use barque_runtime::{Duty, DutyContext};

/// The leader's duty. `ceph` is from [`Ceph::read`]: a master restarts when the setting changes.
pub fn duty(ceph: Option<Ceph>, store: RaftStore) -> Arc<dyn Duty> {
    Arc::new(CephVolumes { ceph, store })
}

struct CephVolumes {
    ceph: Option<Ceph>,
    store: RaftStore,
}

#[async_trait]
impl Duty for CephVolumes {
    fn name(&self) -> &'static str {
        "ceph-volumes"
    }

    async fn run(&self, context: DutyContext) {
        let images = context.token.revoked();
        tokio::join!(images, health::run(self.ceph.as_ref(), &context));
    }
}
