//! How many replicas a metric asks for. Arithmetic only; amounts are in
//! thousandths.
//!
//! Source: `pkg/controller/podautoscaler/replica_calculator.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Container, Pod};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::quantity::Quantity;
use barque_model::clock;

use crate::pods;

/// What was measured of one Pod.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Figure {
    /// The amount.
    pub value: i64,
    /// When.
    pub measured_at: Timestamp,
    /// Over which time.
    pub window: Duration,
}

/// Figures by the names of their Pods.
pub type Figures = BTreeMap<String, Figure>;

/// How far usage may be from its target without consequence, as a part of it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Tolerances {
    /// Above.
    pub up: f64,
    /// Below.
    pub down: f64,
}

impl Tolerances {
    fn allow(self, ratio: f64) -> bool {
        (1.0 - self.down) <= ratio && ratio <= (1.0 + self.up)
    }
}

/// When the figures of a young Pod count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Youth {
    /// Processors are busier than usual for this long after the start.
    pub cpu_initialization: Duration,
    /// A Pod that became unready within this time was never ready.
    pub readiness_delay: Duration,
}

/// The Pods of a target, by what their figures are good for.
#[derive(Debug, Default, PartialEq)]
pub struct Groups {
    ready: i32,
    /// Their figures do not count.
    ignored: BTreeSet<String>,
    /// They have ended, or are about to: neither they nor their figures count.
    gone: BTreeSet<String>,
    /// There are no figures of them.
    missing: BTreeSet<String>,
}

fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// Sorts Pods; `cpu` if the figures are about processors.
pub fn group(all: &[&Pod], figures: &Figures, cpu: bool, youth: Youth, now: Timestamp) -> Groups {
    let mut groups = Groups::default();
    for pod in all {
        let name = name(pod).to_owned();
        if pod.metadata.deletion_timestamp.is_some() || pods::phase(pod) == "Failed" {
            groups.gone.insert(name);
            continue;
        }
        if pods::phase(pod) == "Pending" {
            groups.ignored.insert(name);
            continue;
        }
        let Some(figure) = figures.get(&name) else {
            groups.missing.insert(name);
            continue;
        };
        if cpu && !is_settled(pod, figure, youth, now) {
            groups.ignored.insert(name);
            continue;
        }
        groups.ready += 1;
    }
    groups
}

/// Whether a figure shows how busy a Pod is with its work, not with its start.
fn is_settled(pod: &Pod, figure: &Figure, youth: Youth, now: Timestamp) -> bool {
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    let (Some(started), Some(ready)) = (started, pods::condition(pod, "Ready")) else { return false };
    let changed = ready.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    let unready = ready.status == "False";
    if clock::age(now, started.0).is_some_and(|age| age < youth.cpu_initialization) {
        // A whole window must have passed since it became ready.
        !unready && clock::since(figure.measured_at, changed) >= figure.window && figure.measured_at >= changed
    } else {
        !(unready && clock::since(changed, started.0) < youth.readiness_delay)
    }
}

/// What each Pod requests of a resource; of one container only if one is
/// named.
///
/// # Errors
/// Names what requests nothing.
pub fn requests(all: &[&Pod], resource: &str, container: Option<&str>) -> Result<BTreeMap<String, i64>, String> {
    let mut requests = BTreeMap::new();
    for pod in all {
        let name = name(pod);
        let Some(spec) = &pod.spec else { continue };
        let amount = |requests: Option<&BTreeMap<String, _>>| {
            let amount: &barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity =
                requests?.get(resource)?;
            Quantity::parse(&amount.0).ok().map(Quantity::milli_value)
        };
        let of_pod = spec.resources.as_ref().and_then(|resources| amount(resources.requests.as_ref()));
        if let (Some(whole), None) = (of_pod, container) {
            requests.insert(name.to_owned(), whole);
            continue;
        }
        let wanted: Vec<&Container> = spec
            .containers
            .iter()
            .chain(pods::sidecars(spec))
            .filter(|candidate| container.is_none_or(|name| candidate.name == name))
            .collect();
        if let (Some(container), true) = (container, wanted.is_empty()) {
            return Err(format!("container {container} not found in Pod {name}"));
        }
        let mut sum = 0_i64;
        for container in wanted {
            let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
            let Some(amount) = amount(requests) else {
                return Err(format!("missing request for {resource} in container {} of Pod {name}", container.name));
            };
            sum = sum.saturating_add(amount);
        }
        requests.insert(name.to_owned(), sum);
    }
    Ok(requests)
}

