//! The driver of the leader's loops that do I/O, or that keep timers. What only turns a snapshot into
//! writes is a [`Controller`](crate::Controller) instead.
//!
//! A [`Loop`] makes one pass at a time. [`drive`] starts a pass when a watched resource changes or a timer
//! that the last pass set is due, backs off after an error, and shows that error in the log, the metrics
//! and `barque cluster status`. A pass writes through its [`DutyContext`], and so with the leader's term.

use std::collections::BTreeSet;
use std::error::Error;
use std::future::pending;
use std::time::Duration;

use barque_model::backoff::Backoff;
use barque_process::tick;
use barque_store::tables::{Table, registry};
use barque_store::{Snapshot, Term};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, warn};

use crate::duty::DutyContext;
use crate::metrics::LoopMeter;

/// By loop: lines for the cluster's status, and the term in which they hold. Any master can so show them.
const FAILURES: Table<Failures> = Table::new(registry::LOOP_FAILURES);
/// A shorter failure is not stored. This is also the least time between two writes of the record.
const REPORT_DELAY: Duration = Duration::from_secs(2);
const MAX_LINES: usize = 10;
const MAX_AFFECTED: usize = 256;
const MAX_LINE_CHARS: usize = 1_000;

/// A subject, and its line.
type Problem = (String, String);
/// Pairs of a subject, and the name of something that its line sums up.
type Affected = BTreeSet<(String, String)>;
type Report = (Vec<Problem>, Affected);

#[derive(Serialize, Deserialize)]
struct Failures {
    /// The term and the lines.
    value: (Term, Vec<String>),
    /// One for each line. A record without them is of a term that is over.
    #[serde(default)]
    subjects: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    affected: Affected,
}

impl Failures {
    fn new(term: Term, problems: Vec<Problem>) -> Self {
        let (subjects, lines) = problems.into_iter().unzip();
        Self { value: (term, lines), subjects, affected: Affected::new() }
    }

    fn in_term(self, term: Term) -> Vec<Problem> {
        let (written_in, lines) = self.value;
        if written_in == term { self.subjects.into_iter().zip(lines).collect() } else { Vec::new() }
    }
}

/// Why a pass failed.
pub type LoopError = Box<dyn Error + Send + Sync>;

/// Work that the leader repeats. A value lives for one term at most.
pub trait Loop: Send {
    /// Its name in logs, metrics and the cluster's status.
    const NAME: &'static str;
    /// The resources whose changes start a pass.
    const WATCHES: &'static [&'static str];
    /// The least time from the end of a pass to one that a change starts.
    const REST: Duration = Duration::ZERO;
    /// The delays after passes that fail in a row. Nothing shortens them.
    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

    /// Does what is due now. It is dropped, wherever it is, when leadership ends.
    fn pass(&mut self, pass: &mut Pass<'_>) -> impl Future<Output = Result<(), LoopError>> + Send;

    /// Completes when something outside the store calls for a pass, such as a job that has ended.
    /// It must lose nothing if it is dropped before.
    fn woken(&mut self) -> impl Future<Output = ()> + Send {
        pending()
    }
}

/// What a pass works with, and what it tells the driver.
pub struct Pass<'a> {
    /// The store, and the ways to write under the leader's term.
    pub context: &'a DutyContext,
    name: &'static str,
    next: Option<Instant>,
    problems: Vec<Problem>,
    affected: Affected,
}

impl Pass<'_> {
    /// Asks for another pass after this long, even if nothing changes. Whole seconds last until the next [`tick`].
    pub fn again_after(&mut self, delay: Duration) {
        let Some(at) = tick::not_before(delay) else { return };
        self.next = Some(self.next.map_or(at, |earlier| earlier.min(at)));
    }

    /// Shows an error until a pass no longer reports it. The loop does not back off: this is for the
    /// failure of one item, which must not delay the others.
    pub fn report(&mut self, error: &dyn Error) {
        let causes = std::iter::successors(Some(error), |&error| error.source());
        let causes: Vec<String> = causes.map(ToString::to_string).collect();
        let subject = format!("the leader's loop `{}`", self.name);
        self.report_about(&subject, &format!("{subject} fails: {}", causes.join(": ")));
    }

    /// As [`Pass::report`], with a whole line for the cluster's status. The subject identifies the finding in
    /// notifications and the timeline, so it must not change while the problem lasts.
    pub fn report_about(&mut self, subject: &str, line: &str) {
        // Another server may have written part of it, and it ends up on a terminal.
        let clean = |text: &str| text.chars().filter(|c| !c.is_control()).take(MAX_LINE_CHARS).collect::<String>();
        let problem = (clean(subject), clean(line));
        if self.problems.contains(&problem) {
            return;
        }
        match self.problems.get(MAX_LINES - 1).cloned() {
            Some((last, _)) => self.report_affected(&last, [problem.0]),
            None => self.problems.push(problem),
        }
    }

    /// Names what the line about a subject sums up, so that a further one is notified.
    pub fn report_affected(&mut self, subject: &str, names: impl IntoIterator<Item = String>) {
        let room = MAX_AFFECTED - self.affected.len();
        self.affected.extend(names.into_iter().take(room).map(|name| (subject.to_owned(), name)));
    }
}

