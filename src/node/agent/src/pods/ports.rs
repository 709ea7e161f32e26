//! Ports of the node that its Pods hold. The scheduler keeps them apart; Pods
//! that name their node themselves have to be refused here.

use std::collections::HashMap;

use barque_api::k8s_openapi::api::core::v1::{ContainerPort, PodSpec};

use super::decide::Decision;
use super::model::{Desired, Memory, Verdict};

/// A port that a Pod publishes on its node; an empty address stands for all.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HostPort {
    protocol: String,
    ip: String,
    port: i32,
}

impl HostPort {
    fn new(number: i32, port: &ContainerPort) -> Self {
        Self {
            protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
            ip: port.host_ip.clone().unwrap_or_default(),
            port: number,
        }
    }

    fn collides(&self, other: &Self) -> bool {
        let all = |ip: &str| matches!(ip, "" | "0.0.0.0" | "::");
        let met = self.ip == other.ip || all(&self.ip) || all(&other.ip);
        met && self.port == other.port && self.protocol == other.protocol
    }
}

/// Who holds which ports, by the uids of Pods.
#[derive(Debug, Default)]
pub struct HostPorts(HashMap<String, Vec<HostPort>>);

impl HostPorts {
    /// Takes the ports of a Pod; gives why it is refused when another one holds
    /// one of them. A Pod that was accepted before is not refused any more.
    pub fn take(&mut self, desired: &Desired) -> Option<Verdict> {
        let wanted = wanted(desired);
        if wanted.is_empty() {
            return None;
        }
        let others = self.0.iter().filter(|(uid, _)| *uid != desired.uid()).flat_map(|(_, held)| held);
        if !desired.accepted() && others.into_iter().any(|held| wanted.iter().any(|port| port.collides(held))) {
            return Some(Verdict {
                reason: "NodePorts".to_owned(),
                message: "Pod was rejected: Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports".to_owned(),
            });
        }
        self.0.insert(desired.uid().to_owned(), wanted);
        None
    }

    /// Gives back what a Pod held that has ended. One that goes on after all,
    /// since a restored cluster knows nothing of its deletion, holds it again.
    pub fn follow(&mut self, desired: &Desired, memory: &Memory, decision: &Decision) {
        if decision.stopped {
            self.0.remove(desired.uid());
        } else if memory.verdict.is_none() && !self.0.contains_key(desired.uid()) {
            let wanted = wanted(desired);
            if !wanted.is_empty() {
                self.0.insert(desired.uid().to_owned(), wanted);
            }
        }
    }
}

fn wanted(desired: &Desired) -> Vec<HostPort> {
    published(desired.spec()).map(|(number, port)| HostPort::new(number, port)).collect()
}

/// The ports of the node that a Pod asks for, with what they lead to.
pub fn published(spec: &PodSpec) -> impl Iterator<Item = (i32, &ContainerPort)> {
    let sidecars = spec.init_containers.iter().flatten().filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let ports = sidecars.chain(&spec.containers).flat_map(|container| container.ports.iter().flatten());
    ports.filter_map(|port| Some((port.host_port.filter(|number| *number > 0)?, port)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::testing::desired;
    use barque_api::typed;
    use serde_json::{Value, json};

    fn pod(uid: &str, port: Value) -> Desired {
        let mut pod = desired(json!({"containers": [{"name": "a", "ports": [port]}]}));
        let mut object = (*pod.pod).clone();
        object.metadata.uid = Some(uid.to_owned());
        pod.pod = object.into();
        pod
    }

    #[test]
    fn a_port_belongs_to_one_pod_until_that_has_ended() {
        let mut ports = HostPorts::default();
        let first = pod("a", json!({"containerPort": 80, "hostPort": 8080}));
        assert_eq!(ports.take(&first), None);
        assert_eq!(ports.take(&first), None, "it is its own");
        let second = pod("b", json!({"containerPort": 81, "hostPort": 8080, "hostIP": "10.0.0.1"}));
        assert_eq!(ports.take(&second).expect("refused").reason, "NodePorts");
        assert_eq!(ports.take(&pod("c", json!({"containerPort": 80, "hostPort": 8080, "protocol": "UDP"}))), None);
        assert_eq!(ports.take(&pod("d", json!({"containerPort": 80}))), None);
        let ended = Decision { stopped: true, ..Decision::default() };
        ports.follow(&first, &Memory::default(), &ended);
        assert_eq!(ports.take(&second), None);
        let mut object = (*first.pod).clone();
        object.status = Some(typed::from_value(json!({"startTime": "2026-01-01T00:00:00Z"})).expect("a status"));
        assert_eq!(ports.take(&Desired { pod: object.into(), ..first }), None, "what runs is not refused");
    }

    #[test]
    fn a_pod_that_goes_on_after_all_holds_its_ports_again() {
        let port = json!({"containerPort": 80, "hostPort": 8080});
        let (first, second) = (pod("a", port.clone()), pod("b", port));
        let (goes_on, ended) = (Decision::default(), Decision { stopped: true, ..Decision::default() });
        let mut ports = HostPorts::default();
        assert_eq!(ports.take(&first), None);
        ports.follow(&first, &Memory::default(), &ended);
        ports.follow(&first, &Memory::default(), &goes_on);
        let refused = ports.take(&second);
        assert_eq!(refused.as_ref().expect("refused").reason, "NodePorts");
        // Whoever was refused holds nothing, however long it takes to end.
        ports.follow(&second, &Memory { verdict: refused, ..Memory::default() }, &goes_on);
        ports.follow(&first, &Memory::default(), &ended);
        assert_eq!(ports.take(&pod("c", json!({"containerPort": 80, "hostPort": 8080}))), None);
    }
}
