//! The streams a master opens towards this process. Only current masters may, and
//! a master's streams end when it is removed.

use std::collections::HashSet;
use std::pin::Pin;
use std::sync::Arc;

use barque_config::AgentError;
use barque_node_client::Tls;
use barque_node_client::allowed_masters::AllowedMasters;
use barque_node_client::masters::Masters;
use barque_node_client::probes::MasterProbes;
use barque_proto::v1::agent_streams_server::{AgentStreams, AgentStreamsServer};
use barque_proto::v1::agent_user_exec_server::{AgentUserExec, AgentUserExecServer};
use barque_proto::v1::{
    ExecInput, LogsChunk, LogsRequest, PortInput, PortOutput, UserExecInput, exec_input, port_input,
};
use futures::{Stream, StreamExt as _};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::endpoints::Endpoints;
use crate::endpoints::access::Access;
use crate::endpoints::server::Server;
use crate::incoming;
use crate::runtime::{ExecOutputs, PodRuntime};

/// Bytes of one message.
const MAX_CHUNK: usize = 64 << 10;

/// The service; `nodes` are those this process speaks for.
struct Streams {
    allowed: Arc<AllowedMasters>,
    runtime: Arc<dyn PodRuntime>,
    nodes: HashSet<String>,
    single: bool,
    shutdown: CancellationToken,
}

/// Serves the streams, the kubelet endpoints and the services of `routes` until `shutdown`.
pub async fn serve(
    listener: TcpListener,
    tls: &Tls,
    masters: Arc<Masters>,
    runtime: Arc<dyn PodRuntime>,
    nodes: Vec<String>,
    routes: Routes,
    shutdown: CancellationToken,
) -> Result<(), AgentError> {
    // What is wrong from the beginning is said at the beginning.
    incoming::config(tls)?;
    let single = nodes.len() == 1;
    let allowed = Arc::clone(&masters.allowed);
    let callers = Arc::clone(&allowed);
    let routes = routes.add_service(masters.prompt.service(move |request| callers.admit(request).map(drop)));
    let routes = routes.add_service(MasterProbes::server(Arc::clone(&masters)));
    let access = Access::new(masters, nodes.first().cloned().unwrap_or_default());
    let endpoints = Endpoints { access, runtime: Arc::clone(&runtime) };
    let routes = Arc::clone(&runtime).add_services(routes, Arc::clone(&allowed));
    let service = Streams { allowed, runtime, nodes: nodes.into_iter().collect(), single, shutdown: shutdown.clone() };
    let service = Arc::new(service);
    let routes = routes.add_service(AgentUserExecServer::from_arc(Arc::clone(&service)));
    let grpc = routes.add_service(AgentStreamsServer::from_arc(service)).prepare();
    Server { grpc, endpoints, shutdown }.run(incoming::incoming(listener, tls.clone())).await;
    Ok(())
}

impl Streams {
    fn while_allowed<T: 'static>(
        &self,
        master: u64,
        stream: impl Stream<Item = T> + Send + 'static,
    ) -> Pin<Box<dyn Stream<Item = T> + Send>> {
        Box::pin(stream.take_until(self.allowed.removed(master)))
    }

    fn check_node(&self, name: &str) -> Result<(), Status> {
        if self.nodes.contains(name) || (self.single && name.is_empty()) {
            Ok(())
        } else {
            Err(Status::not_found(format!("node \"{name}\" is not served by this agent")))
        }
    }
}

#[tonic::async_trait]
impl AgentUserExec for Streams {
    type ExecStream = ExecOutputs;

    async fn exec(&self, request: Request<Streaming<UserExecInput>>) -> Result<Response<ExecOutputs>, Status> {
        let master = self.allowed.admit(&request)?;
        let mut input = request.into_inner();
        let first = input.message().await?.unwrap_or_default();
        let start = match first.input.and_then(|input| input.kind) {
            Some(exec_input::Kind::Start(start)) if !start.attach && !first.user.is_empty() => start,
            _ => return Err(Status::invalid_argument("the first message must specify the user and the command")),
        };
        self.check_node(&start.node_name)?;
        let input = self.while_allowed(master, input.map(|read| read.map(|it| it.input.unwrap_or_default())));
        let output = Arc::clone(&self.runtime).exec_as(first.user, start, input).await?;
        Ok(Response::new(self.while_allowed(master, output)))
    }
}

#[tonic::async_trait]
impl AgentStreams for Streams {
    type LogsStream = Pin<Box<dyn Stream<Item = Result<LogsChunk, Status>> + Send>>;

    type ExecStream = ExecOutputs;
    type PortForwardStream = Pin<Box<dyn Stream<Item = Result<PortOutput, Status>> + Send>>;

    async fn exec(&self, request: Request<Streaming<ExecInput>>) -> Result<Response<Self::ExecStream>, Status> {
        let master = self.allowed.admit(&request)?;
        let mut input = request.into_inner();
        let Some(exec_input::Kind::Start(start)) = input.message().await?.and_then(|first| first.kind) else {
            return Err(Status::invalid_argument("the first message must specify the command"));
        };
        self.check_node(&start.node_name)?;
        let output = Arc::clone(&self.runtime).exec(start, self.while_allowed(master, input)).await?;
        Ok(Response::new(self.while_allowed(master, output)))
    }

