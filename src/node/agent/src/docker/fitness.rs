//! Tests whether the node can start Pods: a synced write to each disk, a call that reaches containerd, and after a
//! failed start a trial Pod.
//!
//! The result is the condition [`UNFIT`], not `Ready`. A node that is not ready loses its fencing lease, its virtual
//! IPs and at last all its Pods, although those that run may be well.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::NodeCondition;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::machine::UNFIT;
use barque_process::tick::sleep;
use bollard::Docker;
use bollard::query_parameters::InspectImageOptions;
use futures::future::join_all;
use nix::sys::stat::{major, minor};
use nix::sys::statvfs::fstatvfs;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::worker::Shared;
use crate::engine::is_status;
use crate::node::line_of;

/// Time is counted in ticks that this process ran, so a paused machine does not look like a hung disk.
const TICK: Duration = Duration::from_secs(1);
/// The pause after a test that passed.
const PERIOD_TICKS: u32 = 5;
/// For how long a test may fail, or wait while no other work completes.
const FAILURE_TICKS: u32 = 10;
/// For how long it may wait while other work completes.
const BUSY_TICKS: u32 = 60;
/// A disk with less room is full, unless that is over a hundredth of it.
const MIN_FREE_BYTES: u64 = 16 << 20;
/// Looking this image up reaches containerd, if that stores the images.
const PROBE_IMAGE: &str = "barque.invalid/probe:absent";
/// So many such lookups stand between two requests for the engine's version.
const LOOKUPS_PER_VERSION: u64 = 11;
const PROBE_FILE: &str = ".barque-disk-probe";
/// In a block device's `stat` file: the index of the completed writes.
const WRITES_FIELD: usize = 4;

/// Why the node is unfit.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Cause {
    reason: &'static str,
    message: String,
}

impl Cause {
    fn of_write(dir: &Path, error: &io::Error) -> Self {
        let reason = match error.kind() {
            ErrorKind::ReadOnlyFilesystem => "DiskReadOnly",
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "DiskFull",
            _ => "DiskError",
        };
        Self { reason, message: format!("cannot write to {}: {error}", dir.display()) }
    }

    fn start(problem: &str) -> Self {
        Self { reason: "StartsFail", message: format!("a trial Pod does not start: {problem}") }
    }

    fn runtime() -> Self {
        Self { reason: "RuntimeDown", message: "Docker or containerd does not respond".to_owned() }
    }
}

struct Disk {
    dir: PathBuf,
    /// The kernel's counters of its device. File systems without one, such as btrfs, have no such file.
    counters: Option<String>,
    cause: Mutex<Option<Cause>>,
}

impl Disk {
    fn new(dir: PathBuf) -> Self {
        let counters =
            dir.metadata().ok().map(|it| format!("/sys/dev/block/{}:{}/stat", major(it.dev()), minor(it.dev())));
        Self { dir, counters, cause: Mutex::default() }
    }

    fn completed_writes(&self) -> Option<u64> {
        line_of(self.counters.as_deref()?).split_whitespace().nth(WRITES_FIELD)?.parse().ok()
    }

    /// Not in the runtime's blocking pool, which other writes to a hung disk may fill.
    async fn test(&self) -> Result<(), Cause> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let path = self.dir.join(PROBE_FILE);
        let written = match std::thread::Builder::new().spawn(move || drop(sender.send(write(&path)))) {
            Ok(_) => receiver.await.unwrap_or_else(|error| Err(io::Error::other(error))),
            Err(error) => Err(error),
        };
        written.map_err(|error| Cause::of_write(&self.dir, &error))
    }
}

