//! The loss of all masters or of the quorum, and the manual's way back. What each may lose is decided here.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::fleet::{BUCKET_HOST, Fleet, MASTERS, NODES};
use super::observers::Observers;
use super::operations;
use super::plan::Incident;
use crate::failure::Harness;

const CONFIG: &str = "--config /etc/barque/server.yaml";

/// A backup in the bucket.
struct Backup {
    /// Relative to the bucket.
    key: String,
    revision: u64,
    /// The acknowledged writes that it must hold.
    writes: BTreeMap<String, u64>,
}

/// Every backup that has been uploaded, also in the histories that restores have abandoned.
#[derive(Default)]
pub struct Backups(Vec<Backup>);

/// At any depth, hidden ones too. A directory that is missing has none.
pub fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

fn up_to(writes: &BTreeMap<String, u64>, revision: u64) -> BTreeMap<String, u64> {
    writes.iter().filter(|(_, written)| **written <= revision).map(|(name, at)| (name.clone(), *at)).collect()
}

impl Backups {
    /// Adds those of the history that has just ended.
    fn update(&mut self, fleet: &Fleet, writes: &BTreeMap<String, u64>) {
        let bucket = fleet.site.dir().join("storage/vault");
        for path in files_below(&bucket) {
            let key = path.strip_prefix(&bucket).unwrap_or(&path).display().to_string();
            let revision = key.strip_suffix(".backup").and_then(|it| it.rsplit_once("-r")?.1.parse().ok());
            if let Some(revision) = revision.filter(|_| self.0.iter().all(|known| known.key != key)) {
                self.0.push(Backup { key, revision, writes: up_to(writes, revision) });
            }
        }
        self.0.sort_by_key(|it| it.revision);
    }

    /// Half of the choices are the newest two, which are from the middle of the round.
    fn choose(&self, choice: usize) -> Harness<&Backup> {
        let span = if choice.is_multiple_of(2) { self.0.len().min(2) } else { self.0.len() };
        Ok(self.0.iter().rev().nth(choice / 2 % span.max(1)).ok_or("the bucket is empty")?)
    }
}

/// The recovery keys that commands have printed, the newest first.
fn keys(fleet: &Fleet) -> Vec<String> {
    let mut numbers: Vec<u64> = files_below(&fleet.site.dir().join("keys"))
        .iter()
        .filter(|path| fs::read_to_string(path).is_ok_and(|text| !text.is_empty()))
        .filter_map(|path| path.file_name()?.to_str()?.parse().ok())
        .collect();
    numbers.sort_unstable();
    numbers.into_iter().rev().map(|number| format!("keys/{number}")).collect()
}

/// The last leader, or else another voter, that is still installed.
fn survivor(fleet: &Fleet) -> Harness<&'static str> {
    let state = fleet.state();
    let mut hosts = state.leader.iter().chain(&state.voters).filter_map(|name| state.host_of(name));
    Ok(hosts.find(|host| state.machines[host].is_installed).ok_or("no master is left")?)
}

/// Takes all masters back to the backup in a file, which is restored on `first`.
pub async fn go_back(fleet: &Fleet, first: &str, file: &str) -> Harness<()> {
    let hosts: Vec<&str> = MASTERS.into_iter().filter(|host| fleet.state().machines[host].is_installed).collect();
    for host in &hosts {
        fleet.power_on(host);
        fleet.run(host, "systemctl stop barque").await?;
    }
    fleet.run(first, &format!("barque restore --from {file} {CONFIG} --set-aside")).await?;
    fleet.run(first, "systemctl start barque").await?;
    fleet.insist(Some(first), "barque cluster status -o json | grep '\"leader\": \"'").await?;
    for host in &hosts {
        fleet.run(host, "systemctl start barque").await?;
    }
    Ok(())
}

/// Returns the new master's host.
async fn restore_on_new_machine(fleet: &Fleet, backup: &Backup, flags: &str) -> Harness<&'static str> {
    for host in MASTERS {
        fleet.destroy(host);
    }
    let (host, name) = fleet.new_machine(&[]).await?.ok_or("no host is free")?;
    let bucket = format!("--s3-endpoint http://{}:9000 --s3-credentials-file s3.env", fleet.address(BUCKET_HOST));
    let mut outcome = Err("there is no recovery key".to_owned());
    for key in keys(fleet) {
        let source = format!("s3://vault/{} {bucket} --recovery-key {key} {flags}", backup.key);
        outcome = fleet.run(host, &format!("barque install --role master --name {name} --restore {source}")).await;
        if !outcome.as_ref().is_err_and(|error| error.contains("wrong recovery key")) {
            break;
        }
    }
    outcome?;
    fleet.set_installed(host, true);
    Ok(host)
}

async fn replace_masters(fleet: &Fleet, backup: &Backup) -> Harness<()> {
    let host = restore_on_new_machine(fleet, backup, "").await?;
    for node in NODES {
        fleet.insist(Some(node), &format!("barque install --server {}", fleet.address(host))).await?;
    }
    Ok(())
}

/// The old Nodes are deleted, or else the new machines take their names.
async fn replace_everything(fleet: &Fleet, backup: &Backup, deletes_nodes: bool) -> Harness<()> {
    for node in NODES {
        fleet.power_off(node);
        fleet.state().machines.entry(node).or_default().is_node_deleted = deletes_nodes;
    }
    let flags = if deletes_nodes { "--delete-absent-nodes" } else { "" };
    let host = restore_on_new_machine(fleet, backup, flags).await?;
    for node in NODES {
        fleet.erase_and_boot(node).await?;
        operations::join_node(fleet, node, host).await?;
    }
    Ok(())
}

/// Returns the revision up to which the survivor has every write.
async fn recover(fleet: &Fleet) -> Harness<u64> {
    let host = survivor(fleet)?;
    MASTERS.into_iter().filter(|other| *other != host).for_each(|other| fleet.destroy(other));
    fleet.power_on(host);
    let name = fleet.state().machines[host].name.clone().unwrap_or_default();
    let script =
        format!("systemctl stop barque; barque recover {CONFIG} --survivors {name} -o json; systemctl start barque");
    let recovered: Value = serde_json::from_str(&fleet.run(host, &script).await?)?;
    Ok(recovered["before"]["revision"].as_u64().ok_or("`recover` names no revision")?)
}

/// Cuts the power of all masters, and brings one cluster back. The choice 0 is the newest backup.
pub async fn strike(
    fleet: &Fleet,
    disaster: Incident,
    choice: usize,
    deletes_nodes: bool,
    observers: &Observers,
    backups: &mut Backups,
) -> Harness<()> {
    fleet.state().is_in_disaster = true;
    for host in MASTERS {
        let is_installed = fleet.state().machines[host].is_installed;
        if is_installed {
            fleet.power_off(host);
        } else {
            fleet.destroy(host);
        }
    }
    // The old cluster may run for a moment, between a boot and the stop of its services.
    let writes = observers.writer.pause().await.acknowledged;
    backups.update(fleet, &writes);
    let backup = backups.choose(choice)?;
    let kept = match disaster {
        Incident::GoBack => {
            go_back(fleet, survivor(fleet)?, &format!("storage/vault/{}", backup.key)).await?;
            backup.writes.clone()
        }
        Incident::LoseMasters => replace_masters(fleet, backup).await.map(|()| backup.writes.clone())?,
        Incident::LoseEverything => {
            replace_everything(fleet, backup, deletes_nodes).await.map(|()| backup.writes.clone())?
        }
        _ => up_to(&writes, recover(fleet).await?),
    };
    observers.writer.resume(kept).await;
    Ok(())
}
