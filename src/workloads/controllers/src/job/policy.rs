//! What a Job makes of a failed Pod, and when part of it is success enough.

use barque_api::k8s_openapi::api::batch::v1::{
    JobSpec, PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyOnPodConditionsPattern,
    SuccessPolicy,
};
use barque_api::k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};

use super::intervals::Intervals;
use crate::pods;

/// What a failure means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// It counts towards the limits.
    Count,
    /// It does not count; the Pod is replaced.
    Ignore,
    /// Its index has failed.
    FailIndex,
    /// The Job has failed, for this reason.
    FailJob(String),
}

impl Verdict {
    /// Whether the failure is counted.
    pub fn counts(&self) -> bool {
        *self != Self::Ignore
    }
}

/// Whether only Pods that have ended are replaced, not yet those that are
/// being deleted.
pub fn replaces_only_failed(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed") || spec.pod_failure_policy.is_some()
}

/// Whether a Pod has failed, or counts as failed because it is being deleted.
pub fn has_failed(spec: &JobSpec, pod: &Pod) -> bool {
    match pods::phase(pod) {
        "Failed" => true,
        "Succeeded" => false,
        _ => !replaces_only_failed(spec) && pod.metadata.deletion_timestamp.is_some(),
    }
}

/// Judges a failed Pod: the first rule that matches it decides.
pub fn judge(policy: Option<&PodFailurePolicy>, pod: &Pod) -> Verdict {
    let rules = policy.map(|policy| policy.rules.as_slice()).unwrap_or_default();
    for (at, rule) in rules.iter().enumerate() {
        let (namespace, name) = (pod.metadata.namespace.as_deref(), pod.metadata.name.as_deref());
        let pod_name = format!("{}/{}", namespace.unwrap_or_default(), name.unwrap_or_default());
        let action = rule.action.as_str();
        let message = if let Some(codes) = &rule.on_exit_codes {
            let Some((container, code)) = exit_code(codes, pod) else { continue };
            format!(
                "Container {container} for pod {pod_name} failed with exit code {code} matching {action} rule at index {at}"
            )
        } else {
            let patterns = rule.on_pod_conditions.as_deref().unwrap_or_default();
            let Some(condition) = condition(patterns, pod) else { continue };
            format!("Pod {pod_name} has condition {} matching {action} rule at index {at}", condition.type_)
        };
        return match action {
            "Ignore" => Verdict::Ignore,
            "FailIndex" => Verdict::FailIndex,
            "FailJob" => Verdict::FailJob(message),
            _ => Verdict::Count,
        };
    }
    Verdict::Count
}

/// The first container whose exit code a requirement names.
fn exit_code<'a>(codes: &PodFailurePolicyOnExitCodesRequirement, pod: &'a Pod) -> Option<(&'a str, i32)> {
    let status = pod.status.as_ref()?;
    let containers = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    containers.into_iter().find_map(|container: &ContainerStatus| {
        let code = container.state.as_ref()?.terminated.as_ref()?.exit_code;
        let named = codes.container_name.as_ref().is_none_or(|name| *name == container.name);
        let listed = codes.values.contains(&code);
        let matches = match codes.operator.as_str() {
            "In" => listed,
            "NotIn" => !listed,
            _ => false,
        };
        (code != 0 && named && matches).then_some((container.name.as_str(), code))
    })
}

fn condition<'a>(patterns: &[PodFailurePolicyOnPodConditionsPattern], pod: &'a Pod) -> Option<&'a PodCondition> {
    let conditions = pod.status.as_ref()?.conditions.as_deref()?;
    conditions.iter().find(|condition| {
        patterns.iter().any(|pattern| {
            pattern.type_ == condition.type_ && pattern.status.as_deref().unwrap_or("True") == condition.status
        })
    })
}

