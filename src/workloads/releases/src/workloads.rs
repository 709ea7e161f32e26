//! Rollbacks of single workloads that ask for it in an annotation, for users of kubectl and Helm.
//! Only the Pod template is restored: the last one that stayed healthy.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use barque_api::{Object, cron, hex};
use barque_pipeline::pipeline::Pipeline;
use barque_pipeline::pipeline::releases::{Policy, Release, health, previous_template};
use barque_runtime::{DutyContext, Index, Loop, LoopError, Pass};
use barque_store::tables::{Table, registry};
use barque_store::{Op, Record, Revision, Snapshot};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::time::Instant;
use tracing::warn;

use super::actions::{NAME, Progressing, TICK, is_transient, unblock, warn_about};
use super::judge::{Judge, Verdict};

const ENABLED: &str = "barque.dev/rollback-on-failure";
const HEALTH_TIMEOUT: &str = "barque.dev/health-timeout";
const STABLE_FOR: &str = "barque.dev/stable-for";
/// A Job's template cannot change.
const RESOURCES: [&str; 3] = ["deployments.apps", "statefulsets.apps", "daemonsets.apps"];
/// By the workload's uid.
const STATES: Table<State> = Table::new(registry::WORKLOAD_ROLLBACKS);
/// A template's first Pods can be this much older than our first look at it, as after an election.
const NOTICE_SECONDS: i64 = 60;
const DELETIONS_PER_TICK: usize = 100;
const TEMPLATE: &[&str] = &["spec", "template"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    /// A new template: it becomes the good one or is replaced.
    Trying,
    /// The good template is back. It is not replaced again, whatever happens.
    Restored,
    /// Nothing is to do until the template changes.
    Settled,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct State {
    /// The template to return to.
    good: Option<Value>,
    /// The digest of the template that `stage` is about; empty while none is rolled out.
    trying: String,
    /// When that template was first seen, in Unix seconds.
    since: i64,
    stage: Stage,
    /// What became of a template that failed. The timeline records this line when it appears.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
}

impl State {
    /// The state for a workload's present template.
    fn next(earlier: Option<Self>, workload: &Object, now: i64) -> Self {
        let template = workload.get(TEMPLATE);
        // These look healthy without running the template.
        let is_idle = workload.get(&["spec", "paused"]) == Some(&Value::Bool(true))
            || workload.integer(&["spec", "replicas"]) == Some(0)
            || workload.text(&["spec", "updateStrategy", "type"]) == "OnDelete";
        let digest = || hex::encode(&Sha256::digest(template.map(Value::to_string).unwrap_or_default()));
        let trying = if is_idle { String::new() } else { digest() };
        let good = match earlier {
            Some(earlier) if earlier.trying == trying => return earlier,
            earlier => earlier.and_then(|earlier| earlier.good),
        };
        let stage = if is_idle {
            Stage::Settled
        } else if good.as_ref() == template {
            Stage::Restored
        } else {
            Stage::Trying
        };
        Self { good, trying, since: now, stage, outcome: None }
    }
}

/// The policy in a workload's annotations, and the names of those that are invalid and left at their default.
fn policy_of(workload: &Object) -> (Policy, Vec<&'static str>) {
    let mut policy = Policy { rollback: true, ..Policy::default() };
    let mut invalid = Vec::new();
    for (name, range, field) in [
        (HEALTH_TIMEOUT, 1..=Policy::MAX_TIMEOUT_SECONDS, &mut policy.timeout_seconds),
        (STABLE_FOR, 0..=Policy::MAX_STABLE_SECONDS, &mut policy.stable_seconds),
    ] {
        let Some(text) = workload.annotation(name) else { continue };
        let duration = || u64::try_from(cron::go_duration(text)? / 1_000_000_000).ok();
        match text.parse::<u64>().ok().or_else(duration).filter(|seconds| range.contains(seconds)) {
            Some(seconds) => *field = seconds,
            None => invalid.push(name),
        }
    }
    (policy, invalid)
}

/// The key under which the index finds annotated workloads. Most are not, and are not decoded.
fn opt_in(record: &Record) -> Vec<Arc<str>> {
    let may_be = std::str::from_utf8(record.bytes()).is_ok_and(|text| text.contains(ENABLED));
    if may_be && record.object_once().annotation(ENABLED) == Some("true") {
        vec![Arc::from(ENABLED)]
    } else {
        Vec::new()
    }
}

pub struct Workloads {
    pipeline: Arc<Pipeline>,
    context: DutyContext,
    started: Instant,
    indexes: [Index; RESOURCES.len()],
    progressing: Progressing,
    /// By uid.
    judges: HashMap<String, Judge>,
    /// By uid: the version at which there was nothing to do.
    settled: HashMap<String, Revision>,
}

impl Loop for Workloads {
    const NAME: &'static str = "workload-rollbacks";
    const WATCHES: &'static [&'static str] = &RESOURCES;
    const REST: Duration = TICK;

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let view = pass.context.store.view();
        let snapshot = view.snapshot();
        let workloads: Vec<_> = self.indexes.iter().flat_map(|index| index.lookup(view, &snapshot, ENABLED)).collect();
        let mut progressing = std::mem::take(&mut self.progressing);
        for workload in &workloads {
            if self.settled.get(workload.uid()) != Some(&workload.revision()) {
                pass.again_after(TICK);
                if let Err(error) = self.look_at(&snapshot, workload, progressing.in_snapshot(&snapshot)).await {
                    pass.report(&*error);
                }
                tokio::task::yield_now().await;
            }
        }
        self.progressing = progressing;
        let obsolete = self.forget_others(&snapshot, &workloads);
        if !obsolete.is_empty() {
            pass.again_after(TICK);
            pass.context.commit(Vec::new(), obsolete).await?;
        }
        Ok(())
    }
}

