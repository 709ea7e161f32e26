//! Tells a deleted Node from other reasons to refuse a node's certificate. The
//! agent of a deleted Node stops its Pods, which a mere revocation must not cause.

use barque_pki::revocation::records::{REVOKED_NODES, RevokedNode};
use barque_runtime::{Revision, Snapshot};

use crate::active::NODES;
use crate::node;

const MACHINE_ID: [&str; 3] = ["status", "nodeInfo", "machineID"];

/// For a node whose certificate is refused: a revision by which its Node had been deleted.
/// `agent_node` is the Node as the agent describes it.
///
/// A restore can bring back a deletion that the node has rejoined after. The agent
/// rules that out by comparing the revision with those of its Pods.
pub fn deleted_by(snapshot: &Snapshot, name: &str, agent_node: &[u8]) -> Option<Revision> {
    let record = snapshot.find(REVOKED_NODES, "", name)?;
    let revoked = RevokedNode::of(record);
    // A join that takes the name admits a key, and may overwrite `deleted`.
    let has_joined = !revoked.admitted_keys.is_empty();
    let is_deleted = match snapshot.find(NODES, "", name) {
        None => revoked.deleted || has_joined,
        // Another machine has taken the name.
        Some(stored) => {
            let agent = node::parse(agent_node, name).ok()?;
            let (own, current) = (agent.text(&MACHINE_ID), stored.object().text(&MACHINE_ID));
            has_joined && !own.is_empty() && !current.is_empty() && own != current
        }
    };
    is_deleted.then(|| record.revision())
}

#[cfg(test)]
mod tests {
    use barque_store::Store;
    use serde_json::json;

    use super::*;
    use crate::SessionOptions;
    use crate::fixtures::Master;

    #[tokio::test]
    async fn only_a_node_that_is_gone_or_replaced_counts_as_deleted() {
        let node = |machine: &str| {
            let status = json!({"nodeInfo": {"machineID": machine}});
            json!({"metadata": {"name": "n", "uid": "node"}, "status": status})
        };
        for (case, deleted, keys, machine, expected) in [
            ("deleted", true, json!([]), None, true),
            ("another machine is joining", false, json!(["new"]), None, true),
            ("another machine has joined", false, json!(["new"]), Some("other"), true),
            ("revoked", false, json!([]), Some("own"), false),
            ("revoked, and booted with a new machine id", false, json!([]), Some("other"), false),
            ("revoked by name", false, json!([]), None, false),
            ("restored to before a renewal", true, json!(["old"]), Some("own"), false),
        ] {
            let master = Master::new(SessionOptions::default()).await;
            if let Some(machine) = machine {
                master.client.put(NODES, node(machine)).await;
            }
            let revocation = json!({"metadata": {"name": "n", "uid": "r"}, "deleted": deleted, "admittedKeys": keys});
            let record = master.client.put(REVOKED_NODES, revocation).await;
            let found = deleted_by(&master.client.store.view().snapshot(), "n", node("own").to_string().as_bytes());
            assert_eq!(found, expected.then(|| record.revision()), "{case}");
        }
    }
}
