//! Keeps unresponsive masters from delaying an unmount, which fencing would turn into a reset.
//!
//! A mount's task sees a new goal only between two rounds, and may hold its volume's lock
//! meanwhile. Driver calls must run to their end, but an API request can be abandoned.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::csi::manager::Goal;
use crate::csi::{Error, Host, Manager, Request};

/// Every request gets this long, so that an unmount that keeps failing does not starve the volume's other mounts.
const PERIOD: Duration = Duration::from_secs(1);

/// The manager's [`Host`] for one volume. Slow requests fail while any mount of it is to be unmounted.
#[derive(Clone)]
pub struct InterruptibleHost {
    pub manager: Arc<Manager>,
    /// The volume's lock, which identifies its mounts.
    pub operation: Arc<Mutex<()>>,
}

impl InterruptibleHost {
    /// Runs work that can be abandoned at any point.
    pub async fn run<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        run_unless(|| self.is_unmounting(), work).await
    }

    pub fn is_unmounting(&self) -> bool {
        let mounts = self.manager.mounts.lock();
        mounts.values().any(|it| matches!(it.goal, Goal::Unmounted) && Arc::ptr_eq(&it.operation, &self.operation))
    }
}

pub async fn run_unless<T>(
    is_interrupted: impl Fn() -> bool,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let mut work = Box::pin(work);
    loop {
        if let Ok(result) = timeout(PERIOD, &mut work).await {
            return result;
        }
        if is_interrupted() {
            let message = "no master responded before the volume had to be unmounted".to_owned();
            return Err(Error::Api { code: None, message });
        }
    }
}

#[async_trait]
impl Host for InterruptibleHost {
    async fn request(&self, path: &str, request: Request) -> Result<Value, Error> {
        self.run(self.manager.host.request(path, request)).await
    }

    fn event(&self, pod: &Pod, kind: &str, reason: &str, message: &str) {
        self.manager.host.event(pod, kind, reason, message);
    }

    fn changed(&self, pod_uid: &str) {
        self.manager.host.changed(pod_uid);
    }

    async fn apply_fs_group(&self, pod: &Pod, volume: &Path) -> io::Result<()> {
        self.manager.host.apply_fs_group(pod, volume).await
    }

    fn now(&self) -> Timestamp {
        self.manager.host.now()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn an_unmount_interrupts_only_a_request_that_hangs() {
        assert_eq!(run_unless(|| true, ready(Ok(Value::Null))).await.unwrap(), Value::Null);
        assert!(run_unless(|| true, pending::<Result<(), Error>>()).await.unwrap_err().is_waiting());
    }
}
