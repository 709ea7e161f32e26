//! Watches: the history from a revision, then the live tail. Subscribed
//! before reading, so nothing falls between; ended, never skipped, when the
//! reader is too slow or the history no longer reaches back.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use barque_api::world::World;
use barque_api::{StatusError, crd};
use barque_faults::{Bug, Place};
use barque_pipeline::pipeline::{Consistency, Pipeline, Target};
use barque_store::{
    Event, EventKind, HistoryError, Key, Lookout, ObjectName, Record, Revision, Snapshot, View, WatchBatch,
};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, Version};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::Api;
use super::frames::{self, Writer, gathered};
use super::list::{consistency, only_namespace};
use super::metrics::Streaming;
use super::negotiate::{Format, Shape};
use super::pacing::Pacer;
use super::present::Presenter;
use super::query::ListOptions;
use super::select::Selector;

/// Longest life of a watch, whatever the client asks for.
const MAX_WATCH_SECONDS: u64 = 86_400;

/// Media type of watches in protobuf.
const PROTOBUF_STREAM: &str = "application/vnd.kubernetes.protobuf;stream=watch";

/// Changes read from the history in one go.
const CHANGES_PER_READ: usize = 128;

/// Where a watch starts.
enum Start {
    /// Behind a revision.
    After(Revision),
    /// With all objects of a snapshot; then, if asked for, a bookmark that
    /// says so.
    Initial(Arc<Snapshot>, bool),
}

/// The definition of a custom kind as it was when a watch of it began.
struct Defined {
    key: Key,
    uid: String,
    generation: i64,
}

impl Defined {
    fn of(target: &Target, snapshot: &Snapshot) -> Option<Self> {
        let custom = target.resource.custom()?;
        let key = Key::new(crd::STORAGE, "", Arc::clone(&custom.definition.name));
        let generation = snapshot.get(&key).map_or(0, |record| record.object().generation());
        Some(Self { key, uid: custom.definition.uid.clone(), generation })
    }

    /// Whether objects still look as they did. One that is going away keeps
    /// its shape to the end.
    fn holds(&self, snapshot: &Snapshot) -> bool {
        snapshot.get(&self.key).is_some_and(|record| {
            let object = record.object();
            record.uid() == self.uid && (object.is_terminating() || object.generation() == self.generation)
        })
    }
}

/// Wakes when a definition has changed; never for built-in kinds.
async fn redefined(definitions: &mut Option<tokio::sync::watch::Receiver<Revision>>) {
    let changed = match definitions {
        Some(definitions) => definitions.changed().await.is_ok(),
        None => false,
    };
    if !changed {
        std::future::pending::<()>().await;
    }
}

/// One running watch.
struct Watcher {
    view: Arc<View>,
    pipeline: Arc<Pipeline>,
    target: Target,
    presenter: Presenter,
    selector: Selector,
    /// Wakes for changes that may concern it, and when the state is replaced.
    lookout: Lookout,
    pacer: Arc<Pacer>,
    /// When it last went to read after a wake-up.
    served: Option<Instant>,
    /// Of a custom kind: tells of changes of any definition.
    definitions: Option<tokio::sync::watch::Receiver<Revision>>,
    generation: tokio::sync::watch::Receiver<u64>,
    bookmarks: bool,
    bookmark_period: Duration,
    writer: Writer,
    stall: Duration,
    world: World,
    /// When the watch ends by itself.
    end: Instant,
    /// Ends it earlier.
    stopping: CancellationToken,
    /// The same, also when this master is unfit; but only after the initial events.
    shed: CancellationToken,
    sent: prometheus_client::metrics::counter::Counter,
    /// Whether an event has been sent: headings of tables go along once.
    started: bool,
    /// The watch ends when this no longer holds.
    defined: Option<Defined>,
}

/// The reader is gone or too slow.
struct Gone;

