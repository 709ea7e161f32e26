//! From a request to its answer: route, authenticate, limit, dispatch; and
//! whatever goes wrong becomes a `Status`.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use barque_api::budget::{Budget, no_memory};
use barque_api::schema::{self, Decoded, Faults, Findings, Limits, decode_json_within};
use barque_api::yaml::decode_yaml_within;
use barque_api::{Object, Reason, Resource, StatusError, managed, names};
use barque_console_page::console_asset;
use barque_pipeline::admission::metrics::with_webhook_time;
use barque_pipeline::audit;
use barque_pipeline::audit::Trail;
use barque_pipeline::auth::proof::token_expiry;
use barque_pipeline::auth::{Attributes, User};
use barque_pipeline::pipeline::{FieldValidation, Fingerprint, Permission, RequestContext};
use barque_store::RequestId;
use barque_store::trace::{self, SpanContext, SpanKind};
use bytes::Bytes;
use futures::FutureExt;
use http::header::{CACHE_CONTROL, EXPECT, HeaderName, HeaderValue, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use http_body::Body as _;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::time::Instant;
use tracing::{Instrument as _, error, error_span};

use super::apply::{Caller, is_apply};
use super::body::BodyError;
use super::expiry::{self, Expiry};
use super::info::{self, method_verb};
use super::limits::{REQUESTER, Slot};
use super::metrics::{self, Subject};
use super::negotiate::{Accepted, BodyFormat, ErrorForm, Format, Offer, accepted, body_format, takes_json};
use super::path::{Discovery, Route, parse, with_lossy_name};
use super::pool::Reservation;
use super::present::encode;
use super::query::{Query, WriteOptions};
use super::respond::{add_warnings, closing, error_response, json_response, text_response, without_body};
use super::stream::{Listener, is_stream};
use super::{Api, PeerUser, body, protobuf, record, review};
use crate::fairness::Refused;

/// Longest `Idempotency-Key`, in bytes.
const MAX_IDEMPOTENCY_KEY: usize = 256;

static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
static TRACE: HeaderName = HeaderName::from_static(trace::HEADER);

/// One request with its body.
pub(super) struct Call {
    pub user: Arc<User>,
    pub permission: Option<Permission>,
    pub method: Method,
    pub uri: Uri,
    pub version: Version,
    pub headers: HeaderMap,
    pub query: Query,
    pub body: Bytes,
    /// Covers the body and what it decodes to.
    pub memory: Reservation,
}

pub(super) async fn handle(api: Arc<Api>, request: Request<Body>) -> Response<Body> {
    let started = Instant::now();
    let (parts, mut body) = request.into_parts();
    let route = parse(parts.uri.path());
    let mut subject = Subject { verb: method_verb(&parts.method), ..Subject::default() };
    // Tokens and keys pass there, which no log must hold.
    let private = matches!(route, Route::Own(_));
    let http1 = parts.version < Version::HTTP_2;
    let sends_at_once = !parts.headers.contains_key(EXPECT);
    let only_head = parts.method == Method::HEAD;
    let error_form = ErrorForm::of(&parts.headers, &parts.uri);
    let audit_id = record::audit_id(&api, &parts.headers);
    let mut trail = None;
    let mut span = begin_span(&parts, &audit_id);
    let context = span.as_ref().and_then(trace::Span::context);
    // Futures are moved into what wraps them, whole, and this one would hold
    // those of every kind of request: those are boxed, here and below.
    let work = Box::pin(api.answer(route, parts, &mut body, &mut subject, &audit_id, &mut trail));
    let work =
        work.instrument(error_span!(target: "barque_span", parent: None, "request", audit_id = audit_id.as_str()));
    let work = trace::within(context, work);
    let answer = AssertUnwindSafe(work).catch_unwind().await;
    let panicked = answer.is_err();
    let mut held_until = None;
    let mut response = match answer {
        Ok(Ok(response)) => response,
        Ok(Err(Failure::Status(error))) => error_response(&error, error_form.choose()),
        Ok(Err(Failure::NoSeat(error, pause))) => {
            held_until = Some(started + pause);
            error_response(&error, error_form.choose())
        }
        Ok(Err(Failure::TimedOut)) => closing(late(), http1),
        Err(_) => {
            // The panic itself was reported by the hook.
            api.metrics.panics.inc();
            error!(verb = subject.verb, resource = subject.resource, audit_id, "a request handler panicked");
            let text = "this request caused apiserver to panic. Look in the logs for details";
            error_response(&StatusError::internal(text), error_form.choose())
        }
    };
    // Whoever is refused before the body is looked at may still be sending it.
    // Who only lacks a seat keeps the connection with any body that is allowed; and
    // in HTTP/2 an unread one would take the window of other streams while it is held.
    let unread = match held_until {
        Some(until) => Some((api.options.body_limit_bytes, (until - Instant::now()).max(body::UNASKED.1))),
        None => http1.then_some(body::UNASKED),
    };
    if let Some(limits) = unread
        && !body.is_end_stream()
        && !(sends_at_once && Box::pin(body::discard(body, limits)).await)
    {
        response = closing(response, http1);
    }
    if let Some(trail) = trail {
        response = record::finish(&api, trail, response, panicked, private).await;
    }
    record::mark(&mut response, audit_id, subject.flow.take());
    response.headers_mut().entry(CACHE_CONTROL).or_insert(const { HeaderValue::from_static("no-cache, private") });
    if let Some(span) = &mut span {
        end_span(span, &subject, &response);
    }
    api.metrics.observe(subject, response.status().as_u16(), started.elapsed());
    if let Some(until) = held_until {
        Box::pin(api.stopping.run_until_cancelled(api.fairness.hold(until))).await;
    }
    if only_head { without_body(response) } else { response }
}

/// Begins to record a request, if it is recorded: as its header says, or by
/// chance.
fn begin_span(parts: &Parts, audit_id: &str) -> Option<trace::Span<'static>> {
    let header = parts.headers.get(&TRACE).and_then(|value| value.to_str().ok());
    let mut span = trace::begin(SpanKind::Server, "request", header.and_then(SpanContext::parse))?;
    span.set("http.request.method", parts.method.as_str());
    span.set("url.path", parts.uri.path());
    span.set("audit-id", audit_id);
    Some(span)
}

