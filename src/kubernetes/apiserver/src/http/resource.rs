//! Requests about objects and collections: the same few lines for every kind.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use barque_api::patch::PatchType;
use barque_api::resource::Verb;
use barque_api::schema::{Decoded, Faults};
use barque_api::{Object, Resource, StatusError, kinds, names};
use barque_pipeline::audit;
use barque_pipeline::pipeline::{
    Consistency, DeleteOptions, Door, Patch, RequestContext, Target, Written, attributes, scale_of,
};
use barque_store::{Record, Revision};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use serde_json::json;

use super::Api;
use super::handle::{Call, method_not_allowed, no_such_resource};
use super::list::consistency;
use super::metrics::Subject;
use super::negotiate::{Accepted, BodyFormat, Offer, accepted, media_type, unsupported, with_empty_details};
use super::path::ResourcePath;
use super::present::{Include, Presenter, encode};
use super::query::{ListOptions, VersionMatch, delete_options, parse_version};
use super::respond::{add_warnings, finished_response, json_response, success};
use super::select::Selector;

impl Api {
    pub(super) async fn resource(
        self: &Arc<Self>,
        call: &Call,
        path: ResourcePath,
        subject: &mut Subject,
    ) -> Result<Response<Body>, StatusError> {
        if path.group.is_empty() && path.plural == "bindings" && path.name.is_empty() && call.method == Method::POST {
            return Box::pin(self.binding_collection(call, &path)).await;
        }
        let find = || self.pipeline.registry().by_path(&path.group, &path.version, &path.plural).cloned();
        let mut row = find();
        if row.is_none() {
            // A kind that another master has just begun to serve.
            self.pipeline.snapshot(Consistency::Linearizable).await?;
            row = find();
        }
        let row = row.ok_or_else(|| {
            let error = no_such_resource();
            match barque_api::removed::hint(&format!("{}/{}", path.group, path.version), &path.plural) {
                Some(hint) => StatusError::new(error.reason, format!("{}: {hint}", error.message)),
                None => error,
            }
        })?;
        subject.group = row.group.to_string();
        subject.version = row.version.to_string();
        subject.resource = row.plural.to_string();
        let known = path.subresource.is_empty() || row.subresource(&path.subresource).is_some();
        let misplaced = if row.namespaced {
            path.namespace.is_empty() && !path.name.is_empty()
        } else {
            !path.namespace.is_empty()
        };
        // What is only ever created has one path.
        let is_beside = !path.name.is_empty() || row.namespaced && path.namespace.is_empty();
        let misplaced = misplaced || is_beside && row.verbs == [Verb::Create];
        let unwatched = path.watch && !row.verbs.contains(&Verb::Watch);
        if !known && !misplaced && row.custom().is_some() {
            return Err(StatusError::not_found(&row.group, &row.plural, &path.name));
        }
        if !known || misplaced || unwatched || !path.rest.is_empty() || path.name.contains('/') {
            return Err(no_such_resource());
        }
        if let Some(why) = names::path_segment(&path.name).first() {
            return Err(StatusError::bad_request(format!("Name parameter invalid: {:?}: {why}", path.name)));
        }
        subject.subresource.clone_from(&path.subresource);
        let deprecation = row.deprecation.clone();
        let target = Target::new(&row, path.namespace, path.name);
        let answer = match (path.subresource.as_str(), target.name.is_empty()) {
            ("", _) if path.watch => Box::pin(self.older_watch(call, target, subject)).await,
            (_, _) if path.watch => return Err(no_such_resource()),
            ("", true) => Box::pin(self.collection(call, target, subject)).await,
            ("", false) => Box::pin(self.object(call, target)).await,
            (subresource, _) => Box::pin(self.subresource(call, target, subresource)).await,
        };
        let Some(text) = deprecation else { return answer };
        audit::annotate("k8s.io/deprecated", "true");
        self.metrics.deprecated(subject);
        let warnings = [text.into_owned()];
        let mut response = answer.map_err(|error| error.after_warnings(&warnings))?;
        add_warnings(&mut response, &warnings);
        Ok(response)
    }

