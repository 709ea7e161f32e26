//! Connections: TLS, HTTP/1.1 and HTTP/2, limits on all of it, and a stop
//! that lets everybody finish.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::fmt::rfc2822::DateTimePrinter;
use barque_pipeline::auth::User;
use barque_pipeline::auth::authn::user_of_certificate;
use barque_pipeline::auth::token::jwt::MAX_TOKEN_BYTES;
use barque_pki::front_proxy::Standing;
use barque_pki::handshake::ServerTls;
use barque_pki::revocation::{Credential, Monitor};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::cork::Corked;
use super::expiry::{Expiring, Expiry};
use super::leave::Departure;
use super::limits::Slot;
use super::stall::StallGuard;
use super::{Api, PeerAddress, PeerProxy, PeerUser};
use crate::options::ServerOptions;

/// Pause after an accept that failed for want of resources.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Largest head of an HTTP/1 request and largest header list of an HTTP/2 one.
/// The longest token fits even as a WebSocket subprotocol, where base64 adds a third.
const MAX_HEAD_BYTES: usize = MAX_TOKEN_BYTES + (64 << 10);
/// Most headers of a request. Front proxies send one for each group of a user.
const MAX_HEADERS: usize = 128;
/// HTTP/2 pings that find dead peers.
const PING_PERIOD: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// The response to a request without TLS. The end of the connection ends it.
const HTTPS_ONLY: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    This is Barque's API, which needs https:// instead of http://\n";

/// Serves the API until `shutdown`, then drains: `/readyz` fails first, after
/// the notice period watches end and connections are told to go, after the
/// drain time-out they are cut.
///
/// Client certificates are optional; the configuration's verifier decides
/// which are valid.
///
/// Connections are given to `runtimes` in turn and stay there; without any they
/// are served where this runs. Where each runtime has one thread, the tasks of a
/// connection wake no other one.
///
/// # Errors
/// When the listener breaks for good.
pub async fn serve(
    listener: TcpListener,
    tls: ServerTls,
    api: Arc<Api>,
    runtimes: Vec<Handle>,
    shutdown: CancellationToken,
) -> io::Result<()> {
    serve_boxed(listener, tls, api, runtimes, shutdown).await
}

/// A future is compiled in each crate that polls it, with that crate's optimization level, and this one
/// contains the whole path of a request. Behind a trait object it is compiled once, here.
#[inline(never)]
fn serve_boxed(
    listener: TcpListener,
    tls: ServerTls,
    api: Arc<Api>,
    runtimes: Vec<Handle>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(accept_connections(listener, tls, api, runtimes, shutdown))
}

async fn accept_connections(
    listener: TcpListener,
    tls: ServerTls,
    api: Arc<Api>,
    runtimes: Vec<Handle>,
    shutdown: CancellationToken,
) -> io::Result<()> {
    // A socket wakes the runtime that has registered it: it must be the one that uses it.
    let listener = TcpListener::from_std(listener.into_std()?)?;
    let runtimes = if runtimes.is_empty() { vec![Handle::current()] } else { runtimes };
    let mut turn = 0;
    let monitor = Arc::new(Monitor::start(Arc::clone(api.pipeline.store().view()), Duration::ZERO));
    let mut connections = JoinSet::new();
    let notice = async {
        shutdown.cancelled().await;
        api.begin_drain();
        tokio::time::sleep(api.options.drain_notice).await;
    };
    tokio::pin!(notice);
    let mut begin = |connections: &mut JoinSet<()>, stream: TcpStream, address: SocketAddr| {
        let Some(slot) = api.limits.accept() else {
            api.metrics.refused_connections.inc();
            return;
        };
        let (acceptor, api) = (tls.acceptor(), Arc::clone(&api));
        let monitor = Arc::clone(&monitor);
        let stream = stream.into_std();
        let serving = async move {
            let _counted = api.metrics.connection();
            match stream.and_then(TcpStream::from_std) {
                Ok(stream) => tokio::select! {
                    biased;
                    () = connection(stream, address, acceptor, &api, &monitor, &slot) => {}
                    () = slot.evicted.cancelled() => {
                        api.metrics.refused_connections.inc();
                    }
                },
                Err(error) => debug!(%error, "cannot register an accepted connection"),
            }
        };
        turn = (turn + 1) % runtimes.len();
        connections.spawn_on(serving, &runtimes[turn]);
    };
    let result = loop {
        let accepted = tokio::select! {
            () = &mut notice => break Ok(()),
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, address)) => begin(&mut connections, stream, address),
            Err(error) if is_of_one_connection(&error) => {}
            Err(error) if is_of_resources(&error) => {
                warn!(%error, "cannot accept connections; retrying");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            Err(error) => break Err(error),
        }
    };
    // Who has connected by now is served yet.
    while let Some(Ok((stream, address))) = listener.accept().now_or_never() {
        begin(&mut connections, stream, address);
    }
    drop(listener);
    api.begin_drain();
    api.end_streams();
    api.shedding.closing.cancel();
    let gone = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(api.options.drain_timeout, gone).await.is_err() {
        info!(connections = connections.len(), "drain timed out; closing the remaining connections");
    }
    connections.shutdown().await;
    result
}

fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted)
}

/// Out of file descriptors or memory: it passes.
fn is_of_resources(error: &io::Error) -> bool {
    const ENOMEM: i32 = 12;
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    const ENOBUFS: i32 = 105;
    matches!(error.raw_os_error(), Some(ENOMEM | ENFILE | EMFILE | ENOBUFS))
}

/// Responds to a client that has left out TLS. An HTTP method begins with a capital letter, and no TLS record does.
async fn refuse_plain_http(mut stream: TcpStream) -> io::Result<TcpStream> {
    let mut first = [0_u8];
    stream.peek(&mut first).await?;
    if !first[0].is_ascii_uppercase() {
        return Ok(stream);
    }
    stream.write_all(HTTPS_ONLY).await?;
    stream.shutdown().await?;
    // Closing with unread input would reset the connection, and the client might lose the response.
    tokio::io::copy(&mut stream.take(MAX_HEAD_BYTES as u64), &mut tokio::io::sink()).await?;
    Err(io::Error::new(io::ErrorKind::InvalidData, "the client sent plain HTTP"))
}

/// The stream is boxed: it is large, and every future that it passes through
/// would keep room for it.
async fn handshake(
    stream: TcpStream,
    acceptor: TlsAcceptor,
    api: &Api,
) -> Option<Box<TlsStream<StallGuard<TcpStream>>>> {
    let options = &api.options;
    if let Err(error) = stream.set_nodelay(true) {
        debug!(%error, "cannot set TCP_NODELAY");
    }
    let accepting = async {
        let stream = refuse_plain_http(stream).await?;
        acceptor.accept(StallGuard::new(stream, options.write_stall_timeout)).await
    };
    match tokio::time::timeout(options.handshake_timeout, accepting).await {
        Ok(Ok(stream)) => return Some(Box::new(stream)),
        Ok(Err(error)) => debug!(%error, "TLS handshake failed"),
        Err(_) => debug!("TLS handshake timed out"),
    }
    api.metrics.handshake_failures.inc();
    None
}

