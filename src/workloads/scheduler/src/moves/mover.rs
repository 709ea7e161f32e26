//! The leader's loop around the [`Planner`]: its pace, and its writes.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::Reason;
use barque_runtime::duty::is_undecided;
use barque_runtime::events::{EventFilter, record_events};
use barque_runtime::{Duty, DutyContext, EventNote, EventSource, EventType, Loop, LoopError, Pass, Revision, drive};
use barque_store::aside;
use tokio::time::Instant;
use tracing::debug;

use super::planner::{Action, Planner, StuckPods};
use crate::profile::Profiles;

const NAME: &str = "pod-moves";
const SOURCE: EventSource = EventSource(NAME);
const BUSY_PERIOD: Duration = Duration::from_secs(1);
const IDLE_PERIOD: Duration = Duration::from_secs(10);
/// The pause after a look at all Pods, as a multiple of the time that it took, and its limit.
const REST_PER_WORK: u32 = 20;
const MAX_REST: Duration = Duration::from_secs(20);
/// The same for the check of the spread, while no node returns and no move ends.
const IDLE_REST_PER_WORK: u32 = 200;
const MAX_IDLE_REST: Duration = Duration::from_mins(5);

/// The leader's controller `pod-moves`. It always completes the moves that `barque schedule rebalance` begins.
#[derive(Debug)]
pub struct Mover {
    profiles: Arc<Profiles>,
    /// Whether it spreads replicas again.
    pub rebalances: bool,
    /// Whether it moves Pods that cannot start, and ranks unreliable nodes last.
    pub replaces_stuck_pods: bool,
}

impl Mover {
    /// One that begins no moves, for the scheduler's profiles.
    pub fn new(profiles: Arc<Profiles>) -> Self {
        Self { profiles, rebalances: false, replaces_stuck_pods: false }
    }
}

#[async_trait]
impl Duty for Mover {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        // A new leader has more urgent work.
        let at = Instant::now() + BUSY_PERIOD;
        let (planner, filter) = (Planner::default(), EventFilter::default());
        drive(Run { options: self, planner, filter, seen: None, look_at: at, spread_at: at }, &context).await;
    }
}

struct Run<'a> {
    options: &'a Mover,
    planner: Planner,
    filter: EventFilter,
    /// The last change of a Pod at the last look.
    seen: Option<Revision>,
    look_at: Instant,
    spread_at: Instant,
}

impl Loop for Run<'_> {
    const NAME: &'static str = NAME;
    const WATCHES: &'static [&'static str] = &["nodes", "pods"];
    const REST: Duration = BUSY_PERIOD;

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let (context, at, steady) = (pass.context, Instant::now(), self.planner.nodes.steady_count);
        let snapshot = context.store.view().snapshot();
        let taints = self.planner.nodes.observe(&snapshot, self.options.replaces_stuck_pods, at, context.world.now());
        for write in taints {
            if let Err(error) = context.client.write(context.token.term(), SOURCE, write).await
                && !matches!(error.reason, Reason::Conflict | Reason::NotFound)
            {
                pass.report(&error);
            }
        }
        if self.planner.nodes.steady_count > steady {
            self.spread_at = at;
        }
        let changed = Some(snapshot.changed("pods"));
        let is_due = changed != self.seen || self.planner.is_waiting || self.spreads(at);
        if is_due && at >= self.look_at {
            self.seen = changed;
            self.look(context).await;
        }
        pass.again_after(if is_due { BUSY_PERIOD } else { IDLE_PERIOD });
        Ok(())
    }
}

impl Run<'_> {
    fn spreads(&self, at: Instant) -> bool {
        self.options.rebalances && self.planner.nodes.steady_count > 0 && at >= self.spread_at
    }

    async fn look(&mut self, context: &DutyContext) {
        let at = Instant::now();
        let steps = aside(|| self.planner.advance(&context.store.view().snapshot(), at, context.world.now()));
        let mut work = at.elapsed();
        if !steps.is_empty() {
            self.spread_at = at;
        }
        // Before any search, during which these decisions would grow stale.
        self.execute(context, steps).await;
        let (snapshot, at, now) = (context.store.view().snapshot(), Instant::now(), context.world.now());
        let spreads = self.spreads(at);
        let begun = aside(|| {
            let stuck = if self.options.replaces_stuck_pods {
                self.planner.find_stuck(&snapshot, now)
            } else {
                StuckPods::new()
            };
            self.planner.begin(&snapshot, &self.options.profiles, &stuck, spreads, at, now)
        });
        work += at.elapsed();
        self.look_at = Instant::now() + (work * REST_PER_WORK).min(MAX_REST);
        if spreads {
            self.spread_at = at + (work * IDLE_REST_PER_WORK).clamp(IDLE_PERIOD, MAX_IDLE_REST);
        }
        self.execute(context, begun).await;
    }

    /// A refusal, as by a quota, concerns one workload: it is an Event there, and no problem of the cluster.
    async fn execute(&self, context: &DutyContext, actions: Vec<Action>) {
        let mut notes = Vec::new();
        for Action { writes, mut note } in actions {
            for write in writes {
                let Err(error) = context.client.write(context.token.term(), SOURCE, write).await else { continue };
                debug!(%error, "a write for a Pod's move failed");
                if is_undecided(&error) {
                    context.settle().await;
                }
                let message = format!("Error moving a Pod: {error}");
                note = note.filter(|_| error.reason != Reason::Conflict).map(|note| EventNote {
                    kind: EventType::Warning,
                    reason: "FailedMove",
                    message,
                    ..note
                });
                break;
            }
            notes.extend(note);
        }
        record_events(context, &self.filter, SOURCE, "", notes).await;
    }
}
