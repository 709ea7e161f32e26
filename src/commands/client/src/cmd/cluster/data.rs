//! `barque cluster backup`, `history` and `undelete`: the operator's side.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};

use barque_admin::call::{CallError, Reply};
use barque_admin::messages::ObjectRevision;
use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_admin::routes::{GetHistory, GetPastObject, StreamBackup, Undelete};
use barque_backup::{Backup, FormatError, KeyError, RecoveryKey};
use barque_process::files::{self, FileError};
use barque_process::{errln, out, outln};
use barque_raft_model::backup::{BackupError, Header, Reader, Summary, Writer};
use barque_raft_model::vault::{KeyRing, KeyRingError, Vault};
use bytes::{Buf, Bytes};
use clap::{Args, Subcommand};
use futures::StreamExt;
use serde_json::{Value, json};

use crate::cmd::cluster::backups;
use crate::cmd::output::Output;

/// Pieces that wait to be written.
const PIECES_AHEAD: usize = 4;

/// Commands about what the cluster stores.
#[derive(Debug, Subcommand)]
pub enum DataAction {
    /// Take an online backup.
    #[command(args_conflicts_with_subcommands = true)]
    Backup(BackupArgs),
    /// Print the key that restores backups; create it if the cluster has none.
    RecoveryKey {
        /// Replace it with a new one, print that, and take a backup under it.
        #[arg(long)]
        rotate: bool,
        /// Print the former key with this id, which an older backup asks for.
        #[arg(long, conflicts_with = "rotate", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        id: Option<String>,
    },
    /// Show the retained revisions of an object.
    History(HistoryArgs),
    /// Recreate a deleted object from its history.
    Undelete(UndeleteArgs),
}

/// Options of `barque cluster backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// Backup subcommand; without one, take a backup.
    #[command(subcommand)]
    pub action: Option<BackupAction>,
    /// Output file, or `-` for standard output.
    #[arg(long, required = true)]
    pub to: Option<String>,
    /// Rate limit in bytes per second, such as 20MiB.
    #[arg(long, value_parser = bytes)]
    pub rate: Option<u64>,
    /// Key file to encrypt the backup with, if `storage.encryptionKeys` is not set.
    #[arg(long)]
    pub encryption_keys: Option<PathBuf>,
}

/// What `barque cluster backup` does besides making one.
#[derive(Debug, Subcommand)]
pub enum BackupAction {
    /// Verify the integrity of a backup.
    Verify {
        /// Backup file, or `-` for standard input.
        file: String,
        /// Key file, to also decrypt and check the contents.
        #[arg(long)]
        encryption_keys: Option<PathBuf>,
        /// The recovery key or a file with it, to check that it decrypts the whole backup.
        #[arg(long, value_name = "KEY|FILE", conflicts_with = "encryption_keys")]
        recovery_key: Option<String>,
    },
    /// List the backups on the masters and in the bucket.
    List,
    /// Have a master write a backup now, and upload it if a bucket is configured. Scheduled claims go first.
    Now,
}

/// The object.
#[derive(Debug, Args)]
pub struct ObjectArgs {
    /// Resource type, such as `deployment`, `deploy` or `deployments.apps`.
    pub kind: String,
    /// Object name.
    pub name: String,
    /// Namespace; by default that of the kubeconfig context.
    #[arg(long, short)]
    pub namespace: Option<String>,
    /// The object is cluster-scoped.
    #[arg(long, conflicts_with = "namespace")]
    pub cluster_scoped: bool,
}

/// Options of `barque cluster history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The object.
    #[command(flatten)]
    pub object: ObjectArgs,
    /// Show the object as it was at this revision, instead of the list.
    #[arg(long)]
    pub revision: Option<u64>,
    /// Same as `-o json`.
    #[arg(long)]
    pub json: bool,
}

/// Options of `barque cluster undelete`.
#[derive(Debug, Args)]
pub struct UndeleteArgs {
    /// The object.
    #[command(flatten)]
    pub object: ObjectArgs,
    /// Revision to restore; by default the last one before deletion.
    #[arg(long)]
    pub revision: Option<u64>,
    /// Validate without writing.
    #[arg(long)]
    pub dry_run: bool,
}

