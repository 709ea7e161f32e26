//! Label and node selectors of typed objects.

use std::collections::BTreeMap;

use barque_api::k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use barque_model::selector::Predicate;

type Labels = BTreeMap<String, String>;

/// Whether a node has the labels and the name that a Pod asks for.
pub(crate) fn selects_node(spec: &PodSpec, node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    let label = |key: &str| labels.and_then(|labels| labels.get(key)).map(String::as_str);
    let plain = spec.node_selector.iter().flatten().all(|(key, value)| label(key) == Some(value));
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    plain && required.is_none_or(|required| matches_node(required, node))
}

/// Whether a node fulfils one of a selector's terms.
pub(crate) fn matches_node(selector: &NodeSelector, node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    let label = |key: &str| labels.and_then(|labels| labels.get(key)).map(String::as_str);
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let field = |key: &str| (key == "metadata.name").then_some(name);
    let matches = |term: &NodeSelectorTerm| {
        let (labels, fields) = (term.match_expressions.as_deref(), term.match_fields.as_deref());
        let (labels, fields) = (labels.unwrap_or_default(), fields.unwrap_or_default());
        // A term without conditions selects nothing.
        !(labels.is_empty() && fields.is_empty())
            && labels.iter().all(|rule| holds(rule, label(&rule.key)))
            && fields.iter().all(|rule| holds(rule, field(&rule.key)))
    };
    selector.node_selector_terms.iter().any(matches)
}

fn holds(rule: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    Predicate::from_node_requirement(&rule.operator, rule.values.as_deref().unwrap_or_default()).accepts(value)
}

/// Whether a selector that selects nothing in particular was given.
pub fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_none_or(BTreeMap::is_empty)
        && selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
}

/// Whether a selector selects an object with these labels; an empty selector
/// selects everything. Invalid expressions select nothing
/// (validation keeps them out of the store).
pub fn matches(selector: &LabelSelector, labels: Option<&Labels>) -> bool {
    contains_all(selector.match_labels.as_ref(), labels)
        && selector.match_expressions.iter().flatten().all(|rule| {
            let value = labels.and_then(|labels| labels.get(&rule.key)).map(String::as_str);
            Predicate::from_label_requirement(&rule.operator, rule.values.as_deref().unwrap_or_default()).accepts(value)
        })
}

/// Whether every pair is among the labels.
pub fn contains_all(pairs: Option<&Labels>, labels: Option<&Labels>) -> bool {
    pairs.into_iter().flatten().all(|(key, value)| labels.and_then(|labels| labels.get(key)) == Some(value))
}

/// The selector in upstream's text form: `app=web,tier in (a,b)`.
pub fn format_selector(selector: &LabelSelector) -> String {
    let mut parts: Vec<String> =
        selector.match_labels.iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
    for rule in selector.match_expressions.iter().flatten() {
        let mut values = rule.values.clone().unwrap_or_default();
        values.sort();
        let list = values.join(",");
        parts.push(match rule.operator.as_str() {
            "In" => format!("{} in ({list})", rule.key),
            "NotIn" => format!("{} notin ({list})", rule.key),
            "Exists" => rule.key.clone(),
            _ => format!("!{}", rule.key),
        });
    }
    parts.sort();
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn selectors_select_as_upstream_does() {
        let labels: Labels = serde_json::from_value(json!({"app": "web", "tier": "front"})).unwrap();
        for (selector, expected) in [
            (json!({}), true),
            (json!({"matchLabels": {"app": "web"}}), true),
            (json!({"matchLabels": {"app": "db"}}), false),
            (json!({"matchExpressions": [{"key": "tier", "operator": "In", "values": ["front", "back"]}]}), true),
            (json!({"matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["front"]}]}), false),
            (json!({"matchExpressions": [{"key": "zone", "operator": "NotIn", "values": ["a"]}]}), true),
            (json!({"matchExpressions": [{"key": "zone", "operator": "Exists"}]}), false),
            (json!({"matchExpressions": [{"key": "zone", "operator": "DoesNotExist"}]}), true),
            (json!({"matchExpressions": [{"key": "tier", "operator": "NotIn"}]}), false),
            (json!({"matchExpressions": [{"key": "tier", "operator": "Exists", "values": ["front"]}]}), false),
            (json!({"matchExpressions": [{"key": "tier", "operator": "Near", "values": ["front"]}]}), false),
        ] {
            let selector: LabelSelector = serde_json::from_value(selector).unwrap();
            assert_eq!(matches(&selector, Some(&labels)), expected, "{}", format_selector(&selector));
        }
    }
}
