//! The way from any master to a node's agent, for streams such as logs. The
//! Node object says where the agent listens, or that it dials out; certificates say
//! who is who.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::{Reason, StatusError};
use barque_apiserver::{
    ExecRequest, FromContainer, FromProcess, LogRequest, NodeProxy, PortRequest, ToContainer, ToProcess,
};
use barque_pipeline::outbound::{FromPort, PodDialer, PodPort};
use barque_pki::certificates::Certificates;
use barque_pki::handshake::Verifier;
use barque_process::errors::chain;
use barque_proto::v1::agent_streams_client::AgentStreamsClient;
use barque_proto::v1::agent_user_exec_client::AgentUserExecClient;
use barque_proto::v1::probes_client::ProbesClient;
use barque_proto::v1::{
    ExecInput, ExecOutput, ExecStart, LogsRequest, PortInput, PortStart, ProbeRequest, TerminalSize, UserExecInput,
    exec_input, exec_output, port_input,
};
use barque_sessions::CallbackService;
use barque_store::Store;
use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint, Identity, Uri};
use tower::ServiceExt as _;

use crate::agent_address::AgentAddress;

/// How long an agent may take to accept.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The same with the TLS handshake: a hung agent still accepts.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// The head start of a node's internal address over its external one.
const EXTERNAL_DELAY: Duration = Duration::from_millis(300);
/// Period and timeout of pings, which end pooled connections to Pods on a dead node.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Limits for a response of an agent's kubelet endpoints.
const PAGE_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_PAGE_BYTES: usize = 32 << 20;

/// Opens streams on agents.
pub struct NodeStreams {
    store: Arc<dyn Store>,
    certificates: Certificates,
    callbacks: CallbackService,
}

impl NodeStreams {
    /// With this master's certificates, whichever are current.
    pub fn new(store: Arc<dyn Store>, certificates: Certificates, callbacks: CallbackService) -> Self {
        Self { store, certificates, callbacks }
    }

    /// A client of a node's agent.
    async fn agent(&self, node: &str) -> Result<AgentStreamsClient<Channel>, StatusError> {
        self.channel(node).await.map(AgentStreamsClient::new)
    }

    /// A connection to a node's agent.
    pub async fn channel(&self, node: &str) -> Result<Channel, StatusError> {
        let address = {
            let snapshot = self.store.view().snapshot();
            let record =
                snapshot.find("nodes", "", node).ok_or_else(|| unreachable_node(node, "the node does not exist"))?;
            AgentAddress::of(record)
                .ok_or_else(|| unreachable_node(node, "its agent has not reported an address and port"))?
        };
        let connected =
            if address.dial_out { self.call_back(node, &address).await } else { self.dial_any(node, &address).await };
        connected.map_err(|error| unreachable_node(node, &error))
    }

    /// Calls a node's agent, and asks whether it can call the master at `address`. `None` if the agent responds
    /// but does not tell: it knows no such master.
    pub async fn probe(&self, node: &str, address: &str) -> Result<Option<bool>, StatusError> {
        let mut agent = ProbesClient::new(self.channel(node).await?);
        match agent.probe(ProbeRequest { address: address.to_owned() }).await {
            Ok(reply) => Ok(Some(reply.get_ref().answered)),
            // Only a failure of the connection has a source.
            Err(status) => match std::error::Error::source(&status) {
                Some(cause) => Err(unreachable_node(node, &chain(cause))),
                None => Ok(None),
            },
        }
    }

    async fn get(&self, node: &str, path: &str) -> Result<Option<String>, StatusError> {
        let failed = |error: &dyn std::fmt::Display| unreachable_node(node, &error.to_string());
        let request = http::Request::get(path).body(tonic::body::Body::empty()).map_err(|error| failed(&error))?;
        let response = self.channel(node).await?.oneshot(request).await.map_err(|error| failed(&error))?;
        let status = response.status();
        if status == http::StatusCode::NOT_FOUND || response.headers().contains_key("grpc-status") {
            return Ok(None);
        }
        let body =
            Limited::new(response.into_body(), MAX_PAGE_BYTES).collect().await.map_err(|error| failed(&error))?;
        let text = String::from_utf8(body.to_bytes().into()).map_err(|error| failed(&error))?;
        if status.is_success() { Ok(Some(text)) } else { Err(failed(&text.trim_end())) }
    }

