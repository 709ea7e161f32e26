//! One renewal of the lease. Any master can respond, so it needs neither the leader nor a relay.

use std::sync::Arc;
use std::time::Duration;

use barque_node_client::masters::Masters;
use barque_proto::v1::lease_response::Outcome;
use barque_proto::v1::sessions_client::SessionsClient;
use barque_proto::v1::{LeaseRequest, LeaseResponse};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::lease::Response;

/// A master that takes longer is not given up, but the next one is asked as well.
const HEDGE_AFTER: Duration = Duration::from_millis(500);
/// For all masters together.
const TIMEOUT: Duration = Duration::from_secs(4);

/// A connection that no session shares, and so none can stall.
#[derive(Clone)]
pub struct Link {
    address: String,
    channel: Channel,
}

/// Why no master responded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("no master with a quorum responds in time")]
    Unavailable,
    #[error("a master refused it: {0}")]
    Refused(String),
}

/// Asks the masters, beginning with the one that responded last. Returns the first response.
pub async fn renew(
    masters: Arc<Masters>,
    last: Option<Link>,
    request: LeaseRequest,
) -> Result<(Link, Response), Failure> {
    let mut others = masters.all();
    others.retain(|address| last.as_ref().is_none_or(|link| link.address != *address));
    let fresh =
        others.into_iter().filter_map(|address| Some(Link { channel: masters.connect(&address).ok()?, address }));
    // Lazy, because each connection reads the certificates.
    let mut links: Box<dyn Iterator<Item = Link> + Send + '_> = Box::new(last.into_iter().chain(fresh));
    let mut failure = Failure::Unavailable;
    let race = async {
        let mut calls = FuturesUnordered::new();
        loop {
            if let Some(link) = links.next() {
                calls.push(call(link, request.clone()));
            }
            let result = tokio::select! {
                result = calls.next() => result?,
                () = sleep(HEDGE_AFTER) => continue,
            };
            match result {
                Ok(responded) => return Some(responded),
                Err(Failure::Unavailable) => {}
                Err(other) => failure = other,
            }
        }
    };
    let responded = timeout(TIMEOUT, race).await.ok().flatten();
    responded.ok_or(failure)
}

async fn call(link: Link, request: LeaseRequest) -> Result<(Link, Response), Failure> {
    let mut client = SessionsClient::new(link.channel.clone());
    let response = client.renew_lease(request).await.map_err(|status| classify(&status))?;
    Ok((link, decode(response.into_inner())?))
}

fn classify(status: &Status) -> Failure {
    match status.code() {
        Code::PermissionDenied
        | Code::Unauthenticated
        | Code::InvalidArgument
        | Code::FailedPrecondition
        | Code::ResourceExhausted => Failure::Refused(status.message().to_owned()),
        _ => Failure::Unavailable,
    }
}

fn decode(response: LeaseResponse) -> Result<Response, Failure> {
    match response.outcome() {
        Outcome::Granted => Ok(Response::Recorded { granted: true, revoked: response.revoked }),
        Outcome::Suspended => Ok(Response::Recorded { granted: false, revoked: response.revoked }),
        Outcome::Stale => Ok(Response::Stale(response.generation)),
        Outcome::Unspecified => Err(Failure::Refused(format!("unknown outcome {}", response.outcome))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_neither_grants_nor_confirms() {
        for outcome in [0, 99] {
            assert!(decode(LeaseResponse { outcome, ..LeaseResponse::default() }).is_err());
        }
    }
}
