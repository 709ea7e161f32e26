//! Where the writes really are: on the nodes' disks and in the bucket. Nothing here asks the cluster, which may have
//! forgotten a copy, or list one that is gone.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_chaos::history::accidents::Writes;
use barque_tests::wait::poll;

use super::application::{FULL_NAME, writes_in};
use super::cluster::{MACHINES, RECOVERY_KEY};
use crate::failure::Harness;
use crate::game_day::disaster::files_below;
use crate::game_day::fleet::{BUCKET_HOST, Fleet, PAUSE};

const BUCKET: &str = "storage/vault";
/// A snapshot's file is named by a SHA-256 in hex.
const ID_DIGITS: usize = 64;
/// A snapshot cannot be read while it is being uploaded or removed.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A backup of the claim, or of an earlier one with its name.
pub struct Snapshot {
    /// restic's. Barque shows its first digits.
    id: String,
    /// The `backup.s3.prefix` that it is under.
    pub prefix: String,
    pub writes: Writes,
}

fn writes_of(files: impl IntoIterator<Item = PathBuf>) -> Writes {
    // An agent may remove a file after it was listed.
    let contents = files.into_iter().filter_map(|path| fs::read(path).ok());
    contents.flat_map(|bytes| writes_in(&String::from_utf8_lossy(&bytes))).collect()
}

/// The writes in some of the volumes' files on all nodes, also on those that are off.
pub fn on_disks(fleet: &Fleet, is_counted: impl Fn(&str) -> bool) -> Writes {
    let directories = MACHINES.map(|machine| fleet.site.file(machine, "var/lib/barque-agent/volumes"));
    let files = directories.iter().flat_map(|directory| files_below(directory));
    writes_of(files.filter(|path| is_counted(&path.to_string_lossy())))
}

/// The writes in the files that count, or in any backup.
pub async fn anywhere(fleet: &Fleet, is_counted: impl Fn(&str) -> bool) -> Harness<Writes> {
    let mut writes = on_disks(fleet, is_counted);
    writes.extend(snapshots(fleet).await?.into_iter().flat_map(|snapshot| snapshot.writes));
    Ok(writes)
}

/// Splits `PREFIX/barque-volumes/CLUSTER_ID/NAMESPACE/CLAIM/FOLDER/snapshots/ID` into prefix, folder and id.
fn parse_key(key: &str) -> Option<[&str; 3]> {
    let (prefix, rest) = key.split_once("/barque-volumes/")?;
    let (folder, id) = rest.split_once(&format!("/{FULL_NAME}/"))?.1.split_once("/snapshots/")?;
    (id.len() == ID_DIGITS).then_some([prefix, folder, id])
}

/// The keys of all objects in the bucket.
fn keys(fleet: &Fleet) -> Vec<String> {
    let bucket = fleet.site.dir().join(BUCKET);
    let files = files_below(&bucket);
    files.iter().filter_map(|path| path.strip_prefix(&bucket).ok()).map(|key| key.display().to_string()).collect()
}

pub fn has_snapshot(fleet: &Fleet, prefix: &str) -> bool {
    keys(fleet).iter().filter_map(|key| parse_key(key)).any(|[found, ..]| found == prefix)
}

/// As in "Restore with restic alone" of docs/operate/volume-backups.md.
async fn unpack(fleet: &Fleet, key: &str, folder: &str, id: &str, target: &Path) -> Result<(), String> {
    // All folders of a claim have the password of the first.
    let first = folder.split('-').next().unwrap_or(folder);
    let script = format!(
        "key=$(sed 's/barque-recovery-//; s/-//g' {RECOVERY_KEY} | cut -c1-64)
         sum=$(printf 'barque volume {FULL_NAME}/{first}' | openssl dgst -sha256 -mac hmac -macopt hexkey:$key -r)
         export RESTIC_PASSWORD=${{sum%% *}}
         rm -rf unpacking; mkdir unpacking
         restic --repo $(dirname $(dirname {BUCKET}/{key})) --no-lock --no-cache restore {id} --target unpacking
         mv unpacking '{}'",
        target.display()
    );
    fleet.run_quietly(BUCKET_HOST, &script).await.map(drop)
}

async fn read_snapshots(fleet: &Fleet) -> Result<Vec<Snapshot>, String> {
    let mut all = Vec::new();
    for key in keys(fleet) {
        let Some([prefix, folder, id]) = parse_key(&key) else { continue };
        // A snapshot never changes, so it is unpacked once.
        let target = fleet.site.dir().join(format!("snapshot-{id}"));
        if !target.exists() {
            unpack(fleet, &key, folder, id, &target).await?;
        }
        all.push(Snapshot { id: id.to_owned(), prefix: prefix.to_owned(), writes: writes_of(files_below(&target)) });
    }
    Ok(all)
}

/// Those that the bucket has now, under any prefix.
pub async fn snapshots(fleet: &Fleet) -> Result<Vec<Snapshot>, String> {
    poll(READ_TIMEOUT, PAUSE, || read_snapshots(fleet)).await
}

/// The snapshot of a backup, by the id that Barque shows.
pub fn find<'a>(snapshots: &'a [Snapshot], backup: &str) -> Option<&'a Snapshot> {
    snapshots.iter().find(|snapshot| snapshot.id.starts_with(backup))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_snapshots_of_the_claim_are_read() {
        let id = "a".repeat(ID_DIGITS);
        let key = |rest: &str| format!("first/barque-volumes/c38e/{rest}/{id}");
        assert_eq!(parse_key(&key("shop/data-db-0/3f9c-1-0/snapshots")), Some(["first", "3f9c-1-0", id.as_str()]));
        assert_eq!(parse_key(&key("shop/data-db-0/3f9c/index")), None);
        assert_eq!(parse_key(&key("shop/other/3f9c/snapshots")), None);
    }
}
