//! Objects from one version to another: by changing `apiVersion`, or by asking
//! a webhook (ConversionReview).
//!
//! Source: `k8s.io/apiextensions-apiserver/pkg/apiserver/conversion`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::crd::{Conversion, Definition};
use barque_api::resource::split_api_version;
use barque_api::validation::metadata;
use barque_api::{Object, StatusError};
use barque_cel::go_name;
use barque_outbound::OutboundError;
use bytes::Bytes;
use serde_json::{Map, Value, json};

use crate::outbound::{ClientConfig, JsonCaller, Outbound};
use crate::request::conversions::{Memo, Wanted};

/// Most objects that a webhook is asked about at once.
const MAX_REVIEW_OBJECTS: usize = 1_000;
/// Most different conversions of one request.
const MAX_ANSWERS: usize = 64;
/// How long a conversion webhook may take.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(30);
/// Metadata that a webhook may change.
const MUTABLE_METADATA: &[&str] = &["labels", "annotations"];
/// Metadata that changes from one round of planning to the next.
const VOLATILE_METADATA: &[&str] = &["uid", "creationTimestamp", "managedFields", "resourceVersion", "generation"];

/// Calls webhooks.
#[async_trait]
pub trait Converter: Send + Sync + 'static {
    /// Posts a document to where a `clientConfig` points and gives the answer
    /// back.
    ///
    /// # Errors
    /// Why there is no answer, in the words of a client.
    async fn post(&self, client_config: &Value, body: &Value) -> Result<Value, String>;
}

pub(crate) fn conversion_client(client_config: &Value) -> Result<ClientConfig, OutboundError> {
    Ok(ClientConfig::parse(client_config)?.with_query(&format!("timeout={}s", CONVERSION_TIMEOUT.as_secs())))
}

#[async_trait]
impl Converter for Outbound {
    async fn post(&self, client_config: &Value, body: &Value) -> Result<Value, String> {
        let client = conversion_client(client_config).map_err(|error| error.to_string())?;
        let posted = JsonCaller::post(self, &client, Bytes::from(body.to_string()), CONVERSION_TIMEOUT).await;
        let answer = posted.map_err(|error| match error {
            OutboundError::Status { .. } => error.to_string(),
            other => format!("Post {:?}: {other}", client.url()),
        })?;
        let converted = barque_api::json::read_converted(&answer, body).map_err(|error| error.to_string())?;
        self.failures.clear(&client);
        Ok(converted)
    }
}

fn without_volatile(object: &Object) -> Object {
    let mut object = object.clone();
    if let Some(Value::Object(metadata)) = object.0.get_mut("metadata") {
        metadata.retain(|name, _| !VOLATILE_METADATA.contains(&name.as_str()));
    }
    object
}

/// The converted object with the metadata of the one it comes from, but for
/// what may change.
fn with_metadata_of(original: &Object, mut converted: Object) -> Object {
    let mut metadata = original.metadata().cloned().unwrap_or_default();
    let new = converted.metadata().cloned().unwrap_or_default();
    for field in MUTABLE_METADATA {
        match new.get(*field).filter(|value| !value.is_null()) {
            Some(value) => metadata.insert((*field).to_owned(), value.clone()),
            None => metadata.remove(*field),
        };
    }
    converted.0.insert("metadata".to_owned(), Value::Object(metadata));
    converted
}

