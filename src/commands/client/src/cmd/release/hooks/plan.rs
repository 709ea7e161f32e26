//! Which hooks are due, in which order, and what may be deleted. Pure.

use std::collections::BTreeMap;

use barque_api::hooks::{Run, accompanies, entries, has_phase, is_hook, name};
use barque_api::validation::Fields as _;
use serde_json::Value;

pub const WEIGHT: &str = "helm.sh/hook-weight";
pub const POLICY: &str = "helm.sh/hook-delete-policy";
pub const BEFORE_CREATION: &str = "before-hook-creation";
pub const SUCCEEDED: &str = "hook-succeeded";
pub const FAILED: &str = "hook-failed";

/// What an apply is to its release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Install,
    Upgrade,
    /// It changes nothing.
    Repeat,
}

/// The runs of an apply that would record `revision`. `earlier` are those of the newest revision.
pub fn due(operation: Operation, hooks: &[Value], earlier: &[Run], revision: u64) -> Vec<Run> {
    let all = |phase: &str| Run::all(hooks, phase, revision);
    let left = |phase: &str| -> Vec<Run> {
        let runs_anyway = |hook: &Value| operation == Operation::Upgrade && has_phase(hook, "post-upgrade");
        let open = earlier.iter().filter(|run| run.phase == phase && run.is_unfinished());
        open.filter(|run| hooks.iter().any(|hook| run.is_of(hook) && !runs_anyway(hook))).cloned().collect()
    };
    match operation {
        Operation::Install => [all("pre-install"), all("post-install")].concat(),
        // The upgrade may be the fix of a failed post-install hook.
        Operation::Upgrade => [all("pre-upgrade"), left("post-install"), all("post-upgrade")].concat(),
        Operation::Repeat => [left("post-install"), left("post-upgrade")].concat(),
    }
}

/// The install hooks that are not among the `known` ones of the newest revision, and still get none of the `runs`.
pub fn skipped(hooks: &[Value], known: &[Value], runs: &[Run]) -> Vec<String> {
    let changed = hooks
        .iter()
        .filter(|hook| accompanies(hook, "install") && !accompanies(hook, "upgrade") && !known.contains(hook));
    changed.map(name).filter(|name| runs.iter().all(|run| run.name != *name)).collect()
}

/// The hooks for some runs of one phase. What is no task is applied again, because a task may need it.
pub fn objects_of(runs: &[Run], hooks: &[Value]) -> Vec<Value> {
    let is_needed = |hook: &Value, run: &Run| run.is_of(hook) || (!is_task(hook) && has_phase(hook, &run.phase));
    hooks.iter().filter(|hook| runs.iter().any(|run| is_needed(hook, run))).cloned().collect()
}

pub fn is_task(object: &Value) -> bool {
    matches!((object.text("apiVersion"), object.text("kind")), ("batch/v1", "Job") | ("v1", "Pod"))
}

/// `None` if it is no whole number.
pub fn weight(object: &Value) -> Option<i64> {
    object["metadata"]["annotations"][WEIGHT].as_str().unwrap_or("0").trim().parse().ok()
}

/// The positions of the objects that are applied together. Within a weight: what is no task, the Jobs that run first,
/// and then Helm's tasks one by one, by name.
pub fn steps(objects: &[Value]) -> Vec<Vec<usize>> {
    let mut steps = BTreeMap::<_, Vec<usize>>::new();
    for (index, object) in objects.iter().enumerate() {
        let alone = (is_task(object) && is_hook(object)).then(|| (object["metadata"].text("name"), name(object)));
        steps.entry((weight(object), is_task(object), alone)).or_default().push(index);
    }
    steps.into_values().collect()
}

fn is_custom(object: &Value) -> bool {
    let (group, _) = barque_api::resource::split_api_version(object.text("apiVersion"));
    group.contains('.') && !group.ends_with(".k8s.io")
}

/// Whether its existence shows that an application is installed.
pub fn may_be_workload(object: &Value) -> bool {
    object["spec"]["template"].is_object() || object["spec"]["jobTemplate"].is_object() || is_custom(object)
}

/// Whether a deletion policy applies to a hook. Custom objects are spared, because they may own claims.
pub fn is_deleted(hook: &Value, policy: &str) -> bool {
    let (group, _) = barque_api::resource::split_api_version(hook.text("apiVersion"));
    let may_hold_data = matches!(hook.text("kind"), "PersistentVolumeClaim" | "PersistentVolume" | "StatefulSet")
        || group.ends_with("snapshot.storage.k8s.io")
        || is_custom(hook);
    let policies = entries(hook, POLICY);
    let is_asked = if policies.is_empty() { policy == BEFORE_CREATION } else { policies.iter().any(|it| it == policy) };
    is_asked && is_hook(hook) && !may_hold_data && entries(hook, "helm.sh/resource-policy") != ["keep"]
}

#[derive(Debug, PartialEq, Eq)]
pub enum State {
    Unfinished,
    Complete,
    Failed(String),
}

