//! What the leader has to do for each volume. Pure.

use std::collections::BTreeMap;

use barque_api::Object;
use barque_api::quantity::Quantity;
use barque_api::rbd::{self, Ownership, PROVISIONER, SECRET_NAME, SECRET_NAMESPACE};
use barque_api::volume_restore::SOURCE_KIND;
use barque_ceph::ImageClaim;
use barque_config::CephConfig;
use barque_controllers::provisioning::{self, CLAIMS, Request, VOLUMES, delete_with, note, patched};
use barque_runtime::{DeleteOptions, EventNote, EventType, Write};
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Record, Revision, Snapshot};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::adoption::{EPOCH, is_inherited, is_writable_rbd};

pub const ATTACHMENTS: &str = "volumeattachments.storage.k8s.io";
/// Holds a PersistentVolume until its image is deleted.
pub const FINALIZER: &str = "barque.dev/rbd-image";
/// Annotation of a provisioned PersistentVolume: the Ceph cluster that has its image.
pub const FSID: &str = "barque.dev/rbd-fsid";
/// Annotation of a provisioned PersistentVolume: the claim that its image records, as `NAMESPACE/NAME`.
const RECORDED_CLAIM: &str = "barque.dev/rbd-claim";
/// By the volume's name, from before its image is created until it exists. So a claim that is deleted meanwhile leaks nothing.
pub const CREATIONS: Table<Creation> = Table::new(registry::RBD_CREATIONS);
/// Deleting an image takes time in proportion to its size, even if it is empty.
const MAX_TIB: u64 = 64;
const CAPACITY: &[&str] = &["spec", "capacity", "storage"];

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Creation {
    pub fsid: String,
    pub pool: String,
}

/// What no call to Ceph would change.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Refusal {
    #[error("volumes.ceph is not set; see docs/applications/ceph.md")]
    NoSetting,
    #[error("access mode ReadWriteMany is not supported: an image has one writer")]
    Shared,
    #[error("a backup is restored only into a node-local claim; see docs/operate/move-to-ceph.md")]
    Backup,
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("unknown parameter {0:?}; expected pool or fsType")]
    Parameter(String),
    #[error("fsType {0:?} is not supported; expected ext4, xfs or btrfs")]
    FileSystem(String),
    #[error("the size must be at most {}Ti", MAX_TIB)]
    Size,
    #[error("the PersistentVolume {0} names the same image")]
    Alias(String),
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Creates the image, and then this volume.
    Create {
        volume: Object,
        bytes: u64,
    },
    /// Drops the [`Creation`] of a volume that exists.
    Complete,
    /// Removes what a [`Creation`] that is no longer wanted has left.
    Discard(Creation),
    /// Writes the image's owner and claim, and grows it.
    Update {
        volume: Object,
        bytes: u64,
        then: Write,
    },
    /// Deletes the image, unless the volume has changed since this revision.
    Delete {
        volume: Object,
        revision: Revision,
        then: Write,
    },
    Write(Write),
    Refuse(Refusal),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Task {
    pub action: Action,
    pub success: Option<EventNote>,
    /// The error is appended to its message.
    pub failure: Option<EventNote>,
}

impl From<Action> for Task {
    fn from(action: Action) -> Self {
        Self { action, success: None, failure: None }
    }
}

/// The pool and the name of a volume's image.
pub fn image_of(volume: &Object) -> (&str, &str) {
    let pool = volume.text(&["spec", "rbd", "pool"]);
    (if pool.is_empty() { "rbd" } else { pool }, volume.text(&["spec", "rbd", "image"]))
}

/// What a volume's image is to record. `None` if it has never had a claim, or was freed for another.
pub fn claim_of(volume: &Object) -> Option<ImageClaim> {
    let (text, mut claim) = (|path: &[&str]| volume.text(path).to_owned(), ImageClaim::default());
    [claim.namespace, claim.name] = ["namespace", "name"].map(|field| text(&["spec", "claimRef", field]));
    [claim.storage_class, claim.volume_mode] = ["storageClassName", "volumeMode"].map(|field| text(&["spec", field]));
    claim.fs_type = text(&["spec", "rbd", "fsType"]);
    (!claim.name.is_empty()).then_some(claim)
}

/// The `rbd` source of a provisioned volume.
pub fn source(config: &CephConfig, image: &str) -> Value {
    json!({
        "monitors": config.monitors, "pool": config.pool, "image": image, "user": config.user,
        "secretRef": {"namespace": SECRET_NAMESPACE, "name": SECRET_NAME}, "fsType": "ext4",
    })
}

