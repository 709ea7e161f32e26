//! What carries requests from master to master: HTTP/2 over TLS over TCP, or
//! something that somebody else provides, a simulated network above all.

use std::io;
use std::sync::Arc;

use barque_raft_model::tls::PeerTls;
use barque_store::MasterId;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::client::conn::http2::SendRequest;
use tonic::body::Body;

/// Why a request got no answer.
pub type WireError = Box<dyn std::error::Error + Send + Sync>;

/// How masters reach each other.
#[derive(Clone)]
pub enum Wiring {
    /// Over TCP, with certificates for both ends.
    Tls(PeerTls),
    /// Over another network, which vouches for who is who.
    Other(Arc<dyn Wires>),
}

impl From<PeerTls> for Wiring {
    fn from(tls: PeerTls) -> Self {
        Self::Tls(tls)
    }
}

/// An established connection, and what completes when it breaks.
pub type Connected = (Arc<dyn Wire>, BoxFuture<'static, Result<(), WireError>>);

/// One master's access to a network other than TCP.
pub trait Wires: Send + Sync {
    /// Connects to a master. An error of the kind `ConnectionRefused` says
    /// that nobody listens there.
    fn connect(&self, to: MasterId, address: &str) -> BoxFuture<'static, io::Result<Connected>>;
}

/// An established connection.
pub trait Wire: Send + Sync {
    /// Sends a request and waits for the head of its answer.
    fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, WireError>>;

    /// Whether it has broken.
    fn is_closed(&self) -> bool;
}

/// Who sends a request. A network other than TCP attaches it to the requests
/// that it delivers; over TCP the certificate says it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller(pub MasterId);

/// HTTP/2 over TLS.
pub(crate) struct Http2(pub SendRequest<Body>);

impl Wire for Http2 {
    fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, WireError>> {
        let answer = self.0.clone().send_request(request);
        async move { Ok(answer.await?.map(Body::new)) }.boxed()
    }

    fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}
