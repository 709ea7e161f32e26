//! `barque cluster rotate-keys` and `rotate-ca`. Each request has a master take the next small step.

use std::error::Error;
use std::time::Duration;

use barque_admin::authority::OLD_KUBECONFIG_CAUSE;
use barque_admin::call::{CallError, Reply};
use barque_admin::findings::{Area, Finding};
use barque_admin::messages::{Kubeconfig, Rotation};
use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::{GetCa, GetFullStatus, RotateCa, RotateKeys, Route};
use barque_operations::{Reporter, in_turn};
use barque_process::errors::chain;
use barque_process::outln;
use reqwest::Method;
use serde::Deserialize as _;
use tokio::time::{Instant, sleep};

use crate::cmd::output::Output;
use crate::cmd::remedy::Remedy;

/// A step that takes longer needs somebody.
const STEP_TIMEOUT: Duration = Duration::from_mins(30);
/// Longer than the resync period of the controller that publishes the CA.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(90);
/// For agents to write a changed ConfigMap into their Pods' volumes.
const PROJECTION_DELAY: Duration = Duration::from_secs(3);
/// For the backup that follows a rotation.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(15);
const ROOT_CAS: &str = "/api/v1/configmaps?fieldSelector=metadata.name%3Dkube-root-ca.crt";

/// Asks for one step after another, and returns the last response.
async fn follow<R: Route<Response = Rotation>>(
    remote: &Remote,
    output: Output,
    step: impl Fn(bool) -> R,
) -> Result<Reply<Rotation>, Box<dyn Error>> {
    let mut outcome = Ok(in_turn(&output, async || remote.call(step(true)).await).await?);
    let (mut last, mut since) = (String::new(), Instant::now());
    let mut pace = Pace::slow();
    loop {
        match outcome {
            Ok(reply) => {
                if reply.body.progress != last {
                    output.relay(&reply.body.progress);
                    (last, since) = (reply.body.progress.clone(), Instant::now());
                }
                if reply.body.done {
                    return Ok(reply);
                }
            }
            // A master that restarts, or a change of leader.
            Err(CallError::Http { .. } | CallError::Refused { code: 429 | 500.., .. }) => {}
            Err(error) => return Err(error.into()),
        }
        if since.elapsed() > STEP_TIMEOUT {
            let status = Remedy::new("barque cluster status", &[]);
            return Err(format!("{last}: timed out; check `{status}`, then run this again to resume").into());
        }
        pace.pause().await;
        outcome = remote.call(step(false)).await;
    }
}

fn finish(output: Output, reply: &Reply<Rotation>) {
    if output == Output::Json {
        outln!("{:#}", reply.json);
    }
    for left in reply.body.left.iter().flatten() {
        output.relay(format!("next step: {left}"));
    }
}

/// A rotation does not wait for a bucket that fails, so the user must hear of it.
async fn check_off_site(remote: &Remote, output: Output) {
    let deadline = Instant::now() + UPLOAD_TIMEOUT;
    let mut pace = Pace::slow();
    while let Ok(status) = remote.call(GetFullStatus { full: true, bucket: false }).await {
        let mut findings = status.body.health.into_iter().flat_map(|health| health.findings);
        let Some(finding) = findings.find(|finding| finding.area == Area::OffSite) else { return };
        if Instant::now() >= deadline {
            let Finding { problem, remedy, .. } = finding;
            return output.warn(&format!("no backup with the new keys may be in the bucket: {problem}; {remedy}"));
        }
        pace.pause().await;
    }
}

pub async fn keys(remote: &Remote, output: Output, without: &[String]) -> Result<(), Box<dyn Error>> {
    finish(output, &follow(remote, output, |begin| RotateKeys { begin, without: without.join(",") }).await?);
    check_off_site(remote, output).await;
    Ok(())
}

async fn ca_step(remote: &Remote, output: Output) -> Result<Reply<Rotation>, Box<dyn Error>> {
    let body = Kubeconfig::deserialize(remote.certificates())?;
    follow(remote, output, |begin| RotateCa { begin, body: body.clone() }).await
}

/// One of the three steps.
pub async fn ca(remote: &Remote, output: Output) -> Result<(), Box<dyn Error>> {
    finish(output, &ca_step(remote, output).await?);
    check_off_site(remote, output).await;
    Ok(())
}

/// All steps that are left. The kubeconfig is read again for each, because a master renews it in between.
pub async fn whole_ca(connection: &RemoteArgs, output: Output) -> Result<(), Box<dyn Error>> {
    let mut waiting_since: Option<Instant> = None;
    let mut pace = Pace::slow();
    loop {
        let remote = Remote::open(connection)?;
        match ca_step(&remote, output).await {
            Ok(reply) if reply.body.left.as_ref().is_none_or(Vec::is_empty) => {
                finish(output, &reply);
                output.note(
                    "next step: replace the copies of kubeconfigs, grant access again, create new join tokens, and \
                     give ca.crt to load balancers, Prometheus and other clients",
                );
                output.note("next step: restart the workloads that call the API, such as operators");
                check_off_site(&remote, output).await;
                return Ok(());
            }
            Ok(_) => {
                waiting_since = None;
                if let Err(error) = await_pods(&remote).await {
                    output.warn(&format!("Pods may not have the new CA yet: {}", chain(&*error)));
                }
            }
            Err(error)
                if is_stale_kubeconfig(&*error) && waiting_since.is_none_or(|it| it.elapsed() < STEP_TIMEOUT) =>
            {
                if waiting_since.is_none() {
                    output
                        .note("waiting for a kubeconfig with the new CA: unless a master renews yours, copy it again");
                    waiting_since = Some(Instant::now());
                }
                pace.pause().await;
            }
            Err(error) => return Err(error),
        }
    }
}

fn is_stale_kubeconfig(error: &(dyn Error + 'static)) -> bool {
    let Some(CallError::Refused { code: 409, status, .. }) = error.downcast_ref::<CallError>() else {
        return false;
    };
    status["details"]["causes"].as_array().into_iter().flatten().any(|cause| cause["reason"] == OLD_KUBECONFIG_CAUSE)
}

/// Waits until every namespace has the CAs that the masters trust.
async fn await_pods(remote: &Remote) -> Result<(), Box<dyn Error>> {
    let (trusted, deadline) = (remote.stream(GetCa {}).await?.text().await?, Instant::now() + PUBLISH_TIMEOUT);
    let mut pace = Pace::slow();
    loop {
        let list = remote.json(Method::GET, ROOT_CAS, None).await?;
        let mut all = list["items"].as_array().into_iter().flatten();
        let Some(late) = all.find(|it| it["data"]["ca.crt"] != trusted.as_str()) else { break };
        if Instant::now() >= deadline {
            return Err(
                format!("kube-root-ca.crt is outdated in the namespace {}", late["metadata"]["namespace"]).into()
            );
        }
        pace.pause().await;
    }
    sleep(PROJECTION_DELAY).await;
    Ok(())
}
