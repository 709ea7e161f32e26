//! What selectors can ask of an object. It is worth keeping where the decoded
//! object, which is some ten times as large, is not.

use crate::object::Object;
use crate::resource::Resource;

/// The labels and selectable fields of an object of a built-in kind.
#[derive(Debug)]
pub struct Selectable {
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
        self.labels.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// The value of a field, such as `spec.nodeName`; "" if there is none.
    #[must_use]
    pub fn field(&self, path: &str) -> &str {
        self.fields.iter().find(|(name, _)| *name == path).map_or("", |(_, value)| value.as_str())
    }
}
