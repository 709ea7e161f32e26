//! The loop that drives one mount to its goal, with backoff and events.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_api::validation::Fields as _;
use barque_model::backoff::Backoff;
use parking_lot::{MappedMutexGuard, MutexGuard};
use tokio::sync::Notify;

use crate::csi::api::{self, Tokens};
use crate::csi::interrupt::InterruptibleHost;
use crate::csi::manager::{Goal, Mount};
use crate::csi::record::Record;
use crate::csi::{Error, Manager, Volume, paths};

/// Delays between failed calls to a driver.
pub const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_mins(2));
/// The longest pause while waiting for an attachment, a driver or a master.
const MAX_POLL: Duration = Duration::from_secs(4);
/// Polls before the first event about a wait (about 4 s), and between later ones.
pub const QUIET_POLLS: u32 = 4;
pub const POLLS_PER_EVENT: u32 = 30;
/// Attaching a cloud disk often takes half a minute.
pub const QUIET_ATTACH_POLLS: u32 = 19;
const REPUBLISH_PERIOD: Duration = Duration::from_mins(1);

/// The pause after so many polls.
pub fn poll_delay(polls: u32) -> Duration {
    BACKOFF.delay(polls).min(MAX_POLL)
}

/// The message of the event about a failed operation.
pub fn failure_message(operation: &str, volume: &Volume, error: &Error) -> String {
    format!("{operation} failed for volume {:?} : {}", volume.name, error.text())
}

pub struct Task {
    pub manager: Arc<Manager>,
    /// For all API requests.
    pub host: InterruptibleHost,
    pub target: PathBuf,
    pub operation: Arc<tokio::sync::Mutex<()>>,
    pub tokens: Tokens,
    wake: Arc<Notify>,
    /// The last goal's volume, for events.
    volume: Option<Arc<Volume>>,
    /// The size for which the claim is known to need nothing from this node.
    settled_size: Option<i64>,
    failures: u32,
    polls: u32,
}

impl Task {
    pub fn new(manager: Arc<Manager>, mount: &Mount) -> Self {
        Self {
            host: InterruptibleHost { manager: Arc::clone(&manager), operation: Arc::clone(&mount.operation) },
            manager,
            target: mount.record.target.clone(),
            operation: Arc::clone(&mount.operation),
            tokens: Tokens::default(),
            wake: Arc::clone(&mount.wake),
            volume: None,
            settled_size: None,
            failures: 0,
            polls: 0,
        }
    }

    pub async fn run(mut self) {
        loop {
            let pause = match self.goal() {
                Goal::Unknown => Duration::MAX,
                Goal::Mounted(volume) => {
                    self.volume = Some(Arc::clone(&volume));
                    let result = self.maintain(&volume).await;
                    result.unwrap_or_else(|error| self.failed("FailedMount", "MountVolume.SetUp", &error))
                }
                Goal::Unmounted => match self.tear_down().await {
                    Ok(()) if self.finish() => return,
                    Ok(()) => Duration::ZERO,
                    Err(error) => self.failed("FailedUnMount", "UnmountVolume.TearDown", &error),
                },
            };
            if tokio::time::timeout(pause, self.wake.notified()).await.is_ok() {
                self.reset_backoff();
            }
        }
    }

    fn goal(&self) -> Goal {
        let mut mount = self.mount();
        if matches!(mount.goal, Goal::Unmounted) {
            // Under the same lock, so that a Pod that comes back waits for a new mount.
            mount.record.ready = None;
        }
        mount.goal.clone()
    }

    /// Leaves the table, unless the volume is wanted again.
    fn finish(&self) -> bool {
        let pod_uid = self.record().pod_uid;
        let mut mounts = self.manager.mounts.lock();
        if !matches!(mounts[&self.target].goal, Goal::Unmounted) {
            return false;
        }
        mounts.remove(&self.target);
        drop(mounts);
        self.manager.released.notify_one();
        self.manager.host.changed(&pod_uid);
        true
    }

    /// Mounts, republishes and expands as needed. Returns the time until the next round.
    async fn maintain(&mut self, volume: &Volume) -> Result<Duration, Error> {
        if let Some(source) = &volume.built_in {
            return source.maintain(self, volume).await;
        }
        let spec = api::driver_spec(&self.host, &volume.source.driver).await?;
        let (first, republish) = (self.record().ready.is_none(), spec.flag("requiresRepublish"));
        if first || republish {
            self.set_up(volume, &spec, first).await?;
        }
        let pause = self.settle(volume, first).await?;
        Ok(if republish { pause.min(REPUBLISH_PERIOD) } else { pause })
    }

    /// Expands a published volume as needed, and marks it ready if `first`. Returns the time until the next round.
    pub async fn settle(&mut self, volume: &Volume, first: bool) -> Result<Duration, Error> {
        let expanded = if self.settled_size == Some(volume.size()) { Ok(true) } else { self.expand(volume).await };
        if first {
            // A volume that cannot grow is still usable.
            self.mark_ready().await?;
            self.manager.host.changed(volume.pod_uid());
        }
        let pause = match expanded {
            Ok(true) => {
                (self.settled_size, self.failures, self.polls) = (Some(volume.size()), 0, 0);
                Duration::MAX
            }
            Ok(false) => self.retry(),
            Err(error) => self.failed("VolumeResizeFailed", "NodeExpandVolume.NodeExpandVolume", &error),
        };
        Ok(pause)
    }

    /// The pause after a failure to mount that may end at any moment. Only some are reported.
    pub fn retry_soon(&mut self, error: &Error) -> Duration {
        let report = self.failures < QUIET_POLLS || self.failures.is_multiple_of(POLLS_PER_EVENT);
        let pause = if report { self.failed("FailedMount", "MountVolume.SetUp", error) } else { self.retry() };
        pause.min(MAX_POLL)
    }

    pub fn reset_backoff(&mut self) {
        (self.failures, self.polls) = (0, 0);
    }

    fn retry(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        BACKOFF.delay(self.failures)
    }

    /// Reports a failure, and returns the pause before the next attempt.
    fn failed(&mut self, reason: &str, operation: &str, error: &Error) -> Duration {
        let (pause, report) = if error.is_waiting() {
            let polls = self.polls;
            self.polls = polls.wrapping_add(1);
            let quiet = if matches!(error, Error::NotAttached(_)) { QUIET_ATTACH_POLLS } else { QUIET_POLLS };
            (poll_delay(polls), polls % POLLS_PER_EVENT == quiet && self.record().ready.is_none())
        } else {
            (self.retry(), true)
        };
        if report {
            tracing::warn!(path = %self.target.display(), operation, error = error.text(), "CSI operation failed");
            if let Some(volume) = &self.volume {
                self.manager.host.event(&volume.pod, "Warning", reason, &failure_message(operation, volume, error));
            }
        }
        pause
    }

    pub fn mount(&self) -> MappedMutexGuard<'_, Mount> {
        MutexGuard::map(self.manager.mounts.lock(), |all| {
            all.get_mut(&self.target).expect("only its task removes a mount")
        })
    }

    pub fn record(&self) -> Record {
        self.mount().record.clone()
    }

    /// Changes the record: on disk first, then in the table.
    pub async fn save(&self, change: impl Fn(&mut Record)) -> Result<(), Error> {
        let (mut record, dir) = (self.record(), self.manager.settings.state_dir.clone());
        change(&mut record);
        paths::blocking(move || record.save(&dir)).await?;
        change(&mut self.mount().record);
        Ok(())
    }
}