/// A number of bytes: `1048576`, `500K`, `20MiB`, `1G`.
fn bytes(text: &str) -> Result<u64, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let shift = match unit.trim().to_ascii_lowercase().trim_end_matches("ib").trim_end_matches('b') {
        "" => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        _ => return Err(format!("{unit:?} is not one of KiB, MiB, GiB")),
    };
    let number: u64 = number.parse().map_err(|_| format!("{text:?} does not begin with a number"))?;
    number.checked_mul(1 << shift).filter(|bytes| *bytes > 0).ok_or_else(|| format!("{text:?} is out of range"))
}

/// Why a command fails.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The cluster cannot be asked, or refuses.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// A request failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file of keys cannot be used.
    #[error("encryption keys in {}", path.display())]
    Keys {
        /// Which file.
        path: PathBuf,
        /// Why.
        #[source]
        source: KeyRingError,
    },
    /// The backup.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The backup, or its seal.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The recovery key.
    #[error(transparent)]
    RecoveryKey(#[from] KeyError),
    /// The backups that masters keep.
    #[error(transparent)]
    Kept(#[from] backups::Error),
    /// The file to write.
    #[error("cannot write {name}")]
    Write {
        /// Which.
        name: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The cluster has keys of its own.
    #[error("the cluster encrypts its backups itself: leave --encryption-keys out, and keep the cluster's keys")]
    EncryptedTwice,
    /// JSON would corrupt the backup.
    #[error("-o json cannot be combined with --to -: both write to standard output")]
    OutputTaken,
    /// It broke.
    #[error("the command failed: {0}")]
    Broken(String),
}

/// Carries a command out.
///
/// # Errors
/// See [`CommandError`].
pub async fn run(args: RemoteArgs, action: DataAction, output: Output) -> Result<(), CommandError> {
    if let DataAction::Backup(BackupArgs {
        action: Some(BackupAction::Verify { file, encryption_keys, recovery_key }),
        ..
    }) = action
    {
        return verify(&file, encryption_keys.as_deref(), recovery_key.as_deref(), output);
    }
    let remote = Remote::open(&args)?;
    match action {
        DataAction::Backup(BackupArgs { action: Some(BackupAction::List), .. }) => {
            backups::list(&remote, output).await?;
        }
        DataAction::Backup(BackupArgs { action: Some(BackupAction::Now), .. }) => backups::now(&remote, output).await?,
        DataAction::Backup(backup) => self::backup(&remote, backup, output).await?,
        DataAction::RecoveryKey { rotate: true, .. } => backups::rotate_recovery_key(&remote, output).await?,
        DataAction::RecoveryKey { id, .. } => backups::recovery_key(&remote, output, id).await?,
        DataAction::History(history) => self::history(&remote, &history, output).await?,
        DataAction::Undelete(undelete) => self::undelete(&remote, &undelete, output).await?,
    }
    remote.learn().await;
    Ok(())
}

/// The vault of a file of keys; without one, one that does not encrypt.
///
/// # Errors
/// When the file cannot be read, or is not one of keys.
pub fn vault(keys: Option<&Path>) -> Result<Vault, CommandError> {
    let Some(path) = keys else { return Ok(Vault::default()) };
    let ring = KeyRing::parse(&files::read_text(path)?);
    Ok(Vault::new(&ring.map_err(|source| CommandError::Keys { path: path.to_owned(), source })?))
}

/// Opens a backup for reading; `-` is the standard input.
///
/// # Errors
/// When it cannot be opened.
pub fn open(name: &str) -> Result<Box<dyn Read + Send>, CommandError> {
    if name == "-" {
        return Ok(Box::new(io::stdin()));
    }
    let failed = |source| FileError { action: "read", path: name.into(), source };
    Ok(Box::new(BufReader::new(File::open(name).map_err(failed)?)))
}

/// Opens a backup of either format. Returns the keys of its objects too: those under the recovery key
/// if that is given, and else `keys`.
pub fn open_with(
    name: &str,
    recovery_key: Option<&str>,
    keys: Vault,
) -> Result<(Backup<Box<dyn Read + Send>>, Vault), CommandError> {
    let key = recovery_key.map(RecoveryKey::load).transpose()?;
    let mut backup = Backup::open(open(name)?)?;
    let vault = match key {
        Some(key) => backup.unseal(&key)?.vault,
        None => keys,
    };
    Ok((backup, vault))
}

fn verify(name: &str, keys: Option<&Path>, recovery_key: Option<&str>, output: Output) -> Result<(), CommandError> {
    let (backup, vault) = open_with(name, recovery_key, vault(keys)?)?;
    let key_id = backup.key_id();
    let summary = backup.verify(&vault)?;
    let Summary { header, objects, remembered, bytes, opened } = &summary;
    let document = json!({
        "backup": describe(header), "objects": objects, "requests": remembered, "bytes": bytes,
        "encrypted": header.encrypted, "contentChecked": opened, "recoveryKeyId": key_id,
    });
    let sealed = match (key_id, recovery_key) {
        (None, _) => "no; a restore also needs a master's /etc/barque".to_owned(),
        (Some(id), Some(_)) => format!("the CA, keys and settings; the recovery key {id} decrypts them"),
        (Some(id), None) => format!("the CA, keys and settings, under the recovery key {id}; --recovery-key checks it"),
    };
    output.print(&document, format!("{}sealed:     {sealed}", told(&summary)));
    Ok(())
}

fn told(summary: &Summary) -> String {
    let Summary { header, objects, remembered, bytes, opened } = summary;
    let encrypted = match (header.encrypted, opened) {
        (false, _) => "no",
        (true, true) => "yes, and the key decrypts it",
        (true, false) => "yes; checksums match, pass --encryption-keys to decrypt it too",
    };
    format!(
        "the backup is whole and intact\ncluster:    {}\nrevision:   {}\nmade:       {} by {} (barque {})\n\
         objects:    {objects}\nrequests:   {remembered}\nbytes:      {bytes}\nencrypted:  {encrypted}\n",
        header.cluster_id, header.revision, header.taken_at, header.master, header.version,
    )
}

async fn backup(remote: &Remote, args: BackupArgs, output: Output) -> Result<(), CommandError> {
    let to = args.to.unwrap_or_default();
    if to == "-" && output == Output::Json {
        return Err(CommandError::OutputTaken);
    }
    let vault = vault(args.encryption_keys.as_deref())?;
    // Only format 1 can be encrypted here.
    let (rate, format) = (args.rate.unwrap_or(0), if vault.encrypts() { 1 } else { 2 });
    let response = remote.stream(StreamBackup { rate, format }).await?;
    let (pieces, queue) = sync_channel(PIECES_AHEAD);
    let name = to.clone();
    let taking = tokio::task::spawn_blocking(move || take(Pieces { queue, rest: Bytes::new() }, &name, &vault));
    let mut stream = response.bytes_stream();
    let mut broken = None;
    while let Some(piece) = stream.next().await {
        let piece = match piece {
            Ok(piece) => piece,
            Err(source) => {
                broken = Some(remote.broken(source));
                break;
            }
        };
        let pieces = pieces.clone();
        // A failed taker has hung up; its error follows below.
        let sent = tokio::task::spawn_blocking(move || pieces.send(piece)).await;
        if !matches!(sent, Ok(Ok(()))) {
            break;
        }
    }
    drop(pieces);
    let taken = taking.await.map_err(|error| CommandError::Broken(error.to_string()))?;
    // That the rest is missing is a consequence.
    if let Some(error) = broken {
        return Err(error.into());
    }
    let (header, key_id) = taken?;
    if output == Output::Json {
        outln!("{:#}", json!({"backup": describe(&header), "file": to, "recoveryKeyId": key_id}));
    }
    errln!(
        "backup of cluster {} at revision {}, made by {} ({}): {to}",
        header.cluster_id,
        header.revision,
        header.master,
        remote.server()
    );
    errln!("{}", backups::what_to_keep(key_id.as_deref()));
    Ok(())
}

/// What arrives, as something to read.
struct Pieces {
    queue: Receiver<Bytes>,
    rest: Bytes,
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.queue.recv() {
                Ok(next) => self.rest = next,
                Err(_) => return Ok(0),
            }
        }
        let length = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

/// Passes on what is read.
struct Tee<'a, R> {
    input: R,
    output: &'a mut dyn Write,
}

impl<R: Read> Read for Tee<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.output.write_all(&buffer[..length])?;
        Ok(length)
    }
}