impl Workloads {
    pub fn new(pipeline: Arc<Pipeline>, context: DutyContext) -> Self {
        Self {
            pipeline,
            context,
            started: Instant::now(),
            indexes: RESOURCES.map(|resource| Index::new(resource, opt_in)),
            progressing: Progressing::default(),
            judges: HashMap::new(),
            settled: HashMap::new(),
        }
    }

    /// Forgets workloads that are gone or no longer annotated, and returns the deletions of their records.
    fn forget_others(&mut self, snapshot: &Snapshot, workloads: &[Arc<Record>]) -> Vec<Op> {
        let uids: HashSet<&str> = workloads.iter().map(|workload| workload.uid()).collect();
        self.judges.retain(|uid, _| uids.contains(uid.as_str()));
        self.settled.retain(|uid, _| uids.contains(uid.as_str()));
        let obsolete = STATES.records(snapshot).filter(|state| !uids.contains(&*state.key().object.name));
        obsolete.take(DELETIONS_PER_TICK).map(|state| Op::Delete(state.key().clone())).collect()
    }

    async fn save(&self, workload: &Record, state: &State) -> Result<(), LoopError> {
        let is_saved = self.context.commit(Vec::new(), vec![STATES.put(workload.uid(), state)]).await?;
        if is_saved { Ok(()) } else { Err("this master is no longer the leader".into()) }
    }

    async fn look_at(&mut self, snapshot: &Snapshot, workload: &Record, releases: &[Release]) -> Result<(), LoopError> {
        let (object, uid, now) = (workload.object_once(), workload.uid(), self.context.world.now().as_second());
        let stored = STATES.get(snapshot, uid)?;
        let state = State::next(stored.clone(), &object, now);
        let (policy, invalid) = policy_of(&object);
        if stored.as_ref() != Some(&state) {
            self.judges.remove(uid);
            self.save(workload, &state).await?;
            if !invalid.is_empty() {
                let message = format!("Ignoring {}: expected a duration such as 90s", invalid.join(" and "));
                warn_about(&self.context, workload, "InvalidRollbackPolicy", &message).await;
            }
            return Ok(());
        }
        if state.stage == Stage::Settled || object.is_terminating() {
            self.settled.insert(uid.to_owned(), workload.revision());
            return Ok(());
        }
        if state.stage == Stage::Restored {
            unblock(&self.context, snapshot, workload).await;
        }
        let states = [(object.name().to_owned(), health(snapshot, workload, state.since - NOTICE_SECONDS, now))];
        let judge = self.judges.entry(uid.to_owned()).or_default();
        let moment = judge.moment(self.started, state.since, now);
        let verdict = judge.judge_in(snapshot, &states, policy, moment);
        // A release that is watching decides first. Otherwise it would take our rollback for its success.
        let is_in_release = || releases.iter().flat_map(|it| &it.objects).any(|it| it.applied && it.uid == uid);
        match verdict {
            Verdict::Undecided => Ok(()),
            Verdict::Healthy => {
                let good = object.get(TEMPLATE).cloned();
                self.save(workload, &State { good, stage: Stage::Settled, ..state }).await
            }
            Verdict::Failed(reason) if state.stage == Stage::Restored => {
                let outcome = Some(format!("{} also fails with its earlier template: {reason}", workload.key()));
                self.save(workload, &State { stage: Stage::Settled, outcome, ..state }).await
            }
            Verdict::Failed(_) if is_in_release() => Ok(()),
            Verdict::Failed(reason) => self.revert(snapshot, workload, state, &reason, moment.is_late(policy)).await,
        }
    }

