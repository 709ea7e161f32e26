//! Watches the newest revision of each release until it is healthy, has failed or is rolled back.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use barque_api::failure_output::FailureOutput;
use barque_api::manifest::RevisionDetails;
use barque_api::{Object, StatusError};
use barque_apiserver::NodeProxy;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::releases::health::{Unserved, stale_configuration, suspect};
use barque_pipeline::pipeline::releases::{
    Changed, Health, Member, Phase, RELEASES, Release, Undo, has_health, health,
};
use barque_pipeline::pipeline::{Pipeline, RequestContext, is_stale_term, releases};
use barque_runtime::{DutyContext, Loop, LoopError, Pass};
use barque_store::tables::DecodeError;
use barque_store::{Key, Precondition, Record, RequestId, Snapshot, StoreError, View};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tracing::{info, warn};

use super::actions::{NAME, Progressing, TICK, is_transient, unblock, warn_about};
use super::baseline::Baseline;
use super::judge::{self, Judge, Verdict};
use super::output;

const MAX_CONCURRENT_ROLLBACKS: usize = 8;
/// In the message of a healthy revision.
const MAX_WARNINGS: usize = 10;
/// How long a rollback is repeated, as while a webhook is down.
const RETRY_TIMEOUT: Duration = Duration::from_mins(5);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// A progressing revision, with the undecided ones before it.
struct Rollout {
    /// Each workload with what these revisions did to it, newest first.
    workloads: Vec<(Member, Vec<Changed>)>,
    /// The revision that a rollback returns to.
    to: u64,
    baseline: Baseline,
    has_changes: bool,
    /// When the first of them was applied, in Unix seconds.
    since: i64,
    /// The last states of Jobs that are gone.
    finished: HashMap<Key, Option<Arc<Record>>>,
    judge: Judge,
    /// The task that records its failure, or rolls it back.
    ending: Option<AbortHandle>,
}

impl Rollout {
    fn of(snapshot: &Snapshot, head: &Release) -> Result<Self, DecodeError> {
        let all = releases::read_list(snapshot, &head.namespace, Some(head.name.as_str()))?;
        let revisions = releases::undecided(&all);
        let mut changes = releases::changes(snapshot, revisions).unwrap_or_default();
        let baseline = Baseline::of(&changes);
        let mut members = BTreeMap::new();
        for member in revisions.iter().flat_map(|release| &release.objects) {
            // A later revision may have pruned it.
            let remains = || head.objects.iter().any(|it| it.uid == member.uid);
            if member.applied && has_health(&member.storage) && remains() {
                members.insert(member.key(), member.clone());
            }
        }
        let first = revisions.first().unwrap_or(head);
        let with_steps = |(key, member): (Key, Member)| (member, changes.remove(&key).unwrap_or_default());
        Ok(Self {
            workloads: members.into_iter().map(with_steps).collect(),
            to: first.revision.saturating_sub(1),
            baseline,
            has_changes: revisions.iter().any(|release| release.changed > 0),
            since: first.created,
            finished: HashMap::new(),
            judge: Judge::default(),
            ending: None,
        })
    }

    /// The workloads by name, and why the health of the others says nothing about the release.
    fn live(&mut self, view: &View, snapshot: &Snapshot) -> (Vec<(String, Arc<Record>)>, Vec<String>) {
        let (mut live, mut unjudged) = (Vec::new(), Vec::new());
        for (member, steps) in &self.workloads {
            let (key, name) = (member.key(), &member.display);
            let present = snapshot.get(&key).filter(|it| it.uid() == member.uid && !it.object().is_terminating());
            if present.is_none() && member.storage == "jobs.batch" && !self.finished.contains_key(&key) {
                self.finished.insert(key.clone(), last_state(view, member));
            }
            match (present, self.finished.get(&key)) {
                (Some(record), _) => match foreign_change(steps, record.object()) {
                    Some(why) => unjudged.push(format!("{name}: {why}")),
                    None => live.push((name.clone(), Arc::clone(record))),
                },
                (None, Some(Some(job))) => live.push((name.clone(), Arc::clone(job))),
                (None, _) => unjudged.push(format!("{name}: it was deleted or replaced")),
            }
        }
        (live, unjudged)
    }
}

