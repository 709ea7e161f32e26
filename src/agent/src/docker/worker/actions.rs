//! Carries out decisions.

use super::*;

impl Worker {
    pub(super) async fn act(&mut self, desired: &Desired, action: Action) -> Result<(), bollard::errors::Error> {
        let engine = self.shared.engine.clone();
        match action {
            Action::WriteVolumes => {
                self.write_volumes(desired).await;
                Ok(())
            }
            Action::CreateSandbox { attempt, changed } => {
                self.create_sandbox(desired, attempt, changed).await;
                Ok(())
            }
            Action::Start { name, restarts, backoff_seconds } => {
                if !self.check_volumes(desired).await {
                    return Ok(());
                }
                self.start(desired, &name, restarts, backoff_seconds).await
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
            Action::Remove { id } => self.shared.timed("remove_container", engine.remove(&id)).await,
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
    }
}
