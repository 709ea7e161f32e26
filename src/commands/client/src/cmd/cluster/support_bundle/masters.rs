//! The masters that respond. Each request tries them in turn, because a partitioned one has an old state and reaches
//! only some machines.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_admin::call::{CallError, Options, Reply};
use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_admin::routes::{GetStatus, Route};
use barque_admin::status::ClusterStatus;
use futures::future::join_all;
use serde::de::DeserializeOwned;

const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// Longer than a master waits for a machine.
const CALL: Options<'static> = Options::once(Duration::from_secs(90));

/// With its view of the cluster. Never empty; the best informed is first.
pub struct Masters(Vec<(Remote, ClusterStatus)>);

impl Masters {
    pub async fn find(args: &RemoteArgs) -> Result<Self, RemoteError> {
        let remote = Remote::open(args)?;
        let status = remote.call_with(GetStatus {}, Options::new(PROBE_TIMEOUT, Duration::from_secs(2))).await?.body;
        let urls = status.members.iter().map(|member| &member.url).chain(remote.fallbacks());
        let urls: BTreeSet<&String> = urls.filter(|url| !url.is_empty() && *url != remote.responder()).collect();
        let probes = urls.into_iter().filter_map(|url| remote.at(url)).map(|other| async move {
            let reply = other.call_with(GetStatus {}, Options::once(PROBE_TIMEOUT)).await;
            reply.map(|reply| (other, reply.body))
        });
        // Behind a load balancer, none of these addresses need be open to the user.
        let mut all: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
        all.push((remote.at(remote.responder()).unwrap_or(remote), status));
        all.sort_by_key(|(_, status)| std::cmp::Reverse((status.leader.is_some(), status.reachable)));
        Ok(Self(all))
    }

    pub fn status(&self) -> &ClusterStatus {
        &self.0[0].1
    }

    /// The first success, or else the error of the best informed master.
    pub async fn call<R: Route>(&self, route: impl Fn() -> R) -> Result<Reply<R::Response>, CallError>
    where
        R::Response: DeserializeOwned,
    {
        let mut result = self.0[0].0.call_with(route(), CALL).await;
        for (master, _) in &self.0[1..] {
            if result.is_ok() {
                break;
            }
            let next = master.call_with(route(), CALL).await;
            if next.is_ok() {
                result = next;
            }
        }
        result
    }
}
