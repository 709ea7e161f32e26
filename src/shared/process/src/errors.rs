//! Formats errors for logs and messages.

/// An error with all its causes, on one line.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text = format!("{text}: {next}");
        cause = next.source();
    }
    text
}

/// Whether the other side has responded, and one of the two has refused the other's certificate.
///
/// It goes by the wording of rustls, because HTTP/2 and gRPC pass on only the text of such an error.
pub fn is_tls_refusal(error: &dyn std::fmt::Display) -> bool {
    let text = error.to_string();
    ["invalid peer certificate", "received fatal alert", "certificate belongs to"].iter().any(|it| text.contains(it))
}

/// The start of the message for a failed connection to `peer`.
pub fn cannot_reach(peer: &str, error: &dyn std::error::Error) -> String {
    if is_tls_refusal(&chain(error)) {
        format!("the TLS handshake with {peer} failed")
    } else {
        format!("cannot reach {peer}")
    }
}
