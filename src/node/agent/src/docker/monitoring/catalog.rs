//! The node's containers, kept current by the engine's events, and their links in `/var/log`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_kubelet_formats::log_links::{self, Links};
use barque_kubelet_formats::stats::{Container, PodRef};
use bollard::errors::Error;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::{EventsOptionsBuilder, InspectContainerOptions};
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::blocking;
use crate::cgroups::{Group, Hierarchy};
use crate::docker::worker::Shared;
use crate::engine::ownership::Origin;
use crate::engine::{Engine, is_status, labels, message};

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Repairs lost events and deleted links.
const RESYNC_PERIOD: Duration = Duration::from_mins(5);

/// One container.
pub struct Entry {
    pub pod: PodRef,
    /// Without usage. `started` is the time of its creation if it never ran.
    pub container: Container,
    pub has_run: bool,
    /// Set while it runs.
    pub pid: Option<u32>,
    /// `None` if the engine's processes are out of sight, as in a virtual machine.
    pub cgroup: Option<Group>,
    pub pod_cgroup: Option<Group>,
    pub host_network: bool,
    links: Option<(Links, String)>,
}

impl Entry {
    fn new(seen: ContainerInspectResponse, hierarchy: Option<&Hierarchy>) -> Option<Self> {
        let (id, config, state) = (seen.id?, seen.config?, seen.state?);
        let mut all = config.labels?;
        let mut label = |key: &str| all.remove(key);
        let pod = PodRef { namespace: label(labels::NAMESPACE)?, name: label(labels::POD)?, uid: label(labels::UID)? };
        let name = label(labels::CONTAINER).filter(|name| name != labels::SANDBOX).unwrap_or_default();
        let attempt = label(labels::RESTART)?.parse().ok()?;
        let links = Links::new(Path::new(log_links::ROOT), &pod, &name, attempt, &id);
        let pid = state.pid.and_then(|pid| u32::try_from(pid).ok()).filter(|pid| *pid > 0);
        let path =
            pid.and_then(|pid| hierarchy?.group_of(pid)).map(|group| group.path().to_owned()).unwrap_or_default();
        // The process may have moved to a child of the container's cgroup, as systemd does.
        let ancestor = |part: &str| {
            let is_it =
                |path: &&Path| path.file_name().is_some_and(|it| it.to_string_lossy().replace('_', "-").contains(part));
            Some(hierarchy?.group(Path::new(&path).ancestors().find(is_it)?.to_str()?))
        };
        let (cgroup, pod_cgroup) = (ancestor(&id), ancestor(&pod.uid));
        // What has not happened has the engine's zero time.
        let time = |text: Option<String>| text?.parse::<Timestamp>().ok().filter(|time| time.as_second() > 0);
        let started = time(state.started_at);
        let container = Container {
            name,
            image: label(labels::IMAGE).or(config.image).unwrap_or_default(),
            cgroup: cgroup.as_ref().map_or_else(|| format!("/docker/{id}"), |group| group.path().to_owned()),
            id,
            started: started.or(time(seen.created)).unwrap_or_default(),
            ..Container::default()
        };
        let host_network = seen.host_config.and_then(|host| host.network_mode).is_some_and(|mode| mode == "host");
        let links = links.zip(seen.log_path.filter(|path| !path.is_empty()));
        Some(Self { pod, container, has_run: started.is_some(), pid, cgroup, pod_cgroup, host_network, links })
    }

    pub fn is_sandbox(&self) -> bool {
        self.container.name.is_empty()
    }
}

/// See the module.
#[derive(Default)]
pub struct Catalog {
    entries: Mutex<BTreeMap<String, Arc<Entry>>>,
    current: AtomicBool,
    /// The last link failed, and that was logged.
    links_fail: AtomicBool,
}

impl Catalog {
    pub fn entries(&self) -> Vec<Arc<Entry>> {
        self.entries.lock().values().cloned().collect()
    }