/// A task keeps room for the largest of its stages as long as it lives, so the
/// stages are boxed: the handshake, and either protocol.
async fn connection(
    stream: TcpStream,
    address: SocketAddr,
    acceptor: TlsAcceptor,
    api: &Arc<Api>,
    monitor: &Monitor,
    slot: &Arc<Slot>,
) {
    let options = &api.options;
    let Some(stream) = Box::pin(handshake(stream, acceptor, api)).await else { return };
    let (_, session) = stream.get_ref();
    let chain = session.peer_certificates().unwrap_or_default();
    let standing = standing(api, chain);
    let user: Option<Arc<User>> =
        chain.first().filter(|_| standing.client).and_then(user_of_certificate).map(|user| api.peers.share(user));
    let credential = chain.first().and_then(|der| Credential::from_der(der)).map(Arc::new);
    let is_http2 = session.alpn_protocol() == Some(b"h2");
    let expiry = Expiry::of_connection(chain.first(), api.pipeline.world());
    let certificate_end = expiry.get();
    let stream = Box::new(Expiring::new(monitor.watch(stream, credential.clone()), Arc::clone(&expiry)));
    let departure = Departure::new(&api.shedding.connections(), &api.draining, options, is_http2, api.pipeline.world());
    let departure = Arc::new(departure);
    let (answering, asked, slot) = (Arc::clone(api), Arc::clone(&departure), Arc::clone(slot));
    let service = service_fn(move |mut request: Request<Incoming>| {
        asked.asked();
        if let Some(end) = certificate_end {
            answering.metrics.certificate_used(end.saturating_sub(answering.pipeline.world().now().as_second()));
        }
        request.extensions_mut().insert(PeerAddress(address));
        request.extensions_mut().insert(Arc::clone(&expiry));
        let uncharged = (!slot.is_charged()).then(|| Arc::clone(&slot));
        if let Some(slot) = &uncharged {
            request.extensions_mut().insert(Arc::clone(slot));
        }
        // Commands and the console choose their master themselves.
        let is_shed = answering.shedding.closes_connections() && request.uri().path().starts_with("/api");
        if standing.proxy {
            request.extensions_mut().insert(PeerProxy);
        }
        if let Some(credential) = &credential {
            request.extensions_mut().insert(Arc::clone(credential));
        }
        if let Some(user) = &user {
            request.extensions_mut().insert(PeerUser(Arc::clone(user)));
        }
        // `barque doctor` reads the clock this way. The date that hyper caches never goes back.
        let date = if request.method() == http::Method::HEAD { date(&answering) } else { None };
        let (answer, asked) = (answering.respond(request), Arc::clone(&asked));
        async move {
            let mut response = answer.await;
            let is_over_share =
                response.status() == StatusCode::TOO_MANY_REQUESTS && uncharged.is_some_and(|slot| !slot.is_charged());
            asked.answered(&mut response, is_shed || is_over_share);
            if let Some(date) = date {
                response.headers_mut().insert(http::header::DATE, date);
            }
            Ok::<_, std::convert::Infallible>(response)
        }
    });
    let ended = if is_http2 {
        let served = Box::pin(http2_builder(options).serve_connection(TokioIo::new(Corked::new(stream)), service));
        see_off(served, &departure, |served| served.graceful_shutdown()).await
    } else {
        let served = Box::pin(http1_builder(options).serve_connection(TokioIo::new(stream), service).with_upgrades());
        see_off(served, &departure, |served| served.graceful_shutdown()).await
    };
    if let Err(error) = ended {
        debug!(%error, "connection ended");
    }
}

fn date(api: &Api) -> Option<http::HeaderValue> {
    DateTimePrinter::new().timestamp_to_rfc9110_string(&api.pipeline.world().now()).ok()?.parse().ok()
}

/// Serves a connection to its end, and tells it to go when that is due.
async fn see_off<C>(mut served: Pin<Box<C>>, departure: &Departure, tell: fn(Pin<&mut C>)) -> hyper::Result<()>
where
    C: Future<Output = hyper::Result<()>>,
{
    tokio::select! {
        ended = served.as_mut() => return ended,
        () = departure.due() => {}
    }
    tell(served.as_mut());
    tokio::select! {
        ended = served.as_mut() => ended,
        () = departure.unused() => Ok(()),
    }
}

/// What the certificates of a connection are good for, once the handshake has
/// accepted them.
fn standing(api: &Api, chain: &[CertificateDer<'_>]) -> Standing {
    let Some(proxy) = &api.front_proxy else { return Standing { client: true, proxy: false } };
    let seconds = u64::try_from(api.pipeline.world().now().as_second()).unwrap_or_default();
    proxy.standing(chain, UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
}

fn http1_builder(options: &ServerOptions) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(options.header_read_timeout)
        .max_buf_size(MAX_HEAD_BYTES)
        .max_headers(MAX_HEADERS)
        .half_close(false);
    builder
}

fn http2_builder(options: &ServerOptions) -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(options.stream_window_bytes)
        .initial_connection_window_size(options.stream_window_bytes.saturating_mul(4))
        .max_concurrent_streams(options.max_streams_per_connection)
        .max_header_list_size(MAX_HEAD_BYTES as u32)
        .max_send_buf_size(options.stream_window_bytes as usize)
        .keep_alive_interval(PING_PERIOD)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out: room for a handshake, or for the other protocol, in every open
    /// connection.
    #[test]
    fn the_future_of_a_connection_is_small() {
        fn size<A, B, C, D, E, G, F>(_: impl FnOnce(A, B, C, D, E, G) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = size(connection);
        assert!(bytes <= 1_024, "{bytes}");
    }
}
