//! Every limit and time-out of the API server, by name and with its default.

use std::collections::BTreeMap;
use std::time::Duration;

/// Options of the HTTP side.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    /// Largest request body, in bytes.
    pub body_limit_bytes: usize,
    /// Memory for request bodies in bytes: half for unfinished uploads, half for
    /// complete bodies and their decoded forms. Beyond its share a user gets 429.
    pub body_memory_bytes: usize,
    /// A body must have arrived after this long.
    pub body_timeout: Duration,
    /// The head of a request must have arrived after this long; an idle
    /// HTTP/1 connection is closed after it, and so is one of HTTP/2 on which
    /// nothing has been asked yet.
    pub header_read_timeout: Duration,
    /// A TLS handshake must be finished after this long.
    pub handshake_timeout: Duration,
    /// Connections served at once. One user gets about two thirds of them.
    pub max_connections: usize,
    /// Seats that priority levels share out: requests worked on at once,
    /// where wide lists take several. Watches and other streams hold theirs
    /// only until they have begun.
    pub max_in_flight: usize,
    /// A request waits for a seat no longer than this.
    pub max_queueing: Duration,
    /// Who gets no seat is told so this long after asking, or after a quarter of
    /// the request's time if that is less.
    pub refusal_pause: Duration,
    /// A request (streams excepted) is given up after this long; clients may
    /// ask for less.
    pub request_timeout: Duration,
    /// Watches and log streams at once. One user gets about two thirds of them, and then 429.
    pub max_streams: usize,
    /// Whether proxies to Pods, Services and nodes may lead to this machine's
    /// own loopback addresses: only where everything runs on one machine.
    pub proxy_to_loopback: bool,
    /// HTTP/2 streams at once on one connection.
    pub max_streams_per_connection: u32,
    /// HTTP/2 flow-control window of one stream, in bytes.
    pub stream_window_bytes: u32,
    /// A connection whose peer takes no byte for this long is cut.
    pub write_stall_timeout: Duration,
    /// A watch whose client takes no event for this long is cut.
    pub watch_stall_timeout: Duration,
    /// Shortest default life of a watch; the longest is twice that.
    pub watch_min_lifetime: Duration,
    /// Period of bookmarks.
    pub watch_bookmark_period: Duration,
    /// Answers of at least this many bytes are compressed when the client
    /// accepts it.
    pub gzip_threshold_bytes: usize,
    /// At a graceful stop, connections have this long to finish.
    pub drain_timeout: Duration,
    /// At a graceful stop, `/readyz` fails for this long before connections
    /// are told to go.
    pub drain_notice: Duration,
    /// Chance that the connection of a request is told to go when the request
    /// is answered, so that clients spread over masters that have come back.
    pub goaway_chance: f64,
    /// A connection is told to go after this long at most, and half of it at least:
    /// chance alone would take days to meet one on which little is asked.
    pub connection_age: Option<Duration>,
    /// `gitVersion` as clients are told it, as in
    /// `v1.36.0+barque`.
    pub git_version: String,
    /// How the master was started, by name, as `/flagz` shows it: no secrets.
    pub flags: BTreeMap<String, String>,
}

impl ServerOptions {
    /// The largest body of a request to this path.
    pub(crate) fn body_limit(&self, path: &str) -> usize {
        use barque_api::manifest::{APPLY_PATH, BODY_FACTOR};
        self.body_limit_bytes.saturating_mul(if path == APPLY_PATH { BODY_FACTOR } else { 1 })
    }
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            body_limit_bytes: 3 << 20,
            body_memory_bytes: 256 << 20,
            body_timeout: Duration::from_secs(20),
            header_read_timeout: Duration::from_secs(30),
            handshake_timeout: Duration::from_secs(10),
            max_connections: 13_000,
            max_in_flight: barque_pipeline::DEFAULT_MAX_IN_FLIGHT,
            max_queueing: Duration::from_secs(15),
            refusal_pause: Duration::from_secs(1),
            request_timeout: Duration::from_mins(1),
            max_streams: 25_000,
            proxy_to_loopback: false,
            max_streams_per_connection: 1_000,
            stream_window_bytes: 256 << 10,
            write_stall_timeout: Duration::from_mins(1),
            watch_stall_timeout: Duration::from_secs(30),
            watch_min_lifetime: Duration::from_mins(30),
            watch_bookmark_period: Duration::from_mins(1),
            gzip_threshold_bytes: 128 << 10,
            drain_timeout: Duration::from_secs(10),
            drain_notice: Duration::from_secs(0),
            goaway_chance: 0.0,
            connection_age: None,
            git_version: "v1.36.0+barque".to_owned(),
            flags: BTreeMap::new(),
        }
    }
}
