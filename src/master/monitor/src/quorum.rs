//! Each master's watch over its own contact with a quorum. It needs neither a leader nor a write to the store.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::notifications::Gap;
use barque_api::clock;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_master_core::readiness::Readiness;
use barque_notify::Message;
use barque_process::files;
use barque_raft::RaftStore;
use barque_store::Store as _;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use crate::mute;
use crate::outages::MIN_GAP;
use crate::sender::{RETRY, Sender};
use crate::tracker::SEND_AFTER;

/// In the data directory, only while there is no quorum.
const MARKER: &str = "no-quorum.json";
/// The marker is rewritten this often. One that the master has long outlived was left behind by a downgrade.
const MARKER_PERIOD: Duration = Duration::from_mins(1);
const MAX_GAPS: usize = 32;

/// A gap that has not ended. A file keeps it across a restart.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Marker {
    /// Unix time.
    since: i64,
    notified: BTreeSet<String>,
}

/// When this master had a quorum last, before it started. A new master has had none.
#[derive(Debug)]
pub struct PreviousRun {
    path: PathBuf,
    marker: Option<Marker>,
}

impl PreviousRun {
    /// Call this before the replica is opened. Without a readable marker, the master had a quorum until it stopped.
    pub fn read(data_dir: &Path) -> Self {
        let path = data_dir.join(MARKER);
        let marker = barque_raft::last_write(data_dir).and_then(|stopped| {
            let is_current =
                path.metadata().and_then(|it| it.modified()).is_ok_and(|it| it + 3 * MARKER_PERIOD > stopped);
            let text = files::read_text(&path).ok().filter(|_| is_current);
            let at_stop = Marker { since: Timestamp::try_from(stopped).ok()?.as_second(), notified: BTreeSet::new() };
            Some(text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or(at_stop))
        });
        Self { path, marker }
    }
}

#[derive(Clone)]
struct Loss {
    /// Since when this process has run without a confirmation.
    noticed: Instant,
    /// How long it had lasted by then; `None` if the master never had a quorum.
    before: Option<Duration>,
    notified: BTreeSet<String>,
}

impl Loss {
    /// It is found after [`MIN_GAP`]. For any time beyond that the process was paused, and tried no peer.
    fn after(silence: Duration) -> Self {
        let before = Some(silence.saturating_sub(MIN_GAP));
        Self { noticed: Instant::now() - MIN_GAP, before, notified: BTreeSet::new() }
    }

    fn age(&self) -> Option<Duration> {
        Some(self.before? + self.noticed.elapsed())
    }

    fn gap(&self, end: Option<(Instant, u64)>) -> Gap {
        Gap {
            began_ago_ms: self.age().map(|age| age.as_millis() as u64),
            ended_ago_ms: end.map_or(0, |(at, _)| at.elapsed().as_millis() as u64),
            revision: end.map(|(_, revision)| revision),
            notified: self.notified.clone(),
        }
    }
}

/// Logs and sends the loss of the quorum and its return, and remembers the gaps for the leader.
pub struct QuorumWatch {
    pub(crate) store: RaftStore,
    pub(crate) sender: Sender,
    world: World,
    path: PathBuf,
    current: watch::Sender<Option<Loss>>,
    /// Each with the time and the revision of its end.
    past: Mutex<VecDeque<(Loss, (Instant, u64))>>,
}

impl QuorumWatch {
    /// Run [`QuorumWatch::run`] beside it.
    pub fn new(store: RaftStore, sender: Sender, previous: PreviousRun, world: World) -> Arc<Self> {
        let marker = previous.marker.filter(|_| store.view().revision().0 > 0);
        let since = marker.as_ref().and_then(|it| Timestamp::from_second(it.since).ok());
        let loss = Loss {
            noticed: Instant::now(),
            before: since.map(|since| clock::since(world.now(), since)),
            notified: marker.map(|it| it.notified).unwrap_or_default(),
        };
        let current = watch::Sender::new(Some(loss));
        Arc::new(Self { store, sender, world, path: previous.path, current, past: Mutex::default() })
    }