/// Writes a backup where it shall be, checked on the way. A file gets its name
/// only when it is whole. Returns its header, and the id of its recovery key.
fn take(input: impl Read, to: &str, vault: &Vault) -> Result<(Header, Option<String>), CommandError> {
    let failed = |source| CommandError::Write { name: to.to_owned(), source };
    if to == "-" {
        let mut output = io::stdout().lock();
        let header = copy(input, &mut output, vault)?;
        output.flush().map_err(failed)?;
        return Ok(header);
    }
    let path = Path::new(to);
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    let temporary = path.with_file_name(name);
    // Secrets are in it.
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary);
    let mut file = file.map_err(failed)?;
    let written = copy(input, &mut file, vault).and_then(|header| {
        file.sync_all().and_then(|()| fs::rename(&temporary, path)).map_err(failed)?;
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(parent).and_then(|parent| parent.sync_all()).map_err(failed)?;
        Ok(header)
    });
    if written.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    written
}

fn copy(input: impl Read, output: &mut dyn Write, vault: &Vault) -> Result<(Header, Option<String>), CommandError> {
    if !vault.encrypts() {
        let backup = Backup::open(Tee { input, output })?;
        let key_id = backup.key_id();
        return Ok((backup.verify(vault)?.header, key_id));
    }
    let reader = Reader::open(input)?;
    let header = reader.header().clone();
    if header.encrypted {
        return Err(CommandError::EncryptedTwice);
    }
    let (mut writer, first) = Writer::begin(header.clone(), vault.clone());
    output.write_all(&first).map_err(BackupError::from)?;
    reader.copy(&Vault::default(), |item| match writer.add(item) {
        Some(piece) => output.write_all(&piece),
        None => Ok(()),
    })?;
    output.write_all(&writer.finish()).map_err(BackupError::from)?;
    Ok((header, None))
}

