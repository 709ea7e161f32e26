//! Selectors mean the same however they are written.

use proptest::prelude::*;

use super::*;

const KEYS: &[&str] = &["app", "in", "example.com/tier"];
const VALUES: &[&str] = &["", "in", "web", "7", "12"];
const OPERATORS: &[Operator] = &[
    Operator::Equals,
    Operator::DoubleEquals,
    Operator::NotEquals,
    Operator::In,
    Operator::NotIn,
    Operator::Exists,
    Operator::DoesNotExist,
    Operator::GreaterThan,
    Operator::LessThan,
];

fn selector() -> impl Strategy<Value = LabelSelector> {
    let values = prop::sample::subsequence(VALUES, 1..=VALUES.len());
    let one = (prop::sample::select(KEYS), prop::sample::select(OPERATORS), values, 5..15_u8);
    let one = one.prop_map(|(key, operator, values, number)| {
        let values = match operator {
            Operator::Exists | Operator::DoesNotExist => Vec::new(),
            Operator::In | Operator::NotIn => values.into_iter().map(str::to_owned).collect(),
            Operator::GreaterThan | Operator::LessThan => vec![number.to_string()],
            Operator::Equals | Operator::DoubleEquals | Operator::NotEquals => vec![values[0].to_owned()],
        };
        requirement(key, operator, values).expect("a valid requirement")
    });
    prop::collection::vec(one, 0..4).prop_map(LabelSelector::sorted)
}

/// What a requirement says, case by case.
fn holds(requirement: &Requirement, labels: &Map<String, Value>) -> bool {
    let Some(value) = labels.get(&requirement.key).and_then(Value::as_str) else {
        return matches!(requirement.operator, Operator::NotEquals | Operator::NotIn | Operator::DoesNotExist);
    };
    let differs = requirement.values.iter().all(|other| other != value);
    let number = |text: &str| text.parse::<i64>().ok();
    let numbers = || number(value).zip(number(&requirement.values[0]));
    match requirement.operator {
        Operator::Exists => true,
        Operator::DoesNotExist => false,
        Operator::Equals | Operator::DoubleEquals | Operator::In => !differs,
        Operator::NotEquals | Operator::NotIn => differs,
        Operator::GreaterThan => numbers().is_some_and(|(value, limit)| value > limit),
        Operator::LessThan => numbers().is_some_and(|(value, limit)| value < limit),
    }
}

proptest! {
    #[test]
    fn label_selectors_are_read_as_they_are_written(selector in selector()) {
        let text = selector.to_string();
        prop_assert_eq!(LabelSelector::parse(&text), Ok(selector), "{}", text);
    }

    #[test]
    fn label_selectors_select_what_all_their_requirements_allow(
        selector in selector(),
        labels in prop::collection::btree_map(prop::sample::select(KEYS), prop::sample::select(VALUES), 0..4),
    ) {
        let labels = labels.into_iter().map(|(key, value)| (key.to_owned(), Value::from(value)));
        let labels: Map<String, Value> = labels.collect();
        let expected = selector.requirements.iter().all(|requirement| holds(requirement, &labels));
        prop_assert_eq!(selector.matches(&labels), expected, "{} of {:?}", selector, labels);
    }
}