    async fn collection(
        self: &Arc<Self>,
        call: &Call,
        target: Target,
        subject: &mut Subject,
    ) -> Result<Response<Body>, StatusError> {
        let row = Arc::clone(&target.resource);
        match call.method {
            Method::GET | Method::HEAD => {
                let options = ListOptions::parse(&call.query)?;
                Box::pin(self.read_collection(call, target, options, subject)).await
            }
            Method::POST => {
                // The pipeline tells why a custom kind that is going away takes no objects.
                if row.custom().is_none() {
                    allow(&row, Verb::Create)?;
                }
                if row.namespaced && target.namespace.is_empty() {
                    return Err(method_not_allowed());
                }
                let accepted = call.accepted_for(&row)?;
                let mut context = call.writer("CreateOptions", false)?;
                let (object, faults) = call.read_object(self, &row.api_version(), &row.kind).await?;
                context.faults = faults;
                let sent_version = object.resource_version().to_owned();
                let written = Box::pin(self.pipeline.create(&context, &target, object)).await?;
                self.written(call, &row, &accepted, &written, &sent_version)
            }
            Method::DELETE => {
                allow(&row, Verb::DeleteCollection)?;
                subject.verb = Verb::DeleteCollection.as_str();
                if row.namespaced && target.namespace.is_empty() {
                    return Err(method_not_allowed());
                }
                let accepted = accepted(&call.headers, &call.query, Offer::of(&row, false).of_list())?;
                let (delete, context) = self.deletion(call)?;
                self.pipeline.authorize_target(&context, "deletecollection", &target, "")?;
                self.authorize_revealing(&context, "list", &target)?;
                let mut options = ListOptions::parse(&call.query)?;
                // As upstream: whoever names a version means exactly that one.
                options.version_match = options.version_match.or(Some(VersionMatch::Exact));
                let selector = Selector::parse(&row, &options)?;
                let presenter = self.presenter(call, &row, &accepted)?;
                let page = self.page(&target, &options, &selector).await?;
                let deletion = self.pipeline.delete_collection(&context, &target, &delete, page.records.clone());
                let warnings = Box::pin(deletion).await?;
                // The answer shows what was found, as it was then.
                let mut response = self.list_response(page, presenter, &accepted).await?;
                add_warnings(&mut response, &warnings);
                Ok(response)
            }
            _ => Err(method_not_allowed()),
        }
    }

    async fn read_collection(
        self: &Arc<Self>,
        call: &Call,
        target: Target,
        options: ListOptions,
        subject: &mut Subject,
    ) -> Result<Response<Body>, StatusError> {
        let row = Arc::clone(&target.resource);
        let verb = if options.watch { Verb::Watch } else { Verb::List };
        allow(&row, Verb::List)?;
        if !row.verbs.contains(&verb) {
            return Err(StatusError::not_supported(&row.group, &row.plural, verb.as_str()));
        }
        subject.verb = verb.as_str();
        let selector = Selector::parse(&row, &options)?;
        let mut asked = attributes(verb.as_str(), &target, "");
        asked.field_selector.clone_from(&options.field_selector);
        asked.label_selector.clone_from(&options.label_selector);
        selector.only_name().unwrap_or_default().clone_into(&mut asked.name);
        self.pipeline.authorize(&call.reader(), &asked)?;
        let accepted = accepted(&call.headers, &call.query, Offer::of(&row, options.watch).of_list())?;
        let presenter = self.presenter(call, &row, &accepted)?;
        if options.watch {
            return self.watch(target, options, selector, presenter, call.version).await;
        }
        let page = self.page(&target, &options, &selector).await?;
        self.list_response(page, presenter, &accepted).await
    }

