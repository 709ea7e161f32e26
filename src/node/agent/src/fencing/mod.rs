//! The node's side of fencing. See `docs/rfd/0017-fencing.md`.
//!
//! [`lease`] decides. The [`Keeper`] renews the lease and drives the watchdog. The Docker
//! runtime asks here before it starts anything, and stops the Pods whose lease has ended.

pub mod flush;
mod keeper;
pub mod lease;
pub mod ledger;
mod renewal;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use barque_api::fencing::opts_in;
use barque_api::machine::MachineIdentity;
use barque_api::uniqueness::{self, Tie};
use barque_api::volume_properties::fenced_data;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub use self::keeper::Keeper;
use self::lease::{Gate, Intent, Lease};
use crate::pods::decide::already_terminal;
use crate::pods::model::Desired;
use crate::watchdog::now;

/// Reason of the event of a Pod that has opted in, but runs without automatic failover.
pub const UNAVAILABLE: &str = "FencingUnavailable";
/// Reason of the event and of the container state of a Pod that may not start yet.
pub const WAITING: &str = "WaitingForLease";
/// Reason of the event and of the container state of a Pod that was stopped.
pub const LOST: &str = "FencingLeaseLost";

/// What the keeper shares with the runtime. No lock is held across I/O.
pub struct Fencing {
    pub lease: Mutex<Lease>,
    pub cluster_id: Mutex<String>,
    /// See `LeaseRequest.instance`.
    instance: Mutex<String>,
    /// See `LeaseRequest.obeyed_term`. Until there is one, every Pod that could fail over is `unconfirmed`.
    pub obeyed_term: Mutex<Option<u64>>,
    /// Why the watchdog is usable or not; `None` until it has been checked.
    pub watchdog: watch::Sender<Option<Result<String, String>>>,
    /// Why the last renewal granted nothing.
    problem: Mutex<Option<String>>,
    /// By Pod UID, the host paths that were found on the node's own disk. Locked after `lease`.
    pub on_own_disk: Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// Each [`Permit`] holds a reference.
    permits: Arc<()>,
    wake_keeper: Notify,
    pub wake_enforcer: Notify,
    /// For the task that records the first use of the lease on disk.
    pub wake_marker: Notify,
}

/// What a Pod's worker needs to know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    pub gate: Gate,
    /// See [`lease::Pod::stops`].
    pub stops: u32,
    /// Reason and message of a warning.
    pub notice: Option<(&'static str, String)>,
}

/// Held while mounts are requested, so that a stop cannot overtake them. Must not be held across a wait.
pub struct Permit {
    _count: Arc<()>,
}

impl Fencing {
    fn new(lease: Lease, cluster_id: String) -> Self {
        Self {
            lease: Mutex::new(lease),
            cluster_id: Mutex::new(cluster_id),
            instance: Mutex::default(),
            obeyed_term: Mutex::default(),
            watchdog: watch::Sender::new(None),
            problem: Mutex::default(),
            on_own_disk: Mutex::default(),
            permits: Arc::default(),
            wake_keeper: Notify::new(),
            wake_enforcer: Notify::new(),
            wake_marker: Notify::new(),
        }
    }

    /// Says in whose name the lease is renewed. A copy of a machine's memory must not speak for its original.
    pub fn identify(&self, machine: &MachineIdentity) {
        *self.instance.lock() = if machine.is_copy { "copy".to_owned() } else { machine.instance.clone() };
    }

    /// Changes the lease, and has keeper and runtime follow at once.
    pub fn change(&self, change: impl FnOnce(&mut Lease)) {
        let mut lease = self.lease.lock();
        change(&mut lease);
        if !lease.is_dormant() {
            self.wake_keeper.notify_one();
            self.wake_enforcer.notify_one();
            self.wake_marker.notify_one();
        }
    }

