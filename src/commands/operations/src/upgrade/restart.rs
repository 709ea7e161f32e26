//! Restarts one service, and waits until it is healthy or has rolled back.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_upgrade::{Action, Report, TrialState};
use tokio::time::Instant;

use super::api::{self, Api};
use super::error::UpgradeError;
use super::plan::{self, Kind, Method, Service, Step};

/// How long a service must stay healthy. Load balancers notice its return meanwhile.
const STABLE: Duration = Duration::from_secs(5);
/// For the old process to stop, and for a rollback, on top of the timeout.
const GRACE: Duration = Duration::from_mins(2);

/// Takes a step from the state `before`, and returns the report of the healthy service.
pub async fn take(
    api: &Api,
    service: &Service,
    before: &Report,
    step: &Step,
    seconds: u32,
) -> Result<Report, UpgradeError> {
    let (sha256, instance) = (step.sha256.clone(), before.instance.clone());
    let action = match step.method {
        Method::Try => Some(Action::Try { sha256, instance, seconds }),
        Method::Restart => Some(Action::Restart(instance)),
        Method::Confirm => None,
    };
    if let Some(action) = &action
        && let Err(error) = api.act(service, action).await
        // It may have stopped before it could respond.
        && !api::is_lost(&error)
    {
        return Err(api::failed(service, &error));
    }
    let stopping = action.is_some().then_some(before.instance.as_str());
    await_healthy(api, service, stopping, step, Duration::from_secs(seconds.into()) + GRACE).await?;
    api.act(service, &Action::Confirm(step.sha256.clone())).await.map_err(|error| api::failed(service, &error))
}

async fn await_healthy(
    api: &Api,
    service: &Service,
    stopping: Option<&str>,
    step: &Step,
    timeout: Duration,
) -> Result<(), UpgradeError> {
    let deadline = Instant::now() + timeout;
    let mut healthy_since: Option<(String, Instant)> = None;
    let mut pace = Pace::quick();
    loop {
        let healthy = match api.poll(service).await {
            Err(error) => Err(api::explain(&error)),
            Ok(report) if Some(report.instance.as_str()) == stopping => Err("it has not restarted".to_owned()),
            Ok(report) if report.running != step.sha256 => return Err(wrong_binary(api, service, report).await),
            Ok(report) => check(api, service, &report).await.map(|()| report.instance),
        };
        match healthy {
            Ok(instance) => {
                let unbroken = healthy_since.take().filter(|(known, _)| *known == instance);
                let since = unbroken.map_or_else(Instant::now, |(_, since)| since);
                if since.elapsed() >= STABLE {
                    return Ok(());
                }
                healthy_since = Some((instance, since));
            }
            Err(problem) if Instant::now() >= deadline => {
                let reason = format!("the upgrade has stopped, because the service did not come back: {problem}");
                return Err(UpgradeError::Member { member: service.to_string(), reason });
            }
            Err(_) => healthy_since = None,
        }
        pace.pause().await;
    }
}

/// Fails unless the service and the cluster both say that it works.
async fn check(api: &Api, service: &Service, report: &Report) -> Result<(), String> {
    if let Some(problem) = &report.unready {
        return Err(problem.clone());
    }
    let problem = match service.kind {
        Kind::Master => api.status().await.map(|mut status| {
            status.members.retain(|member| member.name == service.name);
            plan::health_problem(&status)
        }),
        Kind::Node => {
            let node = api.node(&service.name).await;
            node.map(|node| (!api::is_ready(&node)).then(|| "its Node is not Ready".to_owned()))
        }
    };
    problem.map_err(|error| api::explain(&error))?.map_or(Ok(()), Err)
}

async fn wrong_binary(api: &Api, service: &Service, report: Report) -> UpgradeError {
    let member = service.to_string();
    // The failure is reported with or without its log.
    let log = api.act(service, &Action::Log).await.map(|report| report.log).unwrap_or_default();
    let Some(TrialState::RolledBack(reason)) = report.trial.map(|trial| trial.state) else {
        let reason = format!("it came back with another binary, {}: see its journal", report.running.short());
        return UpgradeError::Member { member, reason };
    };
    let mut indented = String::new();
    for line in log.lines() {
        indented.push_str("\n  | ");
        indented.extend(line.chars().filter(|character| !character.is_control()));
    }
    UpgradeError::RolledBack { member, reason, log: indented }
}
