//! Lets a Pod that has opted in to fencing start only under the node's lease.

use super::*;
use crate::fencing::lease::{Gate, Intent};
use crate::fencing::{self, Standing};

/// What a worker has taken in of its Pod's [`Standing`].
#[derive(Default)]
pub(super) struct State {
    stops: u32,
    notice: Option<(&'static str, String)>,
}

impl Worker {
    fn standing(&self, desired: &Desired) -> Standing {
        let lease = self.shared.fencing.get();
        if let Some(standing) = lease.and_then(|lease| lease.standing(desired.uid())) {
            return standing;
        }
        // The lease has dropped a covered Pod only if this assignment is outdated.
        let is_covered = lease.is_some_and(|lease| lease.intent(desired) == Intent::Cover);
        let tie = fencing::tie(desired).or_else(|| lease?.observed_tie(desired));
        let notice = tie.map(|tie| (fencing::UNAVAILABLE, format!("The Pod cannot fail over: {tie}")));
        Standing { gate: if is_covered { Gate::Waiting } else { Gate::Open }, stops: self.gating.stops, notice }
    }

    /// Bookkeeping before a decision.
    pub(super) fn follow_lease(&mut self, desired: &Desired) {
        let Standing { gate, stops, notice } = self.standing(desired);
        if notice != self.gating.notice
            && !already_terminal(desired)
            && let Some((reason, message)) = &notice
        {
            self.tell(desired, "Warning", reason, message, "");
        }
        if gate == Gate::Lost || stops != self.gating.stops {
            forgive(&mut self.seen, &mut self.memory);
        }
        self.gating = State { stops, notice };
    }

    /// Whether fencing stops the Pod, or has done so since the last decision.
    pub(super) fn is_fenced(&self, desired: &Desired) -> bool {
        let standing = self.standing(desired);
        standing.gate == Gate::Lost || standing.stops != self.gating.stops
    }

    /// Whether the Pod may start something, and has not been stopped since the last decision.
    /// Checked between Docker's create and start: a stop that comes later finds the container.
    pub(in crate::docker) fn holds_lease(&self, desired: &Desired) -> bool {
        let standing = self.standing(desired);
        // A new epoch grants its lease only after its holds have been handed to the workers.
        let has_new_hold = self.desired.borrow().unconfirmed && !desired.unconfirmed;
        standing.gate == Gate::Open && standing.stops == self.gating.stops && !has_new_hold
    }

    /// Requests the Pod's mounts if the lease allows, and otherwise drops what would start it.
    pub(super) fn mount_under_lease(&self, desired: &Desired, decision: &mut Decision) {
        let _permit = self.shared.fencing.get().filter(|it| it.standing(desired.uid()).is_some()).map(|it| it.permit());
        if self.holds_lease(desired) {
            self.mount_csi(desired, decision);
        } else {
            hold(desired, &self.seen, self.standing(desired).gate, decision);
            // The gate can close and open again so quickly that nothing wakes the worker.
            decision.wake_at = decision.wake_at.into_iter().chain([later(self.now(), 1)]).min();
        }
    }
}

/// A stop for fencing is no crash, so nothing backs off after it. The volumes are set up again.
fn forgive(seen: &mut Observed, memory: &mut Memory) {
    for record in &mut seen.containers {
        record.backoff_seconds = 0;
    }
    memory.starts.clear();
    (memory.sandbox, memory.volumes) = (None, Volumes::Missing);
}

fn hold(desired: &Desired, seen: &Observed, gate: Gate, decision: &mut Decision) {
    // A running Pod that has just opted in, or was adopted, has its volumes already.
    let may_refresh = gate == Gate::Waiting && seen.live_sandbox().is_some();
    let before = decision.actions.len();
    decision.actions.retain(|action| match action {
        Action::CreateSandbox { .. } | Action::Start { .. } => false,
        Action::WriteVolumes => may_refresh,
        _ => true,
    });
    if decision.actions.len() < before {
        let reason = if gate == Gate::Lost { fencing::LOST } else { fencing::WAITING };
        let waiting =
            Waiting { reason: reason.to_owned(), message: "the node has no fencing lease for this Pod".to_owned() };
        decision.waiting.extend(desired.containers().map(|(_, container)| (container.name.clone(), waiting.clone())));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::history::merge;
    use crate::pods::testing::{at, desired, ready, record, running, sandbox, seen};

    #[test]
    fn a_stopped_pod_waits_unready_and_then_starts_without_a_backoff() {
        let pod = desired(json!({"containers": [{"name": "a", "image": "i"}]}));
        let mut known = seen(vec![ContainerRecord { backoff_seconds: 300, ..record("a", 7, running()) }]);
        let mut memory = ready();
        forgive(&mut known, &mut memory);
        let mut view = merge(&known, Observed::default(), at(9));
        let mut decision = decide(&pod, &view, &memory, at(9));
        hold(&pod, &view, Gate::Lost, &mut decision);
        assert!(decision.actions.is_empty());
        let shown = status::build(&pod, &view, &memory, &decision, "10.0.0.1", at(9));
        assert_eq!(shown.phase.as_deref(), Some("Running"));
        let container = shown.container_statuses.unwrap().remove(0);
        let reason = container.state.unwrap().waiting.unwrap().reason;
        assert_eq!((container.ready, reason.as_deref()), (false, Some(fencing::LOST)));

        view.sandbox = Some(sandbox(true));
        assert!(matches!(decide(&pod, &view, &ready(), at(9)).actions[..], [Action::Start { restarts: 8, .. }]));
    }

    #[test]
    fn a_running_pod_keeps_its_volumes_current_while_it_waits() {
        let pod = desired(json!({"containers": [{"name": "a", "image": "i"}]}));
        let start = Action::Start { name: "a".to_owned(), restarts: 0, backoff_seconds: 0 };
        let mut decision = Decision { actions: vec![Action::WriteVolumes, start], ..Decision::default() };
        hold(&pod, &seen(Vec::new()), Gate::Waiting, &mut decision);
        assert_eq!(decision.actions, [Action::WriteVolumes]);
    }
}
