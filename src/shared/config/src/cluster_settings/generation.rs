//! A cluster's generation from 5 on, which its settings record.

use std::ops::RangeInclusive;

use barque_settings::{Defaults, generations};

use super::document::ClusterSettings;
use crate::master::MasterConfig;

fn recorded_generations() -> RangeInclusive<u8> {
    (u8::from(Defaults::LATEST) + 1)..=generations::LATEST
}

impl ClusterSettings {
    /// What a new cluster has before anybody has chosen anything.
    pub fn for_new_cluster() -> Self {
        Self::seed(generations::LATEST)
    }

    fn seed(generation: u8) -> Self {
        let mut settings = Self::default();
        for (option, value) in generations::settings_through(generation) {
            settings.set(option, serde_json::from_str(value).expect("the table's values are JSON"));
        }
        settings
    }

    /// Whether these are [`Self::for_new_cluster`] of this version or an earlier one.
    pub fn is_seed(&self) -> bool {
        recorded_generations().any(|number| *self == Self::seed(number))
    }

    /// Whether the cluster has a generation from 5 on: every option of its rows, and of those before, is on or off.
    /// Only a master's file records the earlier generations, so they count as present.
    pub fn has_generation(&self, number: u8) -> bool {
        generations::settings_through(number).all(|(option, _)| self.get(option).is_some())
    }
}

impl MasterConfig {
    /// The latest generation that the options [record](ClusterSettings::has_generation), or else `defaults`.
    /// For a feature of generations 1 to 4, only `defaults` counts.
    pub fn generation(&self) -> u8 {
        let options = ClusterSettings::chosen_in(&self.document());
        recorded_generations().rfind(|number| options.has_generation(*number)).unwrap_or(self.defaults.into())
    }

    /// Whether `teams.wildcardsOwnNames` is on. If it is unset, clusters of 0.3.0 and of 0.4.0 each keep their rule.
    pub fn wildcards_own_names(&self) -> bool {
        self.teams.wildcards_own_names.unwrap_or_else(|| self.generation() < 5)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn master(settings: &ClusterSettings) -> MasterConfig {
        let mut document = json!({
            "id": 1, "name": "m1", "dataDir": "/d", "api": {"listen": "0.0.0.0:1"}, "defaults": 4,
            "cluster": {"listen": "0.0.0.0:2"}, "tls": {"ca": "a", "certificate": "b", "key": "c"},
        });
        settings.underlay(&mut document, std::path::Path::new("/d"));
        MasterConfig::parse(document).unwrap()
    }

    #[test]
    fn each_cluster_keeps_its_generation_and_its_rule_for_wildcards() {
        for (created, option, value, expected) in [
            (4, "releases.strict", json!(true), (4, true)),
            (4, "teams.wildcardsOwnNames", json!(false), (4, false)),
            (5, "releases.strict", json!(false), (5, false)),
            (5, "releases.strict", Value::Null, (4, true)),
            (5, "teams.wildcardsOwnNames", json!(true), (5, true)),
            (6, "releases.strict", json!(false), (6, true)),
            (6, "ports.allAddresses", json!(false), (6, true)),
            (7, "identities.kubernetes", json!(false), (7, true)),
            (7, "ports.allAddresses", json!(false), (7, true)),
        ] {
            let mut settings = ClusterSettings::seed(created);
            settings.set(option, value);
            let config = master(&settings);
            assert_eq!((config.generation(), config.wildcards_own_names()), expected, "{created} {option}");
        }
    }

    #[test]
    fn the_seed_of_0_4_0_is_recognized_and_gains_no_digest() {
        let mut released = ClusterSettings::chosen_in(&json!({
            "failover": {"drainUnfitMasters": true, "rebalance": true, "replaceStuckPods": true},
            "images": {"copyBetweenNodes": true, "pinComposeProjects": true},
            "nodes": {"mountNamespaces": true}, "releases": {"strict": true},
        }));
        assert!(released.is_seed() && ClusterSettings::for_new_cluster().is_seed());
        assert!(!master(&released).digests().contains_key("teams"));
        released.set("releases.strict", json!(false));
        assert!(!released.is_seed() && !ClusterSettings::default().is_seed());
    }
}
