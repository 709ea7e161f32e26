//! Probes: when the next one is due, and what their answers add up to. The
//! runtimes carry them out.

use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Container, ContainerStatus, Probe};
use barque_api::k8s_openapi::jiff::Timestamp;

use super::expand::expand;
use super::model::{ProbeFailure, ProbeResults, later};

/// Which probe of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeKind {
    /// Holds back the others until it succeeds.
    Startup,
    /// Condemns a container.
    Liveness,
    /// Takes a container out of service.
    Readiness,
}

impl ProbeKind {
    /// As in `Liveness probe failed: ...`.
    pub fn title(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }

    fn of(self, container: &Container) -> Option<&Probe> {
        match self {
            Self::Startup => container.startup_probe.as_ref(),
            Self::Liveness => container.liveness_probe.as_ref(),
            Self::Readiness => container.readiness_probe.as_ref(),
        }
    }
}

const HURRIED_SECONDS: u64 = 3;

#[derive(Debug, Clone, Default)]
struct Track {
    in_flight: bool,
    next_at: Option<Timestamp>,
    successes: i32,
    failures: i32,
}

/// The probes of one attempt of one container.
#[derive(Debug, Clone)]
pub struct Prober {
    started_at: Timestamp,
    tracks: [(ProbeKind, Track); 3],
    results: ProbeResults,
    /// Its container was asked to end.
    ending: bool,
    /// See [`Prober::hurry`].
    is_hurried: bool,
}

fn threshold(value: Option<i32>, default: i32) -> i32 {
    value.filter(|v| *v > 0).unwrap_or(default)
}

fn period(probe: &Probe) -> u64 {
    threshold(probe.period_seconds, 10).unsigned_abs().into()
}

/// Time a probe may take.
pub fn timeout(probe: &Probe) -> Duration {
    Duration::from_secs(u64::try_from(threshold(probe.timeout_seconds, 1)).unwrap_or(1))
}

/// The command of an exec probe. As with the kubelet, `$(NAME)` stands only for
/// a variable's literal `value`.
pub fn command(container: &Container, words: &[String]) -> Vec<String> {
    let value = |name: &str| {
        let variable = container.env.iter().flatten().rfind(|variable| variable.name == name)?;
        Some(variable.value.as_deref().unwrap_or_default())
    };
    words.iter().map(|word| expand(word, value)).collect()
}

impl Prober {
    /// Probes of a container that runs since `started_at`; `None` when it has
    /// none.
    pub fn new(container: &Container, started_at: Timestamp) -> Option<Self> {
        let kinds = [ProbeKind::Startup, ProbeKind::Liveness, ProbeKind::Readiness];
        if kinds.iter().all(|kind| kind.of(container).is_none()) {
            return None;
        }
        let results = ProbeResults {
            started: container.startup_probe.is_none(),
            ready: container.readiness_probe.is_none(),
            failed: None,
        };
        Some(Self {
            started_at,
            tracks: kinds.map(|kind| (kind, Track::default())),
            results,
            ending: false,
            is_hurried: false,
        })
    }

    /// Goes on from what was reported about the same attempt before the agent
    /// started anew, so that a healthy container stays in service.
    pub fn resume(&mut self, before: &ContainerStatus) {
        self.results.started |= before.started == Some(true);
        self.results.ready |= before.ready;
    }

    /// Probes often until the container is first ready. Docker sends traffic at once, so a health check that was
    /// written for it may have a period of minutes.
    pub(crate) fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// From now on it only matters whether the container still serves while it
    /// ends.
    pub fn end(&mut self) {
        self.ending = true;
    }

    /// What is known so far.
    pub fn results(&self) -> &ProbeResults {
        &self.results
    }

