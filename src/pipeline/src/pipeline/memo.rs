//! What one request has asked of others and made up by itself.
//!
//! A plan is synchronous and may be made several times. When it needs the
//! answer of another server (a webhook) that is not here yet, it leaves the
//! question and gives up; [`super::Pipeline`] asks, and plans again with the
//! answer at hand. So that the second plan asks the same questions, what the
//! first one made up (uids, names, addresses, the time) is kept here too.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::StatusError;
use barque_api::budget::{MAX_DECODED_BYTES, weight};
use barque_api::hex;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_model::backoff::Backoff;
use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::time::Instant;
use tracing::debug;

use crate::admission::metrics::{self, Step};
use crate::outbound::{ClientConfig, JsonCaller, OutboundError};

/// Questions of one request asked at the same time, at most.
const MAX_PARALLEL: usize = 32;
/// Questions that one request may ask in all, so that webhooks that never
/// agree come to an end.
const MAX_QUESTIONS: usize = 1_000;

/// Identifies a question by what is asked of whom.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct QuestionId([u8; 32]);

impl QuestionId {
    /// The id of a question with these parts.
    #[must_use]
    pub fn of(parts: &[&[u8]]) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        Self(hash.finalize().into())
    }
}

/// A call to another server that a plan waits for.
#[derive(Debug, Clone)]
pub struct Question {
    /// Under which the answer is remembered.
    pub id: QuestionId,
    /// Whom to ask.
    pub client: Arc<ClientConfig>,
    /// The JSON document to send.
    pub body: Bytes,
    /// How long the answer may take.
    pub timeout: Duration,
    /// The webhook's name and kind, for metrics; other servers have none.
    pub(crate) webhook: Option<(Arc<str>, Step)>,
    /// How often it is asked when nobody answers.
    pub retry: Retry,
}

/// Attempts at one question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retry {
    /// At most.
    pub attempts: u32,
    /// Pause before the second one; it doubles from then on.
    pub pause: Duration,
}

impl Retry {
    /// One attempt only.
    pub const NEVER: Self = Self { attempts: 1, pause: Duration::ZERO };
}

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

/// Why there is no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoAnswer {
    /// What went wrong.
    pub message: String,
    /// Whether the time ran out.
    pub timed_out: bool,
}

/// The answer to a question: a JSON document.
pub type Answer = Result<Arc<Value>, NoAnswer>;

#[derive(Default)]
struct State {
    answers: HashMap<QuestionId, Answer>,
    /// Decoded size of `answers`.
    answer_bytes: usize,
    open: Vec<Question>,
    salt: Option<[u8; 16]>,
    uid: Option<String>,
    suffixes: Vec<String>,
    numbers: Vec<u64>,
    notes: HashMap<&'static str, String>,
    now: Option<Timestamp>,
}

/// The memory of one request.
#[derive(Default)]
pub struct Memo(Mutex<State>);

impl std::fmt::Debug for Memo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Memo")
    }
}

impl Memo {
    /// The memo of a request whose time is already fixed.
    pub(super) fn at(now: Timestamp) -> Self {
        Self(Mutex::new(State { now: Some(now), ..State::default() }))
    }

    /// The answer, if it is known.
    #[must_use]
    pub fn answer(&self, id: QuestionId) -> Option<Answer> {
        self.0.lock().answers.get(&id).cloned()
    }

    /// Leaves questions to be asked. The plan gives up with the error that is
    /// returned, which no client ever sees.
    #[must_use]
    pub fn ask(&self, questions: Vec<Question>) -> StatusError {
        self.0.lock().open.extend(questions);
        StatusError::internal("the write waits for the answer of another server")
    }

    /// Whether the plan has given up for want of answers.
    pub(super) fn is_asking(&self) -> bool {
        !self.0.lock().open.is_empty()
    }

    /// The questions left by the last plan.
    pub(super) fn take_open(&self) -> Vec<Question> {
        std::mem::take(&mut self.0.lock().open)
    }

