//! From measurements to Node conditions, and to the thresholds that call for an eviction.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::eviction::OptionError;
use crate::eviction::signals::{Amount, Condition, Observation, Signal};

/// Grace period of a Pod that must stop at once, in seconds.
pub const IMMEDIATE_SECONDS: i64 = 1;
/// The kubelet's, which has none for process ids.
const DEFAULT_HARD: [(Signal, Amount); 6] = [
    (Signal::Memory, Amount::Absolute(100 << 20)),
    (Signal::NodeFs, Amount::Percent(10.0)),
    (Signal::NodeFsInodes, Amount::Percent(5.0)),
    (Signal::ImageFs, Amount::Percent(15.0)),
    (Signal::ImageFsInodes, Amount::Percent(5.0)),
    (Signal::Pids, Amount::Percent(5.0)),
];
/// A disk is low within this share of its size above a threshold. With the defaults that is from 81% full,
/// so that image garbage collection, at 80%, comes first.
const LOW_MARGIN: Amount = Amount::Percent(4.0);
/// It stays low until it is this far above the threshold.
const RECOVERY_MARGIN: Amount = Amount::Percent(5.0);

/// When a node evicts Pods.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct EvictionOptions {
    /// Whether any threshold applies.
    pub enabled: bool,
    /// Thresholds that evict at once. Signals that are left out keep their defaults.
    pub hard: BTreeMap<Signal, Amount>,
    /// Thresholds that evict after a grace period.
    pub soft: BTreeMap<Signal, Amount>,
    /// How long each soft threshold must be met.
    pub soft_grace_period_seconds: BTreeMap<Signal, u32>,
    /// Upper bound on a Pod's termination grace period in a soft eviction.
    pub max_pod_grace_period_seconds: u32,
    /// How far above a met threshold a signal must rise.
    pub minimum_reclaim: BTreeMap<Signal, Amount>,
    /// How long a condition outlasts its cause.
    pub pressure_transition_period_seconds: u32,
}

impl Default for EvictionOptions {
    fn default() -> Self {
        Self {
            enabled: true,
            hard: BTreeMap::new(),
            soft: BTreeMap::new(),
            soft_grace_period_seconds: BTreeMap::new(),
            max_pod_grace_period_seconds: 30,
            minimum_reclaim: BTreeMap::new(),
            pressure_transition_period_seconds: 300,
        }
    }
}

impl EvictionOptions {
    /// Finds contradictions.
    pub fn check(&self) -> Result<(), OptionError> {
        let (soft, grace) = (&self.soft, &self.soft_grace_period_seconds);
        let unpaired = soft.keys().chain(grace.keys()).find(|it| soft.contains_key(it) != grace.contains_key(it));
        unpaired.map_or(Ok(()), |signal| Err(OptionError::SoftGracePeriod(*signal)))
    }

    /// The hard threshold of a signal: the part of a capacity that is not allocatable.
    pub fn headroom(&self, signal: Signal, capacity: u64) -> u64 {
        let hard = self.thresholds().into_iter().find(|it| it.signal == signal && it.soft_for.is_none());
        hard.map_or(0, |threshold| threshold.amount.of(capacity))
    }

    /// What must be left of a signal so that no threshold is met, hard or soft.
    pub fn highest_threshold(&self, signal: Signal, capacity: u64) -> u64 {
        self.thresholds().iter().filter(|it| it.signal == signal).map(|it| it.amount.of(capacity)).max().unwrap_or(0)
    }

