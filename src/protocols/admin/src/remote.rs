//! The way of `barque cluster ...` to a running cluster: whatever a kubeconfig
//! says, as any other client would go.

use std::path::PathBuf;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use barque_api::routes::{Body as _, Payload, Retry};
use barque_model::backoff::Backoff;
use barque_model::world::World;
use barque_process::errln;
use clap::Args;
use reqwest::{Method, Response};
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::address::server_url;
use crate::call::{CallError, Options, Reply};
use crate::context::{self, Context, ContextError};
use crate::expiry;
use crate::masters::{Masters, url_of};
use crate::routes::{GetStatus, Raw, Route};
use crate::transport::{Transport, TransportError};

/// For a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Between two rounds over the masters.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(1));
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
    /// The same, for kubectl, which does not fall back on a master's kubeconfig by itself.
    pub fn for_kubectl(&self) -> Self {
        let found = crate::context::find(self.kubeconfig.as_deref(), std::env::var_os("KUBECONFIG"));
        let is_fallback =
            std::env::var_os("KUBECONFIG").is_none() && found == [PathBuf::from(crate::context::MASTER_KUBECONFIG)];
        Self { kubeconfig: self.kubeconfig.clone().or_else(|| found.into_iter().find(|_| is_fallback)), ..self.clone() }
    }

    /// Whether the kubeconfig can be read, and has no context of this name.
    pub fn lacks_context(&self, name: &str) -> bool {
        let paths = context::find(self.kubeconfig.as_deref(), std::env::var_os("KUBECONFIG"));
        !paths.is_empty() && context::merge(&paths).is_ok_and(|merged| merged.contexts.iter().all(|it| it.name != name))
    }

    /// Reads the kubeconfig that these options name, and warns once of what expires in it.
    pub(crate) fn load(&self) -> Result<Context, ContextError> {
        let paths = context::find(self.kubeconfig.as_deref(), std::env::var_os("KUBECONFIG"));
        let context = Context::load(paths, self.context.as_deref())?;
        static WARNED: Once = Once::new();
        WARNED.call_once(|| {
            for warning in expiry::warnings(&context.selected, World::system().now()) {
                errln!("barque: warning: {warning}");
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
    #[error("{}", crate::address::cannot_reach(.server, .source))]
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

impl From<CallError> for RemoteError {
    fn from(error: CallError) -> Self {
        let message = error.to_string();
        match error {
            CallError::Http { server, source } => Self::Http { server, source },
            CallError::TooOld { code, .. } | CallError::Refused { code, .. } => Self::Refused { code, message },
            CallError::Malformed { server, problem } => Self::Answer { server, problem },
        }
    }
}

/// A request, and when it may be sent again.
struct Request {
    method: Method,
    target: String,
    body: Option<Payload>,
    retry: Retry,
    is_declared: bool,
}

impl Request {
    fn declared<R: Route>(route: R) -> Self {
        let (encoded, method) = (route.encode(), R::SPEC.method.clone());
        Self { method, target: encoded.target, body: encoded.body, retry: R::SPEC.retry, is_declared: true }
    }

    /// To the Kubernetes API, where only reads are safe to repeat.
    fn new(method: Method, path: &str, body: Option<&Value>) -> Self {
        let retry = if method.is_safe() { Retry::Always } else { Retry::IfNotExecuted };
        Self { method, target: path.to_owned(), body: body.map(Value::encode), retry, is_declared: false }
    }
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
    /// Who responded last, and is tried first: 0 for `server`, then `others`.
    responder: AtomicUsize,
    /// Somebody named the address, and means that one.
    is_named: bool,
    masters: Option<Masters>,
    namespace: String,
    certificates: Value,
}

impl Clone for Remote {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            server: self.server.clone(),
            others: self.others.clone(),
            responder: AtomicUsize::new(self.responder.load(Ordering::Relaxed)),
            is_named: self.is_named,
            masters: self.masters.clone(),
            namespace: self.namespace.clone(),
            certificates: self.certificates.clone(),
        }
    }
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

    /// A client for exactly one master, with TLS settings instead of a kubeconfig.
    pub fn with_tls(server: &str, tls: ClientConfig, connect_timeout: Duration) -> Self {
        Self::over(Transport::with_tls(tls, connect_timeout), server)
    }

    pub(crate) fn over(client: Transport, server: &str) -> Self {
        let (server, namespace) = (server.trim_end_matches('/').to_owned(), "default".to_owned());
        let (others, responder, certificates) = (Vec::new(), AtomicUsize::new(0), Value::Null);
        Self { client, server, others, responder, is_named: true, masters: None, namespace, certificates }
    }

    /// The same user's way to another master; `None` if somebody has named the one
    /// that is to be asked.
    #[must_use]
    pub fn at(&self, server: &str) -> Option<Self> {
        (!self.is_named).then(|| Self {
            namespace: self.namespace.clone(),
            certificates: self.certificates.clone(),
            ..Self::over(self.client.clone(), server)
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
    ) -> Result<Response, TransportError> {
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
        let news = tokio::time::timeout(NEWS_TIMEOUT, self.call(GetStatus {})).await;
        // The command itself has succeeded: this is for the next one.
        if let Ok(Ok(status)) = news {
            self.remember(&status.json);
        }
    }

    /// Remembers the masters in a status of the cluster, for the next command.
    pub fn remember(&self, status: &Value) {
        let Some(masters) = &self.masters else { return };
        let members = status["members"].as_array().into_iter().flatten();
        let urls = members.filter_map(url_of);
        masters.remember(&urls.collect::<Vec<_>>());
    }

    /// Calls a route. Temporary failures are retried on all masters, as far as its declaration allows.
    pub async fn call<R: Route>(&self, route: R) -> Result<Reply<R::Response>, CallError>
    where
        R::Response: DeserializeOwned,
    {
        self.call_with(route, Options::DEFAULT).await
    }

    /// As [`Remote::call`], with other limits.
    pub async fn call_with<R: Route>(&self, route: R, options: Options<'_>) -> Result<Reply<R::Response>, CallError>
    where
        R::Response: DeserializeOwned,
    {
        let json = self.read_json(Request::declared(route), options).await?;
        let body: R::Response = serde::Deserialize::deserialize(&json).map_err(|error| self.malformed(error))?;
        Ok(Reply { body, json })
    }

    /// Calls a route whose response is streamed, and returns when that begins.
    pub async fn stream<R: Route<Response = Raw>>(&self, route: R) -> Result<Response, CallError> {
        self.execute(Request::declared(route), Options::LONG, futures::future::ok).await
    }

    /// The error for a part of the last response that cannot be decoded.
    pub fn malformed(&self, error: serde_json::Error) -> CallError {
        CallError::Malformed { server: self.responder().to_owned(), problem: error.to_string() }
    }

    /// Asks, and reads the answer's head; what the server refuses is an error.
    ///
    /// # Errors
    /// When there is no answer, or a refusal.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response, RemoteError> {
        Ok(self.execute(Request::new(method, path, body), Options::DEFAULT, futures::future::ok).await?)
    }

    /// Asks for something that may take as long as it takes to arrive.
    ///
    /// # Errors
    /// As [`Remote::send`].
    pub async fn download(&self, path: &str) -> Result<Response, RemoteError> {
        Ok(self.stream_path(path).await?)
    }

    /// As [`Remote::download`], with an error that keeps the `Status`.
    pub async fn stream_path(&self, path: &str) -> Result<Response, CallError> {
        self.execute(Request::new(Method::GET, path, None), Options::LONG, futures::future::ok).await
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

    async fn read_json(&self, request: Request, options: Options<'_>) -> Result<Value, CallError> {
        let bytes = self.execute(request, options, Response::bytes).await?;
        serde_json::from_slice(&bytes).map_err(|error| self.malformed(error))
    }

    /// The one retry loop. An attempt lasts until `read` has finished with a successful response.
    async fn execute<T, F>(
        &self,
        request: Request,
        options: Options<'_>,
        read: impl Fn(Response) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, reqwest::Error>>,
    {
        let Request { method, target, body, retry, is_declared } = request;
        let is_repeatable = options.is_repeatable || retry != Retry::IfNotExecuted;
        let random = (retry == Retry::WithKey).then(|| World::system().new_uid());
        let key = options.key.or(random.as_deref());
        let others: &[String] = if options.retry_for.is_some() { &self.others } else { &[] };
        let servers: Vec<&String> = std::iter::once(&self.server).chain(others).collect();
        let first = self.responder.load(Ordering::Relaxed);
        let (mut attempts, mut deadline, mut kept) = (0_usize, None::<Instant>, None::<CallError>);
        loop {
            let index = (first + attempts) % servers.len();
            let attempt = async {
                let url = format!("{}{target}", servers[index]);
                let sent = self
                    .client
                    .send_with(method.clone(), &url, body.as_ref(), key, options.ticket, options.timeout)
                    .await;
                let response = sent.map_err(|source| self.lost(source))?;
                self.responder.store(index, Ordering::Relaxed);
                let code = response.status().as_u16();
                if code < 400 {
                    return read(response).await.map_err(|source| self.lost(source.into()));
                }
                let text = response.text().await.unwrap_or_default();
                Err::<T, CallError>(CallError::of_response(servers[index], code, &text, is_declared))
            };
            let error = match attempt.await {
                Err(error) if error.is_temporary() && (is_repeatable || !error.is_outcome_unknown()) => error,
                Err(CallError::Http { server, source }) if source.is_interruption() => {
                    let text =
                        format!("the request may have been executed: {}", barque_process::errors::chain(&source));
                    return Err(CallError::Http { server, source: TransportError::Client(text.into()) });
                }
                result => return result,
            };
            // The message names the first server, so a fallback's silence must not pass for its error.
            let is_of_fallback = index != 0 && matches!(error, CallError::Http { .. });
            let is_better = |earlier: &CallError| {
                earlier.rank() > error.rank() || (earlier.rank() == error.rank() && is_of_fallback)
            };
            let error = kept.take().filter(is_better).unwrap_or(error);
            attempts += 1;
            if attempts >= servers.len() {
                let end = *deadline.get_or_insert_with(|| Instant::now() + options.retry_for.unwrap_or_default());
                if Instant::now() >= end || matches!(error, CallError::TooOld { .. }) {
                    return Err(error);
                }
            }
            kept = Some(error);
            if attempts.is_multiple_of(servers.len()) {
                tokio::time::sleep(BACKOFF.delay((attempts / servers.len() - 1) as u32)).await;
            }
        }
    }

    fn lost(&self, source: TransportError) -> CallError {
        CallError::Http { server: self.server.clone(), source }
    }

    /// Asks once, for so long at most, and tells exactly what came of it.
    pub async fn attempt(&self, method: Method, path: &str, body: Option<&Value>, timeout: Duration) -> Attempt {
        let (url, body) = (format!("{}{path}", self.server), body.map(Value::encode));
        let answer = match self.client.send(method, &url, body.as_ref(), None, timeout).await {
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

    /// Asks for JSON.
    ///
    /// # Errors
    /// As [`Remote::send`]; and when the answer is not JSON.
    pub async fn json(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, RemoteError> {
        Ok(self.json_with(method, path, body, Options::DEFAULT).await?)
    }

    /// As [`Remote::json`], with other limits.
    pub async fn json_with(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        options: Options<'_>,
    ) -> Result<Value, CallError> {
        self.read_json(Request::new(method, path, body), options).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::routes::{DeleteToken, ListTokens};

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

    const ONE_ROUND: Options<'static> = Options::new(Duration::from_secs(30), Duration::ZERO);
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
        let error = remote.json_with(Method::GET, "/x", None, ONE_ROUND).await.unwrap_err();
        assert!(error.to_string().contains("cannot reach https://127.0.0.1:1"), "{error}");
    }

    /// Keeps out commands that fail because the kubeconfig names the one master that
    /// is cut off.
    #[tokio::test]
    async fn another_master_is_asked_when_one_can_do_nothing() {
        let cut_off = master(503, &json!({"message": "no leader is known"})).await;
        let whole = master(200, &json!({"leader": "m2"})).await;
        let mut remote = way_to(&cut_off);
        let refused = remote.json_with(Method::POST, "/x", None, ONE_ROUND).await.unwrap_err();
        assert!(matches!(&refused, CallError::Refused { code: 503, .. }), "{refused}");
        assert_eq!(refused.to_string(), "no leader is known");
        remote.others = vec![whole];
        assert_eq!(remote.json(Method::POST, "/x", None).await.unwrap(), json!({"leader": "m2"}));
        assert_eq!(remote.responder(), remote.others[0]);
    }

    /// Keeps out a change that is made twice, and an unknown outcome that a later refusal hides.
    #[tokio::test]
    async fn only_a_repeatable_request_is_sent_again_after_an_unknown_outcome() {
        let mut remote = way_to(&master(504, &json!({})).await);
        remote.others = vec![master(200, &json!({"id": "a", "tokens": []})).await];
        assert!(remote.call(DeleteToken { id: "a".to_owned() }).await.err().unwrap().is_outcome_unknown());
        assert!(remote.call(ListTokens {}).await.is_ok());
        remote.server = master(503, &json!({})).await;
        remote.others = vec![master(504, &json!({})).await, remote.server.clone()];
        assert!(remote.call_with(ListTokens {}, ONE_ROUND).await.err().unwrap().is_outcome_unknown());
    }

    /// The responses are those of the releases.
    #[tokio::test]
    async fn a_master_that_is_too_old_is_told_from_other_refusals() {
        for (code, status, expected) in [
            (404, json!({"message": "the server could not find the requested resource", "details": {}}), true),
            (404, json!({"message": "there is no token"}), false),
            (400, json!({"message": "the body is not valid: unknown field `poweredOff`"}), true),
            (400, json!({"message": "m1 cannot use these settings: unknown field `a`"}), false),
        ] {
            let error = way_to(&master(code, &status).await).call(ListTokens {}).await.err().unwrap();
            assert_eq!(matches!(error, CallError::TooOld { .. }), expected, "{status}");
        }
    }
}
