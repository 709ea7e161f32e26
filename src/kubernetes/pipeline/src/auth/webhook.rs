//! Webhooks: another server says who stands behind a token (TokenReview), or
//! whether somebody may do something (SubjectAccessReview). Answers are
//! remembered for a while.

use barque_api::object::texts;
use barque_api::selector::{FieldRequirement, FieldSelector, LabelSelector, Operator, Requirement};
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use barque_store::Snapshot;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

use super::remote::Remote;
use super::structured::Conditions;
use super::token::{Bearer, TokenAuthenticator, TokenResult, common};
use super::{AUTHENTICATED, Attributes, Authorizer, Decision, User, UserRules};

/// Answers remembered; beyond it all are forgotten at once.
const MAX_ANSWERS: usize = 16_384;
/// Attempts at one question.
const ATTEMPTS: u32 = 3;
/// Pause before the next attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Answers that hold for a while.
struct Memory<K, V>(Mutex<HashMap<K, (Instant, V)>>);

impl<K: Eq + Hash, V: Clone> Memory<K, V> {
    fn new() -> Self {
        Self(Mutex::default())
    }

    fn get(&self, key: &K) -> Option<V> {
        self.0.lock().get(key).filter(|(until, _)| *until > Instant::now()).map(|(_, value)| value.clone())
    }

    fn put(&self, key: K, value: V, lifetime: Duration) {
        let mut answers = self.0.lock();
        if answers.len() >= MAX_ANSWERS {
            answers.clear();
        }
        answers.insert(key, (Instant::now() + lifetime, value));
    }
}

/// Posts a review and gives its status.
async fn ask(remote: &dyn Remote, review: &Value) -> Result<Value, String> {
    let body = Bytes::from(review.to_string());
    let mut attempt = 1;
    let answer = loop {
        match remote.post(body.clone()).await {
            Err(error) if attempt == ATTEMPTS => return Err(error),
            Err(_) => {
                attempt += 1;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Ok(answer) => break answer,
        }
    };
    let mut answer: Value = barque_api::json::from_untrusted(&answer).map_err(|error| error.to_string())?;
    Ok(answer.get_mut("status").map(Value::take).unwrap_or_default())
}

/// Asks another server about tokens.
pub struct WebhookTokens {
    remote: Arc<dyn Remote>,
    /// The server's own audiences: what an answer without audiences means.
    audiences: Vec<String>,
    lifetime: Duration,
    /// Whether it reads `authentication.k8s.io/v1beta1`.
    older: bool,
    answers: Memory<[u8; 32], TokenResult>,
}

impl WebhookTokens {
    /// Answers are remembered for a lifetime.
    #[must_use]
    pub fn new(remote: Arc<dyn Remote>, audiences: Vec<String>, lifetime: Duration) -> Self {
        Self { remote, audiences, lifetime, older: false, answers: Memory::new() }
    }

    /// For a server that reads `authentication.k8s.io/v1beta1`, if it is an
    /// `older` one.
    #[must_use]
    pub fn asking_older(self, older: bool) -> Self {
        Self { older, ..self }
    }

    async fn review(&self, token: &str, wanted: &[String]) -> TokenResult {
        let version = if self.older { "authentication.k8s.io/v1beta1" } else { "authentication.k8s.io/v1" };
        let spec = json!({"token": token, "audiences": wanted});
        let review = json!({"apiVersion": version, "kind": "TokenReview", "spec": spec});
        let status = ask(&*self.remote, &review).await?;
        let text = |path: &str| status.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned();
        if status.get("authenticated") != Some(&Value::Bool(true)) {
            let error = text("/error");
            return if error.is_empty() { Ok(None) } else { Err(error) };
        }
        let told = texts(status.get("audiences"));
        let meant_for = common(wanted, if told.is_empty() { &self.audiences } else { &told });
        if meant_for.is_empty() {
            return Ok(None);
        }
        let user = status.get("user").cloned().unwrap_or_default();
        let mut groups = texts(user.get("groups"));
        if !groups.iter().any(|group| group == AUTHENTICATED) {
            groups.push(AUTHENTICATED.to_owned());
        }
        let extra = user.get("extra").and_then(Value::as_object).into_iter().flatten();
        let extra: BTreeMap<_, _> = extra.map(|(key, _)| (key.clone(), texts(user["extra"].get(key)))).collect();
        let user = User { name: text("/user/username"), uid: text("/user/uid"), groups, extra };
        Ok(Some(Bearer::new(Arc::new(user), meant_for)))
    }
}

impl TokenAuthenticator for WebhookTokens {
    fn authenticate<'a>(&'a self, token: &'a str, wanted: &'a [String]) -> BoxFuture<'a, TokenResult> {
        Box::pin(async move {
            let mut hash = Sha256::new();
            for part in std::iter::once(token).chain(wanted.iter().map(String::as_str)) {
                hash.update((part.len() as u64).to_le_bytes());
                hash.update(part);
            }
            let key: [u8; 32] = hash.finalize().into();
            if let Some(known) = self.answers.get(&key) {
                return known;
            }
            let answer = self.review(token, wanted).await;
            // Whether the other server could be reached at all is not kept.
            if answer.is_ok() {
                self.answers.put(key, answer.clone(), self.lifetime);
            }
            answer
        })
    }
}