    /// `.../watch/...`: what came before `?watch=true` and is still served.
    async fn older_watch(
        self: &Arc<Self>,
        call: &Call,
        mut target: Target,
        subject: &mut Subject,
    ) -> Result<Response<Body>, StatusError> {
        if call.method != Method::GET {
            return Err(method_not_allowed());
        }
        let mut options = ListOptions::parse_as(&call.query, true)?;
        let name = std::mem::take(&mut target.name);
        if !name.is_empty() {
            if options.field_selector.is_empty() {
                options.field_selector = format!("metadata.name={name}");
            } else if Selector::parse(&target.resource, &options)?.only_name() != Some(name.as_str()) {
                let why = "fieldSelector metadata.name doesn't match requested name";
                return Err(StatusError::bad_request(why));
            }
        }
        self.read_collection(call, target, options, subject).await
    }

    async fn object(self: &Arc<Self>, call: &Call, target: Target) -> Result<Response<Body>, StatusError> {
        let row = Arc::clone(&target.resource);
        let accepted = call.accepted_for(&row)?;
        match call.method {
            Method::GET | Method::HEAD => {
                allow(&row, Verb::Get)?;
                if call.query.flag("export")? == Some(true) {
                    let why = "the export parameter, deprecated since v1.14, is no longer supported";
                    return Err(StatusError::bad_request(why));
                }
                let version = parse_version(call.query.text("resourceVersion"))?;
                let record = self.pipeline.get(&call.reader(), &target, consistency(version)).await?;
                self.show(&self.presenter(call, &row, &accepted)?, &accepted, StatusCode::OK, &record, "ADDED")
            }
            Method::PUT => {
                allow(&row, Verb::Update)?;
                Box::pin(self.put(call, target, Door::Main, &accepted)).await
            }
            Method::PATCH => {
                allow(&row, Verb::Patch)?;
                Box::pin(self.patch_object(call, target, Door::Main, &accepted)).await
            }
            Method::DELETE => {
                allow(&row, Verb::Delete)?;
                let (delete, context) = self.deletion(call)?;
                let written = Box::pin(self.pipeline.delete(&context, &target, &delete)).await?;
                if written.removed && !row.returns_deleted {
                    let mut details = json!({"name": target.name, "kind": row.plural, "uid": written.record.uid()});
                    if !row.group.is_empty() {
                        details["group"] = json!(row.group);
                    }
                    let status = success(StatusCode::OK, Some(details));
                    let mut response = self.answer_json(&accepted, StatusCode::OK, encode(&status))?;
                    note(&mut response, &written.warnings, &written.annotations);
                    return Ok(response);
                }
                let accepts = !written.removed && delete.cascades;
                let written = self.conceal(&context, Written { created: false, ..written }).await;
                let mut response = self.written(call, &row, &accepted, &written, "")?;
                if accepts {
                    *response.status_mut() = StatusCode::ACCEPTED;
                }
                Ok(response)
            }
            _ => Err(method_not_allowed()),
        }
    }

    async fn put(
        self: &Arc<Self>,
        call: &Call,
        target: Target,
        door: Door,
        accepted: &Accepted,
    ) -> Result<Response<Body>, StatusError> {
        let mut context = call.writer("UpdateOptions", false)?;
        let (object, faults) = call.read_object(self, &target.resource.api_version(), &target.resource.kind).await?;
        context.faults = faults;
        let sent_version = if context.dry_run { object.resource_version() } else { "" }.to_owned();
        let written = self.pipeline.update(&context, &target, door, object).await?;
        self.written(call, &target.resource, accepted, &self.conceal(&context, written).await, &sent_version)
    }

