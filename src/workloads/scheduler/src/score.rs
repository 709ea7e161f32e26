//! Which of the suitable nodes is best. Every score is named, scaled and
//! weighted as upstream's plugin of the same name: 0 to 100 points, kept in
//! thousandths so that small differences count.

use std::cell::Cell;
use std::cmp::{max, min};

use crate::node::{FAILED, NodeInfo, UNRELIABLE, Usage};
use crate::pod::Shape;
use crate::profile::{Plugin, Profile, ResourceName, Strategy};
use crate::resources::Resources;

/// 100 points: the most that a plugin gives.
pub const FULL: i64 = 100_000;

/// What the taint [`UNRELIABLE`] counts in [`Marks::taints`]: more than a node can have of others.
const UNRELIABLE_MARK: i64 = 1 << 32;
/// What it counts that a node cannot run Pods. An unreliable node is better than that.
const FAILED_MARK: i64 = 2 * UNRELIABLE_MARK;
/// The points of `TaintToleration` for each [`UNRELIABLE_MARK`]. The other scores cannot make up for them.
const UNRELIABLE_POINTS: i64 = -1_000 * FULL;

/// Bytes of images from which on `ImageLocality` gives points.
const LEAST_IMAGE_BYTES: i64 = 23 << 20;
/// Bytes of one container's image that give all points.
const MOST_IMAGE_BYTES: i64 = 1000 << 20;

/// What is known about a node before it is compared with others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    /// `PreferNoSchedule` taints that are not tolerated.
    pub taints: i64,
    /// Sum of the weights of fulfilled node preferences.
    pub preference: i64,
    /// Points of `NodeResourcesFit`.
    pub fit: i64,
    /// Points of `NodeResourcesBalancedAllocation`.
    pub balance: i64,
    /// Points of `ImageLocality`.
    pub images: i64,
    /// Matching Pods nearby.
    pub crowd: Crowd,
    /// Sum of weights by which Pods nearby attract this one.
    pub attraction: i64,
    /// How early the alternatives come that the Pod's claims for devices get.
    pub devices: i64,
}

/// Matching Pods nearby, weighted by topology.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Crowd {
    /// On the node; for explicit constraints the sum over all domains.
    pub near: i64,
    /// In the zone.
    pub zone: i64,
}

impl Crowd {
    /// Of a node that lacks a label of a constraint.
    pub const OUTSIDE: Self = Self { near: i64::MAX, zone: i64::MAX };
}

/// Least and greatest value among nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Range(i64, i64);

impl Default for Range {
    fn default() -> Self {
        Self(i64::MAX, i64::MIN)
    }
}

impl Range {
    fn take(&mut self, value: i64) {
        self.0 = min(self.0, value);
        self.1 = max(self.1, value);
    }

    /// Fewer is better.
    fn fewest(self, value: i64) -> i64 {
        if self.1 <= 0 { FULL } else { (self.1 - value).saturating_add(self.0).saturating_mul(FULL) / self.1 }
    }
}

/// The extremes among the nodes that are compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scale {
    taints: Range,
    preference: Range,
    near: Range,
    zone: Range,
    attraction: Range,
    devices: Range,
}

impl Scale {
    /// Takes a node in.
    pub fn take(&mut self, marks: &Marks) {
        self.taints.take(marks.taints % UNRELIABLE_MARK);
        self.preference.take(marks.preference);
        self.attraction.take(marks.attraction);
        self.devices.take(marks.devices);
        self.take_crowd(marks.crowd);
    }

    /// Takes the surroundings of a node in.
    pub fn take_crowd(&mut self, crowd: Crowd) {
        if crowd != Crowd::OUTSIDE {
            self.near.take(crowd.near);
            self.zone.take(crowd.zone);
        }
    }

    /// Points for few matching Pods nearby.
    #[must_use]
    pub fn spread(&self, crowd: Crowd) -> i64 {
        if crowd == Crowd::OUTSIDE {
            return 0;
        }
        let near = self.near.fewest(crowd.near);
        // Where zones make no difference the node alone decides.
        if self.zone.1 <= 0 { near } else { i64::midpoint(near, self.zone.fewest(crowd.zone)) }
    }

    /// Points of every plugin, in the order of [`Plugin::SCORES`].
    #[must_use]
    pub fn points(&self, marks: &Marks) -> [i64; Plugin::SCORES.len()] {
        let taints = if marks.taints >= UNRELIABLE_MARK {
            marks.taints / UNRELIABLE_MARK * UNRELIABLE_POINTS
        } else if self.taints.1 <= 0 {
            FULL
        } else {
            FULL - marks.taints * FULL / self.taints.1
        };
        let of_most = |value: i64, Range(_, most): Range| if most <= 0 { 0 } else { value * FULL / most };
        let preference = of_most(marks.preference, self.preference);
        let devices = of_most(marks.devices, self.devices);
        let Range(least, most) = self.attraction;
        let attraction = if most <= least { 0 } else { (marks.attraction - least) * FULL / (most - least) };
        [taints, preference, marks.fit, self.spread(marks.crowd), attraction, marks.balance, marks.images, devices]
    }
}

