use barque_api::Object;
use barque_runtime::{DeleteOptions, Propagation};
use serde_json::Value;

use super::*;
use crate::job::ttl::TtlAfterFinished;
use crate::testing::Cluster;

fn cluster() -> Cluster {
    Cluster::with(|indexes| {
        vec![
            Arc::new(JobController::new(Arc::clone(indexes))) as _,
            Arc::new(JobPodFinalizers::new(Arc::clone(indexes))) as _,
            Arc::new(TtlAfterFinished::default()) as _,
        ]
    })
}

/// A Job as the API server stores it.
fn create(cluster: &mut Cluster, image: &str, more: Value) {
    let labels = json!({"job": "j"});
    let template = json!({
        "metadata": {"labels": labels},
        "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": image}]},
    });
    let mut spec = json!({
        "parallelism": 1, "backoffLimit": 6, "completionMode": "NonIndexed", "suspend": false,
        "podReplacementPolicy": "TerminatingOrFailed", "selector": {"matchLabels": labels}, "template": template,
    });
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    cluster.create(JOBS, json!({"metadata": {"name": "j", "namespace": "default"}, "spec": spec}));
}

fn job(cluster: &Cluster) -> Object {
    cluster.object(JOBS, "default", "j").unwrap()
}

fn status(cluster: &Cluster, field: &str) -> i64 {
    job(cluster).integer(&["status", field]).unwrap_or(0)
}

fn text(cluster: &Cluster, field: &str) -> String {
    job(cluster).text(&["status", field]).to_owned()
}

/// Conditions that hold, as `Type: Reason: Message`.
fn conditions(cluster: &Cluster) -> Vec<String> {
    let job = job(cluster);
    let conditions = job.get(&["status", "conditions"]).and_then(Value::as_array).cloned().unwrap_or_default();
    let shown = conditions.iter().filter(|condition| condition["status"] == "True").map(|condition| {
        let text = |field: &str| condition[field].as_str().unwrap().to_owned();
        format!("{}: {}: {}", text("type"), text("reason"), text("message"))
    });
    shown.collect()
}

fn active(cluster: &Cluster) -> Vec<Object> {
    let ended = |pod: &Object| matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed");
    cluster.objects("pods").into_iter().filter(|pod| !pod.is_terminating() && !ended(pod)).collect()
}

fn tracked(cluster: &Cluster) -> usize {
    cluster.objects("pods").iter().filter(|pod| pod.finalizers().contains(&FINALIZER)).count()
}

fn told(cluster: &Cluster, start: &str) -> usize {
    cluster.told().iter().filter(|text| text.starts_with(start)).count()
}

/// Ends one of the active Pods.
fn end(cluster: &mut Cluster, name: &str, code: i32) {
    cluster.end_pod("default", name, code);
    cluster.settle();
}

/// The active Pod of an index.
fn of_index(cluster: &Cluster, index: i32) -> Option<Object> {
    active(cluster).into_iter().find(|pod| pod.annotation(INDEX) == Some(index.to_string().as_str()))
}

const SECONDS: fn(u64) -> Duration = Duration::from_secs;