/// A proposal, and what it is based on.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Proposal {
    /// Wanted replicas.
    pub replicas: i32,
    /// Usage as a percentage of what is requested, where that is asked for.
    pub percent: Option<i32>,
    /// Usage: of a Pod on average, or of everything.
    pub value: i64,
}

fn up(count: f64) -> i32 {
    // Saturates; nothing in range has a fraction that matters.
    count.ceil() as i32
}

/// The Pods whose figures count, all filled in.
struct Measured<'a> {
    figures: BTreeMap<String, i64>,
    groups: &'a Groups,
}

impl<'a> Measured<'a> {
    fn new(figures: &Figures, groups: &'a Groups) -> Result<Self, String> {
        let counts = |name: &String| !groups.ignored.contains(name) && !groups.gone.contains(name);
        let counted = figures.iter().filter(|(name, _)| counts(name));
        let figures: BTreeMap<String, i64> = counted.map(|(name, figure)| (name.clone(), figure.value)).collect();
        if figures.is_empty() {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        Ok(Self { figures, groups })
    }

    /// Replicas by the ratio of usage to target. Pods without figures are
    /// taken to use what speaks against a change: `full` or nothing.
    fn replicas(
        mut self,
        current: i32,
        tolerances: Tolerances,
        ratio: impl Fn(&BTreeMap<String, i64>) -> Result<f64, String>,
        full: impl Fn(&str) -> i64,
    ) -> Result<i32, String> {
        let usage = ratio(&self.figures)?;
        let rebalance = !self.groups.ignored.is_empty() && usage > 1.0;
        if !rebalance && self.groups.missing.is_empty() {
            let same = tolerances.allow(usage);
            return Ok(if same { current } else { up(usage * f64::from(self.groups.ready)) });
        }
        for pod in &self.groups.missing {
            if usage < 1.0 {
                self.figures.insert(pod.clone(), full(pod));
            } else if usage > 1.0 {
                self.figures.insert(pod.clone(), 0);
            }
        }
        if rebalance {
            self.figures.extend(self.groups.ignored.iter().map(|pod| (pod.clone(), 0)));
        }
        let careful = ratio(&self.figures)?;
        let turned = usage < 1.0 && careful > 1.0 || usage > 1.0 && careful < 1.0;
        if tolerances.allow(careful) || turned {
            return Ok(current);
        }
        let replicas = up(careful * self.figures.len() as f64);
        let contrary = careful < 1.0 && replicas > current || careful > 1.0 && replicas < current;
        Ok(if contrary { current } else { replicas })
    }
}

/// By a percentage of what Pods request.
///
/// # Errors
/// When there is nothing to count with.
pub fn by_utilization(
    current: i32,
    target_percent: i32,
    figures: &Figures,
    requests: &BTreeMap<String, i64>,
    groups: &Groups,
    tolerances: Tolerances,
) -> Result<Proposal, String> {
    let totals = |figures: &BTreeMap<String, i64>| {
        let known = figures.iter().filter_map(|(pod, used)| Some((*used, *requests.get(pod)?, 1_i64)));
        known.fold((0_i64, 0_i64, 0_i64), |a, b| (a.0.saturating_add(b.0), a.1.saturating_add(b.1), a.2 + b.2))
    };
    let percent = |figures: &BTreeMap<String, i64>| {
        let (used, requested, _) = totals(figures);
        if requested == 0 {
            return Err("no metrics returned matched known pods".to_owned());
        }
        i32::try_from(i128::from(used) * 100 / i128::from(requested)).map_err(|_| "usage is out of range".to_owned())
    };
    let measured = Measured::new(figures, groups)?;
    let shown = percent(&measured.figures)?;
    let (used, _, count) = totals(&measured.figures);
    let ratio =
        |figures: &BTreeMap<String, i64>| percent(figures).map(|now| f64::from(now) / f64::from(target_percent.max(1)));
    let full =
        |pod: &str| requests.get(pod).map_or(0, |amount| amount.saturating_mul(target_percent.max(100).into()) / 100);
    let replicas = measured.replicas(current, tolerances, ratio, full)?;
    Ok(Proposal { replicas, percent: Some(shown), value: used / count.max(1) })
}

/// By an amount for each Pod.
///
/// # Errors
/// When there is nothing to count with.
pub fn by_average(
    current: i32,
    target: i64,
    figures: &Figures,
    groups: &Groups,
    tolerances: Tolerances,
) -> Result<Proposal, String> {
    let average = |figures: &BTreeMap<String, i64>| {
        figures.values().fold(0_i64, |sum, value| sum.saturating_add(*value)) / (figures.len().max(1) as i64)
    };
    let measured = Measured::new(figures, groups)?;
    let value = average(&measured.figures);
    let ratio = |figures: &BTreeMap<String, i64>| Ok(average(figures) as f64 / target.max(1) as f64);
    let replicas = measured.replicas(current, tolerances, ratio, |_| target)?;
    Ok(Proposal { replicas, percent: None, value })
}

/// By one amount for the whole.
///
/// # Errors
/// When there are no Pods that it could be shared by.
pub fn by_value(
    current: i32,
    target: i64,
    value: i64,
    all: &[&Pod],
    tolerances: Tolerances,
) -> Result<Proposal, String> {
    let ratio = value as f64 / target.max(1) as f64;
    let replicas = if current == 0 {
        up(ratio)
    } else if tolerances.allow(ratio) {
        current
    } else if all.is_empty() {
        return Err(
            "unable to calculate ready pods: no pods returned by selector while calculating replica count".into()
        );
    } else {
        let ready = all.iter().filter(|pod| pods::phase(pod) == "Running" && pods::is_ready(**pod)).count();
        up(ratio * ready as f64)
    };
    Ok(Proposal { replicas, percent: None, value })
}

/// By one amount that all replicas share, with a target for each.
pub fn by_share(present: i32, target: i64, value: i64, tolerances: Tolerances) -> Proposal {
    let ratio = value as f64 / (target.max(1) as f64 * f64::from(present));
    let replicas = if tolerances.allow(ratio) { present } else { up(value as f64 / target.max(1) as f64) };
    let share = if present > 0 { (value as f64 / f64::from(present)).ceil() as i64 } else { value };
    Proposal { replicas, percent: None, value: share }
}

#[cfg(test)]
mod tests {
    use barque_api::typed;
    use serde_json::json;

