use barque_admin::findings::Area;

use super::*;
use crate::incident::RECEIVER_FAILING;

/// A leader that evaluates every five seconds, with one receiver.
struct Run {
    tracker: Tracker,
    now: Now,
    is_muted: bool,
    is_receiver_down: bool,
    timeline: Vec<String>,
}

impl Run {
    fn new() -> Self {
        let now = Now { instant: Instant::now(), time: Timestamp::UNIX_EPOCH };
        Self { tracker: Tracker::default(), now, is_muted: false, is_receiver_down: false, timeline: Vec::new() }
    }

    /// The messages, each with its second.
    fn during(&mut self, seconds: u64, findings: &[Finding]) -> Vec<String> {
        let (mut health, mut messages) = (Health::default(), Vec::new());
        (health.applications, health.findings) = findings.iter().cloned().partition(|it| it.code == "App");
        for _ in 0..seconds / 5 {
            let entries = self.tracker.observe(&health, self.is_muted, self.now);
            self.timeline.extend(entries.iter().map(|it| format!("{} {} {:?}", &it.time[14..19], it.text, it.seconds)));
            let wants = |_, is_application: bool| !is_application;
            if let Some(message) = self.tracker.message("r", wants).filter(|_| !self.is_receiver_down) {
                let opened = message.opened.iter().map(|it| format!("+{}", it.problem));
                let resolved = message.resolved.iter().map(|(it, _)| format!("-{}", it.problem));
                let lines: Vec<String> = opened.chain(resolved).collect();
                messages.push(format!("{} {}", self.now.time.as_second(), lines.join(" ")));
                self.tracker.mark_sent("r", wants);
                self.tracker.retain_closed(|_| false);
            }
            let step = Duration::from_secs(5);
            self.now = Now { instant: self.now.instant + step, time: self.now.time + step };
        }
        messages
    }

    #[track_caller]
    fn silent(&mut self, seconds: u64, findings: &[Finding]) {
        assert_eq!(self.during(seconds, findings), [""; 0]);
    }

    /// The requests that a webhook takes now: the direction, the labels, and the other alerts in the group.
    fn alerts(&mut self, receiver: &str) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some((message, step)) = self.tracker.next_alert(receiver, |_, _| true, self.now.time) {
            let (sign, finding) = message.opened.first().map_or_else(|| ('-', &message.resolved[0].0), |it| ('+', it));
            let (escalation, others) = (message.escalation, message.ongoing.len());
            lines.push(format!("{sign}{} {} {escalation:?} {others}", finding.code, finding.severity));
            self.tracker.mark_alert_sent(receiver, &step);
        }
        lines
    }

    fn stored(&self) -> String {
        serde_json::to_string(&self.tracker.incidents().collect::<Vec<_>>()).unwrap()
    }

    fn change_leader(&mut self) {
        let stored: Vec<Incident> = serde_json::from_str(&self.stored()).unwrap();
        self.tracker = Tracker::resume(stored, self.now.instant);
    }
}

fn down(name: &str) -> Finding {
    Finding::new(Area::Masters, name, "").coded("MasterDown", Severity::Warning).about(name)
}

fn unready(nodes: &[&str]) -> Finding {
    Finding::new(Area::Nodes, nodes.join(","), "").coded("NodeNotReady", Severity::Warning).shared_by(nodes)
}

#[test]
fn a_blip_is_ignored_and_a_short_problem_only_recorded() {
    let mut run = Run::new();
    run.silent(10, &[down("m1")]);
    assert_eq!(run.stored(), "[]");
    run.silent(20, &[down("m2")]);
    run.silent(60, &[]);
    assert_eq!(run.timeline, ["00:10 m2 None", "00:30 resolved: m2 Some(20)"]);
    assert!(run.stored() == "[]" && !run.tracker.is_unsettled(run.now));
}

#[test]
fn the_signs_of_one_fault_share_a_message_that_no_leader_repeats() {
    let (mut run, both) = (Run::new(), [down("m1"), unready(&["n1"])]);
    run.silent(10, &both[..1]);
    assert_eq!(run.during(30, &both), ["25 +m1 +n1"]);
    run.change_leader();
    run.silent(30, &[]);
    run.silent(30, &both);
    assert_eq!(run.during(60, &[]), ["115 -m1 -n1"]);
    assert_eq!(run.timeline.len(), 4);
}

#[test]
fn a_changing_text_causes_no_write() {
    let (mut run, mut finding) = (Run::new(), down("m1"));
    run.during(30, &[finding.clone()]);
    let stored = run.stored();
    finding.problem = "for 2 min".to_owned();
    run.silent(600, &[finding]);
    assert_eq!(run.stored(), stored);
}