/// Needs a new inode and a new block, and leaves nothing behind.
fn write(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    // Another agent on the same engine may have removed it.
    let _ = fs::remove_file(path);
    file.write_all(&[1; 4096])?;
    file.sync_data()?;
    let disk = fstatvfs(&file)?;
    let [free, size] = [disk.blocks_available(), disk.blocks()].map(|blocks| blocks * disk.fragment_size());
    if is_full(free, size) { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
}

/// Each Pod that ends frees a few blocks of a full disk: enough for the test's write, but not for a Pod.
fn is_full(free_bytes: u64, size_bytes: u64) -> bool {
    free_bytes < MIN_FREE_BYTES.min(size_bytes / 100)
}

/// See the module.
pub(super) struct Fitness {
    disks: Vec<Disk>,
    containerd: Containerd,
    runtime: Mutex<Option<Cause>>,
    start: Mutex<Option<Cause>>,
    /// Whether there is any cause.
    is_unfit: Arc<AtomicBool>,
    /// Notified when [`Self::condition`] may have changed.
    pub changed: Notify,
}

impl Fitness {
    /// The engine's directories are tested only if the process at `socket` has this one's mounts.
    pub fn new(
        data_dir: &Path,
        engine_dirs: &[PathBuf],
        socket: &str,
        containerd: Containerd,
        is_unfit: Arc<AtomicBool>,
    ) -> Self {
        let mounts = |process: PathBuf| fs::read_link(process.join("ns/mnt")).ok();
        let theirs = super::dockerd::process(socket).and_then(mounts);
        let is_visible = theirs.is_some() && theirs == mounts(PathBuf::from("/proc/self"));
        let engine_dirs = engine_dirs.iter().filter(|dir| is_visible && dir.is_dir()).cloned();
        let mut disks: Vec<Disk> = std::iter::once(data_dir.to_owned()).chain(engine_dirs).map(Disk::new).collect();
        disks.dedup_by(|next, first| next.counters == first.counters);
        Self { disks, containerd, runtime: Mutex::default(), start: Mutex::default(), is_unfit, changed: Notify::new() }
    }

    /// Tests for ever. `starts` counts the containers that have started. `on_runtime` gets whether the runtime is
    /// down, every second while it is.
    pub async fn run(&self, shared: &Arc<Shared>, starts: &AtomicU64, on_runtime: impl Fn(bool)) {
        let runtime_test = RuntimeTest::new(shared.check_client(), self.containerd);
        let mut disks = Vec::new();
        for disk in &self.disks {
            let hung = Cause { reason: "DiskHung", message: format!("writes to {} hang", disk.dir.display()) };
            let progress = move || starts.load(Ordering::Relaxed) + disk.completed_writes().unwrap_or(0);
            disks.push(watch(TICK, move || disk.test(), progress, hung, move |cause| self.set(&disk.cause, cause)));
        }
        let (test, progress) = (|| runtime_test.run(), || starts.load(Ordering::Relaxed));
        let runtime = watch(TICK, test, progress, Cause::runtime(), |cause| {
            on_runtime(cause.is_some());
            self.set(&self.runtime, cause);
        });
        let trial = || async { shared.retry_start().await.map_or(Ok(()), |problem| Err(Cause::start(&problem))) };
        let start = watch(TICK, trial, progress, Cause::start("it hangs"), |cause| self.set(&self.start, cause));
        tokio::join!(join_all(disks), runtime, start);
    }

    fn set(&self, slot: &Mutex<Option<Cause>>, cause: Option<Cause>) {
        let before = std::mem::replace(&mut *slot.lock(), cause.clone());
        if before != cause {
            self.is_unfit.store(self.cause().is_some(), Ordering::Relaxed);
            self.changed.notify_one();
        }
    }

    /// Names a disk first, since it may be what stops the runtime, and both before the starts that they fail.
    fn cause(&self) -> Option<Cause> {
        self.disks.iter().map(|disk| &disk.cause).chain([&self.runtime, &self.start]).find_map(|it| it.lock().clone())
    }

    pub fn condition(&self, now: Timestamp) -> NodeCondition {
        let (status, reason, message) = match self.cause() {
            Some(Cause { reason, message }) => ("True", reason, message),
            None => ("False", "NodeIsFit", "the disks and the container runtime work".to_owned()),
        };
        NodeCondition {
            type_: UNFIT.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_heartbeat_time: Some(Time(now)),
            last_transition_time: Some(Time(now)),
        }
    }
}

/// What the engine used containerd for when the agent started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Containerd {
    Absent,
    RunsContainers,
    AlsoStoresImages,
}

/// A call that, unlike a ping, waits for containerd.
struct RuntimeTest {
    docker: Docker,
    containerd: Containerd,
    /// Tests that have passed in a row.
    passed: AtomicU64,
}

impl RuntimeTest {
    fn new(docker: Docker, containerd: Containerd) -> Self {
        Self { docker, containerd, passed: AtomicU64::new(0) }
    }

    /// For its version, dockerd starts two programs. So it is mostly asked for an image instead, but not always:
    /// it may have been restarted with another image store.
    async fn run(&self) -> Result<(), Cause> {
        let passed = self.passed.swap(0, Ordering::Relaxed);
        let may_look_up =
            self.containerd == Containerd::AlsoStoresImages && !passed.is_multiple_of(LOOKUPS_PER_VERSION + 1);
        let responds = if may_look_up { self.looks_up_images().await } else { self.lists_containerd().await };
        if !responds {
            return Err(Cause::runtime());
        }
        self.passed.store(passed + 1, Ordering::Relaxed);
        Ok(())
    }