impl Api {
    pub(super) async fn watch(
        self: &Arc<Self>,
        target: Target,
        options: ListOptions,
        selector: Selector,
        presenter: Presenter,
        version: Version,
    ) -> Result<Response<Body>, StatusError> {
        // One that begins with a stale read gets that, and then ends.
        if (options.send_initial_events, options.resource_version) != (Some(true), Some(0)) {
            self.shedding.admit_watch()?;
        }
        let permit = {
            let (group, resource) = (&*target.resource.group, &*target.resource.plural);
            self.stream_permit(&Streaming { verb: "WATCH", group, resource, subresource: "" }).await?
        };
        let content_type = match presenter.format {
            Format::Protobuf => PROTOBUF_STREAM,
            // Upstream names no stream here.
            Format::Json | Format::Yaml => Format::Json.content_type(),
        };
        let lifetime = self.watch_lifetime(&options);
        // Subscribe before anything is read.
        let view = self.pipeline.store().view();
        let lookout = Lookout::new(view, &target.resource.storage, selector.scope(&target.namespace));
        let definitions = target.resource.custom().map(|_| view.subscribe_to(&[crd::STORAGE]));
        let defined = Defined::of(&target, &view.snapshot());
        let generation = view.generation();
        let start = self.watch_start(&options).await?;
        let (writer, reader) = frames::channel();
        let resource = &target.resource;
        let mut watcher = Watcher {
            view: Arc::clone(view),
            pipeline: Arc::clone(&self.pipeline),
            sent: self.metrics.watch_events(&resource.group, &resource.plural),
            target,
            presenter,
            selector,
            lookout,
            pacer: Arc::clone(&self.pacer),
            served: None,
            definitions,
            generation,
            bookmarks: options.bookmarks,
            bookmark_period: self.options.watch_bookmark_period,
            writer,
            stall: self.options.watch_stall_timeout,
            world: self.pipeline.world().clone(),
            end: Instant::now() + lifetime,
            stopping: self.stopping.clone(),
            shed: self.shedding.watches(),
            started: false,
            defined,
        };
        tokio::spawn(async move {
            let _held = permit;
            // A reader that is gone needs no farewell.
            let _ = watcher.run(start).await;
        });
        // Over HTTP/1 hyper gathers by itself, and a WebSocket wants the events one by one.
        let mut response = Response::new(if version == Version::HTTP_2 {
            Body::from_stream(gathered(reader).map(Ok::<_, std::io::Error>))
        } else {
            Body::from_stream(reader.map(Ok::<_, std::io::Error>))
        });
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        Ok(response)
    }

    fn watch_lifetime(&self, options: &ListOptions) -> Duration {
        match options.timeout_seconds {
            Some(seconds @ 1..) => Duration::from_secs(seconds.min(MAX_WATCH_SECONDS)),
            _ => {
                // Jittered, so that the watches of one moment do not all come
                // back in one moment.
                let shortest = self.options.watch_min_lifetime;
                let mut random = [0; 2];
                self.pipeline.world().entropy.fill(&mut random);
                shortest + shortest.mul_f64(f64::from(u16::from_le_bytes(random)) / f64::from(u16::MAX))
            }
        }
    }

    async fn watch_start(&self, options: &ListOptions) -> Result<Start, StatusError> {
        let version = options.resource_version.filter(|version| *version != 0);
        match (options.send_initial_events, version) {
            (Some(true), _) => {
                let snapshot = self.pipeline.snapshot(consistency(options.resource_version)).await?;
                Ok(Start::Initial(snapshot, options.bookmarks))
            }
            (_, None) => {
                let snapshot = self.pipeline.snapshot(consistency(options.resource_version)).await?;
                Ok(Start::After(snapshot.revision()))
            }
            (_, Some(version)) => {
                let revision = Revision(version);
                let store = self.pipeline.store();
                if store.view().revision() < revision || !store.serves_stale_reads() {
                    // This replica may lag; one that nobody has reached is
                    // answered by the watch itself.
                    self.pipeline.snapshot(Consistency::Linearizable).await?;
                }
                Ok(Start::After(revision))
            }
        }
    }
}

