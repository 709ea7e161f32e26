//! What an observer has seen, and the checker of the promise that a clean status is true. No I/O.
//!
//! Times count from the observer's start.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::problem::{Problem, Symptom};
use crate::history::Violation;

/// Of a read or write.
pub(super) const API_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client may suffer while the status names no cause, or after a loss that the cluster was to survive.
pub const SUFFERING_LIMIT: Duration = Duration::from_secs(30);
/// Failures that are closer than this are one outage, so that a Service with one dead endpoint counts.
const CALM: Duration = Duration::from_secs(3);
/// An event that takes longer is late.
const NORMAL_DELAY: Duration = Duration::from_secs(2);
/// Longer than a request's timeout, so that one which hangs has failed by then.
const ONSET: Duration = Duration::from_secs(8);

type Span = Range<Duration>;

/// A read, a write, or a request to the application.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub span: Span,
    pub is_ok: bool,
}

/// One watch, over all the masters at which it has resumed.
#[derive(Debug, Clone, Default)]
pub(super) struct Watch {
    /// When it reached which revision: first by its list, then by events and bookmarks.
    pub progress: Vec<(Duration, u64)>,
    /// The revisions of its events.
    pub events: BTreeSet<u64>,
    /// Where and when it was open on a live connection. The span of an open one has no end.
    pub streams: Vec<(String, Span)>,
    /// It got `410 Gone`.
    pub is_expired: bool,
}

/// The clients that start on one master.
#[derive(Debug, Clone, Default)]
pub(super) struct Clients {
    pub master: String,
    pub writes: Vec<Call>,
    pub reads: Vec<Call>,
    pub watch: Watch,
    /// The problems that this master reported; `None` if its status could not be fetched.
    pub statuses: Vec<(Duration, Option<Vec<Problem>>)>,
}

/// A loss that Barque said it would survive, with writes and watches.
#[derive(Debug, Clone)]
pub(super) struct Loss {
    pub claim: String,
    pub span: Span,
    /// How long the application may be down, if the claim covers it.
    pub outage_limit: Option<Duration>,
}

/// All that an [`Observer`](super::Observer) has seen.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub(super) now: Duration,
    pub(super) clients: Vec<Clients>,
    /// When which revision was acknowledged.
    pub(super) acknowledged: Vec<(Duration, u64)>,
    pub(super) requests: Vec<Call>,
    pub(super) losses: Vec<Loss>,
}

/// The worst that any client has met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Impact {
    /// Between two acknowledged writes of one client.
    pub write_gap: Duration,
    /// From a write's acknowledgement to its event.
    pub watch_delay: Duration,
    /// In which requests to the application kept failing.
    pub outage: Duration,
}

/// A time in which one client suffered.
struct Suffering<'a> {
    symptom: Symptom,
    /// Where the client started; empty for the application's.
    master: &'a str,
    span: Span,
}

impl Suffering<'_> {
    /// Describes it if it exceeds the limit within a span. Without an `outage_limit`, the application may be down.
    fn too_long(&self, within: &Span, outage_limit: Option<Duration>) -> Option<String> {
        let limit = if self.symptom == Symptom::ApplicationDown { outage_limit? } else { SUFFERING_LIMIT };
        let (master, time) = (self.master, overlap(&self.span, within));
        (time >= limit).then(|| match self.symptom {
            Symptom::LateWrites => format!("the writer that started on {master} failed for {time:.0?}"),
            Symptom::RefusedWrites => format!("the writer that started on {master} was refused for {time:.0?}"),
            Symptom::FailedReads => format!("the reader that started on {master} failed for {time:.0?}"),
            Symptom::LateEvents => format!("the watch that started on {master} lacked a write for {time:.0?}"),
            Symptom::ApplicationDown => format!("requests to the application failed for {time:.0?}"),
        })
    }
}

fn overlap(one: &Span, other: &Span) -> Duration {
    one.end.min(other.end).saturating_sub(one.start.max(other.start))
}

fn longest(spans: impl IntoIterator<Item = Span>, within: &Span) -> Duration {
    spans.into_iter().map(|span| overlap(&span, within)).max().unwrap_or_default()
}

impl Loss {
    fn refutation(&self, suffering: &[Suffering<'_>]) -> Option<String> {
        suffering.iter().find_map(|it| it.too_long(&self.span, self.outage_limit))
    }
}

impl Clients {
    /// Describes a suffering if, for too long, this master's status could be fetched and had no related problem.
    fn unexplained(&self, suffering: &Suffering<'_>) -> Option<String> {
        let explains = |all: &Vec<Problem>| all.iter().any(|it| it.explains(suffering.symptom, &self.master));
        let mut runs = self.statuses.split(|(_, problems)| problems.as_ref().is_none_or(explains));
        runs.find_map(|run| suffering.too_long(&(run.first()?.0..run.last()?.0), Some(SUFFERING_LIMIT)))
    }
}

impl History {
    /// The time up to which it reaches.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Whether every watch has had an event.
    pub fn has_begun(&self) -> bool {
        self.clients.iter().all(|it| !it.watch.events.is_empty())
    }

    /// Whether any master's status was ever clean.
    pub fn was_clean(&self) -> bool {
        self.clients
            .iter()
            .flat_map(|it| &it.statuses)
            .any(|(_, problems)| problems.as_ref().is_some_and(|all| all.iter().all(Problem::is_advisory)))
    }

    /// How many of the reads that were sent from `since` on have failed.
    pub fn failed_reads(&self, since: Duration) -> usize {
        self.clients.iter().flat_map(|it| &it.reads).filter(|call| !call.is_ok && call.span.start >= since).count()
    }

