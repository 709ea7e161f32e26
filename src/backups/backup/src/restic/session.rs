//! The commands on an open repository.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use barque_model::k8s_openapi::jiff::Timestamp;
use barque_model::world::World;
use barque_process::run::{Run, RunError};
use bytes::{Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{StreamExt as _, future};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};

use crate::restic::backups::{self, Backup, CONSISTENCY_TAG, Consistency, SEQUENCE_TAG, TASK_TAG};
use crate::restic::error::{Error, shortened};
use crate::restic::process::{self, Running};
use crate::restic::vanished::FileErrors;
use crate::restic::{Repository, holes};

/// The name of the directory in a backup of files.
pub const DATA: &str = "data";
/// For how long a request to the bucket is retried: at first, and in the middle of work that would be lost.
const FIRST_RETRY_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(45);
const OPEN_TIMEOUT: Duration = Duration::from_mins(3);
/// A backup without progress fails after so long. Between a Pod's commands, a database may be locked meanwhile.
const STALL_MINUTES: u64 = 30;
const STALL_MINUTES_BETWEEN_HOOKS: u64 = 5;
const MAX_OUTPUT_BYTES: u64 = 16 << 20;
const CHUNK_BYTES: usize = 256 << 10;
/// So much of a run of zeros may share blobs with data, and so be written.
const WRITTEN_ZEROS: u64 = 1 << 20;
/// The exit code of a backup that lacks some files.
const INCOMPLETE: i32 = 3;

/// What a new backup is marked with.
#[derive(Debug, Clone, Copy)]
pub struct Label<'a> {
    /// The claim.
    pub claim_uid: &'a str,
    /// Unix time.
    pub time: i64,
    /// How it is taken.
    pub consistency: Consistency,
}

/// A new backup.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The start of its id.
    pub id: String,
    /// Of all its files.
    pub bytes: u64,
}

/// An open repository. Dropping the future of a command kills restic.
pub struct Restic {
    repository: Repository,
    /// For temporary files. It is the caller's to remove.
    pub(crate) scratch: PathBuf,
    pub(crate) cache: Option<PathBuf>,
    /// Its version is 0.14.
    pub(crate) is_oldest: bool,
    password: usize,
    /// The task of the next backups, and their other tags.
    lineage: Option<(String, String)>,
    /// The newest first.
    pub backups: Vec<Backup>,
    /// The bucket had no repository.
    pub is_new: bool,
}

/// Whether it is the oldest version that will do.
async fn check_version() -> Result<bool, Error> {
    let text = match Run::new(std::process::Command::new("restic").arg("version"), OPEN_TIMEOUT).output().await {
        Err(RunError::NotFound(_)) => return Err(Error::NotInstalled),
        output => output.map_err(|error| Error::Failed(shortened(&error.message())))?,
    };
    let version = text.split_whitespace().nth(1).unwrap_or_default();
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
    let found = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    if found < (0, 14) { Err(Error::TooOld(shortened(version))) } else { Ok(found == (0, 14)) }
}

impl Restic {
    /// Finds the password and lists the backups. With `create`, a repository that is missing is made.
    pub async fn open(
        repository: Repository,
        scratch: &Path,
        cache: Option<&Path>,
        create: bool,
    ) -> Result<Self, Error> {
        let is_oldest = check_version().await?;
        if !repository.ca_pem.is_empty() {
            tokio::fs::write(scratch.join("ca.pem"), &repository.ca_pem).await?;
        }
        let (scratch, cache) = (scratch.to_owned(), cache.map(Path::to_owned));
        let mut restic = Self {
            repository,
            scratch,
            cache,
            is_oldest,
            password: 0,
            lineage: None,
            backups: Vec::new(),
            is_new: false,
        };
        let found = timeout(OPEN_TIMEOUT, restic.find(create)).await;
        found.map_err(|_| Error::Bucket("it does not respond".to_owned()))??;
        Ok(restic)
    }

