//! Each user's share of a master's streams and connections.
//!
//! A connection is charged to the user of its first authenticated request. Until then it has no claim: when
//! all slots are taken, the oldest such connection is closed to make room for a new one.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use barque_api::StatusError;
use barque_pipeline::auth::{ANONYMOUS, User};
use barque_pipeline::pipeline::Pipeline;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::pool::{Pool, Reservation};
use super::router::is_cluster_admin;
use crate::fairness::too_many;
use crate::options::ServerOptions;

/// One connection in this many is charged to nobody, so that there is always room to authenticate.
const HANDSHAKE_DIVISOR: usize = 26;
/// Between two log lines about refusals.
const LOG_PERIOD: Duration = Duration::from_secs(30);
/// A user counts as at its limit for this long after a refusal, and then while it would be refused again.
const REFUSAL_HOLD: Duration = Duration::from_secs(20);
const MAX_REFUSED_USERS: usize = 64;
const STREAMS: &str = "streams";
const CONNECTIONS: &str = "connections";

tokio::task_local! {
    /// Whose request is being served.
    pub(super) static REQUESTER: Arc<User>;
}

/// See the module's documentation.
pub(super) struct Limits {
    streams: Arc<Pool>,
    connections: Arc<Pool>,
    max_connections: usize,
    open: Arc<Mutex<Open>>,
    refusals: Family<[(&'static str, &'static str); 1], Counter>,
    logged_at: Mutex<Option<Instant>>,
    /// The last refusal, by limit and user name.
    refused: Mutex<BTreeMap<(&'static str, String), Refusal>>,
}

struct Refusal {
    pool: Arc<Pool>,
    user: Arc<User>,
    may_use_reserve: bool,
    at: Instant,
}

#[derive(Default)]
struct Open {
    count: usize,
    last_id: u64,
    /// What closes the connections that are charged to nobody, oldest first.
    uncharged: BTreeMap<u64, CancellationToken>,
}

/// One connection's place, returned on drop.
pub(super) struct Slot {
    id: u64,
    open: Arc<Mutex<Open>>,
    charge: OnceLock<Reservation>,
    /// Cancelled when a new connection needs the place.
    pub evicted: CancellationToken,
}

impl Slot {
    pub(super) fn is_charged(&self) -> bool {
        self.charge.get().is_some()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        open.count -= 1;
        open.uncharged.remove(&self.id);
    }
}

impl Limits {
    pub(super) fn new(options: &ServerOptions, registry: &mut Registry) -> Self {
        let refusals = Family::default();
        for what in [STREAMS, CONNECTIONS] {
            drop(refusals.get_or_create(&[("limit", what)]));
        }
        let help = "Requests refused because their user holds too many streams or connections";
        registry.register("barque_apiserver_user_limit_refusals", help, refusals.clone());
        let max_connections = options.max_connections;
        Self {
            // A pool never gives out its last unit.
            streams: Pool::new(options.max_streams.saturating_add(1)),
            connections: Pool::new((max_connections - max_connections / HANDSHAKE_DIVISOR).saturating_add(1)),
            max_connections,
            open: Arc::default(),
            refusals,
            logged_at: Mutex::default(),
            refused: Mutex::default(),
        }
    }

    /// A place for a new connection, if there is one or one can be freed.
    pub(super) fn accept(&self) -> Option<Arc<Slot>> {
        let mut open = self.open.lock();
        if open.count >= self.max_connections {
            open.uncharged.pop_first()?.1.cancel();
        }
        open.count += 1;
        open.last_id += 1;
        let (id, evicted) = (open.last_id, CancellationToken::new());
        open.uncharged.insert(id, evicted.clone());
        Some(Arc::new(Slot { id, open: Arc::clone(&self.open), charge: OnceLock::new(), evicted }))
    }

    /// Charges a connection to a user. Anonymous requests, such as health checks, are never refused here.
    pub(super) async fn charge(&self, pipeline: &Pipeline, slot: &Slot, user: &Arc<User>) -> Result<(), StatusError> {
        if user.name != ANONYMOUS {
            let reservation = self.take(&self.connections, CONNECTIONS, pipeline, user).await?;
            slot.charge.get_or_init(|| reservation);
            self.open.lock().uncharged.remove(&slot.id);
        }
        Ok(())
    }

    /// A place for a watch or another stream of the [`REQUESTER`].
    pub(super) async fn stream(&self, pipeline: &Pipeline) -> Result<Reservation, StatusError> {
        let user = REQUESTER.try_with(Arc::clone).unwrap_or_else(|_| Arc::new(User::anonymous()));
        self.take(&self.streams, STREAMS, pipeline, &user).await
    }

