//! Conditions show the newest decision, however late a write commits.

use super::*;

const GROUPS: &str = "podgroups.scheduling.k8s.io";

impl Cluster {
    fn hold(&self, resource: &'static str) -> oneshot::Sender<Verdict> {
        let (sender, verdict) = oneshot::channel();
        *self.client.held.lock() = Some((resource, verdict));
        sender
    }

    /// Lets the held write go on, and waits for its end.
    async fn release(&self, held: oneshot::Sender<Verdict>, result: Result<(), StatusError>) {
        let ended = CancellationToken::new();
        held.send((result, ended.clone().drop_guard())).unwrap();
        eventually("the held write ends", || ended.is_cancelled()).await;
        self.catch_up().await;
    }

    async fn until_held(&self) {
        eventually("a write is held", || self.client.held.lock().is_none()).await;
    }

    /// Waits until the scheduler has acted on all changes so far, by giving it one more Pod.
    async fn catch_up(&self) {
        let name = format!("marker-{}", self.store.view().snapshot().revision());
        self.put("pods", pod_json(&name, json!({"nodeSelector": {"no": "node"}}))).await;
        self.until(&name, |pod| pod.get(&["status", "conditions"]).is_some()).await;
    }

    async fn until_group_is_scheduled(&self) {
        eventually("the group is scheduled", || self.condition(GROUPS, "g")["status"] == "True").await;
    }

    pub(super) async fn until_pod_says(&self, name: &str, text: &str) {
        eventually(text, || self.condition("pods", name)["message"].as_str().is_some_and(|it| it.contains(text))).await;
    }

    fn stored(&self, resource: &str, name: &str) -> Value {
        Value::Object(self.store.view().snapshot().find(resource, "default", name).unwrap().object().0.clone())
    }

    fn condition(&self, resource: &str, name: &str) -> Value {
        self.stored(resource, name)["status"]["conditions"][0].clone()
    }
}

fn group(uid: &str) -> Value {
    json!({
        "kind": "PodGroup", "apiVersion": "scheduling.k8s.io/v1alpha2",
        "metadata": {"name": "g", "namespace": "default", "uid": uid},
        "spec": {"schedulingPolicy": {"gang": {"minCount": 1}}},
    })
}

fn member(name: &str) -> Value {
    pod_json(name, json!({"schedulingGroup": {"podGroupName": "g"}}))
}

#[tokio::test]
async fn a_late_write_does_not_replace_a_newer_reason() {
    let cluster = Cluster::start(0);
    let held = cluster.hold("pods");
    cluster.put("pods", pod_json("p", requests(64_000, 64))).await;
    cluster.until_held().await;
    cluster.put("nodes", node_json("n", json!({}))).await;
    eventually("a second attempt", || cluster.events().iter().any(|(_, it)| it.contains("Insufficient cpu"))).await;
    cluster.release(held, Ok(())).await;
    cluster.until_pod_says("p", "Insufficient cpu").await;
}

#[tokio::test]
async fn a_late_write_neither_delays_a_bind_nor_changes_the_bound_pod() {
    let cluster = Cluster::start(0);
    let held = cluster.hold("pods");
    cluster.put("pods", pod_json("p", json!({}))).await;
    cluster.until_held().await;
    cluster.put("nodes", node_json("n", json!({}))).await;
    cluster.until("p", |pod| node_of(pod) == "n").await;
    let bound = cluster.stored("pods", "p");
    cluster.release(held, Ok(())).await;
    assert_eq!(cluster.stored("pods", "p"), bound);
}

#[tokio::test]
async fn a_write_that_conflicts_with_another_change_is_retried() {
    let cluster = Cluster::start(0);
    let held = cluster.hold("pods");
    let mut pod = pod_json("p", json!({}));
    cluster.put("pods", pod.clone()).await;
    cluster.until_held().await;
    pod["metadata"]["annotations"] = json!({"a": "b"});
    cluster.put("pods", pod).await;
    cluster.release(held, Ok(())).await;
    cluster.until_pod_says("p", "no nodes available").await;
}

#[tokio::test]
async fn a_removed_condition_returns_with_the_next_attempt() {
    let cluster = Cluster::start(0);
    for attempt in ["first", "second"] {
        let mut pod = pod_json("p", json!({}));
        pod["metadata"]["labels"] = json!({"attempt": attempt});
        cluster.put("pods", pod).await;
        cluster.until_pod_says("p", "no nodes available").await;
        cluster.catch_up().await;
    }
}