#[test]
fn a_problem_is_sent_again_when_it_stays_worse() {
    let mut run = Run::new();
    assert_eq!(run.during(30, &[unready(&["a"])]), ["25 +a"]);
    run.silent(15, &[unready(&["a", "b"])]);
    run.silent(15, &[unready(&["a"])]);
    assert_eq!(run.during(30, &[unready(&["a", "b"])]), ["85 +a,b"]);
    run.silent(30, &[unready(&["b"])]);
    assert_eq!(run.during(30, &[unready(&["b"]).coded("NodeNotReady", Severity::Critical)]), ["145 +b"]);
}

#[test]
fn an_upgrade_is_silent_until_it_is_stuck() {
    let (mut run, upgrade) = (Run::new(), down("upgrade").coded("OperationUnfinished", Severity::Info));
    for node in ["a", "b", "c"] {
        run.silent(20, &[upgrade.clone(), unready(&[node])]);
        run.change_leader();
    }
    assert_eq!(run.during(3_600, &[upgrade]), ["3600 +upgrade"]);
}

#[test]
fn a_receiver_that_was_down_hears_what_it_missed() {
    let mut run = Run::new();
    run.is_receiver_down = true;
    run.silent(30, &[down("m1"), down("m2"), down("r").coded(RECEIVER_FAILING, Severity::Warning)]);
    run.silent(30, &[]);
    run.silent(30, &[down("m2")]);
    run.change_leader();
    run.is_receiver_down = false;
    assert_eq!(run.during(30, &[down("m2")]), ["90 +m2 -m1"]);
}

#[test]
fn what_is_gone_is_not_sent_as_open() {
    let mut run = Run::new();
    run.is_receiver_down = true;
    run.silent(30, &[down("m1")]);
    run.is_receiver_down = false;
    assert_eq!(run.during(30, &[]), ["45 -m1"]);
}

#[test]
fn a_workload_that_is_down_is_sent_at_once() {
    let (mut run, mut worse) = (Run::new(), unready(&["a"]).coded("NodeNotReady", Severity::Critical));
    run.during(30, &[unready(&["a"])]);
    worse.impact = "db".to_owned();
    assert_eq!(run.during(30, &[worse]), ["30 +a"]);
}

#[test]
fn only_what_outlasts_a_mute_is_sent() {
    let mut run = Run::new();
    run.is_muted = true;
    run.silent(60, &[down("m1"), down("m2")]);
    run.silent(60, &[down("m2")]);
    run.is_muted = false;
    assert_eq!(run.during(30, &[down("m2")]), ["120 +m2"]);
    assert_eq!(run.timeline.len(), 3);
}

#[test]
fn what_cannot_be_checked_is_not_resolved() {
    let mut run = Run::new();
    run.during(30, &[down("m1"), unready(&["a"])]);
    let unchecked = down("?").coded(Finding::NOT_CHECKED, Severity::Warning);
    assert_eq!(run.during(300, &[unchecked]), ["45 -a", "55 +?"]);
}

#[test]
fn a_short_problem_that_keeps_returning_is_sent() {
    let mut run = Run::new();
    let cycle = |_| [run.during(5, &[down("m1")]), run.during(15, &[])].concat();
    assert_eq!((0..10).flat_map(cycle).collect::<Vec<_>>(), ["40 +m1"]);
}

#[test]
fn a_flapping_problem_stays_open() {
    let (mut run, mut messages) = (Run::new(), Vec::new());
    for _ in 0..200 {
        messages.extend(run.during(30, &[down("m1")]));
        messages.extend(run.during(30, &[]));
    }
    assert_eq!((messages.len(), run.timeline.len()), (7, 7));
    assert_eq!(run.during(900, &[]).len(), 1);
}

#[test]
fn a_node_that_flaps_beside_a_dead_one_is_sent_a_few_times() {
    let mut run = Run::new();
    let cycle = |_| run.during(60, &[unready(&["a"])]).len() + run.during(60, &[unready(&["a", "b"])]).len();
    assert_eq!((0..50).map(cycle).sum::<usize>(), 4);
}

#[test]
fn a_warning_must_last_even_after_a_long_operation() {
    let mut run = Run::new();
    run.silent(600, &[down("m1").coded("MasterDown", Severity::Info)]);
    assert_eq!(run.during(30, &[down("m1")]), ["625 +m1"]);
}

#[test]
fn applications_crowd_out_nothing() {
    let mut run = Run::new();
    let mut all: Vec<Finding> = (0..300).map(|it| down(&it.to_string()).coded("App", Severity::Warning)).collect();
    run.silent(30, &all);
    all.push(down("m1"));
    assert_eq!(run.during(30, &all), ["55 +m1"]);
    assert_eq!(run.tracker.incidents().count(), MAX_INCIDENTS + 1);
}

fn full(workloads: &[&str]) -> Finding {
    let finding = Finding::new(Area::Workloads, workloads.join(","), "").coded("NoCapacity", Severity::Critical);
    let mut finding = finding.affecting(workloads.iter().map(|it| (*it).to_owned()));
    finding.impact = workloads.join(",");
    finding
}