impl Watcher {
    /// Most watchers are idle, and keep room for all that they might do here: what
    /// is large and seldom done is boxed.
    async fn run(&mut self, start: Start) -> Result<(), Gone> {
        let mut after = match start {
            Start::After(revision) => revision,
            Start::Initial(snapshot, announce_end) => Box::pin(self.initial(&snapshot, announce_end)).await?,
        };
        barque_faults::reach(Place::WatchStart);
        // These outlast the rounds, so that no event pays for registering them anew.
        let mut alarm = pin!(sleep_until(self.next_alarm()));
        let mut stopped = pin!(self.shed.clone().cancelled_owned());
        loop {
            if self.generation.has_changed().unwrap_or(true) {
                // The state was replaced under this watch: its history is
                // another one now. The client lists again.
                return Ok(());
            }
            // Looked at first: what it was the end of is read below.
            let redefined_now = self.defined.as_ref().is_some_and(|defined| !defined.holds(&self.view.snapshot()));
            after = self.lookout.pass_over(after);
            let read = self.view.watch_batch(&self.target.resource.storage, after, CHANGES_PER_READ);
            let WatchBatch { events, complete, caught_up } = match read {
                Ok(batch) => batch,
                Err(error) => return Box::pin(self.expired(&error)).await,
            };
            barque_faults::reach(Place::WatchEvents);
            for event in events {
                self.event(&event).await?;
            }
            after = self.lookout.pass_over(complete);
            if self.is_over() || self.shed.is_cancelled() {
                return self.farewell(after).await;
            }
            if !caught_up {
                // A watcher that sends little never waits, and would hold up its thread.
                tokio::task::yield_now().await;
                continue;
            }
            if redefined_now {
                // What was watched is no more, or looks different: the client
                // asks again, and is told.
                return self.farewell(after).await;
            }
            tokio::select! {
                // The alarm first, or a busy watch would get no bookmarks.
                biased;
                () = alarm.as_mut() => {
                    let seen = self.lookout.pass_over(after);
                    if alarm.deadline() >= self.end {
                        return self.farewell(seen).await;
                    }
                    alarm.as_mut().reset(self.next_alarm());
                    self.bookmark(seen, false).await?;
                }
                () = self.lookout.changed() => {
                    if let Some(until) = self.delay() {
                        Box::pin(sleep_until(until)).await;
                    }
                }
                () = redefined(&mut self.definitions) => {}
                () = stopped.as_mut() => return self.farewell(self.lookout.pass_over(after)).await,
                () = self.writer.reader.closed() => return Err(Gone),
            }
        }
    }

    /// Until when further changes are awaited, to be sent with those that woke it.
    fn delay(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let until = self.pacer.delay(self.served, now);
        self.served = Some(until.unwrap_or(now));
        until
    }

    /// When the next bookmark is due, or else the end.
    fn next_alarm(&self) -> Instant {
        if self.bookmarks { self.end.min(Instant::now() + self.bookmark_period) } else { self.end }
    }

    async fn initial(&mut self, snapshot: &Snapshot, announce_end: bool) -> Result<Revision, Gone> {
        let revision = snapshot.revision();
        let namespace = (!self.target.namespace.is_empty()).then(|| self.target.namespace.clone());
        let map = snapshot.resource(&self.target.resource.storage);
        if let (Some(namespace), Some(name)) = (only_namespace(&self.target), self.selector.only_name()) {
            let only = map.get(&ObjectName::new(namespace, name)).cloned();
            for record in self.shown(only.into_iter().collect()).await? {
                if self.selector.matches(&record) {
                    self.send("ADDED", &record).await?;
                }
            }
            if announce_end {
                self.bookmark(revision, true).await?;
            }
            return Ok(revision);
        }
        let mut last = None;
        loop {
            // A batch at a time: the iterator must not live across an await.
            let batch: Vec<Arc<Record>> = barque_store::snapshot::range(&map, namespace.as_deref(), last.as_ref())
                .take(CHANGES_PER_READ)
                .cloned()
                .collect();
            let shown = self.shown(batch.clone()).await?;
            for record in &shown {
                if self.selector.matches(record) {
                    self.send("ADDED", record).await?;
                }
            }
            match batch.last() {
                Some(record) if batch.len() == CHANGES_PER_READ => last = Some(record.key().object.clone()),
                _ => break,
            }
            // Only a list that is cut short has no farewell.
            if self.is_over() {
                return Err(Gone);
            }
        }
        if announce_end {
            self.bookmark(revision, true).await?;
        }
        Ok(revision)
    }

    async fn event(&mut self, event: &Event) -> Result<(), Gone> {
        if !self.target.namespace.is_empty() && *event.record.key().object.namespace != *self.target.namespace {
            return Ok(());
        }
        if self.target.resource.custom().is_some() {
            return Box::pin(self.custom_event(event)).await;
        }
        if self.selector.is_everything() && self.presenter.is_stored() {
            self.sent.inc();
            return self.push(self.presenter.shared_frame(event)).await;
        }
        self.change(event).await
    }

    /// An event about a custom resource, in the version that is watched.
    async fn custom_event(&mut self, event: &Event) -> Result<(), Gone> {
        let record = self.shown(vec![Arc::clone(&event.record)]).await?.pop().ok_or(Gone)?;
        let previous = match &event.previous {
            Some(previous) => self.shown(vec![Arc::clone(previous)]).await?.pop(),
            None => None,
        };
        self.change(&Event::new(event.kind, record, previous)).await
    }

    /// Records in the version that is watched. What cannot be converted ends
    /// the watch, and the client is told why.
    async fn shown(&mut self, records: Vec<Arc<Record>>) -> Result<Vec<Arc<Record>>, Gone> {
        let shown = self.pipeline.shown_records(&self.target.resource, records).await;
        match shown {
            Ok(records) => Ok(records),
            Err(error) => {
                self.error(&error).await?;
                Err(Gone)
            }
        }
    }