/// What is wrong with the metadata that a webhook may change, if it did.
fn check_metadata(original: &Object, converted: &Object) -> Result<(), String> {
    let of_type = |what: &str, value: &Value| format!("invalid {what} of type {} in converted object", go_name(value));
    let new = match converted.0.get("metadata") {
        Some(Value::Object(new)) => new,
        Some(other) => return Err(of_type("metadata", other)),
        None => return Err("missing metadata in converted object".to_owned()),
    };
    let mut changed = Map::new();
    for field in MUTABLE_METADATA {
        let Some(given) = new.get(*field).filter(|given| !given.is_null()) else { continue };
        let Value::Object(map) = given else { return Err(of_type(&format!("metadata.{field}"), given)) };
        if let Some((key, value)) = map.iter().find(|(_, value)| !value.is_string()) {
            let found = go_name(value);
            return Err(format!("metadata.{field}[{key}] must be a string, but is {found} in converted object"));
        }
        if original.metadata().and_then(|metadata| metadata.get(*field)) != Some(given) {
            changed.insert((*field).to_owned(), given.clone());
        }
    }
    let errors = metadata::validate_labels_and_annotations(&Value::Object(changed));
    match errors.iter().map(ToString::to_string).collect::<Vec<_>>().as_slice() {
        [] => Ok(()),
        [one] => Err(one.clone()),
        many => Err(format!("[{}]", many.join(", "))),
    }
}

/// Converts an object without waiting: what a webhook has to say must be in
/// the memo, else it is noted there and the answer is an error.
pub(super) fn object(
    memo: &Memo,
    definition: &Arc<Definition>,
    mut object: Object,
    api_version: &str,
) -> Result<Object, StatusError> {
    if object.api_version() == api_version {
        return Ok(object);
    }
    if definition.conversion == Conversion::None {
        object.0.insert("apiVersion".to_owned(), json!(api_version));
        return Ok(object);
    }
    let key = without_volatile(&object);
    let mut state = memo.0.lock();
    let known = state.answers.iter().find(|(from, to, _)| to == api_version && *from == key);
    if let Some((_, _, converted)) = known {
        return Ok(with_metadata_of(&object, converted.clone()));
    }
    state.wanted = Some(Wanted { definition: Arc::clone(definition), object, api_version: api_version.to_owned() });
    Err(StatusError::internal("the conversion webhook has not been called"))
}

/// Asks for what the memo says is wanted. False if nothing is.
pub(super) async fn answer(converter: &Arc<dyn Converter>, memo: &Memo) -> Result<bool, StatusError> {
    let wanted = {
        let mut state = memo.0.lock();
        let Some(wanted) = state.wanted.take() else { return Ok(false) };
        if state.answers.len() >= MAX_ANSWERS {
            return Err(StatusError::internal("the object changes too often to be converted"));
        }
        wanted
    };
    let mut objects = vec![Some(wanted.object.clone())];
    self::objects(converter, &wanted.definition, &mut objects, &wanted.api_version).await?;
    if let Some(Some(converted)) = objects.pop() {
        memo.0.lock().answers.push((without_volatile(&wanted.object), wanted.api_version, converted));
    }
    Ok(true)
}

/// Converts those objects that are not in the wanted version yet.
pub(super) async fn objects(
    converter: &Arc<dyn Converter>,
    definition: &Definition,
    objects: &mut [Option<Object>],
    api_version: &str,
) -> Result<(), StatusError> {
    let others: Vec<&mut Object> =
        objects.iter_mut().flatten().filter(|object| object.api_version() != api_version).collect();
    match &definition.conversion {
        Conversion::None => {
            for object in others {
                object.0.insert("apiVersion".to_owned(), json!(api_version));
            }
            Ok(())
        }
        Conversion::Webhook { client, review_versions } => {
            let mut others = others;
            for chunk in others.chunks_mut(MAX_REVIEW_OBJECTS) {
                review(converter, definition, client, review_versions, chunk, api_version).await?;
            }
            Ok(())
        }
    }
}

