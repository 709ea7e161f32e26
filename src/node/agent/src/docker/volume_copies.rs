//! The gRPC service by which masters list the copies of node-local volumes, and say what becomes of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use barque_api::volume_copies::Identity;
use barque_node_client::allowed_masters::AllowedMasters;
use barque_proto::v1::agent_copies_server::{AgentCopies, AgentCopiesServer};
use barque_proto::v1::copy_command::Action;
use barque_proto::v1::{
    CopyCommand, CopyIdentity, CopyMeasurement, CopyName, LocalVolume, SyncCopiesRequest, SyncCopiesResponse,
    VolumeCopy,
};
use parking_lot::Mutex;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{DockerRuntime, room};
use crate::volumes::node_volumes::copies::{self, Copies, Found, Label};
use crate::volumes::node_volumes::directory;
use crate::volumes::node_volumes::service::{VolumeLock, place};

/// How long a request waits for measurements and deletions. They continue afterwards.
const UPKEEP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error("{}", .0.message())]
    Refused(#[from] Status),
    #[error("the agent does not know this command; upgrade it")]
    Unknown,
}

pub(super) fn identity_of(message: &CopyIdentity) -> Identity {
    Identity::from_parts(message.id.clone(), message.replaces.clone())
}

pub(super) fn identity_message(identity: &Identity) -> CopyIdentity {
    let mut message = CopyIdentity::default();
    (message.id, message.replaces) = (identity.id.clone(), identity.replaces.clone());
    message
}

fn copies_of(data_dir: &Path, name: &str) -> Result<Copies, Status> {
    let path = directory(data_dir).join(name).display().to_string();
    let volume = LocalVolume { name: name.to_owned(), path, ..LocalVolume::default() };
    Ok(Copies::new(data_dir, &place(data_dir, &volume)?))
}

/// Deletes the copy `VOLUME/ID` if it is set aside, and returns once its space is free. Blocks.
pub(super) fn free(data_dir: &Path, name: &str) -> io::Result<()> {
    let (volume, id) = name.split_once('/').unwrap_or_default();
    let copies = copies_of(data_dir, volume).map_err(io::Error::other)?;
    if copies.find(id)?.is_some_and(|found| found.set_aside.is_some()) {
        copies.delete(id)?;
    }
    copies.purge()
}

fn measure(found: &Found) -> CopyMeasurement {
    let mut measurement = CopyMeasurement::default();
    match barque_mounts::disk_usage(&found.path).and_then(|usage| Ok((usage, barque_mounts::fingerprint(&found.path)?)))
    {
        Ok((usage, fingerprint)) => {
            (measurement.bytes, measurement.modified) = (Some(usage.bytes), Some(fingerprint.modified));
            measurement.is_unchanged = found.set_aside.is_some() && found.label.digest == Some(fingerprint.digest);
        }
        Err(error) => tracing::warn!(path = %found.path.display(), %error, "cannot measure a copy of a volume"),
    }
    measurement
}

struct Node {
    runtime: Arc<DockerRuntime>,
    /// By path and id. Only copies that are out of service are measured, so once is enough.
    measured: Mutex<BTreeMap<(PathBuf, String), CopyMeasurement>>,
    upkeep: Mutex<()>,
}

impl Node {
    fn data_dir(&self) -> &Path {
        &self.runtime.shared.engine.data_dir
    }

    fn lock_idle(&self, name: &str, copies: &Copies) -> Result<VolumeLock, Status> {
        let lock = VolumeLock::take(&copies.path)?;
        self.runtime.check_idle(name).map(|()| lock)
    }

    fn execute(&self, command: &CopyCommand) -> Result<(), CommandError> {
        let CopyName { volume, id, .. } = command.copy.clone().unwrap_or_default();
        let copies = copies_of(self.data_dir(), &volume)?;
        let is_in_place = copies.in_place()?.is_some_and(|found| found.id() == id);
        let vacates = is_in_place && command.action() != Action::Identify;
        let _lock = vacates.then(|| self.lock_idle(&volume, &copies)).transpose()?;
        let Some(found) = copies.find(&id)?.filter(|found| found.set_aside.is_none() == is_in_place) else {
            return Ok(());
        };
        let mut label =
            Label::new(command.identity.as_ref().map(identity_of).unwrap_or_default(), command.claim.clone());
        label.move_id.clone_from(&command.move_id);
        match command.action() {
            Action::Identify if is_in_place && !found.is_identified => copies.label(&found.path, label)?,
            Action::SetAside if is_in_place => copies.set_aside()?,
            Action::Identify | Action::SetAside => return Ok(()),
            Action::Activate => {
                let target = copies_of(self.data_dir(), &command.target)?;
                let is_locked = is_in_place && target.path == copies.path;
                let _lock = (!is_locked).then(|| self.lock_idle(&command.target, &target)).transpose()?;
                target.activate(&found, label)?;
                copies.drop_stale_labels()?;
            }
            Action::Delete => {
                if is_in_place {
                    copies.set_aside()?;
                }
                copies.delete(&id)?;
            }
            Action::Unspecified => return Err(CommandError::Unknown),
        }
        tracing::info!(volume, copy = id, action = command.action().as_str_name(), "changed a copy of a volume");
        Ok(())
    }

