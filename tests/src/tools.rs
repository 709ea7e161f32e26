//! The programs of others that tests use, which `tests/tools/clients.sh` installs.
//!
//! `make test-all` fetches all of them first. `make test ARGS=NAME` sets `BARQUE_FETCH`
//! instead, and each test fetches those that it asks for.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::workspace_root;

/// A program or a library that may be missing.
#[derive(Debug, Clone, Copy)]
pub struct Tool {
    /// As `clients.sh` calls it.
    name: &'static str,
    /// Relative to [`directory`], or absolute for an installed Debian package.
    file: &'static str,
}

/// Argo CD's program, which is also its controllers.
pub const ARGOCD: Tool = Tool { name: "argocd", file: "argocd/bin/argocd" };
/// The reference CNI plugins.
pub const CNI_PLUGINS: Tool = Tool { name: "containernetworking-plugins", file: "/usr/lib/cni/ptp" };
/// curl.
pub const CURL: Tool = Tool { name: "curl", file: "/usr/bin/curl" };
/// A current `dockerd`, with the containerd image store.
pub const DOCKER: Tool = Tool { name: "docker-current", file: "docker-current/bin/dockerd" };
/// The directory whose `cli-plugins` has Compose and buildx. As `DOCKER_CONFIG`, a link to that enables them.
pub const DOCKER_PLUGINS: Tool = Tool { name: "docker-plugins", file: "docker-plugins/usr/libexec/docker" };
/// The directory with the jars of the Java client fabric8. `make fabric8` fetches it, and a JDK.
pub const FABRIC8: Tool = Tool { name: "fabric8", file: "fabric8" };
/// faketime.
pub const FAKETIME: Tool = Tool { name: "faketime", file: "/usr/bin/faketime" };
/// HAProxy.
pub const HAPROXY: Tool = Tool { name: "haproxy", file: "/usr/sbin/haproxy" };
/// Helm, which comes with [`KUBECTL`].
pub const HELM: Tool = Tool { name: "kubectl", file: "helm" };
/// The directory into which the DNS server Knot is unpacked.
pub const KNOT: Tool = Tool { name: "knot", file: "knot" };
/// The kubectl of the newest supported release. Most tests take [any](crate::kubectl::available).
pub const KUBECTL: Tool = Tool { name: "kubectl", file: "kubectl" };
/// The kubectl of the release after that.
pub const KUBECTL_NEXT: Tool = Tool { name: "kubectl-next", file: "kubectl-next" };
/// The S3 server MinIO.
pub const MINIO: Tool = Tool { name: "minio", file: "minio/bin/minio" };
/// mkfs.ext4.
pub const MKFS_EXT4: Tool = Tool { name: "e2fsprogs", file: "/sbin/mkfs.ext4" };
/// The directory into which nginx and its stream module are unpacked.
pub const NGINX: Tool = Tool { name: "nginx", file: "nginx" };
/// OpenSSL's command.
pub const OPENSSL: Tool = Tool { name: "openssl", file: "/usr/bin/openssl" };
/// The ACME server Pebble.
pub const PEBBLE: Tool = Tool { name: "pebble", file: "pebble/usr/bin/pebble" };
/// A Python that can import the RFC 5280 linter pkilint.
pub const PKILINT: Tool = Tool { name: "pkilint", file: "pkilint/bin/python" };
/// Prometheus.
pub const PROMETHEUS: Tool = Tool { name: "prometheus", file: "prometheus/usr/bin/prometheus" };
/// Prometheus' checker of rules.
pub const PROMTOOL: Tool = Tool { name: "promtool", file: "promtool/usr/bin/promtool" };
/// A `PYTHONPATH` with gRPC and YAML, for the system's Python.
pub const PYTHON: Tool = Tool { name: "python", file: "python" };
/// A Python that verifies certificates strictly, with Kubernetes' client and Kopf.
pub const PYTHON_CURRENT: Tool = Tool { name: "python-current", file: "python-current/bin/python" };
/// rclone.
pub const RCLONE: Tool = Tool { name: "rclone", file: "rclone/bin/rclone" };
/// Docker's registry.
pub const REGISTRY: Tool = Tool { name: "registry", file: "registry/usr/bin/docker-registry" };
/// restic, which agents find in their `PATH`.
pub const RESTIC: Tool = Tool { name: "restic", file: "/usr/bin/restic" };
/// The builder of RPM packages.
pub const RPM: Tool = Tool { name: "rpm", file: "/usr/bin/rpmbuild" };
/// The S3 server SeaweedFS.
pub const SEAWEEDFS: Tool = Tool { name: "weed", file: "weed/bin/weed" };
/// systemd.
pub const SYSTEMD: Tool = Tool { name: "systemd", file: barque_chaos::hosts::SYSTEMD };
/// OpenTofu.
pub const TOFU: Tool = Tool { name: "tofu", file: "tofu/bin/tofu" };

impl Tool {
    /// Where it is, once it has been fetched.
    pub fn path(self) -> PathBuf {
        directory().join(self.file)
    }

    /// Whether it is there, after a [`fetch`]. If not, that is reported with [`crate::missing`].
    #[must_use]
    #[track_caller]
    pub fn available(self) -> bool {
        fetch(self.name);
        barque_prerequisites::check(self.path().exists(), &format!("{} (make clients)", self.file))
    }
}

/// Where downloads are kept.
pub fn directory() -> PathBuf {
    let home = || PathBuf::from(std::env::var("HOME").unwrap_or_default()).join(".cache/barque/clients");
    std::env::var("BARQUE_CLIENTS").map_or_else(|_| home(), PathBuf::from)
}

/// Installs what `clients.sh` calls `name`, if `BARQUE_FETCH` allows it. That can take minutes, so
/// do it before a cluster is under load. Outside CI, a failed download is no error.
pub fn fetch(name: &str) {
    if std::env::var_os("BARQUE_FETCH").is_none_or(|value| value.is_empty()) {
        return;
    }
    // `run-test.sh` gives some tests a network without an uplink.
    let network = std::env::var("BARQUE_MACHINE_NETWORK").ok().map(|path| [format!("--net={path}"), "sh".to_owned()]);
    let mut command = Command::new(if network.is_some() { "nsenter" } else { "sh" });
    command.args(network.into_iter().flatten());
    command.arg(workspace_root().join("tests/tools/clients.sh")).arg(directory()).arg(name);
    let status = command.stdin(Stdio::null()).status().expect("sh starts");
    assert!(status.success(), "fetching {name} failed: {status}");
}
