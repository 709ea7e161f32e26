//! Why a running master cannot serve, and what an operator can do about it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use barque_raft_model::majority;
use tokio::time::Instant;
use tracing::warn;

use crate::store::Core;
use crate::store::beginning::Stage;

/// Longer than an ordinary bootstrap takes.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

const RECOVER: &str = "stop the master with the newest data and run `barque recover --config FILE` there";

impl Core {
    /// Why the state here must not be shown to clients.
    pub(crate) fn doubt(&self) -> Option<String> {
        if self.condemned.is_cancelled() {
            Some("its data cannot be used any more".to_owned())
        } else if let Some(original) = self.guard.original() {
            Some(format!("it is a duplicate of the master at {original}"))
        } else if self.differs_from_leader.load(Ordering::Relaxed) {
            Some("its state differs from the leader's, and no majority confirms either".to_owned())
        } else {
            self.bootstrap_conflict()
        }
    }

    /// See `Store::diagnosis`.
    pub(crate) fn diagnosis(&self) -> Option<String> {
        if self.beginning.stage() != Stage::Blank {
            return self.doubt().or_else(|| self.lost_quorum());
        }
        let obstacle = self.beginning.obstacle.lock().as_ref().map(ToString::to_string);
        let obstacle = obstacle.as_deref().unwrap_or("no leader has admitted it yet");
        Some(format!(
            "this master has no data and waits: {obstacle}; if a majority of the voters lost their data, {RECOVER}"
        ))
    }

    fn lost_quorum(&self) -> Option<String> {
        let (voters, told) = (self.voters(), self.observed.fresh());
        let empty = voters.iter().filter(|id| told.get(id).is_some_and(|told| told.stage == Stage::Blank)).count();
        let is_lost = empty > 0 && voters.len() - empty < majority(voters.len());
        (is_lost && self.beginning.stage() == Stage::Member)
            .then(|| format!("quorum is lost: {empty} of {} voters have no data; {RECOVER}", voters.len()))
    }
}

/// Logs the diagnosis when it changes, and repeats it while it holds.
pub(crate) async fn log(core: Arc<Core>) {
    let mut logged: Option<(String, Instant)> = None;
    loop {
        core.schedule.tick(CHECK_INTERVAL).await;
        let Some(reason) = core.diagnosis() else { continue };
        if logged.as_ref().is_none_or(|(last, at)| *last != reason || at.elapsed() >= REPEAT_INTERVAL) {
            warn!(reason, "this master cannot serve");
            logged = Some((reason, Instant::now()));
        }
    }
}
