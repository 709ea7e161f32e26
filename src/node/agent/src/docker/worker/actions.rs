//! Carries out decisions.

use barque_api::stuck::Stuck;

use super::start::Start;
use super::*;
use crate::engine::namespaces::Mounts;

impl Worker {
    pub(super) async fn act(&mut self, desired: &Desired, action: Action) -> Result<Seen, bollard::errors::Error> {
        let engine = self.shared.engine.clone();
        match action {
            Action::WriteVolumes => {
                self.write_volumes(desired).await;
                return Ok(if matches!(self.memory.volumes, Volumes::Ready(_)) {
                    Seen::Current
                } else {
                    Seen::Outdated
                });
            }
            Action::CreateSandbox { attempt, changed } => {
                self.create_sandbox(desired, attempt, changed).await;
                // One failure is ordinary, as while the node's network is set up.
                if self.memory.sandbox.as_ref().is_some_and(|failure| failure.count > 1) {
                    self.suspect_node().await;
                }
                if !changed
                    && let [sandbox] = &engine.mounted_sandboxes(desired.uid()).await?[..]
                    && self.memory.sandbox.is_none()
                {
                    self.seen.sandbox = Some(sandbox.clone());
                    return Ok(Seen::Current);
                }
                Ok(())
            }
            Action::Start { name, restarts, backoff_seconds } => {
                if self.check_volumes(desired).await {
                    return self.start_and_judge(desired, &name, restarts, backoff_seconds).await;
                }
                Ok(())
            }
            Action::Kill { id, name, .. } if self.memory.kills.contains_key(&id) => {
                self.signal(desired, &id, &name).await
            }
            Action::Kill { id, name, grace_seconds, message } => {
                self.begin_stop(desired, &id, &name, grace_seconds, &message).await
            }
            Action::ForceKill { id } => {
                let now = self.now();
                if let Some(kill) = self.memory.kills.get_mut(&id) {
                    kill.forced = true;
                    self.memory.forced_at.insert(id.clone(), now);
                }
                engine.kill(&id, "SIGKILL").await
            }
            Action::StopSandbox { id } => {
                self.detach(desired).await;
                engine.kill(&id, "SIGKILL").await
            }
            Action::Remove { id } => {
                self.shared.timed("remove_container", engine.remove(&id)).await?;
                if let Some(mounts) = self.seen.live_sandbox().and_then(|it| Mounts::of(&engine.data_dir, &it.id)) {
                    mounts.forget(&id).await?;
                }
                Ok(())
            }
            Action::TellBackOff { name, restarts } => {
                if let Some((kind, _)) = desired.container(&name) {
                    let text = format!("Back-off restarting failed container {name} in pod {}", desired.full_name());
                    self.tell(desired, "Warning", "BackOff", &text, &kind.field_path(&name));
                }
                self.memory.told.retain(|(told, _)| *told != name);
                self.memory.told.insert((name, restarts));
                Ok(())
            }
            Action::TellPullBackOff { name, count } => {
                if let Some((kind, container)) = desired.container(&name) {
                    let path = kind.field_path(&name);
                    let image = container.image.as_deref().unwrap_or_default();
                    self.tell(desired, "Normal", "BackOff", &format!("Back-off pulling image \"{image}\""), &path);
                    self.tell(desired, "Warning", "Failed", "Error: ImagePullBackOff", &path);
                }
                let key = format!("image/{name}");
                self.memory.told.retain(|(told, _)| *told != key);
                self.memory.told.insert((key, count));
                Ok(())
            }
            Action::CleanUp => Ok(()),
        }
        .map(|()| Seen::Outdated)
    }

    async fn start_and_judge(
        &mut self,
        desired: &Desired,
        name: &str,
        restarts: u32,
        backoff_seconds: u32,
    ) -> Result<Seen, bollard::errors::Error> {
        let begun = Instant::now();
        match self.start(desired, name, restarts, backoff_seconds).await? {
            Start::Running(id) => {
                // For the engine's own times, which any later reading will have.
                let fresh = self.shared.engine.read_container(&id).await?.filter(ContainerRecord::running);
                if let Some((record, fresh)) = self.seen.containers.iter_mut().find(|it| it.id == id).zip(fresh) {
                    *record = fresh;
                    self.hold_anonymous_volumes(desired).await;
                    return Ok(Seen::Current);
                }
            }
            Start::Failed(id) => self.judge_failed_start(name, id, begun).await,
            Start::Postponed => {
                let reason = self.memory.starts.get(name).and_then(|failure| Stuck::parse(&failure.waiting.reason));
                if reason == Some(Stuck::CreateContainerError) {
                    self.suspect_node().await;
                }
            }
        }
        Ok(Seen::Outdated)
    }
}