fn claim_name(volume: &Object) -> String {
    ["namespace", "name"].map(|field| volume.text(&["spec", "claimRef", field])).join("/")
}

/// By the name of the PersistentVolume.
pub fn plan(
    snapshot: &Snapshot,
    config: Option<&CephConfig>,
    ownership: &Ownership,
) -> Result<BTreeMap<String, Task>, DecodeError> {
    let mut tasks = BTreeMap::new();
    for request in provisioning::requests(snapshot, PROVISIONER, FINALIZER) {
        let action = provision(&request, config, ownership).unwrap_or_else(Action::Refuse);
        let task = Task { action, success: Some(request.success), failure: Some(request.failure) };
        tasks.insert(request.volume.name().to_owned(), task);
    }
    for record in snapshot.list(VOLUMES, None) {
        let task = maintain(snapshot, record, ownership).or_else(|| config.and(record_claim(record, ownership)));
        tasks.extend(task.map(|task| (record.object().name().to_owned(), task)));
    }
    for (name, creation) in CREATIONS.all(snapshot)? {
        let action = match tasks.get(name).map(|task| &task.action) {
            Some(Action::Create { volume, .. }) if image_of(volume).0 == creation.pool => continue,
            _ if snapshot.find(VOLUMES, "", name).is_some() => Action::Complete,
            _ => Action::Discard(creation),
        };
        tasks.insert(name.to_owned(), action.into());
    }
    Ok(tasks)
}

fn size(quantity: Option<&Value>) -> Option<u64> {
    u64::try_from(Quantity::from_json(quantity?).ok()?.value()).ok()
}

fn allowed_size(quantity: Option<&Value>) -> Result<u64, Refusal> {
    size(quantity).filter(|bytes| *bytes <= (MAX_TIB << 40)).ok_or(Refusal::Size)
}

fn provision(request: &Request, config: Option<&CephConfig>, ownership: &Ownership) -> Result<Action, Refusal> {
    let config = config.ok_or(Refusal::NoSetting)?;
    let (mut spec, mut volume) = (request.spec.clone(), request.volume.clone());
    if spec.access_modes.iter().flatten().any(|mode| mode == "ReadWriteMany") {
        return Err(Refusal::Shared);
    }
    if let Some(mode) = spec.volume_mode.take() {
        volume.set(&["spec", "volumeMode"], json!(mode));
    }
    if spec.data_source_ref.as_ref().is_some_and(|source| source.kind == SOURCE_KIND) {
        return Err(Refusal::Backup);
    }
    if let Some(why) = provisioning::unsupported_claim(&spec) {
        return Err(Refusal::Unsupported(why));
    }
    let mut source = source(config, volume.name());
    for (name, value) in &request.parameters {
        match (name.as_str(), value.as_str()) {
            ("pool", _) | ("fsType", "ext4" | "xfs" | "btrfs") => source[name] = json!(value),
            ("fsType", _) => return Err(Refusal::FileSystem(value.clone())),
            _ => return Err(Refusal::Parameter(name.clone())),
        }
    }
    volume.set(&["spec", "rbd"], source);
    volume.set(&["metadata", "annotations", EPOCH], json!(ownership.owner.epoch.to_string()));
    let claim = claim_name(&volume);
    volume.set(&["metadata", "annotations", RECORDED_CLAIM], json!(claim));
    let bytes = allowed_size(volume.get(CAPACITY))?;
    Ok(Action::Create { volume, bytes })
}

fn maintain(snapshot: &Snapshot, record: &Record, ownership: &Ownership) -> Option<Task> {
    let volume: &Object = record.object();
    if !is_writable_rbd(volume) && !volume.finalizers().contains(&FINALIZER) {
        return None;
    }
    let [namespace, name, uid] = ["namespace", "name", "uid"].map(|field| volume.text(&["spec", "claimRef", field]));
    let claim = snapshot.find(CLAIMS, namespace, name).filter(|claim| claim.uid() == uid);
    let task = match claim {
        Some(claim) => grow(record, claim),
        None => reclaim(snapshot, record),
    };
    let stamp = json!({"metadata": {"annotations": {EPOCH: ownership.owner.epoch.to_string()}}});
    let then = patched(VOLUMES, record, stamp);
    if volume.annotation(EPOCH).is_none() {
        return Some(Action::Write(then).into());
    }
    let adopts = ownership.has_adopted && rbd::is_provisioned(volume) && is_inherited(volume, ownership.owner.epoch);
    // An image that is gone cannot be adopted, but its volume can be deleted.
    if !adopts || (claim.is_none() && task.is_some()) {
        return task;
    }
    Some(Task {
        action: Action::Update { volume: volume.clone(), bytes: 0, then },
        success: None,
        failure: Some(note(VOLUMES, record, EventType::Warning, "AdoptionFailed", "cannot adopt the image: ")),
    })
}