/// The message of the first rule by which these indexes are success enough.
pub fn succeeded(policy: Option<&SuccessPolicy>, completions: i32, done: &Intervals) -> Option<String> {
    let met = policy?.rules.iter().position(|rule| {
        let required = rule.succeeded_indexes.as_deref().map(|text| Intervals::parse(text, completions));
        match (required, rule.succeeded_count) {
            (Some(required), Some(count)) => done.common(&required) >= count,
            (Some(required), None) => done.common(&required) == required.count(),
            (None, Some(count)) => done.count() >= count,
            (None, None) => false,
        }
    })?;
    Some(format!("Matched rules at index {met}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::pod_record;
    use barque_api::k8s_openapi::api::batch::v1::Job;
    use barque_api::typed;
    use serde_json::{Value, json};

    fn pod(status: Value) -> Pod {
        let record = pod_record("p", json!({"metadata": {"namespace": "default"}, "status": status}));
        Pod::clone(&record.value)
    }

    fn ended(name: &str, code: i32) -> Value {
        json!({"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"terminated": {"exitCode": code}}})
    }

    #[test]
    fn the_first_rule_that_matches_decides() {
        let codes = |action: &str, operator: &str, container: Value, values: &[i32]| {
            json!({"action": action,
                "onExitCodes": {"operator": operator, "containerName": container, "values": values}})
        };
        let disrupted = |action: &str| json!({"action": action, "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
        let failed = |code| json!({"phase": "Failed", "containerStatuses": [ended("side", 0), ended("main", code)]});
        let condition = json!([{"type": "DisruptionTarget", "status": "True"}]);
        let message = "Container main for pod default/p failed with exit code 42 matching FailJob rule at index 1";
        let about = "Pod default/p has condition DisruptionTarget matching FailJob rule at index 0";
        for (rules, status, expected) in [
            (json!([]), failed(1), Verdict::Count),
            (json!([codes("Ignore", "In", json!(null), &[1, 2])]), failed(1), Verdict::Ignore),
            (json!([codes("Ignore", "In", json!(null), &[1, 2])]), failed(3), Verdict::Count),
            (json!([codes("Ignore", "NotIn", json!(null), &[1, 2])]), failed(3), Verdict::Ignore),
            (json!([codes("Ignore", "NotIn", json!("side"), &[1, 2])]), failed(3), Verdict::Count),
            (
                json!([disrupted("Ignore"), codes("FailJob", "In", json!("main"), &[42])]),
                failed(42),
                Verdict::FailJob(message.to_owned()),
            ),
            (json!([codes("FailIndex", "In", json!("main"), &[7])]), failed(7), Verdict::FailIndex),
            (
                json!([disrupted("FailJob")]),
                json!({"phase": "Failed", "conditions": condition}),
                Verdict::FailJob(about.to_owned()),
            ),
            (
                json!([codes("Count", "In", json!(null), &[5]), disrupted("Ignore")]),
                json!({"phase": "Failed", "conditions": condition, "containerStatuses": [ended("main", 5)]}),
                Verdict::Count,
            ),
            (
                json!([codes("Ignore", "In", json!(null), &[9])]),
                json!({"phase": "Failed", "initContainerStatuses": [ended("init", 9)]}),
                Verdict::Ignore,
            ),
        ] {
            let policy: PodFailurePolicy = serde_json::from_value(json!({"rules": rules})).unwrap();
            assert_eq!(judge(Some(&policy), &pod(status)), expected, "{rules}");
        }
    }

    #[test]
    fn success_by_part() {
        let done = Intervals::parse("0-2,5", 10);
        for (rules, expected) in [
            (json!([{"succeededCount": 4}]), Some(0)),
            (json!([{"succeededCount": 5}]), None),
            (json!([{"succeededIndexes": "1,5"}]), Some(0)),
            (json!([{"succeededIndexes": "1-3"}]), None),
            (json!([{"succeededIndexes": "1-3", "succeededCount": 2}]), Some(0)),
            (json!([{"succeededIndexes": "6-8", "succeededCount": 1}, {"succeededIndexes": "0"}]), Some(1)),
        ] {
            let policy: SuccessPolicy = serde_json::from_value(json!({"rules": rules})).unwrap();
            let expected = expected.map(|at| format!("Matched rules at index {at}"));
            assert_eq!(succeeded(Some(&policy), 10, &done), expected, "{rules}");
        }
        assert_eq!(succeeded(None, 10, &done), None);
    }

    #[test]
    fn pods_that_are_deleted_have_failed_unless_the_job_waits_for_them() {
        let spec = |more: Value| -> JobSpec {
            let mut value = json!({"template": {}});
            value.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            typed::from_value::<Job>(json!({"spec": value})).unwrap().spec.unwrap()
        };
        let mut going = pod(json!({"phase": "Running"}));
        going.metadata.deletion_timestamp = Some(barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
            crate::testing::timestamp("2026-01-01T00:00:00Z"),
        ));
        assert!(has_failed(&spec(json!({"podReplacementPolicy": "TerminatingOrFailed"})), &going));
        assert!(!has_failed(&spec(json!({"podReplacementPolicy": "Failed"})), &going));
        assert!(!has_failed(&spec(json!({"podFailurePolicy": {"rules": []}})), &going));
        assert!(has_failed(&spec(json!({})), &pod(json!({"phase": "Failed"}))));
        assert!(!has_failed(&spec(json!({})), &pod(json!({"phase": "Succeeded"}))));
    }
}
