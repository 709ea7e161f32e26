//! Says when a block of Service addresses is ready, and holds it until none of
//! its addresses is in use that no other block has.
//!
//! Source: `pkg/controller/servicecidrs`.

use std::net::IpAddr;

use barque_api::Object;
use barque_api::crd::naming::set_condition;
use barque_api::networks::Network;
use barque_api::service_addresses::Block;
use barque_runtime::{
    Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, Snapshot, WriteKind,
};
use serde_json::{Value, json};

use crate::patch;

/// Storage name of ServiceCIDRs.
pub const BLOCKS: &str = "servicecidrs.networking.k8s.io";
const ADDRESSES: &str = "ipaddresses.networking.k8s.io";
const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
const IN_USE: &str = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new \
                      ServiceCIDR";
const READY: &str = "Kubernetes Service CIDR is ready";
const UNUSED: &str = "Services get addresses from IPv4 blocks of /8 to /30 and IPv6 blocks of /64 to /126 only";

/// See the module's documentation.
pub struct ServiceCidrController;

impl Controller for ServiceCidrController {
    fn name(&self) -> &'static str {
        "service-cidr-controller"
    }

    fn source(&self) -> EventSource {
        EventSource("service-cidr-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[BLOCKS, ADDRESSES]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource == BLOCKS {
            // Another block may have been what this one waited for.
            let going = snapshot.list(BLOCKS, None).filter(|record| record.object().is_terminating());
            return going.map(|record| record.key().object.clone()).chain([key.object.clone()]).collect();
        }
        let going = snapshot.list(BLOCKS, None).filter(|record| record.object().is_terminating());
        let Ok(address) = key.object.name.parse::<IpAddr>() else { return Vec::new() };
        going.filter(|record| contains(record.object(), address)).map(|record| record.key().object.clone()).collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(BLOCKS, "", &key.name) else { return Reconcile::done() };
        let block = record.object();
        let mut finalizers = block.finalizers();
        if !block.is_terminating() {
            if finalizers.contains(&FINALIZER) {
                return if cidrs(block).any(|cidr| cidr.parse::<Block>().is_ok()) {
                    ready(context, record, "True", "", READY)
                } else {
                    ready(context, record, "False", "NotSupported", UNUSED)
                };
            }
            finalizers.push(FINALIZER);
        } else if !finalizers.contains(&FINALIZER) {
            return Reconcile::done();
        } else if is_in_use(&context.snapshot, block) {
            return ready(context, record, "False", "Terminating", IN_USE);
        } else {
            finalizers.retain(|name| *name != FINALIZER);
        }
        let metadata = json!({
            "uid": record.uid(), "resourceVersion": record.revision().to_string(), "finalizers": finalizers,
        });
        Reconcile::write(patch::write_to(BLOCKS, record, WriteKind::Patch(json!({"metadata": metadata}))))
    }
}

/// Sets the condition, unless it says so already. Its message does not count: the
/// server gives its own block another one.
fn ready(
    context: &ReconcileContext,
    record: &barque_runtime::Record,
    status: &str,
    reason: &str,
    message: &str,
) -> Reconcile {
    let mut wanted = record.object().get(&["status"]).and_then(Value::as_object).cloned().unwrap_or_default();
    let known = wanted.get("conditions").and_then(Value::as_array).into_iter().flatten();
    let mut known = known.filter(|condition| condition["type"] == "Ready");
    if known.any(|condition| condition["status"] == status && condition["reason"] == reason) {
        return Reconcile::done();
    }
    set_condition(&mut wanted, context.now, "Ready", status, (reason, message));
    match patch::status_of_this_version(BLOCKS, record, &Value::Object(wanted)) {
        Some(write) => Reconcile::write(write),
        None => Reconcile::done(),
    }
}

fn cidrs(block: &Object) -> impl Iterator<Item = &str> {
    block.get(&["spec", "cidrs"]).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

/// Whether there are blocks and none has an address. There are none only until
/// the server has made its own.
pub fn is_out_of_range(snapshot: &Snapshot, address: IpAddr) -> bool {
    let mut blocks = snapshot.list(BLOCKS, None).peekable();
    blocks.peek().is_some() && !blocks.any(|record| contains(record.object(), address))
}

/// Whether a block has an address.
fn contains(block: &Object, address: IpAddr) -> bool {
    cidrs(block).any(|cidr| cidr.parse::<Network>().is_ok_and(|network| network.contains(address)))
}

/// Whether an address is in use that only this block has.
fn is_in_use(snapshot: &Snapshot, block: &Object) -> bool {
    let others: Vec<_> = snapshot
        .list(BLOCKS, None)
        .filter(|other| other.object().name() != block.name() && !other.object().is_terminating())
        .collect();
    snapshot.list(ADDRESSES, None).any(|record| {
        let address = record.key().object.name.parse::<IpAddr>();
        address.is_ok_and(|address| {
            contains(block, address) && !others.iter().any(|other| contains(other.object(), address))
        })
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::Cluster;
    use barque_runtime::DeleteOptions;

    #[test]
    fn a_block_is_ready_and_stays_while_it_is_used() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ServiceCidrController) as _]);
        cluster.create(BLOCKS, json!({"metadata": {"name": "a"}, "spec": {"cidrs": ["10.0.0.0/24"]}}));
        cluster.create(ADDRESSES, json!({"metadata": {"name": "10.0.0.7"}}));
        cluster.settle();
        let state = |cluster: &Cluster| {
            let block = cluster.object(BLOCKS, "", "a")?;
            Some((block.get(&["status", "conditions"])?.get(0)?["status"].clone(), block.finalizers().len()))
        };
        assert_eq!(state(&cluster), Some((json!("True"), 1)));
        cluster.delete(BLOCKS, "", "a", DeleteOptions::default());
        cluster.settle();
        assert_eq!(state(&cluster), Some((json!("False"), 1)));
        cluster.delete(ADDRESSES, "", "10.0.0.7", DeleteOptions::default());
        cluster.settle();
        assert!(cluster.object(BLOCKS, "", "a").is_none());
    }

    #[test]
    fn the_server_says_itself_that_its_block_is_ready() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ServiceCidrController) as _]);
        let ready = json!({"type": "Ready", "status": "True", "reason": "", "message": "another one"});
        let metadata = json!({"name": "kubernetes", "finalizers": [FINALIZER]});
        let spec = json!({"cidrs": ["10.0.0.0/24"]});
        cluster.create(BLOCKS, json!({"metadata": metadata, "spec": spec, "status": {"conditions": [ready]}}));
        cluster.settle();
        assert_eq!(cluster.writes(), 0);
    }

    #[test]
    fn a_block_that_is_never_used_is_not_ready() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ServiceCidrController) as _]);
        for (name, cidrs, status) in [
            ("six", json!(["2001:db8::/64"]), "True"),
            ("wide", json!(["2001:db8::/48"]), "False"),
            ("tiny", json!(["10.0.0.0/31"]), "False"),
            ("both", json!(["2001:db8:1::/48", "10.1.0.0/24"]), "True"),
        ] {
            cluster.create(BLOCKS, json!({"metadata": {"name": name}, "spec": {"cidrs": cidrs}}));
            cluster.settle();
            let block = cluster.object(BLOCKS, "", name).expect("created");
            let condition = &block.get(&["status", "conditions"]).expect("conditions")[0];
            assert_eq!((&condition["type"], &condition["status"]), (&json!("Ready"), &json!(status)), "{name}");
        }
    }
}
