//! Reading the objects that the rules are about.

use barque_api::Object;
use barque_store::Record;
use serde_json::Value;

/// A storage name.
pub const NAMESPACES: &str = "namespaces";
/// The label of a team's Namespace.
pub const LABEL: &str = barque_api::TEAM_LABEL;
/// A storage name.
pub const SERVICES: &str = "services";
/// A storage name.
pub const INGRESSES: &str = "ingresses.networking.k8s.io";
pub(crate) const ROLE_BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";

/// Spares decoding the many objects that cannot matter.
pub(crate) fn mentions(record: &Record, text: &str) -> bool {
    str::from_utf8(record.bytes()).is_ok_and(|json| json.contains(text))
}

/// A part of a Pod, or of the Pod template at `template`; null if it is absent.
pub(crate) fn of_pod<'a>(object: &'a Object, template: &[&str], path: &[&str]) -> &'a Value {
    object.get(&[template, path].concat()).unwrap_or(&Value::Null)
}
