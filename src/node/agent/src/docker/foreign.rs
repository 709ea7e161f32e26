//! Containers of others that write to a unique Pod's data. The agent may not stop them, so it reports them, and starts
//! nothing beside a copy of a Pod's container.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::NodeCondition;
use barque_api::machine::FOREIGN_WRITER;
use barque_api::uniqueness::{Exclusive, exclusives};
use bollard::errors::Error;
use tokio::time::sleep;

use super::DockerRuntime;
use crate::engine::message;
use crate::engine::ownership::{Listed, Origin};
use crate::member::Member;
use crate::pods::model::{Desired, claim};
use crate::volumes::{self, Source};

/// Between two searches for writers.
const SEARCH_PERIOD: Duration = Duration::from_secs(20);
/// Between two sweeps of the records of containers.
const SWEEP_PERIOD: Duration = Duration::from_mins(10);
/// Most writers that the condition names.
const MAX_NAMED: usize = 5;

/// The places that only a unique Pod may write to.
pub(super) struct Guarded {
    /// Its exclusive claims, and its own directory, which every recreated container has mounted.
    exclusive: Vec<PathBuf>,
    /// Other programs may use these on purpose, so only the copy of a Pod's container counts.
    host_paths: Vec<PathBuf>,
}

impl Guarded {
    /// `None` if the Pod may run twice. `csi` has the places of its CSI volumes.
    pub fn of(data_dir: &Path, desired: &Desired, csi: impl FnOnce() -> Vec<(String, Source)>) -> Option<Self> {
        let held = exclusives(&desired.pod, |name| desired.volumes.get(name)?.spec.as_ref()?.access_modes.clone());
        if held.is_empty() {
            return None;
        }
        let is_exclusive =
            |name: String| held.contains(&Exclusive::Claim(name.clone())) || held.contains(&Exclusive::NodeClaim(name));
        let mut sources: HashMap<String, Source> = volumes::sources(data_dir, desired);
        sources.extend(csi());
        let mut guarded = Self { exclusive: vec![volumes::pod_dir(data_dir, desired.uid())], host_paths: Vec::new() };
        for volume in desired.spec().volumes.iter().flatten().filter(|volume| !volumes::is_read_only(volume)) {
            let Some(Source::Path(path)) = sources.remove(&volume.name) else { continue };
            if volume.host_path.is_some() {
                guarded.host_paths.push(path);
            } else if claim(&desired.pod, volume).is_some_and(|(name, _)| is_exclusive(name)) {
                guarded.exclusive.push(path);
            }
        }
        Some(guarded)
    }

    /// A mount of a parent directory does not count: backup tools and dashboards mount the whole disk.
    pub fn is_written_by(&self, container: &Listed) -> bool {
        let has_host_path = || container.writable.iter().any(|path| self.host_paths.contains(path));
        container.origin != Origin::Agent
            && (self.exclusive.iter().any(|path| container.writes_in(path))
                || (container.origin == Origin::Copy && container.is_running() && has_host_path()))
    }
}

impl DockerRuntime {
    /// Keeps the Node's condition [`FOREIGN_WRITER`] true to Docker, and removes the records that no container names.
    pub(crate) fn watch_foreign_containers(self: &Arc<Self>, member: Arc<Member>) {
        let runtime = Arc::clone(self);
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            tokio::join!(runtime.report_foreign_writers(&member), runtime.sweep_records());
        }));
    }

    async fn report_foreign_writers(&self, member: &Member) {
        loop {
            sleep(SEARCH_PERIOD).await;
            match self.foreign_writers().await {
                Ok(writers) => member.edit_status(|status| {
                    let conditions = status.conditions.get_or_insert_default();
                    conditions.retain(|condition| condition.type_ != FOREIGN_WRITER);
                    conditions.splice(..0, condition(&writers));
                }),
                Err(error) => tracing::debug!(error = message(&error), "cannot look for foreign writers; will retry"),
            }
        }
    }

    async fn foreign_writers(&self) -> Result<BTreeSet<String>, Error> {
        let pods: Vec<Arc<Desired>> =
            self.workers.lock().values().map(|worker| Arc::clone(&worker.desired.borrow())).collect();
        let (mut unique, mut writers) = (Vec::new(), BTreeSet::new());
        for pod in pods {
            if let Some(guarded) = Guarded::of(&self.shared.engine.data_dir, &pod, || self.shared.csi_sources(&pod)) {
                unique.push((format!("{}/{}", pod.namespace(), pod.name()), guarded));
            }
        }
        if unique.is_empty() {
            return Ok(writers);
        }
        for container in self.shared.engine.list_all(&[]).await? {
            let pods = unique.iter().filter(|(_, guarded)| guarded.is_written_by(&container));
            writers.extend(pods.map(|(pod, _)| format!("container {:.12} writes to Pod {pod}", container.id)));
        }
        Ok(writers)
    }

    async fn sweep_records(&self) {
        let mut unused = BTreeSet::new();
        loop {
            sleep(SWEEP_PERIOD).await;
            match self.shared.engine.sweep_records(&unused).await {
                Ok(found) => unused = found,
                Err(error) => {
                    tracing::warn!(error = message(&error), "cannot remove unused container records");
                }
            }
        }
    }
}

fn condition(writers: &BTreeSet<String>) -> Option<NodeCondition> {
    let named: Vec<&str> = writers.iter().take(MAX_NAMED).map(String::as_str).collect();
    (!named.is_empty()).then(|| NodeCondition {
        type_: FOREIGN_WRITER.to_owned(),
        status: "True".to_owned(),
        reason: Some("VolumeMounted".to_owned()),
        message: Some(named.join("; ")),
        ..NodeCondition::default()
    })
}

#[cfg(test)]
mod tests {
    use bollard::models::ContainerSummaryStateEnum as State;
    use serde_json::json;

    use super::*;
    use crate::pods::testing::desired;

    fn guarded(mode: &str) -> Option<Guarded> {
        let mut pod = desired(json!({"containers": [], "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": "c"}}, {"name": "media", "hostPath": {"path": "/media"}}]}));
        let volume = json!({"metadata": {}, "spec": {"accessModes": [mode], "local": {"path": "/volumes/c"}}});
        pod.volumes.insert("c".to_owned(), Arc::new(barque_api::typed::from_value(volume).unwrap()));
        Guarded::of(Path::new("/agent"), &pod, Vec::new)
    }

    #[test]
    fn only_a_running_container_of_others_on_exclusive_data_is_a_writer() {
        assert!(guarded("ReadWriteMany").is_none());
        let guarded = guarded("ReadWriteOnce").unwrap();
        for (origin, state, path, is_writer) in [
            (Origin::Unrelated, State::RUNNING, "/volumes/c/db", true),
            (Origin::Copy, State::PAUSED, "/agent/pods/u/containers/a/0.log", true),
            (Origin::Copy, State::RUNNING, "/media", true),
            (Origin::Unrelated, State::RUNNING, "/media", false),
            (Origin::Unrelated, State::RUNNING, "/", false),
            (Origin::Copy, State::EXITED, "/volumes/c", false),
            (Origin::Agent, State::RUNNING, "/volumes/c", false),
        ] {
            let (id, name, labels) = Default::default();
            let container = Listed { id, name, labels, state: Some(state), origin, writable: vec![path.into()] };
            assert_eq!(guarded.is_written_by(&container), is_writer, "{origin:?} {path}");
        }
    }
}