fn end_span(span: &mut trace::Span<'static>, subject: &Subject, response: &Response<Body>) {
    let what = if subject.resource.is_empty() { "other" } else { subject.resource.as_str() };
    span.rename(format!("{} {what}", subject.verb.to_uppercase()));
    span.set("http.response.status_code", response.status().as_str());
    if !subject.group.is_empty() {
        span.set("k8s.api.group", subject.group.as_str());
    }
    if response.status().is_server_error() {
        span.fail(response.status().as_str());
    }
}

/// Why there is no answer.
pub(super) enum Failure {
    Status(StatusError),
    /// Fairness refuses, which is told no sooner than this long after the request came.
    NoSeat(StatusError, Duration),
    /// The body did not come.
    TimedOut,
}

impl From<StatusError> for Failure {
    fn from(error: StatusError) -> Self {
        Self::Status(error)
    }
}

/// Adds a warning to an answer, whatever that is.
fn warned(answer: Result<Response<Body>, Failure>, text: &str) -> Result<Response<Body>, Failure> {
    let texts = [text.to_owned()];
    match answer {
        Ok(mut response) => {
            add_warnings(&mut response, &texts);
            Ok(response)
        }
        Err(Failure::Status(error)) => Err(error.after_warnings(&texts).into()),
        Err(Failure::NoSeat(error, pause)) => Err(Failure::NoSeat(error.after_warnings(&texts), pause)),
        Err(Failure::TimedOut) => Err(Failure::TimedOut),
    }
}

