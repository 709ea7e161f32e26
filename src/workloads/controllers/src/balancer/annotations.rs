//! The annotations by which other load balancers are asked for an address. Barque does not act on them.

use barque_api::Object;
use barque_api::validation::Fields as _;

use crate::balancer::model::{ADDRESSES, POOL};
use crate::balancer::status::is_ours;

const PREFIXES: [&str; 5] = ["metallb.io", "metallb.universe.tf", "kube-vip.io", "lbipam.cilium.io", "purelb.io"];

/// A sentence for each such annotation, if the Service is Barque's to serve and does not ask it for the same.
pub fn ignored_annotations(service: &Object) -> Vec<String> {
    if !is_ours(service) {
        return Vec::new();
    }
    let instead = |own: &str| service.annotation(own).is_none().then(|| format!("use {own}"));
    let ignored = service.at("metadata").entries("annotations").filter_map(|(key, value)| {
        let name = match key {
            "io.cilium/lb-ipam-ips" => "ips",
            _ => key.split_once('/').filter(|(prefix, _)| PREFIXES.contains(prefix))?.1,
        };
        let advice = match name {
            "loadBalancerIPs" | "loadbalancerIPs" | "ips" | "addresses"
                if value != service.at("spec").at("loadBalancerIP") =>
            {
                instead(ADDRESSES)?
            }
            "address-pool" | "service-group" => instead(POOL)?,
            "allow-shared-ip" | "sharing-key" => "Services cannot share a virtual IP".to_owned(),
            _ => return None,
        };
        Some(format!("the annotation {key} is ignored; {advice}"))
    });
    ignored.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_to_other_load_balancers_are_named() {
        let ips = "metallb.io/loadBalancerIPs";
        for (annotations, class, expected) in [
            (json!({ips: "10.0.0.9"}), "", Some(ADDRESSES)),
            (json!({"metallb.universe.tf/loadBalancerIPs": "10.0.0.9"}), "", Some(ADDRESSES)),
            (json!({"kube-vip.io/loadbalancerIPs": "10.0.0.9"}), "", Some(ADDRESSES)),
            (json!({"metallb.universe.tf/address-pool": "lan"}), "", Some(POOL)),
            (json!({"metallb.io/allow-shared-ip": "dns"}), "", Some("share")),
            (json!({"metallb.io/ip-allocated-from-pool": "lan"}), "", None),
            (json!({ips: "10.0.0.9", ADDRESSES: "10.0.0.9"}), "", None),
            (json!({ips: "10.0.0.9"}), "metallb.io/metallb", None),
        ] {
            let spec = json!({"type": "LoadBalancer", "loadBalancerClass": class});
            let service = Object::from_value(json!({"metadata": {"annotations": annotations}, "spec": spec})).unwrap();
            let found = ignored_annotations(&service);
            assert_eq!(found.len(), usize::from(expected.is_some()), "{annotations}");
            assert!(found.iter().zip(expected).all(|(text, part)| text.contains(part)), "{found:?}");
        }
    }
}
