//! Whether a toleration matches a taint. The scheduler and the controllers must
//! agree on this, or one would place Pods that another evicts.

use k8s_openapi::api::core::v1::{Taint, Toleration};
use k8s_openapi::api::resource::v1::{DeviceTaint, DeviceToleration};

/// How a toleration compares a taint's value with its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Operator {
    /// They are the same.
    Equal,
    /// Any value matches.
    Exists,
    /// The taint's is a smaller integer.
    Less,
    /// The taint's is a larger integer.
    Greater,
    /// No value matches.
    Unknown,
}

impl Operator {
    /// Reads the `operator` field, whose default is `Equal`.
    #[must_use]
    pub fn parse(name: Option<&str>) -> Self {
        match name.unwrap_or_default() {
            "" | "Equal" => Self::Equal,
            "Exists" => Self::Exists,
            "Lt" => Self::Less,
            "Gt" => Self::Greater,
            _ => Self::Unknown,
        }
    }
}

/// The fields of a toleration that select taints.
#[derive(Debug, Clone, Copy)]
pub struct Rule<'a> {
    /// Empty for any key.
    pub key: &'a str,
    /// How values are compared.
    pub operator: Operator,
    /// What the taint's value is compared with.
    pub value: &'a str,
    /// Empty for any effect.
    pub effect: &'a str,
}

impl Rule<'_> {
    /// Whether a taint with this key, value and effect is tolerated.
    #[inline]
    #[must_use]
    pub fn matches(&self, key: &str, value: &str, effect: &str) -> bool {
        let numbers = || value.parse::<i64>().ok().zip(self.value.parse::<i64>().ok());
        (self.effect.is_empty() || self.effect == effect)
            && (self.key.is_empty() || self.key == key)
            && match self.operator {
                Operator::Equal => self.value == value,
                Operator::Exists => true,
                Operator::Less => numbers().is_some_and(|(taint, own)| taint < own),
                Operator::Greater => numbers().is_some_and(|(taint, own)| taint > own),
                Operator::Unknown => false,
            }
    }
}

/// Whether a Pod's toleration matches a node's taint.
#[must_use]
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    Rule {
        key: toleration.key.as_deref().unwrap_or_default(),
        operator: Operator::parse(toleration.operator.as_deref()),
        value: toleration.value.as_deref().unwrap_or_default(),
        effect: toleration.effect.as_deref().unwrap_or_default(),
    }
    .matches(&taint.key, taint.value.as_deref().unwrap_or_default(), &taint.effect)
}

/// Whether a claim's toleration matches a device's taint.
#[must_use]
pub fn tolerates_device(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    Rule {
        key: toleration.key.as_deref().unwrap_or_default(),
        operator: Operator::parse(toleration.operator.as_deref()),
        value: toleration.value.as_deref().unwrap_or_default(),
        effect: toleration.effect.as_deref().unwrap_or_default(),
    }
    .matches(&taint.key, taint.value.as_deref().unwrap_or_default(), &taint.effect)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_value_and_effect_must_all_match() {
        for (key, operator, value, effect, expected) in [
            ("k", "", "5", "", true),
            ("k", "Equal", "6", "", false),
            ("", "Exists", "", "NoExecute", true),
            ("other", "Exists", "", "", false),
            ("k", "Exists", "", "NoSchedule", false),
            ("k", "Lt", "10", "", true),
            ("k", "Gt", "4", "", true),
            ("k", "Gt", "5", "", false),
            ("k", "Gt", "x", "", false),
            ("k", "Like", "5", "", false),
        ] {
            let rule = Rule { key, operator: Operator::parse(Some(operator)), value, effect };
            assert_eq!(rule.matches("k", "5", "NoExecute"), expected, "{rule:?}");
        }
    }
}
