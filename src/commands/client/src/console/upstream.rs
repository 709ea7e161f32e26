//! Chooses the master that requests go to. It stays with one while that is ready, and
//! without a quorum takes any that responds, so that the outage can be looked at.

use std::net::SocketAddr;
use std::time::Duration;

use barque_admin::masters::url_of;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::releases::TICKET_HEADER;
use barque_admin::routes::{GetStatus, Route};
use barque_admin::transport::TransportError;
use barque_process::errln;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::{
    ACCEPT, CONNECTION, CONTENT_TYPE, HeaderName, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION,
    UPGRADE,
};
use http::request::{Builder, Parts};
use http::{Method, Request};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const PROBE_PERIOD: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const DISCOVERY_PERIOD: Duration = Duration::from_secs(10);
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_KNOWN_MASTERS: usize = 32;

/// The master in use.
#[derive(Clone)]
pub struct Master {
    pub url: String,
    /// Cancelled when another takes its place. A hung master ends no stream itself.
    pub replaced: CancellationToken,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Unreachable,
    NotReady,
    Ready,
}

/// The masters of one cluster, and the user's credentials.
pub struct Upstream {
    remote: Remote,
    /// `--server` names the only one to use.
    is_pinned: bool,
    current: Mutex<Master>,
    known: Mutex<Vec<String>>,
}

impl Upstream {
    pub fn new(remote: Remote, is_pinned: bool) -> Self {
        let current = Mutex::new(Master { url: remote.server().to_owned(), replaced: CancellationToken::new() });
        let known = Mutex::new(remote.fallbacks().to_vec());
        Self { remote, is_pinned, current, known }
    }

    pub fn namespace(&self) -> &str {
        self.remote.namespace()
    }

    pub fn current(&self) -> Master {
        self.current.lock().clone()
    }

    /// Checks the credentials, finds the masters, and returns the user's name.
    pub async fn log_in(&self) -> Result<String, RemoteError> {
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let review = self.remote.json(Method::POST, path, Some(&review)).await?;
        self.select().await;
        self.discover().await;
        Ok(review["status"]["userInfo"]["username"].as_str().unwrap_or_default().to_owned())
    }

    /// Forwards a request. Of the browser's headers only the media types, and an apply's key and ticket, pass.
    pub async fn forward(
        &self,
        master: &Master,
        head: &Parts,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<reqwest::Response, TransportError> {
        self.remote.forward(api_request(master, head).body(body)?, timeout).await
    }

    /// Forwards a WebSocket handshake, offering only `protocols`.
    pub async fn upgrade(
        &self,
        master: &Master,
        head: &Parts,
        protocols: &str,
    ) -> Result<reqwest::Response, TransportError> {
        let request = request_to(master, head, [SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION])
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_PROTOCOL, protocols)
            .body(Vec::new())?;
        self.remote.forward(request, HANDSHAKE_TIMEOUT).await
    }

    /// Follows the masters' health and membership, forever.
    pub async fn monitor(&self) {
        tokio::join!(self.keep_selecting(), self.keep_discovering());
    }

    async fn keep_selecting(&self) {
        loop {
            sleep(PROBE_PERIOD).await;
            self.select().await;
        }
    }

    async fn keep_discovering(&self) {
        loop {
            sleep(DISCOVERY_PERIOD).await;
            self.discover().await;
        }
    }

    async fn get(&self, url: String, timeout: Duration) -> Option<reqwest::Response> {
        self.remote.forward(Request::get(url).body(Vec::new()).ok()?, timeout).await.ok()
    }

    async fn probe(&self, url: String) -> (Health, String) {
        let health = match self.get(format!("{url}/readyz"), PROBE_TIMEOUT).await {
            Some(response) if response.status().is_success() => Health::Ready,
            Some(_) => Health::NotReady,
            None => Health::Unreachable,
        };
        (health, url)
    }

    async fn select(&self) {
        let current = self.current();
        let mut best = self.probe(current.url.clone()).await;
        let mut others = self.known.lock().clone();
        others.push(self.remote.server().to_owned());
        let mut probes: FuturesUnordered<_> =
            others.into_iter().filter(|url| *url != current.url).map(|url| self.probe(url)).collect();
        while best.0 != Health::Ready
            && let Some(other) = probes.next().await
        {
            if other.0 > best.0 {
                best = other;
            }
        }
        if best.1 != current.url {
            errln!("{} is unavailable; switched to {}", current.url, best.1);
            *self.current.lock() = Master { url: best.1, replaced: CancellationToken::new() };
            current.replaced.cancel();
        }
    }

