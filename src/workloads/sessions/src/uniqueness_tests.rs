//! Holds, new epochs and duplicate machines, as agents see them.

use std::collections::BTreeMap;

use barque_api::machine::{self, MachineIdentity};
use barque_api::uniqueness;
use barque_proto::v1::agent_message::Body as Said;
use barque_proto::v1::master_message::Body;
use barque_proto::v1::{Heartbeat, Hello, Settled};
use barque_runtime::{Term, epoch};
use serde_json::{Value, json};
use tokio::time::{Duration, Instant, sleep};

use crate::SessionOptions;
use crate::fixtures::{Agent, DEADLINE, Master, eventually, hello, pod};

/// The agent, and the first answer that is no redirect.
async fn connect(master: &Master, hello: Hello) -> (Agent, Body) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let mut agent = master.hello(hello.clone()).await;
        match agent.next().await.unwrap() {
            Body::Redirect(_) => assert!(Instant::now() < deadline),
            body => return (agent, body),
        }
    }
}

/// The holds as the next assignment that changes them has them.
async fn holds(agent: &mut Agent) -> BTreeMap<String, String> {
    loop {
        let Body::Assignment(assignment) = agent.next().await.unwrap() else { continue };
        let mut upserts = assignment.upserts.iter();
        if let Some(record) = upserts.find(|it| it.r#ref.as_ref().unwrap().resource == uniqueness::HOLDS) {
            return serde_json::from_slice(&record.json).unwrap();
        }
        if assignment.complete || assignment.removals.iter().any(|it| it.resource == uniqueness::HOLDS) {
            return BTreeMap::new();
        }
    }
}

fn writer(name: &str, node: &str) -> Value {
    let mut pod = pod(name, node, "a");
    pod["metadata"]["annotations"] = json!({uniqueness::ANNOTATION: "db"});
    pod
}

#[tokio::test]
async fn a_hold_ends_when_the_twin_on_another_node_is_gone() {
    let master = Master::leading().await;
    master.client.put("pods", writer("old", "n-1")).await;
    master.client.put("pods", writer("new", "n-2")).await;
    let (mut agent, _) = connect(&master, hello("n-2")).await;
    assert!(holds(&mut agent).await["uid-new"].contains("the Pod old on node n-1"));
    master.client.delete("pods", "old").await;
    assert!(holds(&mut agent).await.is_empty());
}

#[tokio::test]
async fn a_new_epoch_waits_for_every_node_even_one_that_the_backup_lacks() {
    let master = Master::new(SessionOptions::default()).await;
    let metadata = json!({"name": "n-2", "uid": "n-2", "annotations": {epoch::AGENT_LABELS: "{}"}});
    let off = json!({"taints": [{"key": epoch::OUT_OF_SERVICE, "effect": "NoExecute"}]});
    master.client.put("nodes", json!({"metadata": metadata, "spec": off})).await;
    master.client.put("pods", writer("db", "n-1")).await;
    master.lead_in(Term(7 << Term::ELECTION_BITS));
    let settle = async |agent: &Agent, former_nodes: Vec<String>| {
        let settled = Some(Settled { former_nodes, former_revision: 1 });
        agent.send(Said::Heartbeat(Heartbeat { sequence: 1, settled, ..Heartbeat::default() })).await;
    };
    let (mut agent, welcome) = connect(&master, Hello { process: 1, highest_term: 3, ..hello("n-1") }).await;
    assert!(matches!(welcome, Body::Welcome(welcome) if welcome.awaits_settled));
    assert!(holds(&mut agent).await["uid-db"].contains("n-1 n-2."), "the taint is older than the restore");
    settle(&agent, vec!["n-2".to_owned(), "n-3".to_owned()]).await;
    while !holds(&mut agent).await["uid-db"].contains(": n-2 n-3.") {}
    let (late, _) = connect(&master, Hello { process: 2, ..hello("n-2") }).await;
    settle(&late, Vec::new()).await;
    assert!(holds(&mut agent).await["uid-db"].contains(": n-3."));
    let mut node = Value::Object(master.find("nodes", "", "n-3").unwrap().object().0.clone());
    node["spec"] = off;
    master.client.put("nodes", node).await;
    assert!(holds(&mut agent).await.is_empty());
}

#[tokio::test]
async fn the_first_machine_keeps_the_node_and_both_are_named() {
    let master = Master::leading().await;
    let from = |address: &str, process| {
        let identity = MachineIdentity::new(address.to_owned(), address.to_owned(), String::new(), [].into());
        let mut node: Value = serde_json::from_slice(&hello("n-1").node).unwrap();
        node["metadata"]["annotations"] = json!({machine::ANNOTATION: identity.encode()});
        Hello { node: node.to_string().into(), process, ..hello("n-1") }
    };
    let (first, _) = connect(&master, from("192.0.2.1", 1)).await;
    let deadline = Instant::now() + DEADLINE;
    for sequence in 1.. {
        first.send(Said::Heartbeat(Heartbeat { sequence, ..Heartbeat::default() })).await;
        let (_, Body::Refusal(refusal)) = connect(&master, from("192.0.2.2", 2)).await else { panic!("admitted") };
        if refusal.code == machine::DUPLICATE {
            break;
        }
        assert!(Instant::now() < deadline, "{refusal:?}");
        sleep(Duration::from_millis(300)).await;
    }
    let node = || master.find("nodes", "", "n-1").unwrap();
    eventually("the condition", || node().object().has_condition(machine::DUPLICATE_CONDITION, "True")).await;
    let text = String::from_utf8_lossy(node().bytes()).into_owned();
    assert!(text.contains("192.0.2.1 is node n-1, and 192.0.2.2 claims"), "{text}");
    assert_eq!(MachineIdentity::of(node().object()).unwrap().unwrap().address, "192.0.2.1");
}