#[test]
fn a_job_completes() {
    let mut cluster = cluster();
    create(&mut cluster, "exit-0", json!({"parallelism": 2, "completions": 5}));
    cluster.settle();
    assert_eq!((active(&cluster).len(), status(&cluster, "active"), tracked(&cluster)), (2, 2, 2));
    let pod = &cluster.objects("pods")[0];
    assert!(pod.name().starts_with("j-") && pod.name().len() == 7, "{}", pod.name());
    assert_eq!((pod.label("job"), pod.text(&["metadata", "generateName"])), (Some("j"), "j-"));
    let owner = pod.controller().unwrap();
    assert_eq!((owner.kind.as_str(), owner.name.as_str(), owner.block_owner_deletion), ("Job", "j", Some(true)));
    assert!(!text(&cluster, "startTime").is_empty());

    cluster.settle_with_pods();
    assert_eq!(status(&cluster, "succeeded"), 5);
    for field in ["active", "failed", "ready", "terminating"] {
        assert_eq!(status(&cluster, field), 0, "{field}");
    }
    assert_eq!(
        conditions(&cluster),
        [
            "SuccessCriteriaMet: CompletionsReached: Reached expected number of succeeded pods",
            "Complete: CompletionsReached: Reached expected number of succeeded pods"
        ]
    );
    assert!(!text(&cluster, "completionTime").is_empty());
    assert_eq!(job(&cluster).get(&["status", "uncountedTerminatedPods"]), Some(&json!({})));
    assert_eq!((tracked(&cluster), cluster.objects("pods").len()), (0, 5), "Pods stay, free of finalizers");
    assert_eq!(
        (told(&cluster, "SuccessfulCreate: Created pod: j-"), told(&cluster, "Completed: Job completed")),
        (5, 1)
    );
    let writes = cluster.writes();
    cluster.advance(SECONDS(3_600));
    cluster.settle_with_pods();
    assert_eq!(cluster.writes(), writes, "it is over");
}

#[test]
fn parallelism_bounds_and_follows() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"parallelism": 4, "completions": 6}));
    cluster.settle_with_pods();
    assert_eq!((active(&cluster).len(), status(&cluster, "ready")), (4, 4));
    cluster.patch(JOBS, "default", "j", json!({"spec": {"parallelism": 2}}));
    cluster.settle();
    assert_eq!((active(&cluster).len(), status(&cluster, "active"), status(&cluster, "terminating")), (2, 2, 2));
    assert_eq!(told(&cluster, "SuccessfulDelete: Deleted pod: j-"), 2);
    cluster.settle_with_pods();
    assert_eq!((status(&cluster, "failed"), status(&cluster, "terminating")), (0, 0), "deleted ones did not fail");
    cluster.patch(JOBS, "default", "j", json!({"spec": {"parallelism": 10}}));
    cluster.settle();
    assert_eq!(active(&cluster).len(), 6, "no more than there are completions to come");
    for name in active(&cluster).iter().take(4).map(|pod| pod.name().to_owned()).collect::<Vec<_>>() {
        end(&mut cluster, &name, 0);
    }
    assert_eq!((active(&cluster).len(), status(&cluster, "succeeded")), (2, 4));
    cluster.patch(JOBS, "default", "j", json!({"spec": {"parallelism": 0}}));
    cluster.settle_with_pods();
    assert_eq!((active(&cluster).len(), conditions(&cluster).len()), (0, 0));
}

#[test]
fn without_completions_one_success_is_enough() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"parallelism": 3}));
    cluster.settle_with_pods();
    let names: Vec<_> = active(&cluster).iter().map(|pod| pod.name().to_owned()).collect();
    end(&mut cluster, &names[0], 0);
    assert_eq!((active(&cluster).len(), conditions(&cluster).len()), (2, 0), "the others run on, nothing is replaced");
    end(&mut cluster, &names[1], 1);
    end(&mut cluster, &names[2], 0);
    assert_eq!((status(&cluster, "succeeded"), status(&cluster, "failed")), (2, 1));
    assert!(conditions(&cluster)[1].starts_with("Complete: "));
}