    /// Hard thresholds first; memory first among equals.
    fn thresholds(&self) -> Vec<Threshold> {
        let hard = DEFAULT_HARD.map(|(signal, amount)| (signal, *self.hard.get(&signal).unwrap_or(&amount), None));
        let soft = self.soft.iter().map(|(signal, amount)| {
            let seconds = self.soft_grace_period_seconds.get(signal).copied().unwrap_or(0);
            (*signal, *amount, Some(Duration::from_secs(seconds.into())))
        });
        hard.into_iter()
            .chain(soft)
            // As for the kubelet, 100% switches a threshold off like 0%.
            .filter(|(_, amount, _)| self.enabled && *amount != Amount::Percent(100.0))
            .map(|(signal, amount, soft_for)| Threshold { signal, amount, soft_for, met_since: None, is_near: false })
            .collect()
    }
}

struct Threshold {
    signal: Signal,
    amount: Amount,
    soft_for: Option<Duration>,
    met_since: Option<Duration>,
    is_near: bool,
}

/// A threshold that has been met for its grace period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Breach {
    /// Its signal.
    pub signal: Signal,
    /// Its amount.
    pub threshold: u64,
    /// What is left.
    pub available: u64,
    /// Upper bound on the evicted Pod's termination grace period.
    pub grace_seconds: i64,
}

/// Follows the thresholds over time.
pub struct Tracker {
    options: EvictionOptions,
    thresholds: Vec<Threshold>,
    /// The current conditions, and when their cause was last seen.
    conditions: BTreeMap<Condition, Duration>,
}

impl Tracker {
    /// A node without pressure.
    pub fn new(options: EvictionOptions) -> Self {
        Self { thresholds: options.thresholds(), options, conditions: BTreeMap::new() }
    }

    /// Takes in measurements, and returns the breaches, the most urgent first.
    pub fn observe(&mut self, observations: &[Observation], now: Duration) -> Vec<Breach> {
        let transition = Duration::from_secs(self.options.pressure_transition_period_seconds.into());
        self.conditions.retain(|_, seen| now < *seen + transition);
        let mut breaches = Vec::new();
        for threshold in &mut self.thresholds {
            let signal = threshold.signal;
            let margin = if threshold.is_near { RECOVERY_MARGIN } else { LOW_MARGIN };
            threshold.is_near = observations.iter().filter(|it| it.signal == signal && it.capacity > 0).any(|it| {
                let amount = threshold.amount.of(it.capacity);
                amount > 0 && it.available < amount.saturating_add(margin.of(it.capacity))
            });
            let reclaim = threshold.met_since.and(self.options.minimum_reclaim.get(&signal));
            let goal = |total| threshold.amount.of(total).saturating_add(reclaim.map_or(0, |more| more.of(total)));
            let is_low = |it: &&Observation| it.signal == signal && it.capacity > 0 && it.available < goal(it.capacity);
            let Some(low) = observations.iter().find(is_low) else {
                threshold.met_since = None;
                continue;
            };
            self.conditions.insert(signal.condition(), now);
            if now >= *threshold.met_since.get_or_insert(now) + threshold.soft_for.unwrap_or_default() {
                let grace = threshold.soft_for.map_or(0, |_| self.options.max_pod_grace_period_seconds);
                breaches.push(Breach {
                    signal,
                    threshold: threshold.amount.of(low.capacity),
                    available: low.available,
                    grace_seconds: IMMEDIATE_SECONDS.max(grace.into()),
                });
            }
        }
        breaches
    }

    /// A disk's signal that is near one of its thresholds, or beyond it.
    pub fn low_disk(&self) -> Option<Signal> {
        self.thresholds.iter().filter(|it| it.is_near).map(|it| it.signal).find(|it| it.condition() == Condition::Disk)
    }