impl ObjectArgs {
    /// The kind, namespace and name.
    fn address(&self, remote: &Remote) -> [String; 3] {
        let namespace = if self.cluster_scoped { "" } else { self.namespace.as_deref().unwrap_or(remote.namespace()) };
        [self.kind.clone(), namespace.to_owned(), self.name.clone()]
    }
}

async fn history(remote: &Remote, args: &HistoryArgs, output: Output) -> Result<(), CommandError> {
    let [kind, namespace, name] = args.object.address(remote);
    let (json, text) = if let Some(revision) = args.revision {
        let object = remote.call(GetPastObject { kind, namespace, name, revision }).await?.body;
        if !object["metadata"].is_object() {
            return Err(remote.malformed(serde::de::Error::missing_field("metadata")).into());
        }
        let text = serde_yaml::to_string(&object).unwrap_or_else(|_| format!("{object:#}\n"));
        (object, text)
    } else {
        let reply = remote.call(GetHistory { kind, namespace, name }).await?;
        (reply.json, table(reply.body.items))
    };
    out!("{}", if args.json || output == Output::Json { format!("{json:#}\n") } else { text });
    Ok(())
}

/// The versions, one a line, oldest first.
fn table(items: Vec<ObjectRevision>) -> String {
    let mut rows = vec![["REVISION", "CHANGE", "TIME", "BY"].map(str::to_owned).to_vec()];
    for item in items {
        let by = if item.by.is_empty() { "<unknown>".to_owned() } else { item.by.join(", ") };
        rows.push(vec![item.revision, item.change, item.time.unwrap_or_else(|| "<unknown>".to_owned()), by]);
    }
    crate::cmd::output::table(&rows)
}

async fn undelete(remote: &Remote, args: &UndeleteArgs, output: Output) -> Result<(), CommandError> {
    let [kind, namespace, name] = args.object.address(remote);
    let request = Undelete { kind, namespace, name, revision: args.revision, dry_run: args.dry_run };
    let Reply { body, json, .. } = remote.call(request).await?;
    for warning in &body.warnings {
        errln!("warning: {warning}");
    }
    let text = |field: &str| body.object["metadata"][field].as_str().unwrap_or_default().to_owned();
    let [name, uid, now] = ["name", "uid", "resourceVersion"].map(text);
    let (resource, then, mode) = (&body.resource, &body.revision, if args.dry_run { " (dry run)" } else { "" });
    output.print(&json, format!("{resource} {name} restored from revision {then}: uid {uid}, revision {now}{mode}"));
    Ok(())
}

