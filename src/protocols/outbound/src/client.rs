//! Builds the HTTP client, and bounds the time and size of responses.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use http_body_util::BodyExt as _;
use reqwest::{Client, ClientBuilder, Proxy, redirect};
use rustls::ClientConfig;

use crate::error::OutboundError;
use crate::gather::{GatherError, gather};
use crate::proxy::Proxies;
use crate::tls::{Trust, client_config, config_also_trusting, read_ca_file};

/// Covers DNS, TCP, a proxy's tunnel and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// What is sent, and what may come back.
#[derive(Debug, Clone, Copy)]
pub struct CallLimits {
    /// Until the whole answer is here.
    pub timeout: Duration,
    /// Bytes of the answer's body.
    pub max_bytes: usize,
}

impl CallLimits {
    /// Waits for a response and its whole body, within these limits.
    pub async fn receive<B>(
        self,
        response: impl Future<Output = Result<Response<B>, OutboundError>>,
    ) -> Result<Response<Bytes>, OutboundError>
    where
        B: Body<Data = Bytes>,
        B::Error: Error,
    {
        let whole = async {
            let (parts, body) = response.await?.into_parts();
            match gather(body, self.max_bytes).await {
                Ok(bytes) => Ok(Response::from_parts(parts, bytes)),
                Err(GatherError::TooLarge) => Err(OutboundError::TooLarge { limit: self.max_bytes }),
                Err(GatherError::Broken(error)) => Err(OutboundError::broken(&error)),
            }
        };
        tokio::time::timeout(self.timeout, whole).await.unwrap_or(Err(OutboundError::DeadlineExceeded))
    }
}

/// A client that trusts the CAs in the file, or else the machine's, and uses [`Proxies::if_for_all`].
/// It follows no redirects. `timeout` limits the wait for a response's head, and for each piece of its body.
pub fn client(ca_file: Option<&Path>, timeout: Duration) -> Result<ClientBuilder, OutboundError> {
    let trust =
        ca_file.map(read_ca_file).transpose()?.map_or(Trust::System, |pem| Trust::Bundle(pem.as_bytes().into()));
    Ok(client_with(client_config(&trust, None, None, true)?, Proxies::from_environment().if_for_all(), timeout))
}

/// Like [`client`], for a mix of public and private servers: it trusts `ca_pem` besides the machine's CAs.
pub fn client_also_trusting(ca_pem: Option<&str>, timeout: Duration) -> Result<ClientBuilder, OutboundError> {
    Ok(client_with(config_also_trusting(ca_pem)?, Proxies::from_environment().if_for_all(), timeout))
}

/// Like [`client`], with TLS settings from [`client_config`].
#[expect(clippy::disallowed_methods, reason = "this is the outbound client")]
pub fn client_with(tls: ClientConfig, proxies: Proxies, timeout: Duration) -> ClientBuilder {
    Client::builder()
        .tls_backend_preconfigured(tls)
        .proxy(Proxy::custom(move |url| proxies.for_url(url).cloned()))
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(timeout)
}

/// Sends a request to an absolute URI and waits for the whole response, whatever its status.
pub async fn exchange<B>(
    client: &Client,
    request: Request<B>,
    limits: CallLimits,
) -> Result<Response<Bytes>, OutboundError>
where
    B: Body<Data = Bytes>,
    B::Error: Error,
{
    let failed = |error: reqwest::Error| {
        if error.is_timeout() && !error.is_connect() {
            OutboundError::DeadlineExceeded
        } else {
            OutboundError::broken(&error)
        }
    };
    let response = async {
        let (parts, body) = request.into_parts();
        let body = body.collect().await.map_err(|error| OutboundError::broken(&error))?.to_bytes();
        let request = reqwest::Request::try_from(Request::from_parts(parts, body)).map_err(failed)?;
        client.execute(request).await.map(Response::<reqwest::Body>::from).map_err(failed)
    };
    limits.receive(response).await
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::testing::{check_verification, server};

    const TIMEOUT: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn servers_are_verified() {
        check_verification(async |url: String, ca_file: std::path::PathBuf| {
            client(Some(&ca_file), TIMEOUT)?.build()?.get(url).send().await?;
            Ok(())
        })
        .await;
        check_verification(async |url: String, ca_file: std::path::PathBuf| {
            client_also_trusting(Some(&read_ca_file(&ca_file)?), TIMEOUT)?.build()?.get(url).send().await?;
            Ok(())
        })
        .await;
    }

    #[tokio::test]
    async fn a_stalled_server_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = client(None, Duration::from_millis(100)).unwrap().build().unwrap();
        let sent = client.get(format!("http://{}", listener.local_addr().unwrap())).send().await;
        assert!(sent.unwrap_err().is_timeout());
    }

    #[tokio::test]
    async fn a_proxy_tunnels_to_a_server_with_another_name() {
        let (address, pem) = server("hooks.test").await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            while stream.read_line(&mut String::new()).await.unwrap() > 2 {}
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut stream, &mut TcpStream::connect(address).await.unwrap()).await;
        });
        let tls = client_config(&Trust::Bundle(pem.as_bytes().into()), None, Some("hooks.test"), true).unwrap();
        let proxies = Proxies::from_variables(|name| (name == "HTTPS_PROXY").then(|| proxy.clone()));
        let client = client_with(tls, proxies, TIMEOUT).build().unwrap();
        assert!(client.get("https://behind.test").send().await.unwrap().status().is_success());
    }
}
