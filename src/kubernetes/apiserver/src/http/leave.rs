//! When a connection is told to go: while this master drains, and now and then
//! by chance or for its age, so that clients spread again over masters that have
//! come back; and when nothing is ever asked on it, so that it gives up its slot.
//!
//! HTTP/2 clients get GOAWAY: what runs goes on to its end, new requests take
//! a new connection. HTTP/1 clients are told by `Connection: close`. Nobody
//! loses a request either way.

use std::time::Duration;

use axum::body::Body;
use barque_api::world::World;
use http::header::{CONNECTION, HeaderValue};
use http::{Response, StatusCode};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::options::ServerOptions;

/// A connection on which nothing has been asked yet gets this long for its
/// first request, even when all are told to go: it was made in good faith.
const FIRST_REQUEST: Duration = Duration::from_secs(1);

/// The end of one connection.
pub(super) struct Departure {
    /// Cancelled when this connection has to go; a child of the one for all.
    leave: CancellationToken,
    /// Cancelled with the first request.
    first: CancellationToken,
    /// For the head of that request.
    patience: Duration,
    draining: CancellationToken,
    chance: f64,
    /// When it has lasted long enough.
    end: Option<Instant>,
    http2: bool,
    world: World,
}

impl Departure {
    /// Of a connection; `all` tells every connection to go, while `draining`
    /// none should stay.
    pub(super) fn new(
        all: &CancellationToken,
        draining: &CancellationToken,
        options: &ServerOptions,
        http2: bool,
        world: &World,
    ) -> Self {
        // Those of one moment do not all end in one moment.
        let age = options.connection_age.map(|most| most.mul_f64(1.0 - share(world) / 2.0));
        Self {
            leave: all.child_token(),
            first: CancellationToken::new(),
            patience: options.header_read_timeout,
            draining: draining.clone(),
            chance: options.goaway_chance,
            end: age.map(|age| Instant::now() + age),
            http2,
            world: world.clone(),
        }
    }

    /// A request has come.
    pub(super) fn asked(&self) {
        self.first.cancel();
    }

    /// An answer is about to go out. After one that `is_last`, the connection has to go.
    pub(super) fn answered(&self, response: &mut Response<Body>, is_last: bool) {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return;
        }
        let drawn = is_last || hits(self.chance, &self.world);
        if self.http2 {
            // While draining, all are told at once, at the end of the delay: a
            // balancer that has not noticed yet would send them here again.
            if drawn {
                self.leave.cancel();
            }
        } else if drawn || self.draining.is_cancelled() || self.end.is_some_and(|end| end <= Instant::now()) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }

    /// Completes when the connection has to go.
    pub(super) async fn due(&self) {
        // hyper limits the wait for a head in HTTP/1 only, and its pings begin after
        // the preface. Boxed: a connection that is in use keeps no room for this.
        if self.http2 && Box::pin(self.stays_silent()).await {
            return;
        }
        // HTTP/1 clients are told of their connection's age with an answer: when an
        // idle one just ends, a request may be on the way.
        if let Some(end) = self.end.filter(|_| self.http2) {
            let _ = timeout_at(end, self.leave.cancelled()).await;
        } else {
            self.leave.cancelled().await;
        }
        // Whether it comes or not: afterwards the connection ends.
        let _ = timeout(FIRST_REQUEST, self.first.cancelled()).await;
    }

    /// Whether the time for a first request passes without one, and without the
    /// connection's being told to go.
    async fn stays_silent(&self) -> bool {
        timeout(self.patience, self.leave.run_until_cancelled(self.first.cancelled())).await.is_err()
    }

    /// Completes if nothing is ever asked on a connection that was told to go: a
    /// client that has not even begun its HTTP/2 cannot be told.
    pub(super) async fn unused(&self) {
        if timeout(FIRST_REQUEST, self.first.cancelled()).await.is_ok() {
            std::future::pending::<()>().await;
        }
    }
}

fn hits(chance: f64, world: &World) -> bool {
    chance > 0.0 && share(world) < chance
}