    async fn looks_up_images(&self) -> bool {
        self.docker
            .inspect_image(PROBE_IMAGE, None::<InspectImageOptions>)
            .await
            .err()
            .is_none_or(|error| is_status(&error, 404))
    }

    /// If containerd is stopped, dockerd leaves it out of the response.
    async fn lists_containerd(&self) -> bool {
        let Ok(version) = self.docker.version().await else { return false };
        self.containerd == Containerd::Absent || version.components.iter().flatten().any(|it| it.name == "containerd")
    }
}

/// Repeats `test`, one at a time, and reports its verdicts. While `progress` changes, its subject is only busy.
async fn watch<F: Future<Output = Result<(), Cause>>>(
    tick: Duration,
    test: impl Fn() -> F,
    progress: impl Fn() -> u64,
    hung: Cause,
    report: impl Fn(Option<Cause>),
) {
    let mut failing = 0;
    loop {
        let (mut waited, mut stalled, mut is_hung, mut seen) = (0, 0, false, progress());
        let mut attempt = Box::pin(test());
        let result = loop {
            if let Ok(result) = timeout(tick, &mut attempt).await {
                break result;
            }
            let before = std::mem::replace(&mut seen, progress());
            stalled = if before == seen { stalled + 1 } else { 0 };
            waited += 1;
            if stalled >= FAILURE_TICKS || waited >= BUSY_TICKS {
                is_hung = true;
                report(Some(hung.clone()));
            }
        };
        match result {
            // Only a test that passes in time ends the verdict.
            Ok(()) if is_hung => {}
            Ok(()) => {
                failing = 0;
                report(None);
                sleep(tick * PERIOD_TICKS).await;
            }
            Err(cause) => {
                failing += waited + 1;
                if failing > FAILURE_TICKS {
                    report(Some(cause));
                }
                sleep(tick).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use nix::errno::Errno;

    use super::*;

    /// The verdicts until recovery, if the first test takes `ticks` and the first `failures` tests fail.
    async fn verdicts(failures: u32, ticks: u32, is_busy: bool) -> Vec<&'static str> {
        let (tests, looks, reasons) = (Cell::new(0), Cell::new(0), RefCell::new(Vec::new()));
        let (released, recovered) = (Notify::new(), Notify::new());
        let test = || async {
            if tests.replace(tests.get() + 1) == 0 {
                released.notified().await;
            }
            if tests.get() <= failures { Err(Cause::of_write(Path::new("/d"), &Errno::EROFS.into())) } else { Ok(()) }
        };
        let progress = || {
            if looks.replace(looks.get() + 1) == ticks {
                released.notify_one();
            }
            if is_busy { u64::from(looks.get()) } else { 0 }
        };
        let report = |cause: Option<Cause>| match cause {
            Some(cause) => reasons.borrow_mut().push(cause.reason),
            None => recovered.notify_one(),
        };
        tokio::select! {
            () = watch(Duration::from_millis(1), test, progress, Cause::runtime(), report) => {}
            done = timeout(Duration::from_mins(1), recovered.notified()) => done.unwrap(),
        }
        reasons.take()
    }

    #[tokio::test]
    async fn only_a_lasting_fault_makes_a_node_unfit_and_it_recovers() {
        for (failures, ticks, is_busy, expected) in [
            (FAILURE_TICKS, 0, false, ""),
            (FAILURE_TICKS + 1, 0, true, "DiskReadOnly"),
            (0, FAILURE_TICKS - 1, false, ""),
            (0, FAILURE_TICKS, false, "RuntimeDown"),
            (0, BUSY_TICKS - 1, true, ""),
            (0, BUSY_TICKS, true, "RuntimeDown"),
        ] {
            assert_eq!(verdicts(failures, ticks, is_busy).await.concat(), expected, "{failures} {ticks} {is_busy}");
        }
    }

    #[test]
    fn a_few_free_blocks_leave_a_disk_full() {
        for (free, size, expected) in
            [(64 << 10, 16 << 30, true), (20 << 20, 16 << 30, false), (1 << 20, 8 << 20, false), (0, 0, false)]
        {
            assert_eq!(is_full(free, size), expected, "{free} of {size}");
        }
    }

    #[tokio::test]
    async fn a_disk_test_writes_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::new(dir.path().to_owned());
        assert_eq!(disk.test().await, Ok(()));
        fs::remove_dir(dir.path()).unwrap();
        assert_eq!(disk.test().await.unwrap_err().reason, "DiskError");
    }
}
