//! From a Pod to what Docker is asked to make. Pure.

mod mounts;
pub(super) mod namespaces;
pub(super) mod resolv;
pub(super) mod resources;
mod sandbox;
pub(super) mod security;

use std::collections::HashMap;
use std::path::Path;

use barque_api::compose::INIT;
use barque_api::k8s_openapi::api::core::v1::Container;
use bollard::models::{ContainerCreateBody, HostConfig, HostConfigLogConfig};

pub use self::mounts::bind_file;
pub(super) use self::mounts::target;
pub use self::resources::limits;
pub(super) use self::sandbox::nodename;
pub use self::sandbox::sandbox;
use crate::engine::labels;
pub use crate::engine::{CPU_PERIOD, Site};
pub use crate::hosts::hostname;
use crate::options::DockerOptions;
use crate::pods::compose::annotation;
use crate::pods::env::{ConfigError, Environment, secret_variables};
use crate::pods::expand::expand;
pub use crate::pods::model::limit;
use crate::pods::model::{Desired, SandboxRecord, spec_hash};
pub use crate::volumes::Source;

/// What runs a Pod's containers; `None` stands for the engine's default.
fn runtime(desired: &Desired) -> Option<String> {
    // To kubelets, Docker's default was known by this name.
    desired.runtime_handler.clone().filter(|handler| handler != "docker")
}

/// The seconds that a container gets when Docker itself stops it. Docker keeps them as nanoseconds in 64 bits.
fn stop_timeout(desired: &Desired) -> i64 {
    desired.grace_seconds().min(i32::MAX.into())
}

fn log_config(docker: &DockerOptions) -> HostConfigLogConfig {
    let config = [
        ("max-size".to_owned(), docker.log_max_bytes.to_string()),
        ("max-file".to_owned(), docker.log_max_files.to_string()),
    ];
    HostConfigLogConfig { typ: Some("json-file".to_owned()), config: Some(HashMap::from(config)) }
}

/// What a container needs beyond its definition.
pub struct Parts<'a> {
    /// Its sandbox.
    pub sandbox: &'a SandboxRecord,
    /// Attempts before this one.
    pub restarts: u32,
    /// Seconds to wait when it ends.
    pub backoff_seconds: u32,
    /// Its variables.
    pub environment: &'a Environment,
    /// Volumes by name.
    pub volumes: &'a HashMap<String, Source>,
    /// File that takes its termination message.
    pub termination_log: &'a Path,
    /// The Pod's hosts file, unless it is on the node's network and has no aliases.
    pub hosts: Option<&'a Path>,
    /// `imageID` of its status.
    pub image_id: &'a str,
    /// User that its image names.
    pub image_user: &'a str,
    /// Id of the container whose processes it is to see.
    pub target: Option<&'a str>,
}

