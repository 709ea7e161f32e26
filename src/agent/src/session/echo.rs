//! Whether the master still answers. Any byte from it counts, not only a whole
//! message: a large assignment may take long, and the reply to a heartbeat waits
//! behind it.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::transport::Channel;
use tower::ServiceExt;
use tower::util::MapResponse;

const PARTS: u32 = 8;

/// Waits out a timeout in parts, each of which begins when the last was seen to end. So time in which this process
/// did not get to run is not held against the master, whose response may be waiting unread.
pub async fn expiry(timeout: Duration) {
    for _ in 0..PARTS {
        sleep(timeout / PARTS).await;
    }
}

/// The timeout for a response of the master, if one is awaited. Copies share it.
#[derive(Clone, Default)]
pub struct Echo(watch::Sender<Option<Duration>>);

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
            self.0.send_if_modified(|due| due.take().is_some());
            frame
        }))
    }

    /// Something has to come within this time, unless something is awaited already.
    pub fn expect(&self, timeout: Duration) {
        self.0.send_if_modified(|awaited| {
            let is_first = awaited.is_none();
            awaited.get_or_insert(timeout);
            is_first
        });
    }

    /// Completes when a response is overdue. Only time in which this is polled counts, so it must be kept.
    pub async fn missed(&self) {
        let mut awaited = self.0.subscribe();
        loop {
            let timeout = *awaited.borrow_and_update();
            tokio::select! {
                biased;
                _ = awaited.changed() => {}
                () = expiry(timeout.unwrap_or_default()), if timeout.is_some() => return,
            }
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
        let mut body = echo.clone().of(Body::new(Full::new(Bytes::from_static(&[0]))));
        body.frame().await.expect("a frame").expect("no error");
        assert_eq!(*echo.0.borrow(), None);
    }
}
