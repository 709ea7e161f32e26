//! When the jobs of one method run: at once after a change, with backoff after a failure, and
//! never twice at a time. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_model::backoff::Backoff;
use tokio::time::Instant;

use super::job::{Job, Kind, Subject};

const MAX_RUNNING: usize = 8;
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// An unchanged failure is reported again after so many attempts, well before its event expires.
const REPORT_EVERY: u32 = 20;

/// One run of a job.
#[derive(Debug)]
pub struct Attempt {
    /// The job's key.
    pub key: String,
    /// The job as it was at the start.
    pub job: Job,
    /// Whether the previous attempt at this job succeeded.
    pub is_repeat: bool,
    /// Whether it failed.
    pub is_retry: bool,
    /// When it started.
    pub started: Instant,
}

struct Slot {
    job: Job,
    due: Option<Instant>,
    is_done: bool,
    failures: u32,
    last_error: String,
}

impl Slot {
    fn new(job: Job, now: Instant) -> Self {
        Self { job, due: Some(now), is_done: false, failures: 0, last_error: String::new() }
    }
}

/// The jobs of one method.
#[derive(Default)]
pub struct Queue {
    slots: BTreeMap<String, Slot>,
    running: BTreeSet<String>,
}

impl Queue {
    /// Replaces all jobs. Those that are unchanged keep their schedule.
    pub fn set(&mut self, jobs: BTreeMap<String, Job>, now: Instant) {
        let mut before = std::mem::take(&mut self.slots);
        for (key, job) in jobs {
            let kept = before.remove(&key).filter(|slot| slot.job == job);
            self.slots.insert(key, kept.unwrap_or_else(|| Slot::new(job, now)));
        }
    }

    /// The attempts to start now: the API's first, and repeats last. Each must be followed by
    /// [`Self::succeed`] or [`Self::fail`].
    pub fn start(&mut self, now: Instant) -> Vec<Attempt> {
        let mut due: Vec<(&String, &Slot)> = self.slots.iter().collect();
        due.retain(|(key, slot)| slot.due.is_some_and(|due| due <= now) && !self.running.contains(*key));
        due.sort_by_key(|(_, slot)| (slot.job.publication.subject.kind != Kind::Api, slot.is_done, slot.due));
        due.truncate(MAX_RUNNING.saturating_sub(self.running.len()));
        let mut attempts = Vec::new();
        for (key, slot) in due {
            self.running.insert(key.clone());
            let (is_repeat, is_retry) = (slot.is_done, slot.failures > 0);
            attempts.push(Attempt { key: key.clone(), job: slot.job.clone(), is_repeat, is_retry, started: now });
        }
        attempts
    }

    /// Ends an attempt that succeeded. The job runs again at `repeat_at`.
    pub fn succeed(&mut self, attempt: &Attempt, repeat_at: Option<Instant>) {
        if let Some(slot) = self.end(attempt) {
            (slot.due, slot.is_done, slot.failures) = (repeat_at, true, 0);
        }
    }

    /// Ends an attempt that failed. Returns whether that is worth an event.
    pub fn fail(&mut self, attempt: &Attempt, error: &str, now: Instant) -> bool {
        let Some(slot) = self.end(attempt) else { return true };
        let is_news = slot.failures.is_multiple_of(REPORT_EVERY) || slot.last_error != error;
        (slot.due, slot.is_done) = (Some(now + RETRY.delay(slot.failures)), false);
        slot.failures += 1;
        error.clone_into(&mut slot.last_error);
        is_news
    }

    /// The attempt's slot, unless the job has changed meanwhile.
    fn end(&mut self, attempt: &Attempt) -> Option<&mut Slot> {
        self.running.remove(&attempt.key);
        self.slots.get_mut(&attempt.key).filter(|slot| slot.job == attempt.job)
    }

    /// The subject and the cause of each job whose last attempt failed.
    pub fn failures(&self) -> Vec<(&Subject, &str)> {
        let failed = self.slots.values().filter(|slot| slot.failures > 0);
        failed.map(|slot| (&slot.job.publication.subject, slot.last_error.as_str())).collect()
    }

    /// How many jobs have yet to succeed.
    pub fn pending(&self) -> usize {
        self.slots.values().filter(|slot| !slot.is_done).count()
    }
}

#[cfg(test)]
mod tests {
    use super::super::job::{Action, Publication};
    use super::*;

    fn jobs(count: usize, action: Action) -> BTreeMap<String, Job> {
        let publication =
            Publication { subject: Subject::api(), names: Vec::new(), addresses: Vec::new(), machine: None };
        (0..count).map(|number| (number.to_string(), Job { action, publication: publication.clone() })).collect()
    }

    #[test]
    fn failures_back_off_until_the_job_changes() {
        let (mut queue, mut now) = (Queue::default(), Instant::now());
        for seconds in [1, 2, 4, 8, 16, 30, 30] {
            queue.set(jobs(1, Action::Set), now);
            let attempt = queue.start(now).pop().unwrap();
            assert_eq!(queue.fail(&attempt, "refused", now), seconds == 1);
            assert!(queue.start(now + Duration::from_secs(seconds - 1)).is_empty());
            now += Duration::from_secs(seconds);
        }
        let attempt = queue.start(now).pop().unwrap();
        assert!(queue.fail(&attempt, "another cause", now));
        assert_eq!(queue.failures(), [(&Subject::api(), "another cause")]);
        queue.set(jobs(1, Action::Remove), now);
        assert_eq!(queue.start(now).len(), 1);
    }

    #[test]
    fn a_change_waits_for_the_running_attempt_and_is_not_lost() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        queue.set(jobs(1, Action::Set), now);
        let first = queue.start(now).pop().unwrap();
        queue.set(jobs(1, Action::Remove), now);
        assert!(queue.start(now).is_empty());
        queue.succeed(&first, None);
        assert_eq!(queue.pending(), 1);
        let second = queue.start(now).pop().unwrap();
        queue.succeed(&second, Some(now));
        assert_eq!((second.job.action, queue.pending()), (Action::Remove, 0));
        assert!(queue.start(now)[0].is_repeat);
    }

    #[test]
    fn only_so_many_run_at_once() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        queue.set(jobs(MAX_RUNNING + 1, Action::Set), now);
        assert_eq!(queue.start(now).len(), MAX_RUNNING);
        assert!(queue.start(now).is_empty());
    }
}