    async fn open(
        &self,
        node: String,
        request: LogRequest,
    ) -> Result<BoxStream<'static, io::Result<bytes::Bytes>>, StatusError> {
        let mut agent = self.agent(&node).await?;
        let message = LogsRequest {
            node_name: node.clone(),
            namespace: request.namespace,
            pod: request.pod,
            uid: request.uid,
            container: request.container,
            follow: request.follow,
            previous: request.previous,
            timestamps: request.timestamps,
            tail_lines: request.tail_lines,
            since_seconds: request.since_seconds,
            since_time: request.since_time.unwrap_or_default(),
            limit_bytes: request.limit_bytes,
        };
        let answer = agent.logs(message).await.map_err(|status| refused(&node, "logs", &status))?;
        let chunks = answer.into_inner().map(|chunk| chunk.map(|c| c.data).map_err(io::Error::other));
        Ok(chunks.boxed())
    }

    async fn start(
        &self,
        node: String,
        user: Option<String>,
        request: ExecRequest,
        input: ToProcess,
    ) -> Result<FromProcess, StatusError> {
        let channel = self.channel(&node).await?;
        let what = match (&user, &request.command) {
            (Some(_), _) => "exec as another user",
            (None, Some(_)) => "exec",
            (None, None) => "attach",
        };
        let start = ExecStart {
            node_name: node.clone(),
            namespace: request.namespace,
            pod: request.pod,
            uid: request.uid,
            container: request.container,
            attach: request.command.is_none(),
            command: request.command.unwrap_or_default(),
            stdin: request.stdin,
            stdout: request.stdout,
            stderr: request.stderr,
            tty: request.tty,
        };
        let first = ExecInput { kind: Some(exec_input::Kind::Start(start)) };
        let rest = ReceiverStream::new(input).map(|message| {
            let kind = match message {
                ToContainer::Stdin(bytes) => exec_input::Kind::Stdin(bytes),
                ToContainer::EndOfInput => exec_input::Kind::EndOfInput(true),
                ToContainer::Resize { width, height } => {
                    exec_input::Kind::Resize(TerminalSize { width: width.into(), height: height.into() })
                }
            };
            ExecInput { kind: Some(kind) }
        });
        let messages = futures::stream::once(std::future::ready(first)).chain(rest);
        let answer = if let Some(mut user) = user {
            let messages = messages
                .map(move |input: ExecInput| UserExecInput { user: std::mem::take(&mut user), input: Some(input) });
            AgentUserExecClient::new(channel).exec(messages).await
        } else {
            AgentStreamsClient::new(channel).exec(messages).await
        };
        let answer = answer.map_err(|status| refused(&node, what, &status))?;
        let output = answer.into_inner().filter_map(move |message| {
            let item = match message {
                Ok(ExecOutput { kind: Some(exec_output::Kind::Stdout(bytes)) }) => {
                    Some(Ok(FromContainer::Stdout(bytes)))
                }
                Ok(ExecOutput { kind: Some(exec_output::Kind::Stderr(bytes)) }) => {
                    Some(Ok(FromContainer::Stderr(bytes)))
                }
                Ok(ExecOutput { kind: Some(exec_output::Kind::ExitCode(code)) }) => {
                    Some(Ok(FromContainer::Exited(code)))
                }
                Ok(ExecOutput { kind: None }) => None,
                Err(status) => Some(Err(refused(&node, what, &status))),
            };
            std::future::ready(item)
        });
        Ok(output.boxed())
    }

    async fn forward(
        &self,
        node: String,
        request: PortRequest,
        input: mpsc::Receiver<bytes::Bytes>,
    ) -> Result<FromPort, StatusError> {
        let start = PortStart {
            node_name: node,
            namespace: request.namespace,
            pod: request.pod,
            uid: request.uid,
            port: request.port.into(),
            pod_address: String::new(),
        };
        self.relay("port forwarding", start, input).await
    }

    /// Connects to a Pod's port through its agent. `what` names the feature in errors.
    async fn relay(
        &self,
        what: &'static str,
        start: PortStart,
        input: mpsc::Receiver<bytes::Bytes>,
    ) -> Result<FromPort, StatusError> {
        let node = start.node_name.clone();
        let mut agent = self.agent(&node).await?;
        let first = PortInput { kind: Some(port_input::Kind::Start(start)) };
        let rest = ReceiverStream::new(input).map(|data| PortInput { kind: Some(port_input::Kind::Data(data)) });
        let messages = futures::stream::once(std::future::ready(first)).chain(rest);
        let answer = agent.port_forward(messages).await.map_err(|status| refused(&node, what, &status))?;
        let output = answer.into_inner();
        Ok(output.map(move |chunk| chunk.map(|c| c.data).map_err(|status| refused(&node, what, &status))).boxed())
    }

    /// Connects over a stream that the agent has opened to this master.
    async fn call_back(&self, node: &str, address: &AgentAddress) -> Result<Channel, String> {
        let endpoint = self.endpoint(node, &address.internal, address.port)?;
        let (callbacks, name) = (self.callbacks.clone(), node.to_owned());
        let connector = tower::service_fn(move |_: Uri| {
            let (callbacks, name) = (callbacks.clone(), name.clone());
            async move { Ok::<_, io::Error>(TokioIo::new(callbacks.connect(&name).await)) }
        });
        let connected = endpoint.connect_with_connector(connector).await;
        connected
            .map_err(|error| format!("it dials out, and has no working connection to this master: {}", chain(&error)))
    }

    /// Connects at whichever address presents the node's certificate first.
    async fn dial_any(&self, node: &str, address: &AgentAddress) -> Result<Channel, String> {
        let internal = self.dial(node, &address.internal, address.port);
        let Some(external) = &address.external else { return internal.await };
        let delayed = async {
            sleep(EXTERNAL_DELAY).await;
            self.dial(node, external, address.port).await
        };
        match future::select(internal.boxed(), delayed.boxed()).await.factor_first() {
            (Ok(channel), _) => Ok(channel),
            (Err(first), other) => other.await.map_err(|second| format!("{first}; {second}")),
        }
    }

    async fn dial(&self, node: &str, host: &str, port: u16) -> Result<Channel, String> {
        let endpoint = self.endpoint(node, host, port)?;
        let cause = match timeout(HANDSHAKE_TIMEOUT, endpoint.connect()).await {
            Ok(Ok(channel)) => return Ok(channel),
            Ok(Err(error)) if is_timeout(&error) => {
                "the connection timed out (a firewall drops it, or this master has no route to that address)".to_owned()
            }
            Ok(Err(error)) => chain(&error),
            Err(_) => "the TLS handshake timed out".to_owned(),
        };
        Err(format!("at {host}, TCP port {port}: {cause}"))
    }

    fn endpoint(&self, node: &str, host: &str, port: u16) -> Result<Endpoint, String> {
        let pem = self.certificates.current();
        let verifier = agent_verifier(&pem.authority, node).map_err(|error| error.to_string())?;
        let tls = ClientTlsConfig::new().domain_name(host).identity(Identity::from_pem(&pem.certificate, &pem.key));
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        Endpoint::from_shared(format!("https://{host}:{port}"))
            .and_then(|endpoint| {
                endpoint
                    .connect_timeout(CONNECT_TIMEOUT)
                    .http2_keep_alive_interval(KEEPALIVE)
                    .keep_alive_timeout(KEEPALIVE)
                    .tls_config_with_verifier(tls, verifier)
            })
            .map_err(|error| chain(&error))
    }
}

