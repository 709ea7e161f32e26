//! Sends the clients of an unfit master elsewhere: its watches would stay open and silent.
//!
//! Other requests are served as far as they can be, because no master may have a quorum. Streams to
//! containers do not depend on this master's state, and go on.

use barque_api::{Reason, StatusError};
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

/// See the module's documentation.
pub(super) struct Shedding {
    /// Ends all watches for good.
    stopping: CancellationToken,
    /// Closes all connections for good.
    pub closing: CancellationToken,
    state: RwLock<State>,
}

struct State {
    reason: Option<String>,
    closes_connections: bool,
    watches: CancellationToken,
    connections: CancellationToken,
}

impl Shedding {
    pub(super) fn new(stopping: &CancellationToken) -> Self {
        let closing = CancellationToken::new();
        let (watches, connections) = (stopping.child_token(), closing.child_token());
        let state = RwLock::new(State { reason: None, closes_connections: false, watches, connections });
        Self { stopping: stopping.clone(), closing, state }
    }

    pub(super) fn begin(&self, reason: String, closes_connections: bool) {
        let mut state = self.state.write();
        if state.reason.replace(reason).is_some() {
            return;
        }
        // Connections first, or a client would resume its watch on the same one.
        state.closes_connections = closes_connections;
        if closes_connections {
            std::mem::replace(&mut state.connections, self.closing.child_token()).cancel();
        }
        state.watches.cancel();
    }

    pub(super) fn end(&self) {
        let mut state = self.state.write();
        if state.reason.take().is_some() {
            (state.closes_connections, state.watches) = (false, self.stopping.child_token());
        }
    }

    /// What ends a watch that begins now.
    pub(super) fn watches(&self) -> CancellationToken {
        self.state.read().watches.clone()
    }

    /// What closes a connection that begins now.
    pub(super) fn connections(&self) -> CancellationToken {
        self.state.read().connections.clone()
    }

    /// Whether a connection is closed after its response.
    pub(super) fn closes_connections(&self) -> bool {
        self.state.read().closes_connections
    }

    /// After 429, client-go resumes a watch from its last revision. After other errors it lists again.
    pub(super) fn admit_watch(&self) -> Result<(), StatusError> {
        let Some(reason) = self.state.read().reason.clone() else { return Ok(()) };
        let mut error = StatusError::new(Reason::TooManyRequests, format!("{reason}; watch on another master"));
        error.retry_after_seconds = Some(1);
        Err(error)
    }
}
