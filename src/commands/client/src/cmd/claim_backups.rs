//! The requests about the backups of claims that `barque volume` and `barque cluster backup now` share.

use std::time::Duration;

use barque_admin::call::CallError;
use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_admin::routes::{ListVolumeBackups, TakeVolumeBackup};
use barque_admin::volume_backups::{ClaimBackups, ClaimBackupsList};
use barque_operations::volume::VolumeError;
use tokio::time::Instant;

use crate::cmd::output::{Output, bytes};

/// How long a wait goes on while the masters fail.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(1);

/// Either may be empty, for all.
pub async fn fetch(remote: &Remote, namespace: &str, claim: &str) -> Result<ClaimBackupsList, CallError> {
    Ok(remote.call(ListVolumeBackups { namespace: namespace.to_owned(), claim: claim.to_owned() }).await?.body)
}

/// For a command that works without them too: none if the user may not see them.
pub async fn fetch_if_allowed(remote: &Remote) -> Result<ClaimBackupsList, CallError> {
    match fetch(remote, "", "").await {
        Err(CallError::Refused { code: 403, .. }) => Ok(ClaimBackupsList::default()),
        list => list,
    }
}

/// The state of a claim that exists, after a pause. It waits out a change of leader.
pub async fn poll(remote: &Remote, namespace: &str, claim: &str, pace: &mut Pace) -> Result<ClaimBackups, VolumeError> {
    let started = Instant::now();
    loop {
        pace.pause().await;
        match fetch(remote, namespace, claim).await {
            Err(CallError::Http { .. } | CallError::Refused { code: 429 | 500.., .. })
                if started.elapsed() < OUTAGE_TIMEOUT => {}
            list => {
                let found = list?.items.into_iter().find(|item| item.claim_uid.is_some());
                return found.ok_or_else(|| VolumeError::NoClaim(format!("{namespace}/{claim}")));
            }
        }
    }
}

pub fn lines(taken: &[ClaimBackups]) -> String {
    let line = |item: &ClaimBackups| {
        let backup = item.newest()?;
        let size = backup.bytes.map_or_else(|| "?".to_owned(), bytes);
        Some(format!(
            "backed up claim {}/{} as {} ({size}): {}\n",
            item.namespace,
            item.claim,
            backup.id,
            backup.explanation()
        ))
    };
    taken.iter().filter_map(line).collect()
}

/// Has the claims backed up, and waits. Returns those that were, and whether that is all of them.
pub async fn take_all(
    remote: &Remote,
    claims: &[ClaimBackups],
    output: Output,
) -> (Vec<ClaimBackups>, Result<(), VolumeError>) {
    let (mut requested, mut taken) = (Vec::new(), Vec::new());
    for ClaimBackups { namespace, claim, .. } in claims {
        requested.push(remote.call(TakeVolumeBackup { namespace: namespace.clone(), claim: claim.clone() }).await);
    }
    for (ClaimBackups { namespace, claim, .. }, request) in claims.iter().zip(requested) {
        let wait = async {
            let number = request?.body.requested;
            let mut pace = Pace::quick();
            loop {
                match poll(remote, namespace, claim, &mut pace).await? {
                    state if state.served >= number => {
                        return state.failure.clone().map_or(Ok(state), |why| Err(VolumeError::Step(why)));
                    }
                    _ => {}
                }
            }
        };
        match wait.await {
            Ok(state) => {
                state
                    .problem
                    .iter()
                    .for_each(|problem| output.relay(format!("Warning: claim {namespace}/{claim}: {problem}")));
                taken.push(state);
            }
            Err(error) => output.relay(format!(
                "claim {namespace}/{claim} was not backed up: {}",
                barque_process::errors::chain(&error)
            )),
        }
    }
    let failed = claims.len() - taken.len();
    (taken, if failed == 0 { Ok(()) } else { Err(VolumeError::NotBackedUp(failed)) })
}
