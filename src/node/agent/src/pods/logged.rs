//! Which attempt of a container has the log that somebody asks for.

use barque_proto::v1::LogsRequest;
use tonic::Status;

use super::decide::restarts;
use super::model::*;

/// The attempt that the container's status shows as its state, or as its last
/// state if the previous one is asked for. One that has ended and will be
/// followed by another is the last one already.
pub fn logged<'a>(
    seen: &'a Observed,
    desired: Option<&Desired>,
    request: &LogsRequest,
) -> Result<&'a ContainerRecord, Status> {
    let LogsRequest { container, pod, .. } = request;
    let records = seen.of(container);
    let statuses =
        desired.and_then(|desired| desired.pod.status.as_ref()).into_iter().flat_map(super::history::containers);
    let reported = statuses.filter(|status| status.name == *container).find_map(|status| status.container_id.as_ref());
    if let Some(id) = reported.filter(|_| records.is_empty()) {
        return Err(Status::failed_precondition(format!("unable to retrieve container logs for {id}: it was removed")));
    }
    if !request.previous {
        let latest = records.into_iter().find(|record| record.state != RunState::Created);
        return latest.ok_or_else(|| {
            Status::failed_precondition(format!(
                "container \"{container}\" in pod \"{pod}\" is waiting to start: ContainerCreating"
            ))
        });
    }
    let is_followed = |exit: &Exit| {
        let Some(desired) = desired.filter(|desired| !desired.deleting()) else { return false };
        desired.container(container).is_some_and(|(kind, container)| restarts(desired, kind, container, exit))
    };
    let last = match records.first().and_then(|record| record.exit()) {
        Some(exit) if is_followed(exit) => records.first(),
        _ => records.get(1),
    };
    last.copied().ok_or_else(|| {
        Status::failed_precondition(format!("previous terminated container \"{container}\" in pod \"{pod}\" not found"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::testing::{desired, exited, record, running, seen};

    #[test]
    fn which_attempt() {
        let ask = |policy: &str, records: Vec<ContainerRecord>, previous: bool| {
            let request = LogsRequest { container: "a".into(), pod: "p".into(), previous, ..LogsRequest::default() };
            let pod = desired(json!({"restartPolicy": policy, "containers": [{"name": "a", "image": "i"}]}));
            let found = logged(&seen(records), Some(&pod), &request).map(|record| record.id.clone());
            found.map_err(|status| status.message().to_owned())
        };
        let id = |id: &str| Ok::<_, String>(id.to_owned());
        let none = Err("previous terminated container \"a\" in pod \"p\" not found".to_owned());
        let runs_again = || vec![record("a", 0, exited(1, 2)), record("a", 1, running())];
        assert_eq!(ask("Always", runs_again(), false), id("a-1"));
        assert_eq!(ask("Always", runs_again(), true), id("a-0"));
        assert_eq!(ask("Always", vec![record("a", 0, running())], true), none);
        // In a crash loop both are the one that has just ended.
        let crashed = || vec![record("a", 0, exited(1, 2)), record("a", 1, exited(1, 3))];
        assert_eq!(ask("Always", crashed(), false), id("a-1"));
        assert_eq!(ask("Always", crashed(), true), id("a-1"));
        assert_eq!(ask("Always", vec![record("a", 0, exited(1, 2))], true), id("a-0"));
        // For good.
        assert_eq!(ask("Never", vec![record("a", 0, exited(1, 2))], true), none);
        assert_eq!(ask("Never", crashed(), true), id("a-0"));
        // While the next one is made, there is still the log of the one before.
        let made = || vec![record("a", 0, exited(1, 2)), record("a", 1, RunState::Created)];
        assert_eq!(ask("Always", made(), false), id("a-0"));
        assert_eq!(ask("Always", made(), true), id("a-0"));
        let waiting = Err("container \"a\" in pod \"p\" is waiting to start: ContainerCreating".to_owned());
        assert_eq!(ask("Always", vec![], false), waiting);
    }
}