    fn all(&self) -> io::Result<Vec<(String, Copies)>> {
        let with_copies = |name: String| Some((name.clone(), copies_of(self.data_dir(), &name).ok()?));
        Ok(copies::volumes(self.data_dir())?.into_iter().filter_map(with_copies).collect())
    }

    /// Finishes deletions, and measures what is new. One runs at a time, and the next request begins another.
    fn keep_up(&self, wanted: &[String]) -> io::Result<()> {
        let Some(_upkeep) = self.upkeep.try_lock() else { return Ok(()) };
        let (all, mut keys) = (self.all()?, BTreeSet::new());
        for (name, copies) in &all {
            // The report names a volume that cannot be read.
            for found in
                copies.all().iter().flatten().filter(|found| found.set_aside.is_some() || wanted.contains(name))
            {
                let key = (found.path.clone(), found.id().to_owned());
                if !self.measured.lock().contains_key(&key) {
                    let measurement = measure(found);
                    self.measured.lock().insert(key.clone(), measurement);
                }
                keys.insert(key);
            }
        }
        self.measured.lock().retain(|key, _| keys.contains(key));
        let purge = |copies: &Copies| if copies.deleted()?.is_empty() { Ok(()) } else { copies.purge() };
        // One failure must not keep the others.
        let outcomes: Vec<io::Result<()>> = all.iter().map(|(_, copies)| purge(copies)).collect();
        outcomes.into_iter().collect()
    }

    /// With the volumes that cannot be read, which must not keep the others from moving off a failing disk.
    fn report(&self) -> io::Result<(Vec<VolumeCopy>, Vec<String>)> {
        let (mut reports, mut unreadable) = (Vec::new(), Vec::new());
        for (name, copies) in self.all()? {
            let (all, is_staged) = match copies.all().and_then(|all| Ok((all, copies.is_staged()?))) {
                Ok(read) => read,
                Err(error) => {
                    tracing::warn!(volume = name, %error, "cannot list the copies of a volume");
                    unreadable.push(name);
                    continue;
                }
            };
            for found in all {
                let measurement = self.measured.lock().get(&(found.path.clone(), found.id().to_owned())).copied();
                reports.push(VolumeCopy {
                    volume: name.clone(),
                    identity: Some(identity_message(&found.label.identity)),
                    is_identified: found.is_identified,
                    claim: found.label.claim,
                    move_id: found.label.move_id,
                    is_staged: found.set_aside.is_none() && is_staged,
                    set_aside: found.set_aside,
                    backup: found.label.backup,
                    measurement,
                });
            }
        }
        Ok((reports, unreadable))
    }
}

struct Service {
    node: Arc<Node>,
    allowed: Arc<AllowedMasters>,
}

/// Adds the service to the agent's port.
pub(super) fn add(routes: Routes, runtime: Arc<DockerRuntime>, allowed: Arc<AllowedMasters>) -> Routes {
    let node = Arc::new(Node { runtime, measured: Mutex::default(), upkeep: Mutex::default() });
    routes.add_service(AgentCopiesServer::new(Service { node, allowed }))
}

impl Service {
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&Node) -> T + Send + 'static) -> Result<T, Status> {
        let node = Arc::clone(&self.node);
        tokio::task::spawn_blocking(move || work(&node)).await.map_err(|error| Status::internal(error.to_string()))
    }
}

#[tonic::async_trait]
impl AgentCopies for Service {
    async fn sync(&self, request: Request<SyncCopiesRequest>) -> Result<Response<SyncCopiesResponse>, Status> {
        self.allowed.admit(&request)?;
        let SyncCopiesRequest { term, commands, measure, .. } = request.into_inner();
        if term.is_some_and(|term| term < self.node.runtime.term.load(Ordering::Relaxed)) {
            return Err(Status::failed_precondition("there is a later leader"));
        }
        let mut response = SyncCopiesResponse::default();
        let execute = move |node: &Node| -> Vec<String> {
            let failure = |command: &CopyCommand| node.execute(command).err().map(|error| error.to_string());
            commands.iter().map(|command| failure(command).unwrap_or_default()).collect()
        };
        response.failures = self.blocking(execute).await?;
        let upkeep = self.blocking(move |node| {
            if let Err(error) = node.keep_up(&measure) {
                tracing::warn!(%error, "cannot measure or delete the copies of volumes");
            }
        });
        let _ = tokio::time::timeout(UPKEEP_TIMEOUT, upkeep).await;
        (response.copies, response.unreadable) = self.blocking(Node::report).await??;
        let eviction = self.node.runtime.eviction.lock().clone();
        let room = room::check(&directory(self.node.data_dir()), 0, &eviction).await;
        response.is_short_of_room = matches!(room, Err(room::NoRoom::Before { .. }));
        Ok(Response::new(response))
    }
}