    /// Probes to carry out now (they count as begun), and when to look again.
    pub fn due(&mut self, container: &Container, now: Timestamp) -> (Vec<(ProbeKind, Probe)>, Option<Timestamp>) {
        let mut due = Vec::new();
        let mut wake: Option<Timestamp> = None;
        if self.results.failed.is_some() {
            return (due, None);
        }
        // The clock may have been set back.
        self.started_at = self.started_at.min(now);
        for (kind, track) in &mut self.tracks {
            let Some(probe) = kind.of(container).filter(|_| !self.ending || *kind == ProbeKind::Readiness) else {
                continue;
            };
            if track.in_flight || (*kind == ProbeKind::Startup) == self.results.started {
                continue;
            }
            let delay = u64::try_from(probe.initial_delay_seconds.unwrap_or(0)).unwrap_or(0);
            self.is_hurried &= !self.results.ready;
            let most = if self.is_hurried && *kind == ProbeKind::Readiness { HURRIED_SECONDS } else { u64::MAX };
            track.next_at = track.next_at.map(|at| at.min(later(now, period(probe).min(most))));
            let at = track.next_at.unwrap_or_else(|| later(self.started_at, delay));
            if now >= at {
                track.in_flight = true;
                // From start to start, so that timeouts do not stretch the period.
                track.next_at = Some(later(now, period(probe)));
                due.push((*kind, probe.clone()));
            } else {
                wake = Some(wake.map_or(at, |earlier| earlier.min(at)));
            }
        }
        (due, wake)
    }

    /// Ends a probe that could not be run.
    pub fn discard(&mut self, kind: ProbeKind) {
        if let Some((_, track)) = self.tracks.iter_mut().find(|(k, _)| *k == kind) {
            track.in_flight = false;
        }
    }

    /// Takes back a verdict against the container, and returns whether there was one. Failures count from 0 again.
    pub(crate) fn pardon(&mut self) -> bool {
        let was_condemned = self.results.failed.take().is_some();
        for (_, track) in self.tracks.iter_mut().filter(|(kind, _)| was_condemned && *kind != ProbeKind::Readiness) {
            track.failures = 0;
        }
        was_condemned
    }

