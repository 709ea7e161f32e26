//! Bounds how many Pods the engine starts, deletes or removes at once. Unbounded, a burst makes all of its calls time out.
//!
//! A stop waits only in a graceful deletion: fencing, evictions and a node's shutdown have deadlines that others rely on.
//! A worker never waits here, and only leaves out what has to.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::pods::decide::Action;
use crate::pods::model::{Desired, Memory};

const SLOTS_PER_CPU: usize = 2;
const SLOTS: (usize, usize) = (4, 16);

/// Each has its own slots, so a crashed container does not wait behind a hundred new Pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Queue {
    /// The signals of Pods that are deleted gracefully.
    Deletion,
    Sandbox,
    Container,
    Removal,
}

impl Queue {
    fn of(action: &Action, is_graceful: bool) -> Option<Self> {
        match action {
            Action::Kill { .. } | Action::ForceKill { .. } | Action::StopSandbox { .. } => {
                is_graceful.then_some(Self::Deletion)
            }
            Action::CreateSandbox { .. } => Some(Self::Sandbox),
            Action::Start { .. } => Some(Self::Container),
            Action::CleanUp => Some(Self::Removal),
            Action::WriteVolumes
            | Action::Remove { .. }
            | Action::TellBackOff { .. }
            | Action::TellPullBackOff { .. } => None,
        }
    }

    /// A slot is then given to the next Pod, so that Pods which hang on a dead share hold up no others.
    fn max_hold(self) -> Duration {
        match self {
            Self::Deletion => Duration::from_secs(2),
            Self::Sandbox | Self::Container | Self::Removal => Duration::from_secs(20),
        }
    }
}

/// Whether a Pod is being deleted, and neither its replacement nor the node is at risk while it runs.
pub(super) fn is_graceful_deletion(desired: &Desired, memory: &Memory) -> bool {
    desired.deleting() && !desired.removed && !desired.fenced && memory.grace_override.is_none()
}

/// The time in a queue is not taken from a container's grace period.
pub(super) fn extend_grace(memory: &mut Memory, waited: Duration) {
    for kill in memory.kills.values_mut().filter(|kill| kill.signalled.is_none()) {
        kill.since += waited;
    }
}

/// A node's slots.
pub(super) struct Throttle {
    slots: [Arc<Semaphore>; 4],
    max_hold: fn(Queue) -> Duration,
}

/// A Pod's place in a queue, or its slot. Dropping it frees either.
pub(super) struct Ticket {
    queue: Queue,
    is_granted: Arc<AtomicBool>,
    /// Until the slot is first used.
    joined: Option<Instant>,
    _holder: AbortOnDropHandle<()>,
}

impl Default for Throttle {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self::new((cpus * SLOTS_PER_CPU).clamp(SLOTS.0, SLOTS.1), Queue::max_hold)
    }
}

impl Throttle {
    fn new(slots: usize, max_hold: fn(Queue) -> Duration) -> Self {
        Self { slots: std::array::from_fn(|_| Arc::new(Semaphore::new(slots))), max_hold }
    }

    /// Takes the actions that must wait out of a Pod's list. `wake` is notified when they no longer must.
    /// Returns how long the Pod has waited, once, when its turn has come.
    pub fn admit(
        &self,
        actions: &mut Vec<Action>,
        is_graceful: bool,
        ticket: &mut Option<Ticket>,
        wake: &Arc<Notify>,
    ) -> Option<Duration> {
        let wanted = actions.iter().find_map(|action| Queue::of(action, is_graceful));
        // A new Pod keeps its slot for its containers, so the first Pods of a burst run before the last have begun.
        ticket.take_if(|it| match (it.queue, wanted) {
            (Queue::Sandbox, Some(Queue::Container)) => false,
            (held, wanted) => wanted != Some(held),
        });
        let queue = wanted?;
        let ticket = ticket.get_or_insert_with(|| self.join(queue, Arc::clone(wake)));
        if ticket.is_granted.load(Ordering::Acquire) {
            return ticket.joined.take().map(|joined| joined.elapsed());
        }
        actions.retain(|action| Queue::of(action, is_graceful).is_none());
        None
    }