/// 408; `Reason` has no name for it.
fn late() -> Response<Body> {
    let error = StatusError::new(Reason::Timeout, "the body of the request did not arrive before the deadline");
    let mut status = error.to_value();
    status["code"] = json!(StatusCode::REQUEST_TIMEOUT.as_u16());
    let mut response = error_response(&error, (Format::Json, false));
    *response.status_mut() = StatusCode::REQUEST_TIMEOUT;
    *response.body_mut() = Body::from(status.to_string());
    response
}

impl Api {
    async fn answer(
        self: &Arc<Self>,
        route: Route,
        parts: Parts,
        body: &mut Body,
        subject: &mut Subject,
        audit_id: &str,
        trail: &mut Option<Arc<Trail>>,
    ) -> Result<Response<Body>, Failure> {
        let query = Query::of(&parts.uri)?;
        let asked = Arc::new(info::attributes(&route, &parts.method, parts.uri.path(), &query));
        subject.read(&asked, &query);
        let (mut user, warning) = match self.authenticate(&route, &parts).await {
            Ok(asker) => asker,
            Err(error) => {
                Box::pin(self.record_stranger(audit_id, &asked, &route, &parts, &error)).await;
                return Err(error.into());
            }
        };
        *trail = self.trail(audit_id, &user, &asked, &route, &parts).await;
        if let Some(slot) = parts.extensions.get::<Arc<Slot>>() {
            Box::pin(self.limits.charge(&self.pipeline, slot, &user)).await?;
        }
        let mut parts = parts;
        if is_apply(&route) {
            let request = self.audit_request(audit_id, &user, &asked, &route, &parts);
            parts.extensions.insert(Arc::new(Caller { request, proof: self.proof(&parts) }));
        }
        let is_lasting = asked.verb == "watch" || is_stream(&route) || self.extension(&route).is_some();
        let has_token = is_lasting && parts.extensions.get::<PeerUser>().is_none();
        let ending = has_token.then(|| token_expiry(&parts.headers)).flatten();
        let ending = ending.map(|at| (at, parts.extensions.get::<Arc<Expiry>>().cloned()));
        if let Some(acts_as) = self.impersonate(&user, &asked, &parts).await? {
            if let Some(trail) = trail {
                trail.acts_as(&acts_as.user, acts_as.constraint);
            }
            user = acts_as.user;
        }
        if let Some(proxy) = &self.front_proxy {
            proxy.clear(&mut parts.headers);
        }
        let within = record::limit(self.options.request_timeout, &query, &asked)?;
        let requester = Arc::clone(&user);
        let work = Box::pin(self.answer_known(user, query, asked, route, parts, body, subject, trail.as_ref()));
        let work = audit::within(trail.clone(), REQUESTER.scope(requester, work));
        let answer = match within {
            Some(limit) => tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(audit::gave_up().into())),
            None => work.await,
        };
        let answer = match ending {
            Some((at, connection)) => {
                answer.map(|it| expiry::limit(it, at, connection.as_deref(), self.pipeline.world()))
            }
            None => answer,
        };
        if warning.is_empty() { answer } else { warned(answer, warning) }
    }

    /// Answers somebody whose name is known.
    async fn answer_known(
        self: &Arc<Self>,
        user: Arc<User>,
        query: Query,
        asked: Arc<Attributes>,
        route: Route,
        mut parts: Parts,
        body: &mut Body,
        subject: &mut Subject,
        trail: Option<&Arc<Trail>>,
    ) -> Result<Response<Body>, Failure> {
        let extension = self.extension(&route);
        let is_passed_on = extension.is_some() || is_stream(&route);
        // Before authorization, as upstream's filter.
        if !is_passed_on && !matches!(route, Route::Health(..)) {
            self.fairness.screen(&user, &asked).map_err(|refused| self.no_seat(refused, &query, &asked, subject))?;
        }
        let permission = self.permit(&route, &parts.method, &user, &asked).await?;
        if let Route::Health(kind, only) = &route {
            // It never waits for a seat, but Flux learns from these headers that it need not limit itself.
            subject.flow = Some(self.fairness.flow_of(&user, &asked, &self.pipeline.store().view().snapshot()));
            return Ok(self.health(kind, only.as_deref(), &query));
        }
        if is_passed_on {
            let answer = self.stream(extension, &user, &asked, &route, parts, std::mem::take(body), subject);
            return Box::pin(answer).await.map_err(Failure::from);
        }
        let (bytes, memory) = self.take_body(&user, &parts, body).await?;
        let snapshot = self.pipeline.store().view().snapshot();
        let stored = record::stored(self, &asked, &route, &query, &snapshot);
        let permit = self.fairness.admit(&user, &asked, &parts.uri, stored, snapshot).await;
        let mut permit = permit.map_err(|refused| self.no_seat(refused, &query, &asked, subject))?;
        subject.flow = permit.headers.take();
        subject.waited = permit.waited;
        let _counted = self.metrics.work(&parts.method);
        let listener = Listener::of(&mut parts, &asked)?;
        let caller = if is_apply(&route) { parts.extensions.remove::<Arc<Caller>>() } else { None };
        let Parts { method, uri, version, headers, .. } = parts;
        let call = Call { user, permission, method, uri, version, headers, query, body: bytes, memory };
        let private = matches!(route, Route::Own(_));
        if let Some(trail) = trail.filter(|trail| trail.wants_body() && !call.body.is_empty() && !private) {
            trail.body(self.recorded_body(&call));
        }
        let answer = match route {
            Route::Resource(path) if review::is_review(&path) && call.method == Method::POST => {
                subject.group.clone_from(&path.group);
                subject.version.clone_from(&path.version);
                subject.resource.clone_from(&path.plural);
                Box::pin(self.review(call, &path)).await?
            }
            Route::Resource(path) if call.method == Method::GET => {
                Box::pin(self.resource(&call, path, subject)).await?
            }
            Route::Resource(path) => {
                let (answer, waited) = with_webhook_time(Box::pin(self.resource(&call, path, subject))).await;
                subject.waited += waited;
                answer?
            }
            Route::Own(path) => match &caller {
                Some(caller) => Box::pin(self.apply(&call, caller)).await?,
                None => Box::pin(self.answer_own(&call, path)).await?,
            },
            other => Box::pin(self.document(&call, other)).await?,
        };
        Ok(match listener {
            Some(listener) => listener.tell(answer)?,
            None => answer,
        })
    }

    /// What becomes of a request that fairness refuses. Its client is told well
    /// before it would give up.
    fn no_seat(&self, refused: Refused, query: &Query, asked: &Attributes, subject: &mut Subject) -> Failure {
        subject.flow = Some([&*refused.flow_schema, &*refused.priority_level].map(crate::fairness::uid_header));
        subject.is_refused = true;
        let most = self.options.request_timeout;
        let within = record::limit(most, query, asked).ok().flatten().unwrap_or(most);
        Failure::NoSeat(refused.error, self.options.refusal_pause.min(within / 4))
    }

    /// Reads the body, as long as there is room for it in memory.
    async fn take_body(
        &self,
        user: &Arc<User>,
        parts: &Parts,
        body: &mut Body,
    ) -> Result<(Bytes, Reservation), Failure> {
        let memory = self.body_memory.requests.reservation(user);
        if body.is_end_stream() {
            return Ok((Bytes::new(), memory));
        }
        let (limit, timeout) = (self.options.body_limit(parts.uri.path()), self.options.body_timeout);
        let upload = self.body_memory.uploads.reservation(user);
        match body::read(&parts.headers, std::mem::take(body), limit, timeout, upload).await {
            Ok(bytes) if memory.grow(bytes.len()) => Ok((bytes, memory)),
            Ok(_) => Err(no_memory().into()),
            Err(BodyError::Refused(error)) => Err(error.into()),
            Err(BodyError::TimedOut) => Err(Failure::TimedOut),
        }
    }

    /// What is neither an object nor health.
    async fn document(&self, call: &Call, route: Route) -> Result<Response<Body>, StatusError> {
        if route == Route::Unknown
            && let Some(path) = with_lossy_name(call.uri.path())
        {
            return Err(StatusError::not_found(&path.group, &path.plural, &path.name));
        }
        // Upstream serves these indexes whatever the method.
        let is_index = matches!(
            route,
            Route::Root | Route::OpenApiV3(None) | Route::Discovery(Discovery::Groups | Discovery::Group(_))
        );
        if !is_index && !matches!(call.method, Method::GET | Method::HEAD) {
            return Err(match route {
                Route::Unknown => no_such_resource(),
                _ => method_not_allowed(),
            });
        }
        match route {
            Route::Version => self.plain_document(call, &self.version()),
            Route::Root => self.plain_document(call, &self.root_paths()),
            Route::Metrics => self.metrics_page(),
            Route::Indicators => Ok(self.indicators.page()),
            Route::Page(page) => self.debug_page(call, page),
            Route::Fairness(table) => {
                let details = !call.query.text("includeRequestDetails").is_empty();
                let text = self.fairness.dump(table, details, self.pipeline.world().now());
                Ok(text_response(StatusCode::OK, text))
            }
            Route::OpenApiV2 => self.openapi_v2(call).await,
            Route::OpenApiV3(path) => self.openapi_v3(call, path.as_deref()).await,
            Route::Discovery(which) => self.discovery(call, &which).await,
            Route::Issuer(keys) => self.issuer_document(keys),
            Route::Console(file) => Ok(console_asset(&file).ok_or_else(no_such_resource)?.map(Body::from)),
            Route::Resource(_) | Route::Own(_) | Route::Health(..) | Route::Unknown => Err(no_such_resource()),
        }
    }

    pub(super) fn plain_document(&self, call: &Call, value: &Value) -> Result<Response<Body>, StatusError> {
        // What is no object has no other form than JSON. Scripts read it by lines.
        let accepted = Accepted { pretty: true, ..accepted(&call.headers, &call.query, Offer::Any)? };
        json_response(StatusCode::OK, &accepted, self.options.gzip_threshold_bytes, encode(value))
    }

    pub(super) fn version(&self) -> Value {
        json!({
            "major": "1", "minor": "36", "emulationMajor": "1", "emulationMinor": "36",
            "minCompatibilityMajor": "1", "minCompatibilityMinor": "35",
            "gitVersion": self.options.git_version, "gitCommit": "", "gitTreeState": "clean",
            // Upstream's for a build that does not say; some clients read nothing without a date.
            "buildDate": "1970-01-01T00:00:00Z",
            "goVersion": "none (Rust)", "compiler": "rustc",
            "platform": format!("{}/{}", std::env::consts::OS, names::architecture(std::env::consts::ARCH)),
        })
    }

    fn metrics_page(&self) -> Result<Response<Body>, StatusError> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry.lock())
            .map_err(|error| StatusError::internal(error.to_string()))?;
        let mut response = text_response(StatusCode::OK, metrics::plain(&text));
        let content_type = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");
        response.headers_mut().insert(http::header::CONTENT_TYPE, content_type);
        Ok(response)
    }
}

