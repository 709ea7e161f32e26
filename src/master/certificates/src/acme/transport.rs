//! HTTPS to the CA, with a timeout and a size limit, for the ACME client.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use barque_outbound::{CallLimits, exchange};
use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{Request, StatusCode};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};
use reqwest::Client;

use super::error::{Error, Refusal};

/// A chain is a few kilobytes, and must fit into a Secret.
const LIMITS: CallLimits = CallLimits { timeout: Duration::from_secs(30), max_bytes: 256 << 10 };

/// A client that trusts the CAs in the file, or else the machine's.
pub fn client(ca_file: Option<&Path>) -> Result<Box<dyn HttpClient>, Error> {
    let builder = barque_outbound::client(ca_file, LIMITS.timeout).map_err(Error::CaFile)?;
    Ok(Box::new(Transport(builder.https_only(true).build()?)))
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
    let (parts, received) = exchange(&client, request, LIMITS).await.map_err(other)?.into_parts();
    let status = parts.status;
    if !status.is_success() {
        // The ACME client repeats a request whose nonce was bad, so it gets those responses. Of the others it
        // would lose `Retry-After`, and the status if there is no problem document.
        let problem = serde_json::from_slice::<Problem>(&received).ok();
        let is_bad_nonce =
            problem.as_ref().and_then(|it| it.r#type.as_deref()).is_some_and(|it| it.ends_with(":badNonce"));
        if status != StatusCode::BAD_REQUEST || !is_bad_nonce {
            let retry_after = parts.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
            return Err(other(Refusal::new(status.as_u16(), problem.as_ref(), retry_after.map(str::to_owned))));
        }
    }
    Ok(BytesResponse { parts, body: Box::new(received) })
}

#[cfg(test)]
#[path = "../../../../protocols/outbound/src/testing.rs"]
mod testing;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_ca_is_verified_like_any_outbound_server() {
        testing::check_verification(async |url: String, ca_file: std::path::PathBuf| {
            client(Some(&ca_file))?.request(Request::get(url).body(BodyWrapper::default())?).await?;
            Ok(())
        })
        .await;
    }
}
