//! What selectors can ask of an object. It is worth keeping where the decoded
//! object, which is some ten times as large, is not.

use crate::object::Object;
use crate::resource::Resource;

/// The labels and selectable fields of an object of a built-in kind.
#[derive(Debug)]
pub struct Selectable {
    /// In the order of their keys, as the object has them.
    labels: Box<[(String, String)]>,
    fields: Box<[(&'static str, String)]>,
}

impl Selectable {
    /// Of an object in the shape of its row.
    #[must_use]
    pub fn of(resource: &Resource, object: &Object) -> Self {
        let labels = object.labels().into_iter().flatten();
        let labels = labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
        let mut fields = (resource.strategy.fields)(object);
        fields.push(("metadata.name", object.name().to_owned()));
        fields.push(("metadata.namespace", object.namespace().to_owned()));
        Self { labels: labels.collect(), fields: fields.into_boxed_slice() }
    }

    /// The value of a label.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        let at = self.labels.binary_search_by(|(name, _)| name.as_str().cmp(key)).ok()?;
        Some(self.labels[at].1.as_str())
    }

    /// The value of a field, such as `spec.nodeName`; "" if there is none.
    #[must_use]
    pub fn field(&self, path: &str) -> &str {
        self.fields.iter().find(|(name, _)| *name == path).map_or("", |(_, value)| value.as_str())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_are_found_in_whatever_order_they_were_written() {
        let registry = crate::kinds::builtin();
        let row = registry.by_path("", "v1", "pods").expect("a row");
        let pod = json!({"metadata": {"labels": {"z": "1", "a": "2", "m": "3", "B": "4"}}});
        let kept = Selectable::of(row, &Object::from_value(pod).expect("an object"));
        let found = ["z", "a", "m", "B", "b"].map(|key| kept.label(key));
        assert_eq!(found, [Some("1"), Some("2"), Some("3"), Some("4"), None]);
    }
}