    async fn change(&mut self, event: &Event) -> Result<(), Gone> {
        let before = event.previous.as_ref().is_some_and(|record| self.selector.matches(record));
        let now = event.kind != EventKind::Deleted && self.selector.matches(&event.record);
        let is_unchanged = match event.kind {
            EventKind::Added => now,
            EventKind::Modified => before && now,
            EventKind::Deleted => before,
        };
        if is_unchanged && self.presenter.is_stored() {
            self.sent.inc();
            return self.push(self.presenter.shared_frame(event)).await;
        }
        match (before, now) {
            (false, true) => self.send("ADDED", &event.record).await,
            (true, true) => self.send("MODIFIED", &event.record).await,
            (true, false) if event.kind == EventKind::Modified && barque_faults::bug(Bug::SelectorExit) => Ok(()),
            (true, false) => {
                // What is shown is the last state that the watcher could see,
                // under the revision at which it could no longer.
                let gone = match (&event.previous, event.kind) {
                    (Some(previous), EventKind::Modified) => Arc::new(previous.reseal(event.revision())),
                    _ => Arc::clone(&event.record),
                };
                self.send("DELETED", &gone).await
            }
            (false, false) => Ok(()),
        }
    }

    async fn send(&mut self, kind: &str, record: &Record) -> Result<(), Gone> {
        let first = !std::mem::replace(&mut self.started, true);
        self.sent.inc();
        if matches!(self.presenter.shape, Shape::Table(_)) {
            // Ages are as of the event, not of the start of the watch.
            self.presenter.now = self.world.now();
        }
        let frame = self.presenter.event(kind, record, first).map_err(Box::new);
        match frame {
            Ok(frame) => self.push(frame).await,
            Err(error) => {
                // What cannot be shown must not be skipped either.
                Box::pin(self.error(&error)).await?;
                Err(Gone)
            }
        }
    }

    async fn bookmark(&mut self, revision: Revision, initial_events_end: bool) -> Result<(), Gone> {
        let ahead = if barque_faults::bug(Bug::EarlyBookmark) { 3 } else { 0 };
        let revision = Revision(revision.0 + ahead);
        let frame =
            self.presenter.frame("BOOKMARK", &self.presenter.bookmark(revision, initial_events_end)).map_err(Box::new);
        match frame {
            Ok(frame) => self.push(frame).await,
            Err(error) => Box::pin(self.error(&error)).await,
        }
    }

    async fn farewell(&mut self, revision: Revision) -> Result<(), Gone> {
        if self.bookmarks { self.bookmark(revision, false).await } else { Ok(()) }
    }

    async fn expired(&mut self, error: &HistoryError) -> Result<(), Gone> {
        let status = match error {
            HistoryError::Compacted { asked, floor } => {
                StatusError::expired(format!("too old resource version: {asked} ({floor})"))
            }
            HistoryError::Future { asked, newest } => {
                StatusError::expired(format!("resource version {asked} is in the future, the newest is {newest}"))
            }
        };
        self.error(&status).await
    }

    /// The last event: why there will be no more.
    async fn error(&mut self, error: &StatusError) -> Result<(), Gone> {
        match self.presenter.frame("ERROR", error.to_value().to_string().as_bytes()) {
            Ok(frame) => self.push(frame).await,
            Err(_) => Err(Gone),
        }
    }

    async fn push(&mut self, frame: Bytes) -> Result<(), Gone> {
        match self.writer.frames.try_send(frame) {
            Ok(()) => Ok(()),
            Err(refused) if refused.is_full() => Box::pin(self.push_slowly(refused.into_inner())).await,
            Err(_) => Err(Gone),
        }
    }

    /// Waits for the reader, which still has to leave in time.
    async fn push_slowly(&mut self, frame: Bytes) -> Result<(), Gone> {
        let limit = self.end.min(Instant::now() + self.stall);
        tokio::select! {
            biased;
            sent = self.writer.frames.feed(frame) => sent.map_err(|_| Gone),
            () = sleep_until(limit) => Err(Gone),
            () = self.stopping.cancelled() => Err(Gone),
        }
    }

    fn is_over(&self) -> bool {
        self.stopping.is_cancelled() || Instant::now() >= self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out: room in every idle watcher for a first list, a conversion or an error.
    #[test]
    fn the_future_of_a_watcher_is_small() {
        fn size<A, B, F>(_: impl FnOnce(A, B) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = size(Watcher::run);
        assert!(bytes <= 1_024, "{bytes}");
    }
}
