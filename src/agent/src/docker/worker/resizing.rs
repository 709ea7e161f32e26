//! In-place resize of running containers.

use super::*;

impl Worker {
    /// Gives running containers the limits that their Pod says by now; true if
    /// one was changed.
    pub(super) async fn resize(&mut self, desired: &Desired) -> bool {
        let mut changed = false;
        for record in self.seen.containers.iter().filter(|record| record.running()) {
            let Some((kind, container)) = desired.container(&record.name) else { continue };
            let wanted = create::limits(container);
            if record.limits == wanted {
                self.memory.not_resized.remove(&record.id);
            }
            let settled = record.limits == wanted || self.resizes.get(&record.id) == Some(&wanted);
            if settled || desired.deleting() || desired.removed {
                continue;
            }
            let restarts = |resource: &str| {
                let mut policies = container.resize_policy.iter().flatten();
                policies.any(|policy| policy.resource_name == resource && policy.restart_policy == "RestartContainer")
            };
            let cpu = (record.limits.cpu_shares, record.limits.cpu_quota) != (wanted.cpu_shares, wanted.cpu_quota);
            if cpu && restarts("cpu") || record.limits.memory != wanted.memory && restarts("memory") {
                self.memory.resized.insert(record.id.clone());
                continue;
            }
            // Once for each wish: what the engine refuses it refuses again.
            self.resizes.insert(record.id.clone(), wanted);
            match give(&self.shared.engine, record, wanted).await {
                Ok(()) => {
                    self.memory.not_resized.remove(&record.id);
                    changed = true;
                }
                Err(error) => {
                    let text = format!("Error resizing container {}: {error}", record.name);
                    self.tell(desired, "Warning", "ResizeError", &text, &kind.field_path(&record.name));
                    self.memory.not_resized.insert(record.id.clone(), text);
                }
            }
        }
        changed
    }
}

/// Gives a running container other limits, but never less memory than it needs.
async fn give(engine: &Engine, record: &ContainerRecord, wanted: Limits) -> Result<(), String> {
    let is_less = wanted.memory > 0 && (record.limits.memory == 0 || wanted.memory < record.limits.memory);
    let used = if is_less { usage::memory(engine, &record.id).await } else { None };
    let (name, limit) = (&record.name, wanted.memory);
    match used.filter(|used| *used > limit.unsigned_abs()) {
        Some(used) => {
            Err(format!("attempting to set container {name:?} memory limit ({limit}) below current usage ({used})"))
        }
        None => engine.resize(&record.id, wanted).await.map_err(|error| message(&error)),
    }
}
