//! The leader undoes a change of settings that could lock its author out, unless the author confirms it in time.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_admin::settings::CONFIRM_SECONDS;
use barque_raft::RaftStore;
use barque_runtime::{Duty, DutyContext, Loop, LoopError, Pass, drive};
use tokio::time::Instant;
use tracing::warn;

use super::reports;
use super::versions::{self, AUTHOR, VERSIONS};

const NAME: &str = "settings-undo";
/// Between two looks at the masters' progress.
const PERIOD: Duration = Duration::from_secs(1);
/// An unconfirmed version is undone after this long, even if masters are still to apply it.
const MAX_UNCONFIRMED: Duration = Duration::from_mins(10);

/// The controller. It cannot be switched off.
pub fn duty(store: &RaftStore) -> Arc<dyn Duty> {
    Arc::new(Undo { store: store.clone(), timer: None })
}

#[derive(Clone)]
struct Undo {
    store: RaftStore,
    /// A new leader begins to count anew.
    timer: Option<Timer>,
}

#[derive(Clone, Copy)]
struct Timer {
    version: u64,
    seen: Instant,
    /// When a master was last known not to have applied it.
    incomplete: Instant,
}

#[async_trait]
impl Duty for Undo {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        drive(self.clone(), &context).await;
    }
}

impl Loop for Undo {
    const NAME: &'static str = NAME;
    const WATCHES: &'static [&'static str] = &[VERSIONS];

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let snapshot = pass.context.store.view().snapshot();
        let Some(latest) = versions::latest(&snapshot)?.filter(|latest| latest.unconfirmed) else { return Ok(()) };
        pass.again_after(PERIOD);
        let (now, version) = (Instant::now(), latest.version);
        self.timer.take_if(|timer| timer.version != version);
        let timer = self.timer.get_or_insert(Timer { version, seen: now, incomplete: now });
        if !reports::behind(&self.store, version).is_empty()
            && reports::failed_master(&reports::published(&self.store), version).is_none()
        {
            timer.incomplete = now;
        }
        if (now - timer.incomplete).as_secs() < CONFIRM_SECONDS && now - timer.seen < MAX_UNCONFIRMED {
            return Ok(());
        }
        let before = versions::all(&snapshot)?.into_iter().rev().nth(1).unwrap_or_default();
        let note = format!("undo of version {version}, which its author did not confirm");
        let undo = versions::next(&snapshot, &pass.context.world, AUTHOR, &note, before.settings)?;
        // It fails if a confirmation came first.
        let (preconditions, ops) = versions::append(&snapshot, &undo);
        if pass.context.commit(preconditions, ops).await? {
            warn!(version, user = latest.user, "undid a change of settings that was not confirmed");
        }
        Ok(())
    }
}