    /// False while the engine is unreachable.
    pub fn is_current(&self) -> bool {
        self.current.load(Ordering::Relaxed)
    }

    /// Runs until it is dropped.
    pub async fn run(&self, shared: &Shared) {
        let hierarchy = Hierarchy::detect().ok();
        loop {
            let (cluster, node) = {
                let site = shared.site.read();
                (site.cluster.clone(), site.node.clone())
            };
            if !cluster.is_empty() {
                let ours = [(labels::CLUSTER, &*cluster), (labels::NODE, &*node)];
                let Err(error) = self.follow(&shared.engine, &ours, hierarchy.as_ref()).await else { continue };
                tracing::debug!(error = message(&error), "cannot watch containers for monitoring");
                self.current.store(false, Ordering::Relaxed);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Lists, then watches until the next resync.
    async fn follow(&self, engine: &Engine, ours: &[(&str, &str)], hierarchy: Option<&Hierarchy>) -> Result<(), Error> {
        let since = engine.world.now().as_second().to_string();
        let mut ids: BTreeSet<String> = engine.find(ours).await?.into_iter().map(|found| found.id).collect();
        ids.extend(self.entries.lock().keys().cloned());
        for id in ids {
            self.refresh(engine, id, hierarchy).await?;
        }
        self.current.store(true, Ordering::Relaxed);
        sweep_log_links().await;
        let filters = HashMap::from([
            ("type", vec!["container".to_owned()]),
            ("label", ours.iter().map(|(key, value)| format!("{key}={value}")).collect()),
            ("event", ["start", "die", "destroy"].map(str::to_owned).to_vec()),
        ]);
        let mut events =
            Box::pin(engine.docker.events(Some(EventsOptionsBuilder::new().since(&since).filters(&filters).build())));
        let resync = Instant::now() + RESYNC_PERIOD;
        while let Ok(event) = timeout_at(resync, events.next()).await {
            let event = event.ok_or_else(|| std::io::Error::other("the event stream ended"))??;
            let Some(id) = event.actor.and_then(|actor| actor.id) else { continue };
            if event.action.as_deref() == Some("destroy") {
                self.forget(&id).await;
            } else {
                self.refresh(engine, id, hierarchy).await?;
            }
        }
        Ok(())
    }

    async fn forget(&self, id: &str) {
        let removed = self.entries.lock().remove(id);
        if let Some((links, _)) = removed.and_then(|entry| entry.links.clone()) {
            blocking(move || links.remove()).await;
        }
    }

    async fn refresh(&self, engine: &Engine, id: String, hierarchy: Option<&Hierarchy>) -> Result<(), Error> {
        let entry = match engine.docker.inspect_container(&id, None::<InspectContainerOptions>).await {
            Ok(seen) if engine.origin_of(&seen) != Origin::Agent => None,
            Ok(seen) => Entry::new(seen, hierarchy),
            Err(error) if is_status(&error, 404) => None,
            // One broken container must not hide the others.
            Err(error) if is_status(&error, 500) => return Ok(()),
            Err(error) => return Err(error),
        };
        let Some(entry) = entry else {
            self.forget(&id).await;
            return Ok(());
        };
        if let Some((links, log)) = entry.links.clone() {
            let error = blocking(move || links.create(Path::new(&log))).await.err();
            // The container is being removed.
            let error = error.filter(|error| error.kind() != std::io::ErrorKind::NotFound);
            if !self.links_fail.swap(error.is_some(), Ordering::Relaxed)
                && let Some(error) = error
            {
                tracing::warn!(%error, "cannot link container logs into /var/log; log shippers will not find them");
            }
        }
        self.entries.lock().insert(id, Arc::new(entry));
        Ok(())
    }
}

/// Removes the links of containers that are gone.
pub async fn sweep_log_links() {
    blocking(|| log_links::sweep(Path::new(log_links::ROOT))).await;
}
