//! One release on several clusters: a dry run on all, then one after the other.
//!
//! Each cluster undoes its own failure. Undoing the clusters before it is this command's work, so
//! whatever it cannot finish, it prints as a command.

use barque_admin::call::CallError;
use barque_admin::routes::releases::{Applied, RevisionId};
use barque_process::{err, out};
use serde_json::{Value, json};

use super::error::ApplyError;
use super::first::{First, changes_objects};
use super::request::{self, Request, Watch};
use super::seeding;
use super::sources::{Manifests, Sources};
use crate::cmd::output::Output;
use crate::cmd::release::api;
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::error::ReleaseError;
use crate::cmd::release::hooks::error::HookError;
use crate::cmd::release::wait::until_healthy;
use crate::cmd::remedy::Remedy;

/// Where the release stands on one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    NotApplied,
    /// Healthy, and this command changed nothing.
    Unchanged,
    Healthy,
    RolledBack,
    /// Failed or to be undone, but still in place.
    NotRolledBack,
    /// Somebody else has applied a later revision.
    Superseded,
    Unknown,
}

impl State {
    fn name(self) -> &'static str {
        match self {
            Self::NotApplied => "not applied",
            Self::Unchanged => "unchanged",
            Self::Healthy => "healthy",
            Self::RolledBack => "rolled back",
            Self::NotRolledBack => "not rolled back",
            Self::Superseded => "superseded",
            Self::Unknown => "unknown",
        }
    }

    /// After a failure of the apply, or of the wait for it. `changed`: the apply is known to have changed objects.
    fn after(error: &ApplyError, changed: bool) -> Self {
        match error {
            ApplyError::Release(ReleaseError::RolledBack { .. } | ReleaseError::UnhealthyRollback { .. }) => {
                Self::RolledBack
            }
            ApplyError::Release(ReleaseError::Superseded { .. }) => Self::Superseded,
            ApplyError::Release(ReleaseError::Failed { .. }) if changed => Self::NotRolledBack,
            ApplyError::Hook(HookError::Unfinished { .. }) => Self::NotRolledBack,
            ApplyError::Release(ReleaseError::Failed { .. } | ReleaseError::NoImage { .. })
            | ApplyError::Rejected { .. }
            | ApplyError::FirstJob { .. }
            | ApplyError::StoppedDependency { .. }
            | ApplyError::Hook(_)
            | ApplyError::Data(_)
            | ApplyError::Call(
                CallError::Http { .. }
                | CallError::TooOld { .. }
                | CallError::Refused { code: 400..500 | 503 | 507, .. },
            ) => Self::NotApplied,
            _ => Self::Unknown,
        }
    }
}

struct Step<'a> {
    cluster: &'a Cluster,
    manifests: Manifests,
    /// The response to the dry run.
    preview: Applied,
    state: State,
    /// The revision with which this command changed objects.
    changed: Option<RevisionId>,
}

pub async fn run(
    clusters: &[Cluster],
    sources: &mut Sources,
    request: Request<'_>,
    output: Output,
) -> Result<(), ApplyError> {
    let request = Request { watch: Watch { rollback: true, wait: true, ..request.watch }, ..request };
    let mut steps = Vec::new();
    for cluster in clusters {
        let step = Step::check(cluster, sources, request).await;
        let context = cluster.context().to_owned();
        steps.push(step.map_err(|error| ApplyError::Preflight { context, source: Box::new(error) })?);
    }
    let outcome = if request.dry_run { Ok(()) } else { roll_out(&mut steps, request).await };
    let report: String = match output {
        Output::Json => {
            let entries: Vec<Value> = steps.iter().map(|step| step.json(request)).collect();
            format!("{:#}\n", json!({"dryRun": request.dry_run, "clusters": entries}))
        }
        Output::Text if request.dry_run => steps.iter().map(|step| step.preview.lines(&step.cluster.prefix)).collect(),
        Output::Text => steps.iter().map(|step| step.line(request)).collect(),
    };
    out!("{report}");
    outcome
}

