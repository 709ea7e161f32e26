//! Whether the master still answers. Any byte from it counts, not only a whole
//! message: a large assignment may take long, and the reply to a heartbeat waits
//! behind it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::transport::Channel;
use tower::ServiceExt;
use tower::util::MapResponse;

const PARTS: u32 = 8;
/// Added to the timeout in the middle of a message. Where transfers compete for a thin link, TCP's retransmissions
/// can stall one of them for seconds, and a new session would start that message again from its first byte.
const MID_MESSAGE_ALLOWANCE: Duration = Duration::from_secs(2);

/// Waits out a timeout in parts, each of which begins when the last was seen to end. So time in which this process
/// did not get to run is not held against the master, whose response may be waiting unread.
pub async fn expiry(timeout: Duration) {
    for _ in 0..PARTS {
        sleep(timeout / PARTS).await;
    }
}

/// The timeout for a response of the master, if one is awaited. Copies share it.
#[derive(Clone, Default)]
pub struct Echo {
    awaited: watch::Sender<Option<Duration>>,
    received: Arc<Mutex<Received>>,
}

/// The last bytes from the master.
#[derive(Default)]
struct Received {
    at: Option<Instant>,
    is_mid_message: bool,
}

impl Echo {
    /// A channel of whose answers this one hears.
    pub fn on(
        &self,
        channel: Channel,
    ) -> MapResponse<Channel, impl FnOnce(Response<Body>) -> Response<Body> + Clone + use<>> {
        let echo = self.clone();
        channel.map_response(move |response: Response<Body>| response.map(|body| echo.of(body)))
    }

    fn of(self, body: Body) -> Body {
        Body::new(body.map_frame::<_, Bytes>(move |frame| {
            *self.received.lock() = Received { at: Some(Instant::now()), is_mid_message: true };
            self.awaited.send_if_modified(|due| due.take().is_some());
            frame
        }))
    }

    /// The last bytes have completed a message.
    pub fn end_message(&self) {
        self.received.lock().is_mid_message = false;
    }

    /// Whether any byte has arrived within this time.
    pub fn has_heard_within(&self, time: Duration) -> bool {
        self.received.lock().at.is_some_and(|at| at.elapsed() < time)
    }

    /// Something has to come within this time, unless something is awaited already.
    pub fn expect(&self, timeout: Duration) {
        self.awaited.send_if_modified(|awaited| {
            let is_first = awaited.is_none();
            awaited.get_or_insert(timeout);
            is_first
        });
    }

    /// Completes when a response is overdue. Only time in which this is polled counts, so it must be kept.
    pub async fn missed(&self) {
        let mut awaited = self.awaited.subscribe();
        loop {
            let timeout = *awaited.borrow_and_update();
            tokio::select! {
                biased;
                _ = awaited.changed() => {}
                () = self.overdue(timeout.unwrap_or_default()), if timeout.is_some() => return,
            }
        }
    }

    async fn overdue(&self, timeout: Duration) {
        expiry(timeout).await;
        let is_mid_message = self.received.lock().is_mid_message;
        if is_mid_message {
            expiry(MID_MESSAGE_ALLOWANCE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use http_body_util::Full;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn patience_runs_from_the_first_heartbeat_without_an_answer() {
        let echo = Echo::default();
        let asking = async {
            echo.expect(Duration::ZERO);
            echo.expect(Duration::from_hours(1));
        };
        let both = async { tokio::join!(echo.missed(), asking) };
        timeout(Duration::from_mins(1), both).await.expect("missed");
    }

    /// Keeps out a busy agent that gives up a sound session, and adds a new one to everybody's load.
    #[tokio::test]
    async fn a_stall_of_this_process_is_no_silence_of_the_master() {
        let (echo, limit) = (Echo::default(), Duration::from_millis(40));
        echo.expect(limit);
        let mut missed = std::pin::pin!(echo.missed());
        assert!(poll!(&mut missed).is_pending());
        sleep(2 * limit).await;
        assert!(poll!(&mut missed).is_pending());
        timeout(Duration::from_mins(1), missed).await.expect("a lasting silence is noticed");
    }

    /// Keeps out agents that never get an assignment that takes some seconds to come.
    #[tokio::test]
    async fn a_part_of_a_message_is_an_answer() {
        let echo = Echo::default();
        echo.expect(Duration::ZERO);
        assert!(!echo.has_heard_within(Duration::MAX));
        receive_a_byte(&echo).await;
        assert_eq!(*echo.awaited.borrow(), None);
        assert!(echo.has_heard_within(Duration::MAX));
    }

    /// Keeps out large assignments that start again and again on a congested link.
    #[tokio::test]
    async fn a_stall_within_a_message_gets_more_time_but_not_for_ever() {
        let echo = Echo::default();
        receive_a_byte(&echo).await;
        echo.expect(Duration::ZERO);
        let mut missed = std::pin::pin!(echo.missed());
        // However late this timer fires, at most one part of the allowance has passed by then.
        assert!(timeout(MID_MESSAGE_ALLOWANCE / PARTS, &mut missed).await.is_err());
        timeout(Duration::from_mins(1), missed).await.expect("a lasting silence is noticed");
    }

    async fn receive_a_byte(echo: &Echo) {
        let mut body = echo.clone().of(Body::new(Full::new(Bytes::from_static(&[0]))));
        body.frame().await.expect("a frame").expect("no error");
    }
}
