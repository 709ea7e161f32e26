//! Sends signed requests, with timeouts and size limits.

use std::time::Duration;

use bytes::Bytes;
use reqwest::{RequestBuilder, Response};
use tokio::time::timeout;

use super::error::S3Error;

/// For a response's head, and for each piece of its body.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A page of a thousand keys is far smaller.
const MAX_DOCUMENT_BYTES: usize = 8 << 20;
const MAX_CODE_BYTES: usize = 64;

/// Sends a request. Any status but success is an error.
pub(super) async fn send(action: &'static str, request: RequestBuilder, wait: Duration) -> Result<Response, S3Error> {
    let response = timeout(wait, request.send()).await.map_err(|_| S3Error::Timeout)?.map_err(S3Error::unreachable)?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let body = document(response).await.unwrap_or_default();
    Err(S3Error::refused(action, status.as_u16(), error_code(&body).unwrap_or("no S3 error code")))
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

/// The text of an element, whatever the document's root is called: servers differ in that.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}

/// Only the code of an error is shown: the rest may quote the signed request.
pub(super) fn error_code(xml: &str) -> Option<&str> {
    element(xml, "Code").filter(|code| code.len() <= MAX_CODE_BYTES && code.bytes().all(|b| b.is_ascii_alphanumeric()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_error_code_is_taken_from_a_response() {
        assert_eq!(error_code("<Error>\n<Code>NoSuchBucket</Code><Message>m</Message></Error>"), Some("NoSuchBucket"));
        for other in ["", "<html>502</html>", "<Code>cut off", "<Code>two\nlines</Code>"] {
            assert_eq!(error_code(other), None, "{other}");
        }
    }
}