/// The weighted sum of points.
#[must_use]
pub fn total(points: &[i64; Plugin::SCORES.len()], profile: &Profile) -> i64 {
    points.iter().zip(&profile.weights).map(|(points, weight)| points * weight).sum()
}

/// An amount by the name of its resource.
fn amount(amounts: &Resources, name: &ResourceName) -> i64 {
    match name {
        ResourceName::Cpu => amounts.milli_cpu,
        ResourceName::Memory => amounts.memory,
        ResourceName::EphemeralStorage => amounts.ephemeral_storage,
        ResourceName::Other(name) => amounts.other.get(name).copied().unwrap_or(0),
    }
}

/// How much there is of a resource, if there is any and nodes are compared by
/// it: not by extended resources for which the Pod does not ask.
fn total_of(name: &ResourceName, node: &NodeInfo, shape: &Shape) -> Option<i64> {
    let counts = !matches!(name, ResourceName::Other(_)) || amount(&shape.requests.resources, name) != 0;
    Some(amount(&node.allocatable, name)).filter(|total| counts && *total > 0)
}

/// A part of a whole, `FULL` being all of it.
fn share(part: i64, whole: i64) -> i64 {
    let whole = whole.max(1);
    // Division of 128 bits takes many times as long.
    part.checked_mul(FULL).map_or_else(
        || i64::try_from(i128::from(part) * i128::from(FULL) / i128::from(whole)).unwrap_or(i64::MAX),
        |scaled| scaled / whole,
    )
}

/// Points of `NodeResourcesFit` for a node with the Pod on it.
#[must_use]
pub fn fit(profile: &Profile, node: &NodeInfo, usage: &Usage, shape: &Shape) -> i64 {
    let (mut sum, mut weights) = (0, 0);
    for (name, weight) in &profile.fit_resources {
        let Some(total) = total_of(name, node, shape) else { continue };
        // Containers that request nothing use something nevertheless.
        let (used, request) = match name {
            ResourceName::Cpu => (usage.score_milli_cpu, shape.requests.score_milli_cpu),
            ResourceName::Memory => (usage.score_memory, shape.requests.score_memory),
            _ => (amount(&usage.requested, name), amount(&shape.requests.resources, name)),
        };
        let used = share(used.saturating_add(request), total).min(FULL);
        let points = match &profile.strategy {
            Strategy::LeastAllocated => FULL - used,
            Strategy::MostAllocated => used,
            Strategy::RequestedToCapacityRatio(line) => match on_line(line, used) {
                // Here a resource without points does not count.
                0 => continue,
                points => points,
            },
        };
        sum += points * weight;
        weights += weight;
    }
    if weights == 0 { 0 } else { sum / weights }
}

/// The height of a line through (percent, 0 to 10 points) at a share.
fn on_line(line: &[(i64, i64)], used: i64) -> i64 {
    let point = |(percent, score): &(i64, i64)| (percent * FULL / 100, score * FULL / 10);
    let mut previous: Option<(i64, i64)> = None;
    for (x, y) in line.iter().map(point) {
        if used <= x {
            return match previous {
                Some((x0, y0)) if x > x0 => y0 + (y - y0) * (used - x0) / (x - x0),
                _ => y,
            };
        }
        previous = Some((x, y));
    }
    previous.map_or(0, |(_, y)| y)
}

/// Points of `NodeResourcesBalancedAllocation`: three quarters of them where the
/// Pod changes nothing, more where the use of resources becomes more even with
/// it. A Pod that requests none of them makes no difference anywhere.
#[must_use]
pub fn balance(profile: &Profile, node: &NodeInfo, usage: &Usage, shape: &Shape) -> i64 {
    let resources = || profile.balanced_resources.iter().take(MAX_BALANCED).map(|(name, _)| name);
    let request = |name: &ResourceName| amount(&shape.requests.resources, name);
    if resources().all(|name| request(name) == 0) {
        return 0;
    }
    let (mut with, mut without) = ([0i64; MAX_BALANCED], [0i64; MAX_BALANCED]);
    let mut count = 0;
    for name in resources() {
        if let Some(total) = total_of(name, node, shape) {
            let used = amount(&usage.requested, name);
            with[count] = share(used.saturating_add(request(name)), total).min(FULL);
            without[count] = share(used, total).min(FULL);
            count += 1;
        }
    }
    let gain = evenness(&with[..count]) - evenness(&without[..count]);
    FULL / 2 + i64::midpoint(FULL / 2, gain)
}

