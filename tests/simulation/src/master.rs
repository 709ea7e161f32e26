//! A master of the simulation: a thread with a runtime of its own, a replica
//! with a real RocksDB in a directory in memory, and a disk that forgets at a
//! power cut what was not synced.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_raft::disk::{Space, SpaceProbe};
use barque_raft::{Bounds, Options, RaftStore, Wiring};
use barque_raft_model::options::Member;
use barque_store::{MasterId, Store};
use futures::FutureExt;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tower_service::Service as _;

use crate::bugs::Bug;
use crate::disk::Disk;
use crate::network::Network;
use crate::office::{Group, Office, Outlook, RESTLESS, Settings};
use crate::run::Plan;

/// Process numbers of masters begin here; see `world.c`.
const MASTERS: i32 = 10_000_000;
/// What each `SIGUSR1` adds to a master's syncs; see `world.c`.
const SYNC_STEP_MS: u64 = 100;
/// Free space of a disk that has room, in bytes.
const ROOM: u64 = 1 << 40;
/// Changes in a ring; see [`Plan::has_short_rings`].
const SHORT_RING: usize = 4;
/// For what a killed master's threads still do, which nobody sees.
const BURIAL: Duration = Duration::from_secs(5);

/// See the module's documentation.
pub struct Master {
    id: MasterId,
    network: Arc<Network>,
    disk: Disk,
    /// Where its data are now: a new place after each death.
    dir: PathBuf,
    lives: u32,
    bug: Option<Bug>,
    free: Arc<AtomicU64>,
    witness: bool,
    workloads: bool,
    short_rings: bool,
    ignores_slow_disks: bool,
    running: Option<Door>,
}

/// A master as others know it.
pub fn member(id: MasterId) -> Member {
    Member { id, name: format!("master-{id}"), address: format!("master-{id}"), ..Member::default() }
}

impl Master {
    /// A master that has not run yet.
    pub fn new(id: MasterId, network: Arc<Network>, disk: Disk, plan: &Plan) -> Self {
        let dir = disk.place(&format!("master-{id}.0"));
        let free = Arc::new(AtomicU64::new(ROOM));
        let (workloads, short_rings) = (plan.workloads, plan.has_short_rings());
        Self {
            id,
            network,
            disk,
            dir,
            lives: 0,
            bug: plan.bug,
            free,
            witness: plan.witness == Some(id.0),
            workloads,
            short_rings,
            ignores_slow_disks: plan.ignores_slow_disks,
            running: None,
        }
    }

    fn options(&self, dead: CancellationToken) -> Options {
        let wiring = Wiring::Other(self.network.access(self.id, dead));
        let mut options = Options::new(self.id, format!("master-{}", self.id), "simulation", &self.dir, wiring);
        options.witness = self.witness;
        options.bounds = Bounds {
            // Small, so that snapshots are made, sent and installed all the time.
            snapshot_entries: 200,
            keep_entries: 50,
            write_buffer_bytes: 256 << 10,
            disk_reserve_bytes: 8 << 10,
            log_cache_bytes: 64 << 10,
            ..Bounds::default()
        };
        if self.ignores_slow_disks {
            options.timings.slow_disk = Duration::from_hours(1);
            options.placement.slow_disk = Duration::from_hours(1);
        }
        if self.short_rings {
            options.limits.history_events_per_resource = SHORT_RING;
        }
        if self.bug == Some(Bug::Forgetful) {
            options.limits.remembered_requests = 1;
        }
        options
    }

    fn probe(&self) -> SpaceProbe {
        let free = Arc::clone(&self.free);
        Arc::new(move |_: &Path| Ok(Space { free: free.load(Ordering::Relaxed), total: ROOM }))
    }

