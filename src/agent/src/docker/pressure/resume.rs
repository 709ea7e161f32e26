//! The way back from a graceful shutdown.
//!
//! Pods that a shutdown stops are reported as failed, and their controllers replace
//! them. That takes a leader. So the node *suspends* those that [`resume`] allows: it
//! keeps their files, and their assignment as it was. If no leader responds after the
//! boot, they start again as after a power cut, until one says that they have ended.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{Control, Manager, POLL};
use crate::docker::Handle;
use crate::member::Member;
use crate::pods::model::Desired;
use crate::pods::resume;

/// How long suspended Pods wait for a leader. Masters that boot with the node elect one in less.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

impl Manager {
    /// Chooses the Pods to suspend, before the cluster hears of the shutdown; returns their uids.
    pub(super) fn suspend(&self, member: &Member) -> BTreeSet<String> {
        let mut pods: Vec<_> = self.runtime.workers.lock().values().map(|it| it.desired.borrow().clone()).collect();
        pods.retain(|pod| resume::is_resumable(pod));
        // Nothing wants a Pod without a controller back once its end is recorded.
        let controlled = pods.iter().filter(|pod| resume::controller(pod).is_some());
        member.freeze(&controlled.map(|pod| pod.uid()).collect());
        pods.iter().map(|pod| pod.uid().to_owned()).collect()
    }

    pub(super) async fn resume_without_leader(&self) {
        sleep(LEADER_TIMEOUT).await;
        if self.control().stop_waiting_for_leader() {
            self.runtime.wake_all();
        }
    }
}

/// Holds a new Pod back while one that it replaces still runs; see [`resume::waits_for`].
pub(in crate::docker) async fn wait_for_replaced(
    workers: &Mutex<HashMap<String, Handle>>,
    control: &Control,
    desired: &watch::Receiver<Arc<Desired>>,
) {
    let must_wait = || {
        let pod = Arc::clone(&desired.borrow());
        workers.lock().iter().any(|(uid, it)| resume::waits_for(&pod, &it.desired.borrow()) && !control.has_ended(uid))
    };
    while must_wait() {
        sleep(POLL).await;
    }
}
