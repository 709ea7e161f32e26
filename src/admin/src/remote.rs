//! The way of `barque cluster ...` to a running cluster: whatever a kubeconfig
//! says, as any other client would go.

use std::path::PathBuf;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use barque_model::world::World;
use clap::Args;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::address::server_url;
use crate::context::{self, Context, ContextError};
use crate::expiry;
use crate::masters::{Masters, url_of};
use crate::transport::{Transport, TransportError};

/// For a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// For an answer; the server gives up on its own before that.
const ANSWER_TIMEOUT: Duration = Duration::from_mins(2);
/// For a download as a whole.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_hours(24);
/// Attempts to get a connection: one of several masters may be gone.
const ATTEMPTS: usize = 5;
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(300);
/// For news about where masters are.
const NEWS_TIMEOUT: Duration = Duration::from_secs(1);

/// Which cluster, and as whom.
#[derive(Debug, Clone, Default, Args)]
pub struct RemoteArgs {
    /// Kubeconfig file; without it the files of $KUBECONFIG, merged, or
    /// ~/.kube/config, or on a master /etc/barque/kubeconfig.
    #[arg(long, global = true, help_heading = "Connection options")]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig.
    #[arg(long, global = true, help_heading = "Connection options")]
    pub context: Option<String>,
    /// Server address, overriding the kubeconfig.
    #[arg(long, short = 's', global = true, help_heading = "Connection options", value_parser = server_url)]
    pub server: Option<String>,
}

impl RemoteArgs {
    /// Reads the kubeconfig that these options name, and warns once of what expires in it.
    pub(crate) fn load(&self) -> Result<Context, ContextError> {
        let paths = context::find(self.kubeconfig.as_deref(), std::env::var_os("KUBECONFIG"));
        let context = Context::load(paths, self.context.as_deref())?;
        static WARNED: Once = Once::new();
        WARNED.call_once(|| {
            for warning in expiry::warnings(&context.selected, World::system().now()) {
                eprintln!("barque: warning: {warning}");
            }
        });
        Ok(context)
    }
}

/// Why a cluster cannot be asked, or what it answered.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// There is no usable kubeconfig.
    #[error(transparent)]
    Kubeconfig(#[from] ContextError),
    /// The request failed.
    #[error("cannot reach {server}")]
    Http {
        /// Whom.
        server: String,
        /// Why not.
        #[source]
        source: TransportError,
    },
    /// The server refused.
    #[error("{message}")]
    Refused {
        /// Its status code.
        code: u16,
        /// What it says.
        message: String,
    },
    /// The answer is not what was expected.
    #[error("{server} sent an invalid response: {problem}")]
    Answer {
        /// Who.
        server: String,
        /// What is wrong with it.
        problem: String,
    },
}

/// What came of one request, without any second attempt.
#[derive(Debug)]
pub enum Attempt {
    /// An answer: status code and body, null if that is not JSON.
    Answered(u16, Value),
    /// Nothing was sent.
    Unsent,
    /// No whole answer came.
    Unanswered,
}

/// A cluster that can be asked.
pub struct Remote {
    client: Transport,
    server: String,
    /// Other masters of the same cluster, for when that one is gone.
    others: Vec<String>,
    /// Who responded last: 0 for `server`, then `others`.
    responder: AtomicUsize,
    /// Somebody named the address, and means that one.
    is_named: bool,
    masters: Option<Masters>,
    namespace: String,
    certificates: Value,
}

impl Remote {
    /// Reads the kubeconfig.
    ///
    /// # Errors
    /// When there is none, or it names no cluster and user that can be used.
    pub fn open(args: &RemoteArgs) -> Result<Self, RemoteError> {
        let context = args.load()?;
        let selected = &context.selected;
        let server = args.server.as_ref().or(selected.cluster.server.as_ref());
        let server = server.ok_or_else(|| context.invalid("its cluster has no server"))?;
        let server = server_url(server).map_err(|error| context.invalid(error))?;
        // Who names an address means that one.
        let masters = selected.ca.as_deref().filter(|_| args.server.is_none()).and_then(Masters::of);
        let client = context.transport(CONNECT_TIMEOUT)?;
        let namespace = selected.context.namespace.as_deref().filter(|name| !name.is_empty()).unwrap_or("default");
        let mut others = if args.server.is_none() { context.masters() } else { Vec::new() };
        others.retain(|other| *other != server);
        let certificates = json!({"authority": selected.ca, "certificate": selected.certificate});
        let (is_named, namespace) = (args.server.is_some(), namespace.to_owned());
        Ok(Self { client, server, others, responder: AtomicUsize::new(0), is_named, masters, namespace, certificates })
    }

