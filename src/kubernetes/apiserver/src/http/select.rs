//! Label and field selectors of a request.

use std::sync::Arc;

use barque_api::selector::{FieldSelector, LabelSelector};
use barque_api::{Resource, StatusError};
use barque_pipeline::pipeline::{shown, shown_locally};
use barque_store::{ObjectName, Record, Scope};

use super::query::ListOptions;

/// What a list or watch is limited to, besides the namespace.
#[derive(Clone)]
pub(super) struct Selector {
    resource: Arc<Resource>,
    labels: LabelSelector,
    fields: FieldSelector,
}

impl Selector {
    pub(super) fn parse(resource: &Arc<Resource>, options: &ListOptions) -> Result<Self, StatusError> {
        let labels = LabelSelector::parse(&options.label_selector).map_err(StatusError::bad_request)?;
        let fields = FieldSelector::parse(&options.field_selector).map_err(StatusError::bad_request)?;
        fields.check(resource)?;
        Ok(Self { resource: Arc::clone(resource), labels, fields })
    }

    /// Whether nothing is left out.
    pub(super) fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }

    /// The one name that can match, if there is only one.
    pub(super) fn only_name(&self) -> Option<&str> {
        self.fields.exact("metadata.name")
    }

    /// Where all objects are that can match, in a namespace or, with "", in any.
    pub(super) fn scope(&self, namespace: &str) -> Scope {
        let is_plain = |node: &&str| {
            !node.is_empty() && node.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
        };
        let node = self.fields.exact("spec.nodeName").filter(|_| &*self.resource.storage == "pods").filter(is_plain);
        match (self.only_name(), node) {
            (Some(name), _) => Scope::Name(ObjectName::new(namespace, name)),
            (None, Some(node)) => Scope::Node(node.into()),
            (None, None) if namespace.is_empty() => Scope::Everything,
            (None, None) => Scope::Namespace(namespace.into()),
        }
    }

    /// As [`Selector::matches`], for a record that has not been through
    /// [`shown_locally`]: a field of a custom resource may get its value there.
    pub(super) fn matches_stored(&self, record: &Arc<Record>) -> bool {
        if self.resource.custom().is_none() || self.fields.is_everything() {
            return self.matches(record);
        }
        self.matches(&shown_locally(&self.resource, Arc::clone(record)))
    }

    pub(super) fn matches(&self, record: &Record) -> bool {
        if self.only_name().is_some_and(|name| *record.key().object.name != *name) {
            return false;
        }
        if self.is_everything() {
            return true;
        }
        if self.resource.conversion.is_none() && self.resource.custom().is_none() {
            let kept = record.selectable(&self.resource);
            return self.labels.matches_with(|key| kept.label(key)) && self.fields.matches_kept(&self.resource, kept);
        }
        // These have other fields from version to version.
        let object = record.object_cached();
        if !self.labels.matches_object(&object) {
            return false;
        }
        if self.fields.is_everything() {
            return true;
        }
        if self.resource.conversion.is_some() {
            let object = shown(&self.resource, Arc::unwrap_or_clone(object));
            return self.fields.matches(&self.resource, &object);
        }
        self.fields.matches(&self.resource, &object)
    }
}
