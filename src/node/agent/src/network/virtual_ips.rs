//! Holds the virtual IPs of the Services that the leader assigned to this node, and
//! reports the state of its links, so that the leader chooses nodes where they work.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::NodeCondition;
use barque_model::load_balancer::Holder;
use barque_network::services::Services;
use barque_network::vip::{Announcer, Assigned, CLAIM_PERIOD, STEP_PERIOD};

use super::{Network, report_at_once};
use crate::member::Member;

/// How long an address outlives the agent: enough for a restart or an upgrade.
const LIFETIME: Duration = Duration::from_secs(30);

impl Network {
    pub(super) async fn hold_virtual_ips(&self, member: &Member) {
        // Without its rules the node would refuse the traffic that it attracts.
        let mut synced = self.synced_at.subscribe();
        if synced.wait_for(Option::is_some).await.is_err() {
            return;
        }
        let mut services = self.services.subscribe();
        let mut announcer = Announcer::new(Some(self.address), LIFETIME, 3 * CLAIM_PERIOD);
        let (mut known, mut assigned) = (Arc::<Services>::default(), Assigned::new());
        let mut reported: Option<NodeCondition> = None;
        loop {
            let current = Arc::clone(&services.borrow_and_update());
            if !Arc::ptr_eq(&current, &known) {
                assigned = assigned_to(&self.options.node_name, &current);
                known = current;
            }
            announcer.listen();
            announcer.step(&assigned).await;
            let condition = announcer.subnets().map(|it| it.condition(assigned.keys().copied()));
            if let Some(condition) = condition.filter(|it| reported.as_ref() != Some(it)) {
                report_at_once(member, condition.clone());
                reported = Some(condition);
            }
            tokio::time::sleep(STEP_PERIOD).await;
            if assigned.is_empty() && services.changed().await.is_err() {
                return;
            }
        }
    }
}

fn assigned_to(node: &str, services: &Services) -> Assigned {
    let mut assigned = Assigned::new();
    for holder in services.iter().filter_map(|offer| Holder::of(&offer.service)) {
        let epoch = (holder.node == node).then_some(holder.epoch);
        assigned.extend(holder.addresses.into_iter().map(|address| (address, epoch)));
    }
    assigned
}
