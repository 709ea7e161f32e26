//! Engines that serve Docker's API but are unfit for Pods. The agent needs containers that see its
//! mounts, share its user IDs, and have network namespaces that it can enter.

use std::time::Duration;

use barque_admin::checks::Finding;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The responses to `GET /version` and `GET /info`.
pub(super) struct Engine {
    version: Value,
    info: Value,
}

impl Engine {
    #[expect(clippy::disallowed_methods, reason = "talks only to the Docker socket")]
    pub(super) async fn inspect(socket: &str) -> reqwest::Result<Self> {
        // No TLS is used, so the system need not have CA certificates.
        let client = reqwest::Client::builder()
            .unix_socket(socket.trim_start_matches("unix://"))
            .tls_certs_only(Vec::<reqwest::Certificate>::new())
            .timeout(TIMEOUT)
            .build()?;
        Ok(Self { version: get(&client, "version").await?, info: get(&client, "info").await? })
    }

    /// A failure if Pods cannot run on this kind of engine, and a warning if they run with less.
    pub(super) fn objection(&self) -> Option<Finding> {
        let system = self.info["OperatingSystem"].as_str().unwrap_or_default();
        let data_root = self.info["DockerRootDir"].as_str().unwrap_or_default();
        let mut components = self.version["Components"].as_array().into_iter().flatten();
        let install = "`apt-get install docker.io`, and use its socket";
        if data_root.starts_with("/var/snap/") || system.starts_with("Ubuntu Core") {
            Some(Finding::fail(
                "docker",
                "Docker is installed as a snap, whose confinement hides Pods' volumes from it",
                "`snap remove docker` (which deletes its images and volumes), then `apt-get install docker.io`",
            ))
        } else if self.has_security_option("name=userns") {
            Some(Finding::fail(
                "docker",
                "Docker runs with userns-remap, which breaks volume ownership, privileged Pods and host namespaces",
                "remove userns-remap from /etc/docker/daemon.json or dockerd's flags, then `systemctl restart docker`",
            ))
        } else if components.any(|it| it["Name"] == "Podman Engine") {
            Some(Finding::warn("docker", "the Docker socket is served by Podman, which is untested", install))
        } else if system.starts_with("Docker Desktop") {
            let reason = "Docker Desktop's containers are in a virtual machine, without the Pod network and cgroups";
            Some(Finding::warn("docker", reason, install))
        } else if self.has_security_option("name=rootless") {
            Some(Finding::warn("docker", "Docker is rootless, so Pods lack the Pod network and cgroups", install))
        } else if matches!(self.version["Arch"].as_str(), Some("arm" | "386")) {
            // The Node's label comes from the kernel, but Docker chooses images by its own architecture.
            let reason = "Docker is a 32-bit program, so it pulls 32-bit images for this 64-bit node";
            Some(Finding::warn("docker", reason, "install a 64-bit system"))
        } else {
            None
        }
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
        json!(Engine { version: json!({"Components": [{"Name": component}]}), info }.objection())
    }

    #[test]
    fn unfit_engines_are_named() {
        for (component, info, reason, level) in [
            ("Engine", json!({"DockerRootDir": "/var/snap/docker/common/var-lib-docker"}), "snap", "fail"),
            ("Engine", json!({"DockerRootDir": "/data", "OperatingSystem": "Ubuntu Core 24"}), "snap", "fail"),
            ("Engine", json!({"SecurityOptions": ["name=apparmor", "name=userns"]}), "userns-remap", "fail"),
            ("Engine", json!({"SecurityOptions": ["name=rootless"]}), "rootless", "warn"),
            ("Engine", json!({"OperatingSystem": "Docker Desktop"}), "Docker Desktop", "warn"),
            ("Podman Engine", json!({"SecurityOptions": ["name=rootless"]}), "Podman", "warn"),
        ] {
            let found = finding(component, info);
            assert_eq!(found["level"], level, "{reason}");
            assert!(found["message"].as_str().unwrap().contains(reason), "{found}");
        }
    }

    #[test]
    fn a_32_bit_engine_on_a_64_bit_kernel_is_named() {
        let engine = |arch: &str| Engine { version: json!({"Arch": arch}), info: json!({"Architecture": "aarch64"}) };
        assert!(engine("arm").objection().unwrap().message.contains("32-bit"));
        assert!(engine("arm64").objection().is_none());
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