/// A Job that has finished and is gone, as with `ttlSecondsAfterFinished`.
fn last_state(view: &View, job: &Member) -> Option<Arc<Record>> {
    let mut versions = view.changes_of(&job.key()).0.into_iter().map(|event| Arc::clone(&event.record));
    versions.find(|record| record.uid() == job.uid && releases::has_finished(record.object()))
}

/// What somebody else has done to a workload, so that it no longer runs what the revisions applied.
fn foreign_change(steps: &[Changed], live: &Object) -> Option<String> {
    if let Undo::Conflict(why) = releases::undo(steps, Some(live)) {
        return Some(why);
    }
    let applied = &steps.first()?.after.as_ref()?["spec"];
    let idle = [("paused", json!(true)), ("suspend", json!(true)), ("replicas", json!(0))];
    let (field, _) = idle.iter().find(|(field, it)| live.get(&["spec", field]) == Some(it) && applied[field] != *it)?;
    Some(format!("spec.{field} was changed since"))
}

pub struct Revisions {
    pipeline: Arc<Pipeline>,
    nodes: Option<Arc<dyn NodeProxy>>,
    context: DutyContext,
    started: Instant,
    progressing: Progressing,
    rollouts: HashMap<Key, Rollout>,
    endings: JoinSet<()>,
    /// Held for one attempt, so that rollbacks that keep failing do not keep others waiting.
    permits: Arc<Semaphore>,
}

impl Revisions {
    pub fn new(pipeline: Arc<Pipeline>, nodes: Option<Arc<dyn NodeProxy>>, context: DutyContext) -> Self {
        Self {
            pipeline,
            nodes,
            context,
            started: Instant::now(),
            progressing: Progressing::default(),
            rollouts: HashMap::new(),
            endings: JoinSet::new(),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_ROLLBACKS)),
        }
    }

    async fn look_at(&mut self, snapshot: &Snapshot, head: &Release) -> Result<(), StoreError> {
        let context = &self.context;
        let rollout = match self.rollouts.entry(head.key()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Rollout::of(snapshot, head)?),
        };
        if rollout.ending.as_ref().is_some_and(|task| !task.is_finished()) {
            return Ok(());
        }
        let now = context.world.now().as_second();
        let (live, unjudged) = rollout.live(context.store.view(), snapshot);
        let mut states: Vec<(String, Health)> = Vec::new();
        for (name, workload) in &live {
            if head.undoes.is_some() {
                unblock(context, snapshot, workload).await;
            }
            states.push((name.clone(), health(snapshot, workload, rollout.since, now)));
        }
        let is_up = unjudged.is_empty() && states.iter().all(|(_, it)| matches!(it, Health::Healthy { .. }));
        let mut unserved = if is_up { self.pipeline.unserved(snapshot, head) } else { Unserved::default() };
        if !unserved.problems.is_empty() {
            // What a rollback would not fix counts last, so that it does not end the watch over the workloads.
            states.extend(unserved.take_new(&self.pipeline.unserved(&rollout.baseline.over(snapshot), head)));
        }
        let moment = rollout.judge.moment(self.started, head.created, now);
        let reason = match rollout.judge.judge_in(snapshot, &states, head.policy, moment) {
            Verdict::Undecided => return Ok(()),
            Verdict::Healthy if unjudged.is_empty() => {
                // An earlier leader may have been about to roll it back.
                let mut details = RevisionDetails { output: None, ..head.details.clone() };
                let (phase, message) = match Judge::default().judge(&unserved.problems, head.policy, moment) {
                    Verdict::Undecided => return Ok(()),
                    Verdict::Healthy => {
                        let warnings = stale_configuration(snapshot, head)?.into_iter().chain(unserved.warnings);
                        details.warnings = warnings.take(MAX_WARNINGS).collect();
                        (Phase::Healthy, healthy_message(head, &details.warnings))
                    }
                    Verdict::Failed(reason) => {
                        details.is_preexisting = true;
                        (Phase::Failed, format!("{reason}; going back one revision would not fix that"))
                    }
                };
                return settle(context, head, phase, message, |_| details).await;
            }
            // Nothing is rolled back: the change may be somebody's repair.
            Verdict::Healthy => {
                return fail(context, head, format!("not checked: {}", unjudged.join("; ")), None).await;
            }
            Verdict::Failed(reason) => reason,
        };
        let stays_with = if !head.policy.rollback {
            Some(reason.clone())
        } else if !rollout.has_changes {
            Some(format!("{reason}; it changed nothing that could be rolled back"))
        } else {
            moment.is_late(head.policy).then(|| format!("{reason}; not rolled back: no leader watched it in time"))
        };
        let explaining = live.iter().filter(|(name, _)| judge::may_explain(&states, name));
        let explaining: Vec<Arc<Record>> = explaining.map(|(_, workload)| Arc::clone(workload)).collect();
        let source = self.nodes.clone().zip(suspect(snapshot, &explaining));
        let culprit =
            live.into_iter().find(|(name, _)| judge::culprit(&states) == Some(name.as_str())).map(|(_, it)| it);
        let (pipeline, permits) = (Arc::clone(&self.pipeline), Arc::clone(&self.permits));
        let (context, head, to) = (context.clone(), head.clone(), rollout.to);
        // In a task, so that a slow node keeps no other release waiting.
        rollout.ending = Some(self.endings.spawn(async move {
            let output = match source {
                Some((nodes, container)) => Some(output::read(&*nodes, container).await),
                None => None,
            };
            let (namespace, release, revision) = (&head.namespace, &head.name, head.revision);
            if let Some(message) = stays_with {
                if let Err(error) = fail(&context, &head, message, output).await {
                    warn!(%namespace, %release, revision, %error, "cannot record a release's failure; retrying");
                }
                return;
            }
            // The rollback matters more.
            if let Err(error) = keep_output(&context, &head, output).await {
                warn!(%namespace, %release, revision, %error, "cannot keep the output of a failed release");
            }
            roll_back(pipeline, permits, context, head, to, reason, culprit).await;
        }));
        Ok(())
    }
}

