//! Lists and sets: Kubernetes' list library, cel-go's libraries of lists and
//! sets.

use std::cmp::Ordering;
use std::mem::discriminant;

use super::{Function, Outcome, no_overload};
use crate::compare::{compare, equal};
use crate::error::EvalError;
use crate::functions::{find, strings};
use crate::limits::PER_CALL_LIMIT;
use crate::schema::DeclKind;
use crate::types::Type;
use crate::value::{List, Value};

pub(super) const TABLE: &[(&str, Function)] = &[
    ("isSorted", is_sorted),
    ("sum", sum),
    ("min", |name, args| extreme(name, args, Ordering::Less)),
    ("max", |name, args| extreme(name, args, Ordering::Greater)),
    ("indexOf", index_of),
    ("lastIndexOf", index_of),
    ("sets.contains", |name, args| with_lists(name, args, |a, b| subset(b, a))),
    ("sets.equivalent", |name, args| with_lists(name, args, |a, b| Ok(subset(a, b)? && subset(b, a)?))),
    ("sets.intersects", |name, args| with_lists(name, args, intersects)),
    ("slice", slice),
    ("flatten", flatten),
    ("sort", sort),
    ("@sortByAssociatedKeys", sort),
    ("lists.range", range),
    ("reverse", reverse),
    ("distinct", distinct),
];

fn is_sorted<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::List(list)] = args else { return no_overload(name, args) };
    let mut last: Option<Value<'_>> = None;
    for item in list.iter() {
        let item = item?;
        if let Some(last) = &last
            && compare(last, &item)? == Ordering::Greater
        {
            return Ok(Value::Bool(false));
        }
        last = Some(item);
    }
    Ok(Value::Bool(true))
}

/// `sum` where the result is known to be of a type, which an empty list cannot
/// tell.
pub(crate) fn sum_of(ty: &Type) -> Function {
    const UINTS: Function = |name, args| sum_or(Value::Uint(0), name, args);
    const DOUBLES: Function = |name, args| sum_or(Value::Double(0.0), name, args);
    const DURATIONS: Function = |name, args| sum_or(Value::Duration(0), name, args);
    const ANY: Function = sum;
    match ty {
        Type::Uint => UINTS,
        Type::Double => DOUBLES,
        Type::Duration => DURATIONS,
        _ => ANY,
    }
}

fn sum_or<'a>(nothing: Value<'a>, name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::List(list)] if list.iter().next().is_none() => Ok(nothing),
        _ => sum(name, args),
    }
}

fn sum<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::List(list)] = args else { return no_overload(name, args) };
    let add = find("_+_").ok_or_else(EvalError::no_such_overload)?;
    let mut total: Option<Value<'a>> = None;
    for item in list.iter() {
        let item = item?;
        if !matches!(item, Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Duration(_)) {
            return no_overload(name, args);
        }
        total = Some(match total {
            Some(total) => add("_+_", &[total, item])?,
            None => item,
        });
    }
    // Nothing in the type of the declaration; an int where there is none.
    let nothing = match list.decl().and_then(|decl| decl.items()).map(|items| &items.kind) {
        Some(DeclKind::Double) => Value::Double(0.0),
        Some(DeclKind::Duration) => Value::Duration(0),
        _ => Value::Int(0),
    };
    Ok(total.unwrap_or(nothing))
}

fn extreme<'a>(name: &str, args: &[Value<'a>], wanted: Ordering) -> Outcome<'a> {
    let [Value::List(list)] = args else { return no_overload(name, args) };
    let mut best: Option<Value<'a>> = None;
    for item in list.iter() {
        let item = item?;
        let better = match &best {
            Some(best) => compare(&item, best)? == wanted,
            None => true,
        };
        if better {
            best = Some(item);
        }
    }
    best.ok_or_else(|| EvalError::new(format!("{name} called on empty list")))
}

fn index_of<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::List(list), wanted] = args else { return strings::index_of(name, args) };
    let mut found = -1;
    for (position, item) in list.iter().enumerate() {
        if equal(&item?, wanted)? {
            found = position as i64;
            if name == "indexOf" {
                break;
            }
        }
    }
    Ok(Value::Int(found))
}

fn with_lists<'a>(
    name: &str,
    args: &[Value<'a>],
    holds: fn(&List<'a>, &List<'a>) -> Result<bool, EvalError>,
) -> Outcome<'a> {
    match args {
        [Value::List(a), Value::List(b)] => Ok(Value::Bool(holds(a, b)?)),
        _ => no_overload(name, args),
    }
}

