//! What operators do to a cluster that runs.

use std::time::Duration;

use barque_chaos::network::losses;
use barque_tests::Client;
use http::Method;
use rand::RngExt;
use serde_json::{Value, json};

use super::{Begun, Nemesis};
use crate::cluster::{Cluster, FENCE_AFTER};
use crate::failure::Harness;
use crate::scenario::Scenario;
use crate::workload::{Answer, until};

/// Where masters are added and removed.
pub(super) const MEMBERS: &str = "/barque/v1/cluster/members";
/// For an order to the cluster.
const ORDER_TIMEOUT: Duration = Duration::from_secs(3);
/// Between two attempts.
const ORDER_PAUSE: Duration = Duration::from_millis(200);
/// For a master to serve again, when they are restarted one after another.
const ROLLING_PATIENCE: Duration = Duration::from_secs(3);
/// An agent that is cut off notices within six seconds, waits for its grace,
/// finishes an attempt to connect, and stops its containers; on a machine that
/// is busy.
const FENCED: Duration = Duration::from_secs(16 + FENCE_AFTER);
/// Taint by which an operator says that a node is dead.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Asks until somebody has answered.
async fn insist(client: impl Fn() -> Client, method: Method, path: String, body: Value) {
    loop {
        let request = client().request(method.clone(), &path);
        let request = request.body("application/merge-patch+json", body.to_string()).timeout(ORDER_TIMEOUT);
        if request.send().await.is_ok_and(|answer| answer.status.as_u16() < 429) {
            return;
        }
        tokio::time::sleep(ORDER_PAUSE).await;
    }
}

impl Nemesis {
    /// Orders something once; what there is to say about the answer, or `None`
    /// if the order was certainly not taken.
    async fn order(&self, method: Method, path: &str, body: &Value) -> Option<String> {
        match self.run.call(&self.run.any(), method, path, Some(body)).await {
            Answer::Done(_) => Some(String::new()),
            Answer::Unknown => Some("perhaps: there was no answer".to_owned()),
            _ => None,
        }
    }

    /// Begins what an operator does.
    pub(super) async fn operate(&mut self, cluster: &mut Cluster, fault: Scenario) -> Harness<Option<Begun>> {
        let masters = cluster.masters();
        let mut begun = Begun::default();
        match fault {
            Scenario::Rolling | Scenario::Keys => {
                if !cluster.is_whole().await {
                    return Ok(None);
                }
                if fault == Scenario::Keys {
                    begun.detail = cluster.rotate_keys()?.to_owned();
                }
                begun.victims = self.shuffled(&masters);
                for name in &begun.victims {
                    cluster.stop(name).await?;
                    cluster.revive(name)?;
                    self.wait_for(cluster, name).await;
                }
            }
            Scenario::HandOver => {
                begun.victims.extend(cluster.leader());
                let taken = self.order(Method::POST, "/barque/v1/cluster/leader", &json!({})).await;
                let Some(detail) = taken else { return Ok(None) };
                begun.detail = detail;
            }
            Scenario::Learner => {
                let ghost = json!({"name": "ghost", "address": cluster.nobody(), "role": "learner"});
                let Some(detail) = self.order(Method::POST, MEMBERS, &ghost).await else {
                    // An earlier one may still be there.
                    self.dismiss_learner();
                    return Ok(None);
                };
                begun.detail = detail;
                begun.victims = vec!["ghost".to_owned()];
            }
            Scenario::Replace => {
                // Who goes back to the earlier version needs the others as they are.
                let upgrades = self.active.iter().any(|active| active.fault == Scenario::Upgrade);
                if upgrades || !cluster.is_whole().await || !self.judge_flips(cluster).await {
                    return Ok(None);
                }
                let Some(name) = self.victim(cluster, &masters) else { return Ok(None) };
                let path = format!("{MEMBERS}/{name}");
                let Some(detail) = self.order(Method::DELETE, &path, &json!({})).await else { return Ok(None) };
                // It ends when it hears of it.
                cluster.may_end(&name);
                // Without it the others may have risen above what the earlier version
                // reads. A mixed cluster is held at a feature level that both read.
                if !cluster.is_mixed() {
                    cluster.set_old(&name, false);
                }
                begun.detail = detail;
                begun.victims = vec![name];
            }
            Scenario::Certificate => {
                let name = masters[self.random.random_range(0..masters.len())].clone();
                cluster.renew_certificate(&name)?;
                begun.victims = vec![name];
            }
            Scenario::Authority => {
                if !cluster.is_whole().await {
                    return Ok(None);
                }
                let Some(step) = cluster.replace_authority()? else { return Ok(None) };
                self.run.take(cluster.clients(), cluster.balancer());
                begun.detail = step.to_owned();
            }
            Scenario::Upgrade => {
                let old = cluster.old_masters();
                // A way back there is as long as somebody else is old, too.
                let back = !old.is_empty() && old.len() < masters.len() && self.random.random_ratio(1, 4);
                let among: Vec<_> = masters.into_iter().filter(|name| old.contains(name) != back).collect();
                let Some(name) = self.victim(cluster, &among) else { return Ok(None) };
                cluster.terminate(&name);
                cluster.set_old(&name, back);
                begun.detail = format!("to the {} version", if back { "earlier" } else { "newer" });
                begun.victims = vec![name];
            }
            _ => {
                // Containers of an agent that does not run are stopped by nobody.
                let agents = cluster.docker_agents();
                let away = self.active.iter().any(|active| active.fault == Scenario::Exile);
                let Some(agent) = self.victim(cluster, &agents).filter(|_| !away && agents.len() > 1) else {
                    return Ok(None);
                };
                begun.victims = vec![agent];
                begun.losses = losses::apart(&begun.victims, &masters);
            }
        }
        Ok(Some(begun))
    }

