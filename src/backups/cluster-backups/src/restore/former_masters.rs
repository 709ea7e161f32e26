//! The masters that a restore onto new machines has left behind. If they come back, there are two clusters.

use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_pki::tls::member_verifier;
use barque_raft_model::options::Member;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Snapshot};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::restore::survivors::{handshake, is_foreign};

/// By member id.
const FORMER: Table<Former> = Table::new(registry::FORMER_MASTERS);
/// For so long they are looked for.
const WATCH_SECONDS: i64 = 30 * 86_400;
/// For so long a server with another CA counts too: the old cluster may have rotated its own. Later the
/// address is more likely that of another cluster.
const FOREIGN_SECONDS: i64 = 86_400;
/// Each full status waits this long for a machine that is off.
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);

#[derive(Serialize, Deserialize)]
struct Former {
    member: Member,
    /// Unix time of the restore, in seconds.
    since: i64,
}

impl Former {
    /// Negative after a restore under a clock that was ahead. They are looked for until it has caught up.
    fn age(&self, now: Timestamp) -> i64 {
        now.as_second() - self.since
    }
}

/// Records these members, and forgets those of restores long ago.
pub(crate) fn record(snapshot: &Snapshot, members: &[Member], now: Timestamp) -> Vec<Op> {
    let is_over = |record: &&_| FORMER.decode(record).is_ok_and(|former| former.age(now) > WATCH_SECONDS);
    let over = FORMER.records(snapshot).map(|record| &**record).filter(is_over).map(|it| Op::Delete(it.key().clone()));
    let put = |member: &Member| {
        FORMER.put(&member.id.to_string(), &Former { member: member.clone(), since: now.as_second() })
    };
    over.chain(members.iter().map(put)).collect()
}

/// Those that respond at their old addresses. `ca` is the cluster's CA bundle.
pub async fn running(
    snapshot: &Snapshot,
    members: &[Member],
    ca: &str,
    now: Timestamp,
) -> Result<Vec<Member>, DecodeError> {
    let mut watched: Vec<Former> = FORMER.all(snapshot)?.into_iter().map(|(_, former)| former).collect();
    watched.retain(|it| it.age(now) <= WATCH_SECONDS && members.iter().all(|own| own.address != it.member.address));
    let mut probes = Vec::new();
    for former in watched {
        probes.push(async move {
            let verifier = member_verifier(ca, former.member.id.0).ok()?;
            let outcome = timeout(PROBE_TIMEOUT, handshake(former.member.address.clone(), verifier)).await.ok()??;
            let runs =
                outcome.map_or_else(|error| is_foreign(&error) && former.age(now).abs() <= FOREIGN_SECONDS, |()| true);
            runs.then_some(former.member)
        });
    }
    Ok(join_all(probes).await.into_iter().flatten().collect())
}
