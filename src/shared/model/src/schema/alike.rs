//! Equality by what values mean: `1Ki` and `1024` are one amount, but two names.

use serde_json::Value;

use super::Type;
use crate::quantity::Quantity;

/// Whether two values of a type say the same, however their amounts are spelled.
/// Without a type they have to be equal.
#[must_use]
pub fn alike(one: &Value, other: &Value, ty: Option<&Type>) -> bool {
    let Some(ty) = ty else { return one == other };
    let inner = |key: &str, a: &Value, b: &Value| a == b || alike(a, b, ty.child(key));
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len() && one.iter().all(|(key, a)| other.get(key).is_some_and(|b| inner(key, a, b)))
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(a, b)| inner("", a, b))
        }
        _ if one == other => true,
        _ => {
            matches!(ty, Type::Quantity) && Quantity::from_json(one).is_ok_and(|a| Quantity::from_json(other) == Ok(a))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::builtin;

    #[test]
    fn amounts_are_alike_in_any_spelling() {
        let ty = builtin().reference("io.k8s.api.core.v1.PodSpec");
        let spec = |memory: &str, image: &str| {
            let container = json!({"image": image, "resources": {"limits": {"memory": memory}}});
            json!({"containers": [container]})
        };
        assert!(alike(&spec("1Gi", "1"), &spec("1073741824", "1"), ty.as_ref()));
        assert!(!alike(&spec("1Gi", "1"), &spec("1073741824", "1"), None));
        assert!(!alike(&spec("1Gi", "1"), &spec("1G", "1"), ty.as_ref()));
        assert!(!alike(&spec("1Gi", "1"), &spec("1Gi", "1000m"), ty.as_ref()));
    }
}