    /// This master's way to the receivers.
    pub fn sender(&self) -> &Sender {
        &self.sender
    }

    /// The latest times in which this master had no quorum, oldest first.
    pub fn gaps(&self) -> Vec<Gap> {
        let past = self.past.lock();
        let current = self.current.borrow().as_ref().map(|loss| loss.gap(None));
        past.iter().map(|(loss, end)| loss.gap(Some(*end))).chain(current).collect()
    }

    /// Since when this master has had no quorum.
    pub fn lost_since(&self) -> Option<Timestamp> {
        self.world.now().checked_sub(self.current.borrow().as_ref()?.age()?).ok()
    }

    /// Never returns. A disk or a receiver that hangs stops only its own part.
    pub async fn run(self: Arc<Self>, readiness: Arc<Readiness>) {
        let notifiers = join_all((0..self.sender.receivers.all().len()).map(|index| self.notify(index)));
        tokio::join!(biased; notifiers, self.keep_marker(), self.follow(&readiness));
    }

    async fn follow(&self, readiness: &Readiness) {
        let (mut confirmations, mut last) = (readiness.confirmations(), Instant::now());
        loop {
            let is_late = timeout(MIN_GAP, confirmations.changed()).await.is_err();
            // A process that was paused finds a confirmation waiting.
            if last.elapsed() >= MIN_GAP {
                let loss = Loss::after(last.elapsed());
                self.current.send_modify(|current| *current = current.take().or(Some(loss)));
            }
            if is_late {
                if self.lost_since().is_some() {
                    error!(unreachable = self.unreachable(), "this master reaches no quorum; writes fail here");
                }
                let _ = confirmations.changed().await;
                if let Some(age) = self.current.borrow().as_ref().and_then(Loss::age) {
                    info!(seconds = age.as_secs(), "this master reaches a quorum again");
                }
            }
            last = Instant::now();
            let (mut past, mut ended) = (self.past.lock(), None);
            self.current.send_if_modified(|current| {
                ended = current.take();
                ended.is_some()
            });
            if let Some(loss) = ended.filter(|loss| loss.age().is_none_or(|age| age >= MIN_GAP)) {
                past.push_back((loss, (last, self.store.view().revision().0)));
            }
            if past.len() > MAX_GAPS {
                past.pop_front();
            }
        }
    }

    async fn keep_marker(&self) {
        let mut changes = self.current.subscribe();
        loop {
            let notified = changes.borrow_and_update().as_ref().map(|loss| loss.notified.clone());
            let marker = self.lost_since().zip(notified);
            let marker = marker.map(|(since, notified)| Marker { since: since.as_second(), notified });
            let (path, period) = (self.path.clone(), if marker.is_some() { MARKER_PERIOD } else { Duration::MAX });
            let written = tokio::task::spawn_blocking(move || match marker {
                Some(marker) => files::write(&path, serde_json::json!(marker).to_string().as_bytes()),
                None if path.exists() => files::remove(&path),
                None => Ok(()),
            });
            if let Ok(Err(error)) = written.await {
                warn!(%error, "saving the start of an outage failed; after a restart its length may be wrong");
            }
            let _ = timeout(period, changes.changed()).await;
        }
    }

    /// Tells one receiver of each long loss, and of its end.
    async fn notify(&self, index: usize) {
        let (receiver, group) = (&self.sender.receivers.all()[index], format!("quorum-{}", self.sender.master));
        let (mut changes, mut delay) = (self.current.subscribe(), Duration::ZERO);
        let was_told = changes.borrow().as_ref().is_some_and(|loss| loss.notified.contains(receiver.name()));
        let (mut told, mut end): (Option<Finding>, Option<Timestamp>) = (was_told.then(|| self.finding()), None);
        loop {
            let lasted = changes.borrow_and_update().as_ref().map(|loss| loss.noticed.elapsed());
            let mut message = Message::default();
            match (lasted, &told) {
                (None, Some(finding)) => {
                    message.resolved.push((finding.clone(), *end.get_or_insert_with(|| self.world.now())));
                }
                (Some(lasted), None) if lasted >= SEND_AFTER && self.must_notify() => {
                    message.opened.push(self.finding());
                }
                (Some(_), None) => {
                    sleep(RETRY.initial).await;
                    continue;
                }
                (None, None) | (Some(_), Some(_)) => {
                    end = None;
                    let _ = changes.changed().await;
                    continue;
                }
            }
            let opened = message.opened.first().cloned();
            if self.sender.send(receiver, &group, message).await.is_err() {
                delay = RETRY.next(delay);
                sleep(delay).await;
                continue;
            }
            (told, end, delay) = (opened, None, Duration::ZERO);
            self.current.send_if_modified(|loss| {
                told.is_some() && loss.as_mut().is_some_and(|loss| loss.notified.insert(receiver.name().to_owned()))
            });
        }
    }

