//! One round: a fault, and the wait until every workload runs exactly once again.

use std::time::Duration;

use barque_chaos::history::Violation;
use barque_tests::engine::{self, HOST};
use barque_tests::hosts::Daemon;
use barque_tests::wait::poll;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::check::{Container, Process, has_condition, name_of};
use super::node::Node;
use super::plan::{Fault, Round};
use super::workload::{Kind, Workload};
use crate::failure::{Harness, violation};

/// Added to the quiet time before a fault: a container that is interrupted again within 5 s rightly backs off.
const REST: Duration = Duration::from_secs(4);
/// For the report of a copy, and for the time that the agent would need to remove it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the agent runs between restarts, so that some of them meet a start.
const AGENT_LIFETIMES: [Duration; 3] =
    [Duration::from_millis(400), Duration::from_millis(900), Duration::from_millis(1400)];

/// Plays a round on a node that has settled.
pub async fn play(node: &mut Node, round: &Round) -> Harness<Vec<Violation>> {
    sleep(REST).await;
    let before = node.seen.processes.clone();
    let mut spared = before.clone();
    // These faults are about what a running agent does.
    let agent_down =
        round.agent_down && !matches!(round.fault, Fault::MissExit | Fault::Recreate | Fault::RestartAgent);
    if agent_down {
        node.note("stop the agent");
        node.hosts.stop(HOST, Daemon::Agent).await;
    }
    let mut found = match round.fault {
        Fault::Stop => by_hand(node, round, "stop", &mut spared).await,
        Fault::Kill => by_hand(node, round, "kill", &mut spared).await,
        Fault::Restart => by_hand(node, round, "restart", &mut spared).await,
        Fault::Start => by_hand(node, round, "start", &mut spared).await,
        Fault::Pause => by_hand(node, round, "pause", &mut spared).await,
        Fault::Remove => by_hand(node, round, "rm --force", &mut spared).await,
        Fault::RestartDocker | Fault::KillDocker => {
            restart_docker(node, round, &mut spared).await?;
            Vec::new()
        }
        Fault::RestartContainerd | Fault::StopContainerd => restart_containerd(node, round).await?,
        Fault::MissExit => {
            node.note("stop containerd");
            engine::stop_containerd(&node.hosts).await;
            let jobs = round.choose(running_jobs(node));
            finish(node, &jobs, &mut spared).await?;
            node.note("start containerd");
            engine::start_containerd(&node.hosts).await;
            node.hosts.until(HOST, "docker images --quiet").await;
            // Until Docker has fetched an exit, the Job's sandbox stays, which the check would call a second run.
            for process in before.iter().filter(|process| jobs.iter().any(|job| job.name() == process.workload)) {
                let id = &process.container;
                node.hosts.until(HOST, &format!("ids=$(docker ps --quiet --filter id={id}) && test -z \"$ids\"")).await;
            }
            Vec::new()
        }
        Fault::Recreate => recreate(node, round, &mut spared).await?,
        Fault::RestartAgent => {
            // Their successors are what starts.
            let jobs = running_jobs(node);
            finish(node, &jobs, &mut spared).await?;
            for lifetime in AGENT_LIFETIMES {
                node.note("restart the agent");
                node.hosts.stop(HOST, Daemon::Agent).await;
                node.hosts.start(HOST, Daemon::Agent);
                sleep(lifetime).await;
            }
            Vec::new()
        }
        Fault::ThreadDump => {
            let jobs = round.choose(running_jobs(node));
            for process in before.iter().filter(|process| jobs.iter().any(|job| job.name() == process.workload)) {
                node.note(&format!("docker kill --signal QUIT {:.12} ({})", process.container, process.workload));
                node.hosts.sh(HOST, &format!("docker kill --signal QUIT {}", process.container)).await.ok();
            }
            finish(node, &jobs, &mut spared).await?;
            Vec::new()
        }
    };
    if agent_down {
        node.note("start the agent");
        node.hosts.start(HOST, Daemon::Agent);
    }
    found.extend(node.settle(&spared).await?);
    if found.is_empty() { finish_interrupted_jobs(node, &before).await } else { Ok(found) }
}

async fn by_hand(node: &mut Node, round: &Round, verb: &str, spared: &mut Vec<Process>) -> Vec<Violation> {
    let state = if round.fault == Fault::Start { "exited" } else { "running" };
    let mut found = Vec::new();
    let candidates: Vec<Container> = node.seen.containers.iter().filter(|it| it.state == state).cloned().collect();
    let mut victims = round.choose(candidates);
    if round.fault != Fault::Start {
        // A second victim in one Pod could interrupt the replacement of the first.
        victims.sort_by_key(|victim| victim.pod.clone());
        victims.dedup_by(|one, other| one.pod == other.pod);
    }
    for victim in victims {
        // A start may be refused.
        let output = node.hosts.sh(HOST, &format!("docker {verb} {}", victim.id)).await;
        let command = format!("docker {verb} {:.12} ({}/{})", victim.id, victim.pod, victim.name);
        node.note(format!("{command} {}", output.stderr.lines().next().unwrap_or_default()).trim_end());
        let has_started = matches!(round.fault, Fault::Start | Fault::Restart) && output.status.success();
        if has_started {
            node.ended.push(victim.id.clone());
        }
        let Some(workload) = node.workloads.iter().find(|it| it.owns(&victim.pod)) else { continue };
        if has_started && !workload.has_sandbox_container {
            found.push(violation("started-again", format!("{command} was not refused")));
        }
        if !matches!(round.fault, Fault::Start | Fault::Pause) {
            spared.retain(|process| process.workload != workload.name());
        }
    }
    found
}

