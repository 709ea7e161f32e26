//! Takes in the results of a worker's background tasks.

use super::*;

impl Worker {
    pub(super) async fn take(&mut self, desired: &Desired, answer: Answer, is_engine_down: bool) {
        match answer {
            Answer::Renewed(tokens) => self.renewed(desired, tokens).await,
            Answer::Pulled { name, image, took, result } => self.pull_ended(desired, name, &image, took, result),
            Answer::Probed { id, kind, result } => {
                let Some(record) = self.seen.containers.iter().find(|record| record.id == id) else { return };
                let Some((place, container)) = desired.container(&record.name) else { return };
                let Some(prober) = self.probers.get_mut(&id) else { return };
                match result {
                    Err(probe::ProbeError::Unknown(_)) => prober.discard(kind),
                    _ if self.paused.contains_key(&id) => prober.discard(kind),
                    _ => prober.answer(container, kind, result.is_ok(), self.shared.engine.world.now()),
                }
                // A full log pipe or a hung disk stalls a sound program, and the node could not start it again.
                if (is_engine_down || self.shared.is_unfit.load(Ordering::Relaxed)) && prober.pardon() {
                    self.pardoned.insert(id.clone());
                    self.memory.dead.insert(id.clone());
                } else if result.is_ok() && kind != ProbeKind::Readiness && self.pardoned.remove(&id) {
                    self.wake.notify_one();
                }
                self.memory.probes.insert(id, prober.results().clone());
                let (reason, text) = match result {
                    Ok(None) => return,
                    Ok(Some(warning)) => ("ProbeWarning", format!("{} probe warning: {warning}", kind.title())),
                    Err(problem) => ("Unhealthy", format!("{} probe {problem}", kind.title())),
                };
                self.tell(desired, "Warning", reason, &text, &place.field_path(&container.name));
            }
            Answer::Exceeded(problem) => self.evict(desired, problem),
            Answer::Hooked { id, result, pre_stop } => self.hook_ended(desired, id, result, pre_stop),
        }
    }
}
