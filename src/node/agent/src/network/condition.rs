//! The node conditions `NetworkUnavailable` and `DNSUnavailable`. Pure.

use barque_api::k8s_openapi::api::core::v1::NodeCondition;
use barque_api::machine::{DNS_UNAVAILABLE, DOCKER_NETWORK, EXTERNAL_CNI, NO_SERVICES};
use barque_model::pod_network::{Backend, Settings};
use barque_network::NetworkError;
use barque_network::host::Problem;
use barque_network::probe::Verdict;
use barque_network::records::{BLOCKED, CONDITION, HOST_PROBLEM};

use super::Mode;

/// `DNSUnavailable`, without its times.
pub fn of_dns(is_down: bool) -> NodeCondition {
    let (status, reason) = if is_down { ("True", "ProcessFails") } else { ("False", "ProcessResponds") };
    NodeCondition {
        type_: DNS_UNAVAILABLE.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        ..NodeCondition::default()
    }
}

/// `NetworkUnavailable`, without its times, which the leader fills in.
pub fn of(
    mode: Mode,
    settings: &Settings,
    synced: &Result<(), NetworkError>,
    verdict: &Verdict,
    problems: &[Problem],
) -> NodeCondition {
    let is_encrypted = settings.encryption().is_some();
    let hint = match settings.backend {
        Backend::Direct if !is_encrypted => {
            "the network must carry Pod addresses between nodes, and firewalls must allow"
        }
        _ => "firewalls between nodes must allow",
    };
    let silent = |peers: &[String]| {
        let (peers, ports) = (peers.join(", "), settings.udp_ports());
        let nat = if is_encrypted { "externalAddress or dialOut" } else { "wireguard.enabled" };
        format!("no answer from {peers} over the Pod network: {hint} UDP port {ports}; nodes behind NAT need {nat}")
    };
    let (unavailable, reason, mut message) = match (synced, verdict, mode) {
        (Err(error @ NetworkError::NotConfigured), ..) => (true, "NetworkStarting", error.to_string()),
        // Such Pods run without the agent's help, as under an agent that is not root.
        (Err(error @ NetworkError::NoNftables(_)), _, Mode::Docker) => {
            (false, NO_SERVICES, format!("Services and DNS may not work: {error}"))
        }
        (Err(error), _, Mode::Docker) => (false, DOCKER_NETWORK, format!("Services and DNS may not work: {error}")),
        (Err(error @ NetworkError::NoPodCidr), ..) => (true, "NoPodCIDR", error.to_string()),
        (Err(error), ..) => (true, "NetworkSetupFailed", error.to_string()),
        (_, Verdict::Pending, Mode::Barque | Mode::Cni) if settings.backend != Backend::None => {
            (true, "NetworkStarting", "waiting for another node to answer over the Pod network".to_owned())
        }
        (_, Verdict::Blocked(peers), Mode::Barque | Mode::Cni) => (true, BLOCKED, silent(peers)),
        (_, Verdict::Partial(peers) | Verdict::Blocked(peers), _) => (false, "PeersUnreachable", silent(peers)),
        (.., Mode::Barque) if !problems.is_empty() => (false, HOST_PROBLEM, "the Pod network is set up".to_owned()),
        (.., Mode::Barque) => (false, "PodNetworkReady", "the Pod network is set up".to_owned()),
        (.., Mode::Cni) => (false, EXTERNAL_CNI, "Pod interfaces and NetworkPolicy are up to CNI plugins".to_owned()),
        (.., Mode::Docker) => (false, DOCKER_NETWORK, "Pods use a Docker network, without NetworkPolicy".to_owned()),
    };
    for problem in problems {
        message.push_str(&format!("; {problem}: {}", problem.remedy()));
    }
    NodeCondition {
        type_: CONDITION.to_owned(),
        status: if unavailable { "True" } else { "False" }.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        ..NodeCondition::default()
    }
}

#[cfg(test)]
mod tests {
    use barque_api::node_health::FaultKind;

    use super::*;

    #[test]
    fn the_masters_read_each_reason_as_it_is_meant() {
        for (verdict, expected) in [
            (Verdict::Blocked(Vec::new()), FaultKind::Partitioned),
            (Verdict::Partial(Vec::new()), FaultKind::PeersUnreachable),
            (Verdict::Connected, FaultKind::HostNetwork),
        ] {
            let condition = of(Mode::Barque, &Settings::default(), &Ok(()), &verdict, &[Problem::NoForwarding]);
            assert_eq!(FaultKind::of_network(&condition.status, &condition.reason.unwrap()), Some(expected));
        }
    }

    #[test]
    fn a_problem_of_the_host_is_named_and_keeps_the_node_in_service() {
        for (mode, reason) in [(Mode::Barque, HOST_PROBLEM), (Mode::Docker, "DockerNetwork")] {
            let condition = of(mode, &Settings::default(), &Ok(()), &Verdict::Connected, &[Problem::NoForwarding]);
            assert_eq!((condition.status.as_str(), condition.reason.as_deref()), ("False", Some(reason)));
            assert!(condition.message.unwrap().ends_with("; IP forwarding is off: set net.ipv4.ip_forward=1"));
        }
    }
}
