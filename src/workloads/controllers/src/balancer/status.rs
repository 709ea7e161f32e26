//! Whose a Service's status is, and the status that shows a placement.

use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_api::world::format_time;
use barque_model::load_balancer::{CONDITION, VIRTUAL_IP};
use barque_network::balancer::{NODE_ADDRESSES, node_addresses_message};
use serde_json::{Value, json};

use crate::balancer::model::{Placement, Port};

/// Name of the controller, and its field manager.
pub const NAME: &str = "service-lb-controller";
/// The `loadBalancerClass` that names Barque.
const CLASS: &str = "barque.io/load-balancer";

fn condition(service: &Object) -> Option<&Value> {
    service.at("status").list("conditions").iter().find(|it| it["type"] == CONDITION)
}

/// Whether another controller wrote the Service's addresses.
fn is_foreign(service: &Object) -> bool {
    let mut writers = service.at("metadata").list("managedFields").iter();
    let is_rival =
        |it: &Value| it["manager"] != NAME && !it["fieldsV1"]["f:status"]["f:loadBalancer"]["f:ingress"].is_null();
    !service.at("status").at("loadBalancer").list("ingress").is_empty()
        && (condition(service).is_none() || writers.any(is_rival))
}

/// Whether a Service is Barque's to serve.
pub fn is_ours(service: &Object) -> bool {
    let spec = service.at("spec");
    spec.text("type") == "LoadBalancer" && matches!(spec.text("loadBalancerClass"), "" | CLASS) && !is_foreign(service)
}

fn port_status(&((protocol, number), granted): &(Port, bool)) -> Value {
    let mut status = json!({"port": number, "protocol": protocol});
    if !granted {
        status["error"] = json!("barque.io/PortInUse");
    }
    status
}

/// The merge patch of the status, with a description; `None` if nothing changes.
/// `Pending` removes what Barque wrote, and nothing else.
pub fn patch(service: &Object, placement: &Placement, now: Timestamp) -> Option<(Value, String)> {
    let (status, before) = (service.at("status"), condition(service));
    let mut conditions: Vec<Value> =
        status.list("conditions").iter().filter(|it| it["type"] != CONDITION).cloned().collect();
    let (ingress, reason, message): (Vec<Value>, _, _) = match placement {
        Placement::Pending => {
            before?;
            let balancer = if is_foreign(service) { json!({}) } else { json!({"ingress": null}) };
            let conditions = Some(conditions).filter(|it| !it.is_empty());
            return Some((
                json!({"conditions": conditions, "loadBalancer": balancer}),
                "No longer served by Barque".to_owned(),
            ));
        }
        Placement::Nodes(addresses, ports, withdrawn) => {
            let ports: Vec<Value> = ports.iter().map(port_status).collect();
            let ingress = addresses.iter().map(|ip| json!({"ip": ip, "ipMode": "VIP", "ports": ports}));
            (ingress.collect(), NODE_ADDRESSES, node_addresses_message(withdrawn))
        }
        Placement::Virtual(holder) => {
            let ingress = holder.addresses.iter().map(|ip| json!({"ip": ip, "ipMode": "VIP"}));
            (ingress.collect(), VIRTUAL_IP, holder.to_string())
        }
    };
    let unchanged = before.filter(|it| it["reason"] == reason && it["message"] == message);
    if unchanged.is_some() && status.at("loadBalancer").list("ingress") == ingress {
        return None;
    }
    conditions.push(unchanged.cloned().unwrap_or_else(|| {
        json!({"type": CONDITION, "status": "True", "reason": reason, "message": message, "lastTransitionTime": format_time(now)})
    }));
    Some((json!({"conditions": conditions, "loadBalancer": {"ingress": ingress}}), message))
}