/// `FULL` if all shares are the same, less by their standard deviation.
fn evenness(shares: &[i64]) -> i64 {
    match shares {
        [] | [_] => FULL,
        [a, b] => FULL - (a - b).abs() / 2,
        _ => {
            let count = shares.len() as i64;
            let mean = shares.iter().sum::<i64>() / count;
            let variance = shares.iter().map(|share| (share - mean).pow(2)).sum::<i64>() / count;
            FULL - variance.isqrt()
        }
    }
}

/// Gives [`fit`] and [`balance`] of node after node, for one profile and shape. A
/// node that is as large and as full as the last one gets the same without arithmetic.
#[derive(Debug, Default)]
pub struct Gauge(Cell<Option<Reading>>);

#[derive(Debug, Clone, Copy)]
struct Reading {
    /// All that both scores read of a node, apart from extended resources.
    amounts: [i64; 8],
    points: (i64, i64),
}

impl Gauge {
    /// Points for fit, and for balance.
    #[must_use]
    pub fn points(&self, profile: &Profile, node: &NodeInfo, usage: &Usage, shape: &Shape) -> (i64, i64) {
        let (total, used) = (&node.allocatable, &usage.requested);
        let amounts = [
            total.milli_cpu,
            total.memory,
            total.ephemeral_storage,
            used.milli_cpu,
            used.memory,
            used.ephemeral_storage,
            usage.score_milli_cpu,
            usage.score_memory,
        ];
        if let Some(last) = self.0.get()
            && last.amounts == amounts
        {
            return last.points;
        }
        let points = (fit(profile, node, usage, shape), balance(profile, node, usage, shape));
        // Extended resources count only for Pods that ask for them.
        if shape.requests.resources.other.is_empty() {
            self.0.set(Some(Reading { amounts, points }));
        }
        points
    }
}

/// Resources of which the use can be balanced.
pub const MAX_BALANCED: usize = 8;

/// Points of `ImageLocality`: `present` are the bytes of the Pod's images that
/// the node has, each scaled by the share of nodes that have it.
#[must_use]
pub fn images(present: i64, containers: usize) -> i64 {
    let most = MOST_IMAGE_BYTES.saturating_mul(i64::try_from(containers).unwrap_or(i64::MAX).max(1));
    let present = present.clamp(LEAST_IMAGE_BYTES, most);
    share(present - LEAST_IMAGE_BYTES, most - LEAST_IMAGE_BYTES)
}

