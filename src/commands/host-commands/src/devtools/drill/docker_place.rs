//! `--docker`: faults for masters in containers, and the throttling that goes on between two calls.

use barque_chaos::{Fault, FaultError, Throttle};
use barque_drill::{DrillError, Injection, Master, Place};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::docker::Docker;

/// The containers of this machine.
pub struct DockerPlace {
    docker: Docker,
    throttle: Mutex<Option<Throttle>>,
}

impl DockerPlace {
    /// As [`Docker::open`].
    pub async fn open(label: Option<&str>, injections: &[Injection], members: &[Master]) -> Result<Self, DrillError> {
        let faults: Vec<Fault> = injections.iter().copied().map(Injection::fault).collect();
        Ok(Self { docker: Docker::open(label, &faults, members).await?, throttle: Mutex::default() })
    }
}

#[async_trait::async_trait]
impl Place for DockerPlace {
    async fn begin(&self, injection: Injection, victims: &[Master]) -> Result<Instant, DrillError> {
        let fault = injection.fault();
        let hit = self.docker.begin(fault, victims).await?;
        if let Fault::Throttle(_) = fault {
            *self.throttle.lock() = Some(throttle_containers(self.docker.clone(), fault, victims.to_vec()));
        }
        Ok(hit)
    }

    async fn end(&self, injection: Injection, victims: &[Master]) -> Result<(), DrillError> {
        let throttle = self.throttle.lock().take();
        if let Some(throttle) = throttle
            && spawn_blocking(move || throttle.end()).await?.is_ok()
        {
            return Ok(());
        }
        // If throttling has failed, a container may still be paused.
        self.docker.end(injection.fault(), victims).await
    }
}

fn throttle_containers(docker: Docker, fault: Fault, victims: Vec<Master>) -> Throttle {
    let runtime = Handle::current();
    Throttle::start(move |paused| {
        let request = async {
            if paused { docker.begin(fault, &victims).await.map(drop) } else { docker.end(fault, &victims).await }
        };
        runtime.block_on(request).map_err(|error| FaultError::Machines(error.into()))
    })
}
