//! Sends signed requests, with timeouts and size limits.

use std::time::Duration;

use barque_model::backoff::Backoff;
use bytes::Bytes;
use reqwest::{RequestBuilder, Response};
use rusty_s3::Credentials;
use tokio::time::timeout;

use super::error::S3Error;
use super::refusal::refusal;

/// For a response's head, and for each piece of its body.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A page of a thousand keys is far smaller.
const MAX_DOCUMENT_BYTES: usize = 8 << 20;
/// Some services shed load with these, and expect another attempt.
const TEMPORARY: [u16; 6] = [408, 429, 500, 502, 503, 504];
const RETRIES: u32 = 3;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(1));

pub(super) fn refused(action: &'static str, status: u16, body: &str, credentials: &Credentials) -> S3Error {
    refusal(action, status, body, &[credentials.key(), credentials.secret(), credentials.token().unwrap_or_default()])
}

/// Sends a request. Any status but success is an error.
pub(super) async fn send(
    action: &'static str,
    mut request: RequestBuilder,
    wait: Duration,
    credentials: &Credentials,
) -> Result<Response, S3Error> {
    let mut retries = 0;
    loop {
        let again = request.try_clone().filter(|_| retries < RETRIES);
        let response =
            timeout(wait, request.send()).await.map_err(|_| S3Error::Timeout)?.map_err(S3Error::unreachable)?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let Some(again) = again.filter(|_| TEMPORARY.contains(&status.as_u16())) else {
            return Err(refused(action, status.as_u16(), &document(response).await.unwrap_or_default(), credentials));
        };
        tokio::time::sleep(BACKOFF.delay(retries)).await;
        (request, retries) = (again, retries + 1);
    }
}

pub(super) async fn next_chunk(response: &mut Response) -> Result<Option<Bytes>, S3Error> {
    timeout(RESPONSE_TIMEOUT, response.chunk()).await.map_err(|_| S3Error::Timeout)?.map_err(S3Error::unreachable)
}

/// A body of XML.
pub(super) async fn document(mut response: Response) -> Result<String, S3Error> {
    let mut body = Vec::new();
    while let Some(chunk) = next_chunk(&mut response).await? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_DOCUMENT_BYTES {
            return Err(S3Error::Invalid("it is too large"));
        }
    }
    String::from_utf8(body).map_err(|_| S3Error::Invalid("it is not text"))
}
