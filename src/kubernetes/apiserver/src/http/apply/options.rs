//! The query parameters about releases.

use std::ops::RangeInclusive;

use barque_api::routes::CAUSE_UNKNOWN_INPUT;
use barque_api::{StatusError, names};
use barque_pipeline::pipeline::releases::Policy;

use crate::http::query::Query;

/// What an apply asks to record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ReleaseOptions {
    pub name: String,
    /// Where it is to be recorded.
    pub namespace: Option<String>,
    /// The client has made the name up.
    pub is_default: bool,
    pub policy: Policy,
    /// The client waits for a verdict.
    pub waits: bool,
    pub prune: bool,
}

impl ReleaseOptions {
    /// `None` without `release`.
    pub(super) fn parse(query: &Query) -> Result<Option<Self>, StatusError> {
        let (rollback, prune) = (switch(query, "rollbackOnFailure")?, switch(query, "prune")?);
        let timeout = number(query, "healthTimeout", 1..=Policy::MAX_TIMEOUT_SECONDS)?;
        let stable = number(query, "stableFor", 0..=Policy::MAX_STABLE_SECONDS)?;
        let (namespace, is_default) = (query.get("releaseNamespace"), switch(query, "defaultName")?);
        let Some(name) = query.get("release") else {
            if namespace.is_some() || is_default {
                return Err(StatusError::bad_request(
                    "releaseNamespace and defaultName need the query parameter release",
                ));
            }
            if rollback || prune || timeout.is_some() || stable.is_some() {
                let why = "rollbackOnFailure, prune, healthTimeout and stableFor need the query parameter release";
                return Err(StatusError::bad_request(why));
            }
            return Ok(None);
        };
        if let Some(why) = names::dns_label(name).first() {
            return Err(StatusError::bad_request(format!("invalid release name {name:?}: {why}")));
        }
        if let Some((namespace, why)) = namespace.and_then(|it| Some((it, names::dns_label(it).into_iter().next()?))) {
            return Err(StatusError::bad_request(format!("invalid releaseNamespace {namespace:?}: {why}")));
        }
        if prune && is_default {
            return Err(StatusError::bad_request("prune needs a name that the user has chosen"));
        }
        let default = Policy::default();
        let policy = Policy {
            rollback,
            timeout_seconds: timeout.unwrap_or(default.timeout_seconds),
            stable_seconds: stable.unwrap_or(default.stable_seconds),
        };
        Ok(Some(Self {
            name: name.to_owned(),
            namespace: namespace.map(str::to_owned),
            is_default,
            policy,
            waits: timeout.is_some(),
            prune,
        }))
    }
}

pub(super) fn refuse_unknown(query: &Query, known: &[&str]) -> Result<(), StatusError> {
    match query.pairs().into_iter().find(|(name, _)| !known.contains(&name.as_str())) {
        Some((name, _)) => {
            let why = format!("unknown query parameter {name:?}");
            let refusal = StatusError::bad_request(format!("{why}; supported: {}", known.join(", ")));
            Err(refusal.with_cause(CAUSE_UNKNOWN_INPUT, &why))
        }
        None => Ok(()),
    }
}

/// Stricter than [`Query::flag`]: `prune=no` must not prune.
pub(super) fn switch(query: &Query, name: &str) -> Result<bool, StatusError> {
    match query.get(name) {
        None | Some("false" | "0") => Ok(false),
        Some("" | "true" | "1") => Ok(true),
        Some(other) => Err(StatusError::bad_request(format!("{name}={other:?} is neither true nor false"))),
    }
}

pub(super) fn number(query: &Query, name: &str, range: RangeInclusive<u64>) -> Result<Option<u64>, StatusError> {
    let Some(text) = query.get(name) else { return Ok(None) };
    match text.parse::<u64>() {
        Ok(number) if range.contains(&number) => Ok(Some(number)),
        _ => {
            let (low, high) = range.into_inner();
            Err(StatusError::bad_request(format!("{name}={text:?} is not a whole number from {low} to {high}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<Option<ReleaseOptions>, StatusError> {
        ReleaseOptions::parse(&Query::of(&format!("/?{query}").parse().unwrap()).unwrap())
    }

    #[test]
    fn options_need_a_name_and_sensible_values() {
        assert_eq!(parse("prune=false").unwrap(), None);
        let policy = Policy { rollback: true, timeout_seconds: 9, stable_seconds: 15 };
        let expected = ReleaseOptions {
            name: "web".to_owned(),
            namespace: None,
            is_default: false,
            policy,
            waits: true,
            prune: false,
        };
        assert_eq!(parse("release=web&rollbackOnFailure=true&healthTimeout=9").unwrap(), Some(expected));
        for bad in ["prune", "release=", "release=a.b", "release=a&prune=no", "release=a&healthTimeout=0"] {
            assert_eq!(parse(bad).unwrap_err().code(), 400, "{bad}");
        }
    }
}
