//! Connections to the agent's port: the certificates are read for each, so that
//! new ones are shown and trusted at once.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use barque_config::AgentError;
use barque_node_client::Tls;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::AsyncBufReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{debug, warn};

/// Handshakes under way at once.
const MAX_HANDSHAKES: usize = 64;
/// A handshake that takes longer is given up, and so is a client that has said
/// nothing by then.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed accept (out of file descriptors, say).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The agent's side of TLS, from the files as they are now: a client's certificate
/// must be of the cluster. Those with a bearer token show none.
///
/// # Errors
/// When the files cannot be used.
pub(crate) fn config(tls: &Tls) -> Result<ServerConfig, AgentError> {
    let read = barque_node_client::tls::read;
    let wrong = |what: &'static str| move |error: String| AgentError::Certificates { what, problem: error };
    let parse = |pem: Vec<u8>, what: &'static str| {
        let chain: Result<Vec<CertificateDer<'static>>, _> = CertificateDer::pem_slice_iter(&pem).collect();
        chain.map_err(|error| wrong(what)(error.to_string()))
    };
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut roots = RootCertStore::empty();
    for authority in parse(read(&tls.ca)?, "authority")? {
        roots.add(authority).map_err(|error| wrong("authority")(error.to_string()))?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
        .allow_unauthenticated()
        .build()
        .map_err(|error| wrong("authority")(error.to_string()))?;
    let key = PrivateKeyDer::from_pem_slice(&read(&tls.key)?).map_err(|error| wrong("key")(error.to_string()))?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| wrong("certificate")(error.to_string()))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(parse(read(&tls.cert)?, "certificate")?, key)
        .map_err(|error| wrong("certificate")(error.to_string()))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// A stream of TLS connections; it ends accepting when it is
/// dropped.
pub(crate) fn incoming(listener: TcpListener, tls: Tls) -> ReceiverStream<TlsStream<TcpStream>> {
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
                    warn!(%error, "accepting a connection failed");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let (ready, tls) = (ready.clone(), tls.clone());
            tokio::spawn(async move {
                let (_slot, deadline) = (slot, Instant::now() + HANDSHAKE_TIMEOUT);
                // Most connections are the masters' probes, which send nothing and are not worth a key's parsing.
                if !matches!(timeout_at(deadline, tcp.peek(&mut [0])).await, Ok(Ok(1..))) {
                    return;
                }
                let config = match config(&tls) {
                    Ok(config) => config,
                    Err(error) => {
                        warn!(%error, "refusing a connection: cannot load the certificates");
                        return;
                    }
                };
                let _ = tcp.set_nodelay(true);
                let greeting = async {
                    let mut stream = TlsAcceptor::from(Arc::new(config)).accept(tcp).await?;
                    // HTTP/2 waits for a client's preface without limit, and pings only after it.
                    stream.fill_buf().await?;
                    io::Result::Ok(stream)
                };
                match timeout_at(deadline, greeting).await {
                    Ok(Ok(stream)) => {
                        let _ = ready.send(stream).await;
                    }
                    Ok(Err(error)) => debug!(%error, "a TLS handshake on the log port failed"),
                    Err(_) => debug!("handshake timed out on the log port"),
                }
            });
        }
    });
    ReceiverStream::new(stream)
}

#[cfg(test)]
mod tests {
    use rustls::ClientConfig;
    use rustls::pki_types::ServerName;
    use tokio::io::AsyncReadExt;
    use tokio::time::timeout;
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::test_certificates::certificates;

    /// Keeps out a socket that is held for ever by a master that vanished after its handshake.
    #[tokio::test]
    async fn a_client_that_is_silent_after_its_handshake_is_dropped() {
        let all = certificates();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let _accepted = incoming(listener, all.tls());
        let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate");
        let mut roots = RootCertStore::empty();
        roots.add(parse(&all.ca)).expect("an authority");
        let key = PrivateKeyDer::from_pem_slice(all.server.1.as_bytes()).expect("a key");
        let client = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![parse(&all.server.0)], key)
            .expect("they fit");
        let began = Instant::now();
        let tcp = TcpStream::connect(address).await.expect("connects");
        let name = ServerName::try_from("n").expect("a name");
        let mut silent = TlsConnector::from(Arc::new(client)).connect(name, tcp).await.expect("a handshake");
        timeout(Duration::from_mins(1), silent.read_u8()).await.expect("closed in time").expect_err("nothing is said");
        assert!(began.elapsed() >= HANDSHAKE_TIMEOUT, "it was dropped for another reason");
    }
}