    async fn read(&self, path: &str) -> Option<Value> {
        let response = self.get(format!("{}{path}", self.current().url), DISCOVERY_TIMEOUT).await?;
        response.error_for_status().ok()?.json().await.ok()
    }

    /// Administrators may read the membership, viewers the `kubernetes` Service's endpoints.
    async fn discover(&self) {
        if self.is_pinned {
            return;
        }
        if let Some(status) = self.read(GetStatus::SPEC.path).await {
            self.remote.remember(&status);
            *self.known.lock() = items(&status["members"]).filter_map(url_of).map(str::to_owned).collect();
        } else if let Some(endpoints) = self.read("/api/v1/namespaces/default/endpoints/kubernetes").await {
            add_endpoints(&mut self.known.lock(), &endpoints);
        }
    }
}

/// A request that is no handshake. It names the version, because a master of 0.6.0 takes an apply with a key, but with
/// neither a version nor a user agent, for one by a command that cannot pin images.
fn api_request(master: &Master, head: &Parts) -> Builder {
    let (key, ticket) = (HeaderName::from_static("idempotency-key"), HeaderName::from_static(TICKET_HEADER));
    request_to(master, head, [ACCEPT, CONTENT_TYPE, key, ticket]).header("barque-version", env!("CARGO_PKG_VERSION"))
}

/// The browser's request, addressed to a master, with only the named headers.
fn request_to(master: &Master, head: &Parts, headers: impl IntoIterator<Item = HeaderName>) -> Builder {
    let target = head.uri.path_and_query().map_or("", |target| target.as_str());
    let url = format!("{}/{}", master.url, target.trim_start_matches('/'));
    let mut request = Request::builder().method(head.method.clone()).uri(url);
    for name in headers {
        if let Some(value) = head.headers.get(&name) {
            request = request.header(name, value);
        }
    }
    request
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Endpoints omit masters that are down or use another port, so they only add to what is known.
fn add_endpoints(known: &mut Vec<String>, endpoints: &Value) {
    for url in endpoint_urls(endpoints) {
        known.retain(|other| *other != url);
        known.insert(0, url);
    }
    known.truncate(MAX_KNOWN_MASTERS);
}

fn endpoint_urls(endpoints: &Value) -> impl Iterator<Item = String> {
    items(&endpoints["subsets"]).flat_map(|subset| {
        items(&subset["addresses"]).filter_map(move |address| {
            let port = u16::try_from(subset["ports"][0]["port"].as_u64()?).ok()?;
            Some(format!("https://{}", SocketAddr::new(address["ip"].as_str()?.parse().ok()?, port)))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(ip: &str) -> Value {
        json!({"subsets": [{"addresses": [{"ip": ip}], "ports": [{"port": 6443}]}]})
    }

    /// Keeps out an apply that runs twice when the page repeats it after a lost response.
    #[test]
    fn an_apply_keeps_its_key_and_ticket_but_no_credential() {
        let mut request = Request::post("/barque/v1/apply");
        for name in ["idempotency-key", "barque-ticket", "authorization", "cookie", "impersonate-user"] {
            request = request.header(name, "value");
        }
        let (head, ()) = request.body(()).unwrap().into_parts();
        let master = Master { url: "https://10.0.0.1:6443".to_owned(), replaced: CancellationToken::new() };
        let forwarded = api_request(&master, &head).body(()).unwrap();
        let mut names: Vec<&str> = forwarded.headers().keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        assert_eq!(names, ["barque-ticket", "barque-version", "idempotency-key"]);
    }

    /// Keeps out a console that forgets the last live master, because one request for the membership timed out.
    #[test]
    fn endpoints_add_masters_and_remove_none() {
        let mut known = vec!["https://10.0.0.1:6443".to_owned(), "https://10.0.0.2:7443".to_owned()];
        for ip in ["10.0.0.1", "10.0.0.3"] {
            add_endpoints(&mut known, &endpoints(ip));
        }
        assert_eq!(known, ["https://10.0.0.3:6443", "https://10.0.0.1:6443", "https://10.0.0.2:7443"]);
        for host in 0..100 {
            add_endpoints(&mut known, &endpoints(&format!("10.0.1.{host}")));
        }
        assert_eq!((known.len(), known[0].as_str()), (MAX_KNOWN_MASTERS, "https://10.0.1.99:6443"));
    }
}
