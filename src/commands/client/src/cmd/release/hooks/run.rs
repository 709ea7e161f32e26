//! Runs one phase. Each hook is stamped with its release, revision and phase, so a repeated command finds the tasks
//! that it has started.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_admin::call::CallError;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::releases::{ReportHooks, RevisionId};
use barque_api::failure_output::FailureOutput;
use barque_api::hooks::{Outcome, Run, is_hook, name};
use barque_api::validation::Fields as _;
use barque_api::world::World;
use barque_process::errln;
use barque_process::errors::chain;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::client::Client;
use super::error::HookError;
use super::inputs::{self, Content, Inputs, as_started, id, namespace_of};
use super::plan::{self, State, is_deleted, is_task, state};
use super::{early, output, trial};
use crate::cmd::release::poll::Poll;
use crate::cmd::remedy::Remedy;

/// How long a task must be idle to be replaced. A Pod's status lags behind its containers.
const IDLE: Duration = Duration::from_secs(5);
/// How long a database's claim may take to appear.
const CLAIM_DELAY: Duration = Duration::from_secs(30);
const STAMP: &str = "barque.dev/hook-run";
const TTL: &str = "ttlSecondsAfterFinished";
/// The field manager of copies.
const COPIER: &str = "barque-inputs";
/// The field manager of what is added to an object later.
const CLEANER: &str = "barque-cleanup";

pub struct Runner<'a> {
    pub client: Client<'a>,
    /// For each line of progress.
    pub prefix: &'a str,
    /// For each wait.
    pub timeout: Duration,
    /// The timeout does not end the wait for a task that is running.
    pub outwaits_running: bool,
    /// The ConfigMaps and Secrets of the apply that follows, by [`id`].
    pub contents: BTreeMap<String, Content>,
    /// The claims of the databases that run first, each with its database's weight.
    pub claims: Vec<(Option<i64>, Value)>,
    /// The release whose transaction follows. See [`early`].
    pub precedes: Option<RevisionId>,
}

fn stamp(object: &Value) -> &str {
    object["metadata"]["annotations"].text(STAMP)
}

/// Such a Service changes with each of its Jobs, which no rollback runs again.
fn is_service_of_job(object: &Value) -> bool {
    object["kind"] == "Service" && object["metadata"]["annotations"].text("barque.dev/workload").starts_with("job/")
}

/// The stamped hooks for some runs of one phase.
pub fn stamped(release: &RevisionId, runs: &[Run], hooks: &[Value]) -> Vec<Value> {
    let Some(Run { revision, phase, .. }) = runs.first() else { return Vec::new() };
    let mut objects = plan::objects_of(runs, hooks);
    for hook in &mut objects {
        hook["metadata"]["annotations"][STAMP] =
            json!(format!("{}/{} {revision} {phase}", release.namespace, release.name));
    }
    objects
}

/// Records outcomes with a revision, and the `output` of a hook that has failed.
pub async fn report(
    remote: &Remote,
    id: &RevisionId,
    runs: &[Run],
    output: Option<&FailureOutput>,
) -> Result<(), HookError> {
    if runs.is_empty() {
        return Ok(());
    }
    let (RevisionId { namespace, name, revision }, body) = (id.clone(), json!({"runs": runs, "output": output}));
    remote.call(ReportHooks { namespace, name, revision, body }).await?;
    Ok(())
}

impl<'a> Runner<'a> {
    pub fn new(client: Client<'a>, prefix: &'a str, timeout: Duration) -> Self {
        Self {
            client,
            prefix,
            timeout,
            outwaits_running: false,
            contents: BTreeMap::new(),
            claims: Vec::new(),
            precedes: None,
        }
    }

