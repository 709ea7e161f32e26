//! Enforces the fencing lease: stops the Pods that have lost it, without their workers, which may be stuck.
//!
//! Nothing here has a timeout. A Pod is released only when every step has succeeded, and
//! until then the watchdog stays armed.

mod condition;
mod kill;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::PodStatus;
use barque_process::tick;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::DockerRuntime;
use super::namespaces::lifetime::kill_strays_of;
use crate::assignments::PodChange;
use crate::engine::{message, namespaces};
use crate::fencing::lease::{Intent, Release};
use crate::fencing::{self, Fencing, Standing, flush};
use crate::runtime::Update;
use crate::threads::aside;
use crate::volumes;
use crate::volumes::host_paths::paths_of;

const TICK: Duration = Duration::from_millis(100);
/// After a failed step of a stop.
const RETRY: Duration = Duration::from_millis(250);
/// Between two looks at the mount table, and at a Pod that ends by itself.
const SLOW_POLL: Duration = Duration::from_secs(1);

impl DockerRuntime {
    /// Makes Pods that opt in run under the lease. Call it after CSI has started, and before the first Pod arrives.
    pub(crate) fn enforce_lease(self: &Arc<Self>, fencing: Arc<Fencing>) {
        let _ = self.shared.fencing.set(Arc::clone(&fencing));
        self.follow_assignments(&Update { changes: Vec::new(), assigned: None });
        let runtime = Arc::clone(self);
        self.tasks.spawn(async move {
            let work = async {
                tokio::join!(
                    runtime.enforce(&fencing),
                    runtime.watch_mounts(&fencing),
                    runtime.audit_containers(&fencing)
                )
            };
            runtime.shutdown.run_until_cancelled(work).await;
        });
    }

    /// Tells the lease of changed Pods, before their workers see them.
    pub(super) fn follow_assignments(&self, update: &Update) {
        let Some(fencing) = self.shared.fencing.get() else { return };
        let cluster_id = self.cluster_id();
        if !cluster_id.is_empty() {
            *fencing.cluster_id.lock() = cluster_id;
        }
        fencing.change(|lease| {
            for change in &update.changes {
                match change {
                    PodChange::Upsert(pod) => lease.track(pod.uid(), pod.namespace(), pod.name(), fencing.intent(pod)),
                    PodChange::Remove(removed) => {
                        lease.unassign(|uid| uid == removed.as_str());
                        fencing.on_own_disk.lock().remove(removed.as_str());
                    }
                }
            }
            if let Some(assigned) = &update.assigned {
                lease.unassign(|uid| !assigned.contains(uid));
                fencing.on_own_disk.lock().retain(|uid, _| assigned.contains(uid));
            }
        });
    }

    async fn enforce(self: &Arc<Self>, fencing: &Arc<Fencing>) {
        let mut jobs: BTreeMap<String, (Release, AbortOnDropHandle<()>)> = BTreeMap::new();
        let mut standings: BTreeMap<String, Option<Standing>> = BTreeMap::new();
        loop {
            let releases: BTreeMap<String, Option<Release>> = {
                let mut lease = fencing.lease.lock();
                lease.tick(crate::watchdog::now());
                lease.pods().keys().map(|uid| (uid.clone(), lease.release(uid))).collect()
            };
            jobs.retain(|uid, (how, job)| releases.get(uid) == Some(&Some(*how)) && !job.is_finished());
            for (uid, how) in releases.iter().filter_map(|(uid, how)| Some((uid, (*how)?))) {
                jobs.entry(uid.clone()).or_insert_with(|| {
                    let job = Arc::clone(self).release(Arc::clone(fencing), uid.clone(), how);
                    (how, AbortOnDropHandle::new(tokio::spawn(job)))
                });
            }
            let current: BTreeMap<_, _> =
                releases.into_keys().map(|uid| (uid.clone(), fencing.standing(&uid))).collect();
            for uid in current.keys().chain(standings.keys()).filter(|uid| current.get(*uid) != standings.get(*uid)) {
                self.wake_worker(uid);
            }
            standings = current;
            tokio::select! {
                () = sleep(TICK), if !standings.is_empty() => {}
                () = fencing.wake_enforcer.notified() => {}
            }
        }
    }

    fn wake_worker(&self, uid: &str) {
        if let Some(worker) = self.workers.lock().get(uid) {
            worker.wake.notify_one();
        }
    }

