//! Puts the negotiated `/v1.xx` in front of request paths. bollard 0.21 drops it,
//! and Docker has deprecated calls without one.

use std::sync::Arc;

use bollard::errors::Error;
use bollard::{API_DEFAULT_VERSION, ClientVersion, Docker};
use parking_lot::Mutex;
use tonic::transport::Uri;

/// Longest wait for the engine's version.
const TIMEOUT_SECONDS: u64 = 30;

/// The API version agreed with the engine at a socket.
pub struct ApiVersion {
    socket: String,
    version: Mutex<ClientVersion>,
}

impl ApiVersion {
    /// Starts from the version that `docker` has negotiated.
    pub fn new(socket: &str, docker: &Docker) -> Arc<Self> {
        Arc::new(Self { socket: socket.to_owned(), version: Mutex::new(docker.client_version()) })
    }

    /// Adds the version to a request.
    pub fn apply(self: &Arc<Self>, uri: &mut Uri) {
        // The agent subscribes again after each engine restart. That may have been an
        // upgrade to an engine that no longer serves the old version.
        if uri.path() == "/events" && !uri.query().is_some_and(|query| query.contains("until=")) {
            let this = Arc::clone(self);
            tokio::spawn(async move {
                if let Err(error) = this.negotiate().await {
                    tracing::debug!(%error, "cannot negotiate the engine's API version");
                }
            });
        }
        if let Some(versioned) = prefixed(uri, *self.version.lock()) {
            *uri = versioned;
        }
    }

    async fn negotiate(&self) -> Result<(), Error> {
        let docker = Docker::connect_with_unix(&self.socket, TIMEOUT_SECONDS, API_DEFAULT_VERSION)?;
        let version = docker.negotiate_version().await?.client_version();
        *self.version.lock() = version;
        Ok(())
    }
}

fn prefixed(uri: &Uri, version: ClientVersion) -> Option<Uri> {
    let path = uri.path_and_query().filter(|path| !path.path().starts_with("/v1."))?;
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(format!("/v{}.{}{path}", version.major_version, version.minor_version).parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
