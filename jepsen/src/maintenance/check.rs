//! The checker: compares the host's processes, Docker's containers and the API with what should run. No I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::history::appends::TWO_WRITERS;
use barque_tests::cluster::is_ready;
use serde::Serialize;
use serde_json::Value;

use super::workload::Workload;
use crate::failure::violation;
use crate::observed::list;

const RUNS_TWICE: &str = "runs-twice";
const STAYS_PAUSED: &str = "stays-paused";
const NO_RECOVERY: &str = "no-recovery";
const FALSE_STATUS: &str = "false-status";

/// How long after a fault a kind of violation may still be seen.
pub fn tolerance(kind: &str) -> Duration {
    match kind {
        RUNS_TWICE => Duration::from_secs(15),
        STAYS_PAUSED => Duration::from_secs(80),
        NO_RECOVERY | FALSE_STATUS => Duration::from_secs(90),
        _ => Duration::ZERO,
    }
}

/// A workload's process, as the host's `/proc` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Process {
    pub workload: String,
    /// The id in its cgroup's path.
    pub container: String,
    pub pid: u32,
}

/// A Pod's container, as Docker lists it.
#[derive(Debug, Clone, Serialize)]
pub struct Container {
    pub id: String,
    pub state: String,
    pub pod: String,
    /// `POD` for a sandbox.
    pub name: String,
}

impl Container {
    pub fn is_alive(&self) -> bool {
        matches!(self.state.as_str(), "running" | "paused")
    }
}

/// One observation. Its parts are not read at the same instant.
#[derive(Debug, Default, Serialize)]
pub struct Seen {
    pub processes: Vec<Process>,
    pub containers: Vec<Container>,
    pub pods: Vec<Value>,
    pub jobs: Vec<Value>,
    pub node: Value,
    /// Web Pods that do not respond at the address in their status.
    pub unreachable: Vec<String>,
}

pub fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

pub fn has_condition(object: &Value, kind: &str) -> bool {
    list(&object["status"], "conditions").any(|it| it["type"] == kind && it["status"] == "True")
}

/// All that is wrong in an observation. The `spared` processes must still run, and the `ended` containers must not.
pub fn check(workloads: &[Workload], spared: &[Process], ended: &[String], seen: &Seen) -> Vec<Violation> {
    let mut found = Vec::new();
    for workload in workloads {
        check_count(workload, seen, &mut found);
        check_status(workload, seen, &mut found);
        for pod in seen.pods.iter().filter(|pod| workload.owns(name_of(pod))) {
            check_exits(workload, pod, &mut found);
        }
    }
    let runs = |id: &str| seen.processes.iter().any(|process| process.container == id);
    for process in spared.iter().filter(|process| !runs(&process.container)) {
        found.push(violation("needless-restart", format!("{} has lost its process", process.workload)));
    }
    for Container { id, state, pod, name } in seen.containers.iter().filter(|container| container.is_alive()) {
        if ended.contains(id) {
            found.push(violation(RUNS_TWICE, format!("{pod}/{name} runs for a second time")));
        } else if state == "paused" {
            found.push(violation(STAYS_PAUSED, format!("{pod}/{name} is paused")));
        } else if name != "POD" && !runs(id) {
            found.push(violation(NO_RECOVERY, format!("Docker runs {pod}/{name}, which has no workload's process")));
        }
    }
    for pod in &seen.unreachable {
        found.push(violation(FALSE_STATUS, format!("{pod} is ready, and does not respond at its address")));
    }
    if !is_ready(&seen.node) || has_condition(&seen.node, "Unfit") {
        found.push(violation(NO_RECOVERY, "the node is unfit or not ready".to_owned()));
    }
    found
}

fn check_count(workload: &Workload, seen: &Seen, found: &mut Vec<Violation>) {
    let (name, should_run) = (workload.name(), !workload.is_finished);
    let processes = seen.processes.iter().filter(|process| process.workload == name);
    let sandboxes = seen.containers.iter().filter(|it| it.name == "POD" && it.is_alive() && workload.owns(&it.pod));
    for (what, count, expected) in [
        ("processes", processes.count(), usize::from(should_run)),
        ("sandbox containers", sandboxes.count(), usize::from(should_run && workload.has_sandbox_container)),
    ] {
        if count != expected {
            let kind = if count > expected { RUNS_TWICE } else { NO_RECOVERY };
            found.push(violation(kind, format!("{name} has {count} {what} instead of {expected}")));
        }
    }
}

