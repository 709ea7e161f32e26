//! Who waits and who is worked on, for people who look for a fault: the tables
//! below `/debug/api_priority_and_fairness/`.
//!
//! Columns: `k8s.io/apiserver/pkg/util/flowcontrol`. A request takes no seats
//! after its end here, so the columns about that are 0. Exempt requests are
//! counted and not listed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_pipeline::auth::{Attributes, User};
use http::Uri;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tokio::time::Instant;

use super::config::Distinguisher;
use super::{Fairness, LevelLabel, State};

const LEVELS: &[&str] = &[
    "PriorityLevelName",
    "ActiveQueues",
    "IsIdle",
    "IsQuiescing",
    "WaitingRequests",
    "ExecutingRequests",
    "DispatchedRequests",
    "RejectedRequests",
    "TimedoutRequests",
    "CancelledRequests",
];
const QUEUES: &[&str] = &[
    "PriorityLevelName",
    "Index",
    "PendingRequests",
    "ExecutingRequests",
    "SeatsInUse",
    "NextDispatchR",
    "InitialSeatsSum",
    "MaxSeatsSum",
    "TotalWorkSum",
];
/// The fifth is misspelled upstream.
const REQUESTS: &[&str] = &[
    "PriorityLevelName",
    "FlowSchemaName",
    "QueueIndex",
    "RequestIndexInQueue",
    "FlowDistingsher",
    "ArriveTime",
    "InitialSeats",
    "FinalSeats",
    "AdditionalLatency",
    "StartTime",
];
/// Columns of requests that are shown when they are asked for.
const MORE: &[&str] = &["UserName", "Verb", "APIPath", "Namespace", "Name", "APIVersion", "Resource", "SubResource"];

/// Least width of a column, with the comma and the blank at its end.
const MIN_WIDTH: usize = 8;
/// Stands for the start of a request that waits.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// One of the tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dump {
    /// A row for each priority level.
    Levels,
    /// A row for each queue.
    Queues,
    /// A row for each request that is limited.
    Requests,
}

impl Dump {
    /// By the last part of its path.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "dump_priority_levels" => Some(Self::Levels),
            "dump_queues" => Some(Self::Queues),
            "dump_requests" => Some(Self::Requests),
            _ => None,
        }
    }
}

/// A limited request that waits or is worked on.
pub(super) struct Present {
    pub level: Arc<str>,
    pub schema: Arc<str>,
    pub distinguisher: Distinguisher,
    pub user: Arc<User>,
    pub asked: Arc<Attributes>,
    pub uri: Uri,
    pub seats: u32,
    pub arrived: Instant,
    /// `None` while it waits.
    pub started: Option<Instant>,
}

type Row = Vec<String>;

impl Fairness {
    /// A table as it is `now`, as text. With `details` it says of requests who
    /// asks for what.
    #[must_use]
    pub fn dump(&self, table: Dump, details: bool, now: Timestamp) -> String {
        let rows = match table {
            Dump::Levels => self.levels(&self.state.lock()),
            Dump::Queues => queues(&self.state.lock()),
            Dump::Requests => requests(&self.state.lock(), details, now),
        };
        aligned(&rows)
    }

    fn levels(&self, state: &State) -> Vec<Row> {
        let standing = state.seats.standing();
        let names: BTreeSet<&Arc<str>> = state.config.names().chain(standing.keys()).collect();
        let mut rows = vec![header(LEVELS)];
        for name in names {
            let label = LevelLabel { priority_level: Arc::clone(name) };
            let number = |family: &Family<LevelLabel, Gauge>| family.get(&label).map_or(0, |gauge| gauge.get());
            let (waiting, executing) = (number(&self.metrics.waiting), number(&self.metrics.executing));
            let active = standing.get(name).into_iter().flatten().filter(|queue| queue.waiting > 0).count();
            let dispatched = self.metrics.dispatched.get(&label).map_or(0, |counter| counter.get());
            let dropped = state.drops.get(name).map_or([0; 3], |drops| drops.totals);
            let mut row = vec![
                name.to_string(),
                active.to_string(),
                (waiting + executing == 0).to_string(),
                (!state.config.has(name)).to_string(),
                waiting.to_string(),
                executing.to_string(),
                dispatched.to_string(),
            ];
            row.extend(dropped.map(|count| count.to_string()));
            rows.push(row);
        }
        rows
    }
}

