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
use tokio::time::{Instant, sleep};

use super::{Manager, POLL};
use crate::docker::Handle;
use crate::member::Member;
use crate::pods::model::Desired;
use crate::pods::resume;
use crate::pressure::control::Control;

/// How long suspended Pods wait for a leader. Masters that boot with the node elect one in less.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after its grace period a Pod that cannot be killed still holds up its replacement.
const KILL_SECONDS: u64 = 30;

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
    let since = Instant::now();
    loop {
        let pod = Arc::clone(&desired.borrow());
        if !must_wait(workers, control, &pod, since.elapsed()) {
            return;
        }
        sleep(POLL).await;
    }
}

fn must_wait(workers: &Mutex<HashMap<String, Handle>>, control: &Control, pod: &Desired, waited: Duration) -> bool {
    workers.lock().iter().any(|(uid, it)| {
        let other = Arc::clone(&it.desired.borrow());
        let limit = other.grace_seconds().unsigned_abs().saturating_add(KILL_SECONDS);
        waited.as_secs() < limit && resume::waits_for(pod, &other) && !control.has_ended(uid)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::testing::desired;

    /// Keeps out a node that starts no Pod with a `hostPath`, because one container hangs in the kernel.
    #[test]
    fn a_replacement_waits_until_the_pod_has_ended_but_not_for_ever() {
        let volumes = json!([{"name": "v", "hostPath": {"path": "/v"}}]);
        let pod = desired(json!({"containers": [], "terminationGracePeriodSeconds": 5, "volumes": volumes}));
        let removed = watch::Sender::new(Arc::new(Desired { removed: true, ..pod.clone() }));
        let old = Handle { desired: removed, wake: Arc::default() };
        let (workers, control) = (Mutex::new(HashMap::from([("old".to_owned(), old)])), Control::default());
        for (has_ended, seconds, expected) in [(false, 34, true), (false, 35, false), (true, 0, false)] {
            control.set_ended("old", has_ended, None);
            assert_eq!(must_wait(&workers, &control, &pod, Duration::from_secs(seconds)), expected, "{seconds}");
        }
    }
}