#[test]
fn failures_are_replaced_ever_more_slowly_up_to_the_limit() {
    let mut cluster = cluster();
    create(&mut cluster, "exit-1", json!({"completions": 1, "backoffLimit": 2}));
    cluster.settle_with_pods();
    for (failures, pause) in [(1, 10), (2, 20)] {
        assert_eq!((status(&cluster, "failed"), active(&cluster).len()), (failures, 0));
        cluster.advance(SECONDS(pause - 1));
        cluster.settle();
        assert_eq!(active(&cluster).len(), 0, "{pause}");
        cluster.new_leader();
        cluster.settle();
        assert_eq!(active(&cluster).len(), 0, "another leader does not forget");
        cluster.advance(SECONDS(1));
        cluster.settle();
        assert_eq!(active(&cluster).len(), 1, "{pause}");
        cluster.settle_with_pods();
    }
    assert_eq!(status(&cluster, "failed"), 3);
    assert_eq!(
        conditions(&cluster),
        [
            "FailureTarget: BackoffLimitExceeded: Job has reached the specified backoff limit",
            "Failed: BackoffLimitExceeded: Job has reached the specified backoff limit"
        ]
    );
    assert_eq!(told(&cluster, "BackoffLimitExceeded: Job has reached the specified backoff limit"), 1);
    assert_eq!((text(&cluster, "completionTime"), tracked(&cluster)), (String::new(), 0));
}

#[test]
fn a_job_that_fails_ends_its_other_pods_and_counts_them() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"parallelism": 3, "completions": 3, "backoffLimit": 0}));
    cluster.settle_with_pods();
    let name = active(&cluster)[0].name().to_owned();
    end(&mut cluster, &name, 1);
    assert!(conditions(&cluster)[0].starts_with("FailureTarget: BackoffLimitExceeded"), "{:?}", conditions(&cluster));
    assert_eq!((active(&cluster).len(), conditions(&cluster).len()), (0, 1), "it waits for what is ending");
    assert_eq!(status(&cluster, "terminating"), 2);
    cluster.settle_with_pods();
    assert_eq!((conditions(&cluster).len(), status(&cluster, "failed"), tracked(&cluster)), (2, 3, 0));
}

#[test]
fn restarts_in_place_count_against_the_limit() {
    for (limit, restarts, fails) in [(3, 2, false), (3, 3, true), (0, 1, true), (0, 0, false)] {
        let mut cluster = cluster();
        let template = json!({"metadata": {"labels": {"job": "j"}},
            "spec": {"restartPolicy": "OnFailure", "containers": [{"name": "c", "image": "run"}]}});
        create(&mut cluster, "", json!({"completions": 1, "backoffLimit": limit, "template": template}));
        cluster.settle_with_pods();
        let container = json!({"name": "c", "image": "", "imageID": "", "ready": true, "restartCount": restarts});
        let name = active(&cluster)[0].name().to_owned();
        cluster.patch_status("pods", "default", &name, json!({"containerStatuses": [container]}));
        cluster.settle();
        assert_eq!(conditions(&cluster).len() == 1, fails, "{limit} {restarts}");
        cluster.new_leader();
        cluster.settle_with_pods();
        assert_eq!(conditions(&cluster).len() == 2, fails, "{limit} {restarts}");
    }
}

#[test]
fn indexed_pods_know_their_index() {
    let mut cluster = cluster();
    let template = json!({
        "metadata": {"labels": {"job": "j"}, "annotations": {"a": "b"}},
        "spec": {"restartPolicy": "Never", "initContainers": [{"name": "i", "image": "x"}], "containers": [
            {"name": "c", "image": "run"},
            {"name": "own", "image": "run", "env": [{"name": "JOB_COMPLETION_INDEX", "value": "mine"}]},
        ]},
    });
    let more = json!({"completionMode": "Indexed", "parallelism": 2, "completions": 4, "template": template});
    create(&mut cluster, "", more);
    cluster.settle();
    let pod = of_index(&cluster, 1).unwrap();
    assert!(pod.name().starts_with("j-1-") && pod.name().len() == 9, "{}", pod.name());
    assert_eq!((pod.label(INDEX), pod.annotation("a")), (Some("1"), Some("b")));
    assert_eq!(pod.text(&["spec", "hostname"]), "j-1");
    let field = json!({"fieldRef": {"apiVersion": "v1", "fieldPath": format!("metadata.labels['{INDEX}']")}});
    for list in ["initContainers", "containers"] {
        let env = &pod.get(&["spec", list]).unwrap()[0]["env"];
        assert_eq!(env, &json!([{"name": "JOB_COMPLETION_INDEX", "valueFrom": field}]));
    }
    assert_eq!(pod.get(&["spec", "containers"]).unwrap()[1]["env"][0]["value"], "mine");

    let name = pod.name().to_owned();
    end(&mut cluster, &name, 0);
    assert_eq!(text(&cluster, "completedIndexes"), "1");
    assert!(of_index(&cluster, 2).is_some() && of_index(&cluster, 3).is_none());
    for index in [0, 2, 3] {
        let name = of_index(&cluster, index).unwrap().name().to_owned();
        end(&mut cluster, &name, 0);
    }
    assert_eq!((text(&cluster, "completedIndexes"), status(&cluster, "succeeded")), ("0-3".to_owned(), 4));
    assert!(conditions(&cluster)[1].starts_with("Complete: "));
}

