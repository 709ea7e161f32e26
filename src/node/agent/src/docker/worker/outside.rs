//! What others have done to a Pod's containers: Docker's restart, the machine's, or an administrator's commands.

use barque_api::stuck::INTERRUPTED;

use super::*;
use crate::pods::interruption::exits_matter;

/// How long a container may stay paused, as for `docker commit` or a copy of its files.
const PAUSE_LIMIT_SECONDS: u64 = 60;

/// An exit that is seen for the first time.
pub(super) struct NewExit {
    pub id: String,
    /// Its sandbox or the engine went down under it.
    pub is_outage: bool,
    /// Someone had the engine stop it, perhaps this worker.
    pub was_requested: bool,
    /// A copy of it runs on its data, and keeps it from starting again.
    pub gave_way: bool,
}

impl Worker {
    /// Notes which exits are interruptions.
    pub(super) fn classify(&mut self, exits: Vec<NewExit>) {
        let desired = self.latest();
        if !exits_matter(&desired) || already_terminal(&desired) {
            return;
        }
        for NewExit { id, is_outage, was_requested, gave_way } in exits {
            let Some(record) = self.seen.containers.iter().find(|record| record.id == id) else { continue };
            let has_failed = self.memory.probes.get(&id).is_some_and(|results| results.failed.is_some());
            let is_own = has_failed || record.exit().is_some_and(|exit| exit.oom_killed);
            let is_foreign = was_requested && !self.memory.kills.contains_key(&id);
            let is_interruption = !is_own && (is_outage || is_foreign);
            if self.memory.verdict.as_ref().is_some_and(|verdict| verdict.reason != INTERRUPTED || !is_outage) {
                continue;
            }
            if let Some((kind, _)) = desired.container(&record.name).filter(|_| is_interruption) {
                let text = format!("Container {} was stopped by Docker, its machine or an administrator", record.name);
                self.tell(&desired, "Warning", INTERRUPTED, &text, &kind.field_path(&record.name));
            }
            let verdict = self.interruptions.classify(&desired, &mut self.seen, &mut self.memory, &id, is_interruption);
            self.memory.verdict = self.memory.verdict.take().or(verdict);
            // A recreate stops it twice within a second, which would pass for a crash loop.
            if let Some(record) = self.seen.containers.iter_mut().find(|record| gave_way && record.id == id) {
                record.backoff_seconds = 0;
            }
        }
    }

    /// Takes in which containers are paused now.
    pub(super) fn note_paused(&mut self, ids: Vec<String>) {
        let (before, limit) = (std::mem::take(&mut self.paused), later(self.now(), PAUSE_LIMIT_SECONDS));
        for id in ids {
            let due = before.get(&id).map_or(limit, |due| limit.min(*due));
            self.paused.insert(id, due);
        }
    }

    /// Unpauses the containers whose time is up, and gives when the next is due. The engine's event has the Pod read again.
    pub(super) async fn unpause(&mut self, desired: &Desired) -> Option<Timestamp> {
        let now = self.now();
        let due: Vec<String> = self.paused.iter().filter(|(_, at)| **at <= now).map(|(id, _)| id.clone()).collect();
        for id in due {
            self.paused.insert(id.clone(), later(now, PAUSE_LIMIT_SECONDS));
            match self.shared.engine.docker.unpause_container(&id).await {
                Ok(()) => {
                    self.tell(desired, "Warning", "Unpaused", "Unpaused a container that was paused in Docker", "");
                }
                Err(error) => tracing::warn!(container = id, error = message(&error), "cannot unpause a container"),
            }
        }
        self.paused.values().min().copied()
    }
}
