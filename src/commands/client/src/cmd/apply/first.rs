//! What an apply does around its transaction: Jobs that run first, and Helm's hooks.
//!
//! A Job that runs first is a member of the release, whose transaction finds it unchanged. It stays, as the record
//! that it has run. Hooks are no members: the revision records their manifests and outcomes.
//!
//! A manifest's annotation says that a Job runs first. For Compose's Jobs, [`super::migrations`] decides.

use std::collections::BTreeSet;

use barque_admin::call::CallError;
use barque_admin::routes::releases::{Applied, RevisionId};
use barque_api::Object;
use barque_api::hooks::{self, Run, entries, is_hook, name};
use barque_api::manifest::{RUN_FIRST, runs_first};
use barque_pipeline::pipeline::releases::references;
use barque_process::err;
use barque_store::Key;
use serde_json::{Value, json};

use super::error::ApplyError;
use super::migrations::{Change, Graph, is_compose_job};
use super::request::{self, Request, Response};
use super::sources::{Manifests, is_first_job};
use super::{chart_secrets, data, existing};
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::error::ReleaseError;
use crate::cmd::release::hooks::client::Client;
use crate::cmd::release::hooks::early::{Occasion, Sweep};
use crate::cmd::release::hooks::error::HookError;
use crate::cmd::release::hooks::inputs::{self, Content, as_started, id};
use crate::cmd::release::hooks::plan::{self, Operation, POLICY, State, WEIGHT, is_task, state};
use crate::cmd::release::hooks::run::{Runner, stamped};
use crate::cmd::release::hooks::stored::{self, Summary};
use crate::cmd::release::hooks::{migrate, trial};
use crate::cmd::release::prepull::plan::{is_login, stops_first};
use crate::cmd::release::prepull::{self, Probes};
use crate::cmd::release::{api, rollback, wait};

/// Only in dry runs, where it shows in the diff.
const REPLACED: &str = "barque.dev/will-be-replaced";

/// As [`references`] names it. A cluster-scoped object has a namespace here.
fn key(object: &Value, namespace: &str) -> Key {
    let plural = format!("{}s", object["kind"].as_str().unwrap_or_default().to_lowercase()).replace("sss", "sses");
    let resource = match object["apiVersion"].as_str().and_then(|it| it.split_once('/')) {
        Some((group, _)) => format!("{plural}.{group}"),
        None => plural,
    };
    let [own, name] = ["namespace", "name"].map(|field| object["metadata"][field].as_str());
    Key::new(resource, own.unwrap_or(namespace), name.unwrap_or_default())
}

/// The positions of the objects that some others need: what they name, and the rights of their ServiceAccounts.
fn needed_by(users: impl Iterator<Item = usize>, objects: &[Value], namespace: &str) -> BTreeSet<usize> {
    let keys: Vec<Key> = objects.iter().map(|object| key(object, namespace)).collect();
    let (mut queue, mut found): (Vec<usize>, BTreeSet<usize>) = (users.collect(), BTreeSet::new());
    while let Some(user) = queue.pop() {
        let (own, object) = (&keys[user], &objects[user]);
        let mut named = references(own, &Object::from_value(object.clone()).unwrap_or_default());
        named.extend(inputs::named(object, namespace).iter().map(|(_, input)| key(input, namespace)));
        let is_user = |subject: &Value| {
            subject["kind"] == "ServiceAccount"
                && object["kind"] == "ServiceAccount"
                && subject["name"] == *own.object.name
        };
        for (index, other) in keys.iter().enumerate() {
            let is_named =
                named.contains(other) || named.contains(&Key::new(&*other.resource, "", &*other.object.name));
            let is_binding = objects[index]["subjects"].as_array().is_some_and(|subjects| subjects.iter().any(is_user));
            if (is_named || is_binding) && found.insert(index) {
                queue.push(index);
            }
        }
    }
    found
}

