//! Names outside the cluster: from the cache, or from the first upstream server that responds.
//!
//! Identical queries share one upstream request. That also ends forwarding loops: a
//! query that comes back waits for itself, so the server that sent it back counts as
//! unresponsive and the next one is tried.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hickory_proto::op::{Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use crate::dns::cache::{Cache, Key};
use crate::dns::quota::Quota;
use crate::dns::upstream::{Pool, exchange, is_conclusive};
use crate::dns::wire::Transport;

const CACHE_BYTES: usize = 16 << 20;
/// Queries that wait for an upstream server.
const MAX_PENDING: usize = 4_096;
pub const MAX_PENDING_PER_CLIENT: usize = 256;
/// How long a server may be silent before the next one is queried as well.
const FAILOVER_DELAY: Duration = Duration::from_secs(1);
/// The time for all servers together; less than the 5 s that libc waits.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);

/// A caching forwarder.
pub struct Forwarder {
    pool: Arc<Mutex<Pool>>,
    cache: Mutex<Cache>,
    in_flight: Mutex<HashMap<Key, Arc<OnceCell<Message>>>>,
    quota: Quota,
}

impl Forwarder {
    pub fn new(pool: Pool) -> Self {
        Self {
            pool: Arc::new(Mutex::new(pool)),
            cache: Mutex::new(Cache::new(CACHE_BYTES)),
            in_flight: Mutex::default(),
            quota: Quota::new(MAX_PENDING, MAX_PENDING_PER_CLIENT),
        }
    }

    /// The upstream response; SERVFAIL if there is none, REFUSED if the client is over its quota.
    pub async fn resolve(&self, key: Key, client: IpAddr, transport: Transport) -> Message {
        if let Some(response) = self.cache.lock().get(&key, Instant::now()) {
            return response;
        }
        let Some(_slot) = self.quota.acquire(client) else { return failure(ResponseCode::Refused) };
        let shared = Arc::clone(self.in_flight.lock().entry(key.clone()).or_default());
        let fetch = || async {
            let response = timeout(QUERY_TIMEOUT, self.query_servers(&key, transport)).await;
            let mut response = response.unwrap_or_else(|_| failure(ResponseCode::ServFail));
            self.cache.lock().insert(key.clone(), &mut response, Instant::now());
            self.in_flight.lock().remove(&key);
            response
        };
        shared.get_or_init(fetch).await.clone()
    }

    async fn query_servers(&self, key: &Key, transport: Transport) -> Message {
        let mut servers = self.pool.lock().ordered(Instant::now()).into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut last = failure(ResponseCode::ServFail);
        loop {
            let next = servers.next();
            if let Some(server) = next {
                attempts.push(self.query_server(server, key, transport));
            }
            match timeout(FAILOVER_DELAY, attempts.next()).await {
                Ok(Some(Ok(response))) if is_conclusive(&response) => return response,
                Ok(Some(Ok(response))) => last = response,
                Ok(Some(Err(_))) => {}
                Ok(None) => return last,
                Err(_) => {
                    if let Some(server) = next {
                        self.check_health(server);
                    }
                }
            }
        }
    }

    async fn query_server(&self, server: SocketAddr, key: &Key, transport: Transport) -> io::Result<Message> {
        let result = exchange(server, key, transport).await;
        match &result {
            Ok(_) => self.pool.lock().mark_healthy(server),
            Err(_) => self.check_health(server),
        }
        result
    }

    /// A query may fail because of its name, so a probe in the background decides about the server.
    fn check_health(&self, server: SocketAddr) {
        if self.pool.lock().claim_probe(server, Instant::now()) {
            tokio::spawn(probe(Arc::clone(&self.pool), server));
        }
    }
}

/// Sends `. NS`. Any response, even an error code, shows that the server is up.
async fn probe(pool: Arc<Mutex<Pool>>, server: SocketAddr) {
    let key = Key { query: Query::query(Name::root(), RecordType::NS), dnssec_ok: false, checking_disabled: false };
    let result = timeout(FAILOVER_DELAY, exchange(server, &key, Transport::Udp)).await;
    match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(_) => pool.lock().mark_healthy(server),
        Err(error) => pool.lock().mark_failed(server, &error, Instant::now()),
    }
}

fn failure(code: ResponseCode) -> Message {
    Message::error_msg(0, OpCode::Query, code)
}