fn check_status(workload: &Workload, seen: &Seen, found: &mut Vec<Violation>) {
    let name = workload.name();
    let pods = seen.pods.iter().filter(|pod| workload.owns(name_of(pod)) && pod["status"]["phase"] != "Failed");
    let pods: Vec<&Value> = pods.collect();
    let has_succeeded = pods.iter().any(|pod| pod["status"]["phase"] == "Succeeded");
    let is_complete = seen.jobs.iter().any(|job| name_of(job) == name && has_condition(job, "Complete"));
    if !workload.is_finished && (has_succeeded || is_complete) {
        found.push(violation("false-success", format!("{name} has succeeded without doing its work")));
    }
    let is_true = match pods[..] {
        [_] if workload.is_finished => has_succeeded && is_complete,
        [pod] => {
            let main = &pod["status"]["containerStatuses"][0];
            let id = main["containerID"].as_str().and_then(|id| id.strip_prefix("docker://")).unwrap_or_default();
            is_ready(pod)
                && main["state"]["running"].is_object()
                && seen.processes.iter().any(|process| process.workload == name && process.container == id)
                && seen.containers.iter().any(|container| container.id == id && container.is_alive())
        }
        _ => false,
    };
    if !is_true {
        let expected = if workload.is_finished { "has completed its Job" } else { "is ready and names its process" };
        found.push(violation(FALSE_STATUS, format!("{name} should have one Pod, which {expected}")));
    }
}

/// No workload ends by itself, except for a Job that has done its work.
fn check_exits(workload: &Workload, pod: &Value, found: &mut Vec<Violation>) {
    let (name, status) = (name_of(pod), &pod["status"]);
    let mut blame = |detail: String| found.push(violation("blamed-application", detail));
    if status["phase"] == "Failed" && (status["reason"] != "Interrupted" || !has_condition(pod, "DisruptionTarget")) {
        blame(format!("{name} has failed without the reason Interrupted, or without DisruptionTarget"));
    }
    let main = &status["containerStatuses"][0];
    if main["state"]["waiting"]["reason"] == "CrashLoopBackOff" {
        blame(format!("{name} is in back-off"));
    }
    for state in ["state", "lastState"] {
        match main[state]["terminated"]["reason"].as_str() {
            None | Some("Interrupted" | "ContainerStatusUnknown") => {}
            Some("Completed") if workload.is_finished && state == "state" => {}
            Some(reason) => blame(format!("the {state} of {name} has the reason {reason}")),
        }
    }
}