/// Whether all of the first list are in the second.
fn subset(a: &List<'_>, b: &List<'_>) -> Result<bool, EvalError> {
    let all = b.to_vec()?;
    'next: for item in a.iter() {
        let item = item?;
        for other in &all {
            if equal(&item, other)? {
                continue 'next;
            }
        }
        return Ok(false);
    }
    Ok(true)
}

fn intersects(a: &List<'_>, b: &List<'_>) -> Result<bool, EvalError> {
    let all = b.to_vec()?;
    for item in a.iter() {
        let item = item?;
        for other in &all {
            if equal(&item, other)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn slice<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::List(list), Value::Int(start), Value::Int(end)] = args else { return no_overload(name, args) };
    let (start, end) = (*start, *end);
    let why = if start < 0 || end < 0 {
        "negative indexes not supported".to_owned()
    } else if start > end {
        "start index must be less than or equal to end index".to_owned()
    } else if list.len() < end as usize {
        format!("list is length {}", list.len())
    } else {
        let items = (start as usize..end as usize).filter_map(|index| list.get(index));
        return Ok(Value::from(items.collect::<Result<Vec<_>, _>>()?));
    };
    Err(EvalError::new(format!("cannot slice({start}, {end}), {why}")))
}

fn flatten<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let (list, depth) = match args {
        [Value::List(list)] => (list, 1),
        [Value::List(list), Value::Int(depth)] => (list, *depth),
        _ => return no_overload(name, args),
    };
    if depth < 0 {
        return Err(EvalError::new("level must be non-negative"));
    }
    let mut flat = Vec::new();
    flatten_into(list, depth, &mut flat)?;
    Ok(Value::from(flat))
}

fn flatten_into<'a>(list: &List<'a>, depth: i64, flat: &mut Vec<Value<'a>>) -> Result<(), EvalError> {
    for item in list.iter() {
        match item? {
            Value::List(inner) if depth > 0 => flatten_into(&inner, depth - 1, flat)?,
            // The price is that of the outer list. What is longer than this
            // nobody could afford to go through.
            _ if flat.len() as u64 >= PER_CALL_LIMIT => return Err(EvalError::cost_limit()),
            other => flat.push(other),
        }
    }
    Ok(())
}

/// Sorts a list by itself, or by a list of keys as long as it.
fn sort<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let (list, keys) = match args {
        [Value::List(list)] => (list, list),
        [Value::List(list), Value::List(keys)] => (list, keys),
        _ => return no_overload(name, args),
    };
    let mut pairs: Vec<(Value<'a>, Value<'a>)> = keys.to_vec()?.into_iter().zip(list.to_vec()?).collect();
    if let Some((first, _)) = pairs.first() {
        if !is_comparable(first) {
            return Err(EvalError::new("list elements must be comparable"));
        }
        if pairs.iter().any(|(key, _)| discriminant(key) != discriminant(first)) {
            return Err(EvalError::new("list elements must have the same type"));
        }
    }
    pairs.sort_by(|(a, _), (b, _)| match (a, b) {
        // Sorting needs a place for what is no number, too.
        (Value::Double(a), Value::Double(b)) => a.total_cmp(b),
        _ => compare(a, b).unwrap_or(Ordering::Equal),
    });
    Ok(Value::from(pairs.into_iter().map(|(_, item)| item).collect::<Vec<_>>()))
}

fn is_comparable(value: &Value<'_>) -> bool {
    matches!(
        value,
        Value::Bool(_)
            | Value::Int(_)
            | Value::Uint(_)
            | Value::Double(_)
            | Value::String(_)
            | Value::Bytes(_)
            | Value::Timestamp(_)
            | Value::Duration(_)
    )
}

/// The numbers from 0. They are paid for before, so there are not too many.
fn range<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::Int(count)] = args else { return no_overload(name, args) };
    Ok(Value::from((0..*count).map(Value::Int).collect::<Vec<_>>()))
}

fn reverse<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::List(list)] = args else { return no_overload(name, args) };
    let mut items = list.to_vec()?;
    items.reverse();
    Ok(Value::from(items))
}

fn distinct<'a>(name: &str, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::List(list)] = args else { return no_overload(name, args) };
    let mut found: Vec<Value<'a>> = Vec::new();
    'next: for item in list.iter() {
        let item = item?;
        for other in &found {
            if equal(&item, other)? {
                continue 'next;
            }
        }
        found.push(item);
    }
    Ok(Value::from(found))
}
