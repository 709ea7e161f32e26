//! All that a snapshot says about each claim's backups. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_admin::volume_backups::VolumeBackup;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::node_volumes::{self, UNUSED};
use barque_api::volume_restore::{self, Restore};
use barque_api::{Object, volume_move};
use barque_config::VolumeBackupsConfig;
use barque_operations::volume::api::mounts;
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;
use barque_store::tables::DecodeError;

use crate::policy::Policy;
use crate::record::{RECORDS, Record};

pub const CLAIMS: &str = "persistentvolumeclaims";
pub const VOLUMES: &str = "persistentvolumes";

/// A claim, or the repository that a deleted one has left.
pub struct Claim {
    /// `NAMESPACE/CLAIM/ID`
    pub repository: String,
    pub object: Option<Arc<Object>>,
    /// The volume that it is bound to.
    pub volume: Option<Arc<Object>>,
    pub policy: Policy,
    pub record: Record,
    is_enabled: bool,
}

/// Why no node can take a claim's backup now.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    #[error("no running Pod mounts it")]
    Unmounted,
    #[error("its node {0} is not ready")]
    NotReady(String),
    #[error("the agent of its node {0} is too old or simulated")]
    TooOld(String),
}

/// Sorted by repository, and so by namespace and name.
pub fn all(snapshot: &Snapshot, config: &VolumeBackupsConfig) -> Result<Vec<Claim>, DecodeError> {
    let mut records: BTreeMap<&str, Record> = RECORDS.all(snapshot)?.into_iter().collect();
    let mut found = Vec::new();
    for object in snapshot.list(CLAIMS, None).map(|record| record.object()) {
        let Some(namespace) = snapshot.find("namespaces", "", object.namespace()).map(|it| it.object()) else {
            continue;
        };
        let repository = volume_restore::repository(namespace, object.name());
        let volume = snapshot.find(VOLUMES, "", object.text(&["spec", "volumeName"])).map(|it| it.object());
        found.push(Claim {
            record: records.remove(repository.as_str()).unwrap_or_default(),
            repository,
            volume: volume.filter(|volume| volume.text(&["spec", "claimRef", "uid"]) == object.uid()).cloned(),
            policy: Policy::of(config, [Some(namespace), Some(object)]),
            object: Some(Arc::clone(object)),
            is_enabled: config.enabled,
        });
    }
    found.extend(records.into_iter().map(|(repository, record)| {
        let (repository, policy) = (repository.to_owned(), Policy::of(config, [None, None]));
        Claim { repository, object: None, volume: None, policy, record, is_enabled: config.enabled }
    }));
    found.sort_by(|a, b| a.repository.cmp(&b.repository));
    Ok(found)
}

impl Claim {
    fn part(&self, index: usize) -> &str {
        self.repository.split('/').nth(index).unwrap_or_default()
    }

    pub fn namespace(&self) -> &str {
        self.part(0)
    }

    pub fn name(&self) -> &str {
        self.part(1)
    }

    pub fn uid(&self) -> Option<&str> {
        self.object.as_ref().map(|object| object.uid())
    }

    /// Whether it is of today's namespace with its name, and not of an earlier one.
    pub fn is_of_present_namespace(&self, snapshot: &Snapshot) -> bool {
        let namespace = snapshot.find("namespaces", "", self.namespace());
        namespace.is_some_and(|it| volume_restore::repository(it.object(), self.name()) == self.repository)
    }

    pub fn restore(&self) -> Option<Restore> {
        Restore::of(self.volume.as_ref()?)
    }

    pub fn newest(&self) -> Option<&VolumeBackup> {
        self.record.backups.iter().find(|backup| Some(backup.claim_uid.as_str()) == self.uid())
    }

    /// How many backups retention leaves; 0 for all. Nothing is removed by a rule that may be mistyped, before the
    /// cluster has seen the repository, or while the data may be only in an earlier backup.
    pub fn keep(&self) -> u64 {
        let is_in_doubt = self.record.unrestored.as_ref().is_some_and(|it| Some(it.claim_uid.as_str()) == self.uid());
        if is_in_doubt || self.newest().is_none() || self.policy.problem.is_some() { 0 } else { self.policy.keep }
    }

