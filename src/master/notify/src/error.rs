//! Errors that are safe to log and to show in the cluster's status.

use std::time::Duration;

use barque_outbound::OutboundError;

/// Why the receivers cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ReceiversError {
    /// The receivers file is unreadable or invalid: the line, if any, and the reason.
    #[error("{0}")]
    File(String),
    /// The CA file is unusable.
    #[error(transparent)]
    Ca(#[from] OutboundError),
}

/// Why an attempt failed. `Display` is the complete line.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The message may have arrived all the same.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    /// Any status but 2xx.
    #[error("the server responded with HTTP {0}")]
    Http(u16),
    /// A negative reply.
    #[error("the server responded with SMTP {code}{}", smtp_hint(*code))]
    Smtp {
        /// The reply code.
        code: u16,
    },
    /// DNS, TCP, TLS or the protocol failed.
    #[error("{0}")]
    Transport(String),
}

/// Stands in for the reply's text, which may echo credentials. From RFC 5321 and RFC 4954.
fn smtp_hint(code: u16) -> &'static str {
    match code {
        400..500 => " (temporary failure)",
        530 | 538 => " (it requires TLS or a login)",
        534 | 535 => " (it refused the username or password)",
        550..=554 => " (it refused the sender, a recipient or the message)",
        _ => "",
    }
}
