//! `GET /barque/v1/releases/NAMESPACE[/NAME]`: the revisions of releases.
//!
//! The route needs no permission of its own. It shows a revision to whoever applied it or may
//! read all of its objects. What it has kept of a log is for whoever may read that Pod's log, and so is listed under
//! `hidden` if the rest is not for that user.

use axum::body::Body;
use barque_api::failure_output::FailureOutput;
use barque_api::routes::releases::{TICKET_NAME, Workload};
use barque_api::{Reason, StatusError};
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::releases::{Health, Member, Phase, Release, Ticket, UNWATCHED, has_health, health};
use barque_pipeline::pipeline::{Consistency, Pipeline, releases};
use barque_store::Snapshot;
use http::Response;
use serde_json::{Value, json};

use super::options::switch;
use crate::http::Api;
use crate::http::handle::Call;

impl Api {
    pub(super) async fn release_history(
        &self,
        call: &Call,
        namespace: &str,
        name: Option<&str>,
    ) -> Result<Response<Body>, StatusError> {
        let wanted = call.query.integer("revision")?;
        if wanted.is_some() && name.is_none() {
            return Err(StatusError::bad_request("the query parameter revision needs the name of a release"));
        }
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let all = releases::read_list(&snapshot, namespace, name)?;
        let (mut items, mut hidden) = (Vec::new(), Vec::new());
        for (index, release) in all.iter().enumerate() {
            if wanted.is_some_and(|wanted| u64::try_from(wanted) != Ok(release.revision)) {
                continue;
            }
            if !self.may_see(&call.user, release, &all[..index]).await {
                if wanted.is_none() && self.pipeline.may_read_log(&call.user, namespace, "").await {
                    hidden.push(self.hidden_entry(&call.user, &snapshot, release).await?);
                    tokio::task::yield_now().await;
                }
                continue;
            }
            let (mut item, mut details, hooks) = (summary(release), release.details.clone(), release.hooks(&snapshot)?);
            if let Some(hooks) = &hooks {
                item["hooks"] = json!(hooks.runs);
            }
            self.add_outputs(&call.user, &mut item, details.output.take(), hooks.and_then(|hooks| hooks.output)).await;
            if release.phase == Phase::Progressing && !self.pipeline.watches_releases() {
                item["message"] = json!(UNWATCHED);
                details.is_unwatched = true;
            }
            if wanted.is_some() {
                item["details"] = json!(details);
                // Commands of 0.6.0 read it.
                item["strict"] = json!(true);
                item["workloads"] = json!(workloads(&self.pipeline, &snapshot, release));
                item["objects"] = json!(release.objects);
                if switch(&call.query, "changes")? {
                    let contents = release.contents(&snapshot).ok_or_else(|| {
                        StatusError::expired(format!(
                            "the changes of revision {} are not in the history",
                            release.revision
                        ))
                    })?;
                    item["changes"] = json!(self.release_changes(&call.user, release, contents).await);
                }
                return self.plain_document(call, &item);
            }
            items.push(item);
            // Other connections share this thread.
            tokio::task::yield_now().await;
        }
        if let Some((name, revision)) = name.zip(wanted) {
            let message = format!("release {namespace}/{name} has no revision {revision} that you may read");
            return Err(StatusError::new(Reason::NotFound, message));
        }
        let mut list = json!({"items": items});
        if !hidden.is_empty() {
            list["hidden"] = json!(hidden);
        }
        if name == Some(TICKET_NAME) {
            list["ticket"] = json!(Ticket::new(&snapshot, self.pipeline.world().now().as_millisecond()).to_string());
        }
        self.plain_document(call, &list)
    }

    /// Adds those outputs to a revision's entry that the user may read.
    async fn add_outputs(
        &self,
        user: &User,
        entry: &mut Value,
        own: Option<FailureOutput>,
        hook: Option<FailureOutput>,
    ) {
        for (field, output) in [("output", own), ("hookOutput", hook)] {
            if let Some(output) = output
                && self.pipeline.may_read_log(user, &output.namespace, &output.pod).await
            {
                entry[field] = json!(output);
            }
        }
    }

    /// All that a reader of the namespace's logs learns of a revision. Its message, objects and hooks can name
    /// Secrets and their keys.
    async fn hidden_entry(&self, user: &User, snapshot: &Snapshot, release: &Release) -> Result<Value, StatusError> {
        let mut entry = json!({"name": release.name, "revision": release.revision});
        let (own, hook) = (release.details.output.clone(), release.hooks(snapshot)?.and_then(|hooks| hooks.output));
        self.add_outputs(user, &mut entry, own, hook).await;
        Ok(entry)
    }

    /// A revision without objects, such as the rollback of a first one, must not be public: the
    /// revision before it decides.
    pub(super) async fn may_see(&self, user: &User, release: &Release, earlier: &[Release]) -> bool {
        if release.user.name == user.name {
            return true;
        }
        let registry = self.pipeline.registry();
        let counts = |member: &Member| member.applied && registry.by_storage(&member.storage).is_some();
        let has_objects = |other: &Release| other.name == release.name && other.objects.iter().any(counts);
        let deciding = if has_objects(release) { Some(release) } else { earlier.iter().rfind(|one| has_objects(one)) };
        match deciding {
            Some(deciding) => self.pipeline.may_all(user, "get", deciding).await,
            None => false,
        }
    }
}

fn summary(release: &Release) -> Value {
    json!({
        "namespace": release.namespace, "name": release.name, "revision": release.revision,
        "created": release.created, "user": release.user.name, "fieldManager": release.field_manager,
        "policy": release.policy, "phase": release.phase, "message": release.message, "undoes": release.undoes,
        "restorable": release.restorable, "changed": release.changed, "kept": release.kept,
        "pruned": release.pruned,
    })
}

/// The present state of a revision's workloads, and of the other objects that keep it from being healthy.
/// Empty once another revision has replaced it, because their state then says nothing about this one.
pub(super) fn workloads(pipeline: &Pipeline, snapshot: &Snapshot, release: &Release) -> Vec<Workload> {
    let next = Release { revision: release.revision + 1, ..release.clone() };
    if snapshot.get(&next.key()).is_some() {
        return Vec::new();
    }
    let entry = |name: &str, health: Option<Health>| {
        let (state, message) = match health {
            Some(Health::Healthy { .. }) => ("Healthy", String::new()),
            Some(Health::Waiting(message)) => ("Waiting", message),
            Some(Health::Failed(message)) => ("Failed", message),
            None => ("Deleted", String::new()),
        };
        Workload { name: name.to_owned(), state: state.to_owned(), message }
    };
    let now = pipeline.world().now().as_second();
    let state = |member: &Member| {
        let record = snapshot.get(&member.key()).filter(|record| record.uid() == member.uid);
        entry(&member.display, record.map(|record| health(snapshot, record, release.created, now)))
    };
    let others = pipeline.unserved(snapshot, release).problems.into_iter().map(|(name, it)| entry(&name, Some(it)));
    let is_watched = |member: &&Member| member.applied && has_health(&member.storage);
    release.objects.iter().filter(is_watched).map(state).chain(others).collect()
}
