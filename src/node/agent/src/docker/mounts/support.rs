//! What this agent and its engine can do with mounts.

use std::io;
use std::path::Path;

use barque_api::k8s_openapi::api::core::v1::{NodeRuntimeHandler, NodeRuntimeHandlerFeatures};
use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, HostConfig, SystemInfo};
use bollard::query_parameters::CreateContainerOptions;

use crate::docker::create::bind_file;
use crate::engine::{Engine, is_status};
use crate::volumes::PROBE;

/// The name of no image, so that the probe creates no container.
const ABSENT_IMAGE: &str = "barque.invalid/mount-probe:none";
/// First versions with recursive read-only mounts.
const RECURSIVE_SINCE_DOCKER: (u32, u32) = (25, 0);
const RECURSIVE_SINCE_LINUX: (u32, u32) = (5, 12);

/// See the module.
#[derive(Debug, Clone, Copy, Default)]
pub struct Support {
    /// The agent may mount, and the engine sees its mounts.
    pub mounts: bool,
    /// A read-only mount can include its submounts.
    pub recursive_read_only: bool,
    /// The engine confines containers with SELinux.
    pub selinux: bool,
}

impl Support {
    /// Asks the engine, and warns if the agent has to do without mounts.
    pub async fn detect(engine: &Engine) -> Result<Self, Error> {
        let info = engine.docker.info().await?;
        let probe = engine.data_dir.join(PROBE);
        let obstacle = obstacle(engine, &probe).await;
        barque_mounts::unmount_and_remove(&probe)?;
        let obstacle = obstacle?;
        if let Some(reason) = &obstacle {
            tracing::warn!(
                reason,
                "cannot mount volumes: Secrets and tokens are written to disk, and subPath is unsafe with untrusted Pods"
            );
        }
        Ok(Self { mounts: obstacle.is_none(), ..Self::of_engine(&info) })
    }

    /// `status.runtimeHandlers` of the Node. The empty name stands for the default runtime.
    pub fn runtime_handlers(info: &SystemInfo) -> Vec<NodeRuntimeHandler> {
        let features = NodeRuntimeHandlerFeatures {
            recursive_read_only_mounts: Some(Self::of_engine(info).recursive_read_only),
            user_namespaces: Some(false),
        };
        vec![NodeRuntimeHandler { name: Some(String::new()), features: Some(features) }]
    }

    fn of_engine(info: &SystemInfo) -> Self {
        let version = |text: &Option<String>| {
            let mut numbers = text.as_deref()?.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        };
        Self {
            mounts: false,
            recursive_read_only: version(&info.server_version) >= Some(RECURSIVE_SINCE_DOCKER)
                && version(&info.kernel_version) >= Some(RECURSIVE_SINCE_LINUX),
            selinux: info.security_options.iter().flatten().any(|option| option == "name=selinux"),
        }
    }
}

/// Why the agent's mounts are of no use. If they stayed in a mount namespace of
/// its own, containers would get empty directories in place of their Secrets.
async fn obstacle(engine: &Engine, probe: &Path) -> Result<Option<String>, Error> {
    match barque_mounts::mount_tmpfs(probe, "mode=700") {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(Some(error.to_string())),
        mounted => mounted?,
    }
    let marker = probe.join("marker");
    std::fs::write(&marker, "")?;
    let body = ContainerCreateBody {
        image: Some(ABSENT_IMAGE.to_owned()),
        host_config: Some(HostConfig { mounts: Some(vec![bind_file(&marker, "/marker")]), ..HostConfig::default() }),
        ..ContainerCreateBody::default()
    };
    // The engine checks that the source exists (400) before it looks for the image (404).
    match engine.docker.create_container(None::<CreateContainerOptions>, body).await {
        Err(error) if is_status(&error, 400) => Ok(Some("Docker does not see the agent's mounts".to_owned())),
        // 403: an authorization plugin that allows only certain images.
        Err(error) if is_status(&error, 404) || is_status(&error, 403) => Ok(None),
        Err(error) => Err(error),
        Ok(created) => engine.remove(&created.id).await.map(|()| None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recursive_read_only_needs_engine_and_kernel() {
        for (docker, linux, expected) in [
            ("28.5.2+dfsg1", "6.1.0-9-amd64", true),
            ("25.0.0", "5.12-rc1", true),
            ("20.10.24", "6.1.0", false),
            ("28.0.0", "5.4.0", false),
            ("dev", "6.1.0", false),
        ] {
            let (server_version, kernel_version) = (Some(docker.to_owned()), Some(linux.to_owned()));
            let info = SystemInfo { server_version, kernel_version, ..SystemInfo::default() };
            assert_eq!(Support::of_engine(&info).recursive_read_only, expected, "{docker} {linux}");
        }
    }
}