/// The positions of what the running `members` use, except those that run first. `objects` begins with the members.
fn used(members: &[Value], objects: &[Value], namespace: &str, is_new: impl Fn(usize) -> bool) -> BTreeSet<usize> {
    let is_running = |at: &usize| {
        let spec = &members[*at]["spec"];
        !runs_first(&members[*at]) && !is_new(*at) && (spec["template"].is_object() || spec["jobTemplate"].is_object())
    };
    needed_by((0..members.len()).filter(is_running), objects, namespace)
}

/// The ids of the ConfigMaps and Secrets that some objects read.
fn read_by<'a>(objects: impl Iterator<Item = &'a Value>, namespace: &str) -> BTreeSet<String> {
    objects.flat_map(|object| inputs::named(object, namespace)).map(|(_, input)| id(&input, namespace)).collect()
}

/// The positions of the existing run-first ConfigMaps and Secrets that a running workload uses, and of which a copy
/// will do for whatever runs first. They change with the rest, so that a rollback restores them.
fn deferred(members: &[Value], hooks: &[Value], namespace: &str, is_new: impl Fn(usize) -> bool) -> BTreeSet<usize> {
    let objects = [members, hooks].concat();
    let first = (0..objects.len()).filter(|at| *at >= members.len() || runs_first(&objects[*at]));
    let needed = needed_by(first.clone(), &objects, namespace);
    let in_place = needed_by(first.clone().filter(|at| !is_task(&objects[*at])), &objects, namespace);
    let read = read_by(first.map(|at| &objects[at]), namespace);
    let can_wait = |at: &usize| {
        let object = &objects[*at];
        let is_copied = read.contains(&id(object, namespace)) && !in_place.contains(at);
        *at < members.len()
            && matches!(object["kind"].as_str(), Some("ConfigMap" | "Secret"))
            && runs_first(object)
            && !is_new(*at)
            && (is_copied || !needed.contains(at))
    };
    used(members, &objects, namespace, &is_new).into_iter().filter(can_wait).collect()
}

/// The positions of the members that `early` objects need, unless a running workload uses them. A ConfigMap or Secret
/// that exists is not changed for a task, which reads a copy.
fn prerequisites(members: &[Value], early: &[Value], namespace: &str, is_new: impl Fn(usize) -> bool) -> Vec<usize> {
    let objects = [members, early].concat();
    let first = members.len()..objects.len();
    let in_use = used(members, &objects, namespace, &is_new);
    let needed = needed_by(first.clone(), &objects, namespace);
    let in_place = needed_by(first.filter(|at| !is_task(&objects[*at])), &objects, namespace);
    let read = read_by(early.iter(), namespace);
    let comes_along = |at: &usize| match objects[*at]["kind"].as_str() {
        Some("Namespace" | "CustomResourceDefinition") => is_new(*at),
        Some("ConfigMap" | "Secret") if read.contains(&id(&objects[*at], namespace)) && !in_place.contains(at) => {
            is_new(*at)
        }
        _ => needed.contains(at) && (is_new(*at) || !in_use.contains(at)),
    };
    (0..members.len()).filter(comes_along).collect()
}

pub fn changes_objects(applied: &Applied) -> bool {
    !applied.pruned.is_empty() || applied.items.iter().any(|item| item.result != "unchanged")
}

fn before_transaction(error: HookError) -> ApplyError {
    match error {
        HookError::Stopped { task, outcome, logs, .. } => ApplyError::FirstJob { job: task, outcome, logs },
        other => other.into(),
    }
}

/// An apply with its hooks set apart.
pub struct Plan {
    pub members: Manifests,
    hooks: Vec<Value>,
    runs: Vec<Run>,
    /// The newest revision has recorded other hooks.
    changes_hooks: bool,
    /// The members that precede the transaction for the sake of Compose's Jobs. See [`Graph::steps`].
    steps: Vec<Vec<usize>>,
    /// Each workload of the steps that needs a service healthy, with that service.
    needs_healthy: Vec<(usize, usize)>,
    /// Compose's awaited Jobs that have failed or are being deleted, and that the transaction creates again.
    retries: Vec<usize>,
    /// Why the check that precedes all runs has failed. It is the apply's response, which `-o json` prints.
    refusal: Option<CallError>,
}

