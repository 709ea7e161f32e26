//! Takes in the results of a worker's background tasks.

use super::*;

impl Worker {
    pub(super) async fn take(&mut self, desired: &Desired, answer: Answer) {
        let now = self.now();
        match answer {
            Answer::Renewed(tokens) => self.renewed(desired, tokens).await,
            Answer::Pulled { name, took, result } => {
                self.pulls.remove(&name);
                let Some((kind, container)) = desired.container(&name) else { return };
                let (path, image) = (kind.field_path(&name), container.image.clone().unwrap_or_default());
                match result {
                    Ok(()) => {
                        let took = format!("{}.{:03}s", took.as_secs(), took.subsec_millis());
                        let text =
                            format!("Successfully pulled image \"{image}\" in {took} ({took} including waiting)");
                        self.tell(desired, "Normal", "Pulled", &text, &path);
                        self.memory.pulls.insert(name, Pull::Done);
                    }
                    Err(problem) => {
                        let text = format!("Failed to pull image \"{image}\": {problem}");
                        self.tell(desired, "Warning", "Failed", &text, &path);
                        self.tell(desired, "Warning", "Failed", "Error: ErrImagePull", &path);
                        self.pull_failed(name, "ErrImagePull", problem, now);
                    }
                }
            }
            Answer::Probed { id, kind, result } => {
                let Some(record) = self.seen.containers.iter().find(|record| record.id == id) else { return };
                let Some((place, container)) = desired.container(&record.name) else { return };
                let Some(prober) = self.probers.get_mut(&id) else { return };
                match result {
                    Err(probe::ProbeError::Unknown(_)) => prober.discard(kind),
                    _ => prober.answer(container, kind, result.is_ok()),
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

    pub(super) fn pull_failed(&mut self, name: String, reason: &str, problem: String, now: Timestamp) {
        let previous = match self.memory.pulls.get(&name) {
            Some(Pull::Failed(failure)) => Some(failure.clone()),
            _ => None,
        };
        let before = self.memory.starts.get(&name).cloned();
        let waiting = Waiting { reason: reason.to_owned(), message: problem };
        let failure = Failure::after(previous.as_ref().or(before.as_ref()), waiting, now, CRASH);
        self.memory.starts.insert(name.clone(), failure.clone());
        self.memory.pulls.insert(name, Pull::Failed(failure));
    }
}