    /// Runs the unfinished hooks of a phase that follows the revision `id`.
    pub async fn finish(&self, id: &RevisionId, phase: &str, runs: &[Run], hooks: &[Value]) -> Result<(), HookError> {
        let mut runs: Vec<Run> = runs.iter().filter(|run| run.phase == phase && run.is_unfinished()).cloned().collect();
        let result = self.phase(&stamped(id, &runs, hooks), &mut runs, Some(id)).await;
        result.map_err(|error| HookError::Unfinished { revision: id.revision, source: Box::new(error) })
    }

    /// Applies the objects in order, and sets the outcomes of `runs`. Those are recorded with `revision` before the
    /// deletion policies remove the evidence.
    pub async fn phase(
        &self,
        objects: &[Value],
        runs: &mut [Run],
        revision: Option<&RevisionId>,
    ) -> Result<(), HookError> {
        let (mut ended, mut result) = (Vec::new(), Ok(()));
        for step in plan::steps(objects) {
            let step: Vec<&Value> = step.into_iter().map(|index| &objects[index]).collect();
            result = self.step(&step).await;
            let (outcome, policy) = match &result {
                Ok(()) => (Outcome::Succeeded, plan::SUCCEEDED),
                Err(HookError::Stopped { has_failed: true, .. }) => (Outcome::Failed, plan::FAILED),
                // A task may still run, and need the hooks before it.
                Err(_) => return result,
            };
            for object in step {
                runs.iter_mut().filter(|run| run.name == name(object)).for_each(|run| run.outcome = outcome);
                ended.push((object, policy));
            }
            if result.is_err() {
                break;
            }
        }
        if let Some(id) = revision {
            let printed = if let Err(HookError::Stopped { output, .. }) = &result { output.as_deref() } else { None };
            report(self.client.remote, id, runs, printed).await?;
            let is_kept = printed.is_some() && !runs.is_empty();
            if is_kept && let Err(HookError::Stopped { logs, .. }) = &mut result {
                logs.get_or_insert(Remedy::new("barque history {} -n {} --logs", &[&id.name, &id.namespace]));
            }
        }
        for (object, policy) in ended.into_iter().rev().filter(|(object, _)| is_hook(object)) {
            result = result.and(self.clean_up(object, policy).await);
        }
        result
    }

    async fn clean_up(&self, hook: &Value, policy: &str) -> Result<(), HookError> {
        let Some(live) = self.client.live(hook).await?.filter(|live| stamp(live) == stamp(hook)) else { return Ok(()) };
        if is_deleted(hook, policy) {
            self.client.delete(&live, "Background").await?;
        } else if is_task(hook) && !hook["spec"][TTL].is_null() {
            self.amend(&live, json!({"spec": {TTL: hook["spec"][TTL]}})).await?;
        }
        Ok(())
    }

    async fn amend(&self, object: &Value, mut fields: Value) -> Result<(), HookError> {
        for (outer, inner) in [("apiVersion", "namespace"), ("kind", "name")] {
            fields[outer] = object[outer].clone();
            fields["metadata"][inner] = object["metadata"][inner].clone();
        }
        Client { manager: CLEANER, ..self.client }.apply(&[fields], false).await?;
        Ok(())
    }

    /// Applies objects together, and waits for the tasks among them.
    pub async fn step(&self, objects: &[&Value]) -> Result<(), HookError> {
        let mut plain = Vec::new();
        for &object in objects {
            let live = if is_task(object) || is_hook(object) { self.client.live(object).await? } else { None };
            let [own, other] =
                [Some(object), live.as_ref()].map(|it| it.and_then(|it| stamp(it).split_once(' ')).map(|it| it.0));
            if let Some((_, other)) = own.zip(other).filter(|(own, other)| own != other && !self.client.force) {
                return Err(HookError::Foreign { hook: name(object), release: other.to_owned() });
            }
            if is_task(object) {
                self.start(object, live).await?;
                continue;
            }
            if let Some(live) = live.filter(|_| is_deleted(object, plan::BEFORE_CREATION)) {
                self.update_or_remove(object, &live).await?;
            }
            plain.push(object.clone());
        }
        self.apply(&plain).await?;
        for task in objects.iter().filter(|object| is_task(object)) {
            Box::pin(self.complete(task)).await?;
        }
        Ok(())
    }