/// How another server is asked about permissions.
#[derive(Debug, Clone)]
pub struct WebhookOptions {
    /// Its name, for logs; "" if it is the only one.
    pub name: String,
    /// How long permissions are remembered; zero for not at all.
    pub allowed: Duration,
    /// The same for refusals.
    pub refused: Duration,
    /// Whether it reads `authorization.k8s.io/v1beta1`.
    pub older: bool,
    /// Whether its failure is a refusal; otherwise others decide.
    pub deny_on_failure: bool,
    /// It is only asked when these hold.
    pub conditions: Arc<Conditions>,
}

impl WebhookOptions {
    /// One that is asked about everything, and remembered for these times.
    #[must_use]
    pub fn remembered(allowed: Duration, refused: Duration) -> Self {
        let conditions = Arc::default();
        Self { name: String::new(), allowed, refused, older: false, deny_on_failure: false, conditions }
    }
}

/// The cache key of a decision: a digest, since a user may have thousands of groups.
/// The derived `Debug` output has every field, quoted, so different inputs never share it.
fn decision_key(user: &User, request: &Attributes) -> [u8; 32] {
    Sha256::digest(format!("{user:?}{request:?}").as_bytes()).into()
}

/// Asks another server about permissions.
pub struct WebhookAuthorizer {
    remote: Arc<dyn Remote>,
    options: WebhookOptions,
    answers: Memory<[u8; 32], Decision>,
}

impl WebhookAuthorizer {
    /// Asks the server as the options say.
    #[must_use]
    pub fn new(remote: Arc<dyn Remote>, options: WebhookOptions) -> Self {
        Self { remote, options, answers: Memory::new() }
    }

    /// What its failure comes to.
    fn failure(&self, what: &str) -> Decision {
        let text = match self.options.name.as_str() {
            "" => format!("the authorization webhook {what}"),
            name => format!("the authorization webhook {name:?} {what}"),
        };
        if self.options.deny_on_failure { Decision::Deny(text) } else { Decision::NoOpinion(text) }
    }

    /// The decision, if nobody needs to be asked for it.
    fn known(&self, user: &User, request: &Attributes) -> Option<Decision> {
        if !self.options.conditions.is_empty() {
            match self.options.conditions.hold(&condition_spec(user, request)) {
                Ok(true) => {}
                Ok(false) => return Some(Decision::NoOpinion(String::new())),
                Err(error) => {
                    tracing::debug!(error, webhook = self.options.name, "a match condition failed");
                    return Some(self.failure(&format!("has a match condition that failed: {error}")));
                }
            }
        }
        self.answers.get(&decision_key(user, request))
    }

    async fn ask(&self, user: &User, request: &Attributes) -> Decision {
        if let Some(known) = self.known(user, request) {
            return known;
        }
        let key = decision_key(user, request);
        match ask(&*self.remote, &review(user, request, self.options.older)).await {
            Ok(status) => {
                let reason = status.get("reason").and_then(Value::as_str).unwrap_or_default().to_owned();
                let is = |field: &str| status.get(field) == Some(&Value::Bool(true));
                let (decision, lifetime) = match (is("denied"), is("allowed")) {
                    (true, _) => (Decision::Deny(reason), self.options.refused),
                    (false, true) => (Decision::Allow, self.options.allowed),
                    (false, false) => (Decision::NoOpinion(reason), self.options.refused),
                };
                self.answers.put(key, decision.clone(), lifetime);
                decision
            }
            Err(error) => {
                tracing::warn!(error, webhook = self.options.name, "the authorization webhook did not respond");
                self.failure("did not respond")
            }
        }
    }
}

