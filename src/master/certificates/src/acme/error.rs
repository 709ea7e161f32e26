//! Why an attempt to get a certificate failed, and what that means for the next one.

use std::time::Duration;

use barque_api::StatusError;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use barque_outbound::OutboundError;
use barque_pki::PkiError;
use barque_publish::dns_update::DnsError;
use barque_store::StoreError;
use instant_acme::Problem;

/// So much of the CA's text reaches an Event or the log.
const MAX_DETAIL_CHARS: usize = 500;

/// The kinds of failure that are retried differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// The order has ended without a certificate.
    Rejected,
    RateLimited,
    /// The same order can be resumed.
    Interrupted,
}

/// An error response of the CA.
#[derive(Debug, thiserror::Error)]
#[error("the CA responded with status {status}: {detail}")]
pub struct Refusal {
    status: u16,
    /// The last part of the problem's type, such as `rateLimited` (RFC 8555, section 6.7).
    kind: String,
    detail: String,
    retry_after: Option<String>,
}

impl Refusal {
    /// `retry_after` is the value of that header.
    pub fn new(status: u16, problem: Option<&Problem>, retry_after: Option<String>) -> Self {
        let kind = problem.and_then(|it| it.r#type.as_deref()?.strip_prefix("urn:ietf:params:acme:error:"));
        let detail = problem.map_or_else(|| "no ACME problem document".to_owned(), describe);
        Self { status, kind: kind.unwrap_or_default().to_owned(), detail, retry_after }
    }
}

/// A problem's detail, type and subproblems, on one line of bounded length.
pub fn describe(problem: &Problem) -> String {
    let text = problem.to_string();
    let text = text.trim_start_matches("API error").trim_start_matches([':', ' ']);
    text.chars().take(MAX_DETAIL_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Refused(Refusal),
    #[error("validation of {host} failed: {detail}")]
    Validation { host: String, detail: String },
    #[error("the order is invalid: {0}")]
    InvalidOrder(String),
    #[error("the CA offers no usable challenge of the annotation's type for {0}")]
    NoChallenge(String),
    #[error("the CA sent a certificate for another key")]
    WrongKey,
    #[error("cannot start the validation")]
    Start(#[source] Refusal),
    #[error("cannot connect to the CA")]
    Protocol(#[source] instant_acme::Error),
    #[error("the order did not finish in time")]
    Timeout,
    #[error("cannot read acme.caFile")]
    CaFile(#[source] OutboundError),
    #[error("cannot set up the HTTPS client")]
    Client(#[from] reqwest::Error),
    #[error("the account's Secret kube-system/{0} is unreadable; delete it to register a new account")]
    Credentials(String),
    #[error("publish.dns is not set")]
    NoDns,
    #[error("cannot update DNS")]
    Dns(#[from] DnsError),
    #[error("{}", if .start == .end {
        format!("{start} is outside publish.dns.zone, and no CNAME into that zone was found")
    } else {
        format!("the CNAME at {start} leads to {end}, which is outside publish.dns.zone")
    })]
    OutsideZone { start: String, end: String, source: Option<DnsError> },
    #[error(
        "the CNAME at {start} leads to {end}, which a wildcard covers; choose a name that begins with an underscore"
    )]
    TargetIsHost { start: String, end: String },
    #[error("the CNAMEs at {0} do not end")]
    CnameLoop(String),
    #[error(
        "the TXT record would hide the wildcard from {0}, and the key cannot add addresses or a CNAME there; let it, or give the host records of its own"
    )]
    Wildcard(String, #[source] DnsError),
    #[error("another order has records below {0}")]
    Shared(String),
    #[error("cannot remove the DNS records that Secret kube-system/{0} lists; keep it until they are gone")]
    Leftovers(String, #[source] DnsError),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error("cannot write a Secret in kube-system")]
    Secret(#[from] StatusError),
    #[error("cannot store the challenge's response")]
    Store(#[from] StoreError),
    #[error("this master is no longer the leader")]
    NotLeader,
}

impl From<instant_acme::Error> for Error {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) => {
                Self::Refused(Refusal::new(problem.status.unwrap_or(400), Some(&problem), None))
            }
            instant_acme::Error::Other(other) => match other.downcast::<Refusal>() {
                Ok(refusal) => Self::Refused(*refusal),
                Err(other) => Self::Protocol(instant_acme::Error::Other(other)),
            },
            other => Self::Protocol(other),
        }
    }
}

impl Error {
    pub fn failure(&self) -> Failure {
        match self {
            Self::Refused(it) | Self::Start(it) if it.status == 429 || it.kind == "rateLimited" => Failure::RateLimited,
            // An order is not ready once a former leader's request has finalized it.
            Self::Refused(it) if it.status >= 500 || matches!(it.kind.as_str(), "badNonce" | "orderNotReady") => {
                Failure::Interrupted
            }
            Self::Refused(_)
            | Self::Validation { .. }
            | Self::InvalidOrder(_)
            | Self::NoChallenge(_)
            | Self::WrongKey => Failure::Rejected,
            _ => Failure::Interrupted,
        }
    }

