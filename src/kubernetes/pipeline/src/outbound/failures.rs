//! The webhooks whose last call from this master failed. They are probed until they respond again, so that
//! a failure neither ends nor lasts only because nobody calls.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::Duration;

use barque_outbound::OutboundError;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::ClientConfig;

const MAX_WEBHOOKS: usize = 256;
/// Only a real call shows that bad responses have ended. One counts for this long, which notifies nobody.
const SINGLE_HOLD: Duration = Duration::from_secs(20);
/// Several in a row count for this long.
const REPEATED_HOLD: Duration = Duration::from_mins(5);
/// Failures that are closer together count as one.
const BURST: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Failure {
    pub error: String,
    pub first: Instant,
    /// For a webhook that no object configures: alive while it is in use.
    pub owner: Option<Weak<()>>,
    last: Instant,
    /// It did not respond at all, so any response is a recovery.
    is_down: bool,
}

#[derive(Default)]
pub(crate) struct Failures(Mutex<HashMap<ClientConfig, Failure>>);

/// A gateway responds with these in place of a server that is down.
pub(crate) fn is_gateway_error(code: u16) -> bool {
    matches!(code, 502..=504)
}

impl Failures {
    /// After a valid response, which may be a denial, and for a webhook that is no longer configured.
    pub fn clear(&self, to: &ClientConfig) {
        let mut all = self.0.lock();
        // The hash covers the CA bundle.
        if !all.is_empty() {
            all.remove(to);
        }
    }

    pub fn call_failed(&self, to: &ClientConfig, error: &OutboundError, owner: Option<Weak<()>>) {
        let (text, is_down) = match error {
            // The body may quote the request.
            OutboundError::Status { code, .. } => (format!("HTTP status {code}"), Some(is_gateway_error(*code))),
            OutboundError::TooLarge { .. } => (error.to_string(), Some(false)),
            // Slow or down: the probe tells.
            OutboundError::DeadlineExceeded => (error.to_string(), None),
            _ => (error.to_string(), Some(true)),
        };
        self.insert(to, text, is_down, owner);
    }

    pub fn invalid_response(&self, to: &ClientConfig) {
        self.insert(to, "its response is invalid".to_owned(), Some(false), None);
    }

    fn insert(&self, to: &ClientConfig, error: String, is_down: Option<bool>, owner: Option<Weak<()>>) {
        let (mut all, last) = (self.0.lock(), Instant::now());
        let (first, was_down) = all.remove(to).map_or((last, false), |known| (known.first, known.is_down));
        if all.len() < MAX_WEBHOOKS {
            all.insert(to.clone(), Failure { error, first, owner, last, is_down: is_down.unwrap_or(was_down) });
        }
    }

    pub fn probed(&self, to: &ClientConfig, responds: bool, now: Instant) {
        let mut all = self.0.lock();
        let Some(failure) = all.get_mut(to) else { return };
        let hold = if failure.last - failure.first < BURST { SINGLE_HOLD } else { REPEATED_HOLD };
        if !responds {
            failure.is_down = true;
        } else if failure.is_down || now - failure.last >= hold {
            all.remove(to);
        }
    }

    pub fn all(&self) -> HashMap<ClientConfig, Failure> {
        self.0.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use barque_outbound::Trust;

    use super::*;

    /// Whether the failure stands after probes, each so many seconds after it.
    fn stands(error: &OutboundError, probes: &[(u64, bool)]) -> bool {
        let (failures, to) = (Failures::default(), ClientConfig::of_url("https://hook", Trust::System).unwrap());
        let start = Instant::now();
        failures.call_failed(&to, error, None);
        for (seconds, responds) in probes {
            failures.probed(&to, *responds, start + Duration::from_secs(*seconds));
        }
        failures.all().contains_key(&to)
    }

    #[test]
    fn a_dead_webhook_fails_until_it_responds() {
        let no_endpoints = OutboundError::Service("no endpoints".to_owned());
        assert!(stands(&no_endpoints, &[(86_400, false)]));
        assert!(!stands(&no_endpoints, &[(1, true)]));
        assert!(!stands(&OutboundError::DeadlineExceeded, &[(1, false), (2, true)]));
    }

    #[test]
    fn a_probe_does_not_disprove_a_bad_response() {
        for error in [OutboundError::Status { code: 500, body: String::new() }, OutboundError::DeadlineExceeded] {
            assert!(stands(&error, &[(15, true)]));
            assert!(!stands(&error, &[(60, true)]));
        }
    }
}
