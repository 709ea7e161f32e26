//! `barque cluster backup list`, `backup now` and `recovery-key`: the backups that masters keep.

use std::time::Duration;

use barque_admin::backups::{BackupFile, BackupList};
use barque_admin::call::{CallError, Options, Reply};
use barque_admin::messages::NewRecoveryKey;
use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_admin::routes::{
    ExportRecoveryKey, ExportRecoveryKeyById, ListBackups, ListImages, ListOperations, RotateRecoveryKey, TakeBackup,
};
use barque_backup::RecoveryKey;
use barque_process::errln;
use barque_process::errors::chain;
use serde_json::json;

use crate::cmd::claim_backups as volumes;
use crate::cmd::output::{Output, bytes, table};
use crate::cmd::remedy::Remedy;

const IMAGES_TIMEOUT: Duration = Duration::from_mins(10);

/// Why a command fails.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Volumes(#[from] barque_operations::volume::VolumeError),
    #[error("the backup was written, but not uploaded: {0}")]
    Upload(String),
    #[error(
        "the backup was uploaded, but not all shipped images ({0} left); see `{remedy}`",
        remedy = Remedy::new("barque cluster status", &[])
    )]
    Images(usize),
    #[error("the new key cannot be printed, so the recovery key was not changed")]
    Unprinted,
    #[error(
        "the printed key may not be in effect: `{remedy}` prints the one that is",
        remedy = Remedy::new("barque cluster recovery-key", &[])
    )]
    Unrotated(#[source] CallError),
    #[error(
        "the key is rotated, but keep the former one until `{remedy}` succeeds: {0}",
        remedy = Remedy::new("barque cluster backup now", &[])
    )]
    NoBackupYet(String),
    #[error("cannot list {location}: {why}")]
    Bucket { location: String, why: String },
}

/// `barque cluster recovery-key`. Standard output has only the key, for a file or a pipe.
pub async fn recovery_key(remote: &Remote, output: Output, id: Option<String>) -> Result<(), Error> {
    let reply = match id {
        Some(id) => remote.call(ExportRecoveryKeyById { id }).await?,
        None => remote.call(ExportRecoveryKey {}).await?,
    };
    output.print(&reply.json, &reply.body.key);
    errln!(
        "This key (id {}) and a backup restore the cluster, and give full access to it. \
         Keep it off the masters, and apart from the backups.",
        reply.body.id
    );
    Ok(())
}

/// `barque cluster recovery-key --rotate`. The key is printed before it seals anything.
pub async fn rotate_recovery_key(remote: &Remote, output: Output) -> Result<(), Error> {
    // These show that the master can do this and the user may, before a key is printed that would be of no use.
    remote.call(ListOperations {}).await?;
    let former = remote.call(ExportRecoveryKey {}).await?.body.id;
    let key = RecoveryKey::generate();
    output.print(&json!({"key": key.reveal(), "id": key.id(), "formerId": former}), key.reveal());
    if barque_process::stdout::failure().is_some() {
        return Err(Error::Unprinted);
    }
    remote.call(RotateRecoveryKey { body: NewRecoveryKey { key: key.reveal() } }).await.map_err(Error::Unrotated)?;
    errln!(
        "This key (id {}) seals the backups from now on. Keep it off the masters, and apart from the backups.",
        key.id()
    );
    let taken = remote.call_with(TakeBackup { upload: None }, Options::LONG).await;
    let taken = taken.map_err(|error| Error::NoBackupYet(chain(&error)))?.body;
    if let Some(why) = taken.upload_error {
        return Err(Error::NoBackupYet(why));
    }
    errln!(
        "{} is sealed under it. Whoever has the former key (id {former}) can still open the older backups.",
        taken.uploaded.unwrap_or(taken.file)
    );
    Ok(())
}

/// `barque cluster backup now`.
pub async fn now(remote: &Remote, output: Output) -> Result<(), Error> {
    // The volumes go first, so that the cluster's backup lists theirs. It is taken even if one of them fails.
    let listed = volumes::fetch_if_allowed(remote).await.map(|list| list.items);
    let claims: Vec<_> = listed.iter().flatten().filter(|item| item.every_minutes.is_some()).cloned().collect();
    let (volumes, outcome) = volumes::take_all(remote, &claims, output).await;
    let Reply { body: taken, mut json, .. } = remote.call_with(TakeBackup { upload: None }, Options::LONG).await?;
    if !claims.is_empty() {
        json["volumes"] = json!(volumes);
    }
    let mut text = volumes::lines(&volumes);
    text.push_str(&format!("{} wrote and verified {} ({})", taken.master, taken.file, bytes(taken.bytes)));
    if let Some(url) = &taken.uploaded {
        text.push_str(&format!("\nuploaded and verified {url}"));
    }
    output.print(&json, text);
    if !taken.sealed {
        errln!("{}", what_to_keep(None));
    }
    taken.upload_error.map_or(Ok(()), |why| Err(Error::Upload(why)))?;
    listed?;
    outcome?;
    wait_for_images(remote).await
}

