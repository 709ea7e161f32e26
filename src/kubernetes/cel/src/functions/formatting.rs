//! `"%d of %s".format([1, "two"])`.
//!
//! Source: `cel-go/ext/formatting.go`, which is for the version of the library
//! that Kubernetes chooses (2): later ones write lists and numbers another way.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use super::strings::quote;
use super::{Outcome, no_overload};
use crate::error::EvalError;
use crate::library::number::{format_double, format_fixed, format_scientific};
use crate::library::time;
use crate::limits::MAX_VALUE_DEPTH;
use crate::types::Type;
use crate::value::{ObjectVal, Text, Value};

/// Digits behind the point that may be asked for.
const MAX_PRECISION: usize = 100;
const DEFAULT_PRECISION: usize = 6;

fn failed<T>(why: impl std::fmt::Display) -> Result<T, EvalError> {
    Err(EvalError::new(why.to_string()))
}

pub(super) fn format<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(pattern), Value::List(values)] = args else { return no_overload(name, args) };
    let text = expand(pattern, &mut |index, verb, precision| match values.get(index) {
        Some(value) => clause(verb, precision, &value?),
        None => failed(format!("index {index} out of range")),
    })?;
    Ok(Value::String(Text::from(text)))
}

/// Whether values of some types fit a pattern. If not, why, and which of them
/// is at fault if one is.
pub(crate) fn check(pattern: &str, types: &[Type]) -> Result<(), (Option<usize>, String)> {
    let (mut used, mut culprit) = (0, None);
    let outcome = expand(pattern, &mut |index, verb, precision| {
        used += 1;
        let Some(ty) = types.get(index) else { return failed(format!("index {index} out of range")) };
        let Some(value) = sample(ty) else { return Ok(String::new()) };
        let text = clause(verb, precision, &value);
        culprit = text.is_err().then_some(index);
        text
    });
    if let Err(error) = outcome {
        return Err((culprit, error.message));
    }
    if used < types.len() {
        let text = format!("too many arguments supplied to string.format (expected {used}, got {})", types.len());
        return Err((None, text));
    }
    Ok(())
}

/// A value that every clause takes which takes any of its type; `None` if the
/// type is not known.
fn sample(ty: &Type) -> Option<Value<'static>> {
    Some(match ty {
        Type::Dyn | Type::Error | Type::Param(_) => return None,
        Type::Null => Value::Null,
        Type::Bool => Value::Bool(true),
        Type::Int => Value::Int(0),
        Type::Uint => Value::Uint(0),
        Type::Double => Value::Double(0.0),
        Type::String => Value::from("NaN"),
        Type::Bytes => Value::Bytes("".as_bytes().into()),
        Type::Timestamp => Value::Timestamp(time::Timestamp::from_second(0)?),
        Type::Duration => Value::Duration(0),
        Type::List(_) => Value::from(Vec::<Value<'static>>::new()),
        Type::Map(..) => Value::map(Vec::new()),
        Type::Type(_) => Value::Type(Type::Int),
        Type::Object(_) | Type::Opaque(_) | Type::Optional(_) => {
            Value::Object(Arc::new(ObjectVal { type_name: Arc::from(ty.runtime_name()), fields: BTreeMap::new() }))
        }
    })
}

/// A pattern with texts for its clauses, which are asked for by number, verb
/// and precision.
fn expand(
    pattern: &str,
    text_of: &mut dyn FnMut(usize, char, usize) -> Result<String, EvalError>,
) -> Result<String, EvalError> {
    let mut out = String::new();
    let mut next = 0;
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        if c != '%' {
            out.push(c);
            continue;
        }
        if chars.next_if_eq(&'%').is_some() {
            out.push('%');
            continue;
        }
        let mut precision = None;
        if chars.next_if_eq(&'.').is_some() {
            let mut digits = String::new();
            while let Some(digit) = chars.next_if(char::is_ascii_digit) {
                digits.push(digit);
            }
            let Ok(wanted) = digits.parse::<usize>() else {
                return failed(
                    "could not parse formatting clause: error while parsing precision: error while converting \
                     precision to integer: strconv.Atoi: parsing \"\": invalid syntax",
                );
            };
            if wanted > MAX_PRECISION {
                return failed(format!("precision {wanted} exceeds the maximum of {MAX_PRECISION}"));
            }
            precision = Some(wanted);
        }
        let Some(verb) = chars.next() else { return failed("unexpected end of string") };
        if !"sdfebxXo".contains(verb) {
            return failed(format!("could not parse formatting clause: unrecognized formatting clause \"{verb}\""));
        }
        out.push_str(&text_of(next, verb, precision.unwrap_or(DEFAULT_PRECISION))?);
        next += 1;
    }
    Ok(out)
}

fn clause(verb: char, precision: usize, value: &Value<'_>) -> Result<String, EvalError> {
    match verb {
        'd' => decimal(value),
        'f' => Ok(format_fixed(number(value, "fixed-point")?, precision)),
        // The precision is in truth the least width.
        'e' => Ok(format!("{:>precision$}", format_scientific(number(value, "scientific")?))),
        'b' => binary(value),
        'x' | 'X' => hex(value, verb == 'X'),
        'o' => octal(value),
        _ => shown(value),
    }
}

