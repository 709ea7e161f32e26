//! The ports that a Service asks for at `localhost`, and the nodes on which something else has them.

use serde_json::Value;

use crate::machine::PORTS_SKIPPED;
use crate::published::{Binding, LOOPBACK_PORTS, loopback_ports, skipped_entry};
use crate::validation::Fields as _;

/// The ports that a Service asks for at `localhost`.
pub fn bindings(service: &Value) -> impl Iterator<Item = Binding> {
    loopback_ports(service["metadata"]["annotations"].text(LOOPBACK_PORTS))
}

/// Each node's name and the message of its condition `PortsSkipped`.
#[derive(Default)]
pub struct Skipped(Vec<(String, String)>);

impl Skipped {
    /// From the nodes that the user may list.
    pub fn of(nodes: &[Value]) -> Self {
        let message = |node: &Value| {
            let condition = node["status"].list("conditions").iter().find(|it| it["type"] == PORTS_SKIPPED)?;
            Some((node["metadata"].text("name").to_owned(), condition.text("message").replace(char::is_control, " ")))
        };
        Self(nodes.iter().filter_map(message).collect())
    }

    /// Why a port does not lead to the Service, on the first node where it does not.
    pub(super) fn note(&self, service: &Value, binding: Binding) -> Option<String> {
        let name = service["metadata"].text("name");
        let start = skipped_entry(binding, service["metadata"].text("namespace"), name);
        self.0.iter().find_map(|(node, message)| {
            let cause = message.split("; ").find_map(|entry| entry.strip_prefix(&start))?;
            Some(format!("on node {node}, {binding} does not lead to service/{name}: {cause}"))
        })
    }

    /// A line for each port that does not lead to the Service.
    pub fn notes(&self, service: &Value) -> Vec<String> {
        bindings(service).filter_map(|binding| self.note(service, binding)).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_services_own_skipped_port_is_noted() {
        let message = "127.0.0.1:80 for Service a/web: the process nginx has it; 127.0.0.1:81 for Service b/web: x";
        let conditions = json!([{"type": PORTS_SKIPPED, "message": message}]);
        let skipped = Skipped::of(&[json!({"metadata": {"name": "h1"}, "status": {"conditions": conditions}})]);
        let annotations = json!({LOOPBACK_PORTS: "127.0.0.1:80,127.0.0.1:81"});
        let service = json!({"metadata": {"namespace": "a", "name": "web", "annotations": annotations}});
        let expected = "on node h1, 127.0.0.1:80 does not lead to service/web: the process nginx has it";
        assert_eq!(skipped.notes(&service), [expected]);
    }
}