    /// Takes the result of a probe.
    pub fn answer(&mut self, container: &Container, kind: ProbeKind, success: bool, now: Timestamp) {
        let Some(probe) = kind.of(container) else { return };
        let Some((_, track)) = self.tracks.iter_mut().find(|(k, _)| *k == kind) else { return };
        track.in_flight = false;
        track.next_at.get_or_insert(later(now, period(probe)));
        if success {
            track.successes = track.successes.saturating_add(1);
            track.failures = 0;
        } else {
            track.failures = track.failures.saturating_add(1);
            track.successes = 0;
        }
        let passed = track.successes >= threshold(probe.success_threshold, 1);
        let lost = track.failures >= threshold(probe.failure_threshold, 3);
        match kind {
            ProbeKind::Startup => self.results.started |= passed,
            ProbeKind::Readiness if passed => self.results.ready = true,
            ProbeKind::Readiness if lost => self.results.ready = false,
            _ => {}
        }
        if lost && !self.ending && kind != ProbeKind::Readiness {
            let name = if kind == ProbeKind::Startup { "startup" } else { "liveness" };
            self.results.failed =
                Some(ProbeFailure { probe: name, grace_seconds: probe.termination_grace_period_seconds });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::testing::at;
    use barque_api::typed;
    use serde_json::json;

    fn container() -> Container {
        typed::from_value(json!({"name": "a",
            "startupProbe": {"tcpSocket": {"port": 1}, "periodSeconds": 1, "failureThreshold": 2},
            "livenessProbe": {"tcpSocket": {"port": 1}, "periodSeconds": 5, "failureThreshold": 2},
            "readinessProbe": {"tcpSocket": {"port": 1}, "initialDelaySeconds": 7}}))
        .expect("a container")
    }

    fn kinds(due: &[(ProbeKind, Probe)]) -> Vec<ProbeKind> {
        due.iter().map(|(kind, _)| *kind).collect()
    }

    #[test]
    fn startup_comes_first_then_the_others_at_their_times() {
        let container = container();
        let mut prober = Prober::new(&container, at(0)).expect("has probes");
        assert_eq!(kinds(&prober.due(&container, at(0)).0), [ProbeKind::Startup]);
        assert_eq!(prober.due(&container, at(0)), (vec![], None), "one at a time");
        prober.answer(&container, ProbeKind::Startup, false, at(1));
        assert_eq!(prober.due(&container, at(0)).1, Some(at(1)));
        assert_eq!(kinds(&prober.due(&container, at(1)).0), [ProbeKind::Startup]);
        prober.answer(&container, ProbeKind::Startup, true, at(1));
        let (due, wake) = prober.due(&container, at(1));
        assert_eq!((kinds(&due), wake), (vec![ProbeKind::Liveness], Some(at(7))));
        assert_eq!(prober.results(), &ProbeResults { started: true, ready: false, failed: None });
        prober.due(&container, at(7));
        prober.answer(&container, ProbeKind::Readiness, true, at(1));
        assert!(prober.results().ready);
    }

    #[test]
    fn what_was_reported_before_a_restart_holds_until_a_probe_says_otherwise() {
        let container = container();
        let mut prober = Prober::new(&container, at(0)).expect("has probes");
        let before = ContainerStatus { started: Some(true), ready: true, ..ContainerStatus::default() };
        prober.resume(&before);
        assert_eq!(prober.results(), &ProbeResults { started: true, ready: true, failed: None });
        assert_eq!(kinds(&prober.due(&container, at(7)).0), [ProbeKind::Liveness, ProbeKind::Readiness]);
        for _ in 0..3 {
            prober.answer(&container, ProbeKind::Readiness, false, at(1));
        }
        assert!(!prober.results().ready);
    }

    #[test]
    fn a_container_that_ends_is_asked_only_whether_it_still_serves() {
        let container = container();
        let mut prober = Prober::new(&container, at(0)).expect("has probes");
        prober.resume(&ContainerStatus { started: Some(true), ready: true, ..ContainerStatus::default() });
        prober.end();
        assert_eq!(kinds(&prober.due(&container, at(7)).0), [ProbeKind::Readiness]);
        for _ in 0..3 {
            prober.answer(&container, ProbeKind::Readiness, false, at(1));
        }
        assert!(!prober.results().ready);
    }

    #[test]
    fn probes_that_could_not_run_count_for_nothing() {
        let container = container();
        let mut prober = Prober::new(&container, at(0)).expect("has probes");
        for second in 0..5 {
            assert_eq!(kinds(&prober.due(&container, at(second)).0), [ProbeKind::Startup]);
            prober.discard(ProbeKind::Startup);
        }
        assert_eq!(prober.results(), &ProbeResults::default());
    }

    #[test]
    fn failures_in_a_row_condemn() {
        let container = container();
        let mut prober = Prober::new(&container, at(0)).expect("has probes");
        prober.answer(&container, ProbeKind::Startup, true, at(1));
        prober.answer(&container, ProbeKind::Liveness, false, at(1));
        prober.answer(&container, ProbeKind::Liveness, true, at(1));
        prober.answer(&container, ProbeKind::Liveness, false, at(1));
        assert_eq!(prober.results().failed, None);
        prober.answer(&container, ProbeKind::Liveness, false, at(1));
        assert_eq!(prober.results().failed.as_ref().map(|f| f.probe), Some("liveness"));
        assert!(prober.due(&container, at(99)).0.is_empty());
    }

    #[test]
    fn a_pardoned_container_is_probed_again_from_zero() {
        let container = container();
        let mut prober = Prober::new(&container, at(0)).expect("has probes");
        for pardoned in [false, true, false, true] {
            prober.answer(&container, ProbeKind::Startup, false, at(1));
            assert_eq!(prober.pardon(), pardoned);
        }
        assert_eq!(kinds(&prober.due(&container, at(9)).0), [ProbeKind::Startup]);
    }

    #[test]
    fn probes_go_on_after_the_clock_is_set_back() {
        let container = container();
        let mut prober = Prober::new(&container, at(9_000)).expect("has probes");
        assert_eq!(kinds(&prober.due(&container, at(5_000)).0), [ProbeKind::Startup]);
        prober.answer(&container, ProbeKind::Startup, false, at(5_000));
        assert_eq!(prober.due(&container, at(0)).1, Some(at(1)));
    }

    #[test]
    fn a_compose_health_check_has_its_period_only_once_it_has_passed() {
        let probe = json!({"tcpSocket": {"port": 1}, "periodSeconds": 300});
        let container: Container = typed::from_value(json!({"name": "a", "readinessProbe": probe})).unwrap();
        let mut prober = Prober::new(&container, at(0)).unwrap();
        prober.hurry();
        for (second, success, next) in [(0, false, 3), (3, true, 303)] {
            assert_eq!(prober.due(&container, at(second)).0.len(), 1);
            prober.answer(&container, ProbeKind::Readiness, success, at(second));
            assert_eq!(prober.due(&container, at(second)).1, Some(at(next)));
        }
    }
}