#[test]
fn an_index_is_worked_on_once() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"completionMode": "Indexed", "parallelism": 3, "completions": 3}));
    cluster.settle_with_pods();
    let twin = of_index(&cluster, 1).unwrap();
    let mut metadata = twin.get(&["metadata"]).unwrap().clone();
    for (name, index) in [("twin", "1"), ("beyond", "7"), ("none", "")] {
        metadata["name"] = json!(name);
        metadata["annotations"][INDEX] = json!(index);
        cluster.create("pods", json!({"metadata": metadata, "spec": twin.get(&["spec"])}));
    }
    cluster.settle_with_pods();
    let mut left: Vec<_> = active(&cluster).iter().map(|pod| pod.annotation(INDEX).unwrap().to_owned()).collect();
    left.sort();
    assert_eq!(left, ["0", "1", "2"]);
    assert!(cluster.object("pods", "default", "twin").is_none(), "the one that is not ready goes");
    assert_eq!(status(&cluster, "failed"), 0);
}

#[test]
fn indexed_jobs_may_change_their_size() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"completionMode": "Indexed", "parallelism": 3, "completions": 3}));
    cluster.settle_with_pods();
    let name = of_index(&cluster, 2).unwrap().name().to_owned();
    end(&mut cluster, &name, 0);
    assert_eq!(text(&cluster, "completedIndexes"), "2");
    cluster.patch(JOBS, "default", "j", json!({"spec": {"parallelism": 2, "completions": 2}}));
    cluster.settle_with_pods();
    assert_eq!((text(&cluster, "completedIndexes"), status(&cluster, "succeeded")), (String::new(), 0));
    assert_eq!(active(&cluster).len(), 2);
}

#[test]
fn each_index_has_its_own_limit() {
    let mut cluster = cluster();
    let more = json!({"completionMode": "Indexed", "parallelism": 2, "completions": 2, "backoffLimitPerIndex": 1,
        "backoffLimit": i32::MAX});
    create(&mut cluster, "run", more);
    cluster.settle_with_pods();
    assert_eq!(job(&cluster).get(&["status", "failedIndexes"]), Some(&json!("")));
    let first = of_index(&cluster, 0).unwrap();
    assert_eq!(first.annotation("batch.kubernetes.io/job-index-failure-count"), Some("0"));
    end(&mut cluster, first.name(), 1);
    let failed = cluster.object("pods", "default", first.name()).unwrap();
    assert_eq!(failed.finalizers(), [FINALIZER], "it is kept until another takes over");
    assert!(of_index(&cluster, 0).is_none());
    cluster.advance(SECONDS(10));
    cluster.settle_with_pods();
    let second = of_index(&cluster, 0).unwrap();
    assert_eq!(second.annotation("batch.kubernetes.io/job-index-failure-count"), Some("1"));
    assert_eq!((status(&cluster, "failed"), tracked(&cluster)), (1, 2), "now it is counted");

    end(&mut cluster, second.name(), 1);
    assert_eq!(text(&cluster, "failedIndexes"), "0");
    cluster.advance(SECONDS(3_600));
    cluster.settle_with_pods();
    assert!(of_index(&cluster, 0).is_none(), "the index is lost");
    let other = of_index(&cluster, 1).unwrap();
    end(&mut cluster, other.name(), 0);
    assert_eq!(conditions(&cluster)[1], "Failed: FailedIndexes: Job has failed indexes");
    assert_eq!((status(&cluster, "failed"), status(&cluster, "succeeded"), tracked(&cluster)), (2, 1, 0));
}

