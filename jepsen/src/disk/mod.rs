//! Disks for masters, in memory and mounted by FUSE, which can do what real
//! disks do at bad moments: lose at a power cut what was not synced, be slow,
//! full or broken, flip bits, and come back from an old copy.

mod flip;
mod fuse;
mod raft_log;
mod volume;

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fuser::{BackgroundSession, Config, MountOption};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;

use flip::Flip;
pub use fuse::Trouble;
use fuse::{Mounted, Shared, State};
use volume::Volume;

use crate::failure::Harness;

/// Size of a disk, in bytes.
const SIZE: u64 = 1 << 30;
/// Files that hold data; what else there is does not matter to a master, or is
/// looked at by nobody.
const DATA: [&str; 4] = [".log", ".sst", "MANIFEST-", "log.tail"];

/// So old is an older copy at least.
const OLD: Duration = Duration::from_secs(4);

/// What became of flipped bits that a master found; anything else is why it did
/// not have to.
pub const REPORTED: &str = "reported";

/// One master's disk. Dropping it unmounts it.
pub struct Disk {
    state: Shared,
    copies: Mutex<Vec<(Instant, Volume)>>,
    /// The mount ends with it.
    _session: BackgroundSession,
}

/// Whether disks can be made here.
pub fn available() -> bool {
    Path::new("/dev/fuse").exists()
}

impl Disk {
    /// Mounts an empty disk.
    ///
    /// # Errors
    /// Without `/dev/fuse`, or without root.
    pub fn mount(at: &Path) -> Harness<Self> {
        std::fs::create_dir_all(at)?;
        let state = fuse::shared(SIZE);
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("barque-jepsen".to_owned()), MountOption::NoAtime];
        config.n_threads = Some(2);
        let session = fuser::spawn_mount(Mounted(Arc::clone(&state)), at, &config)?;
        Ok(Self { state, copies: Mutex::default(), _session: session })
    }

    fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        work(&mut self.state.lock().expect("no panic while it is held"))
    }

    /// What is not synced is lost, or most of it. Nobody may use the disk.
    pub fn cut_power(&self, random: &mut StdRng) {
        let seed = random.random();
        self.with(|state| state.volume.cut_power(seed));
    }

    /// Something is wrong with it from now on; nothing any more by default.
    pub fn trouble(&self, trouble: Trouble) {
        self.with(|state| state.trouble = trouble);
    }

    /// Whether some of its writes fail.
    pub fn fails(&self) -> bool {
        self.with(|state| state.trouble.errors > 0)
    }

    /// Remembers what is on the disk.
    pub fn copy(&self) {
        let copy = self.with(|state| state.volume.clone());
        let mut copies = self.copies.lock().expect("no panic while it is held");
        // The oldest one stays: the older, the worse.
        copies.truncate(1);
        copies.push((Instant::now(), copy));
    }

    /// Puts an old copy in the place of what is there. False without one that is
    /// old enough for the other masters to know of something newer: they tell
    /// each other once a second, and nobody can recognize it otherwise.
    pub fn roll_back(&self, random: &mut StdRng) -> bool {
        let copies = self.copies.lock().expect("no panic while it is held");
        let old: Vec<_> = copies.iter().filter(|(since, _)| since.elapsed() > OLD).map(|(_, copy)| copy).collect();
        if old.is_empty() {
            return false;
        }
        let mut copy = old[random.random_range(0..old.len())].clone();
        // It was made while the master ran.
        copy.cut_power(random.random());
        self.with(|state| state.volume.replace(copy));
        true
    }

    /// Everything is gone.
    pub fn wipe(&self) {
        self.with(|state| state.volume.replace(Volume::new(SIZE)));
    }

    /// No copy from before comes back.
    pub fn forget_copies(&self) {
        self.copies.lock().expect("no panic while it is held").clear();
    }

    /// Flips bits of one file that holds data; says where.
    ///
    /// # Errors
    /// When the log cannot be copied to a temporary directory.
    pub fn corrupt(&self, random: &mut StdRng) -> Harness<Option<String>> {
        self.with(|state| {
            let holds_data = |path: &str| {
                let name = path.rsplit('/').next().unwrap_or_default();
                !path.contains("/snapshots/")
                    && !path.contains("/damaged")
                    && DATA.iter().any(|data| name.contains(data))
            };
            let mut files = state.volume.paths();
            files.retain(|(path, number)| {
                holds_data(path) && state.volume.file(*number).is_some_and(|file| !file.content.is_empty())
            });
            if files.is_empty() {
                return Ok(None);
            }
            let (path, number) = files.swap_remove(random.random_range(0..files.len()));
            let length = state.volume.file(number).ok_or("a listed file is gone")?.content.len();
            let at = random.random_range(0..length);
            let end = (at + random.random_range(1..=8)).min(length);
            for byte in at..end {
                state.volume.flip(number, byte, random.random());
            }
            let content = &state.volume.file(number).ok_or("a listed file is gone")?.content;
            let mut flip = Flip::new(&path, number, content, at..end);
            flip.purged = raft_log::is_harmless(&state.volume, &path)?;
            state.flip = Some(flip);
            Ok(Some(format!("{path} at {at} of {length}")))
        })
    }

    /// Why a master that has opened its data did not have to notice the bits
    /// that were flipped last; `None` if it had to.
    pub fn excuse(&self) -> Option<&'static str> {
        self.with(|state| state.flip.as_ref()?.excuse())
    }

    /// Flips a bit near the end of the newest write-ahead log below a
    /// directory, where damage looks like a write that a crash has torn.
    pub fn tear(&self, directory: &str, random: &mut StdRng) {
        self.with(|state| {
            let logs = state.volume.paths().into_iter().filter(|(path, number)| {
                let is_log = path.starts_with(directory) && path.ends_with(".log");
                is_log && state.volume.file(*number).is_some_and(|file| file.content.len() > 4096)
            });
            let Some((_, number)) = logs.max() else { return };
            let length = state.volume.file(number).map_or(0, |file| file.content.len());
            state.volume.flip(number, length - random.random_range(1000..4096), 3);
        });
    }

    /// Waits until the kernel has closed what a killed process had open.
    pub async fn released(&self) {
        for _ in 0..200 {
            if !self.with(|state| state.volume.is_open()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
