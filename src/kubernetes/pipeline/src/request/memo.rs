//! What one request has asked of others and made up by itself.
//!
//! A plan is synchronous and may be made several times. When it needs the
//! answer of another server (a webhook) that is not here yet, it leaves the
//! question and gives up; [`crate::Pipeline`] asks, and plans again with the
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
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::outbound::ClientConfig;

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

/// Which half of admission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Changes.
    Admit,
    /// Looks at the final object.
    Validate,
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
    sent_options: Vec<(&'static str, Value)>,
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
    pub(crate) fn at(now: Timestamp) -> Self {
        Self(Mutex::new(State { now: Some(now), ..State::default() }))
    }

    /// A memo for another operation of the same request.
    pub(crate) fn fresh(&self) -> Self {
        Self(Mutex::new(State { sent_options: self.sent_options(), ..State::default() }))
    }

    /// Records an option whose parsed form does not tell that it was sent. Admission reviews show it.
    pub fn record_option(&self, name: &'static str, value: Value) {
        self.0.lock().sent_options.push((name, value));
    }

    pub(crate) fn sent_options(&self) -> Vec<(&'static str, Value)> {
        self.0.lock().sent_options.clone()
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
        StatusError::internal("the write is waiting for a response from another server")
    }

    /// Whether the plan has given up for want of answers.
    pub(crate) fn is_asking(&self) -> bool {
        !self.0.lock().open.is_empty()
    }

    /// The questions left by the last plan.
    pub(crate) fn take_open(&self) -> Vec<Question> {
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
    pub(crate) fn uid(&self, world: &World) -> String {
        self.0.lock().uid.get_or_insert_with(|| world.new_uid()).clone()
    }

    /// The random end of the name generated at the given attempt, from 1.
    pub(crate) fn suffix(&self, world: &World, attempt: usize, length: usize) -> String {
        let mut state = self.0.lock();
        while state.suffixes.len() < attempt {
            state.suffixes.push(world.random_suffix(length));
        }
        state.suffixes[attempt.saturating_sub(1)].clone()
    }

    /// The random number that a plan draws after `drawn` others.
    pub(crate) fn number(&self, world: &World, drawn: usize) -> u64 {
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
    pub(crate) fn now(&self, world: &World) -> Timestamp {
        *self.0.lock().now.get_or_insert_with(|| world.now())
    }

    /// What [`Memo::now`] has returned; `None` before its first call.
    pub(crate) fn time(&self) -> Option<Timestamp> {
        self.0.lock().now
    }

    /// The number of responses that it holds.
    pub(crate) fn answer_count(&self) -> usize {
        self.0.lock().answers.len()
    }

    /// An excess fails the request, not the call: under `failurePolicy: Ignore`, one
    /// webhook's large response would otherwise discard another's denial.
    pub(crate) fn keep(&self, id: QuestionId, answer: Answer) -> Result<(), StatusError> {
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