    /// Takes a covered Pod out of the lease, because its data in these paths would not follow it.
    pub fn tie_down(&self, desired: &Desired, paths: BTreeSet<String>) {
        let uid = desired.uid();
        self.change(|lease| {
            if lease.pods().get(uid).is_some_and(|pod| pod.intent == Intent::Cover) {
                self.on_own_disk.lock().insert(uid.to_owned(), paths);
                lease.track(uid, desired.namespace(), desired.name(), Intent::OptOut);
            }
        });
    }

    /// What [`Self::tie_down`] was told, unless those paths have been declared shared since.
    pub fn observed_tie(&self, desired: &Desired) -> Option<Tie> {
        let paths = self.on_own_disk.lock().get(desired.uid())?.clone();
        let path = fenced_data(&desired.pod, desired.claims()).into_iter().find(|path| paths.contains(*path))?;
        Some(Tie::HostPath(path.to_owned()))
    }

    /// What a Pod asks of the lease, by its assignment and by what the node has observed.
    pub fn intent(&self, desired: &Desired) -> Intent {
        match intent(desired) {
            Intent::Cover if self.observed_tie(desired).is_some() => Intent::OptOut,
            assigned => assigned,
        }
    }

    /// `None` for a Pod that the lease does not concern.
    pub fn standing(&self, uid: &str) -> Option<Standing> {
        let (gate, stops, is_covered) = {
            let lease = self.lease.lock();
            let pod = lease.pods().get(uid)?;
            (lease.gate(uid, now())?, pod.stops, pod.intent == Intent::Cover && !pod.revoked)
        };
        let notice = if !is_covered {
            None
        } else if gate == Gate::Open {
            let problem = self.watchdog.borrow().clone().and_then(Result::err);
            problem.map(|problem| (UNAVAILABLE, format!("The node has no usable watchdog: {problem}")))
        } else {
            let problem = self.problem.lock().clone();
            problem.map(|problem| (WAITING, format!("Containers start only under a fencing lease: {problem}")))
        };
        Some(Standing { gate, stops, notice })
    }

    /// Take it before reading the gate.
    pub fn permit(&self) -> Permit {
        Permit { _count: Arc::clone(&self.permits) }
    }

    /// Whether a worker may still be acting on a gate that has closed since.
    pub fn has_permits(&self) -> bool {
        Arc::strong_count(&self.permits) > 1
    }
}

/// What a Pod's assignment asks of the lease. One that is being deleted stays covered for its grace period.
pub fn intent(desired: &Desired) -> Intent {
    if desired.removed || already_terminal(desired) {
        Intent::End
    } else if opts_in(desired.pod.metadata.annotations.as_ref()) && tie(desired).is_none() {
        Intent::Cover
    } else {
        Intent::OptOut
    }
}

/// What keeps an opted-in Pod on this node, so that it could not fail over anyway.
pub fn tie(desired: &Desired) -> Option<Tie> {
    opts_in(desired.pod.metadata.annotations.as_ref()).then(|| uniqueness::tie(desired.spec(), desired.claims()))?
}

#[cfg(test)]
mod tests {
    use barque_api::fencing::{ANNOTATION, FENCE};
    use barque_api::typed;
    use serde_json::json;

    use super::*;
    use crate::pods::testing::desired;

    #[test]
    fn only_an_opted_in_pod_that_can_move_is_covered() {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        let mut pod = desired(json!({"containers": [], "volumes": volumes}));
        assert_eq!(intent(&pod), Intent::OptOut);
        Arc::make_mut(&mut pod.pod).metadata.annotations = Some([(ANNOTATION.to_owned(), FENCE.to_owned())].into());
        for (spec, expected) in [
            (json!({"nfs": {"server": "files", "path": "/data"}}), Intent::Cover),
            (json!({"local": {"path": "/data"}}), Intent::OptOut),
        ] {
            let volume = typed::from_value(json!({"metadata": {"name": "v"}, "spec": spec})).unwrap();
            pod.volumes.insert("data".to_owned(), Arc::new(volume));
            assert_eq!(intent(&pod), expected);
        }
        assert_eq!(tie(&pod), Some(Tie::Claim("data".to_owned())));
        assert_eq!(intent(&Desired { removed: true, ..pod }), Intent::End);
    }
}
