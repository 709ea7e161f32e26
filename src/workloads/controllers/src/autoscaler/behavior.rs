//! How fast and how often a target may change its size: what was recommended
//! and done lately, and the limits that follow.
//!
//! Source: `pkg/controller/podautoscaler/horizontal.go`.

use std::time::Duration;

use barque_api::k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerBehavior};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_model::clock;

/// Without a behaviour: more than this many replicas at once only if that is
/// no more than twice as many.
const FREE_SCALE_UP: i32 = 4;
/// Things remembered of each kind; with one pass in a few seconds, more than
/// the longest window needs.
const MAX_KEPT: usize = 4_096;
/// The longest window and period that can be asked for.
const LONGEST: Duration = Duration::from_hours(1);

/// What a leader remembers of an autoscaler. The next one begins with the size
/// that it finds, so that nothing shrinks before a whole window has passed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    recommendations: Vec<(Timestamp, i32)>,
    /// Changes of size, up and down.
    changes: Vec<(Timestamp, i32)>,
}

fn recent(list: &[(Timestamp, i32)], now: Timestamp, window: Duration) -> impl Iterator<Item = i32> {
    list.iter().filter(move |(at, _)| clock::age(now, *at).is_some_and(|age| age < window)).map(|(_, value)| *value)
}

fn keep(list: &mut Vec<(Timestamp, i32)>, now: Timestamp, value: i32) {
    list.retain(|(at, _)| clock::age(now, *at).is_some_and(|age| age < LONGEST));
    if list.len() >= MAX_KEPT {
        list.remove(0);
    }
    list.push((now, value));
}

impl History {
    /// The first look at an autoscaler.
    pub fn begin(current: i32, now: Timestamp) -> Self {
        Self { recommendations: vec![(now, current)], changes: Vec::new() }
    }

    /// The target's size is changed.
    pub fn changed(&mut self, from: i32, to: i32, now: Timestamp) {
        keep(&mut self.changes, now, to - from);
    }

    /// The last change did not happen.
    pub fn undo(&mut self) {
        self.changes.pop();
    }

    /// Replicas added in the last `seconds`, and those taken away.
    fn moved(&self, now: Timestamp, seconds: i32) -> (i32, i32) {
        let period = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        let (mut added, mut removed) = (0, 0);
        for change in recent(&self.changes, now, period) {
            if change > 0 { added += change } else { removed -= change }
        }
        (added, removed)
    }
}

/// Bounds and rules of an autoscaler.
pub struct Limits<'a> {
    pub min: i32,
    pub max: i32,
    pub behavior: Option<&'a HorizontalPodAutoscalerBehavior>,
    /// The window before a size is reduced, unless the behaviour says another.
    pub stabilization: Duration,
}

/// A condition: its reason and message.
pub type Why = (&'static str, &'static str);

/// What becomes of a recommendation.
#[derive(Debug, PartialEq)]
pub struct Verdict {
    pub replicas: i32,
    /// For `AbleToScale`.
    pub able: Why,
    /// For `ScalingLimited`, and whether it is.
    pub limited: (bool, Why),
}

const READY: Why = ("ReadyForNewScale", "recommended size matches current size");
const UP_STABILIZED: Why = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const DOWN_STABILIZED: Why = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const WITHIN: Why = ("DesiredWithinRange", "the desired count is within the acceptable range");
const TOO_FAST: Why = ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate");
const TOO_FAST_DOWN: Why =
    ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate");
