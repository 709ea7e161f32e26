//! What a master's verdict on itself means for its clients.

use std::sync::Arc;
use std::time::Duration;

use barque_apiserver::{Api, HealthCheck};
use barque_process::tick;
use barque_raft::{RaftStore, Unfit};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::cgroup;
use crate::readiness::{PATIENCE, Readiness};

/// Between two looks at the verdict. Load balancers get as long to notice it, before clients are sent to them.
const PERIOD: Duration = Duration::from_millis(500);

/// The check of `/readyz`: a master is ready when it has started and is fit.
pub struct Fitness {
    store: RaftStore,
    readiness: Arc<Readiness>,
    unfit_since: Mutex<Option<Instant>>,
    /// When [`Fitness::follow`] last ran. It shares its threads with the controllers.
    followed: Mutex<Option<Instant>>,
}

impl Fitness {
    /// Run [`Fitness::follow`] beside it.
    pub fn new(store: RaftStore, readiness: Arc<Readiness>) -> Arc<Self> {
        Arc::new(Self { store, readiness, unfit_since: Mutex::default(), followed: Mutex::default() })
    }

    fn others_may_serve(&self) -> bool {
        self.store.recent_survey().may_serve_without(self.store.id())
    }

    /// Sends clients elsewhere while this master is unfit. Never returns.
    pub async fn follow(self: Arc<Self>, api: Arc<Api>, closes_connections: bool) {
        let (mut was_due, mut logged): (bool, Option<Unfit>) = (false, None);
        let mounts = cgroup::cpu_mounts();
        loop {
            // The limit can change while the master runs.
            self.store.set_cpu_limit(cgroup::cpu_limit(&mounts, |path| std::fs::read_to_string(path).ok()));
            tick::sleep(PERIOD).await;
            *self.followed.lock() = Some(Instant::now());
            let verdict = self.store.unfit();
            let since = *self.unfit_since.lock();
            *self.unfit_since.lock() = verdict.map(|_| since.unwrap_or_else(Instant::now));
            let is_due = verdict.is_some() && self.others_may_serve();
            // One look is not enough: after a pause of this process, the leader's messages may be waiting unread.
            match verdict.filter(|_| is_due && was_due) {
                Some(why) => api.shed_clients(message(why), closes_connections),
                None => api.accept_clients(),
            }
            was_due = is_due;
            let lasting = since.and(verdict);
            match lasting {
                _ if lasting == logged => {}
                Some(reason) => warn!(%reason, "this master is unfit"),
                None => info!("this master is fit"),
            }
            logged = lasting;
        }
    }
}

fn message(why: Unfit) -> String {
    format!("this master is unfit: {why}")
}

impl HealthCheck for Fitness {
    fn name(&self) -> &str {
        self.readiness.name()
    }

    fn check(&self) -> Result<(), String> {
        self.readiness.check()?;
        if let Some(stall) = self.followed.lock().map(|at| at.elapsed()).filter(|stall| *stall >= PATIENCE) {
            return Err(format!("the threads of this master's controllers have been stuck for {} s", stall.as_secs()));
        }
        let Some(why) = self.store.unfit() else { return Ok(()) };
        // One slow moment of the whole group must not leave a load balancer without any master.
        let lasts = self.unfit_since.lock().is_some_and(|since| since.elapsed() >= PATIENCE);
        if lasts || self.others_may_serve() { Err(message(why)) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use barque_raft::{Connected, Options, Wires, Wiring};
    use barque_store::{MasterId, MemoryStore};
    use futures::future::{self, BoxFuture};
    use tokio_util::sync::CancellationToken;

    use super::*;

    struct NoPeers;

    impl Wires for NoPeers {
        fn connect(&self, _: MasterId, _: &str) -> BoxFuture<'static, io::Result<Connected>> {
            Box::pin(future::pending())
        }
    }

    /// Keeps out a ready master whose controllers do not run, although Raft's threads confirm its quorum.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_master_with_stuck_controllers_is_not_ready() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new(MasterId(1), "m1", "cluster", dir.path(), Wiring::Other(Arc::new(NoPeers)));
        let store = RaftStore::open(options).await.unwrap();
        let readiness = Readiness::new(Arc::new(MemoryStore::default()), false, PATIENCE);
        let shutdown = CancellationToken::new();
        shutdown.cancel();
        // It confirms once before it ends.
        Arc::clone(&readiness).follow(Arc::default(), shutdown).await;
        let fitness = Fitness::new(store.clone(), readiness);
        for (stall, is_stuck) in [(PERIOD, false), (PATIENCE, true), (Duration::ZERO, false)] {
            *fitness.followed.lock() = Some(Instant::now() - stall);
            assert_eq!(fitness.check().is_err_and(|why| why.contains("stuck")), is_stuck, "{stall:?}");
        }
        store.shutdown().await;
    }
}