    use super::*;
    use crate::testing::timestamp;

    const TOLERANCES: Tolerances = Tolerances { up: 0.1, down: 0.1 };
    const YOUTH: Youth = Youth { cpu_initialization: Duration::from_mins(5), readiness_delay: Duration::from_secs(30) };

    fn now() -> Timestamp {
        timestamp("2026-01-01T01:00:00Z")
    }

    /// `r` ready, `u` unready, `p` pending, `x` failed.
    fn pod(name: &str, state: char) -> Pod {
        let phase = match state {
            'p' => "Pending",
            'x' => "Failed",
            _ => "Running",
        };
        let ready = if state == 'r' { "True" } else { "False" };
        let since = "2026-01-01T00:00:01Z";
        let containers = json!([{"name": "c", "resources": {"requests": {"cpu": "1"}}}]);
        let value = json!({
            "metadata": {"name": name}, "spec": {"containers": containers},
            "status": {"phase": phase, "startTime": "2026-01-01T00:00:00Z",
                "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": since}]},
        });
        typed::from_value(value).unwrap()
    }

    /// Pods by their states and what they use (`None`: unknown), and what
    /// comes out for a target of 50 percent of one processor.
    fn table(current: i32, all: &[(char, Option<i64>)]) -> Result<i32, String> {
        let pods: Vec<Pod> = all.iter().enumerate().map(|(at, (state, _))| pod(&format!("p{at}"), *state)).collect();
        let pods: Vec<&Pod> = pods.iter().collect();
        let figure = |value| Figure { value, measured_at: now(), window: Duration::from_secs(10) };
        let figures: Figures =
            all.iter().enumerate().filter_map(|(at, (_, used))| Some((format!("p{at}"), figure((*used)?)))).collect();
        let groups = group(&pods, &figures, true, YOUTH, now());
        let requests = requests(&pods, "cpu", None)?;
        by_utilization(current, 50, &figures, &requests, &groups, TOLERANCES).map(|proposal| proposal.replicas)
    }

    #[test]
    fn replicas_follow_usage() {
        for (current, all, expected) in [
            (2, vec![('r', Some(1_000)), ('r', Some(1_000))], 4),
            (2, vec![('r', Some(100)), ('r', Some(100))], 1),
            (2, vec![('r', Some(540)), ('r', Some(540))], 2),
            (2, vec![('r', Some(460)), ('r', Some(460))], 2),
            // Who has never been ready counts as idle when more are wanted ...
            (3, vec![('r', Some(900)), ('r', Some(900)), ('u', Some(900))], 4),
            (4, vec![('r', Some(800)), ('r', Some(800)), ('p', None), ('p', None)], 4),
            // ... and not at all when fewer are.
            (3, vec![('r', Some(100)), ('r', Some(100)), ('p', None)], 1),
            // Who is not measured is taken to be busy, or idle.
            (3, vec![('r', Some(100)), ('r', Some(100)), ('r', None)], 3),
            (3, vec![('r', Some(900)), ('r', Some(900)), ('r', None)], 4),
            // What has failed is not there.
            (2, vec![('r', Some(1_000)), ('x', None)], 2),
            (3, vec![('r', Some(1_000)), ('x', Some(0))], 2),
        ] {
            assert_eq!(table(current, &all), Ok(expected), "{current} {all:?}");
        }
        let nothing = "did not receive metrics for targeted pods (pods might be unready)";
        assert_eq!(table(1, &[('p', None)]), Err(nothing.to_owned()));
    }

    #[test]
    fn a_starting_pod_is_not_judged_by_its_first_minutes() {
        let mut young = pod("p", 'r');
        let status = young.status.as_mut().unwrap();
        status.start_time.as_mut().unwrap().0 = timestamp("2026-01-01T00:59:00Z");
        let ready_at = |pod: &mut Pod, text: &str| {
            let condition = &mut pod.status.as_mut().unwrap().conditions.as_mut().unwrap()[0];
            condition.last_transition_time.as_mut().unwrap().0 = timestamp(text);
        };
        let figure = Figure { value: 1, measured_at: now(), window: Duration::from_secs(10) };
        let figures = Figures::from([("p".to_owned(), figure)]);
        for (ready, counted) in [("2026-01-01T00:59:49Z", 1), ("2026-01-01T00:59:51Z", 0)] {
            ready_at(&mut young, ready);
            assert_eq!(group(&[&young], &figures, true, YOUTH, now()).ready, counted, "{ready}");
            assert_eq!(group(&[&young], &figures, false, YOUTH, now()).ready, 1, "memory is memory");
        }
    }

    #[test]
    fn what_is_requested() {
        let pod = |spec| typed::from_value::<Pod>(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap();
        let request = |cpu: &str| json!({"requests": {"cpu": cpu}});
        let sidecar = json!({"name": "s", "restartPolicy": "Always", "resources": request("100m")});
        let whole = pod(json!({"containers": [{"name": "a", "resources": request("1")}], "initContainers": [sidecar]}));
        assert_eq!(requests(&[&whole], "cpu", None), Ok([("p".to_owned(), 1_100)].into()));
        assert_eq!(requests(&[&whole], "cpu", Some("s")), Ok([("p".to_owned(), 100)].into()));
        let missing = "missing request for memory in container a of Pod p";
        assert_eq!(requests(&[&whole], "memory", None), Err(missing.to_owned()));
        assert_eq!(requests(&[&whole], "cpu", Some("x")), Err("container x not found in Pod p".to_owned()));
    }

    #[test]
    fn amounts_that_are_not_of_pods() {
        let pods = [pod("a", 'r'), pod("b", 'r'), pod("c", 'u')];
        let all: Vec<&Pod> = pods.iter().collect();
        let of = |current, value| by_value(current, 1_000, value, &all, TOLERANCES).map(|p| p.replicas);
        assert_eq!([of(3, 3_000), of(3, 1_050), of(0, 2_500)], [Ok(6), Ok(3), Ok(3)]);
        let share = |present, value| by_share(present, 1_000, value, TOLERANCES);
        assert_eq!((share(2, 5_000).replicas, share(2, 5_000).value), (5, 2_500));
        assert_eq!((share(4, 4_100).replicas, share(0, 2_000).replicas), (4, 2));
    }
}