/// The requirements of a field selector; none if it makes no sense.
fn field_requirements(text: &str) -> Vec<Value> {
    let selector = FieldSelector::parse(text).unwrap_or_default();
    let requirement = |requirement: FieldRequirement| {
        let operator = if requirement.negated { "NotIn" } else { "In" };
        json!({"key": requirement.field, "operator": operator, "values": [requirement.value]})
    };
    selector.requirements.into_iter().map(requirement).collect()
}

/// The requirements of a label selector, without those that a review has no
/// words for: leaving one out only widens what is asked for.
fn label_requirements(text: &str) -> Vec<Value> {
    let selector = LabelSelector::parse(text).unwrap_or_default();
    let requirement = |requirement: Requirement| {
        let operator = match requirement.operator {
            Operator::Equals | Operator::DoubleEquals | Operator::In => "In",
            Operator::NotEquals | Operator::NotIn => "NotIn",
            Operator::Exists => "Exists",
            Operator::DoesNotExist => "DoesNotExist",
            Operator::GreaterThan | Operator::LessThan => return None,
        };
        let mut value = json!({"key": requirement.key, "operator": operator});
        if !requirement.values.is_empty() {
            value["values"] = json!(requirement.values);
        }
        Some(value)
    };
    selector.requirements.into_iter().filter_map(requirement).collect()
}