impl Call {
    pub(super) fn accepted(&self) -> Result<Accepted, StatusError> {
        accepted(&self.headers, &self.query, Offer::Objects)
    }

    /// As [`Call::accepted`], for objects of a kind.
    pub(super) fn accepted_for(&self, row: &Resource) -> Result<Accepted, StatusError> {
        let offer = if takes_json(&self.headers) { Offer::Any } else { Offer::of(row, false) };
        accepted(&self.headers, &self.query, offer)
    }

    /// The body as an object, and the fields that occur twice in it. Version and
    /// kind are those that are expected, for who names none or sends something
    /// else altogether.
    pub(super) async fn read_object(
        &self,
        api: &Api,
        api_version: &str,
        kind: &str,
    ) -> Result<(Object, Faults), StatusError> {
        let format = body_format(&self.headers)?;
        let unrecognized = |why: &str| {
            StatusError::bad_request(format!("the object provided is unrecognized (must be of type {kind}): {why}"))
        };
        let decoded = if format == BodyFormat::Yaml && self.body.trim_ascii().is_empty() {
            Ok(Decoded { value: Value::Null, duplicates: Vec::new() })
        } else {
            self.decode_as(format, api, api_version, kind)
        };
        let Decoded { value, duplicates } = decoded.map_err(|error| match error.reason {
            Reason::BadRequest => unrecognized(&error.message),
            _ => error,
        })?;
        // Go decodes null as an object without fields.
        let value = if value.is_null() { json!({}) } else { value };
        let object = Object::from_value(value).map_err(|_| unrecognized("the body must be a JSON or YAML object"))?;
        audit::about(&object);
        let faults = match format {
            BodyFormat::Json => Faults::of_json(self.body.clone(), duplicates),
            BodyFormat::Yaml => Faults::of_yaml(duplicates),
            BodyFormat::Protobuf => Faults::default(),
        };
        Ok((object, faults))
    }

