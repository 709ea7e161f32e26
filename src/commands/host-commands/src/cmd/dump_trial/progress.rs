//! How far the load into a scratch claim has come. Pure.
//!
//! The claim's lineage decides, and not the Pod's readiness: a readiness probe may need the peers that a scratch Pod
//! cannot reach.

use barque_admin::volume_backups::ClaimBackups;
use barque_api::Object;
use barque_api::validation::Fields as _;
use serde_json::Value;

use super::error::TrialError;
use super::scratch::has_ended;

/// As many as a restore in place has. A database may need a few to accept connections.
const LOAD_ATTEMPTS: u32 = 5;

#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    /// The Pod waits for something other than its data.
    Starting,
    /// A node is reading the dump, or the restore command is due or running.
    Loading,
    /// The Pod has ended before the dump was loaded.
    Ended,
    Loaded,
}

/// `claim` is `None` while the backups route does not list it.
pub fn judge(claim: Option<&ClaimBackups>, pod: &Object) -> Result<Progress, TrialError> {
    if let Some(claim) = claim {
        let lineage = &claim.lineage;
        if let Some(error) = claim.restore.as_ref().and_then(|restore| restore.error.clone()) {
            return Err(TrialError::Restore(error));
        }
        // The restore into a new claim has that claim's UID.
        let is_restored = claim.restore.is_none() && claim.restored.is_some() && claim.restored == claim.claim_uid;
        if is_restored && lineage.loading.is_none() && !lineage.is_provisional {
            // A dump that the leader no longer offers is not `loading` either, but it is a problem.
            return claim.problem.clone().map_or(Ok(Progress::Loaded), |problem| Err(TrialError::Abandoned(problem)));
        }
        if lineage.load_failures >= LOAD_ATTEMPTS {
            let problem = claim.problem.clone().unwrap_or_default();
            return Err(TrialError::Command { attempts: lineage.load_failures, problem });
        }
    }
    Ok(if has_ended(pod) {
        Progress::Ended
    } else if pod.text(&["status", "phase"]) == "Running" || claim.is_some_and(|claim| claim.restore.is_some()) {
        Progress::Loading
    } else {
        Progress::Starting
    })
}

fn statuses(pod: &Object) -> impl Iterator<Item = &Value> {
    let status = pod.at("status");
    status.list("initContainerStatuses").iter().chain(status.list("containerStatuses"))
}

/// The container that has ended a Pod, with its exit code: the first that has failed, or else the last.
pub fn exit(pod: &Object) -> Option<(&str, i64)> {
    let exits: Vec<(&str, i64)> = statuses(pod)
        .filter_map(|status| Some((status.text("name"), status.at("state").at("terminated").int("exitCode")?)))
        .collect();
    exits.iter().find(|(_, code)| *code != 0).or(exits.last()).copied()
}

/// Why a Pod does not run. Only its Events say that a node refuses its sandbox.
pub fn obstacle(pod: &Object, events: &[Object]) -> String {
    let conditions = pod.at("status").list("conditions").iter();
    let unscheduled = conditions.filter(|condition| condition.text("type") == "PodScheduled");
    let waiting = statuses(pod).map(|status| status.at("state").at("waiting"));
    let of_status = unscheduled.chain(waiting).map(|state| state.text("message")).find(|message| !message.is_empty());
    let warnings = events.iter().filter(|event| event.text(&["type"]) == "Warning");
    let of_event = warnings.max_by_key(|event| event.text(&["lastTimestamp"])).map(|event| event.text(&["message"]));
    let running = statuses(pod).find(|status| status.at("state").given("running").is_some());
    match (of_status, running) {
        (None, Some(status)) => format!("init container {} has not finished", status.text("name")),
        _ => of_status.or(of_event).unwrap_or("its node has reported no reason").to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(status: Value) -> Object {
        Object::from_value(json!({"status": status})).unwrap()
    }

    #[test]
    fn only_the_lineage_says_that_a_dump_has_loaded() {
        let restored = |lineage: Value, problem: Option<&str>| {
            let uid = "u";
            json!({"claimUid": uid, "restored": uid, "lineage": lineage, "problem": problem})
        };
        let filling = |error: Option<&str>| {
            let restore = json!({"id": "u", "phase": "Filling", "repository": "r", "error": error});
            json!({"claimUid": "u", "restore": restore, "lineage": {}})
        };
        let failing = |count: u32| restored(json!({"loading": "b", "loadFailures": count}), Some("no role"));
        for (claim, phase, expected) in [
            (json!({"claimUid": "u", "lineage": {}}), "Pending", "Starting"),
            (json!({"claimUid": "u", "lineage": {}}), "Running", "Loading"),
            (filling(None), "Pending", "Loading"),
            (filling(Some("no room")), "Pending", "the scratch claim cannot be restored: no room"),
            (failing(0), "Pending", "Starting"),
            (failing(4), "Running", "Loading"),
            (failing(5), "Running", "the restore command has failed 5 times: no role"),
            (failing(0), "Succeeded", "Ended"),
            (restored(json!({"isProvisional": true}), None), "Running", "Loading"),
            (restored(json!({}), Some("not loaded")), "Running", "the cluster has given up the load: not loaded"),
            (restored(json!({}), None), "Running", "Loaded"),
        ] {
            let state: ClaimBackups = serde_json::from_value(claim.clone()).unwrap();
            let found = judge(Some(&state), &pod(json!({"phase": phase})));
            assert_eq!(
                found.map_or_else(|error| error.to_string(), |progress| format!("{progress:?}")),
                expected,
                "{claim}"
            );
        }
    }

    #[test]
    fn a_pod_that_does_not_run_is_explained() {
        let ended = |name: &str, code: i64| json!({"name": name, "state": {"terminated": {"exitCode": code}}});
        let failed = pod(json!({
            "initContainerStatuses": [ended("init", 0)], "containerStatuses": [ended("db", 1), ended("proxy", 0)],
        }));
        assert_eq!(exit(&failed), Some(("db", 1)));

        let events = [Object::from_value(json!({"type": "Warning", "message": "not enforced"})).unwrap()];
        let init = |state: Value| json!({"initContainerStatuses": [{"name": "wait", "state": state}]});
        for (status, expected) in [
            (json!({"conditions": [{"type": "PodScheduled", "message": "no node fits"}]}), "no node fits"),
            (init(json!({"waiting": {"reason": "PodInitializing"}})), "not enforced"),
            (init(json!({"running": {}})), "init container wait has not finished"),
        ] {
            assert_eq!(obstacle(&pod(status), &events), expected);
        }
    }
}
