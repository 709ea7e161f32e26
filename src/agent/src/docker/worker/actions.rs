//! Carries out decisions, lifecycle hooks among them.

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
                self.start(desired, &name, restarts, backoff_seconds).await
            }
            Action::Kill { id, name, grace_seconds, message } => {
                let now = self.now();
                let Some((kind, container)) = desired.container(&name) else {
                    let kill = Kill { since: now, grace_seconds, signalled: Some(now), forced: false };
                    self.memory.kills.insert(id.clone(), kill);
                    return engine.kill(&id, "SIGTERM").await;
                };
                self.tell(desired, "Normal", "Killing", &message, &kind.field_path(&name));
                let handler = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
                let signalled = handler.is_none().then_some(now);
                self.memory.kills.insert(id.clone(), Kill { since: now, grace_seconds, signalled, forced: false });
                self.memory.hooked.remove(&id);
                if let Some(handler) = handler {
                    let limit = Duration::from_secs(u64::try_from(grace_seconds).unwrap_or(0).max(1));
                    self.hook(desired, &id, container, handler.clone(), limit, true);
                    return Ok(());
                }
                let signal = self.stop_signal(&id, container).await;
                engine.kill(&id, &signal).await
            }
            Action::ForceKill { id } => {
                if let Some(kill) = self.memory.kills.get_mut(&id) {
                    kill.forced = true;
                }
                engine.kill(&id, "SIGKILL").await
            }
            Action::StopSandbox { id } => {
                self.detach(desired).await;
                engine.kill(&id, "SIGKILL").await
            }
            Action::Remove { id } => engine.remove(&id).await,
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

    pub(in crate::docker) async fn stop_signal(&self, id: &str, container: &Container) -> String {
        let named = container.lifecycle.as_ref().and_then(|lifecycle: &Lifecycle| lifecycle.stop_signal.clone());
        match named {
            Some(signal) => signal,
            None => self.shared.engine.stop_signal(id).await,
        }
    }

    pub(in crate::docker) fn hook(
        &mut self,
        desired: &Desired,
        id: &str,
        container: &Container,
        handler: barque_api::k8s_openapi::api::core::v1::LifecycleHandler,
        limit: Duration,
        pre_stop: bool,
    ) {
        let (engine, container, ip) = (self.shared.engine.clone(), container.clone(), self.pod_ip(desired));
        let (answers, id) = (self.answers.0.clone(), id.to_owned());
        let key = id.clone();
        let task = tokio::spawn(async move {
            let result = probe::hook(&engine, &id, &container, &handler, &ip, limit).await;
            let _ = answers.send(Answer::Hooked { id, result, pre_stop }).await;
        });
        self.hooks.insert(key, AbortOnDropHandle::new(task));
    }
}