    /// The uid under which a question is asked: the same whenever the request
    /// is planned again, another one in another request.
    #[must_use]
    pub fn uid_of(&self, id: QuestionId) -> String {
        let salt = *self.0.lock().salt.get_or_insert_with(|| {
            let mut salt = [0; 16];
            barque_api::world::Entropy::fill(&barque_api::world::SystemEntropy, &mut salt);
            salt
        });
        let QuestionId(digest) = QuestionId::of(&[&id.0, &salt]);
        let hex = hex::encode(&digest[..16]);
        // The form of a random UUID.
        let variant = char::from(b"89ab"[usize::from(digest[8] >> 6)]);
        format!("{}-{}-4{}-{variant}{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
    }

    /// The uid of what this request creates.
    pub(super) fn uid(&self, world: &World) -> String {
        self.0.lock().uid.get_or_insert_with(|| world.new_uid()).clone()
    }

    /// The random end of the name generated at the given attempt, from 1.
    pub(super) fn suffix(&self, world: &World, attempt: usize, length: usize) -> String {
        let mut state = self.0.lock();
        while state.suffixes.len() < attempt {
            state.suffixes.push(world.random_suffix(length));
        }
        state.suffixes[attempt.saturating_sub(1)].clone()
    }

    /// The random number that a plan draws after `drawn` others.
    pub(super) fn number(&self, world: &World, drawn: usize) -> u64 {
        let mut state = self.0.lock();
        while state.numbers.len() <= drawn {
            let mut bytes = [0; 8];
            world.entropy.fill(&mut bytes);
            state.numbers.push(u64::from_le_bytes(bytes));
        }
        state.numbers[drawn]
    }

    /// Random characters that a plugin adds for a purpose, the same whenever
    /// the request is planned again.
    #[must_use]
    pub fn random(&self, world: &World, purpose: &'static str, length: usize) -> String {
        self.remember(purpose, || world.random_suffix(length))
    }

    /// What a plugin has found out for a purpose, found out once only however
    /// often the request is planned.
    #[must_use]
    pub fn remember(&self, purpose: &'static str, find: impl FnOnce() -> String) -> String {
        self.0.lock().notes.entry(purpose).or_insert_with(find).clone()
    }

    /// The time of the request.
    pub(super) fn now(&self, world: &World) -> Timestamp {
        *self.0.lock().now.get_or_insert_with(|| world.now())
    }

    /// Asks, all at once, and remembers the answers.
    ///
    /// # Errors
    /// When the request has asked too much, or the responses together are too large.
    pub(super) async fn resolve(&self, caller: &dyn JsonCaller, questions: Vec<Question>) -> Result<(), StatusError> {
        if self.0.lock().answers.len() + questions.len() > MAX_QUESTIONS {
            return Err(StatusError::internal(format!(
                "the webhooks of this request did not come to an end after {MAX_QUESTIONS} calls"
            )));
        }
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
                debug!(url = question.client.url(), error = problem.message, "webhook gave no answer");
            }
            (question.id, answer)
        }))
        .buffer_unordered(MAX_PARALLEL);
        while let Some((id, answer)) = running.next().await {
            self.keep(id, answer)?;
        }
        Ok(())
    }

    /// An excess fails the request, not the call: under `failurePolicy: Ignore`, one
    /// webhook's large response would otherwise discard another's denial.
    fn keep(&self, id: QuestionId, answer: Answer) -> Result<(), StatusError> {
        let bytes = answer.as_deref().map_or(0, weight);
        let mut state = self.0.lock();
        state.answer_bytes += bytes;
        if state.answer_bytes > MAX_DECODED_BYTES {
            return Err(StatusError::internal(format!(
                "the webhook responses of this request decode to more than {MAX_DECODED_BYTES} bytes"
            )));
        }
        state.answers.insert(id, answer);
        Ok(())
    }
}