    /// As [`Call::read_object`], for a built-in kind of version `v1` that is
    /// never stored, so that no pipeline compares it with its shape. Gives
    /// warnings back.
    pub(super) async fn read_unstored(
        &self,
        api: &Api,
        context: &RequestContext,
        group: &str,
        kind: &str,
    ) -> Result<(Object, Vec<String>), StatusError> {
        let api_version = if group.is_empty() { "v1".to_owned() } else { format!("{group}/v1") };
        let (mut object, faults) = self.read_object(api, &api_version, kind).await?;
        // Who sends another kind is told that, later.
        let is_meant = object.kind().is_empty() || object.kind() == kind;
        let Some(shape) = schema::builtin().kind(group, "v1", kind).filter(|_| is_meant) else {
            return Ok((object, Vec::new()));
        };
        let Findings { type_errors, unknown_fields } = schema::normalize_whole(&mut object, shape);
        let (refusal, warnings) = match context.field_validation {
            FieldValidation::Ignore => (None, Vec::new()),
            FieldValidation::Warn => (None, faults.complaints(&unknown_fields, true)),
            FieldValidation::Strict => (faults.error(&unknown_fields, true), Vec::new()),
        };
        match type_errors.into_iter().next().or(refusal) {
            Some(why) => Err(schema::undecodable("v1", kind, &why)),
            None => Ok((object, warnings)),
        }
    }

