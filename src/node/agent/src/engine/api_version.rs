//! Puts the negotiated `/v1.xx` in front of request paths. A bollard client would keep its version
//! for ever, but the agent outlives upgrades of the engine.

use std::sync::Arc;
use std::time::Duration;

use bollard::errors::Error;
use bollard::{ClientVersion, Docker};
use parking_lot::Mutex;
use tonic::transport::Uri;

/// Longest wait for the engine's version when the agent subscribes again.
const RENEGOTIATION_TIMEOUT: Duration = Duration::from_secs(30);

/// A client whose requests name no version.
pub fn unversioned_client(socket: &str) -> Result<Docker, Error> {
    let host = format!("unix://{}", socket.strip_prefix("unix://").unwrap_or(socket));
    Ok(Docker::connect_with_host(&host)?.with_timeout(Duration::from_secs(super::TIMEOUT_SECONDS)))
}

/// The API version agreed with the engine at a socket.
pub struct ApiVersion {
    socket: String,
    version: Mutex<ClientVersion>,
}

impl ApiVersion {
    /// Agrees on a version with the engine.
    pub async fn negotiate(socket: &str) -> Result<Arc<Self>, Error> {
        let version = unversioned_client(socket)?.negotiate_version().await?.client_version();
        Ok(Arc::new(Self { socket: socket.to_owned(), version: Mutex::new(version) }))
    }

    /// Adds the version to a request.
    pub fn apply(self: &Arc<Self>, uri: &mut Uri) {
        // The agent subscribes again after each engine restart. That may have been an
        // upgrade to an engine that no longer serves the old version.
        if uri.path() == "/events" && !uri.query().is_some_and(|query| query.contains("until=")) {
            let this = Arc::clone(self);
            tokio::spawn(async move {
                if let Err(error) = this.renegotiate().await {
                    tracing::debug!(%error, "cannot negotiate the engine's API version");
                }
            });
        }
        if let Some(versioned) = prefixed(uri, *self.version.lock()) {
            *uri = versioned;
        }
    }

    async fn renegotiate(&self) -> Result<(), Error> {
        let docker = unversioned_client(&self.socket)?.with_timeout(RENEGOTIATION_TIMEOUT);
        let version = docker.negotiate_version().await?.client_version();
        *self.version.lock() = version;
        Ok(())
    }
}

fn prefixed(uri: &Uri, version: ClientVersion) -> Option<Uri> {
    let path = uri.path_and_query()?;
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(format!("/v{}.{}{path}", version.major_version, version.minor_version).parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use bollard::query_parameters::EventsOptions;
    use futures::StreamExt as _;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

    use super::*;

    #[tokio::test]
    async fn requests_name_the_version_and_follow_an_engine_upgrade() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let version = Arc::new(Mutex::new("1.41"));
        let served = Arc::clone(&version);
        // Reports its version, and echoes the request line in `Os`.
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut lines = BufReader::new(&mut stream).lines();
                let request = lines.next_line().await.unwrap();
                while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
                let body = serde_json::json!({"ApiVersion": *served.lock(), "Os": request});
                stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{body}\n").as_bytes()).await.unwrap();
            }
        });
        let docker = crate::engine::connect(socket.to_str().unwrap()).await.unwrap();
        let request = || async { docker.version().await.unwrap().os.unwrap() };
        assert_eq!(request().await, "GET /v1.41/version HTTP/1.1");
        *version.lock() = "1.51";
        docker.events(None::<EventsOptions>).count().await;
        let upgraded = async { while !request().await.contains("/v1.51/") {} };
        tokio::time::timeout(Duration::from_mins(1), upgraded).await.unwrap();
    }
}
