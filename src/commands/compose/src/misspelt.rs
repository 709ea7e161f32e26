//! Whether an unknown key is new to a workload that has no record of keys, as those up to 0.5.0.
//!
//! That the workload would change proves nothing: the file may have an old mistake and a new image. But if the workload
//! has something that only the right spelling gives it, then it was applied with that spelling, and is about to lose it.

use serde_json::{Map, Value};

use crate::images::Images;
use crate::node::UnknownKey;
use crate::project::NAME_LABEL;

/// The API sets these where a manifest does not, so having one proves nothing.
const DEFAULTED: [&str; 4] = ["defaultMode", "failureThreshold", "imagePullPolicy", "protocol"];

/// The document with the nearest right key in place of this one. `None` if there is none, or it is set too.
pub fn corrected(document: &Value, key: &UnknownKey) -> Option<Value> {
    let mut document = document.clone();
    let mapping = document.pointer_mut(&key.parent)?.as_object_mut()?;
    let value = mapping.remove(&key.name)?;
    let is_free = mapping.insert(key.nearest?.to_owned(), value).is_none();
    is_free.then_some(document)
}

/// `meant` are the objects of the [`corrected`] document, and `written` those of the document as it is.
pub fn is_new(images: &Images, meant: &[Value], written: &[Value]) -> bool {
    meant.iter().map(|object| &object["spec"]["template"]).any(|meant| {
        let Some(service) = meant["metadata"]["labels"][NAME_LABEL].as_str() else { return false };
        let mut templates = written.iter().map(|object| &object["spec"]["template"]);
        let written = templates.find(|template| template["metadata"]["labels"][NAME_LABEL] == service);
        images.template(service).zip(written).is_some_and(|(live, written)| follows_meant(live, meant, written))
    })
}

/// Whether `live` agrees with `meant` somewhere that `written` does not.
fn follows_meant(live: &Value, meant: &Value, written: &Value) -> bool {
    match (meant, written) {
        _ if meant == written => false,
        (Value::Object(fields), _) => {
            let mut keys = fields.keys().chain(written.as_object().into_iter().flat_map(Map::keys));
            keys.any(|key| {
                let is_default = DEFAULTED.contains(&key.as_str()) && written[key].is_null();
                !is_default && follows_meant(&live[key], &meant[key], &written[key])
            })
        }
        // Such as the one container, which may have other changes too.
        (Value::Array(one), Value::Array(other)) if one.len() == 1 && other.len() == 1 => {
            follows_meant(&live[0], &one[0], &other[0])
        }
        (Value::Array(items), _) => items.iter().any(|item| has_item(live, item) && !has_item(written, item)),
        _ => live == meant,
    }
}

fn has_item(list: &Value, item: &Value) -> bool {
    list.as_array().is_some_and(|items| items.iter().any(|own| includes(own, item)))
}

/// Equal but for the fields that the API may have added to `whole`.
fn includes(whole: &Value, part: &Value) -> bool {
    match part {
        Value::Object(fields) => fields.iter().all(|(key, value)| includes(&whole[key], value)),
        _ => whole == part,
    }
}