impl Loop for Revisions {
    const NAME: &'static str = NAME;
    const WATCHES: &'static [&'static str] = &[RELEASES];
    const REST: Duration = TICK;

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let (snapshot, term) = (self.context.store.view().snapshot(), self.context.token.term());
        if !releases::is_watched(&snapshot, term) {
            self.context.commit(Vec::new(), vec![releases::watcher(term)]).await?;
        }
        while self.endings.try_join_next().is_some() {}
        let mut progressing = std::mem::take(&mut self.progressing);
        let heads = progressing.in_snapshot(&snapshot);
        let keys: HashSet<Key> = heads.iter().map(Release::key).collect();
        self.rollouts.retain(|key, _| keys.contains(key));
        for head in heads {
            pass.again_after(TICK);
            if let Err(error) = self.look_at(&snapshot, head).await {
                pass.report(&error);
            }
            tokio::task::yield_now().await;
        }
        for error in &progressing.undecodable {
            pass.report(error);
        }
        self.progressing = progressing;
        Ok(())
    }
}

/// A revision's first message and its warnings.
fn healthy_message(head: &Release, warnings: &[String]) -> String {
    let first = (!head.message.is_empty()).then(|| head.message.clone());
    first.into_iter().chain(warnings.iter().map(|it| format!("warning: {it}"))).collect::<Vec<_>>().join("; ")
}

/// A revision as it is now, and the precondition that it stays so; `None` if it is no longer progressing.
fn still_progressing(context: &DutyContext, head: &Release) -> Result<Option<(Release, Precondition)>, DecodeError> {
    let snapshot = context.store.view().snapshot();
    let Some(record) = snapshot.get(&head.key()) else { return Ok(None) };
    let (current, unchanged) = (Release::decode(record)?, Precondition::Revision(head.key(), record.revision()));
    Ok((current.phase == Phase::Progressing).then_some((current, unchanged)))
}

/// Stores the output with a revision that is about to be rolled back.
async fn keep_output(context: &DutyContext, head: &Release, output: Option<FailureOutput>) -> Result<(), StoreError> {
    let (Some(output), Some((mut current, unchanged))) = (output, still_progressing(context, head)?) else {
        return Ok(());
    };
    current.details.output = Some(output);
    context.commit(vec![unchanged], vec![current.put()]).await?;
    Ok(())
}

/// Without `output`, the revision keeps what it has.
async fn fail(
    context: &DutyContext,
    head: &Release,
    message: String,
    output: Option<FailureOutput>,
) -> Result<(), StoreError> {
    let with_output = |details: RevisionDetails| RevisionDetails { output: output.or(details.output), ..details };
    settle(context, head, Phase::Failed, message, with_output).await
}

