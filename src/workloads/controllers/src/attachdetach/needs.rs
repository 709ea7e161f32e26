//! Which volumes the Pods of a node need attached, and how attachments are
//! named.

use std::sync::Arc;

use barque_api::Object;
use barque_api::hex;
use barque_api::iscsi::{self, Sharing};
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::rbd;
use barque_api::validation::Fields as _;
use barque_runtime::{Record, Snapshot};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::binder::{CLAIMS, VOLUMES};
use crate::indexes::Typed;
use crate::protection::claims_of;

use super::DRIVERS;

/// Annotation of a node that wants the volumes of ended Pods left attached.
const KEEPS_ENDED: &str = "volumes.kubernetes.io/keep-terminated-pod-volumes";
/// What names of CSI volumes begin with in the status of a node.
const CSI: &str = "kubernetes.io/csi/";

/// Name of the attachment of a volume to a node: kubelets and drivers compute
/// the same.
fn attachment_name(driver: &str, handle: &str, node: &str) -> String {
    let digest = Sha256::new().chain_update(handle).chain_update(driver).chain_update(node).finalize();
    format!("csi-{}", hex::encode(&digest))
}

/// Whether an attachment is named as [`attachment_name`] does.
pub fn is_attachment_name(name: &str) -> bool {
    name.strip_prefix("csi-").is_some_and(|digits| digits.len() == 64 && digits.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// The attachment that an entry in the status of a node is about; `None` for
/// volumes that no CSI driver serves.
pub fn attachment_of(reported: &str, node: &str) -> Option<String> {
    let (driver, handle) = reported.strip_prefix(CSI)?.split_once('^')?;
    Some(attachment_name(driver, handle, node))
}

/// A volume that Pods on a node need attached.
pub struct Need {
    /// Name of the attachment.
    pub attachment: String,
    /// Name of the PersistentVolume.
    pub volume: String,
    /// The volume's name in the status of nodes.
    pub reported_as: String,
    /// Whether only one node at a time may have it.
    pub is_exclusive: bool,
    /// The Pods.
    pub pods: Vec<Arc<Record>>,
    driver: String,
    node: String,
}

impl Need {
    /// `None` if the volume is not one that gets attached.
    fn new(snapshot: &Snapshot, volume: &Object, node: &str) -> Option<Self> {
        let spec = volume.at("spec");
        if let Some(source) = spec.given("iscsi") {
            let handle = iscsi::handle(source.text("iqn"), source.int("lun").unwrap_or_default());
            return Some(Self::built_in(volume, source, iscsi::ATTACHER, &handle, node));
        }
        if let Some(source) = spec.given("rbd") {
            let handle = rbd::handle(source.text("pool"), source.text("image"));
            return Some(Self::built_in(volume, source, rbd::ATTACHER, &handle, node));
        }
        let csi = spec.given("csi")?;
        let (driver, handle) = (csi.text("driver"), csi.text("volumeHandle"));
        // Drivers that do not describe themselves want attachments.
        let described = snapshot.find(DRIVERS, "", driver).map(|driver| driver.object().at("spec"));
        if described.is_some_and(|spec| spec.at("attachRequired") == &json!(false)) {
            return None;
        }
        let modes: Vec<&str> = spec.texts("accessModes").collect();
        let is_shared = modes.is_empty() || modes.iter().any(|mode| matches!(*mode, "ReadWriteMany" | "ReadOnlyMany"));
        Some(Self {
            attachment: attachment_name(driver, handle, node),
            volume: volume.name().to_owned(),
            reported_as: format!("{CSI}{driver}^{handle}"),
            is_exclusive: !is_shared,
            pods: Vec::new(),
            driver: driver.to_owned(),
            node: node.to_owned(),
        })
    }

    /// An `iscsi` or `rbd` volume goes by the names of a CSI volume, with a built-in attacher.
    fn built_in(volume: &Object, source: &Value, attacher: &str, handle: &str, node: &str) -> Self {
        let spec = volume.at("spec");
        let modes: Vec<&str> = spec.texts("accessModes").collect();
        let sharing = Sharing::of(&modes, source.flag("readOnly"), spec.text("volumeMode") == "Block");
        Self {
            attachment: attachment_name(attacher, handle, node),
            volume: volume.name().to_owned(),
            reported_as: format!("{CSI}{attacher}^{handle}"),
            is_exclusive: sharing == Sharing::Exclusive,
            pods: Vec::new(),
            driver: attacher.to_owned(),
            node: node.to_owned(),
        }
    }

    /// The object that asks for it.
    pub fn to_attachment(&self) -> Object {
        let value = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment",
            "metadata": {"name": self.attachment},
            "spec": {
                "attacher": self.driver, "nodeName": self.node, "source": {"persistentVolumeName": self.volume},
            },
        });
        Object::from_value(value).unwrap_or_default()
    }

    /// Whether one of a Pod's claims is bound to the volume.
    pub fn is_used_by(&self, snapshot: &Snapshot, pod: &Typed<Pod>) -> bool {
        let namespace = &pod.record.key().object.namespace;
        let mut volumes = claims_of(&pod.value).filter_map(|claim| bound_volume(snapshot, namespace, &claim));
        volumes.any(|volume| volume.name() == self.volume)
    }
}

