//! `fencing --ceph`: Ceph on the three hosts, and what is checked on the writer's image.

use barque_chaos::history::Violation;
use barque_tests::wait::{DEADLINE, poll};
use barque_tests::{process, workspace_root};
use serde_json::json;
use tokio::process::Command;

use crate::failure::{Harness, violation};
use crate::writers::{HOSTS, POLL, WriterCluster};

/// The writer's claim, which has the pool's only image.
pub const CLAIM: &str = "disk";
/// Prints the addresses of the image's clients. They come from Ceph, and not from Barque's records.
const CLIENTS: &str = "rbd status --format=json $(rbd ls) | jq --exit-status --raw-output '.watchers[].address'";
/// Prints the addresses that stay blocklisted for at least five years.
const BLOCKLISTED: &str = r#"ceph osd blocklist ls | awk -v end="$(date -d '5 years' +%F)" '$2 > end {print $1}'"#;

#[derive(Clone, Copy)]
pub struct Ceph<'a>(pub &'a WriterCluster);

impl Ceph<'_> {
    /// Starts Ceph, gives the cluster its StorageClass, and creates the claim.
    pub async fn install(self) -> Harness<()> {
        if !self.sh("command -v rbd || true").await?.contains("tests/tools/ceph/bin") {
            return Err("--ceph needs tests/tools/ceph/bin first in PATH, as with `make test-ceph`".into());
        }
        let addresses = HOSTS.map(|host| self.0.hosts.ipv4(host).to_string());
        self.sh(&self.script(&format!("init {}", addresses.join(" ")))).await?;
        for host in HOSTS {
            self.start(host).await;
        }
        self.sh(&self.script("pool")).await?;
        let monitors = format!("volumes.ceph.monitors={}", json!(addresses));
        let key = format!("volumes.ceph.keyFile={}/barque.key", self.directory());
        let set = ["cluster", "config", "set", "volumes.ceph.pool=rbd", monitors.as_str(), key.as_str()];
        self.0.hosts.barque(HOSTS[0], &set).await.ok();
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": CLAIM}, "spec": {
            "storageClassName": "ceph", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "64Mi"}},
        }});
        self.0.create("/api/v1/namespaces/default/persistentvolumeclaims", &claim).await
    }

    /// Starts a host's daemons, unless they run.
    pub async fn start(self, host: &str) {
        self.0.hosts.sh(host, &self.script("start")).await;
    }

    /// Checks that Ceph can lose a host.
    pub async fn check_clean(self) -> Result<(), String> {
        self.sh(&self.script("clean")).await.map(drop)
    }

    /// The address of the image's only client.
    pub async fn client(self) -> Result<String, String> {
        poll(DEADLINE, POLL, || async {
            let found = self.sh(CLIENTS).await?;
            if found.lines().count() == 1 { Ok(found) } else { Err(format!("the image has the clients {found}")) }
        })
        .await
    }

    /// Checks a client that was replaced while it could not unmap.
    pub async fn check_blocklisted(self, client: &str) -> Harness<Option<Violation>> {
        let is_listed = self.sh(BLOCKLISTED).await?.lines().any(|address| address == client);
        Ok((!is_listed).then(|| violation("not-blocklisted", format!("{client} is not blocklisted for five years"))))
    }

    /// Stops the writer, copies its file `log` from the image to the shared directory, and checks the file system.
    pub async fn finish(self, log: &str) -> Harness<Option<Violation>> {
        self.0.hosts.kubectl(HOSTS[0]).ok("scale statefulset writer --replicas=0").await;
        for host in HOSTS {
            self.0.hosts.until(host, r#"[ "$(rbd device list --format=json)" = '[]' ]"#).await;
        }
        self.sh(&format!("rbd export --no-progress $(rbd ls) image; debugfs -R 'cat {log}' image >{log}")).await?;
        Ok(self.sh("e2fsck -fn image").await.err().map(|output| violation("corrupt-file-system", output)))
    }

    fn directory(self) -> String {
        self.0.hosts.bed().dir().join("ceph").display().to_string()
    }

    fn script(self, arguments: &str) -> String {
        format!("'{}/tests/tools/ceph/cluster.sh' '{}' {arguments}", workspace_root().display(), self.directory())
    }

    /// Runs a script as Ceph's administrator, outside the hosts and in their shared directory.
    async fn sh(self, script: &str) -> Result<String, String> {
        let mut command = Command::new("bash");
        command.args(["-o", "pipefail", "-ec", script]).current_dir(self.0.hosts.bed().shared_dir());
        command.env("CEPH_CONF", format!("{}/ceph.conf", self.directory()));
        let output = process::run(command, b"", DEADLINE).await?;
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        if output.status.success() { Ok(stdout.trim().to_owned()) } else { Err(format!("{script}: {stdout}{stderr}")) }
    }
}
