//! Label selectors in the form in which the scheduler evaluates them.

use std::collections::BTreeMap;

use barque_api::k8s_openapi::api::core::v1::NodeSelectorRequirement;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use barque_model::selector::Predicate;

/// Labels of an object.
pub type Labels = BTreeMap<String, String>;

/// One condition on a label.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Requirement {
    /// The label has one of the values.
    In(String, Vec<String>),
    /// The label is absent or has none of the values.
    NotIn(String, Vec<String>),
    /// The label exists.
    Exists(String),
    /// The label does not exist.
    Absent(String),
    /// The label is a greater integer.
    Greater(String, i64),
    /// The label is a lesser integer.
    Less(String, i64),
    /// Cannot hold: an operator or value that upstream would not evaluate.
    Never,
}

impl Requirement {
    /// Whether labels fulfil the condition.
    #[must_use]
    pub fn matches(&self, labels: &Labels) -> bool {
        let (key, predicate) = match self {
            Self::In(key, values) => (key, Predicate::In(values)),
            Self::NotIn(key, values) => (key, Predicate::NotIn(values)),
            Self::Exists(key) => (key, Predicate::Exists),
            Self::Absent(key) => (key, Predicate::DoesNotExist),
            Self::Greater(key, than) => (key, Predicate::GreaterThan(*than)),
            Self::Less(key, than) => (key, Predicate::LessThan(*than)),
            Self::Never => return false,
        };
        predicate.accepts(labels.get(key).map(String::as_str))
    }

    fn new(key: &str, predicate: Predicate<'_>) -> Self {
        let key = key.to_owned();
        match predicate {
            Predicate::In(values) => Self::In(key, values.to_vec()),
            Predicate::NotIn(values) => Self::NotIn(key, values.to_vec()),
            Predicate::Exists => Self::Exists(key),
            Predicate::DoesNotExist => Self::Absent(key),
            Predicate::GreaterThan(than) => Self::Greater(key, than),
            Predicate::LessThan(than) => Self::Less(key, than),
            Predicate::Never => Self::Never,
        }
    }

    /// From a requirement of a node selector.
    #[must_use]
    pub fn of_node(requirement: &NodeSelectorRequirement) -> Self {
        let values = requirement.values.as_deref().unwrap_or_default();
        Self::new(&requirement.key, Predicate::from_node_requirement(&requirement.operator, values))
    }
}

/// All conditions must hold; none selects everything.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Selector(pub Vec<Requirement>);

impl Selector {
    /// From an API selector: absent selects nothing, empty selects everything.
    #[must_use]
    pub fn of(selector: Option<&LabelSelector>) -> Self {
        let Some(selector) = selector else { return Self(vec![Requirement::Never]) };
        let labels = selector.match_labels.iter().flatten();
        let mut all: Vec<_> = labels.map(|(k, v)| Requirement::In(k.clone(), vec![v.clone()])).collect();
        for e in selector.match_expressions.iter().flatten() {
            let values = e.values.as_deref().unwrap_or_default();
            all.push(Requirement::new(&e.key, Predicate::from_label_requirement(&e.operator, values)));
        }
        Self(all)
    }

    /// Also demands the values that `labels` have for `keys`.
    pub fn merge_keys(&mut self, keys: &[String], labels: &Labels) {
        for key in keys {
            if let Some(value) = labels.get(key) {
                self.0.push(Requirement::In(key.clone(), vec![value.clone()]));
            }
        }
    }

    /// Whether labels are selected.
    #[must_use]
    pub fn matches(&self, labels: &Labels) -> bool {
        self.0.iter().all(|requirement| requirement.matches(labels))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of_node(key: &str, operator: &str, values: &[&str]) -> Requirement {
        let requirement = json!({"key": key, "operator": operator, "values": values});
        Requirement::of_node(&serde_json::from_value(requirement).expect("a requirement"))
    }

    #[test]
    fn absent_selects_nothing_and_empty_everything() {
        let labels = Labels::from([("a".to_owned(), "1".to_owned())]);
        assert!(!Selector::of(None).matches(&labels));
        assert!(Selector::of(Some(&LabelSelector::default())).matches(&labels));
    }

    #[test]
    fn operators() {
        let labels = Labels::from([("a".to_owned(), "5".to_owned())]);
        for (operator, values, expected) in [
            ("In", vec!["5", "6"], true),
            ("NotIn", vec!["5"], false),
            ("Exists", vec![], true),
            ("DoesNotExist", vec![], false),
            ("Gt", vec!["4"], true),
            ("Gt", vec!["5"], false),
            ("Lt", vec!["x"], false),
            ("Near", vec!["5"], false),
        ] {
            assert_eq!(of_node("a", operator, &values).matches(&labels), expected, "{operator} {values:?}");
        }
        assert!(of_node("b", "NotIn", &["5"]).matches(&labels), "an absent label is not in");
    }

    #[test]
    fn an_invalid_label_selector_selects_nothing() {
        let labels = Labels::from([("a".to_owned(), "5".to_owned())]);
        for (operator, values) in [("Gt", vec!["4"]), ("NotIn", vec![]), ("Exists", vec!["5"]), ("Near", vec!["5"])] {
            let selector = json!({"matchExpressions": [{"key": "a", "operator": operator, "values": values}]});
            let selector: LabelSelector = serde_json::from_value(selector).expect("a selector");
            assert!(!Selector::of(Some(&selector)).matches(&labels), "{operator}");
        }
    }
}