    /// How many predictions were tested to the end.
    pub fn predictions(&self) -> usize {
        self.losses.len()
    }

    /// Whether what happened at `since` has had time to show, and no client suffers any more.
    pub fn is_well(&self, since: Duration) -> bool {
        self.is_over(&self.suffering(), since)
    }

    /// Whether the cluster has either survived a loss, or failed to.
    pub(super) fn decides(&self, loss: &Loss) -> bool {
        let mut suffering = self.suffering();
        suffering.retain(|it| it.symptom != Symptom::ApplicationDown || loss.outage_limit.is_some());
        self.is_over(&suffering, loss.span.start) || loss.refutation(&suffering).is_some()
    }

    fn is_over(&self, suffering: &[Suffering<'_>], since: Duration) -> bool {
        self.now >= since + ONSET && suffering.iter().all(|it| it.span.end + CALM <= self.now)
    }

    /// How long after `since` any master first reported a problem with one of these names.
    pub fn named_after(&self, since: Duration, names: &[&str]) -> Option<Duration> {
        let statuses = self.clients.iter().flat_map(|it| &it.statuses);
        let naming = statuses.filter(|(_, problems)| problems.iter().flatten().any(|it| it.names_any(names)));
        naming.filter_map(|(at, _)| at.checked_sub(since)).min()
    }

    /// The impact from `since` until now.
    pub fn impact(&self, since: Duration) -> Impact {
        let within = since..self.now;
        let gaps = self.clients.iter().flat_map(|clients| {
            let times = clients.writes.iter().filter(|call| call.is_ok).map(|call| call.span.end);
            std::iter::once(Duration::ZERO).chain(times.clone()).zip(times.chain([self.now])).map(|(from, to)| from..to)
        });
        Impact {
            write_gap: longest(gaps, &within),
            watch_delay: longest(self.clients.iter().flat_map(|it| self.delays(&it.watch)), &within),
            outage: longest(self.outages(&self.requests), &within),
        }
    }

    /// The violations so far: one for each stream, watch, status or prediction at most.
    pub fn check(&self) -> Vec<Violation> {
        let (suffering, mut found) = (self.suffering(), Vec::new());
        let mut report = |kind: &'static str, detail: String| found.push(Violation { kind, detail });
        for clients in &self.clients {
            let Clients { master, watch, .. } = clients;
            for (server, open) in &watch.streams {
                let time = longest(self.delays(watch), open);
                if time >= SUFFERING_LIMIT {
                    report(
                        "silent-watch",
                        format!("a watch stayed open on {server}, and lacked a write for {time:.0?}"),
                    );
                }
            }
            if let Some(revision) = self.skipped(watch) {
                report("watch-gap", format!("the watch that started on {master} skipped revision {revision}"));
            } else if watch.is_expired {
                report("watch-gap", format!("the watch that started on {master} could not resume: 410 Gone"));
            }
            if let Some(what) = suffering.iter().find_map(|it| clients.unexplained(it)) {
                report("untrue-status", format!("the status on {master} had no related problem while {what}"));
            }
        }
        for loss in &self.losses {
            if let Some(what) = loss.refutation(&suffering) {
                report("false-prediction", format!("{}: {what}", loss.claim));
            }
        }
        found
    }

    /// A failure lasts until the next call has returned.
    fn outages(&self, calls: &[Call]) -> Vec<Span> {
        let mut all: Vec<Span> = Vec::new();
        for (index, call) in calls.iter().enumerate().filter(|(_, call)| !call.is_ok) {
            let end = calls.get(index + 1).map_or(self.now, |next| next.span.end);
            match all.last_mut() {
                Some(last) if call.span.start < last.end + CALM => last.end = end,
                _ => all.push(call.span.start..end),
            }
        }
        all
    }

    /// For each acknowledged write, when the watch had not reached it yet.
    fn delays(&self, watch: &Watch) -> impl Iterator<Item = Span> {
        self.acknowledged.iter().map(move |(at, revision)| {
            let reached = watch.progress.get(watch.progress.partition_point(|(_, position)| position < revision));
            *at..reached.map_or(self.now, |(when, _)| *when)
        })
    }

    /// An acknowledged write that the watch has passed without an event.
    fn skipped(&self, watch: &Watch) -> Option<u64> {
        let passed = watch.progress.first()?.1 + 1..=watch.progress.last()?.1;
        let mut revisions = self.acknowledged.iter().map(|(_, revision)| *revision);
        revisions.find(|revision| passed.contains(revision) && !watch.events.contains(revision))
    }

    fn suffering(&self) -> Vec<Suffering<'_>> {
        let mut all = Vec::new();
        for Clients { master, writes, reads, watch, .. } in &self.clients {
            let forgive_timeout = |call: &Call| Call {
                span: call.span.clone(),
                is_ok: call.is_ok || call.span.end >= call.span.start + API_TIMEOUT,
            };
            let accepted: Vec<Call> = writes.iter().map(forgive_timeout).collect();
            let late: Vec<Span> = self.delays(watch).filter(|span| span.end > span.start + NORMAL_DELAY).collect();
            for (symptom, spans) in [
                (Symptom::LateWrites, self.outages(writes)),
                (Symptom::RefusedWrites, self.outages(&accepted)),
                (Symptom::FailedReads, self.outages(reads)),
                (Symptom::LateEvents, late),
            ] {
                all.extend(spans.into_iter().map(|span| Suffering { symptom, master, span }));
            }
        }
        let outages = self.outages(&self.requests).into_iter();
        all.extend(outages.map(|span| Suffering { symptom: Symptom::ApplicationDown, master: "", span }));
        all
    }
}

#[cfg(test)]
#[path = "history_tests.rs"]
mod tests;
