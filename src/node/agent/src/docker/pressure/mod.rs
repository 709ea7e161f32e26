//! How the node protects itself: pressure conditions, eviction, garbage collection
//! and graceful shutdown. The rules are in [`crate::eviction`]; this measures and acts.

mod conditions;
mod evictor;
mod garbage;
mod resume;
mod shutdown;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_proto::v1::AgentEvent;
use bollard::models::SystemInfo;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) use self::resume::wait_for_replaced;
pub(crate) use self::shutdown::Shutdown;
use super::fitness::{Containerd, Fitness};
use super::{DockerRuntime, containerd};
use crate::eviction::images::History;
use crate::eviction::signals::Condition;
use crate::eviction::thresholds::{Breach, Tracker};
use crate::member::Member;
use crate::options::Options;
use crate::pods::model::Desired;
use crate::pressure::control::{Control, Termination};
use crate::pressure::sensors::Sensors;

/// Time between two measurements, which cost a few system calls.
const PERIOD: Duration = Duration::from_secs(2);
/// Time between two checks on Pods that were told to stop.
const POLL: Duration = Duration::from_millis(200);

/// See the module.
pub(crate) struct Manager {
    runtime: Arc<DockerRuntime>,
    options: Options,
    sensors: Arc<Sensors>,
    fitness: Fitness,
    started: Instant,
    tracker: Mutex<Tracker>,
    engine_answered: Mutex<Instant>,
    /// Locked for a whole collection, so that one runs at a time.
    images: tokio::sync::Mutex<History>,
    /// Locked while containers are removed: the disk is not measured for an eviction before they are gone.
    removal: tokio::sync::Mutex<()>,
}

impl Manager {
    /// Measures once, so that the first Pod is admitted and `node` announced with the true conditions.
    pub async fn new(runtime: &Arc<DockerRuntime>, options: &Options, info: &SystemInfo, node: &mut Node) -> Arc<Self> {
        let engine_dirs: Vec<PathBuf> =
            info.docker_root_dir.iter().map(PathBuf::from).chain(containerd::root(info)).collect();
        let socket = runtime.shared.site.read().docker.socket.clone();
        // The commit is "N/A" while containerd is stopped.
        let has_containerd = info.containerd_commit.iter().flat_map(|it| &it.id).any(|id| !id.is_empty());
        let uses = match (has_containerd, containerd::stores_images(info)) {
            (_, true) => Containerd::AlsoStoresImages,
            (true, false) => Containerd::RunsContainers,
            (false, false) => Containerd::Absent,
        };
        let fitness =
            Fitness::new(&options.data_dir, &engine_dirs, &socket, uses, Arc::clone(&runtime.shared.is_unfit));
        let conditions = node.status.get_or_insert_default().conditions.get_or_insert_default();
        conditions.insert(0, fitness.condition(runtime.shared.engine.world.now()));
        if options.eviction.enabled {
            conditions.insert(0, conditions::disk_low(None));
        }
        runtime.eviction.lock().clone_from(&options.eviction);
        let manager = Self {
            runtime: Arc::clone(runtime),
            options: options.clone(),
            sensors: Arc::new(Sensors::new(options, engine_dirs, containerd::stores_images(info))),
            fitness,
            started: Instant::now(),
            tracker: Mutex::new(Tracker::new(options.eviction.clone())),
            engine_answered: Mutex::new(Instant::now()),
            images: tokio::sync::Mutex::default(),
            removal: tokio::sync::Mutex::default(),
        };
        let _ = runtime.sensors.set(Arc::clone(&manager.sensors));
        manager.breaches().await;
        manager.update_conditions(node.status.get_or_insert_default());
        Arc::new(manager)
    }

    /// Works until the runtime shuts down.
    pub async fn run(self: Arc<Self>, member: Arc<Member>) {
        // Without containerd, no event tells of a container's death.
        let on_runtime = |is_down: bool| {
            self.runtime.shared.processes.is_runtime_down.store(is_down, std::sync::atomic::Ordering::Relaxed);
            if is_down {
                self.runtime.wake_all();
            }
        };
        let work = async {
            tokio::join!(
                self.watch_engine(),
                self.fitness.run(&self.runtime.shared, &self.runtime.starts, on_runtime),
                self.report_conditions(&member),
                // Apart, because memory cannot wait while a disk is measured and cleaned.
                self.relieve(&member, &[Condition::Memory, Condition::Pid]),
                self.relieve(&member, &[Condition::Disk]),
                self.collect_containers(),
                self.collect_images(),
                self.resume_without_leader(),
            )
        };
        self.runtime.shutdown.run_until_cancelled(work).await;
    }

    fn control(&self) -> &Control {
        &self.runtime.shared.pressure
    }

    /// Measures now.
    async fn breaches(&self) -> Vec<Breach> {
        if !self.options.eviction.enabled {
            return Vec::new();
        }
        let observations = self.sensors.read(self.runtime.shared.cgroups.root()).await;
        let mut tracker = self.tracker.lock();
        let breaches = tracker.observe(&observations, self.started.elapsed());
        self.control().set_conditions(tracker.conditions());
        breaches
    }

    /// The Pods that run, or may yet.
    fn active_pods(&self) -> Vec<Arc<Desired>> {
        let mut pods: Vec<_> = self.runtime.workers.lock().values().map(|it| it.desired.borrow().clone()).collect();
        pods.retain(|pod| !pod.fenced && !self.control().has_ended(pod.uid()));
        pods
    }

    fn is_active(&self, uid: &str) -> bool {
        !self.control().has_ended(uid) && self.runtime.workers.lock().contains_key(uid)
    }

    fn terminate(&self, uid: &str, termination: Termination) {
        if let Some(worker) = self.runtime.workers.lock().get(uid) {
            self.control().request(uid, termination);
            worker.wake.notify_one();
        }
    }

    fn node_event(&self, kind: &str, reason: &str, message: String) {
        self.runtime.shared.outbox.event(AgentEvent {
            name: self.options.node_name.clone(),
            kind: "Node".to_owned(),
            r#type: kind.to_owned(),
            reason: reason.to_owned(),
            message,
            ..AgentEvent::default()
        });
    }
}