    /// The conditions that are true.
    pub fn conditions(&self) -> BTreeSet<Condition> {
        self.conditions.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn options(value: Value) -> EvictionOptions {
        serde_json::from_value(value).unwrap()
    }

    /// Steps are: second, bytes available of 1,000, DiskPressure, grace of the eviction.
    #[track_caller]
    fn check(value: Value, steps: &[(u64, u64, bool, Option<i64>)]) {
        let mut tracker = Tracker::new(options(value));
        for &(second, available, pressure, grace) in steps {
            let seen = [Observation { signal: Signal::NodeFs, available, capacity: 1000 }];
            let evicts = tracker.observe(&seen, Duration::from_secs(second)).first().map(|it| it.grace_seconds);
            assert_eq!((tracker.conditions().contains(&Condition::Disk), evicts), (pressure, grace), "at {second}");
        }
    }

    #[test]
    fn a_condition_outlasts_its_cause_and_evictions_do_not() {
        let steps = [(0, 100, false, None), (1, 99, true, Some(1)), (300, 100, true, None), (301, 100, false, None)];
        check(json!({}), &steps);
    }

    #[test]
    fn a_soft_threshold_must_be_met_without_a_break() {
        let soft = json!({"soft": {"nodefs.available": "50%"}, "softGracePeriodSeconds": {"nodefsAvailable": 10}});
        let waiting = [(0, 400, true, None), (9, 600, true, None), (10, 400, true, None), (19, 400, true, None)];
        check(soft, &[&waiting[..], &[(20, 400, true, Some(30)), (21, 50, true, Some(1))]].concat());
    }

    #[test]
    fn minimum_reclaim_applies_once_a_threshold_is_met() {
        let value = json!({"minimumReclaim": {"nodefs.available": 50}, "pressureTransitionPeriodSeconds": 0});
        check(value, &[(0, 120, false, None), (1, 90, true, Some(1)), (2, 149, true, Some(1)), (3, 150, false, None)]);
    }

    #[test]
    fn a_disk_is_low_before_it_evicts() {
        let soft = json!({"soft": {"nodefs.available": 500}, "softGracePeriodSeconds": {"nodefs.available": 10}});
        for (value, signal, steps) in [
            (json!({}), Signal::ImageFs, vec![(190, false), (189, true), (0, true), (199, true), (200, false)]),
            (json!({}), Signal::NodeFsInodes, vec![(90, false), (89, true)]),
            (soft, Signal::NodeFs, vec![(540, false), (539, true)]),
            (json!({}), Signal::Pids, vec![(0, false)]),
            (json!({"hard": {"nodefs.available": 0}}), Signal::NodeFs, vec![(0, false)]),
            (json!({"enabled": false}), Signal::NodeFs, vec![(0, false)]),
        ] {
            let mut tracker = Tracker::new(options(value));
            for (available, is_low) in steps {
                tracker.observe(&[Observation { signal, available, capacity: 1000 }], Duration::ZERO);
                assert_eq!(tracker.low_disk(), is_low.then_some(signal), "{signal:?} at {available}");
            }
        }
    }

    #[test]
    fn thresholds_can_be_switched_off() {
        let hard = |amount: &str| json!({"hard": {"nodefs.available": amount}});
        for value in [hard("0"), hard("0%"), hard("100%"), json!({"enabled": false})] {
            assert_eq!(options(value.clone()).headroom(Signal::NodeFs, 1000), 0);
            check(value, &[(0, 0, false, None)]);
        }
        assert_eq!(options(hard("0")).headroom(Signal::Memory, 1 << 30), 100 << 20);
    }

    #[test]
    fn a_file_system_without_an_inode_limit_has_no_pressure() {
        let mut tracker = Tracker::new(options(json!({"hard": {"nodefs.inodesFree": 1000}})));
        let seen = [Observation { signal: Signal::NodeFsInodes, available: 0, capacity: 0 }];
        assert_eq!(tracker.observe(&seen, Duration::ZERO), []);
    }

    #[test]
    fn mistakes_in_options_are_refused() {
        assert!(serde_json::from_value::<EvictionOptions>(json!({"hard": {"memory": "1Gi"}})).is_err());
        for key in ["soft", "softGracePeriodSeconds"] {
            let checked = options(json!({key: {"pid.available": 5}})).check();
            assert_eq!(checked, Err(OptionError::SoftGracePeriod(Signal::Pids)));
        }
    }
}
