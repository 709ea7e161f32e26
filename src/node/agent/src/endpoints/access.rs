//! Delegates authentication and authorization to the masters, and caches what they allow.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_node_client::masters::Masters;
use barque_proto::v1::access_request::Credential;
use barque_proto::v1::node_access_client::NodeAccessClient;
use barque_proto::v1::{AccessReply, AccessRequest};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// A revocation or a change of RBAC takes effect within this time.
const CACHE_TTL: Duration = Duration::from_secs(10);
/// The same while no master responds: a kubelet's `cacheAuthorizedTTL`.
const OUTAGE_TTL: Duration = Duration::from_mins(5);
const MAX_CACHED: usize = 256;
/// Reviews in flight. Clients without valid credentials cannot flood the masters through a node.
const MAX_REVIEWS: usize = 8;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);
const MASTER_TIMEOUT: Duration = Duration::from_secs(3);
/// For all masters together; Prometheus waits ten seconds by default.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// Why there is no decision.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReviewError {
    #[error("too many requests are waiting for authorization")]
    Busy,
    #[error("cannot authorize the request: the masters are unreachable")]
    NoMaster,
}

type Key = (Credential, &'static [&'static str]);

/// Only permissions are kept, so strangers cannot displace them.
#[derive(Default)]
struct Cache(HashMap<Key, (Instant, AccessReply)>);

impl Cache {
    fn get(&self, key: &Key, ttl: Duration, now: Instant) -> Option<AccessReply> {
        self.0.get(key).filter(|(at, _)| now - *at < ttl).map(|(_, reply)| reply.clone())
    }

    fn put(&mut self, key: Key, reply: &AccessReply, now: Instant) {
        self.0.retain(|other, (at, _)| *other != key && now - *at < OUTAGE_TTL);
        if reply.allowed && self.0.len() < MAX_CACHED {
            self.0.insert(key, (now, reply.clone()));
        }
    }
}

/// See the module.
pub(crate) struct Access {
    masters: Arc<Masters>,
    node: String,
    cache: Mutex<Cache>,
    reviews: Semaphore,
}

impl Access {
    pub fn new(masters: Arc<Masters>, node: String) -> Self {
        Self { masters, node, cache: Mutex::default(), reviews: Semaphore::new(MAX_REVIEWS) }
    }

    pub(super) async fn review(
        &self,
        credential: Credential,
        subresources: &'static [&'static str],
    ) -> Result<AccessReply, ReviewError> {
        let key = (credential.clone(), subresources);
        let cached = |ttl| self.cache.lock().get(&key, ttl, Instant::now());
        if let Some(reply) = cached(CACHE_TTL) {
            return Ok(reply);
        }
        let _slot = timeout(QUEUE_TIMEOUT, self.reviews.acquire()).await.map_err(|_| ReviewError::Busy)?;
        let subresources = subresources.iter().map(|name| (*name).to_owned()).collect();
        let request = AccessRequest { node_name: self.node.clone(), credential: Some(credential), subresources };
        let Ok(Some(reply)) = timeout(REVIEW_TIMEOUT, self.call(request)).await else {
            return cached(OUTAGE_TTL).ok_or(ReviewError::NoMaster);
        };
        self.cache.lock().put(key, &reply, Instant::now());
        Ok(reply)
    }

    /// The leader first: it has the newest state, and a connection is open.
    async fn call(&self, request: AccessRequest) -> Option<AccessReply> {
        let (leader, mut addresses) = (self.masters.pick(), self.masters.all());
        addresses.sort_by_key(|address| *address != leader);
        for master in addresses {
            let Ok(lease) = self.masters.lease(&master) else { continue };
            let mut client = NodeAccessClient::new(lease.channel.clone());
            match timeout(MASTER_TIMEOUT, client.review(request.clone())).await {
                Ok(Ok(reply)) => return Some(reply.into_inner()),
                Ok(Err(status)) => tracing::debug!(master, %status, "access review failed"),
                Err(_) => tracing::debug!(master, "access review timed out"),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_outlasts_a_short_outage_but_no_refusal() {
        let (mut cache, start) = (Cache::default(), Instant::now());
        let key: Key = (Credential::BearerToken("t".into()), &["metrics"]);
        cache.put(key.clone(), &AccessReply { allowed: true, ..AccessReply::default() }, start);
        let holds = |ttl, age| cache.get(&key, ttl, start + age).is_some();
        assert!(holds(CACHE_TTL, Duration::ZERO) && !holds(CACHE_TTL, CACHE_TTL));
        assert!(holds(OUTAGE_TTL, CACHE_TTL) && !holds(OUTAGE_TTL, OUTAGE_TTL));
        assert_eq!(cache.get(&(key.0.clone(), &["stats"]), CACHE_TTL, start), None);
        cache.put(key.clone(), &AccessReply::default(), start);
        assert_eq!(cache.get(&key, OUTAGE_TTL, start), None);
    }
}
