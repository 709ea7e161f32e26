//! `barque drill --restore`: restores a backup into a temporary directory, and reads it back
//! through an API server that is cut off from the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::path::Path;

use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::StreamBackup;
use barque_api::world::World;
use barque_cluster_backups::restore::IsolatedApi;
use barque_config::ServerConfig;
use barque_master_core::replica;
use barque_volume_backups::RestorePlan;
use serde::Serialize;
use tokio::time::Instant;

use super::source::{self, Credentials, Fetched};
use super::volumes::{self, PlanOptions, ReadVolume};
use super::{master_files, newest, node_names};
use crate::api;
use crate::error::Error;

/// What is read back, by storage name and path. All are built in, so that no webhook converts them.
const READ: [(&str, &str); 9] = [
    ("configmaps", "/api/v1/configmaps"),
    ("deployments.apps", "/apis/apps/v1/deployments"),
    ("namespaces", "/api/v1/namespaces"),
    ("nodes", "/api/v1/nodes"),
    ("persistentvolumeclaims", "/api/v1/persistentvolumeclaims"),
    ("pods", "/api/v1/pods"),
    ("secrets", "/api/v1/secrets"),
    ("services", "/api/v1/services"),
    ("statefulsets.apps", "/apis/apps/v1/statefulsets"),
];
const PAGE_SIZE: usize = 200;

/// The report of a successful drill.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Rehearsal {
    /// The backup's path or URL.
    pub backup: String,
    /// The cluster that it is of.
    pub cluster_id: String,
    /// When it was taken, RFC 3339.
    pub taken_at: String,
    /// All objects that were restored.
    pub objects: usize,
    /// Those that were read through the API, by resource.
    pub read: BTreeMap<&'static str, usize>,
    /// From the opened backup to the last read.
    pub seconds: f64,
}

impl std::fmt::Display for Rehearsal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "Backup: {}\nCluster {} as of {}", self.backup, self.cluster_id, self.taken_at)?;
        writeln!(f, "Restored {} objects with the recovery key alone, and read through the API:", self.objects)?;
        for (resource, count) in &self.read {
            writeln!(f, "  {resource}: {count}")?;
        }
        write!(f, "The restore drill passed in {:.1} s. The cluster was not changed.", self.seconds)
    }
}

/// All that a successful drill has found.
pub struct DrillOutcome {
    /// What was restored and read.
    pub report: Rehearsal,
    /// The current backup of each claim.
    pub volumes: Vec<ReadVolume>,
    /// What a restore does with the volumes if no node survives.
    pub plan: RestorePlan,
}

/// Rehearses a restore of `source`, or else of a new backup of the cluster. Ctrl-C cleans up too.
pub async fn run_drill(
    source: Option<&str>,
    credentials: &Credentials,
    cluster: &RemoteArgs,
    options: PlanOptions,
) -> Result<DrillOutcome, Error> {
    let backup = match source {
        Some(source) => newest::open(source, credentials, None).await?,
        None => {
            let (remote, scratch) = (Remote::open(cluster)?, source::private_directory()?);
            let file = scratch.path().join("backup");
            download(&remote, &file).await?;
            let fetched = Fetched::local(file, format!("a new backup from {}", remote.responder()));
            fetched.open(&credentials.key(&fetched.key_id()?)?)?
        }
    };
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => Err(Error::Drill("it was interrupted".to_owned())),
        outcome = restore_and_read(backup, credentials, options, source.is_some()) => outcome,
    }
}

async fn download(remote: &Remote, path: &Path) -> Result<(), Error> {
    let mut response = remote.stream(StreamBackup { rate: 0, format: 2 }).await?;
    let mut file = File::create(path).map_err(Error::file("create", path))?;
    while let Some(piece) = response.chunk().await.map_err(|error| remote.broken(error))? {
        file.write_all(&piece).map_err(Error::file("write", path))?;
    }
    Ok(())
}

async fn restore_and_read(
    mut backup: source::Opened,
    flags: &Credentials,
    options: PlanOptions,
    previews: bool,
) -> Result<DrillOutcome, Error> {
    let start = Instant::now();
    let plan = volumes::plan(&mut backup, flags, options, &BTreeSet::new(), true).await?;
    if previews {
        barque_process::err!("A restore onto new machines would say:\n{}", backup.preview()?);
    }
    if !plan.problems().is_empty() {
        return Err(Error::Drill(plan.problems().join("; ")));
    }
    let scratch = source::private_directory()?;
    let config = master_files::write_trial(&backup, scratch.path())?;

    let snapshot = backup.objects.snapshot();
    let expected = READ.map(|(resource, _)| (resource, snapshot.count(resource)));
    let survivors = node_names(snapshot);
    let options = replica::replica_options(&config)?;
    let restored =
        backup.objects.restore(&options, master_files::member(&config), &survivors, World::system().now())?;

    let master = IsolatedApi::start(config.clone()).await?;
    let read = read_all(&config, &master.url()).await;
    master.stop().await;
    let read = read?;
    if let Some((resource, count)) = expected.into_iter().find(|(resource, count)| read.get(resource) != Some(count)) {
        return Err(Error::Drill(format!("the API does not list the {count} {resource} of the backup")));
    }
    let rehearsal = Rehearsal {
        backup: backup.location,
        cluster_id: restored.header.cluster_id,
        taken_at: restored.header.taken_at,
        objects: restored.objects,
        read,
        seconds: start.elapsed().as_secs_f64(),
    };
    let volumes = plan.read().map(|(claim, backup)| ReadVolume { claim: claim.to_owned(), backup }).collect();
    Ok(DrillOutcome { report: rehearsal, volumes, plan })
}

/// Only with [`api::get`], which never fails over to a master of the real cluster.
async fn read_all(config: &ServerConfig, url: &str) -> Result<BTreeMap<&'static str, usize>, Error> {
    let admin = api::as_admin(config, url)?.ok_or_else(|| Error::Drill("the CA key is missing".to_owned()))?;
    let mut counts = BTreeMap::new();
    for (resource, path) in READ {
        let (mut count, mut query) = (0, String::new());
        loop {
            let page = api::get(&admin, &format!("{path}?limit={PAGE_SIZE}{query}")).await;
            let page = page.map_err(|reason| Error::Drill(format!("cannot list {resource}: {reason}")))?;
            count += page["items"].as_array().map_or(0, Vec::len);
            let Some(token) = page["metadata"]["continue"].as_str().filter(|it| !it.is_empty()) else { break };
            query = format!("&continue={token}");
        }
        counts.insert(resource, count);
    }
    Ok(counts)
}
