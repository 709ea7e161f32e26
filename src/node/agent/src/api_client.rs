//! A Kubernetes API client that authenticates with the node's certificate, for
//! what sessions do not carry. It finds masters in the endpoints of the Service
//! `default/kubernetes`, and connects to them directly.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_network::services::Services;
use barque_node_client::Tls;
use parking_lot::Mutex;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Method};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use tokio::sync::watch;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Masters tried for one request.
const MAX_ATTEMPTS: usize = 3;
const MAX_IDLE_CONNECTIONS: usize = 2;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status; `None` if no master responded.
    pub code: Option<u16>,
    pub message: String,
}

/// See the module. Clones share their connections.
#[derive(Clone)]
pub struct ApiClient {
    tls: Tls,
    services: watch::Receiver<Arc<Services>>,
    /// The master that responded last.
    current: Arc<Mutex<Option<Master>>>,
}

#[derive(Clone)]
struct Master {
    address: SocketAddr,
    /// The CA bundle and certificate that `client` was built with.
    credentials: [Vec<u8>; 2],
    client: Client,
}

impl ApiClient {
    pub fn new(tls: Tls, services: watch::Receiver<Arc<Services>>) -> Self {
        Self { tls, services, current: Arc::default() }
    }

    /// Sends a request, which must be safe to repeat on another master. The body
    /// of a `PATCH` is a JSON merge patch.
    pub async fn request(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, ApiError> {
        let mut addresses = self.services.borrow().api_endpoints();
        let current = self.current.lock().as_ref().map(|master| master.address);
        addresses.sort_by_cached_key(|address| (Some(*address) != current, rand::random::<u32>()));
        let mut last = ApiError { code: None, message: "the Service default/kubernetes has no endpoints".to_owned() };
        for address in addresses.into_iter().take(MAX_ATTEMPTS) {
            last = match self.send(address, method.clone(), path, body).await {
                Ok((200..300, object)) => return Ok(object),
                Ok((code, status)) => {
                    let message = status["message"].as_str().map_or_else(|| format!("HTTP {code}"), str::to_owned);
                    ApiError { code: Some(code), message }
                }
                Err(error) => {
                    let mut cause: &dyn std::error::Error = &*error;
                    while let Some(source) = cause.source() {
                        cause = source;
                    }
                    let failure = barque_process::errors::cannot_reach(&format!("the API server at {address}"), cause);
                    ApiError { code: None, message: format!("{failure}: {cause}") }
                }
            };
            if last.code.is_some_and(|code| code < 500) {
                break;
            }
        }
        Err(last)
    }

    async fn send(
        &self,
        address: SocketAddr,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Value), Failure> {
        let master = self.master(address)?;
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let mut request =
            master.client.request(method, format!("https://{}:{}{path}", self.tls.server_name, address.port()));
        if let Some(body) = body {
            request = request.header(CONTENT_TYPE, content_type).body(body.to_string());
        }
        let response = request.send().await?;
        let result = (response.status().as_u16(), response.json().await?);
        *self.current.lock() = Some(master);
        Ok(result)
    }

    #[expect(clippy::disallowed_methods, reason = "talks only to a master")]
    fn master(&self, address: SocketAddr) -> Result<Master, Failure> {
        let credentials = [barque_node_client::tls::pem(&self.tls.ca)?, barque_node_client::tls::pem(&self.tls.cert)?];
        let current = self.current.lock().clone();
        if let Some(master) = current.filter(|master| master.address == address && master.credentials == credentials) {
            return Ok(master);
        }
        let [ca, certificate] = &credentials;
        let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<_, _>>()?;
        let config = barque_pki::handshake::Verifier::control_plane(barque_pki::handshake::roots(ca)?)
            .client()?
            .with_client_auth_cert(
                chain,
                PrivateKeyDer::from_pem_slice(&barque_node_client::tls::pem(&self.tls.key)?)?,
            )?;
        let client = Client::builder()
            .tls_backend_preconfigured(config)
            .resolve(&self.tls.server_name, address)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("barque-agent/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
            .build()?;
        Ok(Master { address, credentials, client })
    }
}
