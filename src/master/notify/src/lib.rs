//! Sends findings to people: the receivers file (docs/reference/receivers.md), the formats, HTTP and SMTP.
//! The caller decides when to send, and retries.
//!
//! A URL is often the credential itself. So no type that holds one is `Debug`, and no error quotes
//! a value of the file or the text of a response.

mod alertmanager;
mod email;
mod error;
mod file;
mod http;
mod message;
mod receivers;
mod text;

pub use error::{ReceiversError, SendError};
pub use message::Message;
pub use receivers::{Receiver, Receivers};

#[cfg(test)]
mod tests;
