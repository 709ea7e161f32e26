//! Faults of a mixed cluster: restarts on the other version, and leadership
//! transfers from one version to the other.

use http::Method;
use rand::RngExt;
use serde_json::json;
use tokio::time::Instant;

use super::{Begun, Nemesis};
use crate::cluster::{Cluster, version_name};
use crate::scenario::Scenario;
use crate::workload::Answer;

/// The masters that may change their version. Each version keeps one of the `servers`,
/// because a witness does not lead.
fn switchable(masters: &[String], servers: &[String], old: &[String]) -> Vec<String> {
    let is_spare = |name: &String| {
        !servers.contains(name)
            || servers.iter().any(|other| other != name && old.contains(other) == old.contains(name))
    };
    masters.iter().filter(|name| is_spare(name)).cloned().collect()
}

impl Nemesis {
    /// Sometimes a fault that crosses versions: among all kinds, a run would draw about one.
    pub(super) fn choose_mixed(&mut self) -> Option<Scenario> {
        let transfers_one_in = if self.transfers.missing().is_empty() { 8 } else { 2 };
        [(Scenario::HandOver, transfers_one_in), (Scenario::Upgrade, 6)]
            .into_iter()
            .find(|(fault, one_in)| self.faults.contains(fault) && self.random.random_ratio(1, *one_in))
            .map(|(fault, _)| fault)
    }

    /// Stops a master, which restarts on the other version when the fault ends.
    pub(super) fn switch_version(&mut self, cluster: &mut Cluster) -> Option<Begun> {
        let old = cluster.old_masters();
        let name = self.victim(cluster, &switchable(&cluster.masters(), &cluster.servers(), &old))?;
        let is_downgrade = !old.contains(&name);
        cluster.terminate(&name);
        cluster.set_old(&name, is_downgrade);
        let detail = format!("to the {} version", version_name(is_downgrade));
        Some(Begun { victims: vec![name], detail, ..Begun::default() })
    }

    /// Asks the leader to transfer leadership to a master of the other version.
    pub(super) async fn transfer_across_versions(&mut self, cluster: &Cluster) -> Option<Begun> {
        let (term, mut servers) = (cluster.term(), cluster.servers());
        let leader = self.victim(cluster, cluster.leader().as_slice())?;
        let client = self.run.turn(servers.iter().position(|name| *name == leader)?);
        let to_old = !cluster.runs_old(&leader);
        servers.retain(|name| cluster.runs_old(name) == to_old);
        let transferee = self.victim(cluster, &servers)?;
        let (body, sent) = (json!({"to": transferee}), Instant::now());
        let answer = self.run.call(&client, Method::POST, "/barque/v1/cluster/leader", Some(&body)).await;
        let took = sent.elapsed();
        let outcome = match answer {
            // In any later term, an election came between.
            Answer::Done(_) if cluster.term() == term + 1 && cluster.leader().as_ref() == Some(&transferee) => {
                self.transfers.record(to_old, 1);
                format!("took {} ms", took.as_millis())
            }
            Answer::Done(_) | Answer::Unknown => "unconfirmed".to_owned(),
            _ => return None,
        };
        let detail = format!("to {transferee} of the {} version: {outcome}", version_name(to_old));
        Some(Begun { victims: vec![leader], detail, ..Begun::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &str) -> Vec<String> {
        list.split_whitespace().map(ToOwned::to_owned).collect()
    }

    #[test]
    fn each_version_keeps_a_master_that_can_lead() {
        let of = |servers: &str, old: &str| switchable(&names("m1 m2 m3"), &names(servers), &names(old)).join(" ");
        assert_eq!(of("m1 m2 m3", "m1 m3"), "m1 m3");
        assert_eq!(of("m1 m2 m3", "m1"), "m2 m3");
        assert_eq!(of("m1 m2", "m1 m3"), "m3", "only the witness");
    }
}
