//! The gRPC service `barque.v1.Upgrades`, by which a master passes an action on to another
//! member or an agent. Its one method, `Call`, takes the action as text and a chunk of data,
//! and returns the report as JSON, so that a master relays fields that it does not know.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use serde_json::Value;
use tonic::body::Body;
use tonic::server::{NamedService, UnaryService};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::protocol::Action;
use crate::upgrader::Upgrader;

const METHOD: &str = "/barque.v1.Upgrades/Call";

#[derive(Clone, PartialEq, prost::Message)]
struct Call {
    #[prost(string, tag = "1")]
    action: String,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Reply {
    #[prost(string, tag = "1")]
    report: String,
}

type Authorize = Arc<dyn Fn(&Request<()>) -> Result<(), Status> + Send + Sync>;

/// The server's side.
#[derive(Clone)]
pub struct UpgradeService {
    upgrader: Arc<Upgrader>,
    authorize: Authorize,
}

impl UpgradeService {
    /// Callers can run code as this service's user, so `authorize` must admit only current
    /// masters, and no witness. It runs before the request's body is read.
    pub fn new(
        upgrader: Arc<Upgrader>,
        authorize: impl Fn(&Request<()>) -> Result<(), Status> + Send + Sync + 'static,
    ) -> Self {
        Self { upgrader, authorize: Arc::new(authorize) }
    }
}

impl NamedService for UpgradeService {
    const NAME: &'static str = "barque.v1.Upgrades";
}

impl tower::Service<http::Request<Body>> for UpgradeService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let mut caller = Request::new(());
        caller.extensions_mut().clone_from(request.extensions());
        let admitted = if request.method() == http::Method::POST && request.uri().path() == METHOD {
            (self.authorize)(&caller)
        } else {
            Err(Status::unimplemented("no such method"))
        };
        let method = Method(Arc::clone(&self.upgrader));
        Box::pin(async move {
            if let Err(status) = admitted {
                return Ok(status.into_http::<Body>());
            }
            let mut grpc = tonic::server::Grpc::new(ProstCodec::<Reply, Call>::default());
            Ok(grpc.unary(method, request).await)
        })
    }
}

struct Method(Arc<Upgrader>);

impl UnaryService<Call> for Method {
    type Response = Reply;
    type Future = BoxFuture<'static, Result<Response<Reply>, Status>>;

    fn call(&mut self, request: Request<Call>) -> Self::Future {
        let (upgrader, Call { action, data }) = (Arc::clone(&self.0), request.into_inner());
        Box::pin(async move {
            let action = action.parse::<Action>().map_err(|error| Status::invalid_argument(error.to_string()))?;
            let report = upgrader.perform(action, data).await?;
            let report = serde_json::to_string(&report).map_err(|error| Status::internal(error.to_string()))?;
            Ok(Response::new(Reply { report }))
        })
    }
}

/// Has the service at the other end carry out an action, and returns its [`crate::Report`].
pub async fn call(channel: Channel, action: &Action, data: Bytes) -> Result<Value, Status> {
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let request = Request::new(Call { action: action.to_string(), data });
    let reply = client.unary(request, PathAndQuery::from_static(METHOD), ProstCodec::<Call, Reply>::default()).await?;
    serde_json::from_str(&reply.into_inner().report).map_err(|error| Status::internal(error.to_string()))
}
