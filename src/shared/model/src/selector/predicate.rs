//! The one place that decides whether a label satisfies an operator.
//!
//! Selectors come as query strings, as JSON, as typed objects and in the scheduler's hashed form. Each lends its
//! values to a [`Predicate`], so matching allocates nothing. What an absent or empty selector means differs by
//! field, and is left to the caller.

use super::Operator;

/// A test of one label's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Predicate<'a> {
    /// The label has one of the values.
    In(&'a [String]),
    /// The label is absent, or has none of the values.
    NotIn(&'a [String]),
    /// The label is present.
    Exists,
    /// The label is absent.
    DoesNotExist,
    /// The label is a greater integer.
    GreaterThan(i64),
    /// The label is a smaller integer.
    LessThan(i64),
    /// An invalid requirement, which matches nothing.
    Never,
}

impl<'a> Predicate<'a> {
    /// The predicate of an operator and its values. A comparison needs exactly one integer.
    pub fn new(operator: Operator, values: &'a [String]) -> Self {
        let bound = || match values {
            [bound] => bound.parse::<i64>().ok(),
            _ => None,
        };
        match operator {
            Operator::Equals | Operator::DoubleEquals | Operator::In => Self::In(values),
            Operator::NotEquals | Operator::NotIn => Self::NotIn(values),
            Operator::Exists => Self::Exists,
            Operator::DoesNotExist => Self::DoesNotExist,
            Operator::GreaterThan => bound().map_or(Self::Never, Self::GreaterThan),
            Operator::LessThan => bound().map_or(Self::Never, Self::LessThan),
        }
    }

    /// From a `metav1.LabelSelectorRequirement`. As in Kubernetes, an unknown operator (which includes `Gt` and `Lt`)
    /// or a wrong number of values matches nothing.
    pub fn from_label_requirement(operator: &str, values: &'a [String]) -> Self {
        match Operator::from_name(operator) {
            Some(Operator::In | Operator::NotIn) if values.is_empty() => Self::Never,
            Some(Operator::Exists | Operator::DoesNotExist) if !values.is_empty() => Self::Never,
            Some(operator) => Self::new(operator, values),
            None => Self::Never,
        }
    }

    /// From a `NodeSelectorRequirement`. An unknown operator matches nothing.
    ///
    /// The number of values is not checked, and surplus ones are ignored. Validation keeps such requirements out of
    /// objects, but the scheduler's configuration accepts them in `addedAffinity`.
    pub fn from_node_requirement(operator: &str, values: &'a [String]) -> Self {
        let first = values.get(..1).unwrap_or_default();
        match operator {
            "Gt" => Self::new(Operator::GreaterThan, first),
            "Lt" => Self::new(Operator::LessThan, first),
            other => Operator::from_name(other).map_or(Self::Never, |operator| Self::new(operator, values)),
        }
    }

    /// Whether a label with this value (`None`: absent) satisfies it.
    #[inline]
    pub fn accepts(self, value: Option<&str>) -> bool {
        let is_in = |values: &[String]| value.is_some_and(|value| values.iter().any(|listed| listed == value));
        let integer = || value?.parse::<i64>().ok();
        match self {
            Self::In(values) => is_in(values),
            Self::NotIn(values) => !is_in(values),
            Self::Exists => value.is_some(),
            Self::DoesNotExist => value.is_none(),
            Self::GreaterThan(bound) => integer().is_some_and(|value| value > bound),
            Self::LessThan(bound) => integer().is_some_and(|value| value < bound),
            Self::Never => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::selector::LabelSelector;

    /// An absent label, and the values that each row is tried on.
    const LABELS: [Option<&str>; 4] = [None, Some("4"), Some("5"), Some("x")];
    const NONE: [bool; 4] = [false; 4];

    fn owned(values: &[&str]) -> Vec<String> {
        values.iter().copied().map(str::to_owned).collect()
    }

    fn accepted(predicate: Predicate<'_>) -> [bool; 4] {
        LABELS.map(|label| predicate.accepts(label))
    }

    /// What a selector of one expression accepts when it is read from JSON; `None` if it is refused.
    fn accepted_as_json(operator: &str, values: &[String]) -> Option<[bool; 4]> {
        let selector = json!({"matchExpressions": [{"key": "a", "operator": operator, "values": values}]});
        let selector = LabelSelector::from_json(&selector).ok()?;
        Some(LABELS.map(|label| selector.matches_with(|_| label)))
    }

    #[test]
    fn every_form_agrees_on_valid_requirements() {
        for (operator, values, expected) in [
            ("In", owned(&["5", "x"]), [false, false, true, true]),
            ("NotIn", owned(&["5", "x"]), [true, true, false, false]),
            ("Exists", Vec::new(), [false, true, true, true]),
            ("DoesNotExist", Vec::new(), [true, false, false, false]),
        ] {
            assert_eq!(accepted(Predicate::from_label_requirement(operator, &values)), expected, "{operator}");
            assert_eq!(accepted(Predicate::from_node_requirement(operator, &values)), expected, "{operator}");
            assert_eq!(accepted_as_json(operator, &values), Some(expected), "{operator}");
        }
    }

    #[test]
    fn what_is_invalid_in_a_label_selector_may_match_in_a_node_selector() {
        for (operator, values, on_nodes) in [
            ("Gt", owned(&["4"]), [false, false, true, false]),
            ("Lt", owned(&["5"]), [false, true, false, false]),
            ("Gt", owned(&["4", "9"]), [false, false, true, false]),
            ("Gt", owned(&["x"]), NONE),
            ("Lt", Vec::new(), NONE),
            ("In", Vec::new(), NONE),
            ("NotIn", Vec::new(), [true; 4]),
            ("Exists", owned(&["5"]), [false, true, true, true]),
            ("DoesNotExist", owned(&["5"]), [true, false, false, false]),
            ("Near", owned(&["5"]), NONE),
        ] {
            let case = format!("{operator} {values:?}");
            assert_eq!(accepted(Predicate::from_label_requirement(operator, &values)), NONE, "{case}");
            assert_eq!(accepted_as_json(operator, &values), None, "{case}");
            assert_eq!(accepted(Predicate::from_node_requirement(operator, &values)), on_nodes, "{case}");
        }
    }
}
