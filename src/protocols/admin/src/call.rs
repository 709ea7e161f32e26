//! The limits and results of a request to a cluster, and what each failure means for a retry.

use std::time::Duration;

use serde_json::{Value, json};

use crate::transport::TransportError;

/// How long a request is tried.
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    pub(crate) timeout: Duration,
    /// `None` for one attempt at one master.
    pub(crate) retry_for: Option<Duration>,
    pub(crate) is_repeatable: bool,
    pub(crate) key: Option<&'a str>,
    pub(crate) ticket: Option<&'a str>,
}

impl<'a> Options<'a> {
    /// Masters give up sooner than this, and elect a leader within the retries.
    pub const DEFAULT: Self = Self::new(Duration::from_mins(2), Duration::from_secs(5));
    /// For a response that takes as long as its work.
    pub const LONG: Self = Self { timeout: Duration::from_hours(24), ..Self::DEFAULT };

    /// `timeout` limits each attempt. Once every master was tried, retries continue for `retry_for`.
    pub const fn new(timeout: Duration, retry_for: Duration) -> Self {
        Self { retry_for: Some(retry_for), ..Self::once(timeout) }
    }

    /// One attempt, and no failover to another master.
    pub const fn once(timeout: Duration) -> Self {
        Self { timeout, retry_for: None, is_repeatable: false, key: None, ticket: None }
    }

    /// Retries even a request that may have been executed, because the caller copes with a repetition.
    pub const fn repeatable(self) -> Self {
        Self { is_repeatable: true, ..self }
    }

    /// Sends this `Idempotency-Key`, instead of a random one or none.
    pub const fn with_key(self, key: &'a str) -> Self {
        Self { key: Some(key), ..self.repeatable() }
    }

    /// Sends the ticket that says when an apply began.
    pub const fn with_ticket(self, ticket: Option<&'a str>) -> Self {
        Self { ticket, ..self }
    }
}

/// A successful response.
pub struct Reply<T> {
    /// As declared.
    pub body: T,
    /// As received, with the fields of later versions.
    pub json: Value,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the fields explain themselves")]
pub enum CallError {
    /// No complete response arrived.
    #[error("{}", crate::address::cannot_reach(.server, .source))]
    Http { server: String, source: TransportError },
    /// The master lacks the route (404), or a field or parameter of the request (400).
    #[error("{server} is too old for this command: upgrade all masters")]
    TooOld { server: String, code: u16, status: Value },
    /// Any other failure that the master reports. `status` is null unless the body is JSON.
    #[error("{message}")]
    Refused { code: u16, message: String, status: Value },
    /// The response does not have its declared type.
    #[error("{server} sent an invalid response: {problem}")]
    Malformed { server: String, problem: String },
}

impl CallError {
    /// The error for a response with a failure code. Only a declared route can be too new.
    pub(crate) fn of_response(server: &str, code: u16, text: &str, is_declared: bool) -> Self {
        let status: Value = serde_json::from_str(text).unwrap_or_default();
        let foreign = || format!("{code}: {}{}", text.trim(), crate::address::scheme_hint(server));
        let message = status["message"].as_str().map_or_else(foreign, str::to_owned);
        let is_too_old = match code {
            // The router of every release sends empty details. A handler sends none, or some.
            404 => status["details"] == json!({}),
            400 => barque_api::previous_release::is_unknown_input(&status),
            _ => false,
        };
        if is_declared && is_too_old {
            return Self::TooOld { server: server.to_owned(), code, status };
        }
        Self::Refused { code, message, status }
    }

    /// Whether a request that was interrupted may have taken effect.
    pub fn is_outcome_unknown(&self) -> bool {
        match self {
            Self::Http { source, .. } => !source.is_unsent() && !matches!(source, TransportError::Request(_)),
            Self::Refused { code, .. } => matches!(code, 502 | 504),
            Self::TooOld { .. } => false,
            Self::Malformed { .. } => true,
        }
    }

    /// Whether another attempt, or another master, may succeed.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Http { source, .. } => !matches!(source, TransportError::Request(_)),
            // One with causes is about an object, such as a disruption budget, and not about load.
            Self::Refused { code: 429, status, .. } => status["details"]["causes"].is_null(),
            Self::Refused { code, .. } => matches!(code, 408 | 502..=504),
            Self::TooOld { code, .. } => *code == 404,
            Self::Malformed { .. } => false,
        }
    }

    /// Of several attempts' errors the caller gets the highest, so that it never misses an unknown outcome.
    pub(crate) fn rank(&self) -> [bool; 3] {
        [self.is_outcome_unknown(), matches!(self, Self::Refused { .. }), matches!(self, Self::TooOld { .. })]
    }
}
