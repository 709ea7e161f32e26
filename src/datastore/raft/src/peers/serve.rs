//! Accepting mTLS connections for the cluster port: handshakes run side by
//! side, with bounds on their number and duration, so that one silent client
//! holds up nobody.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use barque_raft_model::tls::PeerTls;
use tokio::io::AsyncBufReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{debug, warn};

/// Handshakes under way at once.
const MAX_HANDSHAKES: usize = 256;
/// A handshake that takes longer is given up, and so is a client that has said
/// nothing by then.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed accept (out of file descriptors, say).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A stream of authenticated connections for tonic's
/// `Router::serve_with_incoming`. It ends accepting when it is dropped.
#[must_use]
pub fn incoming(listener: TcpListener, tls: PeerTls) -> ReceiverStream<io::Result<TlsStream<TcpStream>>> {
    let (ready, stream) = mpsc::channel(16);
    let slots = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    tokio::spawn(async move {
        loop {
            let slot = tokio::select! {
                () = ready.closed() => return,
                slot = Arc::clone(&slots).acquire_owned() => slot,
            };
            let accepted = tokio::select! {
                () = ready.closed() => return,
                accepted = listener.accept() => accepted,
            };
            let tcp = match accepted {
                Ok((tcp, _)) => tcp,
                Err(error) => {
                    warn!(%error, "accepting a peer connection failed");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let acceptor = TlsAcceptor::from(tls.server());
            let ready = ready.clone();
            tokio::spawn(async move {
                let _slot = slot;
                let _ = tcp.set_nodelay(true);
                let greeting = async {
                    let mut stream = acceptor.accept(tcp).await?;
                    // HTTP/2 waits for a client's preface without limit, and pings only after it.
                    stream.fill_buf().await?;
                    io::Result::Ok(stream)
                };
                match timeout(HANDSHAKE_TIMEOUT, greeting).await {
                    Ok(Ok(stream)) => {
                        let _ = ready.send(Ok(stream)).await;
                    }
                    Ok(Err(error)) => debug!(%error, "a TLS handshake on the cluster port failed"),
                    Err(_) => debug!("a handshake on the cluster port timed out"),
                }
            });
        }
    });
    ReceiverStream::new(stream)
}