    pub(super) fn decode(&self, format: BodyFormat, api: &Api) -> Result<Decoded, StatusError> {
        self.decode_as(format, api, "", "")
    }

    /// As [`Call::decode`], with the version and kind that protobuf is read as
    /// if it names none.
    pub(super) fn decode_as(
        &self,
        format: BodyFormat,
        api: &Api,
        api_version: &str,
        kind: &str,
    ) -> Result<Decoded, StatusError> {
        let reserve = |bytes: usize| self.memory.grow(bytes);
        let budget = Budget::pooled(&reserve);
        if format == BodyFormat::Protobuf {
            return protobuf::decode_as(&self.body, api_version, kind, &budget);
        }
        if self.body.iter().all(u8::is_ascii_whitespace) {
            return Err(StatusError::bad_request("the body of the request is empty"));
        }
        let utf16_yaml = format == BodyFormat::Yaml && matches!(self.body[..], [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]);
        if !utf16_yaml && std::str::from_utf8(&self.body).is_err() {
            return Err(StatusError::bad_request("the body of the request is not valid UTF-8"));
        }
        let limits = Limits { max_bytes: api.options.body_limit(self.uri.path()), ..Limits::default() };
        match format {
            BodyFormat::Json | BodyFormat::Protobuf => decode_json_within(&self.body, limits, &budget),
            BodyFormat::Yaml => decode_yaml_within(&self.body, limits, &budget),
        }
    }

    /// The pipeline's context of a read.
    pub(super) fn reader(&self) -> RequestContext {
        RequestContext { permission: self.permission.clone(), ..RequestContext::for_user(Arc::clone(&self.user)) }
    }