    async fn port_forward(
        &self,
        request: Request<Streaming<PortInput>>,
    ) -> Result<Response<Self::PortForwardStream>, Status> {
        let master = self.allowed.admit(&request)?;
        let mut input = request.into_inner();
        let Some(port_input::Kind::Start(start)) = input.message().await?.and_then(|first| first.kind) else {
            return Err(Status::invalid_argument("the first message must specify the port"));
        };
        self.check_node(&start.node_name)?;
        let output = Arc::clone(&self.runtime).port_forward(start, self.while_allowed(master, input)).await?;
        // Masters keep connections to webhooks open, which would hold up the shutdown.
        let output = output.take_until(self.shutdown.clone().cancelled_owned());
        Ok(Response::new(self.while_allowed(master, output.map(|chunk| chunk.map(|data| PortOutput { data })))))
    }

    async fn logs(&self, request: Request<LogsRequest>) -> Result<Response<Self::LogsStream>, Status> {
        let master = self.allowed.admit(&request)?;
        let request = request.into_inner();
        self.check_node(&request.node_name)?;
        let lines = Arc::clone(&self.runtime).logs(request).await?;
        let chunks = lines.flat_map(|chunk| {
            let parts: Vec<Result<LogsChunk, Status>> = match chunk {
                Ok(mut data) => {
                    let mut parts = Vec::new();
                    while !data.is_empty() {
                        parts.push(Ok(LogsChunk { data: data.split_to(data.len().min(MAX_CHUNK)) }));
                    }
                    parts
                }
                Err(status) => vec![Err(status)],
            };
            futures::stream::iter(parts)
        });
        Ok(Response::new(self.while_allowed(master, chunks)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use async_trait::async_trait;
    use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
    use barque_proto::v1::agent_streams_client::AgentStreamsClient;
    use bytes::Bytes;
    use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

    use super::*;
    use crate::runtime::{LogStream, Update};
    use crate::test_certificates::{Certificates, certificates};

    const MASTER: [&str; 2] = ["barque:master:1", "system:masters"];

    struct Talker;

    #[async_trait]
    impl PodRuntime for Talker {
        fn cluster(&self, _cluster_id: &str) {}

        fn update(self: Arc<Self>, _node: &str, _update: Update) {}

        fn empty_volumes(self: Arc<Self>, _node: &str, _volumes: Vec<Arc<PersistentVolume>>) {}

        async fn logs(self: Arc<Self>, request: LogsRequest) -> Result<LogStream, Status> {
            if request.follow {
                return Ok(Box::pin(futures::stream::pending()));
            }
            let line = Ok(Bytes::from(format!("{}\n", request.container).repeat(MAX_CHUNK)));
            Ok(Box::pin(futures::stream::iter([line, Err(Status::unavailable("cut"))])))
        }
    }

    async fn connect(all: &Certificates, port: u16, [name, organization]: [&str; 2]) -> AgentStreamsClient<Channel> {
        let (cert, key) = all.issue(name, organization, "reader");
        let tls = ClientTlsConfig::new()
            .domain_name("n")
            .ca_certificate(Certificate::from_pem(&all.ca))
            .identity(Identity::from_pem(cert, key));
        let endpoint = Endpoint::from_shared(format!("https://127.0.0.1:{port}")).expect("an address");
        let channel = endpoint.tls_config(tls).expect("good certificates").connect().await.expect("connects");
        AgentStreamsClient::new(channel)
    }

    async fn read(all: &Certificates, port: u16, subject: [&str; 2], node: &str) -> Result<usize, Status> {
        let request = LogsRequest { node_name: node.to_owned(), container: "a".into(), ..Default::default() };
        let mut chunks = connect(all, port, subject).await.logs(request).await?.into_inner();
        let mut bytes = 0;
        loop {
            match chunks.message().await {
                Ok(Some(chunk)) => bytes += chunk.data.len(),
                Ok(None) => return Ok(bytes),
                Err(status) if status.message() == "cut" => return Ok(bytes),
                Err(status) => return Err(status),
            }
        }
    }

    #[tokio::test]
    async fn only_masters_read_and_only_here() {
        let all = certificates();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let shutdown = CancellationToken::new();
        let shared = Arc::new(Masters::new(all.tls(), Vec::new(), 1));
        let allowed = Arc::clone(&shared.allowed);
        allowed.set(vec![1, 2]).await;
        let (tls, token) = (all.tls(), shutdown.clone());
        let server = tokio::spawn(async move {
            serve(listener, &tls, shared, Arc::new(Talker), vec!["n".to_owned()], Routes::default(), token).await
        });
        assert_eq!(read(&all, port, MASTER, "n").await.expect("may read"), 2 * MAX_CHUNK);
        let removed = ["barque:master:2", "system:masters"];
        let mut client = connect(&all, port, removed).await;
        let follow = LogsRequest { follow: true, ..Default::default() };
        let mut open = client.logs(follow).await.expect("still a member").into_inner();
        allowed.set(vec![1]).await;
        let end = tokio::time::timeout(Duration::from_mins(1), open.message()).await;
        assert!(matches!(end, Ok(Ok(None))), "{end:?}");
        for subject in [removed, ["barque-admin", "system:masters"], ["barque:master:1", "system:nodes"]] {
            let refused = read(&all, port, subject, "n").await.expect_err("no master");
            assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{subject:?}");
        }
        let elsewhere = read(&all, port, MASTER, "m").await.expect_err("another node");
        assert_eq!(elsewhere.code(), tonic::Code::NotFound);
        // A new certificate is shown without a restart, of a new authority too.
        let new = certificates();
        for (from, to) in
            [(new.tls().ca, all.tls().ca), (new.tls().cert, all.tls().cert), (new.tls().key, all.tls().key)]
        {
            std::fs::copy(from, to).expect("copied");
        }
        assert_eq!(read(&new, port, MASTER, "n").await.expect("may read"), 2 * MAX_CHUNK);
        shutdown.cancel();
        tokio::time::timeout(Duration::from_mins(1), server).await.expect("ends").expect("runs").expect("well");
    }
}
