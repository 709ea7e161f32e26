//! Deletes Pods whose devices have a `NoExecute` taint that their claims do not
//! put up with, or not for any longer.
//!
//! Source: `pkg/controller/devicetainteviction`. Taints are those of
//! ResourceSlices; DeviceTaintRules are off by default upstream.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::api::resource::v1::{
    DeviceRequestAllocationResult, DeviceTaint, ResourceClaim, ResourceSlice,
};
use barque_api::tolerations::tolerates_device;
use barque_model::clock;
use barque_runtime::{
    Batch, Controller, Event, EventKind, EventSource, EventType, ObjectName, Picture, Planned, Reconcile,
    ReconcileContext,
};
use parking_lot::Mutex;

use crate::indexes::{Indexes, Typed, decode, pool_key};
use crate::resource_claims::{CLAIMS, has_claims};
use crate::{patch, pods};

const PODS: &str = "pods";
/// Storage name of lists of devices.
pub const SLICES: &str = "resourceslices.resource.k8s.io";

/// See the module's documentation.
pub struct DeviceTaintEviction {
    indexes: Arc<Indexes>,
    /// When (in the controller's own time) a Pod was first seen to be concerned:
    /// for taints that do not say when they were put.
    noticed: Mutex<HashMap<ObjectName, Duration>>,
}

/// The Pods that may use the devices of a claim.
fn users(claim: &Typed<ResourceClaim>) -> Vec<ObjectName> {
    let users = claim.value.status.iter().flat_map(|status| status.reserved_for.iter().flatten());
    let pods = users.filter(|user| user.resource == PODS);
    pods.map(|user| ObjectName::new(Arc::clone(&claim.record.key().object.namespace), user.name.as_str())).collect()
}

fn evicts(taint: &DeviceTaint) -> bool {
    taint.effect == "NoExecute"
}

/// For how long the claim that has a device puts up with a taint; `None` if for
/// ever.
fn patience(device: &DeviceRequestAllocationResult, taint: &DeviceTaint) -> Option<Duration> {
    let tolerations = device.tolerations.iter().flatten().filter(|toleration| tolerates_device(toleration, taint));
    let seconds: Vec<Option<i64>> = tolerations.map(|toleration| toleration.toleration_seconds).collect();
    if seconds.contains(&None) {
        return None;
    }
    let least = seconds.into_iter().flatten().min().unwrap_or(0);
    Some(Duration::from_secs(u64::try_from(least).unwrap_or(0)))
}

impl DeviceTaintEviction {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes, noticed: Mutex::default() }
    }

    /// The taints of a device for which Pods have to go.
    fn taints(&self, picture: &Picture, device: &DeviceRequestAllocationResult) -> Vec<DeviceTaint> {
        let slices = self.indexes.device_slices_of(picture, &pool_key(&device.driver, &device.pool));
        // Older ones are left over.
        let newest = slices.iter().map(|slice| slice.value.spec.pool.generation).max();
        let current = slices.iter().filter(|slice| Some(slice.value.spec.pool.generation) == newest);
        let devices = current.flat_map(|slice| slice.value.spec.devices.iter().flatten());
        let same = devices.filter(|other| other.name == device.device);
        same.flat_map(|device| device.taints.iter().flatten()).filter(|taint| evicts(taint)).cloned().collect()
    }

    /// How long a Pod may go on; `None` if nothing is wrong with its devices.
    fn time_left(&self, context: &ReconcileContext, pod: &Typed<Pod>) -> Option<Duration> {
        let noticed = self.noticed.lock().get(&pod.record.key().object).copied().unwrap_or(context.running_for);
        let undated = context.running_for.saturating_sub(noticed);
        let mut least = None::<Duration>;
        for claim in self.indexes.device_claims_of(context, pod.record.uid()) {
            let Some(claim) = decode::<ResourceClaim>(claim) else { continue };
            let Some(status) = &claim.value.status else { continue };
            // A claim that was made for the Pod may not be reserved for it yet.
            if !status.reserved_for.iter().flatten().any(|user| user.uid == pod.record.uid()) {
                continue;
            }
            let allocated = status.allocation.iter().flat_map(|allocation| &allocation.devices);
            for device in allocated.flat_map(|devices| devices.results.iter().flatten()) {
                for taint in self.taints(context, device) {
                    let Some(patience) = patience(device, &taint) else { continue };
                    let age =
                        taint.time_added.as_ref().and_then(|added| clock::age(context.now, added.0)).unwrap_or(undated);
                    let left = patience.saturating_sub(age);
                    least = Some(least.map_or(left, |earlier| earlier.min(left)));
                }
            }
        }
        least
    }
}

