//! What controllers want to know from other API servers: asked when one of them
//! wants to know, kept until it looks again.

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use barque_api::object::OwnerReference;
use barque_apiserver::aggregate;
use barque_controllers::OutsideMetrics;
use barque_outbound::SharedIdentity;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::Pipeline;
use barque_runtime::{OutsideContent, OutsideNamespaces, OutsideOwner, OutsideOwners};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// How long metrics count; autoscalers are looked at a little less often.
const FRESH_METRICS: Duration = Duration::from_secs(12);
/// How long it counts what is left in a namespace; those are looked at a moment
/// after the question, and then less often.
const FRESH_CONTENT: Duration = Duration::from_secs(3);
/// How long it counts what is said of an owner; its dependents are looked at less
/// often.
const FRESH_OWNERS: Duration = Duration::from_secs(20);
/// Owners that are asked for at the same time: a new leader wants to know of all.
const MAX_PARALLEL: usize = 16;
/// Answers kept; more questions than that are not asked.
const MAX_ANSWERS: usize = 4_096;

enum Answer<A> {
    /// Asked, and not answered yet.
    Open,
    Known(Instant, A),
}

/// Questions with their answers.
struct Answers<Q, A> {
    fresh: Duration,
    known: Arc<Mutex<HashMap<Q, Answer<A>>>>,
}

impl<Q: Clone + Eq + Hash + Send + 'static, A: Clone + Send + 'static> Answers<Q, A> {
    fn new(fresh: Duration) -> Self {
        Self { fresh, known: Arc::default() }
    }

    /// The answer if it is known. If not, the question is asked, unless it has
    /// been; `too_many` is the answer when there are too many.
    fn get(&self, question: Q, too_many: A, ask: impl Future<Output = A> + Send + 'static) -> Option<A> {
        {
            let mut known = self.known.lock();
            match known.get(&question) {
                Some(Answer::Open) => return None,
                Some(Answer::Known(at, answer)) if at.elapsed() < self.fresh => return Some(answer.clone()),
                _ => {}
            }
            known.retain(|_, answer| !matches!(answer, Answer::Known(at, _) if at.elapsed() >= self.fresh));
            if known.len() >= MAX_ANSWERS {
                return Some(too_many);
            }
            known.insert(question.clone(), Answer::Open);
        }
        let known = Arc::clone(&self.known);
        tokio::spawn(async move {
            let answer = ask.await;
            known.lock().insert(question, Answer::Known(Instant::now(), answer));
        });
        None
    }
}

/// Metrics that other API servers offer, for autoscalers.
pub struct AskedMetrics {
    pipeline: Arc<Pipeline>,
    identity: SharedIdentity,
    user: User,
    answers: Answers<(String, String), Result<Arc<Value>, String>>,
}

impl AskedMetrics {
    /// Asks through a pipeline's connections, with the front proxy's
    /// certificate.
    pub fn new(pipeline: Arc<Pipeline>, identity: SharedIdentity) -> Self {
        // Roles are given to the account that upstream's controller has.
        let user = User {
            name: "system:serviceaccount:kube-system:horizontal-pod-autoscaler".to_owned(),
            groups: ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"]
                .map(str::to_owned)
                .to_vec(),
            ..User::default()
        };
        Self { pipeline, identity, user, answers: Answers::new(FRESH_METRICS) }
    }
}

impl OutsideMetrics for AskedMetrics {
    fn get(&self, group: &str, path: &str) -> Option<Result<Arc<Value>, String>> {
        let question = (group.to_owned(), path.to_owned());
        let (pipeline, identity, user) = (Arc::clone(&self.pipeline), self.identity.current(), self.user.clone());
        let (group, path) = question.clone();
        let ask = async move {
            let snapshot = pipeline.store().view().snapshot();
            let answer = aggregate::ask(pipeline.outbound(), &snapshot, identity, &user, &group, &path).await;
            answer.map(Arc::new)
        };
        self.answers.get(question, Err("too many concurrent metrics requests".to_owned()), ask)
    }
}

/// What other API servers keep in namespaces that are being deleted.
pub struct AskedNamespaces {
    pipeline: Arc<Pipeline>,
    identity: SharedIdentity,
    answers: Answers<(String, String), OutsideContent>,
}

impl AskedNamespaces {
    /// As [`AskedMetrics::new`].
    pub fn new(pipeline: Arc<Pipeline>, identity: SharedIdentity) -> Self {
        Self { pipeline, identity, answers: Answers::new(FRESH_CONTENT) }
    }
}

impl OutsideNamespaces for AskedNamespaces {
    fn clear(&self, namespace: &str, uid: &str) -> Option<OutsideContent> {
        if aggregate::remotes(&self.pipeline.store().view().snapshot()).is_empty() {
            return Some(OutsideContent::default());
        }
        let question = (namespace.to_owned(), uid.to_owned());
        let (pipeline, identity) = (Arc::clone(&self.pipeline), self.identity.current());
        let (namespace, uid) = question.clone();
        let ask = async move { aggregate::clear(&pipeline, identity, &namespace, &uid).await };
        let failures = BTreeSet::from(["too many namespaces are being deleted".to_owned()]);
        self.answers.get(question, OutsideContent { failures, ..OutsideContent::default() }, ask)
    }
}

/// Owners that other API servers keep.
pub struct AskedOwners {
    pipeline: Arc<Pipeline>,
    identity: SharedIdentity,
    turns: Arc<Semaphore>,
    answers: Answers<[String; 5], OutsideOwner>,
}

impl AskedOwners {
    /// As [`AskedMetrics::new`].
    pub fn new(pipeline: Arc<Pipeline>, identity: SharedIdentity) -> Self {
        let turns = Arc::new(Semaphore::new(MAX_PARALLEL));
        Self { pipeline, identity, turns, answers: Answers::new(FRESH_OWNERS) }
    }
}

impl OutsideOwners for AskedOwners {
    fn find(&self, namespace: &str, owner: &OwnerReference) -> Option<OutsideOwner> {
        let question = [namespace, &owner.api_version, &owner.kind, &owner.name, &owner.uid].map(str::to_owned);
        let (pipeline, identity, turns) =
            (Arc::clone(&self.pipeline), self.identity.current(), Arc::clone(&self.turns));
        let (namespace, owner) = (namespace.to_owned(), owner.clone());
        let ask = async move {
            // Nobody closes it.
            let _turn = turns.acquire().await;
            aggregate::find_owner(&pipeline, identity, &namespace, &owner).await
        };
        self.answers.get(question, OutsideOwner::Unknown, ask)
    }
}