/// Soft taints that are not tolerated, and the weights of fulfilled node
/// preferences.
#[must_use]
pub fn liking(profile: &Profile, node: &NodeInfo, shape: &Shape) -> (i64, i64) {
    let taints = node.soft_taints.iter().filter(|taint| taint.key == FAILED || !shape.tolerates(taint));
    let taints = taints.map(|taint| match taint.key.as_str() {
        FAILED => FAILED_MARK,
        UNRELIABLE => UNRELIABLE_MARK,
        _ => 1,
    });
    let preferred = shape.preferred_nodes.iter().chain(&profile.added_preferred);
    let preference = preferred.filter(|(_, term)| term.matches(&node.name, &node.labels));
    (taints.sum(), preference.map(|(weight, _)| i64::from(*weight)).sum())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{node, pod, requests};
    use serde_json::json;

    #[test]
    fn strategies() {
        let (node, usage) = (node("a", json!({})), Usage::default());
        // A quarter of the processors, half of the memory.
        let pod = pod("p", requests(1000, 4096));
        let mut profile = Profile::default();
        let points = |profile: &Profile| fit(profile, &node, &usage, &pod.shape);
        assert_eq!(points(&profile), 62_500);
        profile.strategy = Strategy::MostAllocated;
        assert_eq!(points(&profile), 37_500);
        profile.strategy = Strategy::RequestedToCapacityRatio(vec![(0, 0), (50, 10), (100, 0)]);
        assert_eq!(points(&profile), 75_000);
        profile.fit_resources = vec![(ResourceName::Memory, 3), (ResourceName::Other("example.com/gpu".into()), 5)];
        assert_eq!(points(&profile), FULL, "what is not asked for does not count");
    }

    #[test]
    fn a_ratio_leaves_out_resources_without_points() {
        let (node, usage) = (node("a", json!({})), Usage::default());
        let strategy = Strategy::RequestedToCapacityRatio(vec![(0, 0), (100, 10)]);
        let profile = Profile { strategy, ..Profile::default() };
        let points = |cpu, memory| fit(&profile, &node, &usage, &pod("p", requests(cpu, memory)).shape);
        assert_eq!(points(0, 4096), 50_000, "half of the memory, and no processor");
        assert_eq!(points(8000, 4096), 75_000, "more than all processors are all of them");
    }

    #[test]
    fn an_empty_preference_is_none() {
        let named = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]});
        let preferred = json!([{"weight": 50, "preference": {}}, {"weight": 10, "preference": named}]);
        let affinity = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}});
        let pod = pod("p", json!({"affinity": affinity}));
        assert_eq!(liking(&Profile::default(), &node("a", json!({})), &pod.shape), (0, 10));
    }

    #[test]
    fn images_are_named_as_docker_names_them() {
        for (written, reported) in [
            ("docker.io/library/nginx", "nginx:latest"),
            ("index.docker.io/team/app:1", "team/app:1"),
            ("nginx:1@sha256:ab", "nginx@sha256:ab"),
            ("host:5000/library/app", "host:5000/library/app:latest"),
            ("host:5000/app@sha256:ab", "host:5000/app@sha256:ab"),
        ] {
            assert_eq!(&*crate::node::image_name(written), reported);
            assert_eq!(&*crate::node::image_name(reported), reported);
        }
    }

    #[test]
    fn images_of_volumes_count() {
        let pod = pod("p", json!({"volumes": [{"name": "v", "image": {"reference": "data:1"}}]}));
        let images: Vec<&str> = pod.shape.images.iter().map(|image| &**image).collect();
        assert_eq!(images, ["i:latest", "data:1"]);
    }

    #[test]
    fn balance_is_about_what_the_pod_changes() {
        let (node, profile) = (node("a", json!({})), Profile::default());
        let points = |running: serde_json::Value, spec: serde_json::Value| {
            let mut usage = Usage::default();
            usage.add(&pod("r", running));
            balance(&profile, &node, &usage, &pod("p", spec).shape)
        };
        // Half of the processors, nothing of the memory.
        let uneven = || requests(2000, 0);
        assert_eq!(points(uneven(), requests(0, 4096)), 87_500, "it becomes even");
        assert_eq!(points(uneven(), requests(1000, 2048)), 75_000, "it stays as uneven");
        assert_eq!(points(uneven(), requests(2000, 0)), 62_500, "it becomes worse");
        assert_eq!(points(json!({}), requests(0, 4096)), 62_500, "nothing is assumed for those without requests");
        assert_eq!(points(uneven(), json!({})), 0);
    }

    /// Keeps out that a node gets the points of one that differs in something that counts.
    #[test]
    fn a_gauge_tells_nodes_apart() {
        const GPU: &str = "example.com/gpu";
        let names =
            [ResourceName::Cpu, ResourceName::Memory, ResourceName::EphemeralStorage, ResourceName::Other(GPU.into())];
        let all = Vec::from(names.map(|name| (name, 1)));
        let profile = Profile { fit_resources: all.clone(), balanced_resources: all, ..Profile::default() };
        let changes: [fn(&mut Resources, &mut Usage); 9] = [
            |total, _| total.milli_cpu *= 2,
            |total, _| total.memory *= 2,
            |_, usage| usage.requested.milli_cpu += 1000,
            |_, usage| usage.requested.memory += 1 << 30,
            |_, usage| usage.requested.ephemeral_storage += 50 << 30,
            |total, _| total.ephemeral_storage *= 2,
            |_, usage| usage.score_milli_cpu += 1000,
            |_, usage| usage.score_memory += 1 << 30,
            |total, _| total.other = [(GPU.into(), 2)].into_iter().collect(),
        ];
        let plain = Shape::clone(&pod("p", requests(1000, 1024)).shape);
        let mut extended = plain.clone();
        extended.requests.resources.other.insert(GPU.into(), 1);
        for shape in [plain, extended] {
            let (gauge, mut node, mut usage) = (Gauge::default(), node("a", json!({})), Usage::default());
            for change in changes {
                change(&mut node.allocatable, &mut usage);
                let points = (fit(&profile, &node, &usage, &shape), balance(&profile, &node, &usage, &shape));
                assert_eq!(gauge.points(&profile, &node, &usage, &shape), points);
                assert_eq!(gauge.points(&profile, &node, &usage, &shape), points, "once more");
            }
        }
    }

    #[test]
    fn scales() {
        let mut scale = Scale::default();
        let marks = |near, zone| Marks { crowd: Crowd { near, zone }, ..Marks::default() };
        scale.take(&marks(2, 0));
        scale.take(&marks(1, 0));
        assert_eq!(scale.spread(Crowd { near: 1, zone: 0 }), FULL);
        assert_eq!(scale.spread(Crowd { near: 2, zone: 0 }), FULL / 2);
        assert_eq!(scale.spread(Crowd::OUTSIDE), 0);
        assert_eq!(images(23 << 20, 1), 0);
        assert_eq!(images(i64::MAX, 2), FULL);
    }
}
