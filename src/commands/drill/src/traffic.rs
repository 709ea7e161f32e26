//! HTTP requests to the drill's application. They go out at a fixed rate whatever
//! happens to earlier ones, each on a new connection and without retries.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::observer::{Load, at_fixed_rate};
use barque_process::errors;
use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use super::DrillError;
use super::impact::{Route, Sample};

/// Between two requests through a route.
pub const PERIOD: Duration = Duration::from_millis(50);
/// The default of `--request-timeout-ms`.
pub const TIMEOUT: Duration = Duration::from_secs(1);

/// A route and its addresses, of which there is at least one.
#[derive(Debug, Clone)]
pub struct Frontend {
    pub route: Route,
    pub addresses: Vec<SocketAddr>,
}

/// A client of the application, which answers with the name of its namespace.
#[derive(Clone)]
pub struct Prober {
    client: reqwest::Client,
    namespace: String,
}

impl Prober {
    /// A request that outlasts the timeout has failed. This also bounds the requests in flight.
    #[expect(clippy::disallowed_methods, reason = "talks only to the drill's own Pods")]
    pub fn new(namespace: &str, timeout: Duration) -> Result<Self, DrillError> {
        let builder = reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
        let client = builder.tls_certs_only([]).pool_max_idle_per_host(0).timeout(timeout).build();
        let client = client.map_err(|error| DrillError::Unfit(errors::chain(&error)))?;
        Ok(Self { client, namespace: namespace.to_owned() })
    }

    /// The host name of the application's Ingress.
    pub fn host(&self) -> String {
        format!("{}.invalid", self.namespace)
    }

    /// Sends one request. The error says why it failed.
    pub async fn request(&self, address: SocketAddr) -> Result<(), String> {
        let describe = |error: reqwest::Error| {
            if error.is_timeout() { format!("{address} timed out") } else { errors::chain(&error) }
        };
        let request = self.client.get(format!("http://{address}/")).header("host", self.host());
        let response = request.send().await.map_err(describe)?;
        if !response.status().is_success() {
            return Err(format!("{address} returned {}", response.status()));
        }
        let body = response.bytes().await.map_err(describe)?;
        if body == self.namespace { Ok(()) } else { Err(format!("{address} returned an unexpected body")) }
    }

    /// Reads a file from a web server. The error says why that failed.
    pub async fn fetch(&self, address: SocketAddr, file: &str, timeout: Duration) -> Result<String, String> {
        let describe = |error: reqwest::Error| errors::chain(&error);
        let sent = self.client.get(format!("http://{address}/{file}")).timeout(timeout).send().await;
        let response = sent.and_then(reqwest::Response::error_for_status).map_err(describe)?;
        Ok(String::from_utf8_lossy(&response.bytes().await.map_err(describe)?).into_owned())
    }

    /// Sends requests until `stop`, and waits for the last of them.
    pub async fn run(self, frontends: Vec<Frontend>, clock: Arc<Load>, stop: CancellationToken) -> Vec<Sample> {
        let to_all = |turn: usize| join_all(frontends.iter().map(|frontend| self.sample(frontend, turn, clock.now())));
        at_fixed_rate(PERIOD, stop.cancelled(), to_all).await.concat()
    }

    async fn sample(&self, frontend: &Frontend, turn: usize, sent: u64) -> Sample {
        let address = frontend.addresses[turn % frontend.addresses.len()];
        Sample { route: frontend.route, sent, failure: self.request(address).await.err() }
    }
}