    fn join(&self, queue: Queue, wake: Arc<Notify>) -> Ticket {
        let (slots, max_hold) = (Arc::clone(&self.slots[queue as usize]), (self.max_hold)(queue));
        let free = Arc::clone(&slots).try_acquire_owned().ok();
        let is_granted = Arc::new(AtomicBool::new(free.is_some()));
        let granted = Arc::clone(&is_granted);
        let holder = tokio::spawn(async move {
            let _slot = if free.is_some() { free } else { slots.acquire_owned().await.ok() };
            if !granted.swap(true, Ordering::AcqRel) {
                wake.notify_one();
            }
            sleep(max_hold).await;
        });
        Ticket { queue, is_granted, joined: Some(Instant::now()), _holder: AbortOnDropHandle::new(holder) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::model::Kill;
    use crate::pods::testing::{at, desired, ready};

    #[derive(Default)]
    struct Pod {
        is_graceful: bool,
        ticket: Option<Ticket>,
        wake: Arc<Notify>,
        waits: Vec<Duration>,
    }

    impl Pod {
        fn deleted() -> Self {
            Self { is_graceful: true, ..Self::default() }
        }

        fn admitted(&mut self, throttle: &Throttle, actions: &[Action]) -> Vec<Action> {
            let mut actions = actions.to_vec();
            self.waits.extend(throttle.admit(&mut actions, self.is_graceful, &mut self.ticket, &self.wake));
            actions
        }

        async fn waits_for_its_turn(&mut self, throttle: &Throttle, action: Action) {
            let actions = [action];
            assert_eq!(self.admitted(throttle, &actions), []);
            tokio::time::timeout(Duration::from_mins(1), self.wake.notified()).await.unwrap();
            assert_eq!(self.admitted(throttle, &actions), actions);
        }
    }

    fn one_slot() -> Throttle {
        Throttle::new(1, |_| Duration::from_hours(1))
    }

    const SANDBOX: Action = Action::CreateSandbox { attempt: 0, changed: false };
    const START: Action = Action::Start { name: String::new(), restarts: 0, backoff_seconds: 0 };
    const KILL: Action = Action::ForceKill { id: String::new() };

    #[tokio::test]
    async fn only_new_pods_wait_for_a_new_pod() {
        let throttle = one_slot();
        let [mut first, mut second, mut crashed, mut gone] = [(); 4].map(|()| Pod::default());
        assert_eq!(first.admitted(&throttle, &[SANDBOX]), [SANDBOX]);
        assert_eq!(second.admitted(&throttle, &[KILL, SANDBOX]), [KILL]);
        assert_eq!(crashed.admitted(&throttle, &[START]), [START]);
        assert_eq!(Pod::deleted().admitted(&throttle, &[KILL]), [KILL]);
        assert_eq!(gone.admitted(&throttle, &[Action::CleanUp]), [Action::CleanUp]);
        assert_eq!(first.admitted(&throttle, &[START]), [START]);

        first.admitted(&throttle, &[]);
        second.waits_for_its_turn(&throttle, SANDBOX).await;
    }

    #[tokio::test]
    async fn an_eviction_does_not_wait_behind_deletions() {
        let (throttle, mut first, mut second) = (one_slot(), Pod::deleted(), Pod::deleted());
        assert_eq!(first.admitted(&throttle, &[KILL]), [KILL]);
        assert_eq!(second.admitted(&throttle, &[KILL]), []);
        second.is_graceful = false;
        assert_eq!(second.admitted(&throttle, &[KILL]), [KILL]);
    }

    #[tokio::test]
    async fn a_call_that_hangs_gives_up_its_slot_and_the_wait_is_told_once() {
        const HOLD: Duration = Duration::from_millis(1);
        for action in [SANDBOX, KILL] {
            let (throttle, mut hung, mut next) = (Throttle::new(1, |_| HOLD), Pod::deleted(), Pod::deleted());
            assert_eq!(hung.admitted(&throttle, std::slice::from_ref(&action)).len(), 1);
            next.waits_for_its_turn(&throttle, action.clone()).await;
            next.admitted(&throttle, &[action]);
            assert!(matches!(next.waits[..], [waited] if waited >= HOLD), "{:?}", next.waits);
        }
    }

    #[test]
    fn a_wait_extends_the_grace_of_containers_that_have_no_signal_yet() {
        let mut memory = ready();
        for (id, signalled) in [("draining", None), ("signalled", Some(at(1)))] {
            memory.kills.insert(id.to_owned(), Kill { since: at(0), grace_seconds: 10, signalled, forced: false });
        }
        extend_grace(&mut memory, Duration::from_secs(6));
        assert_eq!(["draining", "signalled"].map(|id| memory.kills[id].since), [at(6), at(0)]);
    }

    #[test]
    fn a_deletion_is_urgent_once_it_is_forced_fenced_or_evicted() {
        let is_graceful = |change: fn(&mut Desired, &mut Memory)| {
            let (mut pod, mut memory) = (desired(json!({"containers": [{"name": "a"}]})), ready());
            Arc::make_mut(&mut pod.pod).metadata.deletion_timestamp =
                serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
            change(&mut pod, &mut memory);
            is_graceful_deletion(&pod, &memory)
        };
        assert!(is_graceful(|_, _| {}));
        assert!(!is_graceful(|pod, _| pod.removed = true));
        assert!(!is_graceful(|pod, _| pod.fenced = true));
        assert!(!is_graceful(|_, memory| memory.grace_override = Some(0)));
    }
}
