//! The `FailedMount` events of a Pod that must not start yet, and so has no mount to report them.
//!
//! This only reads. A mount would claim the volume as soon as it is free, while the Pod's twin may still run.

use std::sync::Arc;

use crate::csi::manager::Goal;
use crate::csi::record::Record;
use crate::csi::task::{POLLS_PER_EVENT, QUIET_ATTACH_POLLS, QUIET_POLLS, failure_message, poll_delay};
use crate::csi::{Error, Manager, Request, Volume, api, node};

impl Manager {
    /// Reports which of a waiting Pod's volumes another Pod has, or are not attached to this node, in the
    /// words and at the pace of a mount. Mounts nothing, and runs until it is dropped.
    pub async fn report_contention(self: Arc<Self>, volumes: Vec<Volume>) {
        for polls in 0..u32::MAX {
            for volume in &volumes {
                self.poll_contention(volume, polls).await;
            }
            tokio::time::sleep(poll_delay(polls)).await;
        }
    }

    async fn poll_contention(&self, volume: &Volume, polls: u32) {
        let own = Record::new(&self.settings.root, volume);
        // A mount that is under way reports for itself.
        if self.mounts.lock().get(&own.target).is_some_and(|mount| matches!(mount.goal, Goal::Mounted(_))) {
            return;
        }
        let checked = match polls % POLLS_PER_EVENT {
            QUIET_POLLS => self.check_exclusive(volume, &own),
            QUIET_ATTACH_POLLS => self.check_attached(volume, &own).await,
            _ => Ok(()),
        };
        match checked {
            Ok(()) => {}
            Err(error @ (Error::InUse | Error::NotAttached(_))) => {
                let message = failure_message("MountVolume.SetUp", volume, &error);
                self.host.event(&volume.pod, "Warning", "FailedMount", &message);
            }
            Err(error) => tracing::debug!(volume = volume.name, error = error.text(), "cannot check an attachment"),
        }
    }

    async fn check_attached(&self, volume: &Volume, own: &Record) -> Result<(), Error> {
        let is_attachable = if let Some(source) = &volume.built_in {
            source.is_disk() && volume.claim.is_some()
        } else {
            volume.is_attachable(&api::driver_spec(&*self.host, &volume.source.driver).await?)
        };
        if !is_attachable {
            return Ok(());
        }
        let node = self.host.request(&node::node_path(self), Request::Get).await?;
        if node::is_attached(&node, &own.unique_name()) {
            Ok(())
        } else {
            Err(Error::NotAttached(volume.attachment(&self.settings.node)))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io;
    use std::path::Path;

    use async_trait::async_trait;
    use barque_api::k8s_openapi::api::core::v1::Pod;
    use barque_api::k8s_openapi::jiff::Timestamp;
    use barque_api::typed;
    use parking_lot::Mutex;
    use serde_json::{Value, json};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::csi::{Host, Settings};

    struct MockHost {
        /// Both the Node and the CSIDriver.
        object: Value,
        events: Arc<Mutex<Vec<String>>>,
    }

    #[async_trait]
    impl Host for MockHost {
        async fn request(&self, _path: &str, request: Request) -> Result<Value, Error> {
            assert!(matches!(request, Request::Get));
            Ok(self.object.clone())
        }

        fn event(&self, _pod: &Pod, kind: &str, reason: &str, message: &str) {
            self.events.lock().push(format!("{kind} {reason} {message}"));
        }

        fn changed(&self, _pod_uid: &str) {}

        async fn apply_fs_group(&self, _pod: &Pod, _volume: &Path) -> io::Result<()> {
            Ok(())
        }

        fn now(&self) -> Timestamp {
            Timestamp::UNIX_EPOCH
        }
    }

    fn volume_of(uid: &str) -> Volume {
        let pod = json!({"metadata": {"name": uid, "namespace": "n", "uid": uid}, "spec": {
            "containers": [{"name": "main", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]}});
        let volume = json!({"metadata": {"name": "pv"},
            "spec": {"accessModes": ["ReadWriteOncePod"], "csi": {"driver": "d", "volumeHandle": "h"}}});
        let bound = BTreeMap::from([("c".to_owned(), Arc::new(typed::from_value(volume).unwrap()))]);
        Volume::of(&Arc::new(typed::from_value(pod).unwrap()), &bound).remove(0)
    }

    /// The events of a waiting Pod in one period. With `is_published`, another Pod on the node has its volume.
    async fn events(object: Value, is_published: bool) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings {
            node: "n1".to_owned(),
            root: dir.path().join("kubelet"),
            state_dir: dir.path().join("state"),
            boot_id: String::new(),
        };
        // None of the manager's own tasks runs.
        let shutdown = CancellationToken::new();
        shutdown.cancel();
        let events = Arc::new(Mutex::new(Vec::new()));
        let host = MockHost { object, events: Arc::clone(&events) };
        let manager = Manager::start(settings, Box::new(host), shutdown).unwrap();
        let (first, second) = (volume_of("first"), volume_of("second"));
        manager.mount(&first);
        manager.mounts.lock().get_mut(&manager.path(&first)).unwrap().record.published = is_published;
        for polls in 0..POLLS_PER_EVENT {
            manager.poll_contention(&first, polls).await;
            manager.poll_contention(&second, polls).await;
        }
        assert!(!manager.has_mounts("second"));
        events.lock().clone()
    }

    #[tokio::test]
    async fn a_waiting_pod_gets_failed_mount_for_a_contended_volume() {
        let failed = |why: &str| format!("Warning FailedMount MountVolume.SetUp failed for volume \"pv\" : {why}");
        let attached = json!({"status": {"volumesAttached": [{"name": "kubernetes.io/csi/d^h"}]}});
        let in_use = failed("the volume is ReadWriteOncePod, and already in use by another pod");
        assert_eq!(events(attached.clone(), true).await, [in_use]);

        let attachment = volume_of("second").attachment("n1");
        let elsewhere = format!("the volume is not attached to this node yet; see VolumeAttachment {attachment}");
        assert_eq!(events(json!({}), false).await, [failed(&elsewhere)]);

        assert!(events(attached, false).await.is_empty());
        assert!(events(json!({"spec": {"attachRequired": false}}), false).await.is_empty());
    }
}
