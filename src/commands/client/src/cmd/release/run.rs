//! `barque run`: the life of a one-off Pod.

use std::error::Error;
use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::releases::status::title;
use barque_api::compose::ONE_OFF;
use barque_api::k8s_openapi::jiff::{SignedDuration, Timestamp};
use barque_api::world::World;
use barque_process::errln;
use barque_process::errors::chain;
use clap::Args;
use reqwest::Method;
use serde_json::Value;

use super::api::{seconds, update};
use super::objects::{Release, Scope, list, pod_path, text};
use super::one_off::{self, Overrides};
use super::poll::Poll;
use super::streams::{Exited, StreamArgs, StreamError, Streams};
use super::terminal::interruption;
use crate::cmd::remedy::Remedy;

/// A wait that deserves an explanation.
const SLOW: Duration = Duration::from_secs(3);
/// Rides out an election.
const PERSISTENT: Options<'static> = Options::new(Duration::from_secs(10), Duration::from_secs(20)).repeatable();
/// How long the log of a Pod stays whose command lost its connection.
const KEEP: SignedDuration = SignedDuration::from_hours(24);

/// Arguments of `barque run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The Compose service or workload.
    service: String,
    /// The release [default: the current directory's project].
    #[arg(long, value_name = "NAME")]
    release: Option<String>,
    /// How long the container may take to start.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = seconds)]
    timeout: u64,
    /// Remove the container afterwards, as is always done.
    #[arg(long)]
    rm: bool,
    #[command(flatten)]
    streams: StreamArgs,
    #[command(flatten)]
    overrides: Overrides,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error("the container could not run: {0}")]
    Failed(String),
    #[error("the container was told to stop, so it may not have finished its work")]
    Stopped,
    #[error("timed out: {0}")]
    TimedOut(String),
    #[error(
        "the Pod is left to finish; see `{remedy}`",
        remedy = Remedy::new("kubectl -n {} logs -f {}", &[.namespace, .pod])
    )]
    Detached { namespace: String, pod: String, source: Box<RunError> },
}

#[derive(Debug, PartialEq)]
enum State {
    Waiting(String),
    Running,
    Exited(u8),
    /// It ended with 0, but had been told to stop.
    Stopped,
    Failed(String),
}

/// Whether the Pod was deleted or evicted, or its node has ended it.
fn was_stopped(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_string() || !text(pod, "/status/reason").is_empty()
}

fn state(pod: &Value) -> State {
    let explain = |it: &Value| it["message"].as_str().unwrap_or(text(it, "/reason")).replace(char::is_control, " ");
    let statuses = || list(pod, "/status/initContainerStatuses").iter().chain(list(pod, "/status/containerStatuses"));
    if let Some(own) = statuses().find(|it| it["name"] == pod["metadata"]["annotations"][ONE_OFF]) {
        let end = &own["state"]["terminated"];
        match end["exitCode"].as_i64() {
            Some(_) if end["reason"] == "StartError" => return State::Failed(explain(end)),
            Some(0) if was_stopped(pod) => return State::Stopped,
            Some(code) => return State::Exited(u8::try_from(code).unwrap_or(u8::MAX)),
            None if own["state"]["running"].is_object() => return State::Running,
            None => {}
        }
    }
    if one_off::has_ended(pod) {
        return State::Failed(pod["status"]["message"].as_str().unwrap_or("an init container failed").to_owned());
    }
    let conditions = list(pod, "/status/conditions");
    let unscheduled = conditions.iter().find(|it| it["type"] == "PodScheduled" && it["status"] == "False");
    let why = unscheduled.or_else(|| statuses().find_map(|it| it["state"].get("waiting"))).map(explain);
    State::Waiting(why.unwrap_or_else(|| "no node has reported yet".to_owned()))
}

/// Waits until `wanted` accepts the exit code, which is `None` while the container runs. Says what it waits for.
async fn wait<T>(
    remote: &Remote,
    pod: &Value,
    timeout: Duration,
    wanted: impl Fn(Option<u8>) -> Option<T>,
) -> Result<T, RunError> {
    let (mut poll, mut last) = (Poll::new(timeout), String::new());
    while poll.again().await {
        let (found, why) = match state(&remote.json_with(Method::GET, &pod_path(pod), None, PERSISTENT).await?) {
            State::Failed(why) => return Err(RunError::Failed(why)),
            State::Stopped => return Err(RunError::Stopped),
            State::Waiting(why) => (None, why),
            State::Running => (wanted(None), "its node has reported no exit code".to_owned()),
            State::Exited(code) => (wanted(Some(code)), String::new()),
        };
        if let Some(found) = found {
            return Ok(found);
        }
        if poll.elapsed() >= SLOW {
            poll.show(vec![why.clone()], |line| errln!("{}: {line}", title(pod)));
        }
        last = why;
    }
    Err(RunError::TimedOut(last))
}