#[test]
fn only_so_many_indexes_may_fail() {
    let mut cluster = cluster();
    let more = json!({"completionMode": "Indexed", "parallelism": 4, "completions": 4, "backoffLimitPerIndex": 0,
        "maxFailedIndexes": 1, "backoffLimit": i32::MAX});
    create(&mut cluster, "run", more);
    cluster.settle_with_pods();
    for index in [0, 3] {
        assert_eq!(conditions(&cluster).len(), 0);
        let name = of_index(&cluster, index).unwrap().name().to_owned();
        end(&mut cluster, &name, 1);
    }
    cluster.settle_with_pods();
    assert_eq!(text(&cluster, "failedIndexes"), "0,3");
    let text = "Job has exceeded the specified maximal number of failed indexes";
    assert_eq!(conditions(&cluster)[1], format!("Failed: MaxFailedIndexesExceeded: {text}"));
}

#[test]
fn a_failure_policy_may_ignore_a_failure_or_end_all() {
    let policy = json!({"rules": [
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
        {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}},
    ]});
    let mut cluster = cluster();
    let more = json!({"completions": 2, "parallelism": 2, "backoffLimit": 0, "podFailurePolicy": policy,
        "podReplacementPolicy": "Failed"});
    create(&mut cluster, "run", more);
    cluster.settle_with_pods();
    let name = active(&cluster)[0].name().to_owned();
    let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"});
    cluster.patch_status("pods", "default", &name, json!({"phase": "Failed", "conditions": [condition]}));
    cluster.settle();
    assert_eq!((status(&cluster, "failed"), conditions(&cluster).len()), (0, 0));
    cluster.advance(SECONDS(10));
    cluster.settle_with_pods();
    assert_eq!(active(&cluster).len(), 2, "it is replaced");
    let name = active(&cluster)[0].name().to_owned();
    end(&mut cluster, &name, 42);
    cluster.settle_with_pods();
    let text = format!("Container c for pod default/{name} failed with exit code 42 matching FailJob rule at index 1");
    assert_eq!(conditions(&cluster)[1], format!("Failed: PodFailurePolicy: {text}"));
    assert_eq!(told(&cluster, &format!("PodFailurePolicy: {text}")), 1);
}

#[test]
fn a_failure_policy_may_fail_an_index() {
    let policy = json!({"rules": [
        {"action": "FailIndex", "onExitCodes": {"operator": "In", "values": [7]}},
        {"action": "Ignore", "onExitCodes": {"operator": "In", "values": [8]}},
    ]});
    let mut cluster = cluster();
    let more = json!({"completionMode": "Indexed", "parallelism": 2, "completions": 2, "backoffLimitPerIndex": 5,
        "backoffLimit": i32::MAX, "podFailurePolicy": policy, "podReplacementPolicy": "Failed"});
    create(&mut cluster, "run", more);
    cluster.settle_with_pods();
    let name = of_index(&cluster, 1).unwrap().name().to_owned();
    end(&mut cluster, &name, 7);
    assert_eq!(text(&cluster, "failedIndexes"), "1");
    let name = of_index(&cluster, 0).unwrap().name().to_owned();
    end(&mut cluster, &name, 8);
    cluster.advance(SECONDS(10));
    cluster.settle();
    let next = of_index(&cluster, 0).unwrap();
    assert_eq!(next.annotation("batch.kubernetes.io/job-index-failure-count"), Some("0"));
    assert_eq!(next.annotation("batch.kubernetes.io/job-index-ignored-failure-count"), Some("1"));
}

