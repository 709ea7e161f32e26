//! Exits that are not the application's result, because Docker, the machine or an administrator stopped the container.
//!
//! The exit code says nothing then: most programs end with 0 on SIGTERM, whether or not their work is done. So the
//! container starts again whatever its code. Where it may not, the Pod fails as disrupted. Pure.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::k8s_openapi::api::core::v1::PodStatus;
use barque_api::stuck::INTERRUPTED;
use serde::{Deserialize, Serialize};

use super::compose;
use super::decide::restarts;
use super::model::{ContainerRecord, Desired, Kind, Memory, Observed, Verdict};
use super::restart::failure_limit;
use super::resume::controller;

/// A container that is interrupted again within this many seconds backs off, so that no cause restarts it in a tight loop.
const SHORT_RUN_SECONDS: i64 = 5;

/// Whether a Pod's exits are classified. A Compose Job's are even during its deletion: the Pod is often evicted
/// because its machine went down, and the exit is seen only afterwards.
pub fn exits_matter(desired: &Desired) -> bool {
    !desired.removed && (!desired.deleting() || compose::is_job(&desired.pod))
}

/// The interruptions of one Pod. Part of its checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Interruptions {
    /// The interrupted attempts that the Pod's history still has.
    ids: BTreeSet<String>,
    /// How many there ever were, by container name.
    counts: BTreeMap<String, u32>,
}

impl Interruptions {
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Takes in an exit that was seen for the first time. Returns the verdict if the Pod cannot go on.
    pub fn classify(
        &mut self,
        desired: &Desired,
        seen: &mut Observed,
        memory: &mut Memory,
        id: &str,
        is_interruption: bool,
    ) -> Option<Verdict> {
        self.ids.retain(|id| seen.containers.iter().any(|record| record.id == *id));
        let name = seen.containers.iter().find(|record| record.id == id)?.name.clone();
        let is_repeated = seen.of(&name).get(1).is_some_and(|before| self.ids.contains(&before.id));
        let record = seen.containers.iter_mut().find(|record| record.id == id)?;
        let (exit, (kind, container)) = (record.exit()?.clone(), desired.container(&name)?);
        if !is_interruption {
            let failures = self.own_restarts(record);
            if exit.code != 0 && failures < record.restarts && failure_limit(desired).is_some_and(|it| failures < it) {
                memory.unhealthy.insert(id.to_owned());
            }
            return None;
        }
        if self.ids.insert(id.to_owned()) {
            *self.counts.entry(name.clone()).or_default() += 1;
        }
        // Not from its start, which `docker restart` moves.
        let ran = exit.finished_at.as_second() - record.created_at.as_second();
        if !is_repeated || ran >= SHORT_RUN_SECONDS {
            record.backoff_seconds = 0;
        }
        if matches!(kind, Kind::Sidecar | Kind::Ephemeral) {
            return None;
        }
        let policy = container.restart_policy.as_deref().unwrap_or_else(|| desired.restart_policy());
        if policy == "Never" && !restarts(desired, kind, container, &exit) {
            let message = format!("Container {name} was stopped by Docker, its machine or an administrator.");
            return Some(Verdict { reason: INTERRUPTED.to_owned(), message });
        }
        memory.unhealthy.insert(id.to_owned());
        None
    }

    /// The attempts before this one that the application ended itself.
    fn own_restarts(&self, record: &ContainerRecord) -> u32 {
        let all = self.counts.get(&record.name).copied().unwrap_or(0);
        record.restarts.saturating_sub(all.saturating_sub(self.ids.contains(&record.id).into()))
    }

