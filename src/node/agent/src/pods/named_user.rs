//! A container's user by name, as Compose files give it. The API has only numeric ids, so an annotation carries it.

use barque_api::k8s_openapi::api::core::v1::{Container, Node};

use super::model::Desired;

/// Annotation of a Pod: `user[:group]` of its first container, in place of the image's.
const ANNOTATION: &str = "barque.dev/user";
/// Label of a node that honours the annotation. Stored Pod templates select it.
const LABEL: &str = "barque.dev/named-users";

/// Labels the node.
pub(crate) fn offer(node: &mut Node) {
    node.metadata.labels.get_or_insert_default().insert(LABEL.to_owned(), "true".to_owned());
}

/// The user of the annotation. Injected and ephemeral containers have other images, and keep their own.
pub(crate) fn of<'a>(desired: &'a Desired, container: &Container) -> Option<&'a str> {
    let user = desired.pod.metadata.annotations.as_ref()?.get(ANNOTATION)?;
    let is_first = desired.spec().containers.first()?.name == container.name;
    (is_first && !user.is_empty()).then_some(user.as_str())
}
