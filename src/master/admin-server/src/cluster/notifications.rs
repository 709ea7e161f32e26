//! The routes that test and mute notifications, and what the monitor asks of this master.

use std::sync::Arc;

use async_trait::async_trait;
use barque_admin::findings::Health;
use barque_admin::notifications::{Deliveries, Delivery, Gap, Muted};
use barque_admin::routes::{ListOwnGaps, Mute, TestNotifications, TestOwnNotifications, Unmute};
use barque_api::{Reason, StatusError};
use barque_apiserver::Router;
use barque_master_core::records;
use barque_model::member::MemberRole;
use barque_monitor::Checks;
use barque_pipeline::auth::User;
use barque_raft_model::options::Member;
use barque_runtime::Duty;
use barque_store::Store as _;
use futures::future::join_all;

use super::findings::{Depth, excuse_reboots};
use super::orders::refused;
use super::{ClusterPaths, FindingsMetric, store_error};

struct NotificationPaths {
    cluster: Arc<ClusterPaths>,
}

impl ClusterPaths {
    /// Adds the routes. Returns the metric of the cluster's findings, and the leader's monitor.
    pub fn register(self, router: &mut Router) -> (FindingsMetric, Arc<dyn Duty>) {
        let watch = Arc::clone(&self.watch);
        let cluster = Arc::new(self);
        let metric = Self::add_routes(&cluster, router);
        let paths = Arc::new(NotificationPaths { cluster });
        router.route(&paths, NotificationPaths::own_gaps);
        router.route(&paths, NotificationPaths::test);
        router.route(&paths, NotificationPaths::own_test);
        router.route(&paths, NotificationPaths::mute);
        router.route(&paths, NotificationPaths::unmute);
        (metric, barque_monitor::duty(paths, watch))
    }
}

#[async_trait]
impl Checks for NotificationPaths {
    async fn evaluate(&self) -> Result<Health, StatusError> {
        let status = self.cluster.describe(Some(Depth { reads_bucket: false })).await?;
        let mut health = status.health.ok_or_else(|| StatusError::internal("the full status has no findings"))?;
        let (snapshot, now) = (self.cluster.store.view().snapshot(), self.cluster.world.now());
        excuse_reboots(&mut health, &snapshot, &status.members, now);
        Ok(health)
    }

    async fn gaps_of(&self, master: &Member) -> Result<Vec<Gap>, StatusError> {
        self.cluster.order(master, ListOwnGaps {}).await
    }
}

impl NotificationPaths {
    async fn own_gaps(&self, _: &User, _: ListOwnGaps) -> Result<Vec<Gap>, StatusError> {
        Ok(self.cluster.watch.gaps())
    }

    /// Any master may have to send, and each has its own way out.
    async fn test(&self, _: &User, _: TestNotifications) -> Result<Deliveries, StatusError> {
        self.require_receivers()?;
        let (start, members) = (self.cluster.world.now(), self.cluster.store.members());
        let mut tests = Vec::new();
        for master in members.iter().filter(|it| it.role != MemberRole::Witness) {
            tests.push(self.test_from(master));
        }
        let mut result = Deliveries { deliveries: join_all(tests).await.concat() };
        for ending in self.cluster.watch.sender().end_test(start, self.cluster.world.now()).await {
            let succeeded = Delivery::new(&ending.master, &ending.receiver, None);
            if let Some(delivery) = result.deliveries.iter_mut().find(|it| **it == succeeded) {
                *delivery = ending;
            }
        }
        Ok(result)
    }

    async fn test_from(&self, master: &Member) -> Vec<Delivery> {
        if master.id == self.cluster.store.id() {
            return self.cluster.watch.sender().begin_test(self.cluster.world.now()).await;
        }
        let sent = self.cluster.order(master, TestOwnNotifications {}).await;
        sent.unwrap_or_else(|error| vec![Delivery::new(&master.name, "", Some(error.message))])
    }

    async fn own_test(&self, _: &User, _: TestOwnNotifications) -> Result<Vec<Delivery>, StatusError> {
        self.require_receivers()?;
        Ok(self.cluster.watch.sender().begin_test(self.cluster.world.now()).await)
    }

    fn require_receivers(&self) -> Result<(), StatusError> {
        let receivers = self.cluster.watch.sender().receivers();
        if receivers.all().is_empty() && !receivers.has_heartbeat() {
            let remedy = "run `barque cluster config set notifications.receiversFile=FILE`";
            return Err(refused(format!("there is no receiver: {remedy}; see docs/operate/notifications.md")));
        }
        Ok(())
    }

    async fn mute(&self, user: &User, request: Mute) -> Result<Muted, StatusError> {
        self.set_mute(user, Some(request.minutes), &request.reason).await
    }

    async fn unmute(&self, user: &User, _: Unmute) -> Result<Muted, StatusError> {
        self.set_mute(user, None, "").await
    }

    async fn set_mute(&self, user: &User, minutes: Option<u64>, reason: &str) -> Result<Muted, StatusError> {
        let ClusterPaths { store, world, .. } = &*self.cluster;
        self.cluster.barrier().await?;
        let (preconditions, ops, muted) =
            barque_monitor::set_mute(&store.view().snapshot(), world.now(), &user.name, minutes, reason)?;
        let is_stored = records::commit(store, world, preconditions, ops).await.map_err(store_error)?;
        is_stored.then_some(muted).ok_or_else(|| StatusError::new(Reason::ServiceUnavailable, "the timeline is busy"))
    }
}
