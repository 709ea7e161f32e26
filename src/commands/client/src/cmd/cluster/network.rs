//! The Pod network's part of `barque cluster status`.

use barque_admin::network::{NetworkStatus, abridged};
use barque_config::PodNetworkBackend;

/// The lines below the table of members; none without a backend.
pub fn text(network: &NetworkStatus, wireguard: bool) -> String {
    let backend = match network.backend {
        PodNetworkBackend::None => return String::new(),
        PodNetworkBackend::Vxlan => "vxlan",
        PodNetworkBackend::Direct => "direct",
    };
    let mut text = format!("\nPod network: {backend}, {}.\n", network.cluster_cidrs.join(", "));
    if wireguard {
        text.push_str("Encryption is on: traffic between nodes goes through WireGuard instead.\n");
    }
    if !network.unmigrated_pods.is_empty() {
        let nodes = abridged(network.unmigrated_pods.iter().map(|(node, pods)| format!("{node} ({pods})")));
        text.push_str(&format!("Nodes that still have Pods outside their podCIDR: {nodes}.\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_text_names_encryption_and_pods_that_have_not_moved() {
        let report = json!({
            "backend": "vxlan", "clusterCidrs": ["10.244.0.0/16"], "unmigratedPods": {"n1": 2}, "problems": [],
        });
        let network: NetworkStatus = serde_json::from_value(report).unwrap();
        assert_eq!([false, true].map(|on| text(&network, on).contains("WireGuard")), [false, true]);
        assert!(text(&network, false).ends_with("outside their podCIDR: n1 (2).\n"));
    }
}
