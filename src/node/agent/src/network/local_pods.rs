//! Keeps [`barque_network::local_pods`] up to date with the statuses of Pod workers.

use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::PodStatus;

use super::Network;

impl Network {
    /// Takes in a Pod's status, so that the node's Services and DNS follow it without masters.
    pub fn set_pod_status(&self, uid: &str, status: &PodStatus) {
        if self.local_pods.lock().set(uid, status) {
            self.local_pods_changed.notify_one();
        }
    }

    /// Forgets Pods that have left the node, and stores the others.
    pub(super) fn save_local_pods(&self) {
        // Until then its directory may not exist.
        if self.node().is_none() {
            return;
        }
        // Locked first: a Pod is in the inputs before its worker reports.
        let mut local = self.local_pods.lock();
        let inputs = Arc::clone(&self.inputs.borrow());
        local.retain(|uid| inputs.pods.contains_key(uid));
        local.save();
    }
}
