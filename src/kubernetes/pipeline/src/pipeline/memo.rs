//! Makes the webhook calls that a plan has left in its request's [`Memo`].

use std::sync::Arc;

use barque_api::StatusError;
use barque_api::budget::MAX_DECODED_BYTES;
use barque_model::backoff::Backoff;
use barque_outbound::OutboundError;
use bytes::Bytes;
use futures::StreamExt;
use tokio::time::Instant;
use tracing::debug;

use super::{Memo, NoAnswer, Question, Retry};
use crate::admission::metrics;
use crate::outbound::JsonCaller;

/// Questions of one request asked at the same time, at most.
const MAX_PARALLEL: usize = 32;
/// Questions that one request may ask in all, so that webhooks that never
/// agree come to an end.
const MAX_QUESTIONS: usize = 1_000;

/// Whether the same question may be answered a little later.
fn is_passing(error: &OutboundError) -> bool {
    match error {
        OutboundError::Status { code, .. } => *code == 429 || *code >= 500,
        OutboundError::Config(_) | OutboundError::Certificate { .. } | OutboundError::TooLarge { .. } => false,
        _ => true,
    }
}

async fn ask(caller: &dyn JsonCaller, question: &Question) -> Result<Bytes, OutboundError> {
    let Retry { attempts, pause } = question.retry;
    let backoff = Backoff::uncapped(pause);
    let mut attempt = 1;
    loop {
        match caller.post(&question.client, question.body.clone(), question.timeout).await {
            Err(error) if attempt < attempts && is_passing(&error) => {
                tokio::time::sleep(backoff.delay(attempt - 1)).await;
                attempt += 1;
            }
            answer => return answer,
        }
    }
}

impl Memo {
    /// Asks, all at once, and remembers the answers.
    ///
    /// # Errors
    /// When the request has asked too much, or the responses together are too large.
    pub(super) async fn resolve(&self, caller: &dyn JsonCaller, questions: Vec<Question>) -> Result<(), StatusError> {
        if self.answer_count() + questions.len() > MAX_QUESTIONS {
            return Err(StatusError::internal(format!(
                "this request exceeded the limit of {MAX_QUESTIONS} webhook calls"
            )));
        }
        let started = Instant::now();
        let mut running = futures::stream::iter(questions.into_iter().map(|question| async move {
            let began = Instant::now();
            let reply = ask(caller, &question).await;
            let code = match &reply {
                Ok(_) => "200",
                Err(error) if error.is_timeout() => "timeout",
                Err(_) => "error",
            };
            if let Some((name, step)) = &question.webhook {
                metrics::called(*step, name, code, began.elapsed());
            }
            let answer = match reply {
                Ok(bytes) => {
                    barque_api::json::read_within(&bytes, MAX_DECODED_BYTES).map(Arc::new).map_err(|error| NoAnswer {
                        message: format!("couldn't get version/kind; json parse error: {error}"),
                        timed_out: false,
                    })
                }
                // An answer, if not a good one, is reported as such.
                Err(error @ OutboundError::Status { .. }) => {
                    Err(NoAnswer { message: error.to_string(), timed_out: false })
                }
                Err(error) => Err(NoAnswer {
                    message: format!("Post {:?}: {error}", question.client.url()),
                    timed_out: error.is_timeout(),
                }),
            };
            if let Err(problem) = &answer {
                debug!(url = question.client.url(), error = problem.message, "webhook call failed");
            }
            (question.id, answer)
        }))
        .buffer_unordered(MAX_PARALLEL);
        while let Some((id, answer)) = running.next().await {
            self.keep(id, answer)?;
        }
        metrics::waited_for_webhooks(started.elapsed());
        Ok(())
    }
}