    /// The pipeline's context of a write.
    pub(super) fn writer(&self, options_kind: &str, is_apply: bool) -> Result<RequestContext, StatusError> {
        let options = WriteOptions::parse(&self.query, options_kind, is_apply)?;
        let agent = self.headers.get(USER_AGENT).and_then(|v| v.to_str().ok()).unwrap_or_default();
        // An apply must say by itself who applies.
        let manager = if is_apply {
            options.field_manager.as_str().into()
        } else {
            managed::manager_name(&options.field_manager, agent)
        };
        let request_id = self.request_id()?;
        let reader = self.reader();
        if options_kind != "DeleteOptions" && self.query.text("fieldValidation") == "Warn" {
            reader.memo.record_option("fieldValidation", json!("Warn"));
        }
        Ok(RequestContext {
            dry_run: options.dry_run,
            field_manager: Arc::from(manager.as_ref()),
            manager_is_guessed: options.field_manager.is_empty(),
            field_validation: options.field_validation,
            force: options.force,
            request_id,
            fingerprint: request_id.map(|_| Fingerprint::of(self.query.pairs(), &self.body)),
            ..reader
        })
    }

    /// The id of a request that carries an `Idempotency-Key`.
    pub(super) fn request_id(&self) -> Result<Option<RequestId>, StatusError> {
        let Some(key) = self.headers.get(&IDEMPOTENCY_KEY) else { return Ok(None) };
        let key = key.as_bytes();
        if key.is_empty() || key.len() > MAX_IDEMPOTENCY_KEY {
            return Err(StatusError::bad_request(format!(
                "Idempotency-Key must have between 1 and {MAX_IDEMPOTENCY_KEY} bytes"
            )));
        }
        let mut hash = Sha256::new();
        for part in [self.user.name.as_bytes(), self.method.as_str().as_bytes(), self.uri.path().as_bytes(), key] {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        let digest: [u8; 32] = hash.finalize().into();
        let mut half = [0; 16];
        half.copy_from_slice(&digest[..16]);
        Ok(Some(RequestId(u128::from_le_bytes(half))))
    }
}

/// 404 for paths that nothing is served under.
pub(super) fn no_such_resource() -> StatusError {
    unrouted(Reason::NotFound, "the server could not find the requested resource")
}

/// 405.
pub(super) fn method_not_allowed() -> StatusError {
    unrouted(Reason::MethodNotAllowed, "the server does not allow this method on the requested resource")
}

/// As upstream's router says it: with details, although there are none.
fn unrouted(reason: Reason, message: &str) -> StatusError {
    let mut status = StatusError::new(reason, message).to_value();
    status["details"] = json!({});
    StatusError::of_status(status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cluster, request};

    /// Largest future that every request moves and keeps, in bytes.
    const MAX_BYTES: usize = 4_096;

    /// Keeps out: work on one kind of request that all others carry along.
    #[tokio::test]
    async fn futures_of_requests_are_small() {
        let api = Cluster::start().await.api;
        let parts = || request(Method::GET, "/version", &[], Body::empty()).into_parts().0;
        let (mut subject, mut trail, mut body) = (Subject::default(), None, Body::empty());
        let whole = handle(Arc::clone(&api), Request::from_parts(parts(), Body::empty()));
        assert!(size_of_val(&whole) <= MAX_BYTES, "{}", size_of_val(&whole));
        let answer = api.answer(Route::Version, parts(), &mut body, &mut subject, "", &mut trail);
        assert!(size_of_val(&answer) <= MAX_BYTES, "{}", size_of_val(&answer));
        drop(answer);
        let (user, query, asked) = (Arc::default(), Query::default(), Arc::default());
        let known = api.answer_known(user, query, asked, Route::Version, parts(), &mut body, &mut subject, None);
        assert!(size_of_val(&known) <= MAX_BYTES, "{}", size_of_val(&known));
    }
}
