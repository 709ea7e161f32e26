//! HTTPS to the CA, with a timeout and a size limit, for the ACME client.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use barque_process::files;
use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};
use reqwest::{Certificate, Client, redirect};

use super::error::{Error, Refusal};

const TIMEOUT: Duration = Duration::from_secs(30);
/// A chain is a few kilobytes, and must fit into a Secret.
const MAX_RESPONSE_BYTES: usize = 256 << 10;

/// A client that trusts the CAs in the file, or else the machine's.
pub fn client(ca_file: Option<&Path>) -> Result<Box<dyn HttpClient>, Error> {
    let mut builder = Client::builder().https_only(true).timeout(TIMEOUT).redirect(redirect::Policy::none()).no_proxy();
    if let Some(path) = ca_file {
        let roots = Certificate::from_pem_bundle(files::read_text(path)?.as_bytes())?;
        if roots.is_empty() {
            return Err(Error::EmptyCaFile);
        }
        builder = builder.tls_certs_only(roots);
    }
    Ok(Box::new(Transport(builder.build()?)))
}

struct Transport(Client);

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        Box::pin(send(self.0.clone(), request))
    }
}

fn other(error: impl std::error::Error + Send + Sync + 'static) -> instant_acme::Error {
    instant_acme::Error::Other(Box::new(error))
}

async fn send(client: Client, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, instant_acme::Error> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(other)?.to_bytes();
    let mut request = client.request(head.method, head.uri.to_string()).headers(head.headers);
    if !body.is_empty() {
        request = request.body(body);
    }
    let mut response = request.send().await.map_err(other)?;
    let mut received = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(other)? {
        received.extend_from_slice(&chunk);
        if received.len() > MAX_RESPONSE_BYTES {
            return Err(instant_acme::Error::Other("the response is too large".into()));
        }
    }
    let status = response.status();
    if !status.is_success() {
        // The ACME client repeats a request whose nonce was bad, so it gets those responses. Of the others it
        // would lose `Retry-After`, and the status if there is no problem document.
        let problem = serde_json::from_slice::<Problem>(&received).ok();
        let is_bad_nonce =
            problem.as_ref().and_then(|it| it.r#type.as_deref()).is_some_and(|it| it.ends_with(":badNonce"));
        if status != StatusCode::BAD_REQUEST || !is_bad_nonce {
            let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
            return Err(other(Refusal::new(status.as_u16(), problem.as_ref(), retry_after.map(str::to_owned))));
        }
    }
    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = status;
    parts.headers = std::mem::take(response.headers_mut());
    Ok(BytesResponse { parts, body: Box::new(Bytes::from(received)) })
}