#[tokio::test]
async fn the_message_of_a_gates_controller_stays() {
    let cluster = Cluster::start(0);
    let condition =
        json!({"type": "PodScheduled", "status": "False", "reason": "SchedulingGated", "message": "Waiting for db"});
    let mut pod = pod_json("p", json!({"schedulingGates": [{"name": "g"}]}));
    pod["status"]["conditions"] = json!([condition]);
    cluster.put("pods", pod).await;
    cluster.catch_up().await;
    assert_eq!(cluster.condition("pods", "p"), condition);
}

#[tokio::test]
async fn a_late_write_does_not_make_a_running_group_unschedulable() {
    let cluster = Cluster::start(0);
    let held = cluster.hold(GROUPS);
    cluster.put(GROUPS, group("first")).await;
    cluster.put("pods", member("a")).await;
    cluster.until_held().await;
    cluster.put("nodes", node_json("n", json!({}))).await;
    cluster.until("a", |pod| node_of(pod) == "n").await;
    cluster.catch_up().await;
    cluster.release(held, Ok(())).await;
    cluster.until_group_is_scheduled().await;
}

#[tokio::test]
async fn a_failed_write_of_a_group_is_retried() {
    let cluster = Cluster::start(0);
    let held = cluster.hold(GROUPS);
    cluster.put("nodes", node_json("n", json!({}))).await;
    cluster.put(GROUPS, group("first")).await;
    cluster.put("pods", member("a")).await;
    cluster.release(held, Err(StatusError::internal("webhook is down"))).await;
    cluster.until_group_is_scheduled().await;
}

#[tokio::test]
async fn a_recreated_group_gets_its_condition() {
    for (milli_cpu, status) in [(100, "True"), (64_000, "False")] {
        let cluster = Cluster::start(0);
        cluster.put("nodes", node_json("n", json!({}))).await;
        let mut pod = member("a");
        merge(&mut pod["spec"], requests(milli_cpu, 64));
        cluster.put("pods", pod).await;
        for uid in ["first", "second"] {
            cluster.put(GROUPS, group(uid)).await;
            eventually(uid, || cluster.condition(GROUPS, "g")["status"] == status).await;
            cluster.client.propose(vec![], vec![Op::Delete(Key::new(GROUPS, "default", "g"))]).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_new_leader_corrects_the_condition_of_a_running_group() {
    let cluster = Cluster::without_scheduler(0);
    let (mut group, mut pod) = (group("first"), member("a"));
    group["status"]["conditions"] = json!([{"type": "PodGroupScheduled", "status": "False"}]);
    pod["spec"]["nodeName"] = json!("n");
    cluster.put(GROUPS, group).await;
    cluster.put("pods", pod).await;
    cluster.run(duty(SchedulerOptions::default()));
    cluster.until_group_is_scheduled().await;
}

#[tokio::test]
async fn slow_status_writes_leave_room_for_binds() {
    let cluster = Cluster::with(0, SchedulerOptions { chunks_in_flight: 2, ..SchedulerOptions::default() });
    cluster.put("nodes", node_json("n", json!({}))).await;
    let _first = cluster.hold("pods");
    cluster.put("pods", pod_json("a", requests(64_000, 64))).await;
    cluster.until_held().await;
    let _second = cluster.hold("pods");
    cluster.put("pods", pod_json("b", requests(64_000, 64))).await;
    eventually("both attempts have failed", || cluster.events().len() == 2).await;
    cluster.put("pods", pod_json("fits", json!({}))).await;
    cluster.until("fits", |pod| node_of(pod) == "n").await;
}

#[tokio::test]
async fn a_group_stays_scheduled_while_a_pod_beyond_its_minimum_waits() {
    let cluster = Cluster::start(0);
    cluster.put("nodes", node_json("n", json!({}))).await;
    cluster.put(GROUPS, group("first")).await;
    cluster.put("pods", member("a")).await;
    cluster.until_group_is_scheduled().await;
    let mut large = member("b");
    merge(&mut large["spec"], requests(64_000, 64));
    cluster.put("pods", large).await;
    cluster.until_pod_says("b", "Insufficient cpu").await;
    cluster.catch_up().await;
    assert_eq!(cluster.condition(GROUPS, "g")["status"], "True");
}
