//! Extension API servers: the duty that looks after the `APIService`s.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_apiserver::{Authentication, Keeper};
use barque_config::ServerConfig;
use barque_outbound::SharedIdentity;
use barque_pipeline::pipeline::Pipeline;
use barque_pki::FRONT_PROXY;
use barque_pki::certificates::Certificates;
use barque_process::files::{self, FileError};
use barque_runtime::{Duty, DutyContext, Loop, LoopError, Pass, drive};

/// The duty.
pub struct Aggregation {
    pipeline: Arc<Pipeline>,
    certificates: Certificates,
    identity: SharedIdentity,
    /// The front proxy's authority (PEM) and the names on its certificates.
    proxy: Option<(String, Vec<String>)>,
}

impl Aggregation {
    /// Tells extensions the cluster's authority as it is in these certificates.
    ///
    /// # Errors
    /// When a file of the front proxy cannot be read.
    pub fn new(
        config: &ServerConfig,
        pipeline: &Arc<Pipeline>,
        certificates: &Certificates,
        identity: SharedIdentity,
    ) -> Result<Self, FileError> {
        let proxy = match &config.front_proxy {
            Some(front) => Some((files::read_text(&front.ca)?, vec![FRONT_PROXY.to_owned()])),
            None => None,
        };
        Ok(Self { pipeline: Arc::clone(pipeline), certificates: certificates.clone(), identity, proxy })
    }
}

#[async_trait]
impl Duty for Aggregation {
    fn name(&self) -> &'static str {
        "apiservice"
    }

    async fn run(&self, context: DutyContext) {
        drive(self, &context).await;
    }
}

impl Loop for &Aggregation {
    const NAME: &'static str = "apiservice";
    const WATCHES: &'static [&'static str] = Keeper::WATCHES;
    const REST: Duration = Duration::from_millis(200);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let client_ca = self.certificates.current().authority.clone();
        let authentication = Authentication { client_ca, proxy: self.proxy.clone() };
        let keeper = Keeper { pipeline: Arc::clone(&self.pipeline), identity: self.identity.clone(), authentication };
        keeper.pass(Some(pass.context.token.term()), &pass.context.store.view().snapshot()).await?;
        pass.again_after(Keeper::CHECK_PERIOD);
        Ok(())
    }
}