    /// Its record after a backup, with what is surprising in the repository's list.
    pub fn backed_up(&self, listed: Vec<barque_proto::v1::VolumeBackup>, warning: &str) -> Record {
        let (before, mut record) = (&self.record, self.record.succeeded(listed, warning));
        let created = self.volume.as_ref().map(|it| it.text(&["metadata", "creationTimestamp"]));
        if let Some(created) = created.and_then(|it| it.parse::<Timestamp>().ok()).filter(|_| self.newest().is_none()) {
            let previous = record.backups.iter().skip(1).find(|it| it.time < created.as_second());
            record.unrestored = previous.filter(|it| !before.knows(it)).cloned();
        }
        if record.backups.len() == 1 && !before.backups.is_empty() && self.keep() != 1 {
            record.warning = Some(format!("the bucket has lost its {} earlier backups", before.backups.len()));
        }
        record
    }

    /// Those that deleted claims of its name have left. No retention removes them.
    pub fn old_backups(&self) -> usize {
        self.record.backups.iter().filter(|backup| Some(backup.claim_uid.as_str()) != self.uid()).count()
    }

    /// Whether it is deleted, and has left no backup.
    pub fn is_obsolete(&self) -> bool {
        let record = &self.record;
        self.object.is_none()
            && record.backups.is_empty()
            && record.task.is_none()
            && (record.failures > 0 || record.restored.is_some())
            && !record.is_deleting
    }

    /// Whether a Pod may have written to it, and it is to stay.
    pub fn holds_data(&self) -> bool {
        let is_used = self.volume.as_ref().is_some_and(|it| it.annotation(UNUSED).is_none() && !it.is_terminating());
        is_used && self.object.as_ref().is_some_and(|object| !object.is_terminating())
    }

    pub fn is_scheduled(&self) -> bool {
        self.is_enabled && self.policy.is_wanted && self.holds_data()
    }

    /// Whether its data is on the way somewhere. A backup waits for that.
    pub fn is_in_transit(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.annotation(volume_move::MOVE).is_some())
            || self.restore().is_some_and(|restore| restore.phase != volume_restore::Phase::Failed)
    }

    /// Its Pods that have a node and have not ended.
    pub fn pods(&self, snapshot: &Snapshot) -> Vec<Arc<Object>> {
        let Some(claim) = &self.object else { return Vec::new() };
        // Most Pods have no claim, and need not be decoded.
        let may_mount = |pod: &&Arc<barque_store::Record>| {
            std::str::from_utf8(pod.bytes())
                .is_ok_and(|json| json.contains("\"claimName\"") || json.contains("\"ephemeral\""))
        };
        let pods = snapshot.list("pods", Some(claim.namespace())).filter(may_mount).map(|pod| pod.object_once());
        let is_live = |pod: &Object| {
            !pod.text(&["spec", "nodeName"]).is_empty()
                && !matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")
        };
        pods.filter(|pod| mounts(pod, claim) && is_live(pod)).collect()
    }

    /// The node that runs it. No other gets its repository's password.
    pub fn node(&self, snapshot: &Snapshot) -> Result<String, Unavailable> {
        if let Some(node) = self.volume.as_ref().and_then(|volume| node_volumes::node(volume)) {
            return check_node(snapshot, node).map(|()| node.to_owned());
        }
        let mut pods = self.pods(snapshot);
        pods.retain(|pod| pod.text(&["status", "phase"]) == "Running" && !pod.is_terminating());
        // One that names commands takes the more consistent backup.
        let has_commands = |pod: &Object| {
            ["command", "before", "after"].iter().any(|it| pod.annotation(&format!("barque.dev/backup-{it}")).is_some())
        };
        pods.sort_by_key(|pod| (!has_commands(pod), check_node(snapshot, pod.text(&["spec", "nodeName"])).is_err()));
        let node = pods.first().ok_or(Unavailable::Unmounted)?.text(&["spec", "nodeName"]);
        check_node(snapshot, node).map(|()| node.to_owned())
    }
}

/// Whether a node can be given a task.
pub fn check_node(snapshot: &Snapshot, name: &str) -> Result<(), Unavailable> {
    match snapshot.find("nodes", "", name).filter(|node| is_ready(node)) {
        None => Err(Unavailable::NotReady(name.to_owned())),
        Some(node) if node.object_once().label(volume_restore::NODE_LABEL).is_none() => {
            Err(Unavailable::TooOld(name.to_owned()))
        }
        Some(_) => Ok(()),
    }
}