fn queues(state: &State) -> Vec<Row> {
    let mut executing: HashMap<(Arc<str>, usize), usize> = HashMap::new();
    for (ticket, request) in &state.present {
        if let Some((queue, None)) = state.seats.place(*ticket) {
            *executing.entry((Arc::clone(&request.level), queue)).or_insert(0) += 1;
        }
    }
    let mut rows = vec![header(QUEUES)];
    for (level, queues) in state.seats.standing() {
        for (index, queue) in queues.iter().enumerate() {
            let executing = executing.get(&(Arc::clone(&level), index)).copied().unwrap_or(0);
            let wanted = queue.wanted.to_string();
            rows.push(vec![
                level.to_string(),
                index.to_string(),
                queue.waiting.to_string(),
                executing.to_string(),
                queue.in_use.to_string(),
                seat_seconds(queue.next),
                wanted.clone(),
                wanted,
                seat_seconds(queue.work),
            ]);
        }
    }
    rows
}

fn requests(state: &State, details: bool, now: Timestamp) -> Vec<Row> {
    let mut columns = header(REQUESTS);
    if details {
        columns.extend(header(MORE));
    }
    let mut rows = vec![columns];
    let mut listed: Vec<_> =
        state.present.iter().map(|(ticket, request)| (request, state.seats.place(*ticket))).collect();
    // Queue by queue, those who wait first.
    listed.sort_by_cached_key(|(request, place)| {
        let (queue, position) = place.unwrap_or((usize::MAX, None));
        (Arc::clone(&request.level), queue, position.unwrap_or(usize::MAX), request.arrived)
    });
    let index = |index: Option<usize>| index.map_or_else(|| "-1".to_owned(), |index| index.to_string());
    let time = |moment: Instant| now.checked_sub(moment.elapsed()).unwrap_or(now).to_string();
    for (request, place) in listed {
        let (user, asked) = (&request.user, &request.asked);
        let mut row = vec![
            request.level.to_string(),
            request.schema.to_string(),
            index(place.map(|(queue, _)| queue)),
            index(place.and_then(|(_, position)| position)),
            request.distinguisher.of(user, asked).to_owned(),
            time(request.arrived),
            request.seats.to_string(),
            "0".to_owned(),
            "0s".to_owned(),
            request.started.map_or_else(|| NEVER.to_owned(), time),
        ];
        if details {
            let version = [asked.group.as_str(), asked.version.as_str()];
            let version = version.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
            row.extend([user.name.clone(), asked.verb.clone(), request.uri.path().to_owned()]);
            row.extend([asked.namespace.clone(), asked.name.clone(), version]);
            row.extend([asked.resource.clone(), asked.subresource.clone()]);
        }
        rows.push(row);
    }
    rows
}

fn header(columns: &[&str]) -> Row {
    columns.iter().map(|column| (*column).to_owned()).collect()
}

/// Seats times seconds, from microseconds.
fn seat_seconds(micros: u64) -> String {
    format!("{}.{:06}00ss", micros / 1_000_000, micros % 1_000_000)
}

/// The rows with commas between their cells, and the cells of each column below
/// each other.
fn aligned(rows: &[Row]) -> String {
    let last = rows.first().map_or(0, Vec::len).saturating_sub(1);
    let width = |column: usize| {
        let longest = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
        (longest.unwrap_or(0) + 2).max(MIN_WIDTH)
    };
    let widths: Vec<usize> = (0..last).map(width).collect();
    let mut text = String::new();
    for row in rows {
        for (cell, width) in row.iter().zip(widths.iter().copied()) {
            let cell = format!("{cell},");
            text.push_str(&format!("{cell:width$}"));
        }
        text.extend(row.last().map(String::as_str));
        text.push('\n');
    }
    text
}
