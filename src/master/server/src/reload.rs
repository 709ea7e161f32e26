//! Files that say who may come in, taken anew when they change. A broken one
//! changes nothing.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_config::ServerConfig;
use barque_master_core::access::{self, AccessError};
use barque_pipeline::auth::Authenticator;
use barque_pipeline::auth::token::Issuers;
use barque_pipeline::pipeline::Pipeline;
use barque_process::{errors, tick};
use barque_raft::RaftStore;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Pause between looks at a file.
const PERIOD: Duration = Duration::from_secs(2);

/// Calls a function whenever a file has changed.
async fn watch(path: &Path, token: &CancellationToken, mut take: impl FnMut() -> Result<(), String>) {
    let mut last = std::fs::read(path).ok();
    loop {
        tokio::select! {
            () = tick::sleep(PERIOD) => {}
            () = token.cancelled() => return,
        }
        let Ok(text) = std::fs::read(path) else { continue };
        if last.as_ref() == Some(&text) {
            continue;
        }
        match take() {
            Ok(()) => info!(path = %path.display(), "configuration file reloaded"),
            Err(error) => warn!(path = %path.display(), error, "reload failed; keeping the previous configuration"),
        }
        last = Some(text);
    }
}

/// Takes changes of the token file.
pub async fn tokens(config: ServerConfig, identity: Arc<Authenticator>, token: CancellationToken) {
    let Some(path) = &config.auth.token_file else { return };
    let take = || {
        identity.set_tokens(barque_master_core::policy_files::tokens(path).map_err(|error| errors::chain(&error))?);
        Ok(())
    };
    watch(path, &token, take).await;
}

/// Takes changes of the files that describe authentication and authorization.
pub struct Structured {
    /// Names the files.
    pub config: ServerConfig,
    /// Gets the authorizers.
    pub pipeline: Arc<Pipeline>,
    /// Gets where anonymous requests are let through.
    pub identity: Arc<Authenticator>,
    /// Tells masters from witnesses.
    pub group: RaftStore,
    /// Gets the issuers.
    pub issuers: Arc<Issuers>,
    /// The server's own audiences.
    pub audiences: Vec<String>,
}

impl Structured {
    /// Until the token is cancelled.
    pub async fn watch(self, token: CancellationToken) {
        let authentication = async {
            if let Some(path) = &self.config.auth.authentication_config {
                watch(path, &token, || self.authentication(path).map_err(|error| errors::chain(&error))).await;
            }
        };
        let authorization = async {
            if let Some(path) = &self.config.auth.authorization.config_file {
                watch(path, &token, || self.authorization().map_err(|error| errors::chain(&error))).await;
            }
        };
        tokio::join!(authentication, authorization);
    }

    fn authentication(&self, path: &Path) -> Result<(), AccessError> {
        let structured = access::authentication(&self.config, path)?;
        self.issuers.set(access::authenticators(&structured, &self.pipeline, &self.audiences));
        self.identity.set_anonymous(structured.anonymous.unwrap_or_default());
        Ok(())
    }

    fn authorization(&self) -> Result<(), AccessError> {
        self.pipeline.set_authorizers(access::authorizers(
            &self.config.auth.authorization,
            &self.pipeline,
            &self.group,
        )?);
        Ok(())
    }
}