    /// Gives interrupted exits their reason. Where restarts count toward a limit, as a Job's, theirs are left out.
    pub fn show(&self, desired: &Desired, seen: &Observed, status: &mut PodStatus) {
        let is_limited = controller(desired) == Some("Job") || failure_limit(desired).is_some();
        let lists = [&mut status.init_container_statuses, &mut status.container_statuses];
        for container in lists.into_iter().flatten().flatten().filter(|it| self.counts.contains_key(&it.name)) {
            let states = container.state.iter_mut().chain(&mut container.last_state);
            for end in states.filter_map(|state| state.terminated.as_mut()) {
                let id = end.container_id.as_deref().and_then(|id| id.strip_prefix("docker://"));
                let record = seen.containers.iter().find(|it| Some(it.id.as_str()) == id && self.ids.contains(&it.id));
                if record.and_then(ContainerRecord::exit).is_some_and(|exit| !exit.is_lost()) {
                    end.reason = Some(INTERRUPTED.to_owned());
                }
            }
            // Otherwise the status is that of an earlier attempt, which the API server holds as final.
            let latest =
                seen.latest(&container.name).filter(|it| i64::from(it.restarts) == i64::from(container.restart_count));
            if let Some(record) = latest.filter(|_| is_limited) {
                container.restart_count = i32::try_from(self.own_restarts(record)).unwrap_or(i32::MAX);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::decide::{Action, decide};
    use crate::pods::status;
    use crate::pods::testing::{at, desired, exited, ready, record, running, sandbox, seen};

    struct Pod {
        desired: Desired,
        seen: Observed,
        memory: Memory,
        interruptions: Interruptions,
    }

    impl Pod {
        /// The policy is Kubernetes', or else Compose's.
        fn new(policy: &str, mut spec: Value) -> Self {
            let is_compose = policy.starts_with(char::is_lowercase);
            spec["restartPolicy"] = json!(if is_compose { "Always" } else { policy });
            spec["containers"] = json!([{"name": "a", "image": "i"}]);
            let mut desired = desired(spec);
            Arc::make_mut(&mut desired.pod).metadata.annotations =
                is_compose.then(|| [("barque.dev/restart".to_owned(), policy.to_owned())].into());
            Self { desired, seen: seen(Vec::new()), memory: ready(), interruptions: Interruptions::default() }
        }

        /// The Pod of a Job: a Compose project's, or one with the labels of a chart.
        fn of_job(policy: &str, is_compose: bool) -> Self {
            let mut pod =
                Self::new(policy, json!({"enableServiceLinks": false, "automountServiceAccountToken": false}));
            let mut labels =
                json!({"app.kubernetes.io/name": "a", "app.kubernetes.io/part-of": "shop", "job-name": "o"});
            if !is_compose {
                labels["app.kubernetes.io/instance"] = json!("shop");
            }
            let owner = json!([{"apiVersion": "batch/v1", "kind": "Job", "name": "o", "uid": "o", "controller": true}]);
            let metadata = &mut Arc::make_mut(&mut pod.desired.pod).metadata;
            metadata.labels = serde_json::from_value(labels).unwrap();
            metadata.owner_references = serde_json::from_value(owner).unwrap();
            pod
        }

        /// Marks it for deletion, and keeps the verdict as a worker does.
        fn delete(&mut self) {
            Arc::make_mut(&mut self.desired.pod).metadata.deletion_timestamp = Some(Time(at(19)));
            self.memory.verdict = decide(&self.desired, &self.seen, &self.memory, at(19)).verdict;
        }

        /// The next attempt of a container ends at `second`, with a long back-off ahead of it.
        fn ends(&mut self, name: &str, code: i32, second: i64, is_interruption: bool) {
            let attempt = self.seen.latest(name).map_or(0, |it| it.restarts + 1);
            let ended = ContainerRecord { backoff_seconds: 300, ..record(name, attempt, exited(code, second)) };
            self.seen.containers.retain(|it| it.restarts + 1 >= attempt);
            self.seen.containers.push(ended.clone());
            self.memory.verdict = self.interruptions.classify(
                &self.desired,
                &mut self.seen,
                &mut self.memory,
                &ended.id,
                is_interruption,
            );
        }

        fn starts(&self, second: i64) -> Option<String> {
            let mut actions = decide(&self.desired, &self.seen, &self.memory, at(second)).actions.into_iter();
            actions.find_map(|action| if let Action::Start { name, .. } = action { Some(name) } else { None })
        }

        fn status(&self) -> Value {
            let decision = decide(&self.desired, &self.seen, &self.memory, at(20));
            let mut built = status::build(&self.desired, &self.seen, &self.memory, &decision, "10.0.0.1", at(20));
            self.interruptions.show(&self.desired, &self.seen, &mut built);
            json!(built)
        }
    }

    #[test]
    fn an_interrupted_container_starts_again_at_once_whatever_its_code() {
        for policy in ["Always", "OnFailure", "no", "on-failure", "on-failure:1"] {
            for code in [0, 137, 255] {
                let mut pod = Pod::new(policy, json!({}));
                for _ in 0..3 {
                    pod.ends("a", code, 19, true);
                    assert_eq!(pod.starts(20).as_deref(), Some("a"), "{policy} {code}");
                }
                let status = pod.status();
                let (container, phase) = (&status["containerStatuses"][0], &status["phase"]);
                let end = &container["lastState"]["terminated"];
                assert_eq!(json!([phase, end["reason"], end["exitCode"]]), json!(["Running", INTERRUPTED, code]));
                assert!(container["state"]["terminated"].is_null(), "a rollout would take it for a result");
            }
        }
    }

    #[test]
    fn a_pod_that_may_not_restart_fails_as_disrupted() {
        let mut pod = Pod::new("Never", json!({}));
        pod.ends("a", 0, 19, true);
        let status = pod.status();
        assert_eq!(
            (pod.starts(20), json!([status["phase"], status["reason"]])),
            (None, json!(["Failed", INTERRUPTED]))
        );
        assert!(status["conditions"].as_array().unwrap().iter().any(|it| it["type"] == "DisruptionTarget"));

        let mut pod = Pod::new("Never", json!({}));
        pod.ends("a", 0, 19, false);
        assert_eq!(pod.status()["phase"], "Succeeded");
    }

    #[test]
    fn a_compose_job_that_is_told_to_stop_has_not_succeeded() {
        for policy in ["Never", "OnFailure"] {
            for (is_compose, at_deletion, phase) in
                [(true, running(), "Failed"), (true, exited(0, 18), "Succeeded"), (false, running(), "Succeeded")]
            {
                let mut pod = Pod::of_job(policy, is_compose);
                pod.seen.containers = vec![record("a", 0, at_deletion)];
                pod.delete();
                assert_eq!(exits_matter(&pod.desired), is_compose);
                pod.seen = Observed { sandbox: Some(sandbox(false)), ..seen(vec![record("a", 0, exited(0, 19))]) };
                let status = pod.status();
                assert_eq!(status["phase"], phase, "{policy} {is_compose}");
                assert!(status["conditions"].as_array().unwrap().iter().all(|it| it["type"] != "DisruptionTarget"));
            }
        }
    }

    #[test]
    fn a_compose_job_that_is_deleted_after_an_interruption_has_not_succeeded() {
        let mut pod = Pod::of_job("OnFailure", true);
        pod.ends("a", 0, 18, true);
        pod.delete();
        pod.seen.sandbox = Some(sandbox(false));
        assert_eq!(pod.status()["phase"], "Failed");
    }

    #[test]
    fn an_interrupted_init_container_is_not_done() {
        for (is_interruption, next) in [(true, "i"), (false, "a")] {
            let mut pod = Pod::new("Always", json!({"initContainers": [{"name": "i", "image": "i"}]}));
            pod.ends("i", 0, 19, is_interruption);
            assert_eq!(pod.starts(20).as_deref(), Some(next));
            assert_eq!(pod.status()["initContainerStatuses"][0]["ready"], !is_interruption);
        }
    }

    #[test]
    fn interruptions_use_up_no_retries() {
        let mut pod = Pod::new("on-failure:1", json!({}));
        for (is_interruption, starts) in [(true, true), (true, true), (false, true), (false, false)] {
            pod.ends("a", 1, 19, is_interruption);
            assert_eq!(pod.starts(900).is_some(), starts);
        }
        for (kind, shown) in [("Job", 1), ("Workflow", 3)] {
            let mut pod = Pod::new("OnFailure", json!({}));
            let owner = json!([{"apiVersion": "v1", "kind": kind, "name": "o", "uid": "o", "controller": true}]);
            Arc::make_mut(&mut pod.desired.pod).metadata.owner_references = serde_json::from_value(owner).unwrap();
            for is_interruption in [true, false, true] {
                pod.ends("a", 1, 19, is_interruption);
            }
            pod.seen.containers.push(record("a", 3, running()));
            assert_eq!(pod.status()["containerStatuses"][0]["restartCount"], shown);
        }
    }

    #[test]
    fn interruptions_in_quick_succession_back_off() {
        let mut pod = Pod::new("Always", json!({}));
        for starts in [true, false] {
            pod.ends("a", 137, 2, true);
            assert_eq!(pod.starts(3).is_some(), starts);
        }
    }
}
