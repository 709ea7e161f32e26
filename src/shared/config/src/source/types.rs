//! Handles a value of the wrong type: converts it where only one reading is possible,
//! and otherwise names the expected form. Only what serde has rejected is converted, so
//! a valid file never changes its meaning.

use barque_input::Problem;
use serde_json::Value;

use super::syntax::plain;
use super::tree::{Kind, Node};

/// Least similarity of an unknown name to the one that is suggested.
const SIMILAR: f64 = 0.85;
/// Units that the names of options end in.
const UNITS: [(&str, &str); 7] = [
    ("Ms", " of milliseconds, such as 5000"),
    ("Seconds", " of seconds, such as 30"),
    ("Minutes", " of minutes, such as 30"),
    ("Days", " of days, such as 7"),
    ("Bytes", " of bytes, such as 1048576"),
    ("Mib", " of MiB, such as 512"),
    ("Percent", " without %, such as 80"),
];

#[derive(Debug, Clone, Copy)]
enum Expected<'a> {
    Text,
    Bool,
    Integer(&'a str),
    Float,
    List,
    Map,
    Section,
    /// The options of a variant, of which only the name was given.
    Variant,
    Other(&'a str),
}

/// What a type error of serde asks for.
fn expected(message: &str) -> Option<Expected<'_>> {
    let rest = message.strip_prefix("invalid type: ").or_else(|| message.strip_prefix("invalid value: "))?;
    Some(match rest.rsplit_once(", expected ")?.1 {
        "a string" | "path string" => Expected::Text,
        "a boolean" => Expected::Bool,
        name @ ("u8" | "u16" | "u32" | "u64" | "usize" | "i32" | "i64") => Expected::Integer(name),
        "f32" | "f64" => Expected::Float,
        "a sequence" => Expected::List,
        "a map" => Expected::Map,
        "newtype variant" => Expected::Variant,
        "string or map" => Expected::Other("a name"),
        "map with a single key" => Expected::Other("exactly one of its alternatives"),
        name if name.starts_with("struct ") => Expected::Section,
        other => Expected::Other(other),
    })
}

/// The value that the user meant, if there is no doubt. `exact` says that the node is
/// the problem's option, not one above it.
pub(super) fn convert(node: &Node, exact: bool, problem: &Problem) -> Option<Kind> {
    let Kind::Scalar(value, text) = &node.kind else { return None };
    let number = || plain(&text.replace('_', ""));
    let converted = match (expected(&problem.message)?, value) {
        (Expected::Variant, Value::String(name)) => {
            return Some(Kind::Map(vec![(name.clone(), Node::empty(node.origin.clone()))]));
        }
        _ if !exact => return None,
        (_, Value::Null) if problem.option.ends_with(']') => return None,
        (Expected::List | Expected::Map, Value::Null) => return Some(Kind::Absent),
        (Expected::Section, Value::Null) => return Some(Kind::Map(Vec::new())),
        // Empty labels are common. Elsewhere it is unclear whether "" or the default is meant.
        (Expected::Text, Value::Null) if problem.option.starts_with("labels.") => Value::from(""),
        (Expected::Text, Value::Bool(_) | Value::Number(_)) => Value::from(text.as_str()),
        (Expected::Bool, Value::String(_)) => match text.to_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Value::Bool(true),
            "false" | "no" | "n" | "off" => Value::Bool(false),
            _ => return None,
        },
        (Expected::Integer(_) | Expected::Float, Value::String(_)) => Some(number()).filter(Value::is_number)?,
        // Not `5.000`, which is five thousand in many countries.
        (Expected::Integer(_), Value::Number(_)) => Value::from(text.strip_suffix(".0")?.parse::<i64>().ok()?),
        _ => return None,
    };
    (converted != *value).then(|| Kind::Scalar(converted, text.clone()))
}

/// The problem in a user's terms. A mistyped value is not quoted: it may be a secret.
pub(super) fn explain(problem: &Problem) -> String {
    let Problem { option, message } = problem;
    let Some(expected) = expected(message) else {
        return match message.as_str() {
            "invalid socket address syntax" => "expected an IP address and a port, such as 0.0.0.0:6443".to_owned(),
            _ => suggestion(message).unwrap_or_else(|| message.clone()),
        };
    };
    let form = match expected {
        Expected::Text => "text".to_owned(),
        Expected::Bool => "true or false".to_owned(),
        Expected::Integer(name) => {
            let unit = UNITS.iter().find(|(suffix, _)| option.ends_with(*suffix)).map_or("", |(_, unit)| *unit);
            let range = match name {
                _ if !message.starts_with("invalid value") => "",
                "u8" => " (0 to 255)",
                "u16" => " (0 to 65535)",
                "u32" => " (0 to 4294967295)",
                "u64" | "usize" => " (0 or more)",
                _ => " (this one is out of range)",
            };
            format!("a whole number{unit}{range}")
        }
        Expected::Float => "a number, such as 0.5".to_owned(),
        Expected::List => "a list, such as [a, b]".to_owned(),
        Expected::Map | Expected::Section | Expected::Variant => "`name: value` pairs".to_owned(),
        Expected::Other(form) => form.to_owned(),
    };
    let empty = if message.starts_with("invalid type: null") { "has no value; " } else { "" };
    format!("{empty}expected {form}")
}

/// Replaces serde's list of known names by the one that was probably meant.
fn suggestion(message: &str) -> Option<String> {
    let (unknown, known) = message.split_once(", expected ").filter(|_| message.starts_with("unknown "))?;
    let given = unknown.split('`').nth(1)?.to_lowercase();
    let names = known.split('`').skip(1).step_by(2);
    let scored = names.map(|name| (strsim::jaro(&given, &name.to_lowercase()), name));
    let (score, name) = scored.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (score >= SIMILAR).then(|| format!("{unknown}; did you mean `{name}`?"))
}
