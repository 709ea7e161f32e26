//! Verdicts on machines, over a simulated network.

use std::future::ready;

use serde_json::json;
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::fixtures::{Master, eventually};

/// Every agent is stopped, so probes alone decide.
struct NoHeartbeats;

impl Liveness for NoHeartbeats {
    fn last_seen(&self, _node: &str) -> Option<Duration> {
        Some(Duration::from_hours(1))
    }

    fn leading_for(&self) -> Duration {
        Duration::from_hours(1)
    }
}

/// The ports of the nodes that respond. Node `nX` has port X.
type Responding = Arc<Mutex<Vec<u16>>>;

struct Network {
    monitor: Arc<MachineMonitor>,
    here: Responding,
    elsewhere: Responding,
    _task: AbortOnDropHandle<()>,
}

/// Five nodes, all of which have responded to this master.
async fn network() -> Network {
    let master = Master::new(SessionOptions::default()).await;
    for port in 1..=5 {
        let status = json!({
            "addresses": [{"type": "InternalIP", "address": "192.0.2.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        });
        let metadata = json!({"name": format!("n{port}"), "uid": format!("u{port}")});
        master
            .client
            .put("nodes", json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}))
            .await;
    }
    let all = || Arc::new(Mutex::new(vec![1_u16, 2, 3, 4, 5]));
    let (monitor, here, elsewhere) = (MachineMonitor::new(Arc::new(NoHeartbeats)), all(), all());
    let (direct, indirect) = (Arc::clone(&here), Arc::clone(&elsewhere));
    monitor.probe_indirectly_with(Box::new(move |address: SocketAddr| {
        ready(indirect.lock().contains(&address.port())).boxed()
    }));
    let probe = move |address: SocketAddr| ready(direct.lock().contains(&address.port()));
    let view = Arc::clone(barque_store::Store::view(&*master.client.store));
    let task = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&monitor).run_with(view, |_| true, probe)));
    eventually("all nodes have responded", || monitor.reach().responding == 5).await;
    Network { monitor, here, elsewhere, _task: task }
}

#[tokio::test]
async fn a_machine_is_down_only_when_no_master_reaches_it() {
    let network = network().await;
    let Network { monitor, here, elsewhere, .. } = &network;
    *here.lock() = vec![3, 4, 5];
    *elsewhere.lock() = vec![2, 3, 4, 5];
    eventually("the dead machine is down", || monitor.is_down("n1")).await;
    eventually("the broken link is known", || monitor.reach().unreachable == ["n2"]).await;
    assert!(!monitor.is_down("n2") && !monitor.reach().is_isolated());

    *elsewhere.lock() = vec![3, 4, 5];
    eventually("the machine behind the broken link is down", || monitor.is_down("n2")).await;
    assert!(monitor.down_for("n2") < monitor.down_for("n1"), "the time with a broken link does not count");
    assert!(monitor.reach().unreachable.is_empty());
}

#[tokio::test]
async fn a_master_is_isolated_only_while_another_reaches_the_nodes() {
    let network = network().await;
    let Network { monitor, here, elsewhere, .. } = &network;
    // Its own machine is a node too.
    *here.lock() = vec![1];
    eventually("it is isolated", || monitor.reach().is_isolated()).await;
    elsewhere.lock().clear();
    eventually("no other master is better off", || !monitor.reach().is_isolated()).await;
}

#[tokio::test]
async fn only_nodes_may_be_probed_for_other_masters() {
    let network = network().await;
    let watches = |port: u16| network.monitor.watches(([192, 0, 2, 1], port).into());
    assert!(watches(5) && !watches(6));
}

#[test]
fn dial_out_nodes_are_not_probed_and_a_shared_address_yields_to_the_external_one() {
    let nodes = [
        ("10.0.0.1", "203.0.113.1", "false"),
        ("10.0.0.2", "203.0.113.2", "false"),
        ("10.0.0.2", "", "false"),
        ("10.0.0.1", "", "true"),
    ];
    let machines = nodes.into_iter().filter_map(|(internal, external, dial_out)| {
        let status = json!({
            "addresses": [{"type": "InternalIP", "address": internal}, {"type": "ExternalIP", "address": external}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 1}},
        });
        let annotations = BTreeMap::from([(barque_network::addresses::DIAL_OUT, dial_out)]);
        let node = json!({"metadata": {"annotations": annotations}, "status": status});
        Machine::of("n", &serde_json::from_value(node).unwrap())
    });
    let probed: Vec<String> =
        told_apart(machines.collect()).iter().map(|it| format!("{} {:?}", it.address, it.external)).collect();
    assert_eq!(probed, ["10.0.0.1:1 Some(203.0.113.1:1)", "203.0.113.2:1 None", "10.0.0.2:1 None"]);
}