    /// How long the CA has asked to wait, in seconds or until a date (RFC 9110, section 10.2.3).
    pub fn retry_after(&self, now: Timestamp) -> Option<Duration> {
        let (Self::Refused(refusal) | Self::Start(refusal)) = self else { return None };
        let text = refusal.retry_after.as_deref()?;
        let seconds = text.parse::<u64>().ok().or_else(|| {
            let date = DateTimeParser::new().parse_timestamp(text).ok()?;
            u64::try_from(date.as_second() - now.as_second()).ok()
        });
        seconds.map(Duration::from_secs)
    }

    /// Whether the CA has forgotten the account.
    pub fn is_unknown_account(&self) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.kind == "accountDoesNotExist")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(kind: &str, detail: &str) -> Problem {
        let r#type = Some(format!("urn:ietf:params:acme:error:{kind}"));
        Problem { r#type, detail: Some(detail.to_owned()), status: None, subproblems: Vec::new() }
    }

    /// As the transport's error arrives through the ACME client.
    fn refused(status: u16, kind: Option<&str>, retry_after: &str) -> Error {
        let refusal = Refusal::new(status, kind.map(|kind| problem(kind, "no")).as_ref(), Some(retry_after.to_owned()));
        instant_acme::Error::Other(Box::new(refusal)).into()
    }

    #[test]
    fn responses_decide_how_to_retry() {
        for (status, kind, expected) in [
            (429, None, Failure::RateLimited),
            (503, Some("rateLimited"), Failure::RateLimited),
            (502, None, Failure::Interrupted),
            (403, Some("orderNotReady"), Failure::Interrupted),
            (403, Some("caa"), Failure::Rejected),
            (404, None, Failure::Rejected),
        ] {
            assert_eq!(refused(status, kind, "").failure(), expected, "{status} {kind:?}");
        }
        assert_eq!(Error::from(instant_acme::Error::Other("reset".into())).failure(), Failure::Interrupted);
        assert!(Error::from(instant_acme::Error::Api(problem("accountDoesNotExist", ""))).is_unknown_account());
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for (header, seconds) in [("90", Some(90)), ("Thu, 01 Jan 1970 02:00:00 GMT", Some(7_200)), ("soon", None)] {
            let wait = refused(429, None, header).retry_after(Timestamp::UNIX_EPOCH);
            assert_eq!(wait, seconds.map(Duration::from_secs), "{header}");
        }
    }

    #[test]
    fn the_text_of_the_ca_is_one_bounded_line() {
        assert_eq!(describe(&problem("dns", "no\nname")), "no name (urn:ietf:params:acme:error:dns)");
        assert_eq!(describe(&problem("dns", &"ü".repeat(9_999))).chars().count(), MAX_DETAIL_CHARS);
    }
}