/// Compares a claim's log with an earlier copy. Only with a sandbox container can a second writer start at all.
pub fn check_log(workload: &Workload, earlier: &str, log: &str) -> Option<Violation> {
    if !log.starts_with(earlier) {
        return Some(violation("lost-append", format!("the log of {} has lost lines", workload.name())));
    }
    let mut turns: Vec<&str> = log.lines().collect();
    turns.dedup();
    let is_interleaved = turns.iter().collect::<BTreeSet<_>>().len() < turns.len();
    (is_interleaved && !workload.has_sandbox_container)
        .then(|| violation(TWO_WRITERS, format!("two processes took turns in the log of {}", workload.name())))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::maintenance::workload::Kind;

    fn job(has_sandbox_container: bool, is_finished: bool) -> Workload {
        Workload { kind: Kind::Job("Never"), has_sandbox_container, generation: 0, is_finished }
    }

    fn process(workload: &str, container: &str) -> Process {
        Process { workload: workload.to_owned(), container: container.to_owned(), pid: 7 }
    }

    fn container(id: &str, name: &str) -> Container {
        Container { id: id.to_owned(), state: "running".to_owned(), pod: format!("{LIVE}-b"), name: name.to_owned() }
    }

    fn conditions(kind: &str) -> Value {
        json!([{"type": kind, "status": "True"}])
    }

    fn main_of(pod: &mut Value) -> &mut Value {
        &mut pod["status"]["containerStatuses"][0]
    }

    const LIVE: &str = "job-never-sandbox-0";
    const DONE: &str = "job-never-mounted-0";

    /// A Job that runs in its second Pod, and one that is complete.
    fn healthy() -> Seen {
        let pod = |name: String, status: Value| json!({"metadata": {"name": name}, "status": status});
        let ended = |reason: &str| json!([{"state": {"terminated": {"reason": reason}}}]);
        let running = json!({"phase": "Running", "conditions": conditions("Ready"),
            "containerStatuses": [{"containerID": "docker://new", "state": {"running": {}}}]});
        let failed = json!({"phase": "Failed", "reason": "Interrupted", "conditions": conditions("DisruptionTarget"),
            "containerStatuses": ended("Interrupted")});
        let succeeded = json!({"phase": "Succeeded", "containerStatuses": ended("Completed")});
        Seen {
            processes: vec![process(LIVE, "new")],
            containers: vec![container("new", "main"), container("sandbox", "POD")],
            pods: vec![
                pod(format!("{LIVE}-b"), running),
                pod(format!("{LIVE}-a"), failed),
                pod(format!("{DONE}-a"), succeeded),
            ],
            jobs: vec![json!({"metadata": {"name": DONE}, "status": {"conditions": conditions("Complete")}})],
            node: json!({"status": {"conditions": conditions("Ready")}}),
            unreachable: Vec::new(),
        }
    }

    #[track_caller]
    fn finds(expected: &[&str], plant: impl FnOnce(&mut Seen)) {
        let mut seen = healthy();
        plant(&mut seen);
        let found = check(&[job(true, false), job(false, true)], &[process(LIVE, "new")], &["ended".to_owned()], &seen);
        assert_eq!(found.iter().map(|violation| violation.kind).collect::<Vec<_>>(), expected, "{found:?}");
    }

    #[test]
    fn planted_processes_and_containers_are_found() {
        finds(&[], |_| {});
        finds(&[RUNS_TWICE], |seen| seen.processes.push(process(LIVE, "old")));
        finds(&[RUNS_TWICE], |seen| seen.processes.push(process(DONE, "old")));
        finds(&[RUNS_TWICE], |seen| seen.containers.push(container("old", "POD")));
        finds(&[RUNS_TWICE], |seen| seen.containers[1].id = "ended".to_owned());
        finds(&[NO_RECOVERY], |seen| seen.containers.push(container("old", "init")));
        finds(&[NO_RECOVERY], |seen| seen.containers.truncate(1));
        finds(&[STAYS_PAUSED], |seen| seen.containers[0].state = "paused".to_owned());
        finds(&[NO_RECOVERY, FALSE_STATUS, "needless-restart", NO_RECOVERY], |seen| seen.processes.clear());
    }

    #[test]
    fn planted_statuses_are_found() {
        finds(&[FALSE_STATUS], |seen| main_of(&mut seen.pods[0])["containerID"] = json!("docker://old"));
        finds(&[FALSE_STATUS], |seen| seen.pods[0]["status"]["conditions"] = json!([]));
        finds(&[FALSE_STATUS], |seen| seen.jobs.clear());
        finds(&[FALSE_STATUS], |seen| seen.unreachable.push("web".to_owned()));
        finds(&[NO_RECOVERY], |seen| seen.node = Value::Null);
        finds(&["false-success", FALSE_STATUS], |seen| seen.pods[1]["status"]["phase"] = json!("Succeeded"));
        finds(&["blamed-application"], |seen| seen.pods[1]["status"]["conditions"] = json!([]));
        finds(&["blamed-application"], |seen| {
            main_of(&mut seen.pods[0])["lastState"] = json!({"terminated": {"reason": "Completed"}});
        });
        finds(&[FALSE_STATUS, "blamed-application"], |seen| {
            main_of(&mut seen.pods[0])["state"] = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        });
    }

    #[test]
    fn planted_appends_are_found() {
        let kind = |has_sandbox_container: bool, log: &str| {
            let workload = Workload { kind: Kind::Database, ..job(has_sandbox_container, false) };
            check_log(&workload, "a\na\n", log).map(|violation| violation.kind)
        };
        assert_eq!(kind(false, "a\na\nb\nb\n"), None);
        assert_eq!(kind(false, "a\na\nb\na\n"), Some(TWO_WRITERS));
        assert_eq!(kind(true, "a\na\nb\na\n"), None);
        assert_eq!(kind(true, "b\n"), Some("lost-append"));
    }
}
