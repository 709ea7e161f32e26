//! Finds out whether a master has refused our certificate. In TLS 1.3 it says so only after the handshake, and hyper
//! reports that as a closed connection.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIME: Duration = Duration::from_secs(3);

pub(crate) struct Probe {
    tls: Arc<ClientConfig>,
    name: Option<ServerName<'static>>,
    /// Then a broken request may have used an accepted connection, and a refusal says nothing about its outcome.
    was_accepted: AtomicBool,
}

impl Probe {
    pub fn new(mut tls: ClientConfig, name: Option<ServerName<'static>>) -> Arc<Self> {
        // An HTTP/2 server speaks first, so a success is quick too.
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Arc::new(Self { tls: Arc::new(tls), name, was_accepted: AtomicBool::new(false) })
    }

    pub fn note_response(&self) {
        self.was_accepted.store(true, Ordering::Relaxed);
    }

    /// As [`Self::alert`], after a request has had time for its response. A request whose connection is refused
    /// just as it is sent sometimes gets no error from hyper, and would wait for its whole timeout.
    pub async fn late_alert(&self, url: &reqwest::Url) -> Option<io::Error> {
        tokio::time::sleep(RESPONSE_TIME).await;
        self.alert(url).await
    }

    /// The alert that a new connection gets, if any.
    pub async fn alert(&self, url: &reqwest::Url) -> Option<io::Error> {
        if self.was_accepted.load(Ordering::Relaxed) || !self.tls.client_auth_cert_resolver.has_certs() {
            return None;
        }
        let (host, port) = (url.host_str()?.trim_matches(['[', ']']), url.port_or_known_default()?);
        let name = self.name.clone().or_else(|| ServerName::try_from(host.to_owned()).ok())?;
        let connect = async {
            let stream = TcpStream::connect((host, port)).await?;
            TlsConnector::from(Arc::clone(&self.tls)).connect(name, stream).await?.read_u8().await
        };
        let error = tokio::time::timeout(TIMEOUT, connect).await.ok()?.err()?;
        matches!(error.get_ref()?.downcast_ref(), Some(rustls::Error::AlertReceived(_))).then_some(error)
    }
}
