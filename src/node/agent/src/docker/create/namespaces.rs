//! Which Pods can do without a sandbox container, and how their containers join mounted namespaces.

use bollard::models::{ContainerCreateBody, Mount};

use super::mounts::{add_unless_taken, bind_file};
use super::runtime;
use crate::engine::namespaces::{HOSTNAME, Mounts, SHM};
use crate::pods::model::Desired;

/// Makes containerd run `tools/shim.sh`.
const RUNTIME: &str = "io.containerd.barque.v2";
/// Names the sandbox's directory to the script. A Pod's own annotations never reach the engine.
pub const ANNOTATION: &str = "barque.io/namespaces";

/// Whether nothing in a Pod's spec needs a sandbox container.
pub fn suits(desired: &Desired) -> bool {
    let spec = desired.spec();
    let sysctls = spec.security_context.as_ref().and_then(|context| context.sysctls.as_ref());
    // Docker refuses these for a runtime that daemon.json does not list.
    let mut mounts = desired.containers().flat_map(|(_, container)| container.volume_mounts.iter().flatten());
    let has_recursive_read_only = mounts.any(|it| it.recursive_read_only.as_deref().is_some_and(|it| it != "Disabled"));
    runtime(desired).is_none()
        && !has_recursive_read_only
        && ![spec.host_network, spec.host_ipc, spec.share_process_namespace].contains(&Some(true))
        && sysctls.is_none_or(Vec::is_empty)
}

/// Call it after device plugins have added their annotations. Without the script's edit, the container has only loopback.
pub fn join(body: &mut ContainerCreateBody, mounts: &Mounts, hostname: String) {
    (body.hostname, body.network_disabled) = (Some(hostname), Some(true));
    let host = body.host_config.get_or_insert_default();
    host.runtime = Some(RUNTIME.to_owned());
    (host.network_mode, host.ipc_mode) = (Some("none".to_owned()), Some("private".to_owned()));
    host.annotations.get_or_insert_default().insert(ANNOTATION.to_owned(), mounts.0.display().to_string());
    let read_only = host.readonly_rootfs;
    add_unless_taken(host, Mount { read_only, ..bind_file(&mounts.0.join(HOSTNAME), "/etc/hostname") });
    add_unless_taken(host, bind_file(&mounts.0.join(SHM), "/dev/shm"));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::docker::create::tests::body;
    use crate::pods::testing::desired;

    #[test]
    fn some_pods_need_a_sandbox_container() {
        let plain = desired(json!({"containers": [], "hostPID": true, "securityContext": {"sysctls": []}}));
        assert!(suits(&plain));
        assert!(!suits(&Desired { runtime_handler: Some("runsc".to_owned()), ..plain }));
        for (field, value) in [
            ("hostNetwork", json!(true)),
            ("hostIPC", json!(true)),
            (
                "initContainers",
                json!([{"name": "a", "volumeMounts": [{"name": "v", "mountPath": "/v", "recursiveReadOnly": "IfPossible"}]}]),
            ),
            ("shareProcessNamespace", json!(true)),
            ("securityContext", json!({"sysctls": [{"name": "a", "value": "1"}]})),
        ] {
            assert!(!suits(&desired(json!({"containers": [], field: value}))), "{field}");
        }
    }

    #[test]
    fn a_container_asks_for_no_network_and_keeps_its_own_volumes() {
        let mounts = json!([{"name": "d", "mountPath": "/dev/shm/"}]);
        let mut made = body(json!({"containers": [{"name": "a", "image": "i", "volumeMounts": mounts}]}));
        join(&mut made, &Mounts("/sandbox".into()), "p".to_owned());
        let host = made.host_config.unwrap();
        assert_eq!((host.network_mode.as_deref(), host.ipc_mode.as_deref()), (Some("none"), Some("private")));
        assert_eq!(host.annotations.unwrap()[ANNOTATION], "/sandbox");
        let sources: Vec<String> = host.mounts.unwrap().into_iter().filter_map(|mount| mount.source).collect();
        assert_eq!(sources, ["/tmp/d", "/tmp/h", "/tmp/t", "/sandbox/hostname"]);
    }
}