/// Confines a created Pod, lets it start, and returns its exit code.
async fn follow(
    remote: &Remote,
    workload: &Value,
    pod: &Value,
    streams: Streams,
    timeout: Duration,
) -> Result<u8, RunError> {
    let namespace = text(pod, "/metadata/namespace").to_owned();
    let policies = format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/networkpolicies");
    for policy in one_off::policies(workload, pod, list(&remote.json(Method::GET, &policies, None).await?, "/items")) {
        remote.json(Method::POST, &policies, Some(&policy)).await?;
    }
    let open_gate = |pod: &mut Value| {
        if let Some(gates) = pod["spec"]["schedulingGates"].as_array_mut() {
            gates.retain(|gate| gate["name"] != ONE_OFF);
        }
    };
    update(remote, &pod_path(pod), "barque-run", open_gate).await?;
    // A master's failure must not kill a migration.
    let detached = |error: RunError| RunError::Detached {
        namespace: namespace.clone(),
        pod: text(pod, "/metadata/name").to_owned(),
        source: Box::new(error),
    };
    match wait(remote, pod, timeout, |_| Some(())).await {
        Err(error @ RunError::Call(_)) => return Err(detached(error)),
        started => started?,
    }
    match streams.connect(remote, pod, text(pod, "/metadata/annotations/barque.dev~1one-off"), None, &[]).await {
        Ok(_) => match wait(remote, pod, timeout, |code| code).await {
            Err(RunError::Stopped) => Err(RunError::Stopped),
            ended => ended.map_err(detached),
        },
        Err(error @ StreamError::Local(_)) => Err(error.into()),
        Err(error) => Err(detached(error.into())),
    }
}

/// Never forced: a twin may start only once the node has stopped it.
async fn delete(remote: &Remote, pod: &Value) {
    match remote.json_with(Method::DELETE, &pod_path(pod), None, PERSISTENT).await {
        Ok(_) | Err(CallError::Refused { code: 404, .. }) => {}
        Err(error) => errln!("Warning: cannot delete {}: {}", title(pod), chain(&error)),
    }
}

fn is_leftover(pod: &Value, now: Timestamp) -> bool {
    let finished = text(pod, "/status/containerStatuses/0/state/terminated/finishedAt").parse::<Timestamp>();
    pod["metadata"]["labels"][ONE_OFF].is_string()
        && one_off::has_ended(pod)
        && finished.is_ok_and(|time| now.duration_since(time) > KEEP)
}

/// Runs the command.
pub async fn run(args: RunArgs) -> Result<(), Box<dyn Error>> {
    let release = Release::find(&args.scope, args.release.as_deref()).await?;
    let (remote, world, streams) = (&release.remote, World::system(), args.streams.resolve(true));
    let workloads = release.workloads(std::slice::from_ref(&args.service)).await?;
    // The Jobs of a service's earlier definitions stay until they are pruned.
    let workload = workloads
        .iter()
        .max_by_key(|it| (release.health(it).is_some(), text(it, "/metadata/creationTimestamp").to_owned()));
    let workload = workload.expect("an unknown name is an error");
    let pod = args.overrides.pod(workload, &world.new_uid()[..8], streams)?;
    let pods = format!("/api/v1/namespaces/{}/pods", text(&pod, "/metadata/namespace"));
    let others = remote.json(Method::GET, &pods, None).await?;
    one_off::refuse_twin(workload, &pod, list(&others, "/items"))?;
    for leftover in list(&others, "/items").iter().filter(|it| is_leftover(it, world.now())) {
        delete(remote, leftover).await;
    }
    let interrupted = interruption()?;
    let pod = remote.json_with(Method::POST, &pods, Some(&pod), PERSISTENT.with_key(&world.new_uid())).await?;
    let outcome = tokio::select! {
        biased;
        code = interrupted => Ok(code),
        outcome = follow(remote, workload, &pod, streams, Duration::from_secs(args.timeout)) => outcome,
    };
    if !matches!(outcome, Err(RunError::Detached { .. })) {
        delete(remote, &pod).await;
    }
    Ok(Exited::check(outcome?)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_container_itself_gives_an_exit_code() {
        let of = |name: &str, state: Value| json!({"containerStatuses": [{"name": name, "state": state}]});
        let why = "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector.";
        let unscheduled = json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": why}]});
        let mut interrupted = of("db", json!({"terminated": {"exitCode": 0}}));
        interrupted["reason"] = json!("Interrupted");
        for (status, expected) in [
            (unscheduled, State::Waiting(why.into())),
            (of("db", json!({"waiting": {"reason": "WaitingForTwin"}})), State::Waiting("WaitingForTwin".into())),
            (
                of("db", json!({"waiting": {"message": "no image selector"}})),
                State::Waiting("no image selector".into()),
            ),
            (of("db", json!({"running": {}})), State::Running),
            (of("db", json!({"terminated": {"exitCode": 256}})), State::Exited(255)),
            (
                of("db", json!({"terminated": {"exitCode": 128, "reason": "StartError", "message": "x"}})),
                State::Failed("x".into()),
            ),
            (of("proxy", json!({"terminated": {"exitCode": 0}})), State::Waiting("no node has reported yet".into())),
            (of("db", json!({"terminated": {"exitCode": 0}})), State::Exited(0)),
            (interrupted, State::Stopped),
            (json!({"phase": "Failed", "message": "evicted"}), State::Failed("evicted".into())),
        ] {
            assert_eq!(state(&json!({"metadata": {"annotations": {ONE_OFF: "db"}}, "status": status})), expected);
        }
    }
}