    async fn patch_object(
        self: &Arc<Self>,
        call: &Call,
        target: Target,
        door: Door,
        accepted: &Accepted,
    ) -> Result<Response<Body>, StatusError> {
        let (patch, faults) = self.read_patch(call, &target.resource)?;
        let mut context = call.writer("PatchOptions", patch.kind == PatchType::Apply)?;
        context.faults = faults;
        // It can copy a value to any field, or test it.
        if patch.kind == PatchType::Json {
            self.authorize_revealing(&context, "get", &target)?;
        }
        let written = self.pipeline.patch(&context, &target, door, &patch).await?;
        let sent_version = patch.body["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        self.written(call, &target.resource, accepted, &self.conceal(&context, written).await, sent_version)
    }

    fn read_patch(&self, call: &Call, row: &Resource) -> Result<(Patch, Faults), StatusError> {
        let media = media_type(&call.headers);
        let kind = PatchType::from_content_type(&media).ok_or_else(|| {
            let error = unsupported(&PatchType::CONTENT_TYPES.join(", "));
            if row.custom().is_none() { with_empty_details(error) } else { error }
        })?;
        let format = if kind == PatchType::Apply { BodyFormat::Yaml } else { BodyFormat::Json };
        let Decoded { value, duplicates } = call.decode(format, self)?;
        let faults = match kind {
            PatchType::Apply => Faults::of_configuration(duplicates),
            PatchType::Json => Faults::of_json_patch(&call.body, &value, &duplicates),
            PatchType::Merge | PatchType::Strategic => Faults::of_merge_patch(&duplicates),
        };
        Ok((Patch { kind, body: value }, faults))
    }

    async fn subresource(
        self: &Arc<Self>,
        call: &Call,
        target: Target,
        subresource: &str,
    ) -> Result<Response<Body>, StatusError> {
        let row = Arc::clone(&target.resource);
        let accepted = match subresource {
            "log" => None,
            // These have kinds of their own.
            "scale" | "eviction" | "binding" => Some(call.accepted()?),
            _ => Some(call.accepted_for(&row)?),
        };
        let method = call.method.clone();
        let reads = matches!(method, Method::GET | Method::HEAD);
        let door = match subresource {
            "status" => Some(Door::Status),
            other => row.subresource(other).and_then(|sub| sub.part).map(Door::Part),
        };
        if let (Some(door), Some(accepted)) = (door, &accepted) {
            return self.part(call, target, door, accepted).await;
        }
        match (subresource, accepted) {
            ("log", _) if reads => self.pod_log(&call.reader(), &target, &call.query).await,
            ("scale", Some(accepted)) => self.scale(call, target, &accepted).await,
            ("binding", Some(accepted)) if method == Method::POST => {
                let context = call.writer("CreateOptions", false)?;
                let (binding, complaints) = call.read_unstored(self, &context, "", "Binding").await?;
                let written = self.pipeline.bind(&context, &target, binding).await?;
                self.succeeded(&accepted, &complaints, &written)
            }
            ("token", Some(accepted)) if method == Method::POST => self.token_request(call, target, &accepted).await,
            ("eviction", Some(accepted)) if method == Method::POST => self.eviction(call, target, &accepted).await,
            _ => Err(method_not_allowed()),
        }
    }

    /// A subresource in the object's own shape.
    async fn part(
        self: &Arc<Self>,
        call: &Call,
        target: Target,
        door: Door,
        accepted: &Accepted,
    ) -> Result<Response<Body>, StatusError> {
        let verbs = target.resource.subresource(door.subresource()).map_or(&[][..], |sub| sub.verbs);
        match call.method {
            Method::GET | Method::HEAD if verbs.contains(&Verb::Get) => {
                let version = parse_version(call.query.text("resourceVersion"))?;
                let context = call.reader();
                self.pipeline.authorize_target(&context, "get", &target, door.subresource())?;
                let record = self.pipeline.fetch(&target, consistency(version)).await?;
                self.show(
                    &self.presenter(call, &target.resource, accepted)?,
                    accepted,
                    StatusCode::OK,
                    &record,
                    "ADDED",
                )
            }
            Method::PUT if verbs.contains(&Verb::Update) => self.put(call, target, door, accepted).await,
            Method::PATCH if verbs.contains(&Verb::Patch) => self.patch_object(call, target, door, accepted).await,
            _ => Err(wrong_subresource_method(&target.resource, &call.method)),
        }
    }

    async fn scale(
        self: &Arc<Self>,
        call: &Call,
        target: Target,
        accepted: &Accepted,
    ) -> Result<Response<Body>, StatusError> {
        let written = match call.method {
            Method::GET | Method::HEAD => {
                let version = parse_version(call.query.text("resourceVersion"))?;
                let scale = self.pipeline.get_scale(&call.reader(), &target, consistency(version)).await?;
                return self.show_scale(call, &target.resource, &scale, accepted);
            }
            Method::PUT => {
                let mut context = call.writer("UpdateOptions", false)?;
                let (object, faults) = call.read_object(self, "autoscaling/v1", "Scale").await?;
                context.faults = faults;
                self.pipeline.update_scale(&context, &target, object).await?
            }
            Method::PATCH => {
                let (patch, faults) = self.read_patch(call, &target.resource)?;
                let mut context = call.writer("PatchOptions", patch.kind == PatchType::Apply)?;
                context.faults = faults;
                self.pipeline.patch_scale(&context, &target, &patch).await?
            }
            _ => return Err(wrong_subresource_method(&target.resource, &call.method)),
        };
        let mut response =
            self.show_scale(call, &target.resource, &scale_of(&target.resource, &written.record), accepted)?;
        note(&mut response, &written.warnings, &written.annotations);
        Ok(response)
    }

    fn show_scale(
        &self,
        call: &Call,
        parent: &Resource,
        scale: &Object,
        accepted: &Accepted,
    ) -> Result<Response<Body>, StatusError> {
        let revision = scale.resource_version().parse().ok().map(Revision);
        let mut row = kinds::scale();
        if parent.custom().is_some()
            && let Some(age) = row.columns.iter_mut().find(|column| column.name == "Age")
        {
            age.kind = "date".into();
        }
        let shown = self.presenter(call, &Arc::new(row), accepted)?.of_object(scale, revision);
        self.answer_json(accepted, StatusCode::OK, shown)
    }

    async fn eviction(
        self: &Arc<Self>,
        call: &Call,
        target: Target,
        accepted: &Accepted,
    ) -> Result<Response<Body>, StatusError> {
        let context = call.writer("CreateOptions", false)?;
        let (eviction, complaints) = call.read_unstored(self, &context, "policy", "Eviction").await?;
        let written = self.pipeline.evict(&context, &target, eviction).await?;
        self.succeeded(accepted, &complaints, &written)
    }

    /// The answer to what is created under an object and has no shape of its
    /// own to show.
    fn succeeded(
        &self,
        accepted: &Accepted,
        complaints: &[String],
        written: &Written,
    ) -> Result<Response<Body>, StatusError> {
        let status = encode(&success(StatusCode::CREATED, None));
        let mut response = self.answer_json(accepted, StatusCode::CREATED, status)?;
        add_warnings(&mut response, complaints);
        note(&mut response, &written.warnings, &written.annotations);
        Ok(response)
    }

    /// `POST .../bindings`: as `pods/NAME/binding`, with the name in the body.
    async fn binding_collection(&self, call: &Call, path: &ResourcePath) -> Result<Response<Body>, StatusError> {
        let accepted = call.accepted()?;
        let context = call.writer("CreateOptions", false)?;
        let (binding, complaints) = call.read_unstored(self, &context, "", "Binding").await?;
        let target = self.pipeline.target("pods", &path.namespace, binding.name())?;
        if target.name.is_empty() {
            return Err(StatusError::bad_request("Name parameter required."));
        }
        if path.version != "v1" || target.namespace.is_empty() {
            return Err(StatusError::bad_request("a binding needs the namespace and the name of its pod"));
        }
        let written = self.pipeline.bind_from_collection(&context, &target, binding).await?;
        self.succeeded(&accepted, &complaints, &written)
    }

    fn deletion(&self, call: &Call) -> Result<(DeleteOptions, RequestContext), StatusError> {
        let (orphan, body) = if call.body.is_empty() {
            (call.query.flag("orphanDependents")?, None)
        } else {
            let format = super::negotiate::body_format(&call.headers)?;
            let body = call.decode_as(format, self, "v1", "DeleteOptions")?.value;
            (body["orphanDependents"].as_bool(), Some(body))
        };
        let (options, dry_run) = delete_options(&call.query, body.as_ref())?;
        let context = RequestContext { dry_run, ..call.writer("DeleteOptions", false)? };
        if let Some(orphan) = orphan {
            context.memo.record_option("orphanDependents", json!(orphan));
        }
        Ok((options, context))
    }

    fn presenter(&self, call: &Call, row: &Arc<Resource>, accepted: &Accepted) -> Result<Presenter, StatusError> {
        let include = Include::parse(&call.query, &accepted.shape)?;
        Ok(Presenter::new(Arc::clone(row), accepted, include, self.pipeline.world().now(), &self.protobuf))
    }

    /// A response of one record; see [`Presenter::encoded`] for `event`.
    fn show(
        &self,
        presenter: &Presenter,
        accepted: &Accepted,
        code: StatusCode,
        record: &Record,
        event: &str,
    ) -> Result<Response<Body>, StatusError> {
        let Some(body) = presenter.encoded_document(record, event) else {
            return self.answer_json(accepted, code, presenter.document(record));
        };
        finished_response(code, accepted, accepted.format.content_type(), self.options.gzip_threshold_bytes, body)
    }

    fn written(
        &self,
        call: &Call,
        row: &Arc<Resource>,
        accepted: &Accepted,
        written: &Written,
        sent_version: &str,
    ) -> Result<Response<Body>, StatusError> {
        let presenter = self.presenter(call, row, accepted)?;
        let created = written.created || call.method == Method::POST;
        let code = if created { StatusCode::CREATED } else { StatusCode::OK };
        let mut response = if written.record.revision() == Revision(0) {
            // Made up by a dry run: it has no version but the one that the client sent.
            let mut object = barque_pipeline::pipeline::shown(row, Object::clone(&written.record.object_once()));
            if created && !sent_version.is_empty() {
                object.set(&["metadata", "resourceVersion"], json!(sent_version));
            } else {
                object.remove(&["metadata", "resourceVersion"]);
            }
            self.answer_json(accepted, code, presenter.of_object(&object, None))?
        } else {
            let event = match (written.removed, created) {
                (true, _) => "DELETED",
                (false, true) => "ADDED",
                (false, false) => "MODIFIED",
            };
            self.show(&presenter, accepted, code, &written.record, event)?
        };
        note(&mut response, &written.warnings, &written.annotations);
        Ok(response)
    }

    fn answer_json(&self, accepted: &Accepted, code: StatusCode, bytes: Bytes) -> Result<Response<Body>, StatusError> {
        json_response(code, accepted, self.options.gzip_threshold_bytes, bytes)
    }
}

/// Passes on what admission has said besides yes: to the client, and to the
/// audit log.
pub(super) fn note(response: &mut Response<Body>, warnings: &[String], annotations: &BTreeMap<String, String>) {
    for (key, value) in annotations {
        audit::annotate(key, value.as_str());
    }
    add_warnings(response, warnings);
}

/// 405. For a custom resource upstream names the verb and the resource.
fn wrong_subresource_method(row: &Resource, method: &Method) -> StatusError {
    let verb = match *method {
        Method::POST if row.custom().is_some() => Verb::Create,
        Method::DELETE if row.custom().is_some() => Verb::Delete,
        _ => return method_not_allowed(),
    };
    StatusError::not_supported(&row.group, &row.plural, verb.as_str())
}

fn allow(row: &Resource, verb: Verb) -> Result<(), StatusError> {
    if row.verbs.contains(&verb) { Ok(()) } else { Err(method_not_allowed()) }
}
