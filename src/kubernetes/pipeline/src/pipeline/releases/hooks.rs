//! The record of a revision's hooks. It has a table of its own.

use barque_api::failure_output::FailureOutput;
use barque_api::hooks::{Hooks, Outcome, Run, name};
use barque_api::{Reason, StatusError};
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, RequestId, Snapshot, Txn, TxnOutcome};
use serde_json::{Value, json};

use super::record::Release;
use crate::pipeline::{Pipeline, RequestContext};

pub(super) const HOOKS: Table<Hooks> = Table::new(registry::RELEASE_HOOKS);

impl Release {
    /// Its hooks, if it has recorded any.
    pub fn hooks(&self, snapshot: &Snapshot) -> Result<Option<Hooks>, DecodeError> {
        HOOKS.get(snapshot, &self.record_name())
    }

    pub(in crate::pipeline) fn put_hooks(&self, hooks: &Hooks) -> Option<Op> {
        (!hooks.objects.is_empty() || !hooks.runs.is_empty()).then(|| HOOKS.put(&self.record_name(), hooks))
    }
}

/// The hooks of a rollback or removal: those of an earlier revision, with a run for each of `phase`.
pub fn inherited(mut hooks: Hooks, phase: &str, revision: u64, outcome: Outcome) -> Hooks {
    hooks.runs = Run::all(&hooks.objects, phase, revision);
    for run in &mut hooks.runs {
        run.outcome = outcome;
    }
    hooks
}

/// The hooks of a revision that leaves them as they are.
pub fn continued(mut hooks: Hooks) -> Hooks {
    hooks.runs.retain(Run::is_unfinished);
    hooks
}

/// The hooks after an apply of a part of the release.
pub fn merged(previous: Hooks, part: &Hooks) -> Hooks {
    let id = |hook: &Value, default: &str| {
        (name(hook), hook["metadata"]["namespace"].as_str().unwrap_or(default).to_owned())
    };
    let mut all = continued(previous);
    if all.objects.is_empty() {
        return part.clone();
    }
    all.runs.retain(|run| !part.objects.iter().any(|hook| run.is_of(hook)));
    all.runs.extend_from_slice(&part.runs);
    for hook in &part.objects {
        if all.objects.contains(hook) {
            continue;
        }
        // Neither user vouches for the other's manifests.
        if all.author != part.author {
            all.author.clear();
        }
        let (own, mut hook) = (id(hook, &part.namespace), hook.clone());
        if id(&hook, &all.namespace) != own && hook["metadata"].is_object() {
            hook["metadata"]["namespace"] = json!(own.1);
        }
        match all.objects.iter().position(|known| id(known, &all.namespace) == own) {
            Some(at) => all.objects[at] = hook,
            None => all.objects.push(hook),
        }
    }
    all
}

/// Whether `next` needs no new revision.
pub fn is_repeat(next: &Hooks, previous: &Hooks) -> bool {
    next.objects == previous.objects && next.runs.iter().all(|run| previous.runs.contains(run))
}

impl Pipeline {
    /// Records outcomes of a revision's hooks, and the `output` of a failed one, which stays while any run counts as
    /// failed. The caller has authorized the request.
    pub async fn report_hooks(
        &self,
        request: &RequestContext,
        release: &Release,
        runs: Vec<Run>,
        output: Option<&FailureOutput>,
    ) -> Result<(), StatusError> {
        let snapshot = self.store.view().snapshot();
        let mut hooks = release.hooks(&snapshot)?.unwrap_or_default();
        for run in runs {
            let is_it = |known: &Run| known.phase == run.phase && known.name == run.name;
            // Only these are not recorded with their revision. Nothing else may grow the record.
            let is_late = matches!(run.phase.as_str(), "pre-rollback" | "pre-delete");
            if hooks.runs.iter().any(is_it) {
                hooks.runs.iter_mut().filter(|known| is_it(known)).for_each(|known| known.outcome = run.outcome);
            } else if is_late && hooks.objects.iter().any(|object| run.is_of(object)) {
                hooks.runs.push(run);
            } else {
                let why = format!("revision {} has no {:?} hook {:?}", release.revision, run.phase, run.name);
                return Err(StatusError::bad_request(why));
            }
        }
        hooks.runs.sort_by_key(|run| run.phase.starts_with("post-"));
        let has_failure = hooks.runs.iter().any(|run| run.outcome == Outcome::Failed);
        hooks.output = output.map(FailureOutput::bounded).or(hooks.output.take()).filter(|_| has_failure);
        let Some(op) = release.put_hooks(&hooks) else { return Ok(()) };
        let preconditions = vec![HOOKS.unchanged(&snapshot, &release.record_name())];
        let request_id = RequestId(self.world.new_request_id());
        let txn = Txn { request_id, actor_term: None, preconditions, ops: vec![op] };
        match self.quorum.propose(&*self.store, txn, self.timeout(request)).await? {
            TxnOutcome::Committed { .. } => Ok(()),
            _ => Err(StatusError::new(Reason::ServiceUnavailable, "the record of the hooks has changed; try again")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_keeps_the_other_hooks_without_vouching_for_them() {
        let by = |author: &str, objects: &[(&str, u8)]| -> Hooks {
            let objects: Vec<_> =
                objects.iter().map(|(name, spec)| json!({"metadata": {"name": name}, "spec": spec})).collect();
            serde_json::from_value(json!({"author": author, "objects": objects})).unwrap()
        };
        for (user, spec, author) in [("ann", 2, "ann"), ("bob", 1, "ann"), ("bob", 2, "")] {
            let all = merged(by("ann", &[("a", 1), ("b", 1)]), &by(user, &[("a", spec)]));
            assert_eq!(all, by(author, &[("a", spec), ("b", 1)]));
        }
    }

    #[test]
    fn the_hooks_of_released_versions_are_found_and_read_whole() {
        for (_, snapshot) in crate::released::clusters() {
            let (_, release) = Table::<Release>::new(registry::RELEASES).all(&snapshot).unwrap().remove(0);
            let hooks = crate::released::values(&HOOKS, &snapshot).remove(0);
            assert_eq!(release.hooks(&snapshot).unwrap().as_ref(), Some(&hooks));
            assert_eq!((hooks.author.as_str(), hooks.namespace.as_str()), ("barque-admin", "default"));
            let runs: Vec<_> = hooks.runs.iter().map(|it| (it.phase.as_str(), it.name.as_str(), it.outcome)).collect();
            let expected = [
                ("pre-install", "job.batch/migrate", Outcome::Succeeded),
                ("post-install", "job.batch/check", Outcome::Failed),
                ("post-install", "job.batch/report", Outcome::Pending),
            ];
            assert_eq!(runs, expected);
            assert_eq!(inherited(hooks, "pre-delete", 2, Outcome::Pending).runs[0].name, "job.batch/export");
        }
    }
}