#[test]
fn a_further_workload_is_told_once_however_often_its_pods_are_replaced() {
    let mut run = Run::new();
    run.during(30, &[full(&["test"])]);
    run.change_leader();
    assert_eq!(run.during(30, &[full(&["shop"])]), ["55 +shop"]);
    for _ in 0..3 {
        run.silent(60, &[full(&["test"])]);
        run.silent(60, &[full(&["shop", "test"])]);
    }
    run.silent(1_000, &[full(&["test"])]);
    assert_eq!(run.during(30, &[full(&["shop", "test"])]).len(), 1);
}

#[test]
fn a_further_line_and_an_object_beyond_the_stored_ones_are_news() {
    let many = |range: std::ops::Range<u32>| unready(&[]).shared_by(range.map(|it| it.to_string()));
    let mut run = Run::new();
    run.during(30, &[many(100..300), down("m1")]);
    run.silent(30, &[many(101..300), down("m1")]);
    assert_eq!(run.during(30, &[many(101..301), down("m1")]).len(), 1);
    assert_eq!(run.during(30, &[many(101..301), down("m1"), down("m1")]), ["115 +m1; m1"]);
}

#[test]
fn a_renamed_pod_is_no_news() {
    let mut run = Run::new();
    let sent = ["a", "b"].map(|pod| run.during(3_700, &[unready(&[pod]).coded(OF_PODS, Severity::Info)]).len());
    assert_eq!(sent, [1, 0]);
}

#[test]
fn a_planned_absence_is_only_recorded_until_it_is_overdue() {
    let (mut run, mut planned) = (Run::new(), down("m1").coded("MasterDown", Severity::Info));
    planned.planned = true;
    run.silent(1_800, &[planned]);
    assert_eq!(run.timeline, ["00:00 m1 None"]);
    assert_eq!(run.during(30, &[down("m1")]), ["1825 +m1"]);
}

#[test]
fn each_alert_is_resolved_with_the_labels_that_it_fired_with() {
    let mut run = Run { is_receiver_down: true, ..Run::new() };
    run.silent(30, &[unready(&["a"])]);
    assert!(run.tracker.next_alert("w", |_, _| true, run.now.time).is_some(), "its response is lost");
    run.change_leader();
    run.silent(30, &[unready(&["a", "b"]).coded("NodeNotReady", Severity::Critical)]);
    assert_eq!(run.alerts("w"), ["+NodeNotReady critical Some(1) 0", "-NodeNotReady warning Some(0) 0"]);
    // While the webhook is down, the problem shrinks, and ends twice.
    for _ in 0..2 {
        run.silent(30, &[unready(&["a"])]);
        run.silent(30, &[]);
    }
    run.silent(30, &[unready(&["a"])]);
    assert_eq!(run.alerts("w"), ["-NodeNotReady critical Some(1) 0", "+NodeNotReady warning Some(0) 0"]);
}

#[test]
fn what_0_4_0_has_sent_is_not_repeated_and_is_resolved_in_its_group() {
    let (mut run, both) = (Run::new(), [down("m1"), full(&["test"])]);
    run.during(30, &both);
    for open in run.tracker.open.values_mut() {
        open.incident.extent = None;
    }
    run.change_leader();
    run.silent(60, &both);
    assert_eq!(run.alerts("r"), [""; 0]);
    run.is_receiver_down = true;
    run.silent(30, &[down("m1"), full(&["shop", "test"])]);
    assert_eq!(run.alerts("r"), ["+NoCapacity critical Some(1) 0", "-NoCapacity critical None 1"]);
    run.silent(30, &[]);
    assert_eq!(run.alerts("r"), ["-NoCapacity critical Some(1) 0", "-MasterDown warning None 0"]);
}

#[test]
fn a_webhook_that_becomes_grouped_is_left_with_no_alert_outside_the_group() {
    let mut run = Run { is_receiver_down: true, ..Run::new() };
    run.silent(30, &[down("m1"), down("m2")]);
    assert_eq!(run.alerts("r").len(), 2);
    run.silent(30, &[down("m1")]);
    run.change_leader();
    let mut resolved = Vec::new();
    while let Some((message, step)) = run.tracker.next_ungrouped_alert("r", run.now.time) {
        resolved.push(format!("{} {:?}", message.resolved[0].0.subject, message.escalation));
        run.tracker.mark_alert_sent("r", &step);
    }
    assert_eq!(resolved, ["m2 Some(0)", "m1 Some(0)"]);
    run.is_receiver_down = false;
    assert_eq!(run.during(30, &[down("m1")]), ["60 +m1"]);
    // Without the option again, it is resolved in the group.
    run.is_receiver_down = true;
    run.silent(30, &[]);
    assert_eq!(run.alerts("r"), ["-MasterDown warning None 0"]);
}