const TOO_MANY: Why = ("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const TOO_FEW: Why = ("TooFewReplicas", "the desired replica count is less than the minimum replica count");

/// Brings a recommendation within what is allowed now, and remembers it.
pub fn limit(history: &mut History, limits: &Limits<'_>, current: i32, wanted: i32, now: Timestamp) -> Verdict {
    let steady = stabilize(history, limits, current, wanted, now);
    keep(&mut history.recommendations, now, wanted);
    let able = match steady {
        _ if steady == wanted => READY,
        _ if limits.behavior.is_some() && wanted >= current => UP_STABILIZED,
        _ => DOWN_STABILIZED,
    };
    let (replicas, why) = match limits.behavior {
        Some(behavior) => by_rules(history, limits, behavior, current, steady, now),
        None => plain(limits, current, steady),
    };
    Verdict { replicas, able, limited: (replicas != steady, why) }
}

/// The recommendation that has been good for long enough.
fn stabilize(history: &History, limits: &Limits<'_>, current: i32, wanted: i32, now: Timestamp) -> i32 {
    let Some(behavior) = limits.behavior else {
        return recent(&history.recommendations, now, limits.stabilization).fold(wanted, i32::max);
    };
    let window = |rules: Option<&HPAScalingRules>, default: Duration| {
        let seconds = rules.and_then(|rules| rules.stabilization_window_seconds);
        seconds.map_or(default, |seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
    };
    let up = window(behavior.scale_up.as_ref(), Duration::ZERO);
    let down = window(behavior.scale_down.as_ref(), limits.stabilization);
    let lowest = recent(&history.recommendations, now, up).fold(wanted, i32::min);
    let highest = recent(&history.recommendations, now, down).fold(wanted, i32::max);
    current.max(lowest).min(highest)
}

fn plain(limits: &Limits<'_>, current: i32, wanted: i32) -> (i32, Why) {
    let fast = current.saturating_mul(2).max(FREE_SCALE_UP);
    let (most, why) = if limits.max > fast { (fast, TOO_FAST) } else { (limits.max, TOO_MANY) };
    if wanted < limits.min {
        (limits.min, TOO_FEW)
    } else if wanted > most {
        (most, why)
    } else {
        (wanted, WITHIN)
    }
}

fn by_rules(
    history: &History,
    limits: &Limits<'_>,
    behavior: &HorizontalPodAutoscalerBehavior,
    current: i32,
    wanted: i32,
    now: Timestamp,
) -> (i32, Why) {
    if wanted > current {
        let fast = bound(behavior.scale_up.as_ref(), history, current, now, true).max(current);
        let (most, why) = if limits.max > fast { (fast, TOO_FAST) } else { (limits.max, TOO_MANY) };
        if wanted > most {
            return (most, why);
        }
    } else if wanted < current {
        let fast = bound(behavior.scale_down.as_ref(), history, current, now, false).min(current);
        let (least, why) = if limits.min < fast { (fast, TOO_FAST_DOWN) } else { (limits.min, TOO_FEW) };
        if wanted < least {
            return (least, why);
        }
    }
    (wanted, WITHIN)
}

/// The size that the policies of one direction allow at this moment.
fn bound(rules: Option<&HPAScalingRules>, history: &History, current: i32, now: Timestamp, upwards: bool) -> i32 {
    let free = if upwards { i32::MAX } else { 0 };
    let Some(rules) = rules else { return free };
    let select = rules.select_policy.as_deref().unwrap_or("Max");
    if select == "Disabled" {
        return current;
    }
    let allowed = rules.policies.iter().flatten().map(|policy| {
        let (added, removed) = history.moved(now, policy.period_seconds);
        let start = current - added + removed;
        let part = f64::from(start) * f64::from(policy.value) / 100.0;
        match (policy.type_.as_str(), upwards) {
            ("Percent", true) => (f64::from(start) + part).ceil() as i32,
            ("Percent", false) => (f64::from(start) - part) as i32,
            (_, true) => start.saturating_add(policy.value),
            (_, false) => start.saturating_sub(policy.value),
        }
    });
    // The greatest change is the largest size upwards, and the smallest down.
    let bound = if (select == "Min") == upwards { allowed.min() } else { allowed.max() };
    bound.unwrap_or(free)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::timestamp;

    fn at(seconds: i64) -> Timestamp {
        timestamp("2026-01-01T00:00:00Z") + Duration::from_secs(seconds.unsigned_abs())
    }

    fn limits(behavior: Option<&HorizontalPodAutoscalerBehavior>) -> Limits<'_> {
        Limits { min: 1, max: 100, behavior, stabilization: Duration::from_mins(5) }
    }

    fn behavior(value: Value) -> HorizontalPodAutoscalerBehavior {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn without_a_behaviour_sizes_double_and_shrink_after_five_minutes() {
        let limits = limits(None);
        let mut history = History::begin(5, at(0));
        let up = limit(&mut history, &limits, 5, 50, at(0));
        assert_eq!((up.replicas, up.limited), (10, (true, TOO_FAST)));
        let mut history = History::begin(5, at(0));
        let early = limit(&mut history, &limits, 5, 1, at(299));
        assert_eq!((early.replicas, early.able), (5, DOWN_STABILIZED));
        let late = limit(&mut history, &limits, 5, 1, at(300));
        assert_eq!((late.replicas, late.able, late.limited), (1, READY, (false, WITHIN)));
        assert_eq!(limit(&mut history, &limits, 1, 0, at(900)).limited, (true, TOO_FEW));
        assert_eq!(limit(&mut history, &limits, 90, 110, at(900)).limited, (true, TOO_MANY));
    }

    #[test]
    fn policies_count_what_was_done_in_their_period() {
        let rules = |select: &str| {
            json!({"selectPolicy": select, "stabilizationWindowSeconds": 0, "policies": [
                {"type": "Pods", "value": 4, "periodSeconds": 60}, {"type": "Percent", "value": 100, "periodSeconds": 60}]})
        };
        for (select, current, wanted, expected) in
            [("Max", 10, 50, 20), ("Min", 10, 50, 14), ("Disabled", 10, 50, 10), ("Max", 2, 50, 6), ("Max", 10, 12, 12)]
        {
            let behavior = behavior(json!({"scaleUp": rules(select), "scaleDown": rules(select)}));
            let limits = limits(Some(&behavior));
            let mut history = History::begin(current, at(0));
            assert_eq!(limit(&mut history, &limits, current, wanted, at(1)).replicas, expected, "{select} {current}");
        }
        let behavior = behavior(json!({"scaleUp": rules("Min"), "scaleDown": rules("Min")}));
        let limits = limits(Some(&behavior));
        let mut history = History::begin(10, at(0));
        history.changed(10, 13, at(0));
        assert_eq!(limit(&mut history, &limits, 13, 50, at(30)).replicas, 14, "one is left in this minute");
        assert_eq!(limit(&mut history, &limits, 13, 50, at(60)).replicas, 17);
        history.changed(17, 13, at(60));
        let down = limit(&mut history, &limits, 13, 1, at(61));
        assert_eq!((down.replicas, down.limited), (13, (true, TOO_FAST_DOWN)));
        history.undo();
        assert_eq!(limit(&mut history, &limits, 13, 1, at(61)).replicas, 9, "it did not happen");
    }

    #[test]
    fn windows_keep_sizes_steady_both_ways() {
        let open = json!([{"type": "Percent", "value": 1_000, "periodSeconds": 1}]);
        let rules = |window| json!({"stabilizationWindowSeconds": window, "policies": open});
        let behavior = behavior(json!({"scaleUp": rules(60), "scaleDown": rules(120)}));
        let limits = limits(Some(&behavior));
        let mut history = History::begin(5, at(0));
        let up = limit(&mut history, &limits, 5, 20, at(10));
        assert_eq!((up.replicas, up.able), (5, UP_STABILIZED));
        assert_eq!(limit(&mut history, &limits, 5, 30, at(65)).replicas, 20, "the lowest of the last minute");
        let down = limit(&mut history, &limits, 20, 3, at(100));
        assert_eq!((down.replicas, down.able), (20, DOWN_STABILIZED));
        assert_eq!(limit(&mut history, &limits, 20, 3, at(300)).replicas, 3);
    }
}