    /// Starts it on what it has on its disk.
    ///
    /// # Errors
    /// When the replica does not open.
    pub async fn start(&mut self) -> Result<(), String> {
        let dead = CancellationToken::new();
        let (options, probe, dir) = (self.options(dead.clone()), self.probe(), self.dir.clone());
        let (opened, opening) = oneshot::channel();
        let (end, workloads) = (dead, self.workloads);
        let live = move || {
            let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                let store = RaftStore::open_with(options, probe).await.map_err(|error| describe(&error));
                let door = store.map(|store| {
                    let opened = || {
                        let group = Arc::new(Group(store.clone()));
                        let store: Arc<dyn Store> = Arc::new(store.clone());
                        let switched_off = HashSet::from([RESTLESS.to_owned()]);
                        let settings = Settings { switched_off, ..Settings::default() };
                        Office::open(Arc::clone(&store), group, settings, |client| {
                            vec![Outlook { store, client: Arc::new(client) }]
                        })
                    };
                    let office = workloads.then(opened);
                    Door { store, office, runtime: Handle::current(), dead: end.clone() }
                });
                if opened.send(door).is_ok() {
                    end.cancelled().await;
                }
            });
            runtime.shutdown_timeout(BURIAL);
            // Nobody looks there any more; if this fails, the end of the run
            // removes it.
            let _ = std::fs::remove_dir_all(dir);
        };
        std::thread::Builder::new()
            .name(format!("master-{}", self.id))
            .spawn(live)
            .map_err(|error| format!("no thread: {error}"))?;
        let door = opening.await.map_err(|_| "the master panicked".to_owned())??;
        let service = door.store.peer_service();
        let answer = move |request| {
            let mut service = service.clone();
            async move {
                match service.call(request).await {
                    Ok(response) => response,
                    Err(never) => match never {},
                }
            }
            .boxed()
        };
        self.network.listen(self.id, Arc::new(answer), door.runtime.clone());
        self.running = Some(door);
        Ok(())
    }

    /// Ends it without a farewell: its process only, or the whole machine,
    /// which forgets what was not synced.
    pub fn kill(&mut self, power: bool) {
        let Some(running) = self.running.take() else { return };
        signal(self.id, Signal::SIGCONT);
        self.network.vanish(self.id, power);
        self.lives += 1;
        let next = self.disk.place(&format!("master-{}.{}", self.id, self.lives));
        self.disk.survive(&self.dir, &next, power);
        if self.bug == Some(Bug::OldDisk) {
            let old = self.disk.place(&format!("master-{}.old", self.id));
            if old.exists() {
                std::fs::remove_dir_all(&next).expect("a directory in memory");
                self.disk.survive(&old, &next, false);
            } else {
                self.disk.survive(&next, &old, false);
            }
        }
        self.dir = next;
        running.dead.cancel();
    }

    /// Deletes the data of a master that does not run.
    pub fn wipe(&self) {
        std::fs::remove_dir_all(&self.dir).expect("a directory in memory");
    }

    /// Fills its disk, or makes room again.
    pub fn fill_disk(&self, full: bool) {
        self.free.store(if full { 1 << 10 } else { ROOM }, Ordering::Relaxed);
    }

    /// The way in, if it runs.
    pub fn door(&self) -> Option<Door> {
        self.running.clone()
    }
}

/// Stops all threads of a master where they are, or lets them go on.
pub fn signal(id: MasterId, signal: Signal) {
    let number = i32::try_from(id.0).expect("masters have small numbers");
    kill(Pid::from_raw(MASTERS + number), signal).expect("the simulated system knows its masters");
}

/// Makes each sync of a master so much slower, for the rest of the run.
pub fn delay_syncs(id: MasterId, delay_ms: u64) {
    for _ in 0..delay_ms.div_ceil(SYNC_STEP_MS) {
        signal(id, Signal::SIGUSR1);
    }
}

fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(source) = next {
        text = format!("{text}: {source}");
        next = source.source();
    }
    text
}

/// The way in for clients of a master.
#[derive(Clone)]
pub struct Door {
    /// Its replica.
    pub store: RaftStore,
    /// The rest of it, if there are workloads.
    pub office: Option<Office>,
    runtime: Handle,
    dead: CancellationToken,
}

impl Door {
    /// Has the master do something; `None` if it dies before it answers.
    pub async fn ask<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let task = self.runtime.spawn(work);
        tokio::select! {
            biased;
            () = self.dead.cancelled() => None,
            answer = task => answer.ok(),
        }
    }
}
