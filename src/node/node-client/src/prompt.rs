//! Lets a master that rotates the CA end the pause before the next certificate check.

use std::sync::Arc;

use barque_proto::v1::certificate_checks_server::{CertificateChecks, CertificateChecksServer};
use barque_proto::v1::{PromptRequest, PromptResponse};
use tokio::sync::Notify;
use tonic::{Request, Response, Status};

type Admit = dyn Fn(&Request<()>) -> Result<(), Status> + Send + Sync;

/// At most one prompt is pending.
#[derive(Clone, Default)]
pub struct Prompt(Arc<Notify>);

impl Prompt {
    /// Completes when a master has prompted since the last call.
    pub async fn received(&self) {
        self.0.notified().await;
    }

    /// The gRPC service, for the callers that `admit` accepts.
    pub fn service(
        &self,
        admit: impl Fn(&Request<()>) -> Result<(), Status> + Send + Sync + 'static,
    ) -> CertificateChecksServer<Service> {
        CertificateChecksServer::new(Service { prompt: self.clone(), admit: Box::new(admit) })
    }
}

/// See [`Prompt::service`].
pub struct Service {
    prompt: Prompt,
    admit: Box<Admit>,
}

#[tonic::async_trait]
impl CertificateChecks for Service {
    async fn prompt(&self, request: Request<PromptRequest>) -> Result<Response<PromptResponse>, Status> {
        (self.admit)(&request.map(drop))?;
        self.prompt.0.notify_one();
        Ok(Response::new(PromptResponse {}))
    }
}
