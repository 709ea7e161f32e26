//! Bounds how many Pods the engine starts or removes at once. Unbounded, a burst makes all of its calls time out.
//!
//! Signals, probes and fencing never wait here, and neither does a worker: it only leaves out what has to wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::pods::decide::Action;

const SLOTS_PER_CPU: usize = 2;
const SLOTS: (usize, usize) = (4, 16);
/// A slot is then given to the next Pod, so that starts which hang on a dead share stop no others.
const MAX_HOLD: Duration = Duration::from_secs(20);

/// Each has its own slots, so a crashed container does not wait behind a hundred new Pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Queue {
    Sandbox,
    Container,
    Removal,
}

impl Queue {
    fn of(action: &Action) -> Option<Self> {
        match action {
            Action::CreateSandbox { .. } => Some(Self::Sandbox),
            Action::Start { .. } => Some(Self::Container),
            Action::CleanUp => Some(Self::Removal),
            _ => None,
        }
    }
}

/// A node's slots.
pub(super) struct Throttle {
    slots: [Arc<Semaphore>; 3],
    max_hold: Duration,
}

/// A Pod's place in a queue, or its slot. Dropping it frees either.
pub(super) struct Ticket {
    queue: Queue,
    is_granted: Arc<AtomicBool>,
    _holder: AbortOnDropHandle<()>,
}

impl Default for Throttle {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self::new((cpus * SLOTS_PER_CPU).clamp(SLOTS.0, SLOTS.1), MAX_HOLD)
    }
}

impl Throttle {
    fn new(slots: usize, max_hold: Duration) -> Self {
        Self { slots: [(); 3].map(|()| Arc::new(Semaphore::new(slots))), max_hold }
    }

    /// Takes the actions that must wait out of a Pod's list. `wake` is notified when they no longer must.
    pub fn admit(&self, actions: &mut Vec<Action>, ticket: &mut Option<Ticket>, wake: &Arc<Notify>) {
        let wanted = actions.iter().find_map(Queue::of);
        // A new Pod keeps its slot for its containers, so the first Pods of a burst run before the last have begun.
        ticket.take_if(|it| match (it.queue, wanted) {
            (Queue::Sandbox, Some(Queue::Container)) => false,
            (held, wanted) => wanted != Some(held),
        });
        let Some(queue) = wanted else { return };
        if !ticket.get_or_insert_with(|| self.join(queue, Arc::clone(wake))).is_granted.load(Ordering::Acquire) {
            actions.retain(|action| Queue::of(action).is_none());
        }
    }

    fn join(&self, queue: Queue, wake: Arc<Notify>) -> Ticket {
        let (slots, max_hold) = (Arc::clone(&self.slots[queue as usize]), self.max_hold);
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
        Ticket { queue, is_granted, _holder: AbortOnDropHandle::new(holder) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[derive(Default)]
    struct Pod {
        ticket: Option<Ticket>,
        wake: Arc<Notify>,
    }

    impl Pod {
        fn admitted(&mut self, throttle: &Throttle, actions: &[Action]) -> usize {
            let mut actions = actions.to_vec();
            throttle.admit(&mut actions, &mut self.ticket, &self.wake);
            actions.len()
        }

        async fn gets_its_turn(&mut self, throttle: &Throttle) {
            timeout(Duration::from_mins(1), self.wake.notified()).await.unwrap();
            assert_eq!(self.admitted(throttle, &[SANDBOX]), 1);
        }
    }

    const SANDBOX: Action = Action::CreateSandbox { attempt: 0, changed: false };
    const START: Action = Action::Start { name: String::new(), restarts: 0, backoff_seconds: 0 };
    const KILL: Action = Action::ForceKill { id: String::new() };

    #[tokio::test]
    async fn only_new_pods_wait_for_a_new_pod() {
        let throttle = Throttle::new(1, Duration::from_hours(1));
        let [mut first, mut second, mut crashed, mut deleted] = [(); 4].map(|()| Pod::default());
        assert_eq!(first.admitted(&throttle, &[SANDBOX]), 1);
        assert_eq!(second.admitted(&throttle, &[KILL, SANDBOX]), 1, "the kill goes ahead");
        assert_eq!(crashed.admitted(&throttle, &[START]), 1);
        assert_eq!(deleted.admitted(&throttle, &[Action::CleanUp]), 1);
        assert_eq!(first.admitted(&throttle, &[START]), 1);
        assert_eq!(second.admitted(&throttle, &[SANDBOX]), 0);

        first.admitted(&throttle, &[]);
        second.gets_its_turn(&throttle).await;
    }

    #[tokio::test]
    async fn a_start_that_hangs_gives_up_its_slot() {
        let (throttle, mut hung, mut next) =
            (Throttle::new(1, Duration::from_millis(1)), Pod::default(), Pod::default());
        assert_eq!([&mut hung, &mut next].map(|pod| pod.admitted(&throttle, &[SANDBOX])), [1, 0]);
        next.gets_its_turn(&throttle).await;
    }
}
