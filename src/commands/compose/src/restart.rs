//! What follows a failure: `restart`, `deploy.restart_policy` and `update_config.failure_action`.

use serde_json::{Value, json};

use crate::Error;
use crate::node::Node;
use crate::project::Project;

/// Tells the agent which exits are final. A Deployment's Pods can only have the policy `Always`.
pub const ANNOTATION: &str = "barque.dev/restart";
/// Keys below `deploy` that show a file to be written for Swarm.
const STACK_KEYS: [&str; 5] = ["mode", "replicas", "placement", "update_config", "restart_policy"];
/// How long a release must stay healthy without `monitor`.
const MONITOR_SECONDS: u64 = 15;
const MAX_MONITOR_SECONDS: u64 = 3_600;
/// Exit codes of a container that Docker killed, stopped, or lost with its machine.
const INTERRUPTED: [u8; 3] = [137, 143, 255];
/// Retries of an interrupted Job. A task can also exit with those codes by itself.
const INTERRUPTIONS: u32 = 3;

/// When a container that has exited starts again.
#[derive(Clone, Copy)]
pub enum Restart {
    Always,
    Never,
    /// With the most restarts, if they are limited.
    OnFailure(Option<u32>),
}

/// Whether the project is a Swarm stack, whose services restart by default.
pub fn is_stack(project: &Project<'_>) -> bool {
    let mut services = project.root.value["services"].as_object().into_iter().flatten();
    services.any(|(_, service)| STACK_KEYS.into_iter().any(|key| !service["deploy"][key].is_null()))
}

impl Restart {
    pub fn read(service: &Node<'_>, is_stack: bool, is_job: bool) -> Result<Self, Error> {
        let policy = service.get("deploy").get("restart_policy");
        let restart = policy.get("condition").or(service.get("restart"));
        let on_failure = |most: Option<u32>| Self::OnFailure(most.filter(|most| *most > 0));
        Ok(match restart.text()?.unwrap_or_default() {
            "" if is_stack => Self::Always,
            "" | "no" | "none" | "false" => Self::Never,
            "always" | "unless-stopped" | "any" => {
                if is_job {
                    restart.skip("a Job is restarted only if it fails");
                }
                Self::Always
            }
            "on-failure" => on_failure(policy.get("max_attempts").number()?),
            other => match other.strip_prefix("on-failure:").and_then(|most| most.parse::<u32>().ok()) {
                Some(most) => on_failure(Some(most)),
                None => {
                    restart.skip("expected no, always, unless-stopped or on-failure[:N]; it is always restarted");
                    Self::Always
                }
            },
        })
    }

    /// Applies the policy to the Pod template of a Deployment or DaemonSet.
    pub fn annotate(self, template: &mut Value) {
        let text = match self {
            Self::Always => return,
            Self::Never => "no".to_owned(),
            Self::OnFailure(None) => "on-failure".to_owned(),
            Self::OnFailure(Some(most)) => format!("on-failure:{most}"),
        };
        template["metadata"]["annotations"][ANNOTATION] = json!(text);
    }

    /// Applies the policy to a Job's spec.
    pub fn limit_job(self, spec: &mut Value) {
        let (policy, retries) = match self {
            Self::Always => ("OnFailure", None),
            Self::OnFailure(most) => ("OnFailure", most),
            Self::Never => {
                spec["podFailurePolicy"] = json!({"rules": [
                    {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
                    {"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": INTERRUPTED}},
                ]});
                ("Never", Some(INTERRUPTIONS))
            }
        };
        spec["template"]["spec"]["restartPolicy"] = json!(policy);
        spec["backoffLimit"] = json!(retries);
    }
}

/// The seconds for which an update is watched, if its failure is to be rolled back.
pub fn rollback(update: &Node<'_>) -> Result<Option<u64>, Error> {
    let action = update.get("failure_action");
    match action.text()? {
        Some("rollback") => {
            let monitor = update.get("monitor");
            let seconds = monitor.seconds()?.unwrap_or(MONITOR_SECONDS);
            if seconds > MAX_MONITOR_SECONDS {
                monitor.warn("a release is watched for at most one hour");
            }
            return Ok(Some(seconds.min(MAX_MONITOR_SECONDS)));
        }
        None | Some("pause") => {}
        Some("continue") => action.skip("a rollout waits while its new Pods are not ready"),
        Some(other) => return Err(action.error(format!("expected pause, rollback or continue, found {other:?}"))),
    }
    Ok(None)
}