    /// The same user's way to another master; `None` if somebody has named the one
    /// that is to be asked.
    #[must_use]
    pub fn at(&self, server: &str) -> Option<Self> {
        (!self.is_named).then(|| Self {
            client: self.client.clone(),
            server: server.trim_end_matches('/').to_owned(),
            others: Vec::new(),
            responder: AtomicUsize::new(0),
            is_named: true,
            masters: None,
            namespace: self.namespace.clone(),
            certificates: self.certificates.clone(),
        })
    }

    /// The address that is asked.
    #[must_use]
    pub fn server(&self) -> &str {
        &self.server
    }

    /// The address that responded last: another master's if [`Remote::server`] is down.
    #[must_use]
    pub fn responder(&self) -> &str {
        let other = self.responder.load(Ordering::Relaxed).checked_sub(1).and_then(|index| self.others.get(index));
        other.unwrap_or(&self.server)
    }

    /// The other masters that the kubeconfig lists, or earlier commands have seen.
    #[must_use]
    pub fn fallbacks(&self) -> &[String] {
        &self.others
    }

    /// Sends a request with an absolute URL once, with the user's credentials.
    ///
    /// # Errors
    /// When there is no response; a refusal is a response.
    pub async fn forward(
        &self,
        request: http::Request<Vec<u8>>,
        timeout: Duration,
    ) -> Result<reqwest::Response, TransportError> {
        self.client.forward(request, timeout).await
    }

    /// The namespace that a command is about unless it names one.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Whom the kubeconfig trusts (`authority`), and the `certificate` of its user,
    /// both PEM or null.
    #[must_use]
    pub fn certificates(&self) -> &Value {
        &self.certificates
    }

    /// Asks where the masters are, for the next command.
    pub async fn learn(&self) {
        if self.masters.is_none() {
            return;
        }
        let news = tokio::time::timeout(NEWS_TIMEOUT, self.json(Method::GET, "/barque/v1/cluster", None)).await;
        // The command itself has succeeded: this is for the next one.
        if let Ok(Ok(status)) = news {
            self.remember(&status);
        }
    }

    /// Remembers the masters in a status of the cluster, for the next command.
    pub fn remember(&self, status: &Value) {
        let Some(masters) = &self.masters else { return };
        let members = status["members"].as_array().into_iter().flatten();
        let urls = members.filter_map(url_of);
        masters.remember(&urls.collect::<Vec<_>>());
    }

