//! Finds a backup in a file or bucket, and opens it with the recovery key. Nothing is left on disk.

use std::collections::BTreeSet;
use std::fs::{File, Permissions};
use std::io::{BufReader, IsTerminal};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_backup::{Backup, Bucket, Bundle, RecoveryKey, Stored, Unsealed};
use barque_cluster_backups::restore::{Objects, Preview, Target};
use barque_config::S3Config;
use barque_process::run::Run;
use barque_process::{err, errln, files};
use barque_raft_model::backup::{Header, Reader};
use barque_raft_model::epoch::Epoch;
use tempfile::TempDir;

use crate::error::Error;

const KEY_VARIABLE: &str = "BARQUE_RECOVERY_KEY";
const STTY_TIMEOUT: Duration = Duration::from_mins(1);

/// What it takes to fetch and open a backup. What is `None` comes from the environment.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    /// A file with the recovery key. Without it or the variable, the user is prompted.
    pub recovery_key: Option<PathBuf>,
    /// The URL of the S3 service.
    pub s3_endpoint: Option<String>,
    /// The bucket's region.
    pub s3_region: Option<String>,
    /// A file with the access key.
    pub s3_credentials_file: Option<PathBuf>,
    /// The CA of the S3 service, if the system does not trust it.
    pub s3_ca_file: Option<PathBuf>,
}

/// A backup that was read to its end and is intact.
pub(super) struct Opened {
    /// Its path or URL.
    pub location: String,
    pub bundle: Bundle,
    pub objects: Objects,
    /// What the comparison with a newer backup says about keys, and whether that weakens the cluster.
    pub key_notes: Vec<(bool, String)>,
    /// The settings that the restore changes; null removes one.
    pub overrides: Vec<(&'static str, serde_json::Value)>,
}

impl Opened {
    /// What would differ on new machines.
    pub fn preview(&self) -> Result<Preview, Error> {
        let mut preview = self.objects.preview(Target::NewMachines)?;
        for (weakens, text) in &self.key_notes {
            preview.add("keys", *weakens, text);
        }
        if !self.overrides.is_empty() {
            let options: Vec<&str> = self.overrides.iter().map(|(option, _)| *option).collect();
            preview.add("settings", false, format!("this restore sets or removes {}", options.join(", ")));
        }
        Ok(preview)
    }
}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// A temporary directory for keys.
pub(super) fn private_directory() -> Result<TempDir, Error> {
    let made = tempfile::Builder::new().prefix("barque-restore-").permissions(Permissions::from_mode(0o700)).tempdir();
    made.map_err(Error::file("create a directory in", std::env::temp_dir()))
}

/// Reads the key from the terminal without showing it. After Ctrl-C, the shell resets the terminal.
fn prompt(id: &str) -> Result<String, Error> {
    let stty = |mode: &str| {
        let mut command = Command::new("stty");
        let run = Run::new(command.arg(mode), STTY_TIMEOUT);
        run.stdio(Stdio::inherit(), Stdio::inherit(), Stdio::inherit()).output_blocking().is_ok()
    };
    if !stty("-echo") {
        return Err(Error::NoRecoveryKey);
    }
    err!("Recovery key (id {id}; it is not shown): ");
    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    stty("echo");
    errln!("");
    read.map_err(Error::file("read", "standard input"))?;
    Ok(line)
}

impl Credentials {
    pub(super) fn key(&self, id: &str) -> Result<RecoveryKey, Error> {
        let text = match (&self.recovery_key, variable(KEY_VARIABLE)) {
            // The error of a missing file would repeat it.
            (Some(path), _) if !path.exists() && path.to_string_lossy().starts_with("barque-recovery-") => {
                return Err(Error::KeyAsArgument);
            }
            (Some(path), _) => files::read_text(path)?,
            (None, Some(text)) => text,
            (None, None) if std::io::stdin().is_terminal() => prompt(id)?,
            (None, None) => return Err(Error::NoRecoveryKey),
        };
        Ok(RecoveryKey::parse(text.trim())?)
    }

    fn bucket(&self, bucket: &str, prefix: &str) -> Result<Bucket, Error> {
        Ok(Bucket::open(&self.s3_config(bucket, prefix)?)?)
    }

    pub(super) fn s3_config(&self, bucket: &str, prefix: &str) -> Result<S3Config, Error> {
        let defaults = S3Config::default();
        let endpoint = self.s3_endpoint.clone().or_else(|| variable("AWS_ENDPOINT_URL"));
        Ok(S3Config {
            endpoint: endpoint.ok_or(Error::NoS3Endpoint)?,
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            region: self.s3_region.clone().or_else(|| variable("AWS_REGION")).unwrap_or(defaults.region),
            credentials_file: self.s3_credentials_file.clone(),
            ca_file: self.s3_ca_file.clone(),
            keep: defaults.keep,
        })
    }
}

/// A backup on this machine's disk.
pub(super) struct Fetched {
    pub path: PathBuf,
    /// Its original path or URL.
    pub location: String,
    _scratch: Option<TempDir>,
}

impl Fetched {
    pub fn local(path: PathBuf, location: String) -> Self {
        Self { path, location, _scratch: None }
    }

    async fn download(bucket: &Bucket, name: &str, key: &str) -> Result<Self, Error> {
        let scratch = private_directory()?;
        let path = scratch.path().join("backup");
        bucket.download(key, &path).await?;
        Ok(Self { path, location: format!("s3://{name}/{key}"), _scratch: Some(scratch) })
    }

    fn unusable(&self, source: impl std::error::Error + Send + Sync + 'static) -> Error {
        Error::Unusable { location: self.location.clone(), source: Box::new(source) }
    }