/// What the Pods of a node need.
#[derive(Default)]
pub struct Needs {
    /// Each volume once.
    pub volumes: Vec<Need>,
    /// Some claim is not bound yet.
    pub incomplete: bool,
}

impl Needs {
    /// The needs of the Pods that are bound to a node.
    pub fn of(snapshot: &Snapshot, node: &Object, pods: &[Typed<Pod>]) -> Self {
        let mut needs = Self::default();
        let keeps_ended = node.annotation(KEEPS_ENDED) == Some("true");
        for Typed { record: pod, value } in pods {
            let mut claims = claims_of(value).peekable();
            if claims.peek().is_none() || (!keeps_ended && has_ended(pod.object())) {
                continue;
            }
            for claim in claims {
                let Some(volume) = bound_volume(snapshot, &pod.key().object.namespace, &claim) else {
                    needs.incomplete = true;
                    continue;
                };
                let known = needs.volumes.iter_mut().find(|need| need.volume == volume.name());
                if let Some(need) = known {
                    need.pods.push(Arc::clone(pod));
                } else if let Some(need) = Need::new(snapshot, volume, node.name()) {
                    needs.volumes.push(Need { pods: vec![Arc::clone(pod)], ..need });
                }
            }
        }
        needs
    }
}

/// Whether nothing of a Pod runs, or ever will again.
fn has_ended(pod: &Object) -> bool {
    let status = pod.at("status");
    let has_stopped = |container: &Value| {
        let state = container.at("state");
        state.given("terminated").or_else(|| state.given("waiting")).is_some()
    };
    matches!(status.text("phase"), "Succeeded" | "Failed")
        || (pod.is_terminating() && status.list("containerStatuses").iter().all(has_stopped))
}

/// The volume that a claim is bound to, if both sides say so.
fn bound_volume<'a>(snapshot: &'a Snapshot, namespace: &str, claim: &str) -> Option<&'a Object> {
    let claim = snapshot.find(CLAIMS, namespace, claim)?.object();
    let volume = snapshot.find(VOLUMES, "", claim.text(&["spec", "volumeName"]))?.object();
    let is_bound = claim.text(&["status", "phase"]) == "Bound";
    (is_bound && volume.text(&["spec", "claimRef", "uid"]) == claim.uid()).then_some(&**volume)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_that_kubelets_compute() {
        // printf vol-1ebs.csi.aws.comn1 | sha256sum
        let name = "csi-ddbfb4470da740e26d0871a8e7cbfaaea0fe241c682170c176b52f44abb4a3be";
        assert_eq!(attachment_name("ebs.csi.aws.com", "vol-1", "n1"), name);
        assert_eq!(attachment_of("kubernetes.io/csi/ebs.csi.aws.com^vol-1", "n1").as_deref(), Some(name));
        assert_eq!(attachment_of("kubernetes.io/iscsi/10.0.0.1:iqn:0", "n1"), None);
        assert!(is_attachment_name(name));
        assert!(!is_attachment_name("csi-mine"));
    }

    #[test]
    fn a_pod_has_ended_when_nothing_runs_or_will_run() {
        let has_ended = |is_deleted: bool, phase: &str, states: &[&str]| {
            let containers: Vec<Value> = states.iter().map(|state| json!({"state": {*state: {}}})).collect();
            let deletion = is_deleted.then_some("2026-01-01T00:00:00Z");
            let status = json!({"phase": phase, "containerStatuses": containers});
            let pod = json!({"metadata": {"deletionTimestamp": deletion}, "status": status});
            has_ended(&Object::from_value(pod).unwrap())
        };
        assert!(has_ended(false, "Succeeded", &["terminated"]));
        assert!(!has_ended(false, "Running", &["terminated"]), "it may be restarted");
        assert!(!has_ended(true, "Running", &["terminated", "running"]));
        assert!(has_ended(true, "Running", &["terminated", "waiting"]));
        assert!(has_ended(true, "Pending", &[]));
    }
}