    /// Waits for a task that has been started, and prints the end of its log unless it succeeds.
    async fn complete(&self, task: &Value) -> Result<(), HookError> {
        let mut seen = None;
        let ended = tokio::select! {
            ended = self.wait(task, false) => ended,
            never = output::follow(self.client, task, &mut seen) => match never {},
        };
        let mut error = match ended.map(|live| live.as_ref().map(state)) {
            Ok(None) => self.stopped(task, "was deleted", true),
            Ok(Some(State::Failed(why))) => self.stopped(task, &format!("has failed: {why}"), true),
            Ok(Some(_)) => {
                errln!("{}{} is complete.", self.prefix, name(task));
                return Ok(());
            }
            Err(error) => error,
        };
        if let HookError::Stopped { logs, has_failed, output: printed, .. } = &mut error {
            let now = output::read(self.client, task).await;
            if *has_failed && (matches!(now, Ok(None)) || is_deleted(task, plan::FAILED)) {
                *logs = None;
            }
            match now {
                Ok(Some(now)) if now.log_error.is_none() || seen.is_none() => seen = Some(now),
                Ok(_) => {}
                Err(why) => errln!("{}Warning: cannot find the Pods of {}: {}", self.prefix, name(task), chain(&why)),
            }
            for line in seen.iter().flat_map(FailureOutput::lines) {
                errln!("{}{line}", self.prefix);
            }
            // Others who may read the log must not be told that it was forbidden.
            *printed = seen.filter(|output| output.log_error.is_none()).map(Box::new);
        }
        Err(error)
    }

    /// Updates a live hook that is no task, or removes it if its policy or an immutable field requires that.
    async fn update_or_remove(&self, hook: &Value, live: &Value) -> Result<(), HookError> {
        if trial::replaces(self.client, hook, live, &[]).await? {
            return self.remove(live, "Background").await;
        }
        // Like a replacement, it meets no conflicts.
        let forced = Client { force: true, ..self.client };
        Runner::new(forced, self.prefix, self.timeout).apply(std::slice::from_ref(hook)).await
    }

    /// Waits for the claims of the databases that precede a task, so that it can record their uids.
    async fn await_claims(&self, task: &Value) -> Result<(), HookError> {
        let earlier = self.claims.iter().filter(|(weight, _)| *weight <= plan::weight(task));
        let mut missing: Vec<&Value> = earlier.map(|(_, claim)| claim).collect();
        let mut poll = Poll::new(CLAIM_DELAY.min(self.timeout));
        while !missing.is_empty() && poll.again().await {
            for claim in std::mem::take(&mut missing) {
                if self.look_up(claim).await? == Some(None) {
                    missing.push(claim);
                }
            }
        }
        for claim in missing.into_iter().map(name) {
            errln!("{}Warning: {claim} does not exist, so replacing it does not rerun {}", self.prefix, name(task));
        }
        Ok(())
    }

    async fn apply(&self, objects: &[Value]) -> Result<(), HookError> {
        let (applied, prefix) = (self.client.apply(objects, false).await?, self.prefix);
        for note in applied.notes() {
            errln!("{prefix}{note}");
        }
        for (item, object) in applied.items.iter().zip(objects).filter(|(item, _)| item.result != "unchanged") {
            errln!("{prefix}{} {}", item.name, item.result);
            if let Some(release) = self.precedes.as_ref().filter(|_| item.result == "created" && !is_hook(object))
                && let Err(error) = early::mark(self.client, object, release).await
            {
                errln!(
                    "{prefix}Warning: cannot label {}, so it stays if this apply fails: {}",
                    item.name,
                    chain(&error)
                );
            }
            if item.result == "configured" && !is_hook(object) && !is_service_of_job(object) {
                errln!("{prefix}Warning: {} has changed before the rest, so no rollback restores it", item.name);
            }
        }
        Ok(())
    }

