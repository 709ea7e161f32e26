//! Frequent calls to a peer as messages of one stream, a *line*.
//!
//! A call of its own has headers and trailers, tasks at both ends, and several
//! writes to the socket; that is more than answering a heartbeat takes. On a line
//! questions are numbered, and answered in any order. While none is open, each
//! question is a call of its own.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use barque_proto::v1::answer::Body as Told;
use barque_proto::v1::question::Body as Asked;
use barque_proto::v1::{Answer, Failure, Question};
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tracing::debug;

use crate::peers::link::Client;

/// Questions of one line that have no answer yet. Further ones are calls of their
/// own, which can be withdrawn.
const UNANSWERED: usize = 16;
/// Before a line is opened again that the peer has ended or refused.
const REOPEN_PAUSE: Duration = Duration::from_secs(1);

/// The asking end.
#[derive(Default)]
pub(crate) struct Line(Mutex<Option<Open>>);

struct Open {
    questions: mpsc::Sender<Question>,
    /// The number of the last one.
    asked: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Told>>,
}

/// Closes a line when dropped, which tells all who wait.
struct Closing<'a>(&'a Line);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

impl Line {
    /// Keeps the line open over a connection, until this is dropped.
    pub async fn keep(&self, mut client: Client) -> Infallible {
        loop {
            let (questions, outgoing) = mpsc::channel(UNANSWERED);
            match client.line(ReceiverStream::new(outgoing)).await {
                Ok(answers) => self.listen(questions, answers.into_inner()).await,
                Err(status) => debug!(%status, "a peer refused a stream"),
            }
            tokio::time::sleep(REOPEN_PAUSE).await;
        }
    }

    /// Takes questions, and hands out their answers, as long as there may be any.
    async fn listen(&self, questions: mpsc::Sender<Question>, answers: impl Stream<Item = Result<Answer, Status>>) {
        *self.0.lock() = Some(Open { questions, asked: 0, waiting: BTreeMap::new() });
        let _closing = Closing(self);
        let mut answers = std::pin::pin!(answers);
        while let Some(Ok(Answer { number, body })) = answers.next().await {
            let asker = self.0.lock().as_mut().and_then(|open| open.waiting.remove(&number));
            if let (Some(asker), Some(told)) = (asker, body) {
                // It may have given up.
                let _ = asker.send(told);
            }
        }
    }

    /// The answer to a question; `None` if it was not sent, because the line is
    /// closed or busy. After an error the peer may have acted on it, and so it may
    /// when this is dropped: a question is not withdrawn.
    pub async fn ask(&self, asked: Asked) -> Option<Result<Told, Status>> {
        Some(match self.send(asked)?.await {
            Ok(Told::Failure(Failure { code, message })) => Err(Status::new(code.into(), message)),
            Ok(told) => Ok(told),
            Err(_) => Err(Status::unavailable("the stream ended without a response")),
        })
    }

    fn send(&self, asked: Asked) -> Option<oneshot::Receiver<Told>> {
        let mut line = self.0.lock();
        let open = line.as_mut().filter(|open| open.waiting.len() < UNANSWERED)?;
        open.asked += 1;
        open.questions.try_send(Question { number: open.asked, body: Some(asked) }).ok()?;
        let (asker, answered) = oneshot::channel();
        open.waiting.insert(open.asked, asker);
        Some(answered)
    }
}

/// The answering end: no question waits for the answer to another.
pub(crate) fn serve<F: Future<Output = Result<Told, Status>>>(
    questions: impl Stream<Item = Result<Question, Status>>,
    answer: impl Fn(Asked) -> F,
) -> impl Stream<Item = Result<Answer, Status>> {
    let answers = questions.map(move |question| {
        let begun = question.map(|Question { number, body }| (number, body.map(&answer)));
        async move {
            let (number, answering) = begun?;
            let told = match answering {
                Some(answering) => answering.await,
                None => Err(Status::unimplemented("unknown request type")),
            };
            let failure = |status: Status| Failure { code: status.code().into(), message: status.message().to_owned() };
            Ok(Answer { number, body: Some(told.map_err(failure).unwrap_or_else(Told::Failure)) })
        }
    });
    answers.buffer_unordered(UNANSWERED)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use barque_proto::v1::{FollowsReply, FollowsRequest, ReadIndexRequest};
    use futures::{FutureExt, poll};
    use tonic::Code;

    use super::*;

    const NEVER_ANSWERED: Asked = Asked::Follows(FollowsRequest {});

    fn echo(term: Option<u64>) -> Asked {
        Asked::ReadIndex(ReadIndexRequest { follows_term: term })
    }

    /// Opens a line to a peer that repeats terms, and refuses what has none.
    async fn open(line: &Line) {
        let (questions, incoming) = mpsc::channel(UNANSWERED);
        let answers = serve(ReceiverStream::new(incoming).map(Ok), async |asked| match asked {
            Asked::ReadIndex(ReadIndexRequest { follows_term: None }) => Err(Status::failed_precondition("no term")),
            Asked::ReadIndex(request) => Ok(Told::Follows(FollowsReply { term: request.follows_term })),
            _ => std::future::pending().await,
        });
        line.listen(questions, answers).await;
    }

    /// A read index that was meant for an earlier question would be a stale read.
    #[tokio::test]
    async fn each_gets_its_own_answer_whatever_becomes_of_the_others() {
        let line = Line::default();
        let asking = async {
            assert!(line.ask(NEVER_ANSWERED).now_or_never().is_none());
            assert!(line.ask(echo(Some(1))).now_or_never().is_none());
            tokio::join!(line.ask(echo(None)), line.ask(echo(Some(2))))
        };
        let (refused, told) = tokio::select! {
            biased;
            () = open(&line) => panic!("the line has ended"),
            answers = asking => answers,
        };
        let refused = refused.unwrap().unwrap_err();
        assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, "no term"));
        assert_eq!(told.unwrap().unwrap(), Told::Follows(FollowsReply { term: Some(2) }));
    }

    /// What may have arrived must not be taken for unsent.
    #[tokio::test]
    async fn a_closed_or_busy_line_sends_nothing_and_one_that_ends_fails_those_who_wait() {
        let line = Line::default();
        assert!(line.ask(echo(Some(1))).await.is_none());
        let mut opened = Box::pin(open(&line));
        assert!(poll!(&mut opened).is_pending());
        let mut waiting = pin!(line.ask(NEVER_ANSWERED));
        assert!(poll!(&mut waiting).is_pending());
        for _ in 1..UNANSWERED {
            assert!(line.ask(NEVER_ANSWERED).now_or_never().is_none());
        }
        assert!(poll!(&mut opened).is_pending());
        assert!(matches!(line.ask(echo(Some(1))).now_or_never(), Some(None)));
        drop(opened);
        assert_eq!(waiting.await.unwrap().unwrap_err().code(), Code::Unavailable);
        assert!(line.ask(echo(Some(1))).await.is_none());
    }
}
