//! Audit entries in a file that is rotated by size. One thread writes; a
//! bounded queue leads to it.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::mpsc;
use tracing::warn;

use super::Sink;

/// Entries that wait to be written; more make their requests wait.
const QUEUE: usize = 10_000;
/// Pause between two reports of failed writes.
const REPORT_PERIOD: Duration = Duration::from_secs(10);
/// Mode of a new log file, as in kube-apiserver: entries may hold Secrets.
const PRIVATE: u32 = 0o600;
const GROUP_READ: u32 = 0o040;
const OTHERS: u32 = 0o007;

/// Where entries go, and how much of them is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileOptions {
    /// The file.
    pub path: PathBuf,
    /// It is renamed and begun anew before it gets larger than this, in bytes.
    pub max_bytes: u64,
    /// Renamed files kept; 0 keeps all.
    pub max_backups: usize,
    /// Renamed files are removed after this long; zero keeps them.
    pub max_age: Duration,
}

/// See the module.
pub struct FileSink {
    queue: mpsc::Sender<Bytes>,
    failures: Counter,
}

impl FileSink {
    /// Opens the file (its end, if it exists) and starts to write.
    ///
    /// # Errors
    /// When the file cannot be opened for writing.
    pub fn open(options: FileOptions) -> io::Result<Self> {
        let log = Log::open(options)?;
        let (queue, entries) = mpsc::channel(QUEUE);
        let failures = Counter::default();
        let counted = failures.clone();
        std::thread::Builder::new().name("audit".to_owned()).spawn(move || write_all(log, entries, &counted))?;
        Ok(Self { queue, failures })
    }

    /// Entries that could not be written.
    #[must_use]
    pub fn failures(&self) -> &Counter {
        &self.failures
    }
}

impl Sink for FileSink {
    fn write(&self, entry: Bytes) -> BoxFuture<'_, ()> {
        async move {
            if self.queue.send(entry).await.is_err() {
                self.failures.inc();
            }
        }
        .boxed()
    }
}

fn write_all(mut log: Log, mut entries: mpsc::Receiver<Bytes>, failures: &Counter) {
    let mut reported: Option<SystemTime> = None;
    while let Some(entry) = entries.blocking_recv() {
        let mut result = log.line(&entry);
        // All that is there, then one flush for them.
        while result.is_ok()
            && let Ok(entry) = entries.try_recv()
        {
            result = log.line(&entry);
        }
        let result = result.and_then(|()| log.flush());
        if let Err(error) = result {
            failures.inc();
            let quiet = reported.and_then(|at| at.elapsed().ok()).is_some_and(|since| since < REPORT_PERIOD);
            if !quiet {
                reported = Some(now());
                warn!(%error, path = %log.options.path.display(), "audit entries cannot be written");
            }
            // A file that has vanished or was full is opened anew.
            if let Err(error) = log.reopen() {
                warn!(%error, path = %log.options.path.display(), "the audit log cannot be opened");
            }
        }
    }
}

#[allow(clippy::disallowed_methods)]
fn now() -> SystemTime {
    // Names of files and their age are about this machine's clock, not about the cluster's state.
    SystemTime::now()
}

struct Log {
    options: FileOptions,
    file: BufWriter<File>,
    written: u64,
    /// False for devices, pipes and standard output.
    rotates: bool,
}

fn open(path: &Path) -> io::Result<(BufWriter<File>, u64, bool)> {
    if let Some(parent) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    }
    let file = OpenOptions::new().create(true).append(true).mode(PRIVATE).open(path)?;
    let metadata = file.metadata()?;
    let rotates = is_log_file(&metadata);
    if rotates {
        restrict(path, &metadata);
    }
    Ok((BufWriter::new(file), metadata.len(), rotates))
}

/// Whether it is a regular file, and not one to which standard output or error is redirected.
fn is_log_file(metadata: &Metadata) -> bool {
    let is_behind = |stream: BorrowedFd<'_>| {
        let other = stream.try_clone_to_owned().and_then(|fd| File::from(fd).metadata());
        other.is_ok_and(|other| (other.dev(), other.ino()) == (metadata.dev(), metadata.ino()))
    };
    metadata.is_file() && !is_behind(io::stdout().as_fd()) && !is_behind(io::stderr().as_fd())
}

/// Closes a file that everybody can access. Its group keeps read access if it is not
/// the process's own, because then an operator chose it. A failure does not stop auditing.
fn restrict(path: &Path, metadata: &Metadata) {
    if metadata.mode() & OTHERS == 0 {
        return;
    }
    let own_group = metadata.gid() == nix::unistd::getegid().as_raw();
    let mode = if own_group { PRIVATE } else { PRIVATE | (metadata.mode() & GROUP_READ) };
    if let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode)) {
        warn!(%error, path = %path.display(), "failed to restrict access to the audit log");
    }
}

/// Lets the group that could read the previous file, such as a log shipper's, read the next.
fn inherit_group(file: &File, previous: &Metadata) -> io::Result<()> {
    if previous.mode() & GROUP_READ == 0 {
        return Ok(());
    }
    fchown(file, None, Some(previous.gid()))?;
    file.set_permissions(Permissions::from_mode(PRIVATE | GROUP_READ))
}

