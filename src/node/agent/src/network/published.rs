//! The agent's part in `ports.allAddresses`: it keeps the userland proxy's ports current, and reports the node's
//! second address and the ports that it cannot serve.

use barque_api::k8s_openapi::api::core::v1::{NodeAddress, NodeCondition};
use barque_api::machine::PORTS_SKIPPED;
use barque_network::NodeNetwork;
use barque_network::dns::{Proxy, process};

use super::Network;
use crate::member::Member;

const INTERNAL: &str = "InternalIP";
/// Gaps that the condition's message names.
const MAX_NAMED: usize = 10;

impl Network {
    /// Follows the synchronizations, which come every few seconds at least. So a failed port is tried again,
    /// and a DNS process that has restarted gets its ports back.
    pub(super) async fn proxy_ports(&self, member: &Member) {
        let mut synced = self.synced_at.subscribe();
        synced.mark_changed();
        let (mut embedded, mut is_idle, mut reported) = (Proxy::default(), false, Vec::new());
        while synced.changed().await.is_ok() {
            let Some(published) = self.node().and_then(NodeNetwork::published) else { continue };
            let (forwards, mut gaps) = (&published.forwards, published.gaps.clone());
            let failures = match self.dns_directory.get() {
                _ if is_idle && forwards.is_empty() => Ok(Vec::new()),
                Some(Some(directory)) => process::forward(directory, forwards.clone()).await,
                _ => Ok(embedded.set(forwards).await),
            };
            is_idle = forwards.is_empty() && failures.is_ok();
            match failures {
                Ok(failures) => gaps.extend(failures.iter().map(|(binding, cause)| format!("{binding}: {cause}"))),
                Err(error) => gaps.extend(forwards.first().map(|_| format!("loopback: {}", error.with_cause()))),
            }
            if gaps != reported {
                report_gaps(member, &gaps);
                reported = gaps;
            }
        }
    }

    /// The first `InternalIP` stays the one by which masters and nodes reach this node.
    pub(super) fn report_second_address(&self, member: &Member) {
        let Some(published) = self.node().and_then(NodeNetwork::published) else { return };
        let second = published.second_address.map(|address| address.to_string());
        member.edit_status(|status| {
            let addresses = status.addresses.get_or_insert_default();
            let mut seen = false;
            addresses.retain(|entry| entry.type_ != INTERNAL || !std::mem::replace(&mut seen, true));
            if let Some(address) = second.filter(|_| seen) {
                addresses.insert(1, NodeAddress { type_: INTERNAL.to_owned(), address });
            }
        });
    }
}

/// The leader removes the condition when it is no longer reported.
fn report_gaps(member: &Member, gaps: &[String]) {
    let condition = (!gaps.is_empty()).then(|| {
        let mut message = gaps[..gaps.len().min(MAX_NAMED)].join("; ");
        if gaps.len() > MAX_NAMED {
            message.push_str(&format!("; and {} more", gaps.len() - MAX_NAMED));
        }
        tracing::warn!(detail = message, "published ports are not served at every address");
        NodeCondition {
            type_: PORTS_SKIPPED.to_owned(),
            status: "True".to_owned(),
            reason: Some("NotServedEverywhere".to_owned()),
            message: Some(message),
            ..NodeCondition::default()
        }
    });
    member.edit_status(|status| {
        let conditions = status.conditions.get_or_insert_default();
        conditions.retain(|it| it.type_ != PORTS_SKIPPED);
        if let Some(condition) = condition {
            conditions.insert(0, condition);
        }
    });
}