/// Runs a loop until the future is dropped, the term ends or the store closes.
pub async fn drive<L: Loop>(work: L, context: &DutyContext) {
    let (problems, reported) = watch::channel(Report::default());
    tokio::select! {
        biased;
        () = context.token.revoked() => {}
        () = run_passes(work, context, problems) => {}
        () = store_problems(L::NAME, context, reported) => {}
    }
}

async fn run_passes<L: Loop>(mut work: L, context: &DutyContext, shown: watch::Sender<Report>) {
    let meter = LoopMeter::new(L::NAME);
    let mut changes = context.store.view().subscribe_to(L::WATCHES);
    let mut backoff = Duration::ZERO;
    loop {
        changes.mark_unchanged();
        let mut pass = Pass { context, name: L::NAME, next: None, problems: Vec::new(), affected: Affected::new() };
        let outcome = work.pass(&mut pass).await;
        if let Err(error) = &outcome {
            pass.report(&**error);
        }
        let Pass { next, problems, affected, .. } = pass;
        meter.count_pass((!problems.is_empty()).then(|| context.world.now().as_second()));
        shown.send_if_modified(|shown| {
            for (_, line) in problems.iter().filter(|problem| !shown.0.contains(problem)) {
                warn!(controller = L::NAME, error = %line, "a pass failed; retrying");
            }
            std::mem::replace(shown, (problems, affected)) != *shown
        });
        if outcome.is_err() {
            backoff = L::BACKOFF.next(backoff);
            sleep(backoff).await;
            continue;
        }
        backoff = Duration::ZERO;
        let changed = async {
            if !L::REST.is_zero() {
                sleep(L::REST).await;
            }
            changes.changed().await
        };
        let due = async {
            match next {
                Some(at) => sleep_until(at).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = work.woken() => {}
            changed = changed => if changed.is_err() { return },
            () = due => {}
        }
    }
}

/// The record of `publish` is stored under another name.
fn record_name(name: &str) -> &str {
    if name == "publish" { "leader" } else { name }
}

/// Keeps a loop's record equal to its problems. While a loop works, nothing is written.
async fn store_problems(name: &str, context: &DutyContext, mut problems: watch::Receiver<Report>) {
    let (name, term) = (record_name(name), context.token.term());
    let is_stored = |(lines, affected): &Report| match FAILURES.get(&context.store.view().snapshot(), name) {
        Ok(Some(stored)) => stored.affected == *affected && stored.in_term(term) == *lines,
        Ok(None) => lines.is_empty(),
        Err(_) => false,
    };
    loop {
        if is_stored(&problems.borrow_and_update()) {
            if problems.changed().await.is_err() {
                return;
            }
            continue;
        }
        sleep(REPORT_DELAY).await;
        let report = problems.borrow().clone();
        if !is_stored(&report) {
            let (lines, affected) = report;
            let op = if lines.is_empty() {
                FAILURES.delete(name)
            } else {
                FAILURES.put(name, &Failures { affected, ..Failures::new(term, lines) })
            };
            if let Err(error) = context.commit(Vec::new(), vec![op]).await {
                debug!(controller = name, %error, "storing a loop's failures failed; retrying");
            }
        }
    }
}

/// What the loops of this term's leader fail at: pairs of a subject, and a line for the cluster's status.
pub fn failures(snapshot: &Snapshot, term: Term) -> Vec<(String, String)> {
    let all = FAILURES.records(snapshot).flat_map(|record| match FAILURES.decode(record) {
        Ok(stored) => stored.in_term(term),
        Err(error) => vec![(format!("the internal record {}", FAILURES.resource()), error.to_string())],
    });
    all.collect()
}

/// What the line about a subject sums up. [`failures`] reports a record that cannot be decoded.
pub fn affected(snapshot: &Snapshot, term: Term, subject: &str) -> Vec<String> {
    let stored = FAILURES.records(snapshot).filter_map(|record| FAILURES.decode(record).ok());
    let pairs = stored.filter(|it| it.value.0 == term).flat_map(|it| it.affected);
    pairs.filter(|(of, _)| of == subject).map(|(_, name)| name).collect()
}

#[cfg(test)]
#[path = "loops_tests.rs"]
mod tests;
