//! The requests and argument types that the commands share.

use std::time::Duration;

use barque_admin::call::{Options, Reply};
use barque_admin::remote::Remote;
use barque_admin::routes::releases::{
    Applied, ListReleases, ListRevisions, RevisionId, Revisions, RollBack, TICKET_NAME,
};
use barque_api::cron::go_duration;
use barque_api::names;

use super::error::ReleaseError;
pub use super::update::update;

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// The requests that follow it retry, and report a cluster that is down.
const FOR_TICKET: Options<'static> = Options::new(Duration::from_secs(10), Duration::ZERO);

/// Accepts a duration.
pub fn seconds(text: &str) -> Result<u64, &'static str> {
    go_duration(text)
        .filter(|nanos| nanos % NANOS_PER_SECOND == 0)
        .and_then(|nanos| u64::try_from(nanos / NANOS_PER_SECOND).ok())
        .ok_or("expected whole seconds with a unit, such as 90s or 5m")
}

/// Accepts the name of a release or a namespace.
pub fn dns_label(text: &str) -> Result<String, &'static str> {
    if names::dns_label(text).is_empty() {
        Ok(text.to_owned())
    } else {
        Err("expected at most 63 lower-case letters, digits and '-', with no '-' at either end")
    }
}

/// The history of a namespace or of one release, as the server sent it. Without a namespace, a
/// release is looked for in the context's, and then in the one of its own name, as Compose projects have.
pub async fn history(
    remote: &Remote,
    namespace: Option<&str>,
    name: Option<&str>,
) -> Result<Reply<Revisions>, ReleaseError> {
    history_with(remote, namespace, name, false).await
}

/// As [`history`]. If it `accepts_hidden`, a release counts as found even if this user may read only its logs.
pub async fn history_with(
    remote: &Remote,
    namespace: Option<&str>,
    name: Option<&str>,
    accepts_hidden: bool,
) -> Result<Reply<Revisions>, ReleaseError> {
    let first = namespace.unwrap_or(remote.namespace());
    let Some(name) = name else { return Ok(remote.call(ListReleases { namespace: first.to_owned() }).await?) };
    for candidate in std::iter::once(first).chain(namespace.is_none().then_some(name)) {
        let list = remote.call(ListRevisions { namespace: candidate.to_owned(), name: name.to_owned() }).await?;
        if !list.body.items.is_empty() || (accepts_hidden && list.json["hidden"].is_array()) {
            return Ok(list);
        }
    }
    Err(ReleaseError::NoRelease { namespace: first.to_owned(), name: name.to_owned() })
}

/// Says that an apply begins now. Without one, it replaces whatever it finds.
pub async fn ticket(remote: &Remote) -> Option<String> {
    let request = ListRevisions { namespace: remote.namespace().to_owned(), name: TICKET_NAME.to_owned() };
    let reply = remote.call_with(request, FOR_TICKET).await.ok()?;
    reply.json["ticket"].as_str().map(str::to_owned)
}

/// Undoes the revisions after `to`, provided that `newest` still is the newest.
pub async fn rollback(remote: &Remote, newest: &RevisionId, to: u64, dry_run: bool) -> Result<Applied, ReleaseError> {
    let RevisionId { namespace, name, revision } = newest.clone();
    let request = RollBack { namespace, name, revision, to, dry_run: dry_run.then(|| "All".to_owned()) };
    match remote.call(request).await {
        Err(error) if error.is_outcome_unknown() && !dry_run => {
            Err(ReleaseError::UnknownOutcome { id: newest.clone() })
        }
        other => Ok(other?.body),
    }
}
