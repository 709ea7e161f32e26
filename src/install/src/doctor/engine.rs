//! Engines that serve Docker's API but cannot run Pods. The agent needs containers that see its
//! mounts, share its user IDs, and have network namespaces that it can enter.

use std::time::Duration;

use serde_json::Value;

use super::report::Finding;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The responses to `GET /version` and `GET /info`.
pub(super) struct Engine {
    version: Value,
    info: Value,
}

impl Engine {
    pub(super) async fn inspect(socket: &str) -> reqwest::Result<Self> {
        // No TLS is used, so the system need not have CA certificates.
        let client = reqwest::Client::builder()
            .unix_socket(socket.trim_start_matches("unix://"))
            .tls_certs_only(Vec::<reqwest::Certificate>::new())
            .timeout(TIMEOUT)
            .build()?;
        Ok(Self { version: get(&client, "version").await?, info: get(&client, "info").await? })
    }

    /// A failed check, if this kind of engine is not supported.
    pub(super) fn refusal(&self) -> Option<Finding> {
        let system = self.info["OperatingSystem"].as_str().unwrap_or_default();
        let data_root = self.info["DockerRootDir"].as_str().unwrap_or_default();
        let mut components = self.version["Components"].as_array().into_iter().flatten();
        let (reason, remedy) = if components.any(|it| it["Name"] == "Podman Engine") {
            (
                "the Docker socket is served by Podman, which is not supported",
                "`apt-get remove podman-docker`, then `apt-get install docker.io`",
            )
        } else if system.starts_with("Docker Desktop") {
            (
                "Docker Desktop runs containers in a virtual machine, out of reach of Pod networks and volumes",
                "`apt-get install docker.io`, and use its socket",
            )
        } else if data_root.starts_with("/var/snap/") || system.starts_with("Ubuntu Core") {
            (
                "Docker is installed as a snap, whose confinement hides Pods' volumes from it",
                "`snap remove docker` (which deletes its images and volumes), then `apt-get install docker.io`",
            )
        } else if self.has_security_option("name=rootless") {
            (
                "Docker is rootless, so it cannot use the node's network, mounts and cgroups",
                "`apt-get install docker.io`, then `systemctl enable --now docker`, and use its socket",
            )
        } else if self.has_security_option("name=userns") {
            (
                "Docker runs with userns-remap, which breaks volume ownership, privileged Pods and host namespaces",
                "remove userns-remap from /etc/docker/daemon.json or dockerd's flags, then `systemctl restart docker`",
            )
        } else {
            return None;
        };
        Some(Finding::fail("docker", reason, remedy))
    }

    /// Each option is a list such as `name=seccomp,profile=builtin`.
    fn has_security_option(&self, name: &str) -> bool {
        let options = self.info["SecurityOptions"].as_array().into_iter().flatten();
        options.filter_map(Value::as_str).any(|option| option.split(',').next() == Some(name))
    }
}

async fn get(client: &reqwest::Client, path: &str) -> reqwest::Result<Value> {
    client.get(format!("http://localhost/{path}")).send().await?.error_for_status()?.json().await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn finding(component: &str, info: Value) -> Value {
        json!(Engine { version: json!({"Components": [{"Name": component}]}), info }.refusal())
    }

    #[test]
    fn engines_that_cannot_run_pods_are_refused() {
        for (component, info, reason) in [
            ("Engine", json!({"DockerRootDir": "/var/snap/docker/common/var-lib-docker"}), "snap"),
            ("Engine", json!({"DockerRootDir": "/data", "OperatingSystem": "Ubuntu Core 24"}), "snap"),
            ("Engine", json!({"SecurityOptions": ["name=apparmor", "name=userns"]}), "userns-remap"),
            ("Engine", json!({"SecurityOptions": ["name=rootless"]}), "rootless"),
            ("Engine", json!({"OperatingSystem": "Docker Desktop"}), "Docker Desktop"),
            ("Podman Engine", json!({"SecurityOptions": ["name=rootless"]}), "Podman"),
        ] {
            let found = finding(component, info);
            assert_eq!(found["level"], "fail", "{reason}");
            assert!(found["message"].as_str().unwrap().contains(reason), "{found}");
        }
    }

    #[test]
    fn a_packaged_engine_is_accepted() {
        let info = json!({
            "DockerRootDir": "/var/lib/docker",
            "OperatingSystem": "Ubuntu 24.04.1 LTS",
            "SecurityOptions": ["name=apparmor", "name=seccomp,profile=builtin", "name=cgroupns"],
        });
        assert_eq!(finding("Engine", info), Value::Null);
        assert_eq!(finding("Engine", json!({"SecurityOptions": null})), Value::Null);
    }
}
