//! Keeps the Node's `Ready`, `Unfit`, `DiskLow` and pressure conditions up to date.

use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{NodeCondition, NodeStatus};
use barque_api::machine::DISK_LOW;
use barque_process::tick;
use tokio::time::{Instant, timeout, timeout_at};

use super::{Manager, PERIOD};
use crate::eviction::signals::{Condition, Signal};
use crate::member::Member;
use crate::node::{self, ENGINE_PATIENCE, Pressure};

/// Time between two pings of the engine, and the timeout of one.
const PING_PERIOD: Duration = Duration::from_secs(10);

/// Without its times, which the leader fills in, and without amounts, since each change is a write.
pub(super) fn disk_low(signal: Option<Signal>) -> NodeCondition {
    let (status, reason, message) = match signal {
        Some(it) => ("True", format!("{it:?}Low"), format!("{} is near its eviction threshold", it.name())),
        None => ("False", "NoDiskIsLow".to_owned(), "no disk is near an eviction threshold".to_owned()),
    };
    NodeCondition {
        type_: DISK_LOW.to_owned(),
        status: status.to_owned(),
        reason: Some(reason),
        message: Some(message),
        ..NodeCondition::default()
    }
}

impl Manager {
    pub(super) async fn watch_engine(&self) {
        let docker = self.runtime.shared.check_client();
        loop {
            if let Ok(Ok(_)) = timeout(PING_PERIOD, docker.ping()).await {
                *self.engine_answered.lock() = Instant::now();
                tick::sleep(PING_PERIOD).await;
            } else {
                tick::sleep(PERIOD).await;
            }
        }
    }

    pub(super) async fn report_conditions(&self, member: &Member) {
        loop {
            let _ = timeout_at(tick::after(PERIOD), self.fitness.changed.notified()).await;
            self.announce(member);
        }
    }

    /// Sends changed conditions at once: until the node is tainted, the scheduler sends it Pods to reject.
    pub(super) fn announce(&self, member: &Member) {
        let mut changed = false;
        member.edit_status(|status| changed = self.update_conditions(status));
        if changed {
            member.urgent.notify_one();
        }
    }

    /// Returns whether any condition changed.
    pub(super) fn update_conditions(&self, status: &mut NodeStatus) -> bool {
        let control = self.control();
        let pressure = Pressure {
            memory: control.has(Condition::Memory),
            disk: control.has(Condition::Disk),
            pids: control.has(Condition::Pid),
            engine: self.engine_answered.lock().elapsed() >= ENGINE_PATIENCE,
            shutdown: control.is_shutting_down(),
        };
        let mut changed = false;
        let now = self.runtime.shared.engine.world.now();
        let disk = disk_low(self.tracker.lock().low_disk());
        for fresh in node::conditions(pressure, now).into_iter().chain([self.fitness.condition(now), disk]) {
            let mut shown = status.conditions.iter_mut().flatten();
            let Some(old) = shown.find(|old| old.type_ == fresh.type_ && old.reason != fresh.reason) else { continue };
            tracing::info!(
                condition = fresh.type_,
                status = fresh.status,
                cause = fresh.message.as_deref(),
                "node condition changed"
            );
            let reason = fresh.reason.as_deref().unwrap_or_default().replace("Kubelet", "Node");
            self.node_event("Normal", &reason, format!("Node {} status is now: {reason}", self.options.node_name));
            *old = fresh;
            changed = true;
        }
        changed
    }
}
