//! Both ends of the gRPC service by which a master asks a machine for its report.

use std::sync::Arc;
use std::time::Duration;

use barque_proto::v1::support_client::SupportClient;
use barque_proto::v1::support_server::{Support, SupportServer};
use barque_proto::v1::{SupportRequest, SupportResponse};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::collector::Collector;
use crate::report::MAX_PART_BYTES;

/// Room for all parts, escaped as JSON.
const MAX_RESPONSE_BYTES: usize = 6 * MAX_PART_BYTES;

type Admit = dyn Fn(&Request<()>) -> Result<(), Status> + Send + Sync;

/// See [`service`].
pub struct Service {
    collector: Arc<Collector>,
    admit: Box<Admit>,
}

/// The service, for the callers that `admit` accepts.
pub fn service(
    collector: Arc<Collector>,
    admit: impl Fn(&Request<()>) -> Result<(), Status> + Send + Sync + 'static,
) -> SupportServer<Service> {
    SupportServer::new(Service { collector, admit: Box::new(admit) })
}

#[tonic::async_trait]
impl Support for Service {
    async fn collect(&self, request: Request<SupportRequest>) -> Result<Response<SupportResponse>, Status> {
        let since = Duration::from_secs(request.get_ref().since_seconds);
        (self.admit)(&request.map(drop))?;
        Ok(Response::new(SupportResponse { report: self.collector.collect(since).await? }))
    }
}

/// [`Collector::collect`] on another machine.
pub async fn call(channel: Channel, since: Duration) -> Result<String, Status> {
    let request = SupportRequest { since_seconds: since.as_secs() };
    let mut client = SupportClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
    Ok(client.collect(request).await?.into_inner().report)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::role::Role;

    #[tokio::test]
    async fn a_caller_that_is_not_admitted_gets_nothing() {
        let collector = Collector::new(Role::SimulatedNode, serde_json::Value::Null);
        let service = Service { collector, admit: Box::new(|_| Err(Status::permission_denied(""))) };
        let refusal = service.collect(Request::new(SupportRequest::default())).await.unwrap_err();
        assert_eq!(refusal.code(), tonic::Code::PermissionDenied);
    }
}
