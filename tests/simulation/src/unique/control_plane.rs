//! The masters, as one process that a restore replaces. It has a thread and a runtime
//! of its own, so that nothing of an epoch outlives it: no task, connection or cache.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use barque_pipeline::RequestContext;
use barque_store::{Op, Snapshot, Store};
use parking_lot::Mutex;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::store::EpochStore;
use crate::office::{Office, Outlook, Powered, RESTLESS, Settings};

/// Replaceable Pods of a machine that answers no probes are evicted after this time.
const REPLACE_AFTER: Duration = Duration::from_secs(15);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
const QUORUM_POLL: Duration = Duration::from_millis(200);

/// The process of one epoch.
#[derive(Clone)]
pub struct Master {
    /// Its data.
    pub store: Arc<EpochStore>,
    /// Its pipeline, controllers and session server.
    pub office: Office,
    stop: CancellationToken,
}

impl Master {
    async fn start(store: EpochStore, powered: Powered) -> Self {
        let (store, stop) = (Arc::new(store), CancellationToken::new());
        let settings = Settings {
            switched_off: HashSet::from([RESTLESS.to_owned()]),
            replace_after: Some(REPLACE_AFTER),
            powered,
            protects_writers: true,
            ..Settings::default()
        };
        let served: Arc<dyn Store> = store.clone();
        let masters: Arc<dyn barque_sessions::Masters> = store.clone();
        let (stopped, (opened, opening)) = (stop.clone(), oneshot::channel());
        let serve = move || {
            let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async move {
                let office = Office::open(Arc::clone(&served), masters, settings, |client| {
                    vec![Outlook { store: served, client: Arc::new(client) }]
                });
                let context = RequestContext::internal("bootstrap", None);
                office.pipeline.bootstrap(&context, None).await.expect("the store has a quorum");
                if opened.send(office).is_ok() {
                    stopped.cancelled().await;
                }
            });
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        };
        std::thread::Builder::new().name("master-1".to_owned()).spawn(serve).expect("a thread");
        Self { store, office: opening.await.expect("the master starts"), stop }
    }
}

/// See the module's documentation.
pub struct ControlPlane {
    /// The addresses that answer the masters' probes.
    pub powered: Powered,
    /// Held by an election or a restore.
    pub busy: tokio::sync::Mutex<()>,
    master: Mutex<Master>,
}

impl ControlPlane {
    /// Starts that of a new cluster.
    pub async fn bootstrap() -> Self {
        let powered = Powered::default();
        let master = Master::start(EpochStore::empty(), Arc::clone(&powered)).await;
        Self { powered, busy: tokio::sync::Mutex::new(()), master: Mutex::new(master) }
    }

    /// The newest process. It may have stopped.
    pub fn master(&self) -> Master {
        self.master.lock().clone()
    }

    /// Waits for a process that has a quorum.
    pub async fn leader(&self) -> Master {
        loop {
            let master = self.master();
            if master.store.has_quorum() {
                return master;
            }
            sleep(QUORUM_POLL).await;
        }
    }

    /// The masters are lost for good.
    pub fn stop(&self) {
        let master = self.master();
        master.store.lose_quorum();
        master.stop.cancel();
    }

    /// After [`Self::stop`], starts a new epoch from a backup.
    pub async fn restore(&self, backup: &Snapshot, changes: Vec<Op>) {
        let store = self.master().store.successor(backup, changes);
        let master = Master::start(store, Arc::clone(&self.powered)).await;
        *self.master.lock() = master;
    }
}
