//! Tells this machine's Node from that of a replacement with the same name.

use std::net::IpAddr;

use serde_json::Value;

use crate::detect;

/// What this machine's agent may have reported. No single value is enough: clones share
/// a machine ID, and a replacement may take over the address.
pub struct Machine {
    ids: [String; 2],
    addresses: Vec<IpAddr>,
}

impl Machine {
    /// A configured address may be behind NAT, and so on no interface.
    pub fn detect(configured: Option<IpAddr>) -> Self {
        Self {
            ids: ["/etc/machine-id", "/sys/class/dmi/id/product_uuid"].map(barque_agent::node::line_of),
            addresses: detect::addresses().into_iter().map(|it| it.0).chain(configured).collect(),
        }
    }

    /// Whether nothing in the Node's status points to another machine.
    pub fn owns(&self, node: &Value) -> bool {
        let status = &node["status"];
        let mut ids = ["machineID", "systemUUID"].into_iter().filter_map(|key| status["nodeInfo"][key].as_str());
        let internal = status["addresses"].as_array().into_iter().flatten().find(|it| it["type"] == "InternalIP");
        let address = internal.and_then(|it| it["address"].as_str()?.parse::<IpAddr>().ok());
        ids.all(|id| id.is_empty() || self.ids.iter().any(|own| own.eq_ignore_ascii_case(id)))
            && address.is_none_or(|ip| self.addresses.contains(&ip))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_replacement_differs_in_an_id_or_its_address() {
        let machine = Machine { ids: ["id", "uuid"].map(str::to_owned), addresses: vec![IpAddr::from([10, 0, 0, 1])] };
        for (id, uuid, address, is_own) in [
            ("id", "uuid", "10.0.0.1", true),
            ("id", "id", "10.0.0.1", true),
            ("", "", "10.0.0.1", true),
            ("id", "uuid", "10.0.0.2", false),
            ("other", "uuid", "10.0.0.1", false),
            ("id", "other", "10.0.0.1", false),
        ] {
            let node = json!({"status": {
                "nodeInfo": {"machineID": id, "systemUUID": uuid},
                "addresses": [{"type": "InternalIP", "address": address}],
            }});
            assert_eq!(machine.owns(&node), is_own, "{node}");
        }
    }
}
