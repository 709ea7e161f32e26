//! Keeps requests away from endpoints that cannot serve them: those of dead peers,
//! and Pods of this node that are about to be stopped.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::discovery::v1::EndpointConditions;
use barque_network::dead_peers::PeerMonitor;
use barque_network::services::Services;
use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};

use super::Network;
use crate::pods::model::Desired;

/// Longest wait for a deleted Pod's endpoints to be marked as terminating.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

impl Network {
    /// Makes futures that complete when the peer with an address stops answering.
    pub fn machine_lost(&self) -> impl Fn(IpAddr) -> BoxFuture<'static, ()> + Send + Sync + use<> {
        let dead = self.dead.subscribe();
        move |address| {
            let mut dead = dead.clone();
            Box::pin(async move {
                // Only a change counts: a master may be reachable while its tunnel is not.
                let _ = dead.wait_for(|dead| !dead.has_address(address)).await;
                let is_network_gone = dead.wait_for(|dead| dead.has_address(address)).await.is_err();
                if is_network_gone {
                    std::future::pending::<()>().await;
                }
            })
        }
    }

    pub(super) fn publish_dead(&self, monitor: &PeerMonitor) {
        let dead = Arc::new(monitor.dead(&self.topology()));
        self.dead.send_if_modified(|held| std::mem::replace(held, dead) != *held);
    }

    pub(super) async fn monitor_peers(&self, mut monitor: PeerMonitor) {
        let _ = self.synced_at.subscribe().wait_for(Option::is_some).await;
        let Some(node) = self.node() else { return };
        loop {
            let (topology, plan) = node.effective();
            monitor.watch_masters(&topology, &self.assigned_services.borrow());
            monitor.tick(self.address, &topology, plan).await;
            self.publish_dead(&monitor);
        }
    }

    /// For a deleted Pod that serves a Service: completes when other nodes have had
    /// time to stop choosing it. The Pod keeps at least half of its grace period.
    pub fn drain(&self, pod: &Desired, grace: Duration) -> Option<impl Future<Output = ()> + Send + use<>> {
        let delay = Duration::from_millis(self.topology().settings.failover.termination_delay_ms);
        if delay.is_zero() || !pod.deleting() || pod.removed || pod.fenced {
            return None;
        }
        let (mut services, uid) = (self.assigned_services.clone(), pod.uid().to_owned());
        let serves = has_endpoint(&services.borrow(), &uid, |it| it.serving == Some(true) || it.ready == Some(true));
        let drained = async move {
            let removed = services.wait_for(|all| !has_endpoint(all, &uid, |it| it.terminating != Some(true)));
            let _ = timeout(REMOVAL_TIMEOUT, removed).await;
            sleep(delay).await;
        };
        serves.then_some(async move {
            let _ = timeout(grace / 2, drained).await;
        })
    }
}

fn has_endpoint(services: &Services, uid: &str, matches: fn(&EndpointConditions) -> bool) -> bool {
    services.iter().flat_map(|offer| offer.endpoints()).any(|endpoint| {
        endpoint.target_ref.as_ref().is_some_and(|target| target.uid.as_deref() == Some(uid))
            && endpoint.conditions.as_ref().is_some_and(matches)
    })
}
