//! Runs lifecycle hooks, and sends the signals that stop containers.

use barque_api::k8s_openapi::api::core::v1::LifecycleHandler;
use bollard::errors::Error;

use super::*;
use crate::engine::exec;

impl Worker {
    /// Begins a container's grace period.
    pub(super) async fn begin_stop(
        &mut self,
        desired: &Desired,
        id: &str,
        name: &str,
        grace_seconds: i64,
        why: &str,
    ) -> Result<(), Error> {
        let kill = Kill { since: self.now(), grace_seconds, signalled: None, forced: false };
        self.memory.kills.insert(id.to_owned(), kill);
        self.log_stop(desired, id, name);
        if let Some((kind, container)) = desired.container(name) {
            self.tell(desired, "Normal", "Killing", why, &kind.field_path(name));
            let policy = container.restart_policy.as_deref().unwrap_or_else(|| desired.restart_policy());
            if policy == "OnFailure" && self.memory.probes.get(id).is_some_and(|results| results.failed.is_some()) {
                self.memory.unhealthy.insert(id.to_owned());
            }
            if let Some(handler) = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.clone()) {
                self.memory.pre_stop.insert(id.to_owned());
                self.hook(desired, id, container, handler, true);
                return Ok(());
            }
            let grace = Duration::from_secs(grace_seconds.unsigned_abs());
            if let Some(drained) = self.shared.network.get().and_then(|network| network.drain(desired, grace)) {
                // It takes the place of the hook that the container does not have.
                self.memory.pre_stop.insert(id.to_owned());
                self.spawn_hook(id, true, async {
                    drained.await;
                    Ok(())
                });
                return Ok(());
            }
            if kind == Kind::Sidecar {
                // The next decision says whether it is its turn.
                return Ok(());
            }
        }
        self.signal(desired, id, name).await
    }

    /// Sends the stop signal. After an error, the next decision asks for it again.
    pub(super) async fn signal(&mut self, desired: &Desired, id: &str, name: &str) -> Result<(), Error> {
        self.hooks.remove(id);
        let container = desired.container(name);
        if self.memory.pre_stop.remove(id)
            && let Some((kind, container)) = container
            && container.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.pre_stop.is_some())
        {
            let text = "PreStopHook did not finish within the grace period";
            self.tell(desired, "Warning", "FailedPreStopHook", text, &kind.field_path(name));
        }
        let signal = match container.and_then(|(_, container)| container.lifecycle.as_ref()?.stop_signal.clone()) {
            Some(signal) => signal,
            None => self.shared.engine.stop_signal(id).await,
        };
        let sent = self.shared.timed("stop_container", self.shared.engine.kill(id, &signal)).await;
        // A signal that the engine refuses must not hold back SIGKILL.
        let answered = matches!(sent, Ok(()) | Err(Error::DockerResponseServerError { .. }));
        let now = self.now();
        if answered && let Some(kill) = self.memory.kills.get_mut(id) {
            kill.signalled = Some(now);
        }
        sent
    }

    /// Starts a hook. It has no time limit, and is abandoned when its container is signalled.
    pub(in crate::docker) fn hook(
        &mut self,
        desired: &Desired,
        id: &str,
        container: &Container,
        handler: LifecycleHandler,
        pre_stop: bool,
    ) {
        let (engine, container, ip) = (self.shared.engine.clone(), container.clone(), self.pod_ip(desired));
        let target = id.to_owned();
        self.spawn_hook(id, pre_stop, async move {
            let Some(action) = &handler.exec else { return probe::hook(&container, &handler, &ip).await };
            match exec::run(&engine, &target, action.command.clone().unwrap_or_default(), None).await {
                Ok((0, _)) => Ok(()),
                Ok((code, output)) => Err(format!("command exited with {code}: {}", output.trim_end())),
                Err(error) => Err(error.to_string()),
            }
        });
    }

    fn spawn_hook(
        &mut self,
        id: &str,
        pre_stop: bool,
        hook: impl Future<Output = Result<(), String>> + Send + 'static,
    ) {
        let (answers, id) = (self.answers.0.clone(), id.to_owned());
        let key = id.clone();
        let task = tokio::spawn(async move {
            let result = hook.await;
            let _ = answers.send(Answer::Hooked { id, result, pre_stop }).await;
        });
        self.hooks.insert(key, AbortOnDropHandle::new(task));
    }

    pub(super) fn hook_ended(&mut self, desired: &Desired, id: String, result: Result<(), String>, pre_stop: bool) {
        if pre_stop {
            self.memory.pre_stop.remove(&id);
        } else if result.is_ok() {
            // After a failure it stays hooked, and so is never ready.
            self.memory.hooked.remove(&id);
        }
        let Err(problem) = result else { return };
        let record = self.seen.containers.iter().find(|record| record.id == id);
        let Some((kind, container)) = record.and_then(|record| desired.container(&record.name)) else { return };
        let hook = if pre_stop { "PreStopHook" } else { "PostStartHook" };
        let text = format!("{hook} failed: {problem}");
        self.tell(desired, "Warning", &format!("Failed{hook}"), &text, &kind.field_path(&container.name));
        if !pre_stop {
            let waiting = Waiting { reason: "PostStartHookError".to_owned(), message: problem };
            // The container's own back-off decides when it starts again.
            let failure = Failure { waiting, count: 1, retry_at: Timestamp::UNIX_EPOCH };
            self.memory.starts.insert(container.name.clone(), failure);
            let failed = ProbeFailure { probe: "postStart hook", grace_seconds: None };
            self.memory.probes.entry(id).or_default().failed = Some(failed);
        }
    }
}