    /// Declares nodes dead that have surely fenced themselves by now.
    pub(super) fn declare(&mut self, cluster: &Cluster, now: u64) {
        let exiled = self.active.iter_mut().filter(|active| active.fault == Scenario::Exile && !active.declared);
        for active in exiled.filter(|active| now >= active.since + FENCED.as_nanos() as u64) {
            active.declared = true;
            println!("{:>7.2}s  {} is declared dead", now as f64 / 1e9, active.victims[0]);
            let taint = json!([{"key": OUT_OF_SERVICE, "value": "nodeshutdown", "effect": "NoExecute"}]);
            let (run, path) = (self.run.clone(), format!("/api/v1/nodes/{}", cluster.node(&active.victims[0])));
            let body = json!({"spec": {"taints": taint}});
            self.orders.spawn(insist(move || run.any(), Method::PATCH, path, body));
        }
    }

    /// Nodes that were declared dead may have Pods again.
    pub(super) async fn take_back(&mut self, cluster: &Cluster) {
        // The order that declared one dead must not come later than this one.
        self.orders.shutdown().await;
        for agent in cluster.docker_agents() {
            let (run, path) = (self.run.clone(), format!("/api/v1/nodes/{}", cluster.node(&agent)));
            self.orders.spawn(insist(move || run.any(), Method::PATCH, path, json!({"spec": {"taints": []}})));
        }
    }

    pub(super) fn dismiss_learner(&mut self) {
        let run = self.run.clone();
        self.orders.spawn(insist(move || run.any(), Method::DELETE, format!("{MEMBERS}/ghost"), json!({})));
    }

    /// Tells the cluster of a master that is to join again; its new id, or `None`
    /// if that is not possible now.
    pub(super) async fn announce(&self, cluster: &Cluster, name: &str) -> Option<u64> {
        // Orders without an answer may have been taken or not: what there is of
        // the name goes first.
        let path = format!("{MEMBERS}/{name}");
        let gone = self.run.call(&self.run.any(), Method::DELETE, &path, None).await;
        if !matches!(gone, Answer::Done(_) | Answer::Absent) {
            return None;
        }
        let newcomer = json!({"name": name, "address": cluster.peers_at(name), "role": cluster.role_of(name)});
        match self.run.call(&self.run.any(), Method::POST, MEMBERS, Some(&newcomer)).await {
            Answer::Done(member) => member["id"].as_u64(),
            _ => None,
        }
    }

    /// Waits until a master serves, or for some time.
    async fn wait_for(&self, cluster: &Cluster, name: &str) {
        let Some(turn) = cluster.servers().iter().position(|master| master == name) else {
            // A witness has no API to ask.
            let _ = until(ROLLING_PATIENCE, || async { cluster.is_whole().await.then_some(()).ok_or(()) }).await;
            return;
        };
        let ready = async {
            loop {
                let client = self.run.turn(turn);
                let asked = client.request(Method::GET, "/readyz").timeout(Duration::from_secs(1)).send().await;
                if asked.is_ok_and(|answer| answer.status == 200) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let _ = tokio::time::timeout(ROLLING_PATIENCE, ready).await;
    }
}
