//! Whether a run tested enough for the absence of violations to mean something.

use std::path::PathBuf;

use serde::Serialize;

use crate::cluster::PerVersion;
use crate::scenario::Scenario;

/// What each version of a mixed cluster did.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Mixed {
    /// The earlier release's binary.
    pub previous: PathBuf,
    /// Terms in which a master of that version led.
    pub terms_led: PerVersion,
    /// Confirmed leadership transfers to that version from the other; `None` if the
    /// run's faults do not include transfers.
    pub transfers_to: Option<PerVersion>,
    /// Restarts of a master on that version after it ran the other.
    pub restarts_on: PerVersion,
    /// Whether failpoints were in use, which only the current version can have.
    pub failpoints_in_current: bool,
}

impl Mixed {
    /// The lines of the printed report.
    pub fn report(&self) -> [String; 4] {
        let Self { terms_led: terms, restarts_on: restarts, .. } = self;
        let transfers = self.transfers_to.map_or_else(
            || "not among the faults".to_owned(),
            |to| format!("{} from previous to current, {} from current to previous", to.current, to.previous),
        );
        let place = if self.failpoints_in_current { "hit only masters of the current one" } else { "was left out" };
        [
            format!(
                "mixed cluster with {}: {} upgrades, {} downgrades",
                self.previous.display(),
                restarts.current,
                restarts.previous
            ),
            format!("terms led: {} by the previous version, {} by the current one", terms.previous, terms.current),
            format!("leadership transfers: {transfers}"),
            format!("the previous version has no failpoints; `place` {place}"),
        ]
    }
}

/// What a run did, and what it had to do.
#[derive(Debug, Default)]
pub struct Coverage {
    /// Time under faults.
    pub seconds: u64,
    /// Faults injected.
    pub faults: usize,
    /// Faults required.
    pub least_faults: usize,
    /// Calls answered per second.
    pub rate: u64,
    /// Calls per second required.
    pub least_rate: u64,
    /// An opt-in fault that was named but never injected.
    pub skipped: Option<Scenario>,
    /// Present for a mixed cluster.
    pub mixed: Option<Mixed>,
}

impl Coverage {
    /// All reasons why the run gets no verdict; `None` if it gets one.
    pub fn shortfall(&self) -> Option<String> {
        let Self { seconds, faults, least_faults, rate, least_rate, .. } = self;
        let mut reasons = Vec::new();
        if faults < least_faults {
            reasons.push(format!("{faults} faults were injected in {seconds} s, {least_faults} are required"));
        }
        if rate < least_rate {
            reasons.push(format!("{rate} calls/s were answered, {least_rate} are required"));
        }
        reasons.extend(self.skipped.map(|fault| format!("{} was never injected", fault.name())));
        if let Some(mixed) = &self.mixed {
            for version in mixed.terms_led.missing() {
                reasons.push(format!("the {version} version never led"));
            }
            for version in mixed.transfers_to.map(PerVersion::missing).unwrap_or_default() {
                reasons.push(format!("leadership was never transferred to the {version} version"));
            }
        }
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::plan::Plan;

    fn default_run(faults: usize, seconds: u64) -> Coverage {
        let plan = Plan { time: Duration::from_secs(seconds), ..Plan::default() };
        let least_faults = plan.required_faults(plan.time);
        Coverage { seconds, faults, least_faults, rate: 105, least_rate: plan.least_rate, ..Coverage::default() }
    }

    #[test]
    fn too_few_faults_for_the_length_of_a_run_give_no_verdict() {
        assert_eq!(default_run(52, 180).shortfall(), None);
        assert_eq!(default_run(9, 30).shortfall(), None);
        let reason = default_run(9, 240).shortfall().unwrap();
        assert!(reason.starts_with("9 faults were injected in 240 s"), "{reason}");
    }

    #[test]
    fn a_mixed_run_needs_leaders_of_both_versions_and_transfers_both_ways() {
        let counts = |[previous, current]: [usize; 2]| PerVersion { previous, current };
        let shortfall = |terms: [usize; 2], transfers: Option<[usize; 2]>| {
            let mixed = Mixed { terms_led: counts(terms), transfers_to: transfers.map(counts), ..Mixed::default() };
            Coverage { mixed: Some(mixed), ..default_run(52, 180) }.shortfall().unwrap_or_default()
        };
        assert_eq!(shortfall([3, 4], Some([1, 2])), "");
        assert_eq!(shortfall([3, 4], None), "");
        assert_eq!(shortfall([0, 7], None), "the previous version never led");
        assert_eq!(shortfall([7, 0], None), "the current version never led");
        assert_eq!(shortfall([3, 4], Some([2, 0])), "leadership was never transferred to the current version");
    }

    #[test]
    fn every_reason_is_given() {
        let coverage = Coverage { rate: 2, skipped: Some(Scenario::LostMinority), ..default_run(52, 180) };
        let expected = "2 calls/s were answered, 10 are required; lost-minority was never injected";
        assert_eq!(coverage.shortfall().as_deref(), Some(expected));
    }
}
