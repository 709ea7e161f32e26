//! Connects the CSI volume manager to the Docker runtime and its Pod workers.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::{Node, Pod};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_csi::{Error, Host, Manager, Request, Settings, Volume};
use barque_mounts::FsGroup;
use barque_proto::v1::AgentEvent;
use reqwest::Method;
use serde_json::Value;

use super::DockerRuntime;
use super::worker::{Shared, Worker};
use crate::api_client::ApiClient;
use crate::node::line_of;
use crate::pods::decide::{Action, Decision};
use crate::pods::model::{Desired, Volumes};
use crate::volumes::Source;
use crate::{AgentError, Options};

/// The default of [`Options::kubelet_dir`].
const KUBELET_DIR: &str = "/var/lib/kubelet";
/// In the data directory.
pub(super) const STATE_DIR: &str = "csi";
/// Asks the attach/detach controller to serve this node.
const CONTROLLER_MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// [`Options::kubelet_dir`] or its default, as an absolute path.
pub(super) fn kubelet_dir(options: &Options) -> Result<PathBuf, AgentError> {
    let root = options.kubelet_dir.as_deref().unwrap_or(Path::new(KUBELET_DIR));
    std::path::absolute(root).map_err(AgentError::file("find kubeletDir", root))
}

impl DockerRuntime {
    /// Enables CSI volumes. Call it before the first Pod arrives.
    pub(crate) fn start_csi(self: &Arc<Self>, options: &Options, node: &mut Node) -> Result<(), AgentError> {
        let settings = Settings {
            node: options.node_name.clone(),
            root: kubelet_dir(options)?,
            state_dir: options.data_dir.join(STATE_DIR),
            boot_id: line_of("/proc/sys/kernel/random/boot_id"),
        };
        let host = AgentHost {
            runtime: Arc::downgrade(self),
            api: ApiClient::new(options.tls.clone(), self.watch_services()),
            world: self.shared.engine.world.clone(),
        };
        let manager = Manager::start(settings, Box::new(host), self.shutdown.clone());
        let _ = self.shared.csi.set(manager.map_err(|error| AgentError::Csi(Box::new(error)))?);
        node.metadata.annotations.get_or_insert_default().insert(CONTROLLER_MANAGED.to_owned(), "true".to_owned());
        Ok(())
    }
}

impl Shared {
    /// Where a Pod's CSI volumes are, by their names.
    pub(super) fn csi_sources(&self, desired: &Desired) -> Vec<(String, Source)> {
        let mut sources = Vec::new();
        let Some(csi) = self.csi.get() else { return sources };
        for volume in Volume::of(&desired.pod, &desired.volumes) {
            sources.extend(volume.names.iter().map(|name| (name.clone(), Source::Path(csi.path(&volume)))));
        }
        sources
    }

    /// Starts unmounting. The Pod's containers and `subPath` mounts must be gone.
    pub(super) fn unmount_csi(&self, uid: &str) {
        if let Some(csi) = self.csi.get() {
            csi.unmount(uid);
        }
    }

    /// While this holds the Pod's object stays, which protects its claims from deletion.
    pub(super) fn has_csi_mounts(&self, uid: &str) -> bool {
        self.csi.get().is_some_and(|csi| csi.has_mounts(uid))
    }
}

impl Worker {
    /// Has CSI volumes mounted along with the Pod's others, and postpones starts until they are.
    pub(super) fn mount_csi(&self, desired: &Desired, decision: &mut Decision) {
        if decision.stopped || matches!(self.memory.volumes, Volumes::Missing) {
            return;
        }
        let (csi, volumes) = (self.shared.csi.get(), Volume::of(&desired.pod, &desired.volumes));
        if let Some(csi) = csi {
            for volume in &volumes {
                csi.mount(volume);
            }
        }
        let starts = |action: &Action| matches!(action, Action::CreateSandbox { .. } | Action::Start { .. });
        if decision.actions.iter().any(starts)
            && !volumes.iter().all(|volume| csi.is_some_and(|csi| csi.is_ready(volume)))
        {
            decision.actions.retain(|action| !starts(action));
        }
    }
}

struct AgentHost {
    runtime: Weak<DockerRuntime>,
    api: ApiClient,
    world: World,
}

#[async_trait]
impl Host for AgentHost {
    async fn request(&self, path: &str, request: Request) -> Result<Value, Error> {
        let (method, body) = match &request {
            Request::Get => (Method::GET, None),
            Request::Create(object) => (Method::POST, Some(object)),
            Request::Patch(patch) => (Method::PATCH, Some(patch)),
        };
        self.api
            .request(method, path, body)
            .await
            .map_err(|error| Error::Api { code: error.code, message: error.message })
    }

    fn event(&self, pod: &Pod, kind: &str, reason: &str, message: &str) {
        let Some(runtime) = self.runtime.upgrade() else { return };
        runtime.shared.outbox.event(AgentEvent {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            name: pod.metadata.name.clone().unwrap_or_default(),
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            kind: "Pod".to_owned(),
            r#type: kind.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            field_path: String::new(),
        });
    }

    fn changed(&self, pod_uid: &str) {
        let Some(runtime) = self.runtime.upgrade() else { return };
        if let Some(worker) = runtime.workers.lock().get(pod_uid) {
            worker.wake.notify_one();
        }
    }

    async fn apply_fs_group(&self, pod: &Pod, volume: &Path) -> io::Result<()> {
        let context = pod.spec.as_ref().and_then(|spec| spec.security_context.clone()).unwrap_or_default();
        let Some(gid) = context.fs_group else { return Ok(()) };
        let group = FsGroup {
            gid: u32::try_from(gid).map_err(io::Error::other)?,
            read_only: false,
            on_root_mismatch: context.fs_group_change_policy.as_deref() == Some("OnRootMismatch"),
        };
        let volume = volume.to_owned();
        match tokio::task::spawn_blocking(move || barque_mounts::set_group(&volume, group)).await? {
            // Such as NFS with root_squash, or a disk that is attached read-only. A kubelet goes on too.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::Unsupported
                ) =>
            {
                self.event(
                    pod,
                    "Warning",
                    "FailedFsGroup",
                    &format!("a volume does not accept fsGroup {gid}: {error}"),
                );
                Ok(())
            }
            result => result,
        }
    }

    fn now(&self) -> Timestamp {
        self.world.now()
    }
}
