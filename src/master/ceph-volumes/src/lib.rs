//! The masters' part in Ceph RBD volumes. See `docs/rfd/0029-ceph.md`.

mod adoption;
mod class;
pub mod health;
mod images;
mod inventory;
mod plan;
mod provisioner;
#[cfg(test)]
#[path = "../../../../tests/tools/fixtures/released.rs"]
mod released;
mod routes;
#[cfg(test)]
mod tests;
mod worker;

use std::sync::Arc;

use async_trait::async_trait;
use barque_master_core::ceph::Ceph;
use barque_runtime::{Duty, DutyContext, drive, run_controller};

pub use crate::adoption::{adoption_finding, adoption_hint, unadopted};
use crate::class::ClassController;
use crate::provisioner::Provisioner;
pub use crate::routes::{register, register_images};

/// The leader's duty. A master restarts when the setting that `ceph` is from changes.
pub fn duty(ceph: Option<Ceph>) -> Arc<dyn Duty> {
    Arc::new(CephVolumes { ceph })
}

struct CephVolumes {
    ceph: Option<Ceph>,
}

#[async_trait]
impl Duty for CephVolumes {
    fn name(&self) -> &'static str {
        "ceph-volumes"
    }

    async fn run(&self, context: DutyContext) {
        let images = drive(Provisioner::new(self.ceph.clone()), &context);
        let class = async {
            if let Some(ceph) = &self.ceph {
                run_controller(Arc::new(ClassController(ceph.clone())), context.clone()).await;
            }
        };
        tokio::join!(images, class, health::run(self.ceph.as_ref(), &context));
    }
}
