//! The hooks that a revision has recorded, and how `barque rollback` and `barque remove` run them.

use std::time::Duration;

use barque_admin::call::CallError;
use barque_admin::remote::Remote;
use barque_admin::routes::Route as _;
use barque_admin::routes::releases::{GetHooks, GetRevision, Policy, RevisionId};
use barque_api::failure_output::FailureOutput;
use barque_api::hooks::{Hooks, Outcome, Run, accompanies};
use barque_api::manifest::RevisionDetails;
use barque_process::errln;
use clap::ValueEnum;
use serde::Deserialize;

use super::client::Client;
use super::error::HookError;
use super::run::{Runner, report, stamped};
use crate::cmd::remedy::Remedy;

/// What hooks and `--wait` need to know of a revision.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Summary {
    /// `None` if it has no record of hooks.
    pub hooks: Option<Vec<Run>>,
    pub objects: Vec<Member>,
    /// Of a failed revision, if this user may read the log.
    pub output: Option<FailureOutput>,
    field_manager: String,
    policy: Policy,
    pub details: RevisionDetails,
    undoes: Option<u64>,
}

#[derive(Deserialize)]
pub struct Member {
    pub display: String,
    applied: bool,
}

impl Summary {
    pub async fn read(remote: &Remote, id: &RevisionId) -> Result<Self, CallError> {
        let RevisionId { namespace, name, revision } = id.clone();
        if revision == 0 {
            return Ok(Self::default());
        }
        let reply = remote.call(GetRevision { namespace, name, revision }).await?;
        Self::deserialize(&reply.json).map_err(|error| remote.malformed(error))
    }

    pub fn runs(&self) -> &[Run] {
        self.hooks.as_deref().unwrap_or_default()
    }

    /// False after a removal, or the rollback of an install. A release may consist of hooks alone.
    pub fn is_installed(&self) -> bool {
        self.objects.iter().any(|member| member.applied)
            || (self.hooks.is_some() && self.undoes.is_none() && !self.details.is_removal)
    }
}

fn route(id: &RevisionId) -> GetHooks {
    GetHooks { namespace: id.namespace.clone(), name: id.name.clone(), revision: id.revision }
}

/// A revision's hooks, and whether this user applied them.
pub async fn read(remote: &Remote, id: &RevisionId) -> Result<(Hooks, bool), CallError> {
    let body = remote.call(route(id)).await?.body;
    Ok((Hooks::deserialize(&body).map_err(|error| remote.malformed(error))?, body["own"] == true))
}

/// For a dry run.
pub fn would_run(run: &Run) -> String {
    format!("{} would run ({})", run.name, run.phase)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Choice {
    /// Run them, even if another user applied them.
    Run,
    /// Run none.
    Skip,
}

/// The hooks around one rollback or removal.
pub struct Stored<'a> {
    remote: &'a Remote,
    /// `rollback` or `delete`.
    operation: &'static str,
    summary: Summary,
    /// `None` if there are none, or they are skipped.
    hooks: Option<Hooks>,
}

impl<'a> Stored<'a> {
    /// With the hooks of the revision `id`. Nobody has checked that their author may apply them.
    pub async fn open(
        remote: &'a Remote,
        id: &RevisionId,
        operation: &'static str,
        choice: Option<Choice>,
    ) -> Result<Self, HookError> {
        let mut stored = Self { remote, operation, summary: Summary::read(remote, id).await?, hooks: None };
        if stored.summary.hooks.is_some() && choice != Some(Choice::Skip) {
            let is_due = |hooks: &Hooks| hooks.objects.iter().any(|hook| accompanies(hook, operation));
            match read(remote, id).await {
                Ok((hooks, false)) if choice.is_none() && is_due(&hooks) => errln!(
                    "Warning: the {operation} hooks are skipped, because another user applied hooks of this release. \
                     `--hooks run` runs them with your rights, and `{}` shows them",
                    Remedy::new("kubectl get --raw {}", &[&route(id).encode().target])
                ),
                Err(CallError::Refused { code: 403 | 404, message, .. }) if choice.is_none() => {
                    errln!("Warning: any {operation} hooks are skipped: {message}. `--hooks run` needs to read them");
                }
                found => stored.hooks = Some(found?.0),
            }
        }
        Ok(stored)
    }

    fn runner<'b>(&'b self, hooks: &'b Hooks) -> Runner<'b> {
        let Summary { field_manager, policy, .. } = &self.summary;
        let client = Client { remote: self.remote, namespace: &hooks.namespace, manager: field_manager, force: false };
        Runner::new(client, "", Duration::from_secs(policy.timeout_seconds))
    }

    fn due(&self, when: &str, revision: u64) -> Vec<Run> {
        let hooks = self.hooks.as_ref().filter(|_| self.summary.is_installed());
        hooks.map_or_else(Vec::new, |hooks| Run::all(&hooks.objects, &format!("{when}-{}", self.operation), revision))
    }

    pub fn has_pre_hooks(&self) -> bool {
        !self.due("pre", 0).is_empty()
    }

    /// Runs the hooks that precede the revision after `newest`. The caller reports them once that exists.
    pub async fn before(&self, newest: &RevisionId, dry_run: bool) -> Result<Vec<Run>, HookError> {
        let mut runs = self.due("pre", newest.revision + 1);
        if dry_run {
            for run in runs.iter().chain(&self.due("post", 0)) {
                errln!("{}", would_run(run));
            }
        } else if let Some(hooks) = &self.hooks {
            self.runner(hooks).phase(&stamped(newest, &runs, &hooks.objects), &mut runs, None).await?;
        }
        Ok(runs)
    }

    /// Runs or skips the hooks that the new revision `id` has yet to finish.
    pub async fn after(&self, id: &RevisionId) -> Result<(), HookError> {
        if self.summary.hooks.is_none() {
            return Ok(());
        }
        let mut runs = Summary::read(self.remote, id).await?.runs().to_vec();
        if let Some(hooks) = &self.hooks {
            return self.runner(hooks).finish(id, &format!("post-{}", self.operation), &runs, &hooks.objects).await;
        }
        runs.retain(|run| run.is_unfinished() && run.phase.ends_with(self.operation));
        for run in &mut runs {
            run.outcome = Outcome::Skipped;
        }
        report(self.remote, id, &runs, None).await
    }
}