    fn inputs(&self, task: &Value) -> BTreeMap<String, Value> {
        let named = inputs::named(task, self.client.namespace).into_iter().map(|(_, input)| input);
        named.chain(self.claims.iter().map(|(_, claim)| claim.clone())).map(|input| (id(&input, ""), input)).collect()
    }

    /// The live input, if the user may read it.
    async fn look_up(&self, input: &Value) -> Result<Option<Option<Value>>, RemoteError> {
        match self.client.live(input).await {
            Err(RemoteError::Refused { code: 403, .. }) => Ok(None),
            live => live.map(Some),
        }
    }

    /// Whether a live task has failed, or is not the run that `task` asks for.
    pub async fn is_outdated(&self, task: &Value, live: &Value) -> Result<bool, HookError> {
        if matches!(state(live), State::Failed(_))
            || !live["metadata"]["deletionTimestamp"].is_null()
            || (is_hook(task) && stamp(task) != stamp(live))
            || self.client.differs(&as_started(task, live, self.client.namespace)?).await?
        {
            return Ok(true);
        }
        let (then, copier) = (Inputs::of(live)?, Client { manager: COPIER, ..self.client });
        let named = inputs::named(task, self.client.namespace);
        for (id, input) in self.inputs(task) {
            // A database that came after the task says nothing about it.
            if named.iter().all(|(_, own)| *own != input) && then.versions.get(&id).is_none_or(String::is_empty) {
                continue;
            }
            let has_changed = match (self.contents.get(&id), then.copies.get(&id)) {
                (Some(content), Some(copy)) => copier.differs(&content.copy(&input, copy)).await?,
                // It has moved into the files: the apply gives it a new version, and there is no copy to compare.
                (Some(content), None) => content.changes || then.versions.contains_key(&id),
                (None, copy) => {
                    let Some(now) = self.look_up(&input).await? else { continue };
                    let copy = match copy {
                        Some(copy) => self.look_up(&inputs::renamed(&input, copy)).await?.flatten(),
                        None => None,
                    };
                    match copy {
                        Some(copy) => now.as_ref().map(Content::of_live) != Some(Content::of_live(&copy)),
                        None => then.has_changed(live, &input, now.as_ref()),
                    }
                }
            };
            if has_changed {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn start(&self, task: &Value, live: Option<Value>) -> Result<(), HookError> {
        let (mut task, namespace) = (task.clone(), self.client.namespace);
        // It must not vanish before its outcome is known.
        if let Some(spec) = task["spec"].as_object_mut() {
            spec.remove(TTL);
        }
        if let Some(live) = live {
            if !self.is_outdated(&task, &live).await? {
                return self.apply(&[as_started(&task, &live, namespace)?]).await;
            }
            if !is_hook(&task) && state(&live) == State::Complete {
                errln!("{}{} runs again: its template, configuration or volume has changed.", self.prefix, name(&task));
            }
            self.retire(&task, false).await?;
        }
        self.await_claims(&task).await?;
        let (mut record, mut copies) = (Inputs::default(), Vec::new());
        let (copier, mut outside) = (Client { manager: COPIER, ..self.client }, Vec::new());
        for (id, input) in self.inputs(&task) {
            let copy = format!("{}-input-{}", task["metadata"].text("name"), World::system().new_uid());
            if let Some(content) = self.contents.get(&id) {
                if content.changes || !is_hook(&task) {
                    copies.push(content.copy(&input, &copy));
                    record.copies.insert(id, copy);
                }
            } else if let Some(now) = self.look_up(&input).await? {
                record.versions.insert(id.clone(), inputs::version(now.as_ref()).to_owned());
                if let Some(now) = now.filter(|_| !is_hook(&task) && input["kind"] != inputs::CLAIM) {
                    outside.push((id, Content::of_live(&now).copy(&input, &copy), copy));
                }
            } else if !is_hook(&task) {
                errln!("{}Warning: you may not read {id}, so its changes do not rerun {}", self.prefix, name(&task));
            }
        }
        // The user may lack the right or the quota for these, and the task runs without them.
        for (id, manifest, copy) in outside {
            copies.push(manifest);
            match copier.apply(&copies, true).await {
                Err(CallError::Refused { code: 400 | 403 | 413 | 422, message, .. }) => {
                    copies.pop();
                    let (prefix, task) = (self.prefix, name(&task));
                    errln!("{prefix}Warning: cannot copy {id}, so any update of it reruns {task}: {message}");
                }
                tried => {
                    tried?;
                    record.copies.insert(id, copy);
                }
            }
        }
        let task = [record.applied_to(&task, namespace, |id, _| self.contents.get(id).is_some_and(|it| it.changes))];
        // A task that is refused must leave no copies.
        self.client.apply(&task, true).await?;
        copier.apply(&copies, false).await?;
        self.apply(&task).await?;
        let Some(live) = self.client.live(&task[0]).await? else { return Ok(()) };
        let owner = json!({"apiVersion": live["apiVersion"], "kind": live["kind"],
                           "name": live["metadata"]["name"], "uid": live["metadata"]["uid"]});
        // In the copy's manifest the label would make earlier copies differ, and their tasks run again.
        let labels = json!({barque_api::INTERNAL_LABEL: "true"});
        for copy in &copies {
            self.amend(copy, json!({"metadata": {"labels": labels, "ownerReferences": [owner]}})).await?;
        }
        Ok(())
    }

    /// Deletes a task once it has finished or is idle. Two migrations must not overlap.
    pub async fn retire(&self, task: &Value, keeps_completed: bool) -> Result<(), HookError> {
        let Some(live) = self.wait(task, true).await? else { return Ok(()) };
        if keeps_completed && state(&live) == State::Complete {
            return Ok(());
        }
        self.remove(&live, if state(&live) == State::Unfinished { "Foreground" } else { "Background" }).await
    }

    /// Waits until a task has finished or is gone, and returns it.
    async fn wait(&self, task: &Value, or_idle: bool) -> Result<Option<Value>, HookError> {
        let (mut poll, mut busy) = (Poll::new(self.timeout), Instant::now());
        while poll.again().await {
            match self.client.live(task).await {
                Ok(Some(live)) if state(&live) == State::Unfinished => {
                    // Pods that cannot be listed may be running.
                    let outwaits = self.outwaits_running;
                    if !((or_idle || outwaits) && self.client.pods(&live).await.is_ok_and(|pods| plan::is_idle(&pods)))
                    {
                        busy = Instant::now();
                        if outwaits {
                            poll.restart();
                        }
                    } else if or_idle && busy.elapsed() >= IDLE {
                        return Ok(Some(live));
                    } else if or_idle {
                        poll.extend();
                    }
                }
                Err(RemoteError::Http { .. } | RemoteError::Refused { code: 429 | 500.., .. }) => busy = Instant::now(),
                live => return Ok(live?),
            }
        }
        Err(self.stopped(task, "is still running; repeat the command to wait for it", false))
    }

    /// Deletes an object, and waits until it is gone.
    async fn remove(&self, live: &Value, propagation: &str) -> Result<(), HookError> {
        self.client.delete(live, propagation).await?;
        let mut poll = Poll::new(self.timeout);
        while poll.again().await {
            if self.client.live(live).await?.is_none_or(|now| now["metadata"]["uid"] != live["metadata"]["uid"]) {
                return Ok(());
            }
        }
        Err(HookError::Terminating(name(live)))
    }

    fn stopped(&self, task: &Value, outcome: &str, has_failed: bool) -> HookError {
        let logs = Remedy::new("kubectl -n {} logs {}", &[namespace_of(task, self.client.namespace), &name(task)]);
        HookError::Stopped { task: name(task), outcome: outcome.to_owned(), logs: Some(logs), has_failed, output: None }
    }
}