    /// A fit leader reports a master that only lags.
    fn must_notify(&self) -> bool {
        let survey = self.store.recent_survey();
        let mut others = survey.descriptions.values().filter(|it| it.id != self.store.id());
        let has_leader = others.any(|it| it.role == "leader" && survey.unfit(it.id).is_none());
        let is_muted = mute::current(&self.store.view().snapshot(), self.world.now()).is_some();
        self.lost_since().is_some() && !has_leader && !is_muted && !self.store.is_expelled()
    }

    fn unreachable(&self) -> String {
        let members = self.store.status().members.into_iter();
        let silent = members.filter(|it| it.voter && !it.connected && it.member.id != self.store.id());
        silent.map(|it| it.member.name).collect::<Vec<_>>().join(", ")
    }

    fn finding(&self) -> Finding {
        let (name, unreachable) = (&self.sender.master, self.unreachable());
        let why = if unreachable.is_empty() { unreachable } else { format!(": it does not reach {unreachable}") };
        let remedy = "run `barque cluster status`, and start the other masters or repair their disks and links; \
                      if they are lost for good, see docs/operate/disaster-recovery.md#lost-quorum";
        let finding = Finding::new(Area::Masters, format!("{name} has no quorum{why}"), remedy);
        finding.coded("QuorumLost", Severity::Critical).about(name).began(self.lost_since())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out a critical alert from a master that has just resumed beside a healthy quorum.
    #[test]
    fn a_pause_counts_toward_the_gap_but_not_toward_its_message() {
        let resumed = Instant::now();
        let loss = Loss::after(10 * SEND_AFTER);
        assert!(loss.age() >= Some(10 * SEND_AFTER));
        assert!(loss.noticed + SEND_AFTER > resumed);
    }

    #[test]
    fn a_gap_begins_when_the_master_stopped_unless_it_had_begun_before() {
        let dir = tempfile::tempdir().unwrap();
        let since = || PreviousRun::read(dir.path()).marker.map(|it| it.since);
        assert_eq!(since(), None);
        let tail = std::fs::File::create(dir.path().join("log.tail")).unwrap();
        tail.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(500)).unwrap();
        for (marker, expected) in [("{", 500), (r#"{"since": 70, "notified": ["mail"]}"#, 70)] {
            files::write(&dir.path().join(MARKER), marker.as_bytes()).unwrap();
            assert_eq!(since(), Some(expected));
        }
        std::fs::File::open(dir.path().join(MARKER)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!(since(), Some(500), "a stale marker");
    }

    /// See `docs/internals/packaging.md`.
    #[test]
    fn the_marker_of_a_release_dates_the_gap() {
        let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
        let all = releases.map(|release| release.unwrap().path().join("no-quorum.json"));
        let files: Vec<_> = all.filter(|file| file.exists()).collect();
        assert!(!files.is_empty(), "no release has no-quorum.json");
        for file in files {
            let dir = tempfile::tempdir().unwrap();
            let tail = std::fs::File::create(dir.path().join("log.tail")).unwrap();
            tail.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(500)).unwrap();
            std::fs::copy(&file, dir.path().join("no-quorum.json")).unwrap();
            let marker = PreviousRun::read(dir.path()).marker.unwrap();
            assert_eq!(Some(marker.since), crate::released::read_json(&file)["since"].as_i64());
        }
    }
}