#[test]
fn replacement_waits_for_the_end_if_the_job_says_so() {
    for (policy, at_once) in [("TerminatingOrFailed", true), ("Failed", false)] {
        let mut cluster = cluster();
        create(&mut cluster, "run", json!({"completions": 1, "podReplacementPolicy": policy}));
        cluster.settle_with_pods();
        let name = active(&cluster)[0].name().to_owned();
        cluster.delete("pods", "default", &name, DeleteOptions::default());
        cluster.advance(SECONDS(60));
        cluster.settle();
        assert_eq!((active(&cluster).len() == 1, status(&cluster, "terminating")), (at_once, 1), "{policy}");
        cluster.settle_with_pods();
        cluster.advance(SECONDS(60));
        cluster.settle_with_pods();
        assert_eq!((active(&cluster).len(), status(&cluster, "failed")), (1, 1), "{policy}");
        assert!(cluster.object("pods", "default", &name).is_none(), "{policy}");
    }
}

#[test]
fn some_indexes_may_be_enough() {
    let mut cluster = cluster();
    let policy = json!({"rules": [{"succeededIndexes": "0,2", "succeededCount": 1}]});
    let more = json!({"completionMode": "Indexed", "parallelism": 3, "completions": 3, "successPolicy": policy});
    create(&mut cluster, "run", more);
    cluster.settle_with_pods();
    let name = of_index(&cluster, 2).unwrap().name().to_owned();
    end(&mut cluster, &name, 0);
    assert_eq!(conditions(&cluster), ["SuccessCriteriaMet: SuccessPolicy: Matched rules at index 0"]);
    cluster.settle_with_pods();
    assert_eq!(conditions(&cluster)[1], "Complete: SuccessPolicy: Matched rules at index 0");
    assert_eq!((status(&cluster, "succeeded"), tracked(&cluster)), (1, 0));
    assert_eq!(status(&cluster, "failed"), 0, "what was stopped did not fail");
}

#[test]
fn a_suspended_job_has_no_pods() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"completions": 2, "parallelism": 2, "suspend": true}));
    cluster.settle_with_pods();
    assert_eq!(conditions(&cluster), ["Suspended: JobSuspended: Job suspended"]);
    assert_eq!((cluster.objects("pods").len(), text(&cluster, "startTime")), (0, String::new()));
    let suspend = |cluster: &mut Cluster, yes: bool| {
        cluster.advance(SECONDS(5));
        cluster.patch(JOBS, "default", "j", json!({"spec": {"suspend": yes}}));
        cluster.settle_with_pods();
    };
    suspend(&mut cluster, false);
    assert_eq!((active(&cluster).len(), text(&cluster, "startTime")), (2, "2026-01-01T00:00:05Z".to_owned()));
    suspend(&mut cluster, true);
    assert_eq!((cluster.objects("pods").len(), status(&cluster, "failed")), (0, 0));
    suspend(&mut cluster, false);
    assert_eq!((active(&cluster).len(), text(&cluster, "startTime")), (2, "2026-01-01T00:00:15Z".to_owned()));
    let events: Vec<_> = cluster.told().into_iter().filter(|text| text.contains("Job ")).collect();
    assert_eq!(
        events,
        ["Suspended: Job suspended", "Resumed: Job resumed", "Suspended: Job suspended", "Resumed: Job resumed"]
    );
}

#[test]
fn a_job_may_be_active_only_for_so_long() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"completions": 1, "activeDeadlineSeconds": 30}));
    cluster.settle_with_pods();
    cluster.advance(SECONDS(29));
    cluster.settle_with_pods();
    assert_eq!(conditions(&cluster).len(), 0);
    cluster.advance(SECONDS(1));
    cluster.settle_with_pods();
    assert_eq!(conditions(&cluster)[1], "Failed: DeadlineExceeded: Job was active longer than specified deadline");
    assert_eq!((active(&cluster).len(), status(&cluster, "failed")), (0, 1));
}