    async fn find(&mut self, create: bool) -> Result<(), Error> {
        while self.password < self.repository.passwords.len() {
            match self.run(&["snapshots", "--json", "--no-lock"], "", FIRST_RETRY_TIMEOUT).await {
                Err(Error::WrongPassword) => self.password += 1,
                Err(Error::NoRepository) if create && self.password == 0 => {
                    self.is_new = true;
                    return self.run(&["init"], "", FIRST_RETRY_TIMEOUT).await.map(drop);
                }
                listed => {
                    self.backups = backups::parse(&listed?).map_err(|error| Error::Failed(error.to_string()))?;
                    return Ok(());
                }
            }
        }
        Err(Error::WrongPassword)
    }

    /// Has the next backups record their task, the cluster's epoch, and the backup that they descend from, if any.
    pub fn set_lineage(&mut self, task: &str, epoch: u32, parent: &str) {
        let parent = if parent.is_empty() { "none" } else { parent };
        self.lineage = Some((task.to_owned(), format!("epoch={epoch},parent={parent}")));
    }

    fn command(&self, arguments: &[&str]) -> Command {
        self.command_with(self.cache.as_deref(), arguments)
    }

    /// Secrets go into the environment, which other users cannot read. Nothing else of ours does.
    pub(crate) fn command_with(&self, cache: Option<&Path>, arguments: &[&str]) -> Command {
        let (repository, mut command) = (&self.repository, process::command());
        let uses_proxy = std::env::var("BARQUE_PROXY_ALL").is_ok_and(|value| value == "true");
        let is_passed = |name: &str| {
            ["PATH", "SSL_CERT_FILE", "SSL_CERT_DIR"].contains(&name)
                || (uses_proxy && name.to_ascii_uppercase().ends_with("_PROXY"))
        };
        command.env_clear().envs(std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_passed)));
        let (url, is_virtual_host) = crate::restic::without_bucket(&repository.url);
        command.envs([
            ("RESTIC_REPOSITORY", &*url),
            ("RESTIC_PASSWORD", &repository.passwords[self.password]),
            ("AWS_ACCESS_KEY_ID", &repository.access_key_id),
            ("AWS_SECRET_ACCESS_KEY", &repository.secret_access_key),
            ("AWS_SESSION_TOKEN", &repository.session_token),
            ("AWS_DEFAULT_REGION", &repository.region),
            ("GOMAXPROCS", &repository.cpus.to_string()),
            ("RESTIC_PROGRESS_FPS", "0.1"),
            ("TZ", "UTC"),
        ]);
        command.env("TMPDIR", &self.scratch).current_dir(&self.scratch);
        command.args(["--option", if is_virtual_host { "s3.bucket-lookup=dns" } else { "s3.bucket-lookup=path" }]);
        match cache {
            Some(cache) => command.arg("--cache-dir").arg(cache),
            None => command.arg("--no-cache"),
        };
        if !repository.ca_pem.is_empty() {
            command.arg("--cacert").arg(self.scratch.join("ca.pem"));
        }
        command.arg(format!("--limit-upload={}", repository.mib_per_second << 10)).args(arguments);
        command
    }

    async fn run(&self, arguments: &[&str], input: &str, retry_timeout: Duration) -> Result<Vec<u8>, Error> {
        let (mut running, stdin, stdout) =
            Running::start(self.command(arguments).stdin(Stdio::piped()), retry_timeout)?;
        if let Some(mut stdin) = stdin {
            // If it has ended, it says why.
            drop(stdin.write_all(input.as_bytes()).await);
        }
        let read = async {
            let (mut output, mut start) = (Vec::new(), stdout.take(MAX_OUTPUT_BYTES));
            start.read_to_end(&mut output).await?;
            tokio::io::copy(&mut start.into_inner(), &mut tokio::io::sink()).await?;
            Ok(output)
        };
        Ok(tokio::try_join!(running.finish(&[0], |_| ()), read)?.1)
    }

    /// Removes the locks of processes that have ended here, or have been silent for 30 minutes.
    async fn unlock(&self) -> Result<(), Error> {
        self.run(&["unlock"], "", RETRY_TIMEOUT).await.map(drop)
    }

    async fn run_exclusive(&self, arguments: &[&str], input: &str) -> Result<(), Error> {
        let mut outcome = self.run(arguments, input, RETRY_TIMEOUT).await;
        if matches!(outcome, Err(Error::Locked(_))) {
            self.unlock().await?;
            outcome = self.run(arguments, input, RETRY_TIMEOUT).await;
        }
        outcome.map(drop)
    }

    /// Makes the first password the only one.
    pub async fn renew_password(&mut self) -> Result<(), Error> {
        if self.password > 0 {
            // Without a terminal, restic reads the new one from standard input.
            self.run_exclusive(&["key", "passwd"], &format!("{}\n", self.repository.passwords[0])).await?;
            self.password = 0;
        }
        Ok(())
    }

    /// Backs up the directory [`DATA`] in `parent`, whose path should be the same each time: restic then
    /// reads only the files that have changed. Files that vanish meanwhile are no error, unless no Pod uses them.
    pub async fn back_up_files(&mut self, parent: &Path, label: Label<'_>) -> Result<Summary, Error> {
        let mut command = self.backup_command(label, &[DATA]);
        let (mut running, _, stdout) = Running::start(command.current_dir(parent), RETRY_TIMEOUT)?;
        let (mut errors, began) = (FileErrors::default(), World::system().now().as_second());
        let see = |line: &str| errors.see(line, label.consistency != Consistency::Stopped);
        let (code, summary) =
            tokio::try_join!(running.finish(&[0, INCOMPLETE], see), follow(stdout, label.consistency))?;
        let summary = self.note(summary, label, DATA)?;
        let parent = parent.to_owned();
        if code == INCOMPLETE
            && let Some(why) = spawn_blocking(move || errors.fault(&parent, began)).await.map_err(io::Error::from)?
        {
            return Err(Error::Failed(self.discard(&summary, format!("a file cannot be read: {why}")).await));
        }
        Ok(summary)
    }

    /// Backs up a stream as one file. If the stream ends with an error, there is no backup.
    pub async fn back_up_stream(
        &mut self,
        file: &str,
        input: BoxStream<'_, Result<Bytes, String>>,
        label: Label<'_>,
    ) -> Result<Summary, Error> {
        let mut command = self.backup_command(label, &["--stdin", &format!("--stdin-filename={file}")]);
        let (mut running, mut stdin, stdout) = Running::start(command.stdin(Stdio::piped()), RETRY_TIMEOUT)?;
        let outcome =
            tokio::try_join!(running.finish(&[0], |_| ()), follow(stdout, label.consistency), feed(input, &mut stdin));
        // Before its input is closed, which it would take for the end of the file.
        running.kill().await;
        self.note(outcome?.1, label, file)
    }

    fn next_sequence(&self) -> u64 {
        self.backups.first().map_or(1, |newest| newest.sequence.saturating_add(1))
    }

    fn backup_command(&self, label: Label<'_>, source: &[&str]) -> Command {
        let time = Timestamp::from_second(label.time).unwrap_or_default().to_string();
        let mut command = self.command(&["backup", "--json", "--cleanup-cache"]);
        command.arg(format!("--host={}", label.claim_uid));
        command.arg(format!("--time={}", time.replace('T', " ").trim_end_matches('Z')));
        command.arg(format!(
            "--tag={SEQUENCE_TAG}{},{CONSISTENCY_TAG}{}",
            self.next_sequence(),
            label.consistency.name()
        ));
        command.args(self.lineage.as_ref().map(|(task, others)| format!("--tag={TASK_TAG}{task},{others}")));
        // By itself restic would go by the times, and so stay with a backup from the future.
        let is_parent = |it: &&Backup| it.claim_uid == label.claim_uid && it.consistency != Consistency::Command;
        let parent = self.backups.iter().find(is_parent).filter(|_| label.consistency != Consistency::Command);
        command.args(parent.map(|parent| format!("--parent={}", parent.id))).args(source);
        command
    }

    fn note(&mut self, summary: Option<Summary>, label: Label<'_>, entry: &str) -> Result<Summary, Error> {
        let summary = summary.ok_or_else(|| Error::Failed("it named no snapshot".to_owned()))?;
        let backup = Backup {
            id: summary.id.clone(),
            time: label.time,
            sequence: self.next_sequence(),
            claim_uid: label.claim_uid.to_owned(),
            consistency: label.consistency,
            entry: entry.to_owned(),
            task: self.lineage.as_ref().map(|(task, _)| task.clone()),
        };
        self.backups.insert(0, backup);
        Ok(summary)
    }

    /// Removes a backup that has turned out to be bad, for this reason. Returns the whole message.
    pub async fn discard(&mut self, summary: &Summary, why: String) -> String {
        match self.forget(std::slice::from_ref(&summary.id), false).await {
            Ok(()) => why,
            Err(error) => {
                format!("{why}; do not restore the backup {}, which could not be removed: {error}", summary.id)
            }
        }
    }

    /// Removes backups and, with `prune`, the data that only they have.
    pub async fn forget(&mut self, ids: &[String], prune: bool) -> Result<(), Error> {
        let arguments: Vec<&str> = ["forget", "--quiet"].into_iter().chain(ids.iter().map(String::as_str)).collect();
        self.run_exclusive(&arguments, "").await?;
        // 0.18 reports success if the bucket refuses, and `--prune` would then delete the data of what stays.
        self.find(false).await?;
        if self.backups.iter().any(|backup| ids.iter().any(|id| backup.id.starts_with(id))) {
            return Err(Error::Bucket("it does not delete a snapshot; check the key's rights".to_owned()));
        }
        if prune { self.prune().await } else { Ok(()) }
    }

    /// Removes the data that no backup has, such as that of failed attempts.
    pub async fn prune(&self) -> Result<(), Error> {
        self.run_exclusive(&["prune", "--quiet"], "").await
    }

    /// The size of a backup's files, which is the most that [`Restic::restore`] writes.
    pub async fn size(&self, backup: &Backup) -> Result<u64, Error> {
        let output = self.run(&["stats", "--json", "--no-lock", "--quiet", &backup.id], "", RETRY_TIMEOUT).await?;
        let stats: Value = serde_json::from_slice(&output).map_err(|error| Error::Failed(error.to_string()))?;
        stats["total_size"].as_u64().ok_or_else(|| Error::Failed("it named no size".to_owned()))
    }

    /// How much of that it leaves as holes. No index says so: this reads the whole backup.
    pub async fn bytes_in_holes(&self, backup: &Backup) -> Result<u64, Error> {
        let (mut holes, mut zeros) = (0, 0);
        let see = |chunk: &[u8]| {
            let is_zero = chunk.first() == Some(&0) && chunk[1..] == chunk[..chunk.len() - 1];
            zeros = if is_zero { zeros + chunk.len() as u64 } else { 0 };
            holes += zeros.saturating_sub(WRITTEN_ZEROS).min(chunk.len() as u64);
        };
        if !self.is_oldest && backup.consistency != Consistency::Command {
            self.scan(backup, see).await?;
        }
        Ok(holes)
    }

    /// Reads a backup to its end, and returns the size of what [`Restic::dump`] sends.
    pub async fn read(&self, backup: &Backup) -> Result<u64, Error> {
        let mut bytes = 0;
        self.scan(backup, |chunk| bytes += chunk.len() as u64).await?;
        Ok(bytes)
    }

    async fn scan(&self, backup: &Backup, mut see: impl FnMut(&[u8])) -> Result<(), Error> {
        let (output, mut chunks) = mpsc::channel::<Bytes>(1);
        let receive = async {
            while let Some(chunk) = chunks.recv().await {
                see(&chunk);
            }
            Ok(())
        };
        tokio::try_join!(async move { self.dump(backup, &output).await }, receive).map(drop)
    }

    /// Removes stale locks after an error that one has caused. Returns whether another attempt may succeed.
    pub async fn recovers_from(&self, error: &Error) -> bool {
        matches!(error, Error::Locked(_)) && self.unlock().await.is_ok()
    }

    /// Writes a backup's [entry](Backup::entry) into a directory, and reads it back. It takes no lock, so it
    /// needs no room in the bucket, and fails if the backup is removed meanwhile.
    pub async fn restore(&self, backup: &Backup, target: &Path) -> Result<(), Error> {
        let target_flag = format!("--target={}", target.display());
        let mut arguments = vec!["restore", "--no-lock", "--quiet", "--verify", &target_flag, &backup.id];
        arguments.extend((!self.is_oldest).then_some("--sparse"));
        self.run(&arguments, "", RETRY_TIMEOUT).await?;
        if self.is_oldest {
            let target = target.to_owned();
            spawn_blocking(move || holes::dig(&target)).await.map_err(io::Error::from)??;
        }
        Ok(())
    }

    /// Sends a command's output, or the files as a tar archive. Each byte is verified.
    pub async fn dump(&self, backup: &Backup, output: &mpsc::Sender<Bytes>) -> Result<(), Error> {
        let mut command = self.command(&["dump", "--no-lock", "--quiet", &backup.id, &format!("/{}", backup.entry)]);
        let (mut running, _, mut stdout) = Running::start(&mut command, RETRY_TIMEOUT)?;
        let send = async {
            let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
            while stdout.read_buf(&mut buffer).await? > 0 {
                output.send(buffer.split().freeze()).await.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
                buffer.reserve(CHUNK_BYTES);
            }
            Ok(())
        };
        tokio::try_join!(running.finish(&[0], |_| ()), send).map(drop)
    }
}

