//! Mount options that depend on the engine: recursive read-only mounts and SELinux labels.

use std::path::Path;

use barque_api::k8s_openapi::api::core::v1::{Container, Volume};
use bollard::models::{ContainerCreateBody, Mount, MountType};

use super::support::Support;
use crate::docker::create::target;
use crate::pods::env::ConfigError;
use crate::pods::model::{Desired, claim};
use crate::volumes::is_read_only;

/// Completes the bind mounts of a container that is about to be created.
pub fn adapt(
    body: &mut ContainerCreateBody,
    support: Support,
    desired: &Desired,
    container: &Container,
) -> Result<(), ConfigError> {
    let has_labels = |path: &Path| support.selinux && barque_mounts::supports_selinux_labels(path).unwrap_or(true);
    adapt_with(body, support.recursive_read_only, has_labels, desired, container)
}

fn adapt_with(
    body: &mut ContainerCreateBody,
    can_recurse: bool,
    has_labels: impl Fn(&Path) -> bool,
    desired: &Desired,
    container: &Container,
) -> Result<(), ConfigError> {
    let host = body.host_config.get_or_insert_default();
    for mut mount in host.mounts.take().unwrap_or_default() {
        if mount.typ == Some(MountType::BIND) {
            let mut declared = container.volume_mounts.iter().flatten();
            let declared = declared.rfind(|declared| mount.target == Some(target(&declared.mount_path)));
            let mode = declared.and_then(|declared| declared.recursive_read_only.as_deref());
            if mode == Some("Enabled") && !can_recurse {
                return Err(ConfigError("recursiveReadOnly needs Docker 25 and Linux 5.12".to_owned()));
            }
            if can_recurse && matches!(mode, Some("Enabled" | "IfPossible")) {
                let options = mount.bind_options.get_or_insert_default();
                (options.read_only_non_recursive, options.read_only_force_recursive) = (None, Some(true));
            }
            let mut volumes = desired.spec().volumes.iter().flatten();
            let volume = declared.and_then(|declared| volumes.find(|volume| volume.name == declared.name));
            // Mounts without a volume are the Pod's own files, such as /etc/hosts.
            if volume.is_none_or(|volume| may_relabel(desired, volume))
                && has_labels(mount.source.as_deref().unwrap_or_default().as_ref())
            {
                host.binds.get_or_insert_default().push(relabelled(&mount)?);
                continue;
            }
        }
        host.mounts.get_or_insert_default().push(mount);
    }
    Ok(())
}

/// Files of the host, of a file server or of a read-only claim keep their labels.
fn may_relabel(desired: &Desired, volume: &Volume) -> bool {
    let Some((claim, _)) = claim(&desired.pod, volume) else {
        let read_only = volume.csi.as_ref().is_some_and(|csi| csi.read_only == Some(true))
            || volume.iscsi.as_ref().is_some_and(|iscsi| iscsi.read_only == Some(true))
            || volume.rbd.as_ref().is_some_and(|rbd| rbd.read_only == Some(true));
        return volume.host_path.is_none() && !crate::volumes::is_share(volume) && !read_only;
    };
    let spec = desired.volumes.get(&claim).and_then(|volume| volume.spec.as_ref());
    let is_managed = spec
        .is_some_and(|spec| spec.local.is_some() || spec.csi.as_ref().is_some_and(|csi| csi.read_only != Some(true)));
    let is_writable_disk =
        desired.volumes.get(&claim).is_some_and(|it| barque_node_plugins::csi::is_writable_disk(&desired.pod, it));
    (is_managed || is_writable_disk) && !is_read_only(volume)
}

/// The engine relabels only mounts in its older syntax, which cannot escape a colon.
fn relabelled(mount: &Mount) -> Result<String, ConfigError> {
    let [source, target] = [&mount.source, &mount.target].map(|path| path.as_deref().unwrap_or_default());
    if let Some(path) = [source, target].into_iter().find(|path| path.contains(':')) {
        return Err(ConfigError(format!("cannot relabel {path:?} for SELinux: Docker allows no colon in the path")));
    }
    let access = if mount.read_only == Some(true) { "ro" } else { "rw" };
    let propagation = mount.bind_options.as_ref().and_then(|options| options.propagation);
    Ok(format!("{source}:{target}:{access},Z{}", propagation.map(|mode| format!(",{mode}")).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use bollard::models::HostConfig;
    use serde_json::{Value, json};

    use super::*;
    use crate::docker::create::bind_file;
    use crate::pods::testing::desired;

    fn adapted(mount: Value, can_recurse: bool, selinux: bool) -> Result<HostConfig, ConfigError> {
        let pod = desired(json!({"containers": [{"name": "a", "volumeMounts": [mount]}],
            "volumes": [{"name": "own", "emptyDir": {}}, {"name": "host", "hostPath": {"path": "/usr"}}]}));
        let mounts = Some(vec![bind_file("/source".as_ref(), &target(mount["mountPath"].as_str().unwrap()))]);
        let host_config = Some(HostConfig { mounts, ..HostConfig::default() });
        let mut body = ContainerCreateBody { host_config, ..ContainerCreateBody::default() };
        adapt_with(&mut body, can_recurse, |_| selinux, &pod, &pod.spec().containers[0])?;
        Ok(body.host_config.unwrap())
    }

    #[test]
    fn only_the_pods_own_volumes_are_relabelled() {
        let binds = |name: &str, path: &str, selinux| {
            adapted(json!({"name": name, "mountPath": path}), false, selinux).map(|host| host.binds)
        };
        assert_eq!(binds("own", "./a//c/../b/", true), Ok(Some(vec!["/source:/a/b:rw,Z".to_owned()])));
        assert_eq!(binds("host", "a/", true), Ok(None));
        assert_eq!(binds("own", "/a:b", false), Ok(None));
        assert!(binds("own", "/a:rshared", true).is_err());
    }

    #[test]
    fn read_only_is_recursive_where_asked_for_and_possible() {
        let forced = |mode: &str, can_recurse| {
            let mount = json!({"name": "host", "mountPath": "/a", "readOnly": true, "recursiveReadOnly": mode});
            let mount = adapted(mount, can_recurse, false).ok()?.mounts?.pop()?;
            Some(mount.bind_options.is_some_and(|options| options.read_only_force_recursive == Some(true)))
        };
        let modes = ["Disabled", "IfPossible", "Enabled"];
        assert_eq!(modes.map(|mode| forced(mode, true)), [Some(false), Some(true), Some(true)]);
        assert_eq!(modes.map(|mode| forced(mode, false)), [Some(false), Some(false), None]);
    }
}
