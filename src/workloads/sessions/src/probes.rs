//! Indirect probes, as in SWIM: a master that gets no response from a machine asks
//! the other masters to probe it. This is the side that is asked.

use std::net::SocketAddr;
use std::sync::Arc;

use barque_proto::v1::probes_server::{Probes, ProbesServer};
use barque_proto::v1::{ProbeReply, ProbeRequest};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use crate::identity::only_masters;
use crate::machines::MachineMonitor;
use crate::server::Masters;

/// Probes at once. A master asks for at most 128 a second, and each takes at most a second.
const MAX_PROBES: usize = 512;

/// Probes nodes for other masters.
pub struct ProbeService {
    machines: Arc<MachineMonitor>,
    masters: Arc<dyn Masters>,
    slots: Semaphore,
    runtime: Handle,
}

impl ProbeService {
    /// The gRPC service. Probes run in the current runtime, not on Raft's threads,
    /// which serve the connections of masters.
    pub fn server(machines: Arc<MachineMonitor>, masters: Arc<dyn Masters>) -> ProbesServer<Self> {
        ProbesServer::new(Self { machines, masters, slots: Semaphore::new(MAX_PROBES), runtime: Handle::current() })
    }
}

#[tonic::async_trait]
impl Probes for ProbeService {
    async fn probe(&self, request: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        only_masters(&request, &self.masters.ids())?;
        let address = request.get_ref().address.parse::<SocketAddr>().ok();
        let Some(address) = address.filter(|address| self.machines.watches(*address)) else {
            return Err(Status::not_found("no known node has this address"));
        };
        let _slot = self.slots.try_acquire().map_err(|_| Status::resource_exhausted("too many probes"))?;
        let probe = AbortOnDropHandle::new(self.runtime.spawn(self.machines.probe(address)));
        let answered = probe.await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(ProbeReply { answered }))
    }
}
