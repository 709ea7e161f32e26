//! Starts a Pod's probes when they are due.

use barque_api::compose::PROBE_VARIABLES;
use barque_api::k8s_openapi::api::core::v1::Probe;
use tracing::Instrument as _;

use super::*;
use crate::engine::exec::ExecError;
use crate::pods::expand::expand;
use crate::pods::{compose, probes};
use crate::probe::ProbeError::{Failed, Unknown};

impl Worker {
    /// Starts the probes that are due; gives when the next ones are.
    pub(super) fn probe(&mut self, desired: &Desired) -> Option<Timestamp> {
        let now = self.now();
        let mut wake: Option<Timestamp> = None;
        let ip = self.pod_ip(desired);
        for record in &self.seen.containers {
            let RunState::Running { started_at } = record.state else { continue };
            let Some((_, container)) = desired.container(&record.name) else { continue };
            // A new prober would know nothing of a hook that has failed.
            let is_condemned = self.memory.probes.get(&record.id).is_some_and(|results| results.failed.is_some());
            if is_condemned || self.memory.hooked.contains(&record.id) {
                continue;
            }
            if !self.probers.contains_key(&record.id) {
                let Some(mut prober) = Prober::new(container, started_at) else { continue };
                // As a Compose service has them. Others that do lose nothing: kubelets also probe early while a Pod is unready.
                let is_of_project =
                    desired.pod.metadata.labels.as_ref().is_some_and(|it| it.contains_key("app.kubernetes.io/part-of"));
                if is_of_project
                    && container
                        .readiness_probe
                        .as_ref()
                        .is_some_and(|it| it.exec.is_some() && it.success_threshold <= Some(1))
                {
                    prober.hurry();
                }
                if let Some(before) = desired.reported(&record.id) {
                    prober.resume(before);
                }
                self.memory.probes.insert(record.id.clone(), prober.results().clone());
                self.probers.insert(record.id.clone(), prober);
            }
            let Some(prober) = self.probers.get_mut(&record.id) else { continue };
            if self.memory.kills.contains_key(&record.id) {
                prober.end();
            }
            let (due, next) = prober.due(container, now);
            wake = [wake, next].into_iter().flatten().min();
            for (kind, definition) in due {
                let (engine, id, container) = (self.shared.engine.clone(), record.id.clone(), container.clone());
                let (answers, ip) = (self.answers.0.clone(), ip.clone());
                let has_variables = compose::annotation(&desired.pod, PROBE_VARIABLES).is_some();
                let finished = self.shared.time_probe(desired, &record.name, kind);
                let probe = async move {
                    let result = run_probe(&engine, &id, &container, &definition, &ip, has_variables).await;
                    finished(&result);
                    // A worker that is gone needs no answer.
                    let _ = answers.send(Answer::Probed { id, kind, result }).await;
                };
                tokio::spawn(probe.in_current_span());
            }
        }
        wake
    }

    pub(super) fn pod_ip(&self, desired: &Desired) -> String {
        if desired.host_network() {
            return self.shared.facts.host_ip.clone();
        }
        self.seen.live_sandbox().and_then(|sandbox| sandbox.ips.first().cloned()).unwrap_or_default()
    }
}

async fn run_probe(
    engine: &Engine,
    id: &str,
    container: &Container,
    definition: &Probe,
    ip: &str,
    has_variables: bool,
) -> probe::Outcome {
    let Some(action) = &definition.exec else { return probe::probe(container, definition, ip).await };
    let words = action.command.as_deref().unwrap_or_default();
    let command = if has_variables {
        let inspected = engine.docker.inspect_container(id, None).await.map_err(|error| Unknown(message(&error)))?;
        let lines = inspected.config.and_then(|config| config.env).unwrap_or_default();
        let value = |name: &str| lines.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        words.iter().map(|word| expand(word, value)).collect()
    } else {
        probes::command(container, words)
    };
    match engine.exec(id, &command, probes::timeout(definition)).await {
        Ok((0, _)) => Ok(None),
        Ok((_, output)) => Err(Failed(output.trim_end().to_owned())),
        Err(error @ ExecError::Timeout(_)) => Err(Failed(error.to_string())),
        Err(error @ ExecError::Engine(_)) => Err(Unknown(error.to_string())),
    }
}
