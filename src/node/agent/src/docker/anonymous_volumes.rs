//! Keeps what a Compose service writes to an image's `VOLUME` that its Pod does not mount.
//!
//! The engine gives each container an anonymous volume there, and deletes it with the container unless another
//! one uses it. So a *holder*, a container that never runs, mounts the volumes of the Pod's first attempt.
//! Later attempts mount them too. The holder is also their only record, and outlives a single replica for a
//! day, so that the Pod that replaces it can [fill its claims](super::mounts::populate) from them.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::time::Duration;

use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, HostConfig, Mount, MountType, MountVolumeOptions,
};
use bollard::query_parameters::RemoveVolumeOptions;
use tokio::time::Instant;

use super::pause;
use crate::engine::{Engine, Found, Site, is_status, labels};
use crate::pods::model::Desired;

/// Labels of a holder: its Pod's UID, and its node. With the usual ones it would count as a container of the Pod.
const POD: &str = "barque.io/volumes-of";
const NODE: &str = "barque.io/volumes-on";
/// Label of a holder that stays for [`LINGER`] after its Pod.
const LINGERS: &str = "barque.io/lingers";
const LINGER: Duration = Duration::from_hours(24);

/// One of a Pod's anonymous volumes.
#[derive(Debug, Clone)]
pub(super) struct Volume {
    /// In the container.
    pub path: String,
    /// On the node.
    pub directory: PathBuf,
    name: String,
}

impl Volume {
    pub fn mount(&self) -> Mount {
        Mount {
            typ: Some(MountType::VOLUME),
            source: Some(self.name.clone()),
            target: Some(self.path.clone()),
            volume_options: Some(MountVolumeOptions { no_copy: Some(true), ..MountVolumeOptions::default() }),
            ..Mount::default()
        }
    }
}

fn holder(uid: &str) -> String {
    format!("barque-volumes-{uid}")
}

async fn inspect(engine: &Engine, container: &str) -> Result<Option<ContainerInspectResponse>, Error> {
    match engine.docker.inspect_container(container, None).await {
        Err(error) if is_status(&error, 404) => Ok(None),
        found => found.map(Some),
    }
}

fn volumes(container: &ContainerInspectResponse) -> impl Iterator<Item = Volume> {
    container.mounts.iter().flatten().filter_map(|mount| {
        let name = mount.name.clone().filter(|name| !name.is_empty())?;
        Some(Volume { path: mount.destination.clone()?, directory: mount.source.clone()?.into(), name })
    })
}

/// The volumes that are held for a Pod of this namespace.
pub(super) async fn held(engine: &Engine, namespace: &str, uid: &str) -> Result<Vec<Volume>, Error> {
    // The UID may be a user's text, which a filter takes as it is, unlike a path.
    let found = engine.find(&[(POD, uid), (labels::NAMESPACE, namespace)]).await?;
    let Some(holder) = found.first() else { return Ok(Vec::new()) };
    Ok(inspect(engine, &holder.id).await?.iter().flat_map(volumes).collect())
}

/// Holds the anonymous volumes of a container, unless its Pod has a holder. `None` if both are gone.
pub(super) async fn hold(
    engine: &Engine,
    site: &Site,
    desired: &Desired,
    container: &str,
) -> Result<Option<Vec<Volume>>, Error> {
    if let Some(holder) = inspect(engine, &holder(desired.uid())).await? {
        return Ok(Some(volumes(&holder).collect()));
    }
    let Some(container) = inspect(engine, container).await? else { return Ok(None) };
    let declared = container.config.as_ref().and_then(|config| config.volumes.as_deref()).unwrap_or_default();
    let is_mounted = |path: &str| {
        let mut mounts = desired.spec().containers.iter().flat_map(|it| it.volume_mounts.iter().flatten());
        mounts.any(|mount| super::create::target(&mount.mount_path) == path)
    };
    let is_declared = |path: &str| declared.iter().any(|it| super::create::target(it) == path);
    let found: Vec<Volume> = volumes(&container).filter(|it| is_declared(&it.path) && !is_mounted(&it.path)).collect();
    if found.is_empty() {
        return Ok(Some(found));
    }
    let own = [(labels::CLUSTER, &*site.cluster), (labels::NAMESPACE, desired.namespace())];
    let lingers = crate::pods::compose::may_get_a_claim(&desired.pod).then_some((LINGERS, "true"));
    let all = own.into_iter().chain([(POD, desired.uid()), (NODE, &*site.node)]).chain(lingers);
    let body = ContainerCreateBody {
        image: Some(pause::IMAGE.to_owned()),
        entrypoint: Some(vec![pause::COMMAND.to_owned()]),
        labels: Some(all.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()),
        host_config: Some(HostConfig {
            mounts: Some(found.iter().map(Volume::mount).collect()),
            network_mode: Some("none".to_owned()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    };
    engine.create(&holder(desired.uid()), body).await?;
    Ok(Some(found))
}

/// Removes those of some containers that are holders, with their volumes.
pub(super) async fn remove(engine: &Engine, containers: &[Found]) -> Result<(), Error> {
    for holder in containers.iter().filter(|container| container.labels.contains_key(POD)) {
        let Some(inspected) = inspect(engine, &holder.id).await? else { continue };
        engine.remove(&holder.id).await?;
        for volume in volumes(&inspected) {
            match engine.docker.remove_volume(&volume.name, None::<RemoveVolumeOptions>).await {
                Err(error) if is_status(&error, 404) => {}
                removed => removed?,
            }
        }
    }
    Ok(())
}

/// Removes the holders of Pods that have left the node.
#[derive(Default)]
pub(super) struct Collector {
    /// When each holder was first seen without its Pod. A restart of the agent starts the wait again.
    abandoned: BTreeMap<String, Instant>,
}

impl Collector {
    pub async fn collect(&mut self, engine: &Engine, site: &Site, is_here: impl Fn(&str) -> bool) -> Result<(), Error> {
        let mut holders = engine.find(&[(labels::CLUSTER, &site.cluster), (NODE, &site.node)]).await?;
        holders.retain(|holder| holder.labels.get(POD).is_some_and(|uid| !is_here(uid)));
        self.abandoned.retain(|id, _| holders.iter().any(|holder| holder.id == *id));
        holders.retain(|holder| self.is_due(&holder.id, &holder.labels, Instant::now()));
        remove(engine, &holders).await
    }

    fn is_due(&mut self, id: &str, labels: &HashMap<String, String>, now: Instant) -> bool {
        let since = *self.abandoned.entry(id.to_owned()).or_insert(now);
        !labels.contains_key(LINGERS) || now - since >= LINGER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volumes_of_a_single_replica_wait_a_day_for_its_successor() {
        let (mut collector, start) = (Collector::default(), Instant::now());
        let single = HashMap::from([(LINGERS.to_owned(), "true".to_owned())]);
        let due = [0, 23, 24].map(|hours| collector.is_due("a", &single, start + Duration::from_hours(hours)));
        assert_eq!(due, [false, false, true]);
        assert!(collector.is_due("b", &HashMap::new(), start));
    }
}