    async fn release(self: Arc<Self>, fencing: Arc<Fencing>, uid: String, how: Release) {
        let mut last = String::new();
        while let Err(problem) = self.try_release(&fencing, &uid, how).await {
            if problem != last {
                tracing::warn!(pod.uid = uid, problem, "cannot release a Pod from the fencing lease yet");
            }
            last = problem;
            sleep(RETRY).await;
        }
        fencing.change(|lease| lease.released(&uid, how));
        self.wake_worker(&uid);
        if how == Release::Force {
            self.remove_killed(fencing, uid);
        }
    }

    async fn try_release(&self, fencing: &Fencing, uid: &str, how: Release) -> Result<(), String> {
        let failed = |error: io::Error| error.to_string();
        // Docker unmounts with the last container, so this is the last chance to see what it had mounted.
        let noted = self.note_mounts(fencing).await;
        match how {
            Release::Force => self.kill_pod(fencing, uid).await,
            Release::Await => self.await_containers(uid).await.map_err(|error| message(&error))?,
        }
        noted.map_err(failed)?;
        let devices = fencing.lease.lock().pods().get(uid).map(|pod| pod.file_systems.clone()).unwrap_or_default();
        if how == Release::Force {
            let (data_dir, uid) = (self.shared.engine.data_dir.clone(), uid.to_owned());
            // A hold prevents only a new sandbox, so this one must end as a container would have.
            let unmount = move || namespaces::stop_all(&data_dir, &uid).and_then(|()| volumes::unbind(&data_dir, &uid));
            aside(unmount).await.map_err(failed)?;
        }
        while fencing.has_permits() {
            sleep(Duration::from_millis(1)).await;
        }
        while self.shared.has_csi_mounts(uid) {
            // The worker of a Pod that ends by itself unmounts in its own order.
            if how == Release::Force {
                self.shared.unmount_csi(uid);
            }
            sleep(TICK).await;
        }
        aside(move || flush::flush(&devices)).await.map_err(failed)
    }

    async fn await_containers(&self, uid: &str) -> Result<(), bollard::errors::Error> {
        while self.shared.engine.is_active(uid).await? {
            sleep(SLOW_POLL).await;
        }
        kill_strays_of(&self.shared.engine, uid).await
    }

    fn report_loss(&self, fencing: &Fencing, uid: &str) {
        let pod = fencing.lease.lock().pods().get(uid).cloned();
        let Some(pod) = pod.filter(|pod| pod.intent != Intent::End) else { return };
        if let Some(network) = self.shared.network.get() {
            network.set_pod_status(uid, &PodStatus::default());
        }
        let message = if pod.revoked {
            "Killed the Pod, because the masters no longer allow it on this node"
        } else {
            "Killed the Pod, because the node could not renew its fencing lease"
        };
        tracing::warn!(
            namespace = pod.namespace,
            pod = pod.name,
            revoked = pod.revoked,
            "fencing lease lost; killing the Pod"
        );
        self.shared.outbox.pod_event([&pod.namespace, &pod.name, uid], "Warning", fencing::LOST, message, "");
    }

    /// A Pod's mounts may be gone long before it is released, while their file system lives on for another Pod.
    async fn watch_mounts(&self, fencing: &Fencing) {
        loop {
            tick::sleep(SLOW_POLL).await;
            if let Err(error) = self.note_mounts(fencing).await {
                tracing::warn!(%error, "cannot read the mount table");
            }
        }
    }

    async fn note_mounts(&self, fencing: &Fencing) -> io::Result<()> {
        let active: Vec<String> =
            fencing.lease.lock().pods().iter().filter(|(_, pod)| pod.active).map(|(uid, _)| uid.clone()).collect();
        if active.is_empty() {
            return Ok(());
        }
        let table = aside(flush::Table::read).await?;
        for uid in active {
            let desired = self.workers.lock().get(&uid).map(|worker| Arc::clone(&worker.desired.borrow()));
            let host_paths: Vec<_> = desired.as_deref().into_iter().flat_map(paths_of).map(PathBuf::from).collect();
            let mut lease = fencing.lease.lock();
            let before = lease.pods().get(&uid).map_or_else(BTreeSet::new, |pod| pod.file_systems.clone());
            lease.set_file_systems(&uid, table.used_by(&uid, &host_paths, before));
        }
        Ok(())
    }
}
