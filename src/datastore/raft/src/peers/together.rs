//! Messages of replication that leave together with the next one.
//!
//! An entry takes four messages with each follower: the entry, the news that it is
//! committed, and an answer to either. Sending and receiving one costs more than
//! what it says. Under load the news can go with the next entry, and its answer with
//! that entry's: messages that are ready at once share a write to the socket.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::timeout;

use crate::types::TypeConfig;

/// Longest wait of an answer that tells nothing new.
const REPETITION_WAITS: Duration = Duration::from_millis(20);

/// A leader's requests. One without entries lets the other tasks of its thread go
/// first: they apply what it says is committed, and that lets the next entry leave.
pub(crate) fn requests(
    requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>>,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> {
    requests.then(|request| async move {
        if request.entries.is_empty() {
            tokio::task::yield_now().await;
        }
        request
    })
}

/// A follower's answers, all and in their order. One that repeats the last waits
/// for the next.
pub(crate) fn answers<T: Clone + PartialEq>(answers: impl Stream<Item = T>) -> impl Stream<Item = T> {
    stream::unfold((Box::pin(answers.peekable()), None), |(mut answers, last)| async move {
        let answer = answers.next().await?;
        if last.as_ref() == Some(&answer) {
            let _ = timeout(REPETITION_WAITS, answers.as_mut().peek()).await;
        }
        Some((answer.clone(), (answers, Some(answer))))
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::channel::mpsc;

    use super::*;

    /// An answer that tells of a synced entry must never wait: a commit would.
    #[tokio::test]
    async fn only_repetitions_wait_and_none_is_lost() {
        let (follower, given) = mpsc::unbounded();
        let mut sent = Box::pin(answers(given));
        let mut give = |answer| -> String {
            follower.unbounded_send(answer).unwrap();
            std::iter::from_fn(|| sent.next().now_or_never().flatten()).collect()
        };
        assert_eq!(['a', 'a', 'b', 'c', 'c'].map(&mut give), ["a", "", "ab", "c", ""]);
        assert_eq!(timeout(Duration::from_mins(1), sent.next()).await, Ok(Some('c')));
    }
}