impl Plan {
    fn has_record(&self) -> bool {
        !self.hooks.is_empty() || !self.runs.is_empty() || self.members.has_first_jobs()
    }

    fn is_plain(&self) -> bool {
        !self.has_record() && !self.members.has_compose_jobs()
    }

    /// What is sent. The record of the hooks comes last, and has no origin.
    pub fn manifests(&self) -> Manifests {
        let mut manifests = self.members.clone();
        if self.has_record() {
            manifests.objects.push(json!({"kind": hooks::KIND, "objects": self.hooks, "runs": self.runs}));
        }
        manifests
    }

    /// For a dry run.
    pub fn lines(&self, prefix: &str) -> String {
        let changed = self.changes_hooks.then(|| "the hooks would change".to_owned());
        let lines = changed.into_iter().chain(self.runs.iter().map(stored::would_run));
        lines.map(|line| [prefix, &line, "\n"].concat()).collect()
    }
}

/// The hooks and Jobs of one apply to one cluster.
pub struct First<'a> {
    pub cluster: &'a Cluster,
    pub manifests: &'a Manifests,
    pub request: Request<'a>,
}

impl First<'_> {
    fn namespace(&self) -> &str {
        self.manifests.namespace.as_deref().unwrap_or(self.cluster.remote.namespace())
    }

    pub fn client(&self) -> Client<'_> {
        let (remote, args) = (&self.cluster.remote, self.request.args);
        Client { remote, namespace: self.namespace(), manager: &args.field_manager, force: args.force_conflicts }
    }

    fn runner(&self) -> Runner<'_> {
        Runner::new(self.client(), &self.cluster.prefix, self.request.watch.timeout())
    }

    fn rolls_back(&self) -> bool {
        self.request.watch.rollback || self.manifests.rollback.is_some()
    }

    /// The objects that are no hooks, as the files have them.
    fn members(&self) -> Manifests {
        self.manifests.only(|at| !is_hook(&self.manifests.objects[at]))
    }

    fn split(&self) -> Result<Plan, ApplyError> {
        let (members, mut hooks, namespace) = (self.members(), Vec::new(), self.namespace());
        let all = self.manifests.objects.iter().zip(&self.manifests.origins);
        for (object, path) in all.filter(|(object, _)| is_hook(object) || runs_first(object)) {
            let invalid =
                |why: &str| ApplyError::File { path: path.clone(), problem: format!("{}: {why}", name(object)) };
            let warn = |what: &str| self.cluster.note(format!("Warning: {path}: {}: {what}", name(object)));
            plan::weight(object).ok_or_else(|| invalid(&format!("{WEIGHT} must be a whole number")))?;
            if object["metadata"]["name"].as_str().is_none_or(str::is_empty) {
                return Err(invalid("metadata.name is required"));
            }
            if !is_hook(object) {
                continue;
            }
            for policy in entries(object, POLICY) {
                if !plan::is_deleted(object, &policy)
                    || ![plan::BEFORE_CREATION, plan::SUCCEEDED, plan::FAILED].contains(&policy.as_str())
                {
                    warn(&format!("the deletion policy {policy:?} does not apply"));
                }
            }
            if members.objects.iter().any(|member| id(member, namespace) == id(object, namespace)) {
                warn("the hook is left out, because an ordinary object has its name");
            } else {
                hooks.push(object.clone());
            }
        }
        // The order of the files is no change.
        hooks.sort_by_cached_key(|hook| id(hook, namespace));
        Ok(Plan {
            members,
            hooks,
            runs: Vec::new(),
            changes_hooks: false,
            steps: Vec::new(),
            needs_healthy: Vec::new(),
            retries: Vec::new(),
            refusal: None,
        })
    }

    /// The members, with the Jobs that run first as they were started. A dry run cannot replace a Job, so there a
    /// changed one keeps its spec.
    async fn started(&self, dry_run: bool) -> Result<Manifests, ApplyError> {
        let (mut members, client) = (self.members(), self.client());
        let may_run_first = |object: &Value| is_first_job(object) || is_compose_job(object, &self.manifests.objects);
        for job in members.objects.iter_mut().filter(|object| may_run_first(object)) {
            let Some(live) = client.live(job).await? else { continue };
            *job = as_started(job, &live, self.namespace())?;
            if dry_run && is_first_job(job) && client.differs(job).await? {
                job["spec"] = live["spec"].clone();
            }
        }
        Ok(members)
    }

    async fn preview(&self, plan: &mut Plan) -> Result<Response, ApplyError> {
        plan.members = self.started(true).await?;
        Request { dry_run: true, ..self.request }.send(self.cluster, &plan.manifests()).await
    }

    /// Adds the runs that are due, and returns the runner for those that come first.
    async fn decide(&self, plan: &mut Plan, preview: &Applied) -> Result<Runner<'_>, ApplyError> {
        let (members, namespace, mut runner) = (self.members().objects, self.namespace(), self.runner());
        for (object, item) in members.iter().zip(&preview.items) {
            runner.contents.extend(Content::of(object, item).map(|content| (id(object, namespace), content)));
            if runs_first(object) && !is_task(object) {
                runner
                    .claims
                    .extend(inputs::claims(object, namespace).into_iter().map(|it| (plan::weight(object), it)));
            }
        }
        runner.precedes = preview.release.as_ref().map(|recorded| recorded.id.clone());
        let newest = preview.release.as_ref().map_or(0, |it| it.id.revision - u64::from(it.created));
        for (job, shown) in members.iter().zip(&mut plan.members.objects).filter(|(job, _)| is_first_job(job)) {
            if let Some(live) = runner.client.live(job).await? {
                if runner.is_outdated(job, &live).await? {
                    shown["metadata"]["annotations"][REPLACED] =
                        json!("it has changed or failed, and runs again first");
                } else if state(&live) == State::Complete {
                    continue;
                }
            }
            plan.runs.push(Run::new(job, "run-first", newest + 1));
        }
        self.decide_migrations(plan, &members, preview, newest + 1).await?;
        if plan.hooks.is_empty() {
            return self.validate(plan).await.map(|()| runner);
        }
        // The masters refuse an apply with hooks that they cannot record.
        let recorded = preview.release.as_ref().ok_or_else(|| CallError::Malformed {
            server: self.cluster.remote.server().to_owned(),
            problem: "it names no revision".to_owned(),
        })?;
        let (remote, head) = (&self.cluster.remote, RevisionId { revision: newest, ..recorded.id.clone() });
        let summary = Summary::read(remote, &head).await?;
        let mut known = Vec::new();
        plan.changes_hooks = match summary.hooks {
            Some(_) => {
                known = stored::read(remote, &head).await?.0.objects;
                // Files that do not name the release may be a part of it.
                let is_named = self.request.release(self.manifests).rsplit('/').next() == Some(head.name.as_str());
                plan.hooks.iter().any(|hook| !known.contains(hook)) || (is_named && known.len() != plan.hooks.len())
            }
            None => migrate::differ_from_members(self.client(), &plan.hooks, &summary).await?,
        };
        // Helm or kubectl has installed it.
        let is_adopted = members.iter().zip(&preview.items).any(|(object, item)| {
            newest == 0 && item.result != "created" && plan::may_be_workload(object) && !runs_first(object)
        });
        let operation = if !summary.is_installed() && !is_adopted {
            Operation::Install
        } else if changes_objects(preview) || plan.changes_hooks || !plan.runs.is_empty() {
            Operation::Upgrade
        } else {
            Operation::Repeat
        };
        plan.runs.extend(plan::due(operation, &plan.hooks, summary.runs(), newest + 1));
        for hook in plan::skipped(&plan.hooks, &known, &plan.runs) {
            self.cluster.note(format!(
                "Warning: {hook} is skipped, because it is an install hook and the release is installed. To run it at \
                 changes, add an upgrade phase to helm.sh/hook, or replace that with {RUN_FIRST}: \"true\""
            ));
        }
        self.validate(plan).await?;
        Ok(runner)
    }

    /// Adds Compose's Jobs that run first for `revision`, and those that its transaction retries.
    async fn decide_migrations(
        &self,
        plan: &mut Plan,
        members: &[Value],
        preview: &Applied,
        revision: u64,
    ) -> Result<(), ApplyError> {
        let mut graph = Graph::of(members, self.namespace());
        for ((change, item), object) in graph.changes.iter_mut().zip(&preview.items).zip(members) {
            // A claim that this command has just filled exists, but nothing holds it.
            let mut filled = self.manifests.transfers.items.iter().map(|transfer| data::name(&transfer.claim));
            let is_filled = data::is_claim(object) && filled.any(|claim| claim == data::name(object));
            *change = if is_filled { Change::Created } else { Change::of(item) };
        }
        let previous = preview.items.iter().enumerate().filter_map(|(at, item)| Some((at, item.previous.as_ref()?)));
        graph.previous.extend(previous);
        // An apply that changes nothing has nothing to hold back for a Job that still runs.
        let is_repeat = graph.changes.iter().all(|change| *change == Change::Unchanged);
        for &at in &graph.awaited {
            let Some(live) = self.client().live(&members[at]).await? else { continue };
            if matches!(state(&live), State::Failed(_)) || !live["metadata"]["deletionTimestamp"].is_null() {
                plan.members.objects[at]["metadata"]["annotations"][REPLACED] = json!("it has to run again");
                plan.retries.push(at);
            } else if is_repeat || state(&live) == State::Complete {
                continue;
            }
            graph.changes[at] = Change::Created;
        }
        plan.steps = graph.steps(self.rolls_back());
        let early = plan.steps.concat();
        plan.needs_healthy = graph.needs_healthy.iter().copied().filter(|(at, _)| early.contains(at)).collect();
        plan.retries.retain(|at| !early.contains(at));
        let jobs = early.iter().map(|at| &members[*at]).filter(|object| is_task(object));
        plan.runs.extend(jobs.map(|job| Run::new(job, "run-first", revision)));
        Ok(())
    }

    /// No revision watches what precedes the transaction, so it would wait for a stopped service until the timeout.
    async fn refuse_stopped(&self, plan: &Plan, members: &[Value]) -> Result<(), ApplyError> {
        let services: Vec<Value> = plan.needs_healthy.iter().map(|(_, service)| members[*service].clone()).collect();
        let live = existing::read_workloads(&self.cluster.remote, self.namespace(), &services).await?;
        match plan.needs_healthy.iter().zip(&live).find(|(_, live)| existing::stays_stopped(live, &services)) {
            Some(((at, _), stopped)) => Err(ApplyError::StoppedDependency {
                workload: name(&members[*at]),
                service: data::name(stopped).to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Runs Compose's Jobs that come first, and makes room for those that the transaction retries.
    async fn migrate(&self, plan: &mut Plan, members: &[Value], mut runner: Runner<'_>) -> Result<(), HookError> {
        let namespace = self.namespace();
        // A manifest's database is no input of these Jobs.
        runner.claims.clear();
        // As in Compose, a migration has no time limit unless the user has asked for one.
        let watch = self.request.watch;
        runner.outwaits_running = !watch.wait && watch.timeout_seconds.is_none() && !self.rolls_back();
        for step in &plan.steps {
            let objects: Vec<Value> = step.iter().map(|at| members[*at].clone()).collect();
            for object in &objects {
                // What changes in this step needs no stand-in.
                runner.contents.remove(&id(object, namespace));
            }
            for job in objects.iter().filter(|object| is_task(object)) {
                self.cluster.note(format!("{} runs first; the rest is applied once it has succeeded.", name(job)));
                // A failed attempt with another definition is in no revision, so nothing else would delete it.
                for other in existing::read_jobs_of_task(&self.cluster.remote, namespace, job).await? {
                    if data::name(&other) != data::name(job) && state(&other) != State::Complete {
                        let task = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": other["metadata"]});
                        runner.retire(&task, true).await?;
                    }
                }
            }
            runner.phase(&objects, &mut plan.runs, None).await?;
        }
        for job in plan.retries.iter().map(|at| &members[*at]) {
            self.cluster.note(format!("{} has to run again, and is replaced.", name(job)));
            runner.retire(job, false).await?;
        }
        Ok(())
    }

    /// Dry runs of the hooks and Jobs that are due, except those whose kind is not served yet.
    async fn validate(&self, plan: &Plan) -> Result<(), ApplyError> {
        let (client, mut all, mut seen) = (self.client(), plan.members.clone(), BTreeSet::new());
        let (due, mut existing) = (plan::objects_of(&plan.runs, &plan.hooks), Vec::new());
        for (object, origin) in self.manifests.objects.iter().zip(&self.manifests.origins) {
            let is_due_job = !is_hook(object) && plan.runs.iter().any(|run| run.name == name(object));
            if (is_due_job || due.contains(object)) && client.path(object).await?.is_some_and(|it| seen.insert(it)) {
                if let Some(live) = client.live(object).await? {
                    existing.push((object, live, origin));
                } else if !is_due_job {
                    all.objects.push(object.clone());
                    all.origins.push(origin.clone());
                }
            }
        }
        if all.objects.len() > plan.members.objects.len() {
            let response = Request { dry_run: true, ..self.request }.post(self.cluster, &all, &[]).await?;
            if response.is_err() {
                return request::read(response, self.cluster, &all).map(drop);
            }
        }
        for (object, live, origin) in existing {
            if let Some(problem) = trial::problem(client, object, &live, &all.objects).await? {
                return Err(ApplyError::File { path: origin.clone(), problem });
            }
        }
        Ok(())
    }

    /// The plan for a dry run. That reports a refusal itself.
    pub async fn checkable(&self) -> Result<Plan, ApplyError> {
        let mut plan = self.split()?;
        if !plan.is_plain()
            && let Ok(preview) = self.preview(&mut plan).await?
        {
            self.decide(&mut plan, &preview.body).await?;
        }
        Ok(plan)
    }

    /// Brings new images to the nodes of the Pods that would stop first. The apply itself reports a refusal.
    async fn prepull(&self) -> Result<Probes, ApplyError> {
        let objects = &self.manifests.objects;
        if !self.request.checks_images || !objects.iter().any(stops_first) {
            return Ok(Probes::default());
        }
        let counts = |it: &Value| !is_hook(it) && (stops_first(it) || is_login(it) || it["kind"] == "Namespace");
        let part = self.manifests.only(|at| counts(&objects[at]));
        let response = Request { dry_run: true, ..self.request }.post(self.cluster, &part, &[]).await?;
        let Ok(preview) = response else { return Ok(Probes::default()) };
        let hooks: Vec<&Value> = objects.iter().filter(|object| is_hook(object)).collect();
        Ok(prepull::run(self.cluster, &preview.body, &hooks).await?)
    }

    /// Sends the apply, after all that precedes it. No migration runs for an image that cannot come.
    pub async fn send(&self) -> Result<(Plan, Response), ApplyError> {
        chart_secrets::warn(self.cluster, self.client(), &self.manifests.objects).await;
        let probes = self.prepull().await?;
        let sent = async {
            let mut plan = if self.request.dry_run { self.checkable().await? } else { self.run().await? };
            let response = match plan.refusal.take() {
                Some(refusal) => Err(refusal),
                None => self.request.send(self.cluster, &plan.manifests()).await?,
            };
            Ok::<_, ApplyError>((plan, response))
        };
        let sent = sent.await;
        probes.release(self.cluster, matches!(sent, Ok((_, Ok(_))))).await;
        if let Ok((_, Ok(reply))) = &sent {
            Box::pin(self.sweep(&reply.body)).await;
        }
        sent
    }

    /// Settles what this apply and unfinished ones have created early. The revision is in place whatever happens here.
    async fn sweep(&self, applied: &Applied) {
        let (Some(recorded), dry_run) = (&applied.release, self.request.dry_run) else { return };
        let revision = recorded.id.revision - u64::from(dry_run && recorded.created);
        let sweep = Sweep {
            remote: &self.cluster.remote,
            head: &RevisionId { revision, ..recorded.id.clone() },
            occasion: if self.request.args.prune { Occasion::Prune } else { Occasion::Apply },
            dry_run,
            applied: applied.items.iter().map(|item| item.name.as_str()).collect(),
        };
        match sweep.run().await {
            Ok(lines) => {
                for line in lines {
                    self.cluster.note(line);
                }
            }
            // Whoever may not read the history has nothing to compare with.
            Err(HookError::Call(CallError::Refused { code: 403 | 404, .. })) if !self.request.args.prune => {}
            Err(error) => {
                let why = self.cluster.explain(&error);
                self.cluster.note(format!("Warning: objects of an unfinished apply may be left: {why}"));
            }
        }
    }

    /// Checks the whole release, and then runs what precedes its transaction.
    async fn run(&self) -> Result<Plan, ApplyError> {
        let mut plan = self.split()?;
        if plan.is_plain() {
            return Ok(plan);
        }
        let preview = match self.preview(&mut plan).await? {
            Ok(reply) => reply.body,
            Err(refusal) => return Ok(Plan { refusal: Some(refusal), ..plan }),
        };
        let (runner, members) = (self.decide(&mut plan, &preview).await?, self.members().objects);
        self.refuse_stopped(&plan, &members).await?;
        let pre: Vec<Run> = plan.runs.iter().filter(|run| run.phase.starts_with("pre-")).cloned().collect();
        if !pre.is_empty() || plan.members.has_first_jobs() {
            let hooks: Vec<Value> = preview.release.iter().flat_map(|it| stamped(&it.id, &pre, &plan.hooks)).collect();
            let is_new = |index: usize| preview.items.get(index).is_some_and(|item| item.result == "created");
            let later = deferred(&members, &hooks, self.namespace(), is_new);
            let now = (0..members.len()).filter(|at| runs_first(&members[*at]) && !later.contains(at));
            let early: Vec<Value> = now.map(|at| members[at].clone()).chain(hooks).collect();
            let needed = prerequisites(&members, &early, self.namespace(), is_new);
            runner.step(&needed.into_iter().map(|index| &members[index]).collect::<Vec<_>>()).await?;
            let count = plan.runs.partition_point(|run| !run.phase.starts_with("post-"));
            runner.phase(&early, &mut plan.runs[..count], None).await.map_err(before_transaction)?;
        }
        self.migrate(&mut plan, &members, runner).await.map_err(before_transaction)?;
        plan.members = self.started(false).await?;
        Ok(plan)
    }

    /// Waits for the revision `id` if asked to, and runs the hooks that follow it. `is_own`: this command has
    /// changed objects with it.
    pub async fn finish(&self, plan: &Plan, id: &RevisionId, is_own: bool) -> Result<(), ApplyError> {
        let failure = rollback::until_in_place(self.cluster, id, self.request.watch.wait).await?;
        let rolls_back = is_own && self.rolls_back();
        for phase in ["post-install", "post-upgrade"] {
            let Err(error) = self.runner().finish(id, phase, &plan.runs, &plan.hooks).await else { continue };
            if let Some(failure) = &failure {
                self.cluster.note(self.cluster.explain(failure));
            }
            if let HookError::Unfinished { source, .. } = &error
                && matches!(**source, HookError::Stopped { has_failed: true, .. })
                && rolls_back
                && let Some(outcome) = self.roll_back(id, self.cluster.explain(source)).await
            {
                return Err(outcome.into());
            }
            return Err(error.into());
        }
        failure.map_or(Ok(()), |failure| Err(failure.into()))
    }

    /// What has become of the revision; `None` if the rollback is refused.
    async fn roll_back(&self, id: &RevisionId, message: String) -> Option<ReleaseError> {
        let (cluster, revision) = (self.cluster, id.revision);
        cluster.note(format!("Rolling back revision {revision}: {message}"));
        let undone = match api::rollback(&cluster.remote, id, revision.saturating_sub(1), false).await {
            Ok(undone) => undone,
            Err(error @ ReleaseError::UnknownOutcome { .. }) => return Some(error),
            Err(error) => {
                cluster.note(format!("The rollback was refused: {}", cluster.explain(&error)));
                return None;
            }
        };
        err!("{}", undone.lines(&cluster.prefix));
        for note in undone.notes() {
            cluster.relay(note);
        }
        if let Some(recorded) = undone.release.filter(|_| self.request.watch.wait)
            && let Err(error) = wait::until_healthy(cluster, &recorded.id).await
        {
            return Some(ReleaseError::UnhealthyRollback { revision, message, source: Box::new(error) });
        }
        Some(ReleaseError::RolledBack { revision, message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_job_needs_comes_along_unless_it_is_copied_or_a_running_workload_uses_it() {
        let object = |kind: &str, name: &str| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
        let from = json!([{"configMapRef": {"name": "old"}}, {"secretRef": {"name": "new", "optional": true}}]);
        let spec = json!({"template": {"spec": {"serviceAccountName": "robot", "containers": [{"envFrom": from}]}}});
        let early = [json!({"apiVersion": "batch/v1", "kind": "Job", "spec": spec})];
        let members = [
            object("ConfigMap", "old"),
            object("Secret", "new"),
            object("ConfigMap", "new"),
            object("Namespace", "shop"),
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec}),
            object("ServiceAccount", "robot"),
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "subjects": [{"kind": "ServiceAccount", "name": "robot"}]}),
        ];
        let with_old = |old: &[usize]| prerequisites(&members, &early, "shop", |index| !old.contains(&index));
        assert_eq!(with_old(&[0, 4, 5]), [1, 3, 6]);
        assert_eq!(with_old(&[0, 1, 3, 5, 6]), [5, 6]);
    }

    #[test]
    fn configuration_that_runs_first_waits_for_the_rest_if_a_copy_will_do() {
        let first = json!({RUN_FIRST: "true"});
        let input = |kind: &str, name: &str| {
            let metadata = json!({"name": name, "annotations": first});
            json!({"apiVersion": "v1", "kind": kind, "metadata": metadata})
        };
        let user = |version: &str, kind: &str, notes: &Value, names: &[&str]| {
            let from: Vec<Value> = names.iter().map(|name| json!({"configMapRef": {"name": name}})).collect();
            let pod = json!({"imagePullSecrets": [{"name": "login"}], "containers": [{"envFrom": from}]});
            json!({"apiVersion": version, "kind": kind, "metadata": {"annotations": notes}, "spec": {"template": {"spec": pod}}})
        };
        let members = [
            input("ConfigMap", "shared"),
            input("ConfigMap", "of-db"),
            input("ConfigMap", "of-job"),
            input("Secret", "login"),
            user("apps/v1", "Deployment", &json!({}), &["shared", "of-db"]),
            user("batch/v1", "Job", &first, &["shared", "of-db", "of-job"]),
            user("apps/v1", "StatefulSet", &first, &["of-db"]),
        ];
        let with_new = |new: &[usize]| deferred(&members, &[], "shop", |index| new.contains(&index));
        assert_eq!(with_new(&[]), BTreeSet::from([0]));
        assert!(with_new(&[0]).is_empty() && with_new(&[4]).is_empty());
    }
}