    async fn revert(
        &self,
        snapshot: &Snapshot,
        workload: &Record,
        mut state: State,
        reason: &str,
        is_late: bool,
    ) -> Result<(), LoopError> {
        if state.good.is_none() {
            // Saved first, so that the restored template is recognized and never replaced by the failed one.
            state.good = previous_template(snapshot, workload);
            if state.good.is_some() {
                self.save(workload, &state).await?;
            }
        }
        let key = workload.key();
        let refusal = match &state.good {
            None => "there is no earlier template".to_owned(),
            Some(_) if is_late => "it is too late after the change".to_owned(),
            Some(good) => {
                let request = self.pipeline.context_of(NAME, Some(self.context.token.term()));
                match self.pipeline.restore_template(&request, workload, good).await {
                    Ok(None) => return Ok(()),
                    Ok(Some(restored)) => {
                        warn!(resource = %key.resource, workload = %key.object, reason, "workload rolled back");
                        // Admission may have made another template of it, which is not tried either.
                        let next = State::next(Some(state.clone()), &restored, self.context.world.now().as_second());
                        let outcome = Some(format!("{key} was rolled back: {reason}"));
                        let saved = self.save(workload, &State { stage: Stage::Restored, outcome, ..next }).await;
                        let message = format!("Restored the previous Pod template: {reason}");
                        warn_about(&self.context, workload, "RolledBack", &message).await;
                        return saved;
                    }
                    Err(error) if is_transient(&error) => return Err(format!("rolling back {key}: {error}").into()),
                    Err(error) => error.message,
                }
            }
        };
        warn!(resource = %key.resource, workload = %key.object, reason, %refusal, "workload not rolled back");
        let outcome = Some(format!("{key} failed and was not rolled back, as {refusal}: {reason}"));
        self.save(workload, &State { stage: Stage::Settled, outcome, ..state }).await?;
        warn_about(&self.context, workload, "RollbackFailed", &format!("Not rolled back, as {refusal}: {reason}"))
            .await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn workload(template: &str, paused: bool) -> Object {
        Object::from_value(json!({"spec": {"template": template, "paused": paused}})).unwrap()
    }

    #[test]
    fn each_new_template_is_tried_once_it_rolls_out() {
        let first = State::next(None, &workload("a", false), 1);
        assert_eq!(first.stage, Stage::Trying);
        let good = State { good: Some(json!("a")), stage: Stage::Settled, ..first };
        assert_eq!(State::next(Some(good.clone()), &workload("a", false), 2), good);

        let paused = State::next(Some(good), &workload("b", true), 3);
        assert_eq!(paused.stage, Stage::Settled);
        let resumed = State::next(Some(paused), &workload("b", false), 4);
        assert_eq!((resumed.stage, resumed.since, &resumed.good), (Stage::Trying, 4, &Some(json!("a"))));
        assert_eq!(State::next(Some(resumed), &workload("a", false), 5).stage, Stage::Restored);
    }

    #[test]
    fn durations_are_seconds_or_have_units() {
        let read = |timeout: &str, stable: &str| {
            let annotations = json!({HEALTH_TIMEOUT: timeout, STABLE_FOR: stable});
            let (policy, invalid) =
                policy_of(&Object::from_value(json!({"metadata": {"annotations": annotations}})).unwrap());
            (policy.timeout_seconds, policy.stable_seconds, invalid.len())
        };
        assert_eq!(read("2m", "0"), (120, 0, 0));
        assert_eq!(read("0", "soon"), (300, 15, 2));
    }
}