/// As `%s` shows a value.
fn shown(value: &Value<'_>) -> Result<String, EvalError> {
    Ok(match value {
        Value::String(text) => text.to_string(),
        Value::Double(value) => format_double(*value),
        Value::Bytes(bytes) => utf8(bytes)?.to_owned(),
        Value::Timestamp(at) => time::format_timestamp(*at),
        Value::Duration(nanos) => time::format_duration(*nanos),
        Value::Null
        | Value::Bool(_)
        | Value::Int(_)
        | Value::Uint(_)
        | Value::Type(_)
        | Value::List(_)
        | Value::Map(_) => literal(value, 0)?,
        other => {
            return failed(format!(
                "error during formatting: string clause can only be used on strings, bools, bytes, ints, doubles, maps, \
                 lists, types, durations, and timestamps, was given {}",
                other.type_name()
            ));
        }
    })
}

fn utf8(bytes: &[u8]) -> Result<&str, EvalError> {
    std::str::from_utf8(bytes).map_err(|_| EvalError::new("invalid UTF-8 in bytes, cannot convert to string"))
}

/// A value as an expression would have it: so it stands in lists and maps.
fn literal(value: &Value<'_>, depth: usize) -> Result<String, EvalError> {
    if depth > MAX_VALUE_DEPTH {
        return failed("value is nested too deep to format");
    }
    Ok(match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Uint(value) => value.to_string(),
        Value::Double(value) if value.is_nan() => "\"NaN\"".to_owned(),
        Value::Double(value) if value.is_infinite() => if *value > 0.0 { "\"+Inf\"" } else { "\"-Inf\"" }.to_owned(),
        Value::Double(value) => format!("{value:.DEFAULT_PRECISION$}"),
        Value::String(text) => quote(text),
        Value::Bytes(bytes) => format!("b{}", quote(utf8(bytes)?)),
        Value::Timestamp(at) => format!("timestamp({})", quote(&time::format_timestamp(*at))),
        Value::Duration(nanos) => format!("duration({})", quote(&time::format_duration(*nanos))),
        Value::Type(of) => of.runtime_name().to_owned(),
        Value::List(list) => {
            let mut parts = Vec::new();
            for item in list.iter() {
                parts.push(literal(&item?, depth + 1)?);
            }
            format!("[{}]", parts.join(", "))
        }
        Value::Map(map) => {
            let mut parts = Vec::new();
            for (key, value) in map.entries() {
                parts.push((literal(&key, depth + 1)?, literal(&value?, depth + 1)?));
            }
            parts.sort();
            let parts: Vec<String> = parts.into_iter().map(|(key, value)| format!("{key}:{value}")).collect();
            format!("{{{}}}", parts.join(", "))
        }
        other => return failed(format!("error during formatting: no formatting function for {}", other.type_name())),
    })
}

fn decimal(value: &Value<'_>) -> Result<String, EvalError> {
    match value {
        Value::Int(value) => Ok(value.to_string()),
        Value::Uint(value) => Ok(value.to_string()),
        other => failed(format!(
            "error during formatting: decimal clause can only be used on integers, was given {}",
            other.type_name()
        )),
    }
}

fn number(value: &Value<'_>, clause: &str) -> Result<f64, EvalError> {
    match value {
        Value::Double(value) => Ok(*value),
        Value::String(text) if &**text == "NaN" => Ok(f64::NAN),
        Value::String(text) if &**text == "Infinity" => Ok(f64::INFINITY),
        Value::String(text) if &**text == "-Infinity" => Ok(f64::NEG_INFINITY),
        other => failed(format!(
            "error during formatting: {clause} clause can only be used on doubles, was given {}",
            other.type_name()
        )),
    }
}

fn binary(value: &Value<'_>) -> Result<String, EvalError> {
    match value {
        Value::Int(value) => Ok(format!("{}{:b}", if *value < 0 { "-" } else { "" }, value.unsigned_abs())),
        Value::Uint(value) => Ok(format!("{value:b}")),
        Value::Bool(value) => Ok(u8::from(*value).to_string()),
        other => failed(format!(
            "error during formatting: only integers and bools can be formatted as binary, was given {}",
            other.type_name()
        )),
    }
}

fn octal(value: &Value<'_>) -> Result<String, EvalError> {
    match value {
        Value::Int(value) => Ok(format!("{}{:o}", if *value < 0 { "-" } else { "" }, value.unsigned_abs())),
        Value::Uint(value) => Ok(format!("{value:o}")),
        other => failed(format!(
            "error during formatting: octal clause can only be used on integers, was given {}",
            other.type_name()
        )),
    }
}

fn hex(value: &Value<'_>, upper: bool) -> Result<String, EvalError> {
    let octets = |bytes: &[u8]| {
        bytes.iter().fold(String::new(), |mut out, byte| {
            let _ = write!(out, "{byte:02x}");
            out
        })
    };
    let text = match value {
        Value::Int(value) => format!("{}{:x}", if *value < 0 { "-" } else { "" }, value.unsigned_abs()),
        Value::Uint(value) => format!("{value:x}"),
        Value::String(text) => octets(text.as_bytes()),
        Value::Bytes(bytes) => octets(bytes),
        other => {
            return failed(format!(
                "error during formatting: only integers, byte buffers, and strings can be formatted as hex, was given {}",
                other.type_name()
            ));
        }
    };
    Ok(if upper { text.to_uppercase() } else { text })
}
