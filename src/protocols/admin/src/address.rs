//! The address of an API server, as users type it.

use std::error::Error;
use std::net::Ipv6Addr;

use barque_process::errors::chain;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use reqwest::Url;

const API_PORT: u16 = 6443;

/// What to tell a client that has reached a master's other port.
pub(crate) const CLUSTER_PORT_HINT: &str = "this looks like the cluster port (6444 by default), which is for masters \
                                            and agents; use the API port (6443 by default)";

/// The text is not a server's address.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a server address; expected HOST, HOST:PORT or https://HOST:PORT")]
pub struct AddressError(String);

/// The URL for `HOST`, `HOST:PORT` or a URL, without a trailing slash. A bare host gets
/// port 6443; a URL keeps its scheme's default.
pub fn server_url(text: &str) -> Result<String, AddressError> {
    let given = text.trim().trim_end_matches('/');
    let (host, path) = given.split_at(given.find('/').unwrap_or(given.len()));
    let url = if text.contains("://") {
        given.to_owned()
    } else if host.parse::<Ipv6Addr>().is_ok() {
        format!("https://[{host}]:{API_PORT}{path}")
    } else if host.contains(':') && !host.ends_with(']') {
        format!("https://{given}")
    } else {
        format!("https://{host}:{API_PORT}{path}")
    };
    let valid = Url::parse(&url).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    if valid { Ok(url) } else { Err(AddressError(text.to_owned())) }
}

/// As [`server_url`], but an invalid address is kept, for the request to fail on.
pub(crate) fn completed(text: &str) -> String {
    server_url(text).unwrap_or_else(|_| text.to_owned())
}

/// What a failure adds to its message if the URL is a plain `http://` one, which only a proxy such as kubectl's serves.
pub(crate) fn scheme_hint(server: &str) -> String {
    let secure = server.strip_prefix("http://").map(completed);
    secure.map(|url| format!(" (masters serve only HTTPS: use {url})")).unwrap_or_default()
}

/// The start of the message for a failed request to `server`.
pub(crate) fn cannot_reach(server: &str, error: &dyn Error) -> String {
    barque_process::errors::cannot_reach(server, error) + &scheme_hint(server)
}

/// Whether a response comes from the cluster port, which speaks gRPC.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Whether a request failed as it does on the cluster port, which demands a client certificate.
pub(crate) fn is_cluster_port(url: &str, error: &dyn Error) -> bool {
    let text = chain(error);
    // In TLS 1.3 the alert races with the request, so a client may only see the connection end.
    let usual_port = Url::parse(url).is_ok_and(|url| url.port() == Some(API_PORT + 1));
    text.contains("CertificateRequired") || usual_port && !text.contains("(Connect)") && !text.contains("timed out")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_and_port_are_optional() {
        for (text, url) in [
            ("m1", "https://m1:6443"),
            (" 10.0.0.1:443/ ", "https://10.0.0.1:443"),
            ("fd00::1", "https://[fd00::1]:6443"),
            ("[fd00::1]", "https://[fd00::1]:6443"),
            ("[fd00::1]:1", "https://[fd00::1]:1"),
            ("https://lb/prefix/", "https://lb/prefix"),
        ] {
            assert_eq!(server_url(text).unwrap(), url);
        }
        for text in ["", "a b", "m1:port", "m1:70000", "tcp://m1", "https://"] {
            assert!(server_url(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_failure_over_plain_http_names_the_right_url() {
        for server in ["http://m1", "http://m1:6443"] {
            assert_eq!(scheme_hint(server), " (masters serve only HTTPS: use https://m1:6443)");
        }
        assert_eq!(scheme_hint("https://m1:6443"), "");
    }
}
