//! A shell's WebSocket, passed through to a master byte for byte.
//!
//! Unlike a watch, it stays with its master when the console switches to another: a shell
//! cannot be resumed, and needs no quorum once it runs. TCP keepalive detects a dead master.

use http::HeaderMap;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use crate::console::guard::subprotocols;

/// The Kubernetes channel protocols that a request offers, if any. The session key is left out.
pub fn channel_protocols(headers: &HeaderMap) -> Option<String> {
    let channels: Vec<_> = subprotocols(headers).filter(|name| name.ends_with("channel.k8s.io")).collect();
    (!channels.is_empty()).then(|| channels.join(", "))
}

/// Joins the browser's connection with that of a master's `101` response, until both have ended.
pub async fn splice(browser: OnUpgrade, master: reqwest::Response) {
    if let (Ok(browser), Ok(mut master)) = tokio::join!(browser, master.upgrade()) {
        // The page reports any failure as a lost connection.
        let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(browser), &mut master).await;
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use http::header::SEC_WEBSOCKET_PROTOCOL;

    use super::*;

    fn offering(list: &'static str) -> Option<String> {
        let mut headers = HeaderMap::new();
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(list));
        channel_protocols(&headers)
    }

    /// Keeps out a session key, or a token that the page chose, on its way to a master.
    #[test]
    fn only_channel_protocols_pass() {
        let offered = offering("v5.channel.k8s.io,5f0c, base64url.bearer.authorization.k8s.io.YQ, v4.channel.k8s.io");
        assert_eq!(offered.as_deref(), Some("v5.channel.k8s.io, v4.channel.k8s.io"));
        assert_eq!(offering("5f0c"), None);
    }
}