/// The leader uploads shipped images by itself. The backup restores without a node's help only once they are there.
async fn wait_for_images(remote: &Remote) -> Result<(), Error> {
    let mut pace = Pace::slow();
    loop {
        let count = match remote.call(ListImages { namespace: String::new() }).await {
            Err(CallError::Refused { code: 403, .. }) => 0,
            reply => reply?.body.awaiting_backup.len(),
        };
        if count == 0 {
            return Ok(());
        }
        if pace.paused() >= IMAGES_TIMEOUT {
            return Err(Error::Images(count));
        }
        if pace.paused().is_zero() {
            errln!("Waiting for shipped images to reach the bucket ({count} left).");
        }
        pace.pause().await;
    }
}

/// `barque cluster backup list`.
pub async fn list(remote: &Remote, output: Output) -> Result<(), Error> {
    let Reply { body: list, json, .. } = remote.call(ListBackups { bucket: true }).await?;
    output.print(&json, listed(&list).trim_end());
    let Some(bucket) = list.bucket else { return Ok(()) };
    let location = bucket.location;
    bucket.error.map_or(Ok(()), |why| Err(Error::Bucket { location, why }))
}

/// What a restore needs besides a backup that is sealed under this recovery key, or under none.
pub fn what_to_keep(key_id: Option<&str>) -> String {
    match key_id {
        Some(id) => format!(
            "To restore it you need the recovery key {id}, which `barque cluster recovery-key` prints. If the \
             masters encrypt their data, their /etc/barque decrypts it too."
        ),
        None => "It holds no CA, keys or settings: keep a copy of a master's /etc/barque with it, above all \
                 pki/encryption.keys. After `barque cluster recovery-key`, backups hold all of them."
            .to_owned(),
    }
}

fn listed(list: &BackupList) -> String {
    let mut text = String::new();
    for master in &list.masters {
        if let Some(error) = &master.error {
            text.push_str(&format!("{}: {error}\n\n", master.name));
            continue;
        }
        let schedule = master.every_minutes.map_or("not scheduled".to_owned(), |every| format!("every {every} min"));
        text.push_str(&format!("{}: {}, {schedule}\n{}\n", master.name, master.directory, files(&master.backups)));
    }
    if let Some(bucket) = list.bucket.as_ref().filter(|bucket| bucket.error.is_none()) {
        text.push_str(&format!("{}\n{}\n", bucket.location, files(&bucket.backups)));
    }
    match &list.recovery_key_id {
        Some(id) => text.push_str(&format!("recovery key: {id}\n")),
        None => {
            text.push_str("no recovery key: backups hold no CA or keys until you run `barque cluster recovery-key`\n");
        }
    }
    for problem in &list.problems {
        text.push_str(&format!("! {problem}\n"));
    }
    text
}

fn files(backups: &[BackupFile]) -> String {
    if backups.is_empty() {
        return "  no backups\n".to_owned();
    }
    let row = |file: &BackupFile| vec![String::new(), file.taken_at.clone(), bytes(file.bytes), file.name.clone()];
    table(&backups.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_list_shows_each_place_and_what_fails() {
        let file =
            json!({"name": "a.backup", "master": "m1", "takenAt": "2027-01-15T08:00:00Z", "revision": 4, "bytes": 5});
        let list = json!({
            "masters": [
                {"name": "m1", "everyMinutes": 60, "directory": "/b", "backups": [file]},
                {"name": "m2", "error": "it is down", "directory": "", "backups": []},
            ],
            "bucket": {"location": "s3://b/p", "backups": []}, "recoveryKeyId": "0123", "problems": ["m1 fails"],
        });
        let expected = format!(
            "m1: /b, every 60 min\n  2027-01-15T08:00:00Z  {}  a.backup\n\nm2: it is down\n\n\
             s3://b/p\n  no backups\n\nrecovery key: 0123\n! m1 fails\n",
            bytes(5)
        );
        assert_eq!(listed(&serde_json::from_value(list).unwrap()), expected);
    }
}