impl NodeProxy for NodeStreams {
    fn page(&self, node: &str, path: &str) -> BoxFuture<'_, Result<Option<String>, StatusError>> {
        let (node, path) = (node.to_owned(), path.to_owned());
        Box::pin(async move {
            let page = timeout(PAGE_TIMEOUT, self.get(&node, &path)).await;
            page.unwrap_or_else(|_| Err(unreachable_node(&node, "the request timed out")))
        })
    }

    fn logs(
        &self,
        node: &str,
        request: LogRequest,
    ) -> BoxFuture<'_, Result<BoxStream<'static, io::Result<bytes::Bytes>>, StatusError>> {
        self.open(node.to_owned(), request).boxed()
    }

    fn exec(
        &self,
        node: &str,
        request: ExecRequest,
        input: ToProcess,
    ) -> BoxFuture<'_, Result<FromProcess, StatusError>> {
        self.start(node.to_owned(), None, request, input).boxed()
    }

    fn exec_as(
        &self,
        node: &str,
        user: String,
        request: ExecRequest,
        input: ToProcess,
    ) -> BoxFuture<'_, Result<FromProcess, StatusError>> {
        self.start(node.to_owned(), Some(user), request, input).boxed()
    }

    fn port_forward(
        &self,
        node: &str,
        request: PortRequest,
        input: mpsc::Receiver<bytes::Bytes>,
    ) -> BoxFuture<'_, Result<FromPort, StatusError>> {
        self.forward(node.to_owned(), request, input).boxed()
    }
}

#[async_trait]
impl PodDialer for NodeStreams {
    async fn dial(&self, to: &PodPort, input: mpsc::Receiver<bytes::Bytes>) -> Result<FromPort, StatusError> {
        let PodPort { node, pod, address } = to.clone();
        let start = PortStart {
            node_name: node,
            namespace: pod.namespace,
            pod: pod.name,
            uid: pod.uid,
            port: 0,
            pod_address: address.to_string(),
        };
        self.relay("connections to Pods", start, input).await
    }
}

fn is_timeout(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |&cause| cause.source());
    causes.any(|cause| cause.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::TimedOut))
}

/// Verifies an agent by subject: a node on a master's machine has no certificate for its address.
pub fn agent_verifier(ca: &str, node: &str) -> Result<Arc<Verifier>, rustls::Error> {
    let node = node.to_owned();
    Ok(Verifier::subject(barque_pki::handshake::roots(ca.as_bytes())?, format!("node {node}"), move |der| {
        barque_sessions::Identity::from_certificate(der).is_some_and(|agent| agent.may_open(&node))
    }))
}

/// An agent's refusal as clients see it.
fn refused(node: &str, what: &str, status: &tonic::Status) -> StatusError {
    match status.code() {
        Code::NotFound => StatusError::new(Reason::NotFound, status.message()),
        Code::InvalidArgument | Code::FailedPrecondition => StatusError::bad_request(status.message()),
        Code::Unimplemented => {
            StatusError::new(Reason::NotImplemented, format!("the agent of node {node:?} does not offer {what}"))
        }
        _ => unreachable_node(node, status.message()),
    }
}

fn unreachable_node(node: &str, why: &str) -> StatusError {
    let failure =
        barque_process::errors::cannot_reach(&format!("the agent of node {node:?}"), &std::io::Error::other(why));
    StatusError::new(Reason::ServiceUnavailable, format!("{failure}: {why}"))
}
