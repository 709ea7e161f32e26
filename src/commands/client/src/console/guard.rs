//! Who may use the listener. Other local users and any web page can reach loopback,
//! so API requests carry a random session key. It is no cookie: browsers would send
//! that to every other port of the host, and with requests of other pages.

use std::net::SocketAddr;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use http::header::{AUTHORIZATION, HOST, HeaderMap, HeaderName, ORIGIN, SEC_WEBSOCKET_PROTOCOL};

/// Holds the session key.
pub struct Guard {
    key: String,
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// The subprotocols that a WebSocket offers.
pub fn subprotocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let list = text(headers, &SEC_WEBSOCKET_PROTOCOL).unwrap_or_default();
    list.split(',').map(str::trim)
}

/// Refuses other pages, and names that were rebound to loopback. Any port passes, for `ssh -L`.
pub fn is_same_origin(headers: &HeaderMap) -> bool {
    let Some(host) = text(headers, &HOST) else { return false };
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let own = format!("http://{host}");
    matches!(name, "127.0.0.1" | "localhost") && headers.get(ORIGIN).is_none_or(|origin| origin == own.as_str())
}

impl Guard {
    pub fn generate() -> Self {
        Self { key: barque_model::hex::encode(&rand::random::<[u8; 24]>()) }
    }

    /// The login link. The key is in the fragment, which no request contains.
    pub fn link(&self, address: SocketAddr, namespace: &str) -> String {
        let link = format!("http://{address}/console/#key={}", self.key);
        let is_name = namespace.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if is_name && namespace != "default" { format!("{link}&namespace={namespace}") } else { link }
    }

    /// Whether a request has the key. A WebSocket can only offer it as a subprotocol.
    pub fn admits(&self, headers: &HeaderMap) -> bool {
        let bearer = text(headers, &AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
        let is_key = |key: &str| verify_slices_are_equal(key.as_bytes(), self.key.as_bytes()).is_ok();
        match bearer {
            Some(key) => is_key(key),
            None => subprotocols(headers).any(is_key),
        }
    }
}