/// A backup's origin, for `-o json`.
pub fn describe(header: &Header) -> Value {
    json!({
        "clusterId": header.cluster_id, "revision": header.revision, "takenAt": header.taken_at,
        "master": header.master, "version": header.version,
    })
}

#[cfg(test)]
mod tests {
    use barque_raft_model::backup::Item;
    use barque_store::{Remembered, RememberedOutcome, RequestId, Revision};

    use super::*;

    fn file(vault: &Vault) -> Vec<u8> {
        let header = json!({"id": "1", "clusterId": "c", "master": "m", "revision": 5, "term": 1,
                            "takenAt": "t", "version": "v", "encrypted": false});
        let (mut writer, mut file) = Writer::begin(serde_json::from_value(header).unwrap(), vault.clone());
        let outcome = RememberedOutcome::Committed { revision: Revision(1), results: Vec::new() };
        let item = Item::Remembered(Remembered { sequence: 1, request: RequestId(1), outcome });
        file.extend(writer.add(item).into_iter().flatten());
        file.extend(writer.finish());
        file
    }

    #[test]
    fn what_arrives_is_kept_only_if_it_is_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("b");
        let to = path.to_str().unwrap();
        let plain = Vault::default();
        let whole = file(&plain);
        assert_eq!(take(&whole[..], to, &plain).unwrap().0.revision, 5);
        assert_eq!(fs::read(&path).unwrap(), whole);
        fs::remove_file(&path).unwrap();
        let error = take(&whole[..whole.len() - 1], to, &plain).unwrap_err();
        assert!(matches!(error, CommandError::Format(FormatError::Backup(BackupError::CutOff { .. }))), "{error}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "something was left");
        // With keys of the operator's.
        let keys = Vault::new(&KeyRing::parse(&KeyRing::new_line()).unwrap());
        take(&whole[..], to, &keys).unwrap();
        let summary = Reader::open(&fs::read(&path).unwrap()[..]).unwrap().verify(&keys).unwrap();
        assert!(summary.header.encrypted && summary.opened && summary.remembered == 1);
        let error = take(&file(&keys)[..], to, &keys).unwrap_err();
        assert!(matches!(error, CommandError::EncryptedTwice), "{error}");
        assert!(told(&summary).contains("yes, and the key decrypts it"));
    }

    #[test]
    fn pieces_are_read_as_one() {
        let (pieces, queue) = sync_channel(8);
        for piece in ["ab", "", "cde"] {
            pieces.send(Bytes::from_static(piece.as_bytes())).unwrap();
        }
        drop(pieces);
        let mut text = String::new();
        Pieces { queue, rest: Bytes::new() }.read_to_string(&mut text).unwrap();
        assert_eq!(text, "abcde");
    }

    #[test]
    fn versions_stand_in_columns() {
        let history = json!([
            {"revision": "7", "change": "Earlier", "time": null, "by": [], "uid": "u"},
            {"revision": "1200", "change": "Updated", "time": "2026-11-26T10:00:00Z", "by": ["kubectl (Apply)", "x (Update)"], "uid": "u"},
        ]);
        let expected = "\
REVISION  CHANGE   TIME                  BY
7         Earlier  <unknown>             <unknown>
1200      Updated  2026-11-26T10:00:00Z  kubectl (Apply), x (Update)
";
        assert_eq!(table(serde_json::from_value(history).unwrap()), expected);
    }

    #[test]
    fn rates_have_units() {
        for (text, expected) in
            [("1", 1), ("500K", 500 << 10), ("20MiB", 20 << 20), ("20mb", 20 << 20), ("2 G", 2 << 30), ("7B", 7)]
        {
            assert_eq!(bytes(text), Ok(expected), "{text}");
        }
        for text in ["", "x", "MiB", "1T", "0", "99999999999G"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }
}
