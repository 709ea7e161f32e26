//! Whether the master still answers. Any byte from it counts, not only a whole
//! message: a large assignment may take long, and the reply to a heartbeat waits
//! behind it.

use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::transport::Channel;
use tower::ServiceExt;
use tower::util::MapResponse;

/// By when something has to come from the master, if anything has to. Copies share it.
#[derive(Clone, Default)]
pub struct Echo(watch::Sender<Option<Instant>>);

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

    /// Something has to come by then, unless it has to earlier.
    pub fn expect(&self, by: Instant) {
        self.0.send_if_modified(|due| *due.get_or_insert(by) == by);
    }

    /// Completes when an answer is overdue.
    pub async fn missed(&self) {
        let mut due = self.0.subscribe();
        loop {
            let by = *due.borrow_and_update();
            match by {
                Some(by) if timeout_at(by, due.changed()).await.is_err() => return,
                Some(_) => {}
                None => drop(due.changed().await),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body_util::Full;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn patience_runs_from_the_first_heartbeat_without_an_answer() {
        let echo = Echo::default();
        let asking = async {
            echo.expect(Instant::now());
            echo.expect(Instant::now() + Duration::from_hours(1));
        };
        let both = async { tokio::join!(echo.missed(), asking) };
        timeout(Duration::from_mins(1), both).await.expect("missed");
    }

    /// Keeps out agents that never get an assignment that takes some seconds to come.
    #[tokio::test]
    async fn a_part_of_a_message_is_an_answer() {
        let echo = Echo::default();
        echo.expect(Instant::now());
        let mut body = echo.clone().of(Body::new(Full::new(Bytes::from_static(&[0]))));
        body.frame().await.expect("a frame").expect("no error");
        assert_eq!(*echo.0.borrow(), None);
    }
}