    pub(super) fn users_at_limit(&self, now: Instant) -> Vec<(&'static str, String)> {
        let mut refused = self.refused.lock();
        refused.retain(|_, it| now - it.at < REFUSAL_HOLD || it.pool.is_exhausted_for(&it.user, it.may_use_reserve));
        refused.keys().cloned().collect()
    }

    async fn take(
        &self,
        pool: &Arc<Pool>,
        what: &'static str,
        pipeline: &Pipeline,
        user: &Arc<User>,
    ) -> Result<Reservation, StatusError> {
        let place = pool.reservation(user);
        if place.grow(1) {
            return Ok(place);
        }
        let may_use_reserve = user.node().is_some() || Box::pin(is_cluster_admin(pipeline, user)).await;
        if may_use_reserve && place.grow_into_reserve(1) {
            return Ok(place);
        }
        let (mut refused, key) = (self.refused.lock(), (what, user.name.clone()));
        if refused.len() < MAX_REFUSED_USERS || refused.contains_key(&key) {
            let (pool, user) = (Arc::clone(pool), Arc::clone(user));
            refused.insert(key, Refusal { pool, user, may_use_reserve, at: Instant::now() });
        }
        drop(refused);
        self.refusals.get_or_create(&[("limit", what)]).inc();
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_PERIOD) {
            *logged_at = Some(Instant::now());
            warn!(user = ?user.name, limit = what, "a user has reached its share of this master");
        }
        let mut error = too_many(1);
        error.message =
            format!("{} User {:?} has reached its share of this master's {what}.", error.message, user.name);
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use barque_pipeline::auth::NODES;

    use super::*;
    use crate::testing::Cluster;

    fn user(name: &str, group: &str) -> Arc<User> {
        Arc::new(User { name: name.to_owned(), groups: vec![group.to_owned()], ..User::default() })
    }

    /// Opens streams and connections until both are refused.
    async fn leak(limits: &Limits, pipeline: &Pipeline, user: Arc<User>) -> (Vec<Reservation>, Vec<Arc<Slot>>) {
        let (mut streams, mut connections) = (Vec::new(), Vec::new());
        while let Ok(place) = REQUESTER.scope(Arc::clone(&user), limits.stream(pipeline)).await {
            streams.push(place);
        }
        loop {
            let slot = limits.accept().expect("there is always room to authenticate");
            if limits.charge(pipeline, &slot, &user).await.is_err() {
                return (streams, connections);
            }
            connections.push(slot);
        }
    }

    #[tokio::test]
    async fn a_user_is_at_its_limit_until_it_lets_go() {
        let cluster = Cluster::start().await.with_roles().await;
        let options = ServerOptions { max_streams: 30, max_connections: 30, ..ServerOptions::default() };
        let limits = Limits::new(&options, &mut Registry::default());
        let (streams, _connections) = leak(&limits, cluster.api.pipeline(), user("ann", "viewers")).await;
        let later = Instant::now() + REFUSAL_HOLD;
        assert_eq!(limits.users_at_limit(later), [(CONNECTIONS, "ann".to_owned()), (STREAMS, "ann".to_owned())]);
        drop(streams);
        assert_eq!(limits.users_at_limit(later), [(CONNECTIONS, "ann".to_owned())]);
    }

    #[tokio::test]
    async fn leaks_leave_room_for_the_next_user_and_never_take_the_reserve() {
        let cluster = Cluster::start().await.with_roles().await;
        let (limits, pipeline) =
            (Limits::new(&ServerOptions::default(), &mut Registry::default()), cluster.api.pipeline());
        let mut held = Vec::new();
        for number in 0..20 {
            held.push(leak(&limits, pipeline, user(&number.to_string(), "viewers")).await);
        }
        held.push(leak(&limits, pipeline, user("system:node:n1", NODES)).await);
        held.push(leak(&limits, pipeline, Arc::new(User::master("admin"))).await);
        let counts: Vec<_> = held.iter().map(|(streams, connections)| (streams.len(), connections.len())).collect();
        assert!(counts[0].0 >= 16_384 && counts[0].1 >= 8_192, "one user gets what 0.3.0 gave: {counts:?}");
        assert_eq!(counts[19], (0, 0));
        assert!([1, 20, 21].iter().all(|at| counts[*at].0 > 500 && counts[*at].1 > 250), "{counts:?}");
        assert!(held.iter().flat_map(|it| &it.1).all(|slot| !slot.evicted.is_cancelled()));
    }
}