impl Controller for DeviceTaintEviction {
    fn name(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn source(&self) -> EventSource {
        EventSource("device-taint-eviction-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[PODS, CLAIMS, SLICES]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        match &*key.resource {
            PODS => has_claims(&event.record).then(|| key.object.clone()).into_iter().collect(),
            _ if event.kind == EventKind::Deleted => Vec::new(),
            CLAIMS => decode::<ResourceClaim>(Arc::clone(&event.record)).map(|claim| users(&claim)).unwrap_or_default(),
            _ => {
                let Some(slice) = decode::<ResourceSlice>(Arc::clone(&event.record)) else { return Vec::new() };
                let spec = &slice.value.spec;
                let mut taints = spec.devices.iter().flatten().flat_map(|device| device.taints.iter().flatten());
                if !taints.any(evicts) {
                    return Vec::new();
                }
                let claims = self.indexes.device_claims_from(snapshot, &pool_key(&spec.driver, &spec.pool.name));
                claims.iter().flat_map(users).collect()
            }
        }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let record = context.snapshot.find(PODS, &key.namespace, &key.name);
        let pod = record.and_then(|record| decode::<Pod>(Arc::clone(record)));
        let pod = pod.filter(|pod| pods::is_active(&pod.value) && !pods::node_name(&pod.value).is_empty());
        let left = pod.as_ref().and_then(|pod| self.time_left(context, pod));
        let (Some(pod), Some(left)) = (pod, left) else {
            self.noticed.lock().remove(key);
            return Reconcile::done();
        };
        self.noticed.lock().entry(key.clone()).or_insert(context.running_for);
        if !left.is_zero() {
            return Reconcile { requeue_after: Some(left), ..Reconcile::default() };
        }
        let why = "Device Taint manager: deleting due to NoExecute taint";
        let mark = pods::mark_disrupted(&pod, context.now, "DeletionByDeviceTaintManager", why);
        let reason = "DeviceTaintManagerEviction";
        let note = patch::note(PODS, &pod.record, EventType::Normal, reason, "Marking for deletion");
        let deletion = Planned { write: patch::delete(PODS, &pod.record), notes: vec![note] };
        let batches = vec![Batch::of(mark), Batch { writes: vec![deletion], ..Batch::default() }];
        Reconcile { batches, ..Reconcile::default() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::Cluster;

    /// A Pod that has a device.
    fn user(cluster: &mut Cluster, name: &str, device: &str, tolerations: Value) {
        let spec = json!({"nodeName": "n", "resourceClaims": [{"name": "gpu", "resourceClaimName": name}]});
        cluster.create(PODS, json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}));
        let uid = cluster.object(PODS, "default", name).unwrap().uid().to_owned();
        let result = json!({"request": "r", "driver": "d", "pool": "p", "device": device, "tolerations": tolerations});
        let status = json!({
            "allocation": {"devices": {"results": [result]}},
            "reservedFor": [{"resource": PODS, "name": name, "uid": uid}],
        });
        let metadata = json!({"name": name, "namespace": "default"});
        cluster.create(CLAIMS, json!({"metadata": metadata, "spec": {}, "status": status}));
    }

    fn leaving(cluster: &Cluster) -> Vec<String> {
        let pods = cluster.objects(PODS);
        pods.iter().filter(|pod| pod.is_terminating()).map(|pod| pod.name().to_owned()).collect()
    }

    #[test]
    fn pods_leave_tainted_devices() {
        let mut cluster = Cluster::with(|indexes| vec![Arc::new(DeviceTaintEviction::new(Arc::clone(indexes))) as _]);
        let toleration = |seconds: Value| json!([{"operator": "Exists", "tolerationSeconds": seconds}]);
        user(&mut cluster, "brief", "a", json!([]));
        user(&mut cluster, "patient", "a", toleration(json!(60)));
        user(&mut cluster, "stoic", "a", toleration(Value::Null));
        user(&mut cluster, "elsewhere", "b", json!([]));
        let slice = |generation: i64, taints: Value| {
            let devices = json!([{"name": "a", "taints": taints}, {"name": "b"}]);
            let pool = json!({"name": "p", "generation": generation, "resourceSliceCount": 1});
            let spec = json!({"driver": "d", "pool": pool, "devices": devices});
            json!({"metadata": {"name": format!("s{generation}")}, "spec": spec})
        };
        cluster.create(SLICES, slice(1, json!([{"key": "k", "effect": "NoSchedule"}])));
        cluster.settle();
        assert!(leaving(&cluster).is_empty(), "only NoExecute evicts");
        cluster.create(SLICES, slice(2, json!([{"key": "k", "effect": "NoExecute"}])));
        cluster.settle();
        assert_eq!(leaving(&cluster), ["brief"]);
        assert_eq!(cluster.told(), ["DeviceTaintManagerEviction: Marking for deletion"]);
        cluster.advance(Duration::from_secs(59));
        cluster.settle();
        assert_eq!(leaving(&cluster), ["brief"]);
        cluster.advance(Duration::from_secs(1));
        cluster.settle();
        assert_eq!(leaving(&cluster), ["brief", "patient"]);
    }
}
