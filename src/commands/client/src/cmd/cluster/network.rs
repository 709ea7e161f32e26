//! The Pod network's part of `barque cluster status`.

use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::masters::url_of;
use barque_admin::network::{NetworkStatus, abridged};
use barque_admin::remote::Remote;
use barque_admin::routes::GetNetwork;
use barque_config::PodNetworkBackend;
use barque_process::errln;
use serde_json::{Value, json};

const ONCE: Options<'static> = Options::once(Duration::from_secs(5));

/// Adds `network` and its problems to the status of a master of 0.2.0. A failure is only a
/// warning: the status of the masters is needed most when things are broken.
pub async fn add_to(status: &mut Value, remote: &Remote) -> Option<NetworkStatus> {
    let network = fetch(status, remote).await;
    let network = network.inspect_err(|why| errln!("warning: the Pod network was not checked: {why}")).ok()?;
    status.get_mut("problems")?.as_array_mut()?.extend(network.problems.iter().map(|problem| json!(problem)));
    status["network"] = json!(network);
    Some(network)
}

/// The Pod network, from a master of 0.2.0 that has sent this status.
pub async fn fetch(status: &Value, remote: &Remote) -> Result<NetworkStatus, CallError> {
    let mut attempt = remote.call_with(GetNetwork {}, ONCE).await;
    if attempt.is_err() {
        // The kubeconfig's master may be down, and another one may have sent the status.
        let mut members = status["members"].as_array().into_iter().flatten();
        let url = members.find(|member| member["name"] == status["answeredBy"]).and_then(url_of);
        if let Some(other) = url.filter(|url| *url != remote.server()).and_then(|url| remote.at(url)) {
            attempt = other.call_with(GetNetwork {}, ONCE).await;
        }
    }
    attempt.map(|reply| reply.body)
}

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
    use super::*;
    use crate::cmd::cluster::mock::{master, way_to};

    #[tokio::test]
    async fn the_network_is_added_if_the_master_reports_it() {
        let mut status = json!({"problems": ["first"]});
        assert_eq!(add_to(&mut status, &way_to(&master(404, &json!({})).await)).await, None);
        let report = json!({
            "backend": "vxlan", "clusterCidrs": ["10.244.0.0/16"], "unmigratedPods": {"n1": 2}, "problems": ["second"],
        });
        let network = add_to(&mut status, &way_to(&master(200, &report).await)).await.unwrap();
        assert_eq!(status, json!({"problems": ["first", "second"], "network": report}));
        assert_eq!([false, true].map(|on| text(&network, on).contains("WireGuard")), [false, true]);
        assert!(text(&network, false).ends_with("outside their podCIDR: n1 (2).\n"));
    }
}
