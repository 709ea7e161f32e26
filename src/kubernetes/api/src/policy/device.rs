//! Selectors of devices: a condition over `device`, which is to stay cheap
//! because schedulers ask it of every device there is.
//!
//! Source: `k8s.io/dynamic-resource-allocation/cel`.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_cel::{Env, EvalError, ObjectType, Program, SizeHints, Type, Value};
use k8s_openapi::api::resource::v1::{Device, DeviceAttribute};
use serde_json::json;

use crate::status::FieldError;

/// What a selector may cost at most.
const MAX_COST: u64 = 1_000_000;

/// Characters in the name of a driver, and in the domain of an attribute.
const DOMAIN_MAX: u64 = 63;
/// Characters in the name of an attribute behind its domain.
const NAME_MAX: u64 = 32;
/// Characters in the value of an attribute.
const VALUE_MAX: u64 = 64;
/// Attributes and capacities of a device.
const ENTRIES_MAX: u64 = 32;

/// The type of `device`.
struct DeviceType;

impl ObjectType for DeviceType {
    fn name(&self) -> &'static str {
        "kubernetes.DRADevice"
    }

    fn field(&self, name: &str) -> Option<Type> {
        let by_domain = |of: Type| Type::map(Type::String, Type::map(Type::String, of));
        match name {
            "driver" => Some(Type::String),
            "attributes" => Some(by_domain(Type::Dyn)),
            "capacity" => Some(by_domain(Type::Opaque("kubernetes.Quantity"))),
            "allowMultipleAllocations" => Some(Type::Bool),
            _ => None,
        }
    }
}

/// How large the parts of a device can be.
struct Sizes;

impl SizeHints for Sizes {
    fn max_size(&self, path: &[String]) -> Option<u64> {
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        let ("device", rest) = path.split_first().map(|(first, rest)| (*first, rest))? else { return None };
        match rest {
            ["driver", ..] => Some(DOMAIN_MAX),
            ["attributes" | "capacity"] => Some(ENTRIES_MAX),
            ["attributes" | "capacity", "@keys"] => Some(DOMAIN_MAX),
            ["attributes" | "capacity", _] => Some(ENTRIES_MAX),
            ["attributes" | "capacity", _, "@keys"] => Some(NAME_MAX),
            ["attributes", _, _] => Some(VALUE_MAX),
            ["capacity", _, _] | ["allowMultipleAllocations"] => Some(0),
            _ => None,
        }
    }
}

/// The environment of a selector.
#[must_use]
pub(super) fn environment() -> Env {
    Env::kubernetes().variable("device", Type::Object(Arc::new(DeviceType))).with_bindings()
}

/// Compiles a selector, and looks at its type and its cost.
///
/// # Errors
/// What is wrong with the field that it stands in.
pub fn compile_device_selector(field: &str, text: &str) -> Result<Program, FieldError> {
    let invalid = |why: &str| FieldError::invalid(field, &json!(text), why);
    let program = environment().compile(text).map_err(|error| invalid(&format!("compilation failed: {error}")))?;
    let found = program.result_type();
    if !matches!(found, Type::Bool | Type::Dyn) {
        return Err(invalid(&format!("must evaluate to bool or the unknown type, not {found}")));
    }
    if program.estimate(&Sizes).max > MAX_COST {
        return Err(FieldError::forbidden(field, "too complex, exceeds cost limit"));
    }
    Ok(program)
}

/// A compiled selector.
#[derive(Debug)]
pub struct DeviceSelector(Program);

impl DeviceSelector {
    /// Compiles a selector.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn compile(text: &str) -> Result<Self, String> {
        compile_device_selector("", text).map(Self).map_err(|error| error.message)
    }

    /// Whether it admits a device of a driver.
    ///
    /// # Errors
    /// Why that cannot be said.
    pub fn admits(&self, driver: &str, device: &Device) -> Result<bool, String> {
        let failed = |error: EvalError| format!("CEL runtime error: {error}");
        let device = view(driver, device).map_err(failed)?;
        match self.0.evaluate(&[("device", device)], MAX_COST).result.map_err(failed)? {
            Value::Bool(admitted) => Ok(admitted),
            other => Err(format!("CEL result of type {} could not be converted to bool", other.type_of())),
        }
    }
}