impl Log {
    fn open(options: FileOptions) -> io::Result<Self> {
        let (file, written, rotates) = open(&options.path)?;
        let log = Self { options, file, written, rotates };
        if rotates && let Err(error) = log.restrict_backups() {
            warn!(%error, path = %log.options.path.display(), "failed to restrict access to rotated audit logs");
        }
        Ok(log)
    }

    fn restrict_backups(&self) -> io::Result<()> {
        for path in self.backups()? {
            let metadata = fs::symlink_metadata(&path)?;
            if is_log_file(&metadata) {
                restrict(&path, &metadata);
            }
        }
        Ok(())
    }

    fn reopen(&mut self) -> io::Result<()> {
        (self.file, self.written, self.rotates) = open(&self.options.path)?;
        Ok(())
    }

    fn line(&mut self, entry: &[u8]) -> io::Result<()> {
        let length = entry.len() as u64 + 1;
        if self.rotates && self.written > 0 && self.written + length > self.options.max_bytes {
            self.rotate()?;
        }
        self.file.write_all(entry)?;
        self.file.write_all(b"\n")?;
        self.written += length;
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file.flush()?;
        let stamp = now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos();
        // Names decide which files are the oldest, also after the clock was set back.
        let last = self.backups()?.last().and_then(|path| path.extension()?.to_str()?.parse::<u128>().ok());
        let stamp = last.map_or(stamp, |last| stamp.max(last.saturating_add(1)));
        let mut name = self.options.path.clone().into_os_string();
        name.push(format!(".{stamp:020}"));
        let previous = self.file.get_ref().metadata()?;
        fs::rename(&self.options.path, PathBuf::from(name))?;
        self.reopen()?;
        if let Err(error) = inherit_group(self.file.get_ref(), &previous) {
            warn!(%error, path = %self.options.path.display(), "failed to keep the group of the audit log");
        }
        self.remove_old()
    }

    /// The rotated files, oldest first.
    fn backups(&self) -> io::Result<Vec<PathBuf>> {
        let Some(parent) = self.options.path.parent() else { return Ok(Vec::new()) };
        let prefix = format!("{}.", self.options.path.file_name().unwrap_or_default().to_string_lossy());
        let is_backup = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.strip_prefix(&prefix).is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_digit()))
        };
        let mut backups: Vec<PathBuf> =
            fs::read_dir(parent)?.filter_map(|item| Some(item.ok()?.path())).filter(is_backup).collect();
        backups.sort();
        Ok(backups)
    }

    fn remove_old(&self) -> io::Result<()> {
        let backups = self.backups()?;
        let too_many = match self.options.max_backups {
            0 => 0,
            keep => backups.len().saturating_sub(keep),
        };
        for (number, path) in backups.iter().enumerate() {
            let age = fs::metadata(path)?.modified()?.elapsed().unwrap_or_default();
            let old = !self.options.max_age.is_zero() && age > self.options.max_age;
            if number < too_many || old {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_at(path: &Path) -> Log {
        let options = FileOptions { path: path.to_owned(), max_bytes: 4, max_backups: 0, max_age: Duration::ZERO };
        Log::open(options).expect("opened")
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("exists").mode() & 0o777
    }

    fn create(path: &Path, mode: u32) {
        fs::write(path, "old\n").expect("written");
        fs::set_permissions(path, Permissions::from_mode(mode)).expect("changed");
    }

    #[test]
    fn new_and_rotated_files_are_private() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log");
        let mut log = log_at(&path);
        log.line(b"one").expect("written");
        log.line(b"two").expect("written");
        assert_eq!([mode(&path), mode(&log.backups().expect("listed")[0])], [0o600; 2]);
    }

    #[test]
    fn world_readable_logs_are_restricted_and_other_files_left_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = ["audit.log", "audit.log.1", "audit.log.txt"].map(|name| dir.path().join(name));
        for path in &paths {
            create(path, 0o644);
        }
        log_at(&paths[0]);
        assert_eq!(paths.map(|path| mode(&path)), [0o600, 0o600, 0o644]);
    }

    #[test]
    fn group_read_access_survives_rotation() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log");
        create(&path, 0o640);
        let mut log = log_at(&path);
        log.line(b"new").expect("written");
        assert_eq!([mode(&path), mode(&log.backups().expect("listed")[0])], [0o640; 2]);
    }

    #[test]
    fn a_pipe_keeps_its_mode_and_is_not_rotated() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).expect("created");
        fs::set_permissions(&path, Permissions::from_mode(0o666)).expect("changed");
        let _reader = OpenOptions::new().read(true).write(true).open(&path).expect("opened");
        let mut log = log_at(&path);
        log.line(b"one").expect("written");
        log.line(b"two").expect("written");
        assert_eq!((mode(&path), log.backups().expect("listed").len()), (0o666, 0));
    }

    #[test]
    fn a_file_from_the_future_is_deleted_before_a_newer_one() {
        let dir = tempfile::tempdir().unwrap();
        create(&dir.path().join("audit.log.09000000000000000000"), 0o600);
        let mut log = log_at(&dir.path().join("audit.log"));
        log.options.max_backups = 1;
        log.line(b"one").unwrap();
        log.line(b"two").unwrap();
        assert_eq!(fs::read_to_string(&log.backups().unwrap()[0]).unwrap(), "one\n");
    }
}
