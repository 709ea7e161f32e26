//! Helpers of this crate's tests.

use serde_json::Value;

use crate::object::Object;
use crate::status::FieldError;

/// A JSON value as an object.
pub(crate) fn object(value: Value) -> Object {
    Object::from_value(value).expect("an object")
}

/// Errors as users read them.
pub(crate) fn texts(errors: impl AsRef<[FieldError]>) -> Vec<String> {
    errors.as_ref().iter().map(ToString::to_string).collect()
}

/// An object after its defaults, which must not change it once more.
pub(crate) fn defaulted(default: fn(&mut Object), value: Value) -> Value {
    let mut object = object(value);
    default(&mut object);
    let once = object.clone();
    default(&mut object);
    assert_eq!(object, once, "defaulting twice changes nothing");
    Value::Object(object.0)
}