/// By chance, from 0 to less than 1.
fn share(world: &World) -> f64 {
    let mut random = [0; 4];
    world.entropy.fill(&mut random);
    f64::from(u32::from_le_bytes(random)) / (f64::from(u32::MAX) + 1.0)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn departure(goaway_chance: f64, http2: bool) -> (Departure, CancellationToken) {
        let draining = CancellationToken::new();
        let all = CancellationToken::new();
        let options = ServerOptions { goaway_chance, ..ServerOptions::default() };
        (Departure::new(&all, &draining, &options, http2, &World::system()), draining)
    }

    fn answer(departure: &Departure) -> bool {
        let mut response = Response::new(Body::empty());
        departure.answered(&mut response, false);
        response.headers().contains_key(CONNECTION)
    }

    #[test]
    fn a_chance_is_one_in_so_many() {
        let world = World::system();
        let count = |chance| (0..10_000).filter(|_| hits(chance, &world)).count();
        assert_eq!(count(0.0), 0);
        assert_eq!(count(1.0), 10_000);
        let some = count(0.1);
        assert!((700..1_300).contains(&some), "{some}");
    }

    #[test]
    fn each_protocol_is_told_in_its_own_way() {
        let (stays, draining) = departure(0.0, false);
        assert!(!answer(&stays));
        draining.cancel();
        assert!(answer(&stays), "HTTP/1, draining");
        let (unlucky, _) = departure(1.0, false);
        assert!(answer(&unlucky) && !unlucky.leave.is_cancelled(), "HTTP/1, by chance");
        let (unlucky, _) = departure(1.0, true);
        assert!(!answer(&unlucky) && unlucky.leave.is_cancelled(), "HTTP/2, by chance");
        let (stays, draining) = departure(0.0, true);
        draining.cancel();
        assert!(!answer(&stays) && !stays.leave.is_cancelled(), "HTTP/2 goes at the end of the delay");
    }

    #[test]
    fn an_upgraded_connection_is_left_alone() {
        let (unlucky, _) = departure(1.0, false);
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        unlucky.answered(&mut response, false);
        assert!(!response.headers().contains_key(CONNECTION));
    }

    #[tokio::test]
    async fn a_first_request_is_waited_for() {
        let all = CancellationToken::new();
        let options = ServerOptions::default();
        let new = || Departure::new(&all, &CancellationToken::new(), &options, false, &World::system());
        let (busy, fresh) = (new(), new());
        busy.asked();
        all.cancel();
        busy.due().now_or_never().expect("nothing to wait for");
        assert!(fresh.due().now_or_never().is_none(), "its request may be on the way");
        fresh.asked();
        fresh.due().now_or_never().expect("nothing to wait for");
    }

    #[tokio::test]
    async fn only_the_first_request_of_http2_has_a_deadline() {
        let token = CancellationToken::new();
        let options = ServerOptions { header_read_timeout: Duration::ZERO, ..ServerOptions::default() };
        let departure = Departure::new(&token, &token, &options, true, &World::system());
        assert!(departure.stays_silent().await);
        departure.asked();
        assert!(!departure.stays_silent().await);
        assert!(departure.due().now_or_never().is_none(), "it may be idle from now on");
    }

    #[tokio::test]
    async fn an_old_connection_has_to_go() {
        let token = CancellationToken::new();
        let aged = |age, http2| {
            let options = ServerOptions { connection_age: Some(age), ..ServerOptions::default() };
            let departure = Departure::new(&token, &token, &options, http2, &World::system());
            departure.asked();
            departure
        };
        let hour = Duration::from_hours(1);
        assert!(aged(hour, true).due().now_or_never().is_none() && !answer(&aged(hour, false)));
        aged(Duration::ZERO, true).due().await;
        let old = aged(Duration::ZERO, false);
        assert!(answer(&old), "HTTP/1 clients are told");
        assert!(old.due().now_or_never().is_none(), "their connection does not just end");
    }
}