async fn roll_out(steps: &mut [Step<'_>], request: Request<'_>) -> Result<(), ApplyError> {
    for index in 0..steps.len() {
        let (earlier, rest) = steps.split_at_mut(index);
        let step = &mut rest[0];
        let Err(error) = step.apply(request).await else { continue };
        step.state = State::after(&error, step.changed.is_some());
        step.cluster.note(step.cluster.explain(&error));
        for done in earlier.iter_mut().rev() {
            done.undo().await;
        }
        return Err(ApplyError::Stopped { context: step.cluster.context().to_owned(), source: Box::new(error) });
    }
    Ok(())
}

impl<'a> Step<'a> {
    async fn check(cluster: &'a Cluster, sources: &mut Sources, request: Request<'_>) -> Result<Self, ApplyError> {
        let manifests = sources.manifests(Some(cluster), request.dry_run).await?;
        let checkable = First { cluster, manifests: &manifests, request }.checkable().await?;
        let preview = Request { dry_run: true, ..request }.apply(cluster, &checkable.manifests()).await?;
        if request.dry_run {
            err!("{}", checkable.lines(&cluster.prefix));
        }
        Ok(Self { cluster, manifests, preview, state: State::NotApplied, changed: None })
    }

    async fn apply(&mut self, request: Request<'_>) -> Result<(), ApplyError> {
        let first = First { cluster: self.cluster, manifests: &self.manifests, request };
        let (plan, response) = seeding::send(&first).await?;
        let applied = request::read(response, self.cluster, &plan.members)?;
        err!("{}", applied.lines(&self.cluster.prefix));
        let changes = changes_objects(&applied);
        let recorded = applied.release.ok_or(ApplyError::Unrecorded)?;
        self.changed = (recorded.created && changes).then(|| recorded.id.clone());
        first.finish(&plan, &recorded.id, self.changed.is_some()).await?;
        self.state = if self.changed.is_some() { State::Healthy } else { State::Unchanged };
        Ok(())
    }

    /// A failure is only printed: the other clusters must be undone all the same.
    async fn undo(&mut self) {
        let (cluster, Some(id)) = (self.cluster, &self.changed) else { return };
        cluster.note(format!("Rolling back revision {}.", id.revision));
        let undone = match api::rollback(&cluster.remote, id, id.revision.saturating_sub(1), false).await {
            Ok(undone) => undone,
            Err(error) => {
                cluster.note(cluster.explain(&error));
                let is_unknown = matches!(error, ReleaseError::UnknownOutcome { .. });
                self.state = if is_unknown { State::Unknown } else { State::NotRolledBack };
                return;
            }
        };
        self.state = State::RolledBack;
        err!("{}", undone.lines(&cluster.prefix));
        for note in undone.notes() {
            cluster.relay(note);
        }
        if let Some(recorded) = &undone.release
            && let Err(error) = until_healthy(cluster, &recorded.id).await
        {
            cluster.note(format!("Warning: the rollback is not healthy: {}", cluster.explain(&error)));
        }
    }

    /// The command with which the user goes on, if this one could not finish.
    fn remedy(&self, request: Request<'_>) -> Option<String> {
        if !matches!(self.state, State::NotRolledBack | State::Unknown | State::Superseded) {
            return None;
        }
        let remedy = match (self.changed.as_ref().filter(|_| self.state != State::Superseded), &self.preview.release) {
            (Some(id), _) if id.revision == 1 => Remedy::new("barque remove {} -n {}", &[&id.name, &id.namespace]),
            (Some(id), _) => {
                let to = id.revision.saturating_sub(1).to_string();
                Remedy::new("barque rollback {} -n {} --to {}", &[&id.name, &id.namespace, &to])
            }
            (None, Some(recorded)) => {
                Remedy::new("barque history {} -n {}", &[&recorded.id.name, &recorded.id.namespace])
            }
            (None, None) => Remedy::new("barque history {}", &[request.release(&self.manifests)]),
        };
        Some(self.cluster.command(&remedy))
    }

    fn line(&self, request: Request<'_>) -> String {
        let remedy = self.remedy(request).map(|command| format!("; run: {command}")).unwrap_or_default();
        format!("{}{}{remedy}\n", self.cluster.prefix, self.state.name())
    }

    fn json(&self, request: Request<'_>) -> Value {
        json!({
            "context": self.cluster.context(), "state": self.state.name(),
            "revision": self.changed.as_ref().map(|id| id.revision), "command": self.remedy(request),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_refusal_counts_as_not_applied() {
        let refused = |code| CallError::Refused { code, message: String::new(), status: Value::Null };
        let failed =
            || ApplyError::Release(ReleaseError::Failed { revision: 2, message: String::new(), is_preexisting: false });
        for (error, changed, state) in [
            (refused(403).into(), false, State::NotApplied),
            (refused(500).into(), false, State::Unknown),
            (ApplyError::UnknownOutcome { key: String::new() }, false, State::Unknown),
            (ApplyError::Release(ReleaseError::GaveUp { id: RevisionId::default() }), true, State::Unknown),
            (ApplyError::Release(refused(401).into()), true, State::Unknown),
            (failed(), true, State::NotRolledBack),
            (failed(), false, State::NotApplied),
        ] {
            assert_eq!(State::after(&error, changed), state, "{error}");
        }
    }
}