pub fn state(task: &Value) -> State {
    let status = &task["status"];
    let condition =
        |kind: &str| status.list("conditions").iter().find(|it| it["type"] == kind && it["status"] == "True");
    match condition("Failed").or((status["phase"] == "Failed").then_some(status)) {
        Some(failure) => State::Failed(failure["message"].as_str().unwrap_or("a container failed").to_owned()),
        None if condition("Complete").is_some() || status["phase"] == "Succeeded" => State::Complete,
        None => State::Unfinished,
    }
}

/// Whether deleting an unfinished task with these Pods interrupts no work.
pub fn is_idle(pods: &[Value]) -> bool {
    pods.iter().map(|pod| &pod["status"]).all(|status| {
        let mut containers = status.list("initContainerStatuses").iter().chain(status.list("containerStatuses"));
        matches!(status.text("phase"), "Pending" | "Failed") && containers.all(|it| it["state"]["running"].is_null())
    })
}

#[cfg(test)]
mod tests {
    use barque_api::hooks::Outcome;
    use serde_json::json;

    use super::*;

    fn hook(kind: &str, name: &str, phases: &str) -> Value {
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "annotations": {"helm.sh/hook": phases}}})
    }

    fn with(mut hook: Value, annotation: &str, value: &str) -> Value {
        hook["metadata"]["annotations"][annotation] = json!(value);
        hook
    }

    #[test]
    fn each_operation_has_its_phases_and_takes_up_what_is_unfinished() {
        let hooks =
            [("a", "pre-install"), ("b", "pre-upgrade"), ("c", "post-install"), ("d", "post-install, Post-Upgrade")]
                .map(|(name, phases)| hook("Pod", name, phases));
        let shown = |operation, earlier: &[Run]| -> Vec<String> {
            due(operation, &hooks, earlier, 2).iter().map(|run| format!("{}@{}", run.name, run.revision)).collect()
        };
        let mut earlier = due(Operation::Install, &hooks, &[], 1);
        assert_eq!(shown(Operation::Install, &earlier), ["pod/a@2", "pod/c@2", "pod/d@2"]);
        assert_eq!(shown(Operation::Repeat, &earlier), ["pod/c@1", "pod/d@1"]);
        assert_eq!(shown(Operation::Upgrade, &earlier), ["pod/b@2", "pod/c@1", "pod/d@2"]);
        for run in &mut earlier {
            run.outcome = Outcome::Succeeded;
        }
        assert!(shown(Operation::Repeat, &earlier).is_empty());
    }

    #[test]
    fn a_changed_install_hook_is_not_skipped_silently() {
        let hooks = [hook("Pod", "a", "pre-install"), hook("Pod", "b", "pre-install,pre-upgrade")];
        let runs = |operation| due(operation, &hooks, &[], 2);
        assert_eq!(skipped(&hooks, &[], &runs(Operation::Upgrade)), ["pod/a"]);
        assert!(skipped(&hooks, &hooks, &runs(Operation::Upgrade)).is_empty());
        assert!(skipped(&hooks, &[], &runs(Operation::Install)).is_empty());
    }

    #[test]
    fn tasks_run_by_weight_and_name_after_what_they_need() {
        let [b, a, c] = ["b", "a", "c"].map(|name| hook("Pod", name, "pre-install"));
        let objects = [b, a, hook("Secret", "z", "pre-install"), with(c, WEIGHT, "-5")];
        assert_eq!(steps(&objects), [[3], [2], [1], [0]]);
    }

    #[test]
    fn cron_jobs_and_custom_objects_show_an_installation() {
        assert!(may_be_workload(&json!({"apiVersion": "batch/v1", "spec": {"jobTemplate": {}}})));
        assert!(may_be_workload(&json!({"apiVersion": "postgresql.cnpg.io/v1"})));
        assert!(!may_be_workload(&json!({"apiVersion": "rbac.authorization.k8s.io/v1"})));
    }

    #[test]
    fn no_policy_deletes_data() {
        let deleted = |hook: Value| [BEFORE_CREATION, SUCCEEDED, FAILED].map(|policy| is_deleted(&hook, policy));
        let secret = || hook("Secret", "a", "pre-install");
        assert_eq!(deleted(secret()), [true, false, false]);
        assert_eq!(deleted(with(secret(), POLICY, "hook-succeeded, hook-failed")), [false, true, true]);
        assert_eq!(deleted(with(secret(), "helm.sh/resource-policy", "keep")), [false; 3]);
        for kind in ["PersistentVolumeClaim", "Namespace", "CustomResourceDefinition"] {
            assert_eq!(deleted(hook(kind, "a", "pre-install")), [false; 3], "{kind}");
        }
    }

    #[test]
    fn a_running_init_container_is_work() {
        let pod = |phase: &str, state: &str| json!({"status": {"phase": phase, "initContainerStatuses": [{"state": {state: {}}}]}});
        assert!(is_idle(&[pod("Pending", "waiting"), pod("Pending", "terminated")]));
        for busy in [pod("Pending", "running"), pod("Running", "terminated"), pod("Unknown", "waiting")] {
            assert!(!is_idle(&[pod("Pending", "waiting"), busy]));
        }
    }
}
