//! Literals of protobuf's well-known scalar types, such as `google.protobuf.Duration{seconds: 1}`.
//! They evaluate to plain CEL values.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::EvalError;
use crate::library::time::{SECOND, Timestamp};
use crate::types::{ObjectType, Type};
use crate::value::Value;

/// The only member of the enum `NullValue`. It is 0.
pub(crate) const NULL_VALUE: &str = "google.protobuf.NullValue.NULL_VALUE";

/// A well-known message type.
pub(crate) struct Message {
    name: String,
    /// The type of the value that a literal gives.
    pub ty: Type,
}

impl Message {
    pub(crate) fn named(name: &str) -> Option<Self> {
        let name = name.strip_prefix('.').unwrap_or(name);
        let ty = match name.strip_prefix("google.protobuf.")? {
            "Duration" => Type::Duration,
            "Timestamp" => Type::Timestamp,
            "BoolValue" => Type::Bool,
            "BytesValue" => Type::Bytes,
            "StringValue" => Type::String,
            "DoubleValue" | "FloatValue" => Type::Double,
            "Int32Value" | "Int64Value" => Type::Int,
            "UInt32Value" | "UInt64Value" => Type::Uint,
            _ => return None,
        };
        Some(Self { name: name.to_owned(), ty })
    }

    /// The value of a literal. Fields that are left out are zero.
    pub(crate) fn value<'a>(&self, fields: &BTreeMap<Arc<str>, Value<'a>>) -> Result<Value<'a>, EvalError> {
        let integer = |name: &str| match fields.get(name) {
            None => Some(0),
            Some(Value::Int(number)) => Some(i128::from(*number)),
            Some(_) => None,
        };
        let nanos = || Some(integer("seconds")? * i128::from(SECOND) + integer("nanos")?);
        let is_narrow = self.name.ends_with("32Value") || self.name.ends_with("FloatValue");
        let value = match (&self.ty, fields.get("value")) {
            (Type::Duration, _) => nanos().and_then(|nanos| i64::try_from(nanos).ok()).map(Value::Duration),
            (Type::Timestamp, _) => nanos().and_then(Timestamp::from_nanos).map(Value::Timestamp),
            (Type::Bool, None) => Some(Value::Bool(false)),
            (Type::Bytes, None) => Some(Value::Bytes(Arc::default())),
            (Type::String, None) => Some(Value::from(String::new())),
            (Type::Double, None) => Some(Value::Double(0.0)),
            (Type::Int, None) => Some(Value::Int(0)),
            (Type::Uint, None) => Some(Value::Uint(0)),
            (Type::Int, Some(Value::Int(number))) if is_narrow && i32::try_from(*number).is_err() => None,
            (Type::Uint, Some(Value::Uint(number))) if is_narrow && u32::try_from(*number).is_err() => None,
            (Type::Double, Some(Value::Double(number))) if is_narrow => Some(Value::Double(f64::from(*number as f32))),
            (ty, given) => given.filter(|given| given.type_name() == ty.runtime_name()).cloned(),
        };
        value.ok_or_else(|| EvalError::new(format!("a field of {} has the wrong type or is out of range", self.name)))
    }
}

impl ObjectType for Message {
    fn name(&self) -> &str {
        &self.name
    }

    fn field(&self, name: &str) -> Option<Type> {
        match &self.ty {
            Type::Duration | Type::Timestamp => matches!(name, "seconds" | "nanos").then_some(Type::Int),
            wrapped => (name == "value").then(|| wrapped.clone()),
        }
    }
}