    fn start(&self) -> Result<Backup<BufReader<File>>, Error> {
        let file = File::open(&self.path).map_err(Error::file("read", &self.path))?;
        Backup::open(BufReader::new(file)).map_err(|error| self.unusable(error))
    }

    /// The id of the recovery key that has sealed it.
    pub fn key_id(&self) -> Result<String, Error> {
        self.start()?.key_id().ok_or_else(|| Error::NoKeysInBackup(self.location.clone()))
    }

    pub fn header(&self) -> Result<Header, Error> {
        Ok(Reader::open(self.start()?).map_err(|error| self.unusable(error))?.header().clone())
    }

    /// Reads it to its end.
    pub fn open(&self, key: &RecoveryKey) -> Result<Opened, Error> {
        let mut backup = self.start()?;
        let Unsealed { bundle, vault } = backup.unseal(key).map_err(|error| self.unusable(error))?;
        if bundle.ca_key.is_none() {
            return Err(Error::NoKeysInBackup(self.location.clone()));
        }
        let bundle = barque_cluster_backups::migrate::bundle(bundle);
        let objects = Objects::read(backup, &vault, Some(&bundle)).map_err(|error| self.unusable(error))?;
        Ok(Opened { location: self.location.clone(), bundle, objects, key_notes: Vec::new(), overrides: Vec::new() })
    }
}

/// The bucket's name and the path in it, if the source is a URL.
pub(super) fn split(source: &str) -> Option<(&str, &str)> {
    source.strip_prefix("s3://").map(|rest| rest.split_once('/').unwrap_or((rest, "")))
}

/// Finds `FILE` or `s3://BUCKET/PREFIX[/OBJECT]`.
pub(super) async fn fetch(source: &str, credentials: &Credentials) -> Result<Fetched, Error> {
    let Some((name, path)) = split(source) else { return Ok(Fetched::local(source.into(), source.to_owned())) };
    let is_object = path.ends_with(".backup");
    let bucket = credentials.bucket(name, if is_object { "" } else { path.trim_end_matches('/') })?;
    let key = if is_object { path.to_owned() } else { newest(&bucket.list(None).await?, source)? };
    Fetched::download(&bucket, name, &key).await
}

/// The cluster's newest backup in the bucket of an object that was named, unless it is that one.
pub(super) async fn fetch_successor(
    source: &str,
    header: &Header,
    credentials: &Credentials,
) -> Result<Option<Fetched>, Error> {
    let Some((name, path)) = split(source).filter(|(_, path)| path.ends_with(".backup")) else { return Ok(None) };
    let Some((prefix, _)) = path.rsplit_once(&format!("{}/epoch-", header.cluster_id)) else { return Ok(None) };
    let bucket = credentials.bucket(name, prefix.trim_end_matches('/'))?;
    let mut listed = bucket.list(Some(&header.cluster_id)).await?;
    // Of two copies of the cluster, only the one that was named counts.
    if newest(&listed, source).is_err() {
        listed.retain(|it| it.epoch == Epoch::of(header.term));
    }
    match listed.first().filter(|it| it.name.revision >= header.revision && it.key != path) {
        Some(newest) => Ok(Some(Fetched::download(&bucket, name, &newest.key).await?)),
        None => Ok(None),
    }
}

/// The key of the first of a listing, unless clusters share the prefix, or two copies of one have uploaded in turns.
fn newest(listed: &[Stored], source: &str) -> Result<String, Error> {
    let clusters: BTreeSet<&str> = listed.iter().map(|it| it.cluster_id.as_str()).collect();
    if clusters.len() > 1 {
        let clusters = clusters.into_iter().collect::<Vec<_>>().join(", ");
        return Err(Error::SeveralClusters { location: source.to_owned(), clusters });
    }
    let first = listed.first().ok_or_else(|| Error::NoBackup(source.to_owned()))?;
    // The listing is by revision. Only the times show that an earlier epoch went on after a later one had begun.
    let begun = listed.iter().take_while(|it| it.epoch == first.epoch).last().unwrap_or(first);
    if let Some(other) = listed.iter().find(|it| it.epoch != first.epoch && it.name.taken_at > begun.name.taken_at) {
        let newest = format!("{} or {}", first.key, other.key);
        return Err(Error::SeveralCopies { location: source.to_owned(), newest });
    }
    Ok(first.key.clone())
}

#[cfg(test)]
mod tests {
    use barque_backup::BackupName;

    use super::*;

    #[test]
    fn the_newest_backup_is_chosen_only_if_one_cluster_wrote_at_a_time() {
        let name = BackupName::parse("barque-m1-20270115T080000Z-r42.backup").unwrap();
        let choose = |listed: &[(&str, u32, u64)]| {
            let stored = listed.iter().enumerate().map(|(index, (cluster, epoch, hour))| Stored {
                key: index.to_string(),
                cluster_id: (*cluster).to_owned(),
                epoch: Epoch(*epoch),
                name: BackupName { taken_at: name.taken_at + std::time::Duration::from_hours(*hour), ..name.clone() },
                bytes: 1,
            });
            newest(&stored.collect::<Vec<_>>(), "s3://b")
        };
        assert_eq!(choose(&[("c", 7, 4), ("c", 7, 3), ("c", 0, 2), ("c", 0, 1)]).unwrap(), "0");
        assert!(matches!(choose(&[("c", 7, 2), ("c", 0, 3), ("c", 0, 1)]), Err(Error::SeveralCopies { .. })));
        assert!(matches!(choose(&[("c", 0, 2), ("d", 0, 1)]), Err(Error::SeveralClusters { .. })));
        assert!(matches!(choose(&[]), Err(Error::NoBackup(_))));
    }
}