fn running_jobs(node: &Node) -> Vec<Workload> {
    node.workloads.iter().filter(|workload| workload.is_running_job()).cloned().collect()
}

async fn finish(node: &mut Node, jobs: &[Workload], spared: &mut Vec<Process>) -> Harness<()> {
    for job in jobs {
        node.finish(job).await?;
        spared.retain(|process| process.workload != job.name());
    }
    Ok(())
}

/// The copy must be reported and left alone. It only sleeps, so that the claim's log stays that of the Pod.
async fn recreate(node: &Node, round: &Round, spared: &mut Vec<Process>) -> Harness<Vec<Violation>> {
    let databases = node.workloads.iter().filter(|workload| workload.kind == Kind::Database).map(Workload::name);
    let database = round.choose(databases.collect()).pop().ok_or("there is no database")?;
    let at = spared.iter().position(|process| process.workload == database).ok_or("a database has no process")?;
    let old = spared.remove(at).container;
    node.note(&format!("recreate {old:.12} ({database})"));
    let inspected: Value = serde_json::from_str(&node.hosts.sh(HOST, &format!("docker inspect {old}")).await.ok())?;
    let (name, mut copy) = (inspected[0]["Name"].as_str().unwrap_or_default(), inspected[0]["Config"].clone());
    copy["HostConfig"] = inspected[0]["HostConfig"].clone();
    (copy["Entrypoint"], copy["Cmd"]) = (json!(["sleep"]), json!(["1000000"]));
    // Docker reports the sandbox's host name, and refuses one for a container that joins another's network.
    if copy["HostConfig"]["NetworkMode"].as_str().is_some_and(|mode| mode.starts_with("container:")) {
        copy["Hostname"] = json!("");
    }
    let name = name.trim_start_matches('/');
    let script = format!(
        "set -e; docker stop {old}; docker rename {old} {name}-old
        curl -sS --fail-with-body --noproxy '*' --unix-socket /run/docker.sock -H 'Content-Type: application/json' -d @- \
            'http://localhost/containers/create?name={name}' <<'COPY'\n{copy}\nCOPY
        docker start {name}; docker rm {old}"
    );
    node.hosts.sh(HOST, &script).await.ok();
    let reported = poll(REPORT_TIMEOUT, Duration::from_secs(1), || async {
        let object = node.hosts.get(&format!("/api/v1/nodes/{HOST}")).await?;
        if has_condition(&object, "ForeignWriter") { Ok(()) } else { Err("the node does not report it".to_owned()) }
    });
    let mut found = Vec::new();
    if reported.await.is_err() {
        found.push(violation("unreported-writer", format!("the copy of {database} is not reported")));
    }
    if node.hosts.sh(HOST, &format!("docker ps --quiet --filter 'name={name}$'")).await.ok().trim().is_empty() {
        found.push(violation("touched-copy", format!("the copy of {database} was stopped or removed")));
    }
    node.hosts.sh(HOST, &format!("docker rm --force {name}")).await.ok();
    Ok(found)
}

async fn restart_docker(node: &mut Node, round: &Round, spared: &mut Vec<Process>) -> Harness<()> {
    if round.fault == Fault::KillDocker {
        node.note(&format!("kill dockerd, which has live-restore={}", node.live_restore));
        engine::kill_docker(&node.hosts).await;
    } else {
        node.note(&format!("stop dockerd, which has live-restore={}", node.live_restore));
        engine::stop_docker(&node.hosts).await;
    }
    if node.live_restore && round.live_restore {
        let jobs = round.choose(running_jobs(node));
        finish(node, &jobs, spared).await?;
    } else {
        spared.clear();
    }
    node.note(&format!("start dockerd with live-restore={}", round.live_restore));
    engine::start_docker(&node.hosts, round.live_restore);
    node.live_restore = round.live_restore;
    Ok(())
}

async fn restart_containerd(node: &Node, round: &Round) -> Harness<Vec<Violation>> {
    node.note("stop containerd");
    engine::stop_containerd(&node.hosts).await;
    if round.fault == Fault::StopContainerd {
        sleep(round.outage).await;
    }
    let pods = node.web_pods().await?;
    node.note("start containerd");
    engine::start_containerd(&node.hosts).await;
    // Docker reconnects with a back-off of its own.
    node.hosts.until(HOST, "docker images --quiet").await;
    let unready = pods.iter().filter(|pod| pod["status"]["containerStatuses"][0]["ready"] != true);
    Ok(unready
        .map(|pod| violation("failed-probe", format!("{} was not ready without containerd", name_of(pod))))
        .collect())
}

/// Shows that they can still complete, and keeps a Job's back-off between Pods from growing.
async fn finish_interrupted_jobs(node: &mut Node, before: &[Process]) -> Harness<Vec<Violation>> {
    let mut spared = node.seen.processes.clone();
    let is_gone = |old: &Process| spared.iter().all(|process| process.container != old.container);
    let was_interrupted = |job: &Workload| before.iter().any(|old| old.workload == job.name() && is_gone(old));
    let jobs: Vec<Workload> =
        node.workloads.iter().filter(|it| it.is_running_job() && was_interrupted(it)).cloned().collect();
    if jobs.is_empty() {
        return Ok(Vec::new());
    }
    finish(node, &jobs, &mut spared).await?;
    node.settle(&spared).await
}
