//! What selectors can ask of an object. It is worth keeping where the decoded
//! object, which is some ten times as large, is not.

use std::ops::Deref;

use crate::object::Object;

/// A resource, as far as field selectors are concerned.
pub trait SelectableFields {
    /// Paths and values of an object's selectable fields, other than
    /// `metadata.name` and `metadata.namespace`.
    fn selectable_fields(&self, object: &Object) -> Vec<(&'static str, String)>;
}

/// Lets callers pass `&Arc<Resource>`: generic arguments get no deref coercion.
impl<P: Deref<Target: SelectableFields>> SelectableFields for P {
    fn selectable_fields(&self, object: &Object) -> Vec<(&'static str, String)> {
        <P::Target as SelectableFields>::selectable_fields(self, object)
    }
}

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
    pub fn of(resource: &impl SelectableFields, object: &Object) -> Self {
        let labels = object.labels().into_iter().flatten();
        let labels = labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
        let mut fields = resource.selectable_fields(object);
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
