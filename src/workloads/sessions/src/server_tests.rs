//! Sessions as agents see them.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_api::node_volumes;
use barque_proto::fingerprint;
use barque_proto::v1::agent_message::Body as Said;
use barque_proto::v1::master_message::Body;
use barque_proto::v1::{AgentEvent, AgentMessage, Heartbeat, Hello, NodeUsage, ObjectRef, StatusBatch};
use barque_store::Store;
use serde_json::json;

use crate::SessionOptions;
use crate::fixtures::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_does_not_lead_says_who_does() {
    let master = Master::new(SessionOptions::default()).await;
    let mut agent = master.hello(hello("n-1")).await;
    let Some(Body::Redirect(redirect)) = agent.next().await else { panic!("no redirect") };
    assert_eq!((redirect.leader.as_str(), redirect.masters.len()), ("leader:1", 2));
    assert!(agent.next().await.is_none(), "and closes");
    assert!(master.find("nodes", "", "n-1").is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn assignments_are_complete_first_and_chained_then() {
    let master = Master::new(SessionOptions::default()).await;
    master.client.put("configmaps", config_map("a", "1")).await;
    master.client.put("configmaps", config_map("unrelated", "1")).await;
    master.client.put("pods", pod("p", "n-1", "a")).await;
    master.client.put("pods", pod("elsewhere", "n-2", "unrelated")).await;
    // What comes later may be in the second assignment only.
    master.lead();
    let (mut agent, first) = master.agent("n-1").await;
    assert_eq!(names(&first), (vec!["configmaps/a".to_owned(), "pods/p".to_owned()], vec![]));
    let node = master.find("nodes", "", "n-1").expect("the node was created");
    assert_eq!(node.object().get(&["status", "conditions"]).unwrap()[0]["status"], "True");

    // A change of something else is not told; one of a needed object is.
    master.client.put("configmaps", config_map("unrelated", "2")).await;
    master.client.put("configmaps", config_map("a", "2")).await;
    let second = agent.assignment().await;
    assert_eq!(names(&second), (vec!["configmaps/a".to_owned()], vec![]));
    assert!(!second.complete && second.applies_to == first.results_in && second.results_in > first.results_in);

    // What is missing at first follows when it comes.
    master.client.put("pods", pod("q", "n-1", "late")).await;
    let third = agent.assignment().await;
    assert_eq!(names(&third).0, ["pods/q"]);
    master.client.put("configmaps", config_map("late", "1")).await;
    assert_eq!(names(&agent.assignment().await).0, ["configmaps/late"]);

    // The last Pod that needs an object takes it along.
    master.client.delete("pods", "q").await;
    let gone = agent.assignment().await;
    assert_eq!(names(&gone), (vec![], vec!["configmaps/late".to_owned(), "pods/q".to_owned()]));

    // A Pod marked for deletion is an update.
    let mut marked = pod("p", "n-1", "a");
    marked["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    master.client.put("pods", marked).await;
    let update = agent.assignment().await;
    assert_eq!(names(&update).0, ["pods/p"]);
    assert!(String::from_utf8_lossy(&update.upserts[0].json).contains("deletionTimestamp"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_an_agent_holds_is_not_sent_again() {
    let master = Master::new(SessionOptions::default()).await;
    master.client.put("configmaps", config_map("a", "1")).await;
    let stored = master.client.put("pods", pod("p", "n-1", "a")).await;
    master.lead();
    let (_earlier, first) = master.agent("n-1").await;
    assert!(first.kept.is_empty());
    let held = fingerprint::of("pods", "default", "p", stored.uid(), stored.revision().0);
    let mut agent = master.hello(Hello { held: held.to_vec().into(), ..hello("n-1") }).await;
    let first = agent.assignment().await;
    assert!(first.complete);
    assert_eq!(names(&first).0, ["configmaps/a"]);
    assert_eq!(fingerprint::all_in(&first.kept), [held]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_go_to_nodes_that_serve_them() {
    let master = Master::leading().await;
    let named = |name: &str| json!({"metadata": {"name": name, "namespace": "default", "uid": name}});
    master.client.put("services", named("web")).await;
    let (mut other, first) = master.agent("n-2").await;
    assert_eq!(names(&first), (vec![], vec![]));
    let mut agent = master.hello(Hello { serves_services: true, ..hello("n-1") }).await;
    assert_eq!(names(&agent.assignment().await).0, ["services/web"]);
    master.client.put("endpointslices.discovery.k8s.io", named("web-1")).await;
    assert_eq!(names(&agent.assignment().await).0, ["endpointslices.discovery.k8s.io/web-1"]);
    master.client.delete("services", "web").await;
    assert_eq!(names(&agent.assignment().await).1, ["services/web"]);
    master.client.put("pods", pod("p", "n-2", "none")).await;
    assert_eq!(names(&other.assignment().await).0, ["pods/p"], "nothing else was sent before");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statuses_are_committed_before_the_receipt() {
    let master = Master::leading().await;
    master.client.put("pods", pod("p", "n-1", "a")).await;
    master.client.put("pods", pod("other", "n-2", "a")).await;
    let (mut agent, _) = master.agent("n-1").await;
    let running = json!({"phase": "Running", "podIP": "10.0.0.1"});
    let receipt = agent.report(1, vec![status("p", running.clone(), false)]).await;
    assert!(receipt.refused.is_empty() && receipt.term == 1);
    let stored = master.find("pods", "default", "p").unwrap();
    assert_eq!(stored.object().text(&["status", "phase"]), "Running");
    assert_eq!(stored.object().text(&["status", "qosClass"]), "BestEffort", "what masters know stays");

    agent.report(2, vec![status("p", running.clone(), false)]).await;
    assert_eq!(master.find("pods", "default", "p").unwrap().revision(), stored.revision(), "nothing was written");

    let mut impostor = status("p", running.clone(), false);
    impostor.uid = "older".to_owned();
    let receipt = agent
        .report(3, vec![impostor, status("missing", running.clone(), false), status("other", running, false)])
        .await;
    assert_eq!(receipt.refused.len(), 3);
    assert!(receipt.refused.iter().all(|refusal| refusal.gone), "{receipt:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ended_pod_is_removed_only_when_marked_for_deletion() {
    let master = Master::leading().await;
    master.client.put("pods", pod("p", "n-1", "a")).await;
    let (mut agent, _) = master.agent("n-1").await;
    let ended = || status("p", json!({"phase": "Succeeded"}), true);
    agent.report(1, vec![ended()]).await;
    let mut marked = pod("p", "n-1", "a");
    marked["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    assert!(master.find("pods", "default", "p").is_some());
    master.client.put("pods", marked).await;
    let receipt = agent.report(2, vec![ended()]).await;
    assert!(receipt.refused.is_empty());
    assert!(master.find("pods", "default", "p").is_none(), "removed before the receipt");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_are_told_once_of_masters_that_join() {
    let master = Master::leading().await;
    let (mut agent, _) = master.agent("n-1").await;
    master.masters.lock().push("later:1".to_owned());
    for (sequence, expected) in [(1, vec!["leader:1", "other:1", "later:1"]), (2, vec![])] {
        agent.send(Said::Heartbeat(Heartbeat { sequence, ..Heartbeat::default() })).await;
        let Some(Body::Heartbeat(reply)) = agent.next().await else { panic!("no reply") };
        assert_eq!(reply.masters, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_write_nothing_and_keep_the_node_alive() {
    let master = Master::leading().await;
    let (mut agent, _) = master.agent("n-1").await;
    let before = master.client.store.view().revision();
    for sequence in 1..=3 {
        agent.send(Said::Heartbeat(Heartbeat { sequence, ..Heartbeat::default() })).await;
        let Some(Body::Heartbeat(reply)) = agent.next().await else { panic!("no reply") };
        assert_eq!((reply.sequence, reply.term), (sequence, 1));
        assert!((1_000..=1_100).contains(&reply.heartbeat_period_ms), "{}", reply.heartbeat_period_ms);
    }
    assert_eq!(master.client.store.view().revision(), before);
    let liveness = master.server.liveness();
    assert!(liveness.last_seen("n-1").unwrap() < DEADLINE);
    assert!(liveness.last_seen("n-2").is_none());
    assert!(master.server.news().iter().any(|(node, _)| node == "n-1"));
    master.client.put("nodes", json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "by-hand"}})).await;
    assert_eq!(master.server.registered_nodes(), ["n-1"]);

    // Somebody has given the node up: its heartbeat proves the opposite.
    let mut node = serde_json::Value::Object(master.find("nodes", "", "n-1").unwrap().object().0.clone());
    node["status"]["conditions"][0]["status"] = json!("Unknown");
    master.client.put("nodes", node).await;
    let mut revisions = master.client.store.view().subscribe();
    agent.send(Said::Heartbeat(Heartbeat { sequence: 4, ..Heartbeat::default() })).await;
    let wait = async {
        loop {
            revisions.mark_unchanged();
            let node = master.find("nodes", "", "n-1").unwrap();
            if node.object().get(&["status", "conditions"]).unwrap()[0]["status"] == "True" {
                return;
            }
            revisions.changed().await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, wait).await.expect("ready again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_heartbeats_are_all_answered() {
    let options = SessionOptions { min_heartbeat_period: Duration::from_mins(1), ..SessionOptions::default() };
    let master = Master::new(options).await;
    master.lead();
    let (mut agent, _) = master.agent("n-1").await;
    for sequence in 1..=7 {
        agent.send(Said::Heartbeat(Heartbeat { sequence, ..Heartbeat::default() })).await;
    }
    for sequence in 1..=7 {
        let Some(Body::Heartbeat(reply)) = agent.next().await else { panic!("no reply") };
        assert_eq!(reply.sequence, sequence);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_session_of_a_node_ends_the_first() {
    let master = Master::leading().await;
    let (mut first, _) = master.agent("n-1").await;
    let (mut second, _) = master.agent("n-1").await;
    assert!(first.next().await.is_none(), "the older one ends");
    master.client.put("pods", pod("p", "n-1", "a")).await;
    assert_eq!(names(&second.assignment().await).0, ["pods/p"], "the newer one goes on");
    // Connecting again has changed nothing about the node.
    let revision = master.find("nodes", "", "n-1").unwrap().revision();
    let _third = master.agent("n-1").await;
    assert_eq!(master.find("nodes", "", "n-1").unwrap().revision(), revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_is_turned_away() {
    let master = Master::leading().await;
    let _up = master.agent("n-1").await;
    let refused = async |hello: Hello| {
        let mut agent = master.hello(hello).await;
        match agent.next().await {
            Some(Body::Refusal(refusal)) => refusal.code,
            other => format!("{other:?}"),
        }
    };
    assert_eq!(refused(hello("m-1")).await, "Forbidden");
    assert_eq!(refused(hello("N_1")).await, "InvalidNode");
    assert_eq!(refused(Hello { cluster_id: "another".to_owned(), ..hello("n-2") }).await, "OtherCluster");
    assert_eq!(refused(Hello { node: "{}".into(), ..hello("n-2") }).await, "InvalidNode");
    let mut agent = master.hello(Hello { highest_term: 2, ..hello("n-2") }).await;
    assert!(matches!(agent.next().await, Some(Body::Redirect(_))), "it has obeyed a newer leader");
    let mut agent = master.hello(hello("n-2")).await;
    assert!(matches!(agent.next().await, Some(Body::Welcome(_))));
    agent.send(Said::Hello(hello("n-2"))).await;
    loop {
        match agent.next().await {
            Some(Body::Refusal(refusal)) => break assert_eq!(refusal.code, "Protocol"),
            Some(_) => {}
            None => panic!("no refusal"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_leadership_ends_sessions_with_a_redirect() {
    let master = Master::leading().await;
    let (mut agent, _) = master.agent("n-1").await;
    assert!(master.server.liveness().leading_for() > Duration::ZERO);
    master.revoke.cancel();
    assert!(matches!(agent.next().await, Some(Body::Redirect(_))));
    assert!(agent.next().await.is_none());
    let mut again = master.hello(hello("n-1")).await;
    assert!(matches!(again.next().await, Some(Body::Redirect(_))));
    eventually("it leads no more", || master.server.liveness().leading_for() == Duration::ZERO).await;
    assert!(master.server.liveness().last_seen("n-1").is_some(), "its knowledge stays for the next leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_agent_gets_the_difference_and_delays_nobody() {
    let master = Master::leading().await;
    let (mut slow, first) = master.agent("n-1").await;
    let (mut other, _) = master.agent("n-2").await;
    // Far more than fits into the channel and the connection's window, while
    // the agent does not read.
    let large = "x".repeat(100_000);
    for round in 0..40 {
        for name in ["a", "b", "c", "d"] {
            master.client.put("configmaps", config_map(name, &format!("{large}{round}"))).await;
            master.client.put("pods", pod(&format!("p-{name}"), "n-1", name)).await;
        }
    }
    master.client.put("pods", pod("q", "n-2", "none")).await;
    assert_eq!(names(&other.assignment().await).0, ["pods/q"]);

    let mut held: BTreeMap<String, u64> = BTreeMap::new();
    let mut version = first.results_in;
    let wanted: BTreeMap<String, u64> = ["a", "b", "c", "d"]
        .into_iter()
        .flat_map(|name| {
            [("configmaps", name.to_owned()), ("pods", format!("p-{name}"))].map(|(resource, name)| {
                let revision = master.find(resource, "default", &name).unwrap().revision();
                (format!("{resource}/{name}"), revision.0)
            })
        })
        .collect();
    let mut messages = 0;
    while held != wanted {
        let change = slow.assignment().await;
        assert_eq!(change.applies_to, version, "chained without a gap");
        version = change.results_in;
        messages += 1;
        for object in change.upserts {
            let reference = object.r#ref.unwrap();
            held.insert(format!("{}/{}", reference.resource, reference.name), object.revision);
        }
    }
    assert!(messages < 160, "changes were combined, {messages} messages came");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_of_agents_become_objects_unless_they_are_about_others() {
    let master = Master::leading().await;
    master.client.put("pods", pod("p", "n-1", "a")).await;
    master.client.put("pods", pod("other", "n-2", "a")).await;
    let (mut agent, _) = master.agent("n-1").await;
    let event = |name: &str| AgentEvent {
        namespace: "default".to_owned(),
        name: name.to_owned(),
        uid: format!("uid-{name}"),
        kind: "Pod".to_owned(),
        r#type: "Warning".to_owned(),
        reason: "BackOff".to_owned(),
        message: "Back-off restarting failed container".to_owned(),
        field_path: "spec.containers{c}".to_owned(),
    };
    let reasons = ["BackOff", "Pulled", "Created", "Started"];
    let own = reasons.iter().chain(&reasons[..1]).map(|it| AgentEvent { reason: (*it).to_owned(), ..event("p") });
    let batch = StatusBatch { sequence: 1, events: own.chain([event("other")]).collect(), ..StatusBatch::default() };
    agent.send(Said::Statuses(batch)).await;
    loop {
        if let Some(Body::Receipt(_)) = agent.next().await {
            break;
        }
    }
    let snapshot = master.client.store.view().snapshot();
    let events: Vec<_> = snapshot.list("events", None).collect();
    assert!(events.iter().all(|it| it.object().text(&["involvedObject", "name"]) == "p"));
    let listed: Vec<_> = events.iter().map(|it| it.object().text(&["reason"])).collect();
    assert_eq!(listed, reasons, "in the order of the batch, each once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_floods_is_turned_away() {
    let master =
        Master::new(SessionOptions { batches_per_second: 1, waiting_batches: 2, ..SessionOptions::default() }).await;
    master.lead();
    let (mut agent, _) = master.agent("n-1").await;
    for sequence in 1..=8 {
        // It may be turned away before the last one.
        let batch = Said::Statuses(StatusBatch { sequence, ..StatusBatch::default() });
        let _ = agent.say.send(AgentMessage { body: Some(batch) }).await;
    }
    loop {
        match agent.next().await {
            Some(Body::Refusal(refusal)) => break assert_eq!(refusal.code, "TooManyBatches"),
            Some(_) => {}
            None => panic!("no refusal"),
        }
    }
}

fn bound(claim: &str, volume: &str) -> [serde_json::Value; 2] {
    let claim_ref = json!({"namespace": "default", "name": claim, "uid": format!("uid-{claim}")});
    [
        json!({
            "metadata": {"name": claim, "namespace": "default", "uid": format!("uid-{claim}")},
            "spec": {"volumeName": volume},
        }),
        json!({
            "metadata": {"name": volume, "uid": format!("uid-{volume}"), "annotations": {node_volumes::NODE: "n-1"},
                "finalizers": [node_volumes::FINALIZER]},
            "spec": {"claimRef": claim_ref, "persistentVolumeReclaimPolicy": "Delete"}, "status": {"phase": "Bound"},
        }),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_come_with_the_pods_that_claim_them() {
    let master = Master::leading().await;
    let (mut agent, _) = master.agent("n-1").await;
    let mut pod = pod("p", "n-1", "none");
    pod["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
    master.client.put("pods", pod).await;
    assert_eq!(names(&agent.assignment().await).0, ["pods/p"]);
    let [claim, volume] = bound("c", "v");
    master.client.put("persistentvolumes", volume.clone()).await;
    master.client.put("persistentvolumeclaims", claim).await;
    assert_eq!(names(&agent.assignment().await).0, ["persistentvolumeclaims/c", "persistentvolumes/v"]);
    // Whose volume it is counts, not what the claim says.
    let mut other = volume;
    other["spec"]["claimRef"]["uid"] = json!("somebody-else");
    master.client.put("persistentvolumes", other).await;
    assert_eq!(names(&agent.assignment().await).1, ["persistentvolumes/v"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_is_let_go_when_its_agent_has_emptied_it() {
    let master = Master::leading().await;
    let [_, mut volume] = bound("c", "v");
    master.client.put("persistentvolumes", volume.clone()).await;
    let (mut agent, first) = master.agent("n-1").await;
    assert!(first.upserts.is_empty(), "it is in use");
    let emptied = |sequence| {
        let volume = ObjectRef { name: "v".to_owned(), uid: "uid-v".to_owned(), ..ObjectRef::default() };
        Said::Statuses(StatusBatch { sequence, emptied_volumes: vec![volume], ..StatusBatch::default() })
    };
    let finalizers = || master.find("persistentvolumes", "", "v").unwrap().object().finalizers().len();
    agent.send(emptied(1)).await;
    while !matches!(agent.next().await, Some(Body::Receipt(_))) {}
    assert_eq!(finalizers(), 1, "nobody has asked for it");
    volume["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    volume["status"]["phase"] = json!("Released");
    master.client.put("persistentvolumes", volume).await;
    assert_eq!(names(&agent.assignment().await).0, ["persistentvolumes/v"]);
    agent.send(emptied(2)).await;
    assert_eq!(names(&agent.assignment().await).1, ["persistentvolumes/v"]);
    assert_eq!(finalizers(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_nodes_use_is_known_while_this_master_leads() {
    let master = Master::leading().await;
    let (mut agent, _) = master.agent("n-1").await;
    let usage = NodeUsage { cpu_nanocores: 7, ..NodeUsage::default() };
    agent.send(Said::Heartbeat(Heartbeat { sequence: 1, usage: Some(usage), ..Heartbeat::default() })).await;
    while !matches!(agent.next().await, Some(Body::Heartbeat(_))) {}
    let known = master.server.usage().all();
    assert_eq!((known[0].node_name.as_str(), known[0].cpu_nanocores), ("n-1", 7));
    master.revoke.cancel();
    while agent.next().await.is_some() {}
    assert!(master.server.usage().all().is_empty());
}