#[test]
fn an_ended_job_goes_when_its_time_has_come() {
    let mut cluster = cluster();
    create(&mut cluster, "exit-0", json!({"completions": 1, "ttlSecondsAfterFinished": 100}));
    cluster.settle_with_pods();
    cluster.advance(SECONDS(99));
    cluster.settle();
    assert!(!job(&cluster).is_terminating());
    cluster.new_leader();
    cluster.advance(SECONDS(1));
    cluster.settle();
    assert!(job(&cluster).is_terminating());
    assert_eq!(job(&cluster).finalizers(), ["foregroundDeletion"]);
}

#[test]
fn somebody_elses_job_is_left_alone() {
    for (manager, ours) in [("example.com/other", false), (OURSELVES, true)] {
        let mut cluster = cluster();
        create(&mut cluster, "run", json!({"completions": 1, "managedBy": manager}));
        cluster.settle();
        assert_eq!((cluster.objects("pods").len(), cluster.writes() > 0), (usize::from(ours), ours), "{manager}");
    }
}

#[test]
fn pods_are_adopted_with_a_finalizer_and_released_without() {
    let mut cluster = cluster();
    let labels = json!({"job": "j"});
    cluster.create(
        "pods",
        json!({"metadata": {"name": "orphan", "namespace": "default", "labels": labels},
        "spec": {"containers": [{"name": "c", "image": "run"}]}}),
    );
    create(&mut cluster, "run", json!({"completions": 2, "parallelism": 2}));
    cluster.settle_with_pods();
    let orphan = cluster.object("pods", "default", "orphan").unwrap();
    assert_eq!((orphan.controller().unwrap().kind, orphan.finalizers()), ("Job".to_owned(), vec![FINALIZER]));
    assert_eq!(active(&cluster).len(), 2);
    cluster.patch("pods", "default", "orphan", json!({"metadata": {"labels": {"job": "x"}}}));
    cluster.settle_with_pods();
    let released = cluster.object("pods", "default", "orphan").unwrap();
    assert!(released.controller().is_none() && released.finalizers().is_empty());
    assert_eq!((active(&cluster).len(), status(&cluster, "failed")), (3, 0), "it was replaced");
}

#[test]
fn pods_outlive_their_job_without_finalizers() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"completions": 2, "parallelism": 2}));
    cluster.settle_with_pods();
    cluster.delete(JOBS, "default", "j", DeleteOptions::default());
    cluster.settle();
    assert_eq!((cluster.objects("pods").len(), tracked(&cluster)), (2, 0));

    create(&mut cluster, "run", json!({"completions": 2, "parallelism": 2}));
    cluster.settle_with_pods();
    let options = DeleteOptions { propagation: Some(Propagation::Foreground), ..DeleteOptions::default() };
    cluster.delete(JOBS, "default", "j", options);
    cluster.settle();
    assert_eq!(tracked(&cluster), 0, "nothing keeps the Pods of a Job that is going");
}

#[test]
fn nothing_is_created_in_a_namespace_that_ends() {
    let mut cluster = cluster();
    cluster.create("namespaces", json!({"metadata": {"name": "default"}}));
    create(&mut cluster, "run", json!({"completions": 1}));
    cluster.delete("namespaces", "", "default", DeleteOptions::default());
    cluster.settle();
    assert!(cluster.objects("pods").is_empty());
}

#[test]
fn a_refused_deletion_is_reported() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"completions": 3, "parallelism": 3}));
    cluster.settle();
    cluster.patch(JOBS, "default", "j", json!({"spec": {"parallelism": 1}}));
    let controller = JobController::new(Arc::default());
    let mut reconcile = controller.reconcile(&cluster.context(), &ObjectName::new("default", "j"));
    let error = barque_api::StatusError::forbidden("", "pods", "j-x", "no");
    let event = reconcile.batches.pop().unwrap().on_failure.unwrap()(&error).events.remove(0);
    assert_eq!((event.reason, event.message), ("FailedDelete", format!("Error deleting: {error}")));
}