/// Closes the pipe only after a stream that has ended well.
async fn feed(mut input: BoxStream<'_, Result<Bytes, String>>, stdin: &mut Option<ChildStdin>) -> Result<(), Error> {
    while let Some(chunk) = input.next().await {
        let chunk = chunk.map_err(Error::Input)?;
        if stdin.as_mut().expect("it is piped").write_all(&chunk).await.is_err() {
            // restic has ended, and says why.
            return future::pending().await;
        }
    }
    *stdin = None;
    Ok(())
}

/// Reads the progress of a backup up to its summary.
async fn follow(stdout: ChildStdout, consistency: Consistency) -> Result<Option<Summary>, Error> {
    let (mut lines, mut summary) = (BufReader::new(stdout), None);
    let minutes = if consistency == Consistency::Hooks { STALL_MINUTES_BETWEEN_HOOKS } else { STALL_MINUTES };
    let stall = || Instant::now() + Duration::from_mins(minutes);
    let (mut done, mut deadline) = (Value::Null, stall());
    while let Some(line) =
        timeout_at(deadline, process::line(&mut lines)).await.map_err(|_| Error::Stalled(minutes))??
    {
        let Ok(message) = serde_json::from_str::<Value>(&line) else { continue };
        let progress = serde_json::json!([message["bytes_done"], message["files_done"]]);
        if progress != done {
            (done, deadline) = (progress, stall());
        }
        if let Some(id) = message["snapshot_id"].as_str() {
            summary =
                Some(Summary { id: id.to_owned(), bytes: message["total_bytes_processed"].as_u64().unwrap_or(0) });
        }
    }
    Ok(summary)
}
