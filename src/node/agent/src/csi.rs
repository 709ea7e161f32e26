//! Connects the CSI volume manager to the API and to the Pod workers.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::{Node, Pod};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_config::AgentError;
use barque_mounts::FsGroup;
use barque_node_plugins::csi::{Error, Host, Manager, Request, Settings};
use reqwest::Method;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::api_client::ApiClient;
use crate::node::line_of;
use crate::options::Options;
use crate::outbox::Outbox;

/// The default of [`Options::kubelet_dir`].
const KUBELET_DIR: &str = "/var/lib/kubelet";
/// In the data directory.
pub(crate) const STATE_DIR: &str = "csi";
/// Asks the attach/detach controller to serve this node.
const CONTROLLER_MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// [`Options::kubelet_dir`] or its default, as an absolute path.
pub(crate) fn kubelet_dir(options: &Options) -> Result<PathBuf, AgentError> {
    let root = options.kubelet_dir.as_deref().unwrap_or(Path::new(KUBELET_DIR));
    std::path::absolute(root).map_err(AgentError::file("find kubeletDir", root))
}

/// Starts the manager, and marks the Node for the attach/detach controller.
pub(crate) fn start(
    options: &Options,
    node: &mut Node,
    host: AgentHost,
    shutdown: CancellationToken,
) -> Result<Arc<Manager>, AgentError> {
    let settings = Settings {
        node: options.node_name.clone(),
        root: kubelet_dir(options)?,
        state_dir: options.data_dir.join(STATE_DIR),
        boot_id: line_of("/proc/sys/kernel/random/boot_id"),
    };
    let manager =
        Manager::start(settings, Box::new(host), shutdown).map_err(|error| AgentError::Csi(Box::new(error)))?;
    node.metadata.annotations.get_or_insert_default().insert(CONTROLLER_MANAGED.to_owned(), "true".to_owned());
    Ok(manager)
}

pub(crate) struct AgentHost {
    pub api: ApiClient,
    pub outbox: Arc<Outbox>,
    /// Wakes the worker of the Pod with this uid.
    pub wake: Box<dyn Fn(&str) + Send + Sync>,
    pub world: World,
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
        let names = [&pod.metadata.namespace, &pod.metadata.name, &pod.metadata.uid];
        self.outbox.pod_event(names.map(|text| text.as_deref().unwrap_or_default()), kind, reason, message, "");
    }

    fn changed(&self, pod_uid: &str) {
        (self.wake)(pod_uid);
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