/// The names and texts of what is asked for.
fn texts_of(request: &Attributes) -> [(&'static str, &str); 7] {
    [
        ("verb", &request.verb),
        ("group", &request.group),
        ("version", &request.version),
        ("resource", &request.resource),
        ("subresource", &request.subresource),
        ("namespace", &request.namespace),
        ("name", &request.name),
    ]
}

/// What match conditions look at: every text, even those that are empty.
fn condition_spec(user: &User, request: &Attributes) -> Value {
    let mut spec = json!({"user": user.name, "groups": user.groups, "uid": user.uid, "extra": user.extra});
    if request.path.is_empty() {
        let texts = texts_of(request).map(|(field, text)| (field.to_owned(), json!(text)));
        let mut resource: Map<String, Value> = texts.into_iter().collect();
        resource.extend(selectors(request));
        spec["resourceAttributes"] = Value::Object(resource);
    } else {
        spec["nonResourceAttributes"] = json!({"verb": request.verb, "path": request.path});
    }
    spec
}

/// The selectors of what is asked for, in parts.
fn selectors(request: &Attributes) -> Map<String, Value> {
    let selectors = [
        ("fieldSelector", field_requirements(&request.field_selector)),
        ("labelSelector", label_requirements(&request.label_selector)),
    ];
    let given = selectors.into_iter().filter(|(_, requirements)| !requirements.is_empty());
    given.map(|(field, requirements)| (field.to_owned(), json!({"requirements": requirements}))).collect()
}

fn review(user: &User, request: &Attributes, older: bool) -> Value {
    let groups = if older { "group" } else { "groups" };
    let mut spec = json!({"user": user.name, groups: user.groups, "uid": user.uid, "extra": user.extra});
    if request.path.is_empty() {
        let texts = texts_of(request).into_iter().filter(|(_, text)| !text.is_empty());
        let mut resource: Map<String, Value> = texts.map(|(field, text)| (field.to_owned(), json!(text))).collect();
        resource.extend(selectors(request));
        spec["resourceAttributes"] = Value::Object(resource);
    } else {
        spec["nonResourceAttributes"] = json!({"verb": request.verb, "path": request.path});
    }
    let version = if older { "authorization.k8s.io/v1beta1" } else { "authorization.k8s.io/v1" };
    json!({"apiVersion": version, "kind": "SubjectAccessReview", "spec": spec})
}

impl Authorizer for WebhookAuthorizer {
    fn authorize(&self, user: &User, request: &Attributes, _: &Snapshot) -> Decision {
        if let Some(known) = self.known(user, request) {
            return known;
        }
        // Questions that come up while a request is worked on were not
        // prepared: this thread waits, and lets others do its work.
        match Handle::try_current() {
            Ok(handle) if handle.runtime_flavor() == RuntimeFlavor::MultiThread => {
                tokio::task::block_in_place(|| handle.block_on(self.ask(user, request)))
            }
            _ => self.failure("has not been called"),
        }
    }

    fn rules(&self, _: &User, _: &str, _: &Snapshot) -> UserRules {
        let errors = vec!["webhook authorizer does not support user rule resolution".to_owned()];
        UserRules { rules: Vec::new(), errors, incomplete: true }
    }

    fn asks(&self) -> bool {
        true
    }

    fn prepare<'a>(&'a self, user: &'a User, request: &'a Attributes, _: &'a Snapshot) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.ask(user, request).await;
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::structured::{AuthorizationConfiguration, AuthorizerConfiguration};

    /// Answers as scripted, and remembers what it was asked.
    struct Script {
        answers: Mutex<Vec<Result<Value, String>>>,
        asked: Mutex<Vec<Value>>,
    }

    impl Script {
        fn new(mut answers: Vec<Result<Value, String>>) -> Arc<Self> {
            answers.reverse();
            Arc::new(Self { answers: Mutex::new(answers), asked: Mutex::default() })
        }
    }

    impl Remote for Script {
        fn get<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Bytes, String>> {
            Box::pin(async { Err("nothing is read".to_owned()) })
        }

        fn post(&self, body: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
            self.asked.lock().push(serde_json::from_slice(&body).expect("JSON"));
            let answer = self.answers.lock().pop().unwrap_or_else(|| Err("asked too often".to_owned()));
            Box::pin(async move { answer.map(|status| Bytes::from(json!({"status": status}).to_string())) })
        }
    }

    #[tokio::test]
    async fn tokens_are_reviewed_once_in_a_while() {
        let known =
            json!({"authenticated": true, "user": {"username": "jane", "groups": ["devs"], "extra": {"k": ["v"]}}});
        let script = Script::new(vec![Err("down".to_owned()), Ok(known), Ok(json!({}))]);
        let own = vec!["api".to_owned()];
        let tokens = WebhookTokens::new(Arc::clone(&script) as _, own.clone(), Duration::from_mins(2));
        for _ in 0..2 {
            let bearer = tokens.authenticate("t", &own).await.expect("valid").expect("known");
            assert_eq!(bearer.user.groups, ["devs", AUTHENTICATED]);
            assert_eq!(bearer.user.extra["k"], ["v"]);
        }
        assert_eq!(script.asked.lock().len(), 2, "one failure, one answer");
        assert_eq!(script.asked.lock()[0]["spec"], json!({"token": "t", "audiences": ["api"]}));
        assert_eq!(tokens.authenticate("other", &own).await, Ok(None));
        let script = Script::new(vec![Ok(json!({})), Ok(json!({"error": "bad"}))]);
        let tokens = WebhookTokens::new(Arc::clone(&script) as _, own.clone(), Duration::ZERO).asking_older(true);
        assert_eq!(tokens.authenticate("t", &own).await, Ok(None));
        assert_eq!(tokens.authenticate("t", &own).await, Err("bad".to_owned()), "nothing is remembered");
        assert_eq!(script.asked.lock()[0]["apiVersion"], "authentication.k8s.io/v1beta1");
    }

    #[tokio::test]
    async fn permissions_are_asked_for_and_remembered() {
        let script = Script::new(vec![
            Ok(json!({"allowed": true})),
            Ok(json!({"allowed": false, "denied": true, "reason": "no"})),
            Ok(json!({"allowed": false, "reason": "hm"})),
        ]);
        let options = WebhookOptions::remembered(Duration::from_mins(5), Duration::from_mins(5));
        let webhook = WebhookAuthorizer::new(Arc::clone(&script) as _, options);
        let (jane, snapshot) = (User { name: "jane".to_owned(), ..User::default() }, Snapshot::default());
        let asked =
            |verb: &str| Attributes { verb: verb.to_owned(), resource: "pods".to_owned(), ..Attributes::default() };
        let expected = [Decision::Allow, Decision::Deny("no".to_owned()), Decision::NoOpinion("hm".to_owned())];
        for (verb, decision) in ["get", "list", "watch"].into_iter().zip(expected) {
            let request = asked(verb);
            webhook.prepare(&jane, &request, &snapshot).await;
            assert_eq!(webhook.authorize(&jane, &request, &snapshot), decision);
        }
        assert_eq!(script.asked.lock()[0]["spec"]["resourceAttributes"], json!({"verb": "get", "resource": "pods"}));
        // Not asked, and nobody to ask.
        assert!(matches!(webhook.authorize(&jane, &asked("delete"), &snapshot), Decision::NoOpinion(_)));
        let script = Script::new(vec![Ok(json!({"allowed": true}))]);
        let options = WebhookOptions::remembered(Duration::ZERO, Duration::ZERO);
        let forgetful = WebhookAuthorizer::new(Arc::clone(&script) as _, options);
        forgetful.prepare(&jane, &asked("get"), &snapshot).await;
        assert!(matches!(forgetful.authorize(&jane, &asked("get"), &snapshot), Decision::NoOpinion(_)), "forgotten");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn conditions_say_when_a_webhook_is_asked() {
        let document = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration",
            "authorizers": [{"type": "Webhook", "name": "acme", "webhook": {
                "timeout": "3s", "subjectAccessReviewVersion": "v1beta1", "failurePolicy": "Deny",
                "matchConditionSubjectAccessReviewVersion": "v1",
                "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "/etc/acme"},
                "matchConditions": [
                    {"expression": "has(request.resourceAttributes)"},
                    {"expression": "request.resourceAttributes.namespace != 'kube-system'"},
                    {"expression": "request.user != 'broken' || request.extra['nothing'][0] == 'x'"},
                ]}}],
        });
        let parsed = AuthorizationConfiguration::parse(&document).expect("valid");
        let [AuthorizerConfiguration::Webhook(config)] = parsed.authorizers.as_slice() else { panic!("{parsed:?}") };
        let options = WebhookOptions {
            name: config.name.clone(),
            older: config.older,
            deny_on_failure: config.deny_on_failure,
            conditions: Arc::clone(&config.conditions),
            ..WebhookOptions::remembered(config.authorized_ttl, config.unauthorized_ttl)
        };
        let script = Script::new(vec![Ok(json!({"allowed": true}))]);
        let webhook = WebhookAuthorizer::new(Arc::clone(&script) as _, options);
        let snapshot = Snapshot::default();
        let decide = async |user: &str, request: Attributes| {
            let user = User { name: user.to_owned(), groups: vec!["devs".to_owned()], ..User::default() };
            webhook.prepare(&user, &request, &snapshot).await;
            webhook.authorize(&user, &request, &snapshot)
        };
        let list = |namespace: &str| Attributes {
            verb: "list".to_owned(),
            resource: "pods".to_owned(),
            namespace: namespace.to_owned(),
            field_selector: "spec.nodeName=n1,status.phase!=Failed".to_owned(),
            label_selector: "app in (a,b),!old,size>3".to_owned(),
            ..Attributes::default()
        };
        let silent = Decision::NoOpinion(String::new());
        assert_eq!(decide("jane", list("kube-system")).await, silent);
        let path = Attributes { verb: "get".to_owned(), path: "/metrics".to_owned(), ..Attributes::default() };
        assert_eq!(decide("jane", path).await, silent);
        assert!(script.asked.lock().is_empty());
        let Decision::Deny(why) = decide("broken", list("a")).await else { panic!("a failure denies") };
        assert!(why.starts_with("the authorization webhook \"acme\" has a match condition that failed"), "{why}");
        assert_eq!(decide("jane", list("a")).await, Decision::Allow);
        let asked = script.asked.lock()[0].clone();
        assert_eq!(asked["apiVersion"], "authorization.k8s.io/v1beta1");
        assert_eq!(asked["spec"]["group"], json!(["devs"]));
        let resource = &asked["spec"]["resourceAttributes"];
        assert_eq!(
            resource["fieldSelector"]["requirements"],
            json!([{"key": "spec.nodeName", "operator": "In", "values": ["n1"]},
                {"key": "status.phase", "operator": "NotIn", "values": ["Failed"]}])
        );
        assert_eq!(
            resource["labelSelector"]["requirements"],
            json!([{"key": "app", "operator": "In", "values": ["a", "b"]}, {"key": "old", "operator": "DoesNotExist"}])
        );
        let Decision::Deny(why) = decide("jane", list("b")).await else { panic!("nobody answers") };
        assert_eq!(why, "the authorization webhook \"acme\" did not respond");
    }
}
