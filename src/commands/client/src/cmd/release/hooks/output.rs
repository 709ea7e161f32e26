//! Reads the end of a task's log with the user's rights, before a deletion policy or the Job removes the Pod.

use std::convert::Infallible;
use std::time::Duration;

use barque_admin::remote::{Remote, RemoteError};
use barque_api::failure_output::FailureOutput;
use barque_api::validation::Fields as _;
use barque_process::errors::chain;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::client::Client;

/// The node may be what has failed.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const FOLLOW_PERIOD: Duration = Duration::from_secs(2);

/// Whether a Job deletes its Pod when it fails, because that Pod has not ended.
fn deletes_pods(task: &Value) -> bool {
    let spec = &task["spec"];
    task["kind"] == "Job"
        && (spec["template"]["spec"]["restartPolicy"] == "OnFailure" || spec.given("activeDeadlineSeconds").is_some())
}

/// A Pod, the name of its container, and whether the log that matters is that of the previous run. A container that
/// has crashed comes before one that runs, and then the newest Pod.
fn suspect(pods: &[Value]) -> Option<(&Value, &str, bool)> {
    let mut found = Vec::new();
    for pod in pods {
        let status = &pod["status"];
        for container in status.list("initContainerStatuses").iter().chain(status.list("containerStatuses")) {
            let (now, before) = (&container["state"], &container["lastState"]);
            let previous = now["terminated"].is_null() && before["terminated"].is_object();
            let has_crashed = previous || now["terminated"].int("exitCode").is_some_and(|code| code != 0);
            if has_crashed || now["waiting"].is_null() {
                let rank = (has_crashed, pod["metadata"].text("creationTimestamp"), now["running"].is_object());
                found.push((rank, (pod, container.text("name"), previous)));
            }
        }
    }
    found.into_iter().max_by_key(|(rank, _)| *rank).map(|(_, suspect)| suspect)
}

async fn read_end(remote: &Remote, path: &str, end: &mut Vec<u8>) -> Result<(), RemoteError> {
    let mut response = remote.download(path).await?;
    while let Some(chunk) = response.chunk().await.map_err(|error| remote.broken(error))? {
        FailureOutput::keep_end(end, &chunk);
    }
    Ok(())
}

/// `None` if the task has no container that has started. A log that cannot be read is reported in the output.
pub async fn read(client: Client<'_>, task: &Value) -> Result<Option<FailureOutput>, RemoteError> {
    let Some(live) = client.live(task).await? else { return Ok(None) };
    let pods = client.pods(&live).await?;
    let Some((pod, container, previous)) = suspect(&pods) else { return Ok(None) };
    let (namespace, name) = (pod["metadata"].text("namespace"), pod["metadata"].text("name"));
    let path = format!(
        "/api/v1/namespaces/{namespace}/pods/{name}/log?container={container}&previous={previous}&tailLines={}",
        FailureOutput::LOG_LINES
    );
    let (mut output, mut end) = (FailureOutput::default(), Vec::new());
    output.log_error = match timeout(READ_TIMEOUT, read_end(client.remote, &path, &mut end)).await {
        Ok(result) => result.err().map(|error| chain(&error)),
        Err(_) => Some("the request timed out".to_owned()),
    };
    output.log = String::from_utf8_lossy(&end).into_owned();
    (output.namespace, output.pod, output.container) = (namespace.to_owned(), name.to_owned(), container.to_owned());
    Ok(Some(output.bounded()))
}

/// Keeps the newest output in `seen`, if the task's failure would take the Pod with it.
pub async fn follow(client: Client<'_>, task: &Value, seen: &mut Option<FailureOutput>) -> Infallible {
    while deletes_pods(task) {
        sleep(FOLLOW_PERIOD).await;
        // The read after the failure reports errors.
        if let Ok(Some(output)) = read(client, task).await
            && output.log_error.is_none()
        {
            *seen = Some(output);
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_crash_explains_more_than_a_newer_container_that_runs() {
        let pod = |created: &str, state: Value, last: Value| {
            let container = json!({"name": created, "state": state, "lastState": last});
            json!({"metadata": {"creationTimestamp": created}, "status": {"containerStatuses": [container]}})
        };
        let crash = || json!({"terminated": {"exitCode": 3}});
        let pods = [
            pod("1", crash(), json!({})),
            pod("2", json!({"waiting": {}}), crash()),
            pod("3", json!({"running": {}}), json!({})),
            pod("4", json!({"waiting": {}}), json!({})),
        ];
        for (range, expected) in
            [(0..1, Some(("1", false))), (0..4, Some(("2", true))), (2..4, Some(("3", false))), (3..4, None)]
        {
            assert_eq!(suspect(&pods[range]).map(|(_, container, previous)| (container, previous)), expected);
        }
    }
}