#[test]
fn a_refused_pod_is_reported() {
    let mut cluster = cluster();
    create(&mut cluster, "run", json!({"completions": 3, "parallelism": 3}));
    let controller = JobController::new(Arc::default());
    let mut reconcile = controller.reconcile(&cluster.context(), &ObjectName::new("default", "j"));
    let sizes: Vec<_> = reconcile.batches.iter().map(|batch| batch.writes.len()).collect();
    assert_eq!(sizes, [1, 2]);
    let error = barque_api::StatusError::forbidden("", "pods", "j-x", "exceeded quota");
    let aftermath = reconcile.batches.remove(0).on_failure.unwrap()(&error);
    assert_eq!(aftermath.events[0].reason, "FailedCreate");
    assert_eq!(aftermath.events[0].message, "Error creating: pods \"j-x\" is forbidden: exceeded quota");
    let WriteKind::PatchStatus(patch) = &aftermath.writes[0].kind else { panic!("{aftermath:?}") };
    assert!(patch["status"]["startTime"].is_string() && patch["status"].get("active").is_none(), "{patch}");
}

#[test]
fn many_pods_are_counted_a_few_hundred_at_a_time() {
    let mut cluster = cluster();
    create(&mut cluster, "exit-0", json!({"completions": 1_100, "parallelism": 1_100}));
    cluster.settle_with_pods();
    assert_eq!((status(&cluster, "succeeded"), tracked(&cluster)), (1_100, 0));
    let longest = cluster.history(JOBS).into_iter().map(|job| {
        let uids = job.get(&["status", "uncountedTerminatedPods", "succeeded"]);
        uids.and_then(Value::as_array).map_or(0, Vec::len)
    });
    assert_eq!(longest.max(), Some(500));
}

/// The same end, however often the leader dies on the way.
#[test]
fn every_pod_is_counted_once_whenever_the_leader_dies() {
    let scenario = |cluster: &mut Cluster| {
        create(cluster, "run", json!({"completions": 3, "parallelism": 3, "backoffLimit": 6}));
        cluster.settle_with_pods();
        for code in [1, 0, 1, 0, 0] {
            let name = active(cluster)[0].name().to_owned();
            end(cluster, &name, code);
            cluster.advance(SECONDS(600));
            cluster.settle_with_pods();
        }
        let counts = ["succeeded", "failed", "active"].map(|field| status(cluster, field));
        (counts, tracked(cluster), cluster.objects("pods").len(), conditions(cluster))
    };
    let mut reference = cluster();
    let expected = scenario(&mut reference);
    assert_eq!(expected.0, [3, 2, 0]);
    for after in 0..reference.writes() {
        let mut cluster = cluster();
        cluster.die_after(after);
        assert_eq!(scenario(&mut cluster), expected, "the leader died after {after} writes");
    }
    for lifetime in [1, 2, 3, 5] {
        let mut cluster = cluster();
        cluster.die_every(lifetime);
        assert_eq!(scenario(&mut cluster), expected, "every leader died after {lifetime} writes");
    }
}

#[test]
fn a_deadline_from_the_future_counts_from_the_correction() {
    let mut cluster = cluster();
    cluster.set_clock_off_by(365);
    create(&mut cluster, "x", json!({"activeDeadlineSeconds": 60}));
    cluster.settle();
    cluster.set_clock_off_by(0);
    for (seconds, has_failed) in [(59, false), (2, true)] {
        cluster.advance(SECONDS(seconds));
        cluster.settle();
        assert_eq!(conditions(&cluster).concat().contains("DeadlineExceeded"), has_failed);
    }
}