/// Ends a revision's watch, unless a newer revision has done so. `details` gets the stored ones.
async fn settle(
    context: &DutyContext,
    head: &Release,
    phase: Phase,
    message: String,
    details: impl FnOnce(RevisionDetails) -> RevisionDetails,
) -> Result<(), StoreError> {
    let Some((current, unchanged)) = still_progressing(context, head)? else { return Ok(()) };
    let settled = Release { phase, message, details: details(current.details), ..current };
    if context.commit(vec![unchanged], vec![settled.put()]).await? {
        let Release { namespace, name, revision, message: reason, .. } = settled;
        info!(%namespace, release = %name, revision, ?phase, %reason, "release finished");
    }
    Ok(())
}

async fn roll_back(
    pipeline: Arc<Pipeline>,
    permits: Arc<Semaphore>,
    context: DutyContext,
    head: Release,
    to: u64,
    reason: String,
    culprit: Option<Arc<Record>>,
) {
    let (namespace, release, revision) = (&head.namespace, &head.name, head.revision);
    let (event, message) = match commit_rollback(&pipeline, &permits, &context, &head, to, &reason).await {
        None => return,
        Some(Ok(kept)) => {
            warn!(%namespace, %release, revision, %reason, ?kept, "release rolled back");
            ("RolledBack", format!("Revision {revision} of release {release} was rolled back: {reason}"))
        }
        Some(Err(error)) => {
            warn!(%namespace, %release, revision, %reason, %error, "rollback of a release refused");
            // If this fails, the revision is still progressing, and the next pass tries again.
            let _ = fail(&context, &head, format!("{reason}; rollback refused: {error}"), None).await;
            ("RollbackFailed", format!("Revision {revision} of release {release} was not rolled back: {reason}"))
        }
    };
    if let Some(workload) = culprit {
        warn_about(&context, &workload, event, &message).await;
    }
}

/// The objects that were kept; `None` if a newer revision or leader has taken over.
async fn commit_rollback(
    pipeline: &Pipeline,
    permits: &Semaphore,
    context: &DutyContext,
    head: &Release,
    to: u64,
    reason: &str,
) -> Option<Result<Vec<String>, StatusError>> {
    let request = RequestContext {
        actor_term: Some(context.token.term()),
        // A repeat after an unknown outcome gets the first result.
        request_id: Some(RequestId(context.world.new_request_id())),
        ..RequestContext::for_user(Arc::new(User::from(&head.user)))
    };
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let permit = permits.acquire().await.ok()?;
        let is_open = still_progressing(context, head) != Ok(None);
        let result = pipeline.roll_back(&request, head, to, reason).await;
        drop(permit);
        match result {
            Ok(kept) => return Some(Ok(kept)),
            Err(error) if is_stale_term(&error) || !is_open => return None,
            Err(error) if is_transient(&error) && Instant::now() < deadline => tokio::time::sleep(RETRY_PAUSE).await,
            Err(error) => return Some(Err(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use barque_api::world::World;
    use barque_runtime::{Client, EventSource, LeaderToken, Write};
    use barque_store::{MemoryStore, Term};

    use super::*;

    struct NoClient;

    #[async_trait::async_trait]
    impl Client for NoClient {
        async fn write(&self, _: Term, _: EventSource, _: Write) -> Result<Arc<Record>, StatusError> {
            Err(StatusError::internal("a revision is no object"))
        }

        async fn write_all(&self, _: Term, _: EventSource, _: Vec<Write>) -> Vec<Result<Arc<Record>, StatusError>> {
            Vec::new()
        }
    }

    #[tokio::test]
    async fn a_rollback_that_fails_keeps_its_target() {
        let (store, token) = (Arc::new(MemoryStore::default()), LeaderToken::new(Term(1), Default::default()));
        let context = DutyContext { store, client: Arc::new(NoClient), token, world: World::system() };
        let details = RevisionDetails { returns_to: Some(2), ..RevisionDetails::default() };
        let head = Release { phase: Phase::Progressing, details, ..Release::default() };
        assert!(context.commit(Vec::new(), vec![head.put()]).await.unwrap());
        fail(&context, &head, "timed out".to_owned(), None).await.unwrap();
        let snapshot = context.store.view().snapshot();
        let stored = Release::decode(snapshot.get(&head.key()).unwrap()).unwrap();
        assert_eq!((stored.phase, stored.details.returns_to), (Phase::Failed, Some(2)));
    }
}