    /// Asks, and reads the answer's head; what the server refuses is an error.
    ///
    /// # Errors
    /// When there is no answer, or a refusal.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<reqwest::Response, RemoteError> {
        self.send_within(ANSWER_TIMEOUT, method, path, body).await
    }

    /// Asks for something that may take as long as it takes to arrive.
    ///
    /// # Errors
    /// As [`Remote::send`].
    pub async fn download(&self, path: &str) -> Result<reqwest::Response, RemoteError> {
        self.send_within(DOWNLOAD_TIMEOUT, Method::GET, path, None).await
    }

    /// Posts a request whose response is streamed for as long as the work takes.
    ///
    /// # Errors
    /// As [`Remote::send`].
    pub async fn post_streaming(&self, path: &str, body: &Value) -> Result<reqwest::Response, RemoteError> {
        self.send_within(DOWNLOAD_TIMEOUT, Method::POST, path, Some(body)).await
    }

    /// What to say of a server that does not answer.
    #[must_use]
    pub fn silent(&self) -> RemoteError {
        RemoteError::Answer { server: self.server.clone(), problem: "timed out".to_owned() }
    }

    /// What went wrong while an answer arrived.
    pub fn broken(&self, source: reqwest::Error) -> RemoteError {
        RemoteError::Http { server: self.server.clone(), source: source.into() }
    }

    async fn send_within(
        &self,
        timeout: Duration,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<reqwest::Response, RemoteError> {
        let servers: Vec<&String> = std::iter::once(&self.server).chain(&self.others).collect();
        let attempts = ATTEMPTS.max(2 * servers.len());
        let mut attempt = 0;
        let answer = loop {
            let server = servers[attempt % servers.len()];
            attempt += 1;
            match self.client.send(method.clone(), &format!("{server}{path}"), body, timeout).await {
                // It did nothing, and may be cut off from the others.
                Ok(answer) if answer.status() == StatusCode::SERVICE_UNAVAILABLE && attempt < servers.len() => {}
                Ok(answer) => break answer,
                // Nothing was sent: another master may be there.
                Err(error) if error.is_connect() && attempt < attempts => {
                    if attempt % servers.len() == 0 {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
                Err(source) => return Err(RemoteError::Http { server: self.server.clone(), source }),
            }
        };
        self.responder.store((attempt - 1) % servers.len(), Ordering::Relaxed);
        let code = answer.status().as_u16();
        if code < 400 {
            return Ok(answer);
        }
        let text = answer.text().await.unwrap_or_default();
        let message = serde_json::from_str::<Value>(&text).ok();
        let message = message.and_then(|status| status["message"].as_str().map(ToOwned::to_owned));
        Err(RemoteError::Refused { code, message: message.unwrap_or_else(|| format!("{code}: {}", text.trim())) })
    }

    /// Asks once, for so long at most, and tells exactly what came of it.
    pub async fn attempt(&self, method: Method, path: &str, body: Option<&Value>, timeout: Duration) -> Attempt {
        let answer = match self.client.send(method, &format!("{}{path}", self.server), body, timeout).await {
            Ok(answer) => answer,
            Err(error) if error.is_connect() => return Attempt::Unsent,
            Err(_) => return Attempt::Unanswered,
        };
        let code = answer.status().as_u16();
        match answer.bytes().await {
            Ok(bytes) => Attempt::Answered(code, serde_json::from_slice(&bytes).unwrap_or_default()),
            Err(_) => Attempt::Unanswered,
        }
    }

    /// Posts under an `Idempotency-Key`, and returns the status code and body. A lost
    /// response or an unavailable master is retried on the other masters.
    ///
    /// # Errors
    /// When no master was reached, so that nothing was sent.
    pub async fn post_idempotent(&self, path: &str, body: &Value, key: &str) -> Result<Attempt, RemoteError> {
        let mut client = self.client.clone();
        client.idempotency_key = Some(key.to_owned());
        let servers: Vec<&String> = std::iter::once(&self.server).chain(&self.others).collect();
        let (mut last, mut may_have_committed) = (Ok(Attempt::Unsent), false);
        for attempt in 0..ATTEMPTS.max(2 * servers.len()) {
            tokio::time::sleep(PAUSE * attempt as u32).await;
            let url = format!("{}{path}", servers[attempt % servers.len()]);
            match client.send(Method::POST, &url, Some(body), ANSWER_TIMEOUT).await {
                Ok(response) => match (response.status().as_u16(), response.bytes().await) {
                    (502 | 504, _) | (_, Err(_)) => may_have_committed = true,
                    (code, Ok(bytes)) => {
                        let body: Value = serde_json::from_slice(&bytes).unwrap_or_default();
                        // A master of an earlier version may not have the route.
                        let is_unrouted = code == 404 && body["details"]["causes"].is_null();
                        last = Ok(Attempt::Answered(code, body));
                        if !is_unrouted && !matches!(code, 429 | 503) {
                            return last;
                        }
                    }
                },
                Err(source) if source.is_connect() || matches!(source, TransportError::Request(_)) => {
                    if matches!(last, Ok(Attempt::Unsent)) {
                        last = Err(RemoteError::Http { server: self.server.clone(), source });
                    }
                }
                Err(_) => may_have_committed = true,
            }
        }
        if may_have_committed { Ok(Attempt::Unanswered) } else { last }
    }

    /// Asks for JSON.
    ///
    /// # Errors
    /// As [`Remote::send`]; and when the answer is not JSON.
    pub async fn json(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, RemoteError> {
        let answer = self.send(method, path, body).await?;
        answer
            .json()
            .await
            .map_err(|error| RemoteError::Answer { server: self.server.clone(), problem: error.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// A master that gives the same answer to whoever asks; its address.
    pub async fn master(code: u16, answer: &Value) -> String {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let (body, end) = (answer.to_string(), "connection: close\r\n\r\n");
        let text = format!("HTTP/1.1 {code} So\r\ncontent-length: {}\r\n{end}{body}", body.len());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = BufReader::new(&mut stream).lines();
                while matches!(head.next_line().await, Ok(Some(line)) if !line.is_empty()) {}
                drop(head);
                // Whoever asked may be gone.
                let _ = stream.write_all(text.as_bytes()).await;
            }
        });
        address
    }

    /// A way to it, as a kubeconfig describes it.
    pub fn way_to(server: &str) -> Remote {
        open(&FINE.replace("https://127.0.0.1:1/", server)).unwrap()
    }

    fn open(yaml: &str) -> Result<Remote, RemoteError> {
        with_kubeconfig(yaml, Remote::open)
    }

    fn with_kubeconfig<T>(yaml: &str, action: impl FnOnce(&RemoteArgs) -> T) -> T {
        barque_pki::tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("kubeconfig");
        std::fs::write(&path, yaml).unwrap();
        std::fs::write(directory.path().join("token"), "abc\n").unwrap();
        action(&RemoteArgs { kubeconfig: Some(path), ..RemoteArgs::default() })
    }

    const FINE: &str = "
current-context: c
contexts: [{name: c, context: {cluster: k, user: u}}]
clusters: [{name: k, cluster: {server: 'https://127.0.0.1:1/'}}]
users: [{name: u, user: {tokenFile: token}}]
";

    #[tokio::test]
    async fn files_are_relative_to_the_kubeconfig() {
        let token = with_kubeconfig(FINE, RemoteArgs::load).unwrap().selected.token;
        let remote = open(FINE).unwrap();
        assert_eq!((remote.server(), token.as_deref()), ("https://127.0.0.1:1", Some("abc")));
    }

    #[test]
    fn what_is_missing_is_named() {
        let problem = |yaml: &str| open(yaml).err().unwrap().to_string();
        assert!(
            problem(&FINE.replace("current-context: c", "current-context: d")).ends_with("it has no context \"d\"")
        );
        assert!(problem(&FINE.replace("user: u}", "user: v}")).ends_with("it has no user \"v\""));
        assert!(problem(&FINE.replace("tokenFile: token", "exec: {command: ./x}")).contains("exec"));
        assert!(problem(&FINE.replace("tokenFile: token", "tokenFile: gone")).contains("gone"));
        assert!(problem("a: [").contains("kubeconfig"));
    }

    #[tokio::test]
    async fn a_server_that_is_not_there_is_named() {
        let remote = open(FINE).unwrap();
        let error = remote.json(Method::GET, "/x", None).await.unwrap_err();
        assert!(error.to_string().contains("cannot reach https://127.0.0.1:1"), "{error}");
    }

    /// Keeps out commands that fail because the kubeconfig names the one master that
    /// is cut off.
    #[tokio::test]
    async fn another_master_is_asked_when_one_can_do_nothing() {
        let cut_off = master(503, &json!({"message": "no leader is known"})).await;
        let whole = master(200, &json!({"leader": "m2"})).await;
        let mut remote = way_to(&cut_off);
        let refused = remote.json(Method::POST, "/x", None).await.unwrap_err();
        assert!(matches!(&refused, RemoteError::Refused { code: 503, .. }), "{refused}");
        assert_eq!(refused.to_string(), "no leader is known");
        remote.others = vec![whole];
        assert_eq!(remote.json(Method::POST, "/x", None).await.unwrap(), json!({"leader": "m2"}));
        assert_eq!(remote.responder(), remote.others[0]);
    }
}