/// For a volume of an earlier release, and one that was bound to another claim, as a move to Ceph does.
fn record_claim(record: &Record, ownership: &Ownership) -> Option<Task> {
    let (volume, name): (&Object, String) = (record.object(), claim_name(record.object()));
    let is_own = rbd::is_provisioned(volume) && !is_inherited(volume, ownership.owner.epoch);
    if !is_own || volume.text(&["status", "phase"]) != "Bound" || volume.annotation(RECORDED_CLAIM) == Some(&name) {
        return None;
    }
    let then = patched(VOLUMES, record, json!({"metadata": {"annotations": {RECORDED_CLAIM: name}}}));
    Some(Action::Update { volume: volume.clone(), bytes: 0, then }.into())
}

/// The node then grows the file system, and updates the claim.
fn grow(record: &Record, claim: &Record) -> Option<Task> {
    let volume: &Object = record.object();
    let wanted = claim.object().get(&["spec", "resources", "requests", "storage"]);
    let is_bound = claim.object().text(&["spec", "volumeName"]) == volume.name();
    if !is_bound || !rbd::is_provisioned(volume) || size(wanted) <= size(volume.get(CAPACITY)) {
        return None;
    }
    let then = patched(VOLUMES, record, json!({"spec": {"capacity": {"storage": wanted}}}));
    let update = |bytes| Action::Update { volume: volume.clone(), bytes, then };
    let grown = "the image has grown; its node completes the resize while a Pod uses the volume";
    Some(Task {
        action: allowed_size(wanted).map_or_else(Action::Refuse, update),
        success: Some(note(CLAIMS, claim, EventType::Normal, "FileSystemResizeRequired", grown)),
        failure: Some(note(CLAIMS, claim, EventType::Warning, "VolumeResizeFailed", "cannot grow the image: ")),
    })
}

/// Follows the reclaim policy of a volume that has no claim.
fn reclaim(snapshot: &Snapshot, record: &Record) -> Option<Task> {
    let volume: &Object = record.object();
    let phase = volume.text(&["status", "phase"]);
    let deletes = volume.text(&["spec", "persistentVolumeReclaimPolicy"]) == "Delete" && rbd::is_provisioned(volume);
    if !volume.is_terminating() {
        // The phase lags behind an administrator who frees the volume for another claim.
        let is_released = phase == "Released" && !volume.text(&["spec", "claimRef", "uid"]).is_empty();
        let options = DeleteOptions { resource_version: Some(record.revision().to_string()), ..Default::default() };
        return (deletes && is_released).then(|| Action::Write(delete_with(VOLUMES, record, options)).into());
    }
    let mut others = volume.finalizers();
    if phase == "Bound" || !others.contains(&FINALIZER) {
        return None;
    }
    others.retain(|other| *other != FINALIZER);
    let then = patched(VOLUMES, record, json!({"metadata": {"finalizers": others}}));
    if !deletes {
        return Some(Action::Write(then).into());
    }
    let mut attachments = snapshot.list(ATTACHMENTS, None);
    if !others.is_empty()
        || attachments.any(|it| it.object().text(&["spec", "source", "persistentVolumeName"]) == volume.name())
    {
        return None;
    }
    let mut volumes = snapshot.list(VOLUMES, None).map(|other| other.object());
    let action = match volumes.find(|other| other.name() != volume.name() && image_of(other) == image_of(volume)) {
        Some(other) => Action::Refuse(Refusal::Alias(other.name().to_owned())),
        None => Action::Delete { volume: volume.clone(), revision: record.revision(), then },
    };
    let text = "cannot delete the image (with the reclaim policy Retain, only the volume is deleted): ";
    let failure = Some(note(VOLUMES, record, EventType::Warning, "VolumeFailedDelete", text));
    Some(Task { action, success: None, failure })
}