/// A device as selectors see it: names without a domain are its driver's.
fn view<'a>(driver: &str, device: &Device) -> Result<Value<'a>, EvalError> {
    let by_domain = |entries: Vec<(&String, Value<'a>)>| {
        let mut domains: BTreeMap<String, Vec<(String, Value<'a>)>> = BTreeMap::new();
        for (name, value) in entries {
            let (domain, name) = name.split_once('/').unwrap_or((driver, name));
            domains.entry(domain.to_owned()).or_default().push((name.to_owned(), value));
        }
        Value::map_of_maps(domains.into_iter().map(|(domain, entries)| (domain, Value::map(entries))))
    };
    let attributes = device.attributes.iter().flatten();
    let attributes = attributes.map(|(name, attribute)| Ok((name, self::attribute(attribute)?)));
    let capacity = device.capacity.iter().flatten();
    let capacity = capacity.map(|(name, capacity)| Ok((name, Value::quantity(&capacity.value.0)?)));
    Ok(Value::map([
        ("driver".to_owned(), Value::from(driver.to_owned())),
        ("attributes".to_owned(), by_domain(attributes.collect::<Result<_, EvalError>>()?)),
        ("capacity".to_owned(), by_domain(capacity.collect::<Result<_, EvalError>>()?)),
        ("allowMultipleAllocations".to_owned(), Value::from(device.allow_multiple_allocations == Some(true))),
    ]))
}

fn attribute<'a>(attribute: &DeviceAttribute) -> Result<Value<'a>, EvalError> {
    match attribute {
        DeviceAttribute { int: Some(value), .. } => Ok(Value::Int(*value)),
        DeviceAttribute { bool: Some(value), .. } => Ok(Value::Bool(*value)),
        DeviceAttribute { string: Some(value), .. } => Ok(Value::from(value.clone())),
        DeviceAttribute { version: Some(value), .. } => Value::semver(value),
        _ => Err(EvalError::new("unsupported attribute value")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_judge_devices() {
        let device: Device = serde_json::from_value(json!({
            "name": "gpu-0",
            "attributes": {
                "model": {"string": "a"}, "cores": {"int": 8}, "healthy": {"bool": true},
                "version": {"version": "1.2.3"}, "example.com/numa": {"int": 1},
            },
            "capacity": {"memory": {"value": "16Gi"}},
        }))
        .expect("a device");
        let admits = |text: &str| DeviceSelector::compile(text).and_then(|s| s.admits("gpu.example.com", &device));
        for (text, expected) in [
            ("device.driver == 'gpu.example.com'", true),
            ("device.attributes['gpu.example.com'].model == 'b'", false),
            ("device.attributes['gpu.example.com'].cores > 4 && device.attributes['gpu.example.com'].healthy", true),
            ("device.attributes['gpu.example.com'].version.isLessThan(semver('2.0.0'))", true),
            ("device.capacity['gpu.example.com'].memory.compareTo(quantity('16Gi')) == 0", true),
            ("device.attributes['example.com'].numa == 1", true),
            ("'other.example.com' in device.attributes", false),
            ("has(device.attributes['other.example.com'].numa)", false),
            ("device.attributes['other.example.com'].?numa.orValue(7) == 7", true),
            ("device.allowMultipleAllocations", false),
        ] {
            assert_eq!(admits(text), Ok(expected), "{text}");
        }
        let error = admits("device.attributes['other.example.com'].numa == 1").expect_err("no such attribute");
        assert_eq!(error, "CEL runtime error: no such key: numa");
        assert!(admits("1").is_err());
    }

    #[test]
    fn selectors_see_a_device() {
        for text in [
            "device.driver == 'gpu.example.com'",
            "device.attributes['gpu.example.com'].memory == 3",
            "device.attributes['gpu.example.com'].healthy",
            "'gpu.example.com' in device.capacity",
            "device.capacity['gpu.example.com'].memory.isGreaterThan(quantity('10Gi'))",
            "cel.bind(gpu, device.attributes['gpu.example.com'], gpu.model == 'a' && gpu.version.isGreaterThan(semver('1.0.0')))",
            "device.attributes['gpu.example.com'].?model.orValue('').startsWith('a')",
            "device.attributes['x.example.com'].services.matches('[^a]?sleepy')",
            "device.allowMultipleAllocations == true",
            "device.attributes.all(domain, domain != 'a')",
        ] {
            if let Err(error) = compile_device_selector("f", text) {
                panic!("{text}: {error:?}");
            }
        }
    }

    #[test]
    fn selectors_are_refused_with_the_reason() {
        for (text, why) in [
            ("device.nope", "undefined field 'nope'"),
            ("object.x == 1", "undeclared reference to 'object'"),
            ("1 + 1", "must evaluate to bool or the unknown type, not int"),
            ("device.driver", "must evaluate to bool or the unknown type, not string"),
            ("device.capacity['a'].b", "must evaluate to bool or the unknown type, not kubernetes.Quantity"),
            ("cel.bind(a, 1)", "undeclared reference to 'cel'"),
            ("cel.bind(1, 1, true)", "cel.bind() variable names must be simple identifiers"),
            (
                "device.attributes.all(a, device.attributes.all(b, device.attributes.all(c, device.attributes.all(d, \
                 a + b + c + d != 'x'))))",
                "too complex, exceeds cost limit",
            ),
        ] {
            let error = compile_device_selector("f", text).map(|_| ()).expect_err(text);
            assert!(format!("{error:?}").contains(why), "{text}: {error:?}");
        }
    }
}
