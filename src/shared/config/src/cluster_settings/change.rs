//! What users see of the settings, and what their changes keep.

use barque_input::Problem;
use serde_json::Value;

use super::document::ClusterSettings;
use crate::migrate::{IMPLIED, RETIRED, retired_sections};

impl ClusterSettings {
    /// A copy without the [`RETIRED`] keys, to be shown.
    pub fn without_retired(&self) -> Self {
        let mut shown = self.clone();
        for section in retired_sections() {
            shown.set(section, Value::Null);
        }
        shown
    }

    /// Completes the settings that a user submits in place of `current`.
    ///
    /// A [`RETIRED`] key that they leave out keeps its value. So does an option of [`IMPLIED`] that is true:
    /// whoever unsets it, or its section, expects the default of a new cluster. Unsetting never turns one on.
    ///
    /// # Errors
    /// If they give a retired key a new value other than true.
    pub fn follow(&mut self, current: &Self) -> Result<(), Problem> {
        let is_unset = |settings: &Self, option: &str| settings.get(option).is_none_or(Value::is_null);
        for option in RETIRED {
            let (new, old) = (self.get(option), current.get(option));
            if is_unset(self, option) {
                self.set(option, old.cloned().unwrap_or_default());
            } else if new != old && new != Some(&Value::Bool(true)) {
                return Err(Problem::new(option, "is always on, and cannot be switched off"));
            }
        }
        for option in IMPLIED {
            if is_unset(self, option) && current.get(option) == Some(&Value::Bool(true)) {
                self.set(option, Value::Bool(true));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn yaml<T: serde::de::DeserializeOwned>(text: &str) -> T {
        serde_yaml::from_str(text).unwrap()
    }

    #[test]
    fn a_change_keeps_retired_keys_and_cannot_switch_one_off() {
        let (off, on) = ("releases: {strict: false}", "releases: {strict: true}");
        for (current, submitted, expected) in [
            (off, "{}", Some(off)),
            (off, off, Some(off)),
            (off, on, Some(on)),
            (on, off, None),
            ("{}", off, None),
            ("{}", "{}", Some("{}")),
            ("ingress: {enabled: true, image: a}", "{}", Some("ingress: {enabled: true}")),
            ("ingress: {enabled: false}", "{}", Some("{}")),
            ("loadBalancers: {enabled: true}", "loadBalancers: {}", Some("loadBalancers: {enabled: true}")),
            ("ingress: {enabled: true}", "ingress: {enabled: false}", Some("ingress: {enabled: false}")),
        ] {
            let mut settings: ClusterSettings = yaml(submitted);
            let followed = settings.follow(&yaml(current)).ok().map(|()| json!(settings));
            assert_eq!(followed, expected.map(yaml::<Value>), "{current} to {submitted}");
        }
        assert_eq!(json!(yaml::<ClusterSettings>(off).without_retired()), json!({}));
    }
}
