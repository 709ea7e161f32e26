//! The containers of any kind of workload, and their images. Pure.

use barque_api::validation::Fields as _;
use barque_images::Reference;
use serde_json::{Value, json};

const LISTS: [&str; 2] = ["containers", "initContainers"];

fn spec_pointer(object: &Value) -> &'static str {
    match object.text("kind") {
        "Pod" => "/spec",
        "PodTemplate" => "/template/spec",
        "CronJob" => "/spec/jobTemplate/spec/template/spec",
        _ => "/spec/template/spec",
    }
}

/// Null unless it is a workload.
pub fn pod_spec(object: &Value) -> &Value {
    object.pointer(spec_pointer(object)).unwrap_or(&Value::Null)
}

pub fn pod_spec_mut(object: &mut Value) -> Option<&mut Value> {
    let pointer = spec_pointer(object);
    object.pointer_mut(pointer)
}

/// The only container of a Compose service.
pub fn first(object: &Value) -> &Value {
    &pod_spec(object)["containers"][0]
}

pub fn all(object: &Value) -> impl Iterator<Item = &Value> {
    LISTS.into_iter().flat_map(move |list| pod_spec(object).list(list))
}

pub fn all_mut(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    let fields = pod_spec_mut(object).and_then(Value::as_object_mut).into_iter().flatten();
    fields.filter(|(key, _)| LISTS.contains(&key.as_str())).filter_map(|(_, list)| list.as_array_mut()).flatten()
}

/// Whether the Pods of a live workload run to completion.
pub fn is_task(live: &Value) -> bool {
    matches!(pod_spec(live).text("restartPolicy"), "Never" | "OnFailure")
}

/// `None` for an invalid name, which the rollout reports.
pub fn image(container: &Value) -> Option<Reference> {
    container.text("image").parse().ok()
}

/// Whether a container names an image, in any spelling.
pub fn names(container: &Value, wanted: &Reference) -> bool {
    image(container).map(|it| it.to_string()) == Some(wanted.to_string())
}

/// Sets an image whose name stands for its content, so that a node that has it need not ask a registry.
pub fn set_image(container: &mut Value, image: &str) {
    container["image"] = json!(image);
    container["imagePullPolicy"] = json!("IfNotPresent");
}
