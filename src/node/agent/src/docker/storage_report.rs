//! Keeps the Node's [`NodeStorage`] up to date. Each new session brings it along, and a change in between is a patch.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::volume_properties::{AUTOMOUNT, Client, MountReport, NodeStorage, is_system_path};
use barque_mounts::Mount;
use barque_node_plugins::csi::{Manager, Mounted};
use barque_process::inherited::has_program;
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::json;
use tokio::sync::Notify;

use super::DockerRuntime;
use super::stalls::{self, Stalls};
use crate::api_client::ApiClient;
use crate::member::Member;
use crate::options::Options;
use crate::threads::aside;
use crate::volumes::host_paths::{self, share_of};

/// The most shares in a report, and the most paths and mounts.
const MAX_ENTRIES: usize = 256;
/// A larger report has only the clients and mounts, so that the Node is not refused.
const MAX_BYTES: usize = 128 << 10;

/// See the module.
pub(crate) struct Reporter {
    /// Notified when it is time to look again.
    pub due: Arc<Notify>,
    api: ApiClient,
    data_dir: PathBuf,
    node: String,
    csi: Option<Arc<Manager>>,
    stalls: Arc<Mutex<Stalls>>,
}

/// One look at the node's storage.
struct Report {
    json: String,
    /// There are volumes that may stall.
    has_volumes: bool,
}

impl Reporter {
    /// Puts the first report on `node`.
    pub async fn new(runtime: &DockerRuntime, options: &Options, node: &mut Node) -> Arc<Self> {
        let reporter = Self {
            due: Arc::clone(&runtime.shared.storage_report_due),
            api: ApiClient::new(options.tls.clone(), runtime.watch_services()),
            data_dir: options.data_dir.clone(),
            node: options.node_name.clone(),
            csi: runtime.shared.csi.get().cloned(),
            stalls: Arc::default(),
        };
        // A share that hangs must not delay the agent's start.
        if let Some(report) = reporter.observe(false).await {
            if report.has_volumes {
                reporter.due.notify_one();
            }
            node.metadata.annotations.get_or_insert_default().insert(NodeStorage::ANNOTATION.to_owned(), report.json);
        }
        Arc::new(reporter)
    }

    /// Reports changes for ever.
    pub async fn run(self: Arc<Self>, member: Arc<Member>) {
        let (path, mut is_unsent) = (format!("/api/v1/nodes/{}", self.node), false);
        let mut pause = Duration::MAX;
        loop {
            let _ = tokio::time::timeout(pause, self.due.notified()).await;
            let Some(Report { json: report, has_volumes }) = self.observe(true).await else { continue };
            pause = if has_volumes { stalls::PERIOD } else { Duration::MAX };
            is_unsent |= member.annotate(NodeStorage::ANNOTATION, &report);
            if is_unsent {
                let patch = json!({"metadata": {"annotations": {(NodeStorage::ANNOTATION): report}}});
                match self.api.request(Method::PATCH, &path, Some(&patch)).await {
                    Ok(_) => is_unsent = false,
                    Err(error) => tracing::warn!(%error, "cannot report the node's storage; will retry"),
                }
            }
        }
    }

    async fn observe(&self, checks_stalls: bool) -> Option<Report> {
        let (data_dir, volumes) = (self.data_dir.clone(), self.csi.iter().flat_map(|csi| csi.mounted()).collect());
        let stalls = checks_stalls.then(|| Arc::clone(&self.stalls));
        let found = aside(move || report(&data_dir, volumes, stalls.as_deref())).await;
        found.inspect_err(|error| tracing::warn!(%error, "cannot inspect the node's storage")).ok()
    }
}

fn report(data_dir: &Path, mut volumes: Vec<Mounted>, stalls: Option<&Mutex<Stalls>>) -> io::Result<Report> {
    let (mut storage, table) = (NodeStorage::default(), barque_mounts::mount_table()?);
    storage.clients.extend(Client::all().filter(|it| it.is_installed(has_program)).map(|it| it.name().to_owned()));
    storage.lacks_aes256k = storage.has(Client::Rbd) && barque_ceph::client_lacks_aes256k();
    volumes.extend(stalls::on_nfs(&table));
    let (has_volumes, stalled) = (!volumes.is_empty(), stalls.map(|it| it.lock().check(&volumes, &table)));
    let reports = volumes.into_iter().map(|volume| {
        let is_stalled = stalled.as_ref().is_some_and(|paths| paths.contains(&volume.path));
        MountReport { pod: volume.pod_uid, secret: volume.secret, credential: volume.credential, is_stalled }
    });
    storage.mounts = reports.filter(|mount| mount.secret.is_some() || mount.is_stalled).take(MAX_ENTRIES).collect();
    let short = storage.encode();
    storage.shares = shares(&table, data_dir);
    storage.data = host_paths::fenced(data_dir, MAX_ENTRIES)?;
    let full = storage.encode();
    Ok(Report { json: if full.len() <= MAX_BYTES { full } else { short }, has_volumes })
}

/// Leaves out what comes and goes, since each change is a write: Pods' volumes, and what an automount has mounted.
fn shares(mounts: &[Mount], data_dir: &Path) -> BTreeMap<String, String> {
    let mut found = BTreeMap::<&Path, String>::new();
    for mount in mounts {
        let point = mount.point.as_path();
        // Docker mounts a volume at `_data`.
        let is_of_pod = point.starts_with(data_dir) || point.ends_with("_data");
        let is_on_demand = point.ancestors().any(|above| found.get(above).is_some_and(|name| name == AUTOMOUNT));
        if is_of_pod || is_on_demand || is_system_path(point) {
            continue;
        }
        match share_of(mount).or_else(|| (mount.file_system == AUTOMOUNT).then(|| AUTOMOUNT.to_owned())) {
            Some(name) => found.insert(point, name),
            // It hides what was mounted there before.
            None => found.remove(point),
        };
    }
    found.into_iter().take(MAX_ENTRIES).map(|(point, name)| (point.to_string_lossy().into_owned(), name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hosts_lasting_shares_are_reported() {
        let mounts = barque_mounts::parse_mount_table(
            b"1 0 8:1 / / rw - ext4 /dev/sda rw\n\
              2 1 0:51 / /var/lib/docker/volumes/v/_data rw - nfs4 :/a rw\n\
              3 1 0:51 / /data/pods/p/volume-subpaths/0 rw - nfs4 :/a rw\n\
              4 1 0:52 / /mnt rw - fuse.glusterfs n1:/v rw\n\
              5 1 0:53 / /home rw - autofs auto.home rw\n\
              6 5 0:54 / /home/a rw - nfs files:/a rw\n",
        );
        assert_eq!(json!(shares(&mounts, Path::new("/data"))), json!({"/home": "autofs", "/mnt": "glusterfs:v"}));
    }
}
