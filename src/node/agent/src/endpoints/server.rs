//! HTTP on the agent's port. Anybody may connect, so connections of clients other than
//! masters are limited in number and age, and never reach the gRPC service.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use barque_node_client::allowed_masters::master_id;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::server::Connected as _;
use tower::ServiceExt as _;

use super::Endpoints;

const MAX_MASTER_STREAMS: u32 = 1000;
const MAX_CLIENT_STREAMS: u32 = 8;
const MAX_CLIENTS: usize = 128;
const MAX_HEADER_BYTES: u32 = 32 << 10;
const KEEPALIVE: Duration = Duration::from_secs(10);
/// A client is disconnected unless a request has succeeded by then.
const FIRST_SUCCESS_TIMEOUT: Duration = Duration::from_secs(10);
/// After this it must shake hands again, which checks its certificate's expiry.
const MAX_CLIENT_AGE: Duration = Duration::from_mins(10);
/// For requests in progress on a connection that is being closed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// See the module.
pub(crate) struct Server {
    pub grpc: Routes,
    pub endpoints: Endpoints,
    pub shutdown: CancellationToken,
}

impl Server {
    /// Serves until the shutdown.
    pub async fn run(self, mut connections: impl Stream<Item = TlsStream<TcpStream>> + Unpin) {
        let (server, tasks, clients) = (Arc::new(self), TaskTracker::new(), Arc::new(Semaphore::new(MAX_CLIENTS)));
        while let Some(Some(stream)) = server.shutdown.run_until_cancelled(connections.next()).await {
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
            let certificate = chain.first().map(|der| Bytes::copy_from_slice(der));
            let is_master = certificate.as_deref().and_then(master_id).is_some();
            let Ok(slot) = (!is_master).then(|| Arc::clone(&clients).try_acquire_owned()).transpose() else {
                tracing::debug!("too many clients on the agent's port");
                continue;
            };
            let connection = Arc::clone(&server).connection(stream, certificate, is_master);
            tasks.spawn(async move {
                connection.await;
                drop(slot);
            });
        }
        drop(connections);
        tasks.close();
        tasks.wait().await;
    }

    async fn connection(self: Arc<Self>, stream: TlsStream<TcpStream>, certificate: Option<Bytes>, is_master: bool) {
        let succeeded = Arc::new(AtomicBool::new(false));
        let state = (Arc::clone(&self), stream.connect_info(), certificate, Arc::clone(&succeeded));
        let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
            let (server, peer, certificate, succeeded) = state.clone();
            async move {
                if request.uri().path().starts_with("/barque.v1.") {
                    if !is_master {
                        return Ok(Status::permission_denied("only current masters may open streams").into_http());
                    }
                    request.extensions_mut().insert(peer);
                    return server.grpc.clone().oneshot(request).await;
                }
                let response = server.endpoints.respond(&request.into_parts().0, certificate).await;
                succeeded.fetch_or(response.status().is_success(), Ordering::Relaxed);
                Ok::<Response<Body>, Infallible>(response.map(Body::new))
            }
        });
        let mut builder = Builder::new(TokioExecutor::new());
        builder.http1().max_buf_size(MAX_HEADER_BYTES as usize);
        builder
            .http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEPALIVE)
            .max_header_list_size(MAX_HEADER_BYTES)
            .max_concurrent_streams(if is_master { MAX_MASTER_STREAMS } else { MAX_CLIENT_STREAMS });
        let mut connection = Box::pin(builder.serve_connection(TokioIo::new(stream), service));
        let expired = async {
            sleep(FIRST_SUCCESS_TIMEOUT).await;
            if succeeded.load(Ordering::Relaxed) {
                sleep(MAX_CLIENT_AGE).await;
            }
        };
        tokio::select! {
            result = connection.as_mut() => {
                if let Err(error) = result {
                    tracing::debug!(%error, "a connection to the agent's port failed");
                }
                return;
            }
            () = expired, if !is_master => {}
            () = self.shutdown.cancelled() => {}
        }
        connection.as_mut().graceful_shutdown();
        let _ = timeout(DRAIN_TIMEOUT, connection).await;
    }
}