/// One attempt of one container.
pub fn container(
    site: &Site,
    desired: &Desired,
    container: &Container,
    parts: &Parts<'_>,
) -> Result<ContainerCreateBody, ConfigError> {
    let spec = desired.spec();
    let lookup = |name: &str| parts.environment.get(name);
    let words = |list: &Option<Vec<String>>| -> Option<Vec<String>> {
        let list = list.as_ref().filter(|list| !list.is_empty())?;
        Some(list.iter().map(|word| expand(word, lookup)).collect())
    };
    let mut labels = labels::common(desired, &site.cluster, &site.node, &container.name, parts.restarts);
    for (key, value) in [
        (labels::SPEC_HASH, spec_hash(container)),
        (labels::BACKOFF, parts.backoff_seconds.to_string()),
        (labels::IMAGE, container.image.clone().unwrap_or_default()),
        (labels::IMAGE_ID, parts.image_id.to_owned()),
        (labels::SANDBOX_ID, parts.sandbox.id.clone()),
    ] {
        labels.insert(key.to_owned(), value);
    }
    let secrets: Vec<String> = secret_variables(desired, container).into_iter().map(|(name, _)| name).collect();
    if !secrets.is_empty() {
        labels.insert(labels::SECRET_VARIABLES.to_owned(), secrets.join("="));
    }
    let joined = format!("container:{}", parts.sandbox.id);
    let pid_mode = match () {
        () if spec.host_pid == Some(true) => Some("host".to_owned()),
        () if spec.share_process_namespace == Some(true) => Some(joined.clone()),
        () if parts.target.is_some() => parts.target.map(|id| format!("container:{id}")),
        () => None,
    };
    let mut host = HostConfig {
        runtime: runtime(desired),
        network_mode: Some(joined.clone()),
        ipc_mode: Some(if spec.host_ipc == Some(true) { "host".to_owned() } else { joined }),
        pid_mode,
        init: (annotation(&desired.pod, INIT) == Some(container.name.as_str())).then_some(true),
        log_config: Some(log_config(&site.docker)),
        ..HostConfig::default()
    };
    resources::apply(site, desired, container, &mut host);
    let user = security::apply(site, spec, container, parts.image_user, &mut host);
    mounts::apply(desired, container, parts, &mut host)?;
    let (entrypoint, cmd) = match (words(&container.command), words(&container.args)) {
        // A command without arguments drops the image's own arguments.
        (Some(command), args) => (Some(command), Some(args.unwrap_or_default())),
        (None, args) => (None, args),
    };
    Ok(ContainerCreateBody {
        image: container.image.clone(),
        entrypoint,
        cmd,
        env: Some(parts.environment.lines()),
        working_dir: container.working_dir.clone().filter(|dir| !dir.is_empty()),
        user,
        labels: Some(labels),
        tty: container.tty,
        open_stdin: container.stdin,
        stdin_once: container.stdin_once,
        // Orphan removal and `barque reset` stop a container without its Pod's spec. `None` keeps the image's signal.
        stop_signal: container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.clone()),
        stop_timeout: Some(stop_timeout(desired)),
        host_config: Some(host),
        // The Pod's probes are the agent's business, not the image's.
        healthcheck: Some(bollard::models::HealthConfig { test: Some(vec!["NONE".to_owned()]), ..Default::default() }),
        ..ContainerCreateBody::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::env::{Runtime, environment};
    use crate::pods::testing::{desired, sandbox as a_sandbox};

    pub(super) fn site() -> Site {
        Site {
            cluster: "c1".into(),
            node: "n1".into(),
            docker: DockerOptions::default(),
            cluster_dns: vec!["10.96.0.10".parse().expect("an address")],
            cluster_domain: "cluster.local".into(),
            memory: 1 << 30,
        }
    }

    pub(super) fn body(spec: Value) -> ContainerCreateBody {
        let pod = desired(spec);
        let of = &pod.spec().containers[0];
        let environment = environment(&pod, of, &Runtime::default()).expect("resolves");
        let volumes = HashMap::from([
            ("d".to_owned(), Source::Path("/tmp/d".into())),
            ("m".to_owned(), Source::Named("barque_u_m".into())),
        ]);
        let parts = Parts {
            sandbox: &a_sandbox(true),
            restarts: 2,
            backoff_seconds: 20,
            environment: &environment,
            volumes: &volumes,
            termination_log: Path::new("/tmp/t"),
            hosts: Some(Path::new("/tmp/h")),
            image_id: "docker://sha256:1",
            image_user: "www:www",
            target: None,
        };
        container(&site(), &pod, of, &parts).expect("builds")
    }

    #[test]
    fn a_container_joins_its_sandbox_and_carries_its_identity() {
        let made = body(json!({"containers": [{"name": "a", "image": "i",
            "env": [{"name": "X", "value": "1"}], "command": ["run", "$(X)"], "workingDir": "/w"}]}));
        let host = made.host_config.expect("set");
        assert_eq!(host.network_mode.as_deref(), Some("container:sb"));
        assert_eq!(host.ipc_mode.as_deref(), Some("container:sb"));
        assert_eq!(host.cpu_shares, Some(2));
        assert_eq!((made.entrypoint, made.cmd), (Some(vec!["run".into(), "1".into()]), Some(vec![])));
        assert_eq!(made.env, Some(vec!["X=1".to_owned()]));
        let labels = made.labels.expect("set");
        for (key, value) in [
            (labels::CLUSTER, "c1"),
            (labels::NODE, "n1"),
            (labels::UID, "u"),
            (labels::CONTAINER, "a"),
            (labels::RESTART, "2"),
            (labels::BACKOFF, "20"),
            (labels::SANDBOX_ID, "sb"),
        ] {
            assert_eq!(labels[key], value, "{key}");
        }
    }

    #[test]
    fn the_engine_knows_the_stop_signal() {
        let named = body(json!({"containers": [{"name": "a", "image": "i", "lifecycle": {"stopSignal": "SIGINT"}}]}));
        assert_eq!(named.stop_signal.as_deref(), Some("SIGINT"));
        assert_eq!(body(json!({"containers": [{"name": "a", "image": "i"}]})).stop_signal, None);
    }

    #[test]
    fn the_engine_knows_the_grace_period() {
        for (grace, expected) in [(Value::Null, 30), (json!(60), 60), (json!(i64::MAX), i32::MAX.into())] {
            let spec = json!({"terminationGracePeriodSeconds": grace, "containers": [{"name": "a", "image": "i"}]});
            assert_eq!(body(spec).stop_timeout, Some(expected));
        }
    }

    #[test]
    fn resources_and_security() {
        let made = body(json!({
            "securityContext": {"runAsUser": 7, "fsGroup": 9, "supplementalGroups": [3]},
            "containers": [{"name": "a", "image": "i",
                "resources": {"requests": {"cpu": "500m", "memory": "512Mi"}, "limits": {"cpu": "1500m", "memory": "1Gi"}},
                "securityContext": {"runAsGroup": 8, "readOnlyRootFilesystem": true, "allowPrivilegeEscalation": false,
                    "seLinuxOptions": {"level": "s0"}, "capabilities": {"add": ["NET_ADMIN"], "drop": ["ALL"]}}}]}));
        let host = made.host_config.expect("set");
        assert_eq!((host.cpu_shares, host.cpu_quota, host.cpu_period), (Some(512), Some(150_000), Some(100_000)));
        assert_eq!((host.memory, host.memory_swap), (Some(1 << 30), Some(1 << 30)));
        assert_eq!(host.oom_score_adj, Some(500));
        assert_eq!(made.user.as_deref(), Some("7:8"));
        assert_eq!(host.group_add, Some(vec!["3".to_owned(), "9".to_owned()]));
        assert_eq!(host.readonly_rootfs, Some(true));
        assert_eq!(host.cap_drop, Some(vec!["ALL".to_owned()]));
        let options = ["no-new-privileges=true", "seccomp=unconfined", "label=level:s0"].map(str::to_owned);
        assert_eq!(host.security_opt, Some(options.to_vec()));
    }
}