async fn review(
    converter: &Arc<dyn Converter>,
    definition: &Definition,
    client: &Value,
    review_versions: &[String],
    objects: &mut [&mut Object],
    api_version: &str,
) -> Result<(), StatusError> {
    let Some(first) = objects.first() else { return Ok(()) };
    let (group, version) = first.api_version().split_once('/').unwrap_or(("", first.api_version()));
    let from = format!("{group}/{version}, Kind={}", definition.kind);
    let failed = |why: String| StatusError::internal(format!("conversion webhook for {from} {why}"));
    let uid = barque_api::world::World::system().new_uid();
    let version = review_versions.iter().map(String::as_str).find(|version| matches!(*version, "v1" | "v1beta1"));
    let version = version.unwrap_or("v1");
    let review_version = format!("apiextensions.k8s.io/{version}");
    let list: Vec<&Map<String, Value>> = objects.iter().map(|object| &object.0).collect();
    let body = json!({
        "kind": "ConversionReview",
        "apiVersion": review_version,
        "request": {"uid": uid, "desiredAPIVersion": api_version, "objects": list},
    });
    let answer = converter.post(client, &body).await.map_err(|why| failed(format!("failed: {why}")))?;
    let text = |value: &Value, path: &str| value.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned();
    // Answers in the old version need not say what they are, nor to what.
    let is_old = version == "v1beta1";
    let (given, kind) = (text(&answer, "/apiVersion"), text(&answer, "/kind"));
    if !is_old && (given != review_version || kind != "ConversionReview") {
        let (group, version) = split_api_version(&given);
        let expected = format!("{review_version}, Kind=ConversionReview");
        let why = format!("failed: expected webhook response of {expected}, got {group}/{version}, Kind={kind}");
        return Err(failed(why));
    }
    let response = answer.get("response").filter(|response| response.is_object());
    let Some(response) = response else { return Err(failed("failed: no response provided".to_owned())) };
    if !is_old && text(response, "/uid") != uid {
        return Err(failed(format!("failed: expected response.uid={uid:?}, got {:?}", text(response, "/uid"))));
    }
    let status = text(response, "/result/status");
    if status != "Success" {
        let message = match text(response, "/result/message") {
            message if message.is_empty() => format!("response.result.status was '{status}', not 'Success'"),
            message => message,
        };
        return Err(failed(format!("failed: {message}")));
    }
    let converted = response.get("convertedObjects").and_then(Value::as_array).cloned().unwrap_or_default();
    if converted.len() != objects.len() {
        return Err(failed(format!("returned {} objects, expected {}", converted.len(), objects.len())));
    }
    for (index, (object, value)) in objects.iter_mut().zip(converted).enumerate() {
        let invalid = |why: String| failed(format!("returned invalid converted object at index {index}: {why}"));
        let new = Object::from_value(value).map_err(|_| invalid("it is no object".to_owned()))?;
        if new.api_version() != api_version {
            let why = format!("invalid groupVersion (expected {api_version}, received {})", new.api_version());
            return Err(invalid(why));
        }
        if new.kind() != object.kind() {
            return Err(invalid(format!("invalid kind (expected {}, received {})", object.kind(), new.kind())));
        }
        for (field, name) in [("name", "name"), ("namespace", "namespace"), ("uid", "UID")] {
            let (before, after) = (object.text(&["metadata", field]), new.text(&["metadata", field]));
            if before != after {
                return Err(invalid(format!("must have the same {name}: {before} != {after}")));
            }
        }
        check_metadata(object, &new)
            .map_err(|why| failed(format!("returned invalid metadata in object at index {index}: {why}")))?;
        **object = with_metadata_of(object, new);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::parse;

    #[test]
    fn webhooks_change_labels_and_annotations_to_good_ones_only() {
        let original = parse(json!({"metadata": {"name": "a", "labels": {"b a d": "x"}}}));
        let check = |converted: Value| check_metadata(&original, &parse(converted)).err().unwrap_or_default();
        assert_eq!(check(json!({"metadata": {"annotations": {"a": "b"}}})), "");
        assert_eq!(check(json!({"metadata": {"labels": {"b a d": "x"}}})), "", "it was so before");
        for (converted, expected) in [
            (json!({"metadata": {"labels": {"b a d": "y"}}}), "metadata.labels: Invalid value: \"b a d\": "),
            (json!({"metadata": {"labels": ["a"]}}), "invalid metadata.labels of type []interface {} in converted"),
            (json!({"metadata": {"annotations": {"a": 1}}}), "metadata.annotations[a] must be a string, but is int64"),
            (json!({"spec": {}}), "missing metadata in converted object"),
        ] {
            let found = check(converted);
            assert!(found.starts_with(expected), "{found}");
        }
    }
}
