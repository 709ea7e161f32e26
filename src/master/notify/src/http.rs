//! Requests to a receiver's URL.

use barque_input::Problem;
use barque_outbound::OutboundError;
use reqwest::{Client, Method, RequestBuilder, Url};

use crate::error::SendError;
use crate::file::HttpConfig;

pub struct Endpoint {
    client: Client,
    url: Url,
    bearer_token: Option<String>,
}

impl Endpoint {
    pub fn new(HttpConfig { url, bearer_token }: HttpConfig, client: &Client) -> Result<Self, Problem> {
        let url = Url::parse(&url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url =
            url.ok_or_else(|| Problem::new("url", "expected a valid URL that begins with https:// or http://"))?;
        if url.path().trim_end_matches('/').ends_with("/api/v2/alerts") {
            let why = "this is Alertmanager's own API. Barque sends what Alertmanager sends, not what it receives: \
                       name the webhook behind it, or use Prometheus with Barque's alert rules";
            return Err(Problem::new("url", why));
        }
        if let Some(token) = &bearer_token {
            if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(Problem::new("bearerToken", "expected ASCII text without spaces or line breaks"));
            }
            if !url.username().is_empty() || url.password().is_some() {
                return Err(Problem::new("bearerToken", "cannot be combined with credentials in the URL"));
            }
        }
        Ok(Self { client: client.clone(), url, bearer_token })
    }

    /// reqwest moves a URL's credentials into a header.
    pub fn request(&self, method: Method) -> RequestBuilder {
        let request = self.client.request(method, self.url.clone());
        match &self.bearer_token {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }
}

/// The response's body is never read.
pub async fn send(request: RequestBuilder) -> Result<(), SendError> {
    match request.send().await {
        Ok(response) if response.status().is_success() => Ok(()),
        Ok(response) => Err(SendError::Http(response.status().as_u16())),
        Err(error) => Err(SendError::Transport(OutboundError::broken(&error.without_url()).to_string())),
    }
}
