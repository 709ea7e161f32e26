//! Reads a Pod's containers and sandboxes. What the engine shows now beats what was known of them.

use std::collections::HashMap;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use bollard::errors::Error;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::EventsOptionsBuilder;
use futures::StreamExt as _;
use nix::sys::signal::Signal;

use super::ownership::{Listed, Origin};
use super::{Engine, is_status, label, labels, namespaces, sandbox, time};
use crate::pods::model::{ContainerRecord, Observed, SandboxRecord};

/// For the engine's recent events, which it has in memory.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(30);
/// These ask any program to end. Others, such as SIGQUIT for a thread dump, do so only as a container's stop signal.
const STOP_SIGNALS: [Signal; 3] = [Signal::SIGKILL, Signal::SIGTERM, Signal::SIGINT];
/// The real-time signals, as Docker numbers them.
const SIGRTMIN: i32 = 34;
const SIGRTMAX: i32 = 64;

/// One reading of a Pod.
#[derive(Default)]
pub(crate) struct Reading {
    pub seen: Observed,
    /// Containers and sandboxes that run although they have had their one run: someone started them by hand.
    pub revived: Vec<String>,
    pub paused: Vec<String>,
    /// The containers and sandboxes that the engine calls running, with the pid of their first process.
    pub pids: Vec<(String, i64)>,
    /// Others' containers with the Pod's labels.
    pub copies: Vec<Listed>,
}

/// What the engine's recent events say about a container's end.
#[derive(Default)]
pub(crate) struct Ending {
    /// Someone had the engine stop, kill or remove it.
    pub was_requested: bool,
    /// Its exit code, and the time.
    pub exit: Option<(i32, Timestamp)>,
}

impl Engine {
    /// An exit in `known` stays as it was first seen, since a start by hand overwrites the engine's record of it.
    pub(crate) async fn read(&self, uid: &str, known: &Observed) -> Result<Reading, Error> {
        let Reading { mut seen, mut revived, mut paused, mut pids, mut copies } = Reading::default();
        let mut sandboxes: Vec<SandboxRecord> = Vec::new();
        for found in self.list_all(&[(labels::UID, uid)]).await? {
            if found.origin == Origin::Copy {
                copies.push(found);
                continue;
            }
            let has_ended = |old: &&ContainerRecord| old.id == found.id && old.exit().is_some_and(|it| !it.is_lost());
            let ended = known.containers.iter().find(has_ended);
            seen.containers.extend(ended.cloned());
            if ended.is_some() && !found.is_running() {
                continue;
            }
            let Some(inspect) = self.inspect(&found.id).await? else { continue };
            let state = inspect.state.clone().unwrap_or_default();
            if let Some(pid) = state.pid.filter(|pid| *pid > 0 && state.running == Some(true)) {
                pids.push((found.id.clone(), pid));
            }
            // The engine keeps the time of an exit through a later start.
            if state.running == Some(true) && (ended.is_some() || time(state.finished_at.as_deref()).is_some()) {
                revived.push(found.id.clone());
            } else if state.paused == Some(true) {
                paused.push(found.id.clone());
            }
            if label(&inspect, labels::CONTAINER) == labels::SANDBOX {
                let mut sandbox = sandbox(&found.id, &inspect);
                if sandbox.running && !label(&inspect, labels::ATTACHED).is_empty() {
                    sandbox.ips = self.addresses(&found.id)?;
                }
                sandboxes.push(sandbox);
            } else if ended.is_none() {
                seen.containers.extend(self.container(&found.id, &inspect).await);
            }
        }
        // They lose a tie against a container, which an earlier release may have created without seeing them.
        sandboxes.splice(..0, self.mounted_sandboxes(uid).await?);
        sandboxes.sort_by_key(|sandbox| (sandbox.running, sandbox.attempt));
        seen.sandbox = sandboxes.pop();
        seen.stale_sandboxes = sandboxes.into_iter().map(|sandbox| sandbox.id).collect();
        seen.containers.sort_by(|a, b| (&a.name, a.restarts, &a.id).cmp(&(&b.name, b.restarts, &b.id)));
        revived.extend(superseded(&seen));
        Ok(Reading { seen, revived, paused, pids, copies })
    }

    /// A Pod's sandboxes that are no containers. It needs no call to the engine.
    pub(crate) async fn mounted_sandboxes(&self, uid: &str) -> std::io::Result<Vec<SandboxRecord>> {
        let mut sandboxes = Vec::new();
        for namespaces::Listed { id, record, is_live, .. } in namespaces::list(&self.data_dir, uid).await? {
            let ips = if is_live { self.addresses(&id)? } else { Vec::new() };
            let start_time = time(Some(record.start_time.as_str()));
            sandboxes.push(SandboxRecord { id, attempt: record.attempt, running: is_live, ips, start_time });
        }
        Ok(sandboxes)
    }

    /// One container; `None` if it is gone.
    pub(crate) async fn read_container(&self, id: &str) -> Result<Option<ContainerRecord>, Error> {
        let Some(inspect) = self.inspect(id).await? else { return Ok(None) };
        Ok(self.container(id, &inspect).await)
    }

    async fn inspect(&self, id: &str) -> Result<Option<ContainerInspectResponse>, Error> {
        match self.docker.inspect_container(id, None).await {
            Err(error) if is_status(&error, 404) => Ok(None),
            inspected => inspected.map(Some),
        }
    }

    /// The engine keeps its last 256 events, until it restarts.
    pub(crate) async fn ending(&self, id: &str) -> Result<Ending, Error> {
        let now = self.world.now();
        let until = format!("{}.{:09}", now.as_second(), now.subsec_nanosecond());
        let filters = HashMap::from([("container", vec![id]), ("event", vec!["kill", "stop", "die"])]);
        let options = EventsOptionsBuilder::new().since("1").until(&until).filters(&filters).build();
        let events = tokio::time::timeout(EVENTS_TIMEOUT, self.docker.events(Some(options)).collect::<Vec<_>>()).await;
        let (mut ending, mut signals) = (Ending::default(), Vec::new());
        for event in events.map_err(|_| Error::RequestTimeoutError)? {
            let event = event?;
            let attributes = event.actor.and_then(|actor| actor.attributes).unwrap_or_default();
            let number = |key: &str| attributes.get(key)?.parse::<i32>().ok();
            match event.action.as_deref() {
                Some("die") => {
                    let at = event.time_nano.and_then(|nanos| Timestamp::from_nanosecond(nanos.into()).ok());
                    ending.exit = ending.exit.or_else(|| number("exitCode").zip(at));
                }
                // What follows an exit, such as the kill after a second start, has not caused it.
                Some("kill") if ending.exit.is_none() => signals.extend(number("signal")),
                Some("stop") => ending.was_requested = true,
                _ => {}
            }
        }
        // `docker stop` logs its own event only after the exit, which may be too late for this reading.
        if !ending.was_requested && !signals.is_empty() {
            let named = self.inspect(id).await?.and_then(|inspect| inspect.config?.stop_signal);
            ending.was_requested = signals.into_iter().any(|signal| asks_to_stop(signal, named.as_deref()));
        }
        Ok(ending)
    }
}

fn asks_to_stop(signal: i32, stop_signal: Option<&str>) -> bool {
    STOP_SIGNALS.iter().any(|known| *known as i32 == signal) || stop_signal.and_then(signal_number) == Some(signal)
}

/// Docker takes a number, or a name in either case, with or without `SIG`.
fn signal_number(text: &str) -> Option<i32> {
    let upper = text.to_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    for (prefix, base) in [("RTMIN", SIGRTMIN), ("RTMAX", SIGRTMAX)] {
        if let Some(offset) = name.strip_prefix(prefix) {
            return if offset.is_empty() { Some(base) } else { base.checked_add(offset.parse().ok()?) };
        }
    }
    name.parse().ok().or_else(|| format!("SIG{name}").parse::<Signal>().ok().map(|signal| signal as i32))
}

/// The attempts that run beside a later one. An agent that had lost its history may have counted from 0 again.
fn superseded(seen: &Observed) -> impl Iterator<Item = String> {
    let has_successor = |record: &&ContainerRecord| {
        seen.of(&record.name).iter().any(|it| it.restarts > record.restarts && it.created_at > record.created_at)
    };
    seen.containers.iter().filter(|record| record.running()).filter(has_successor).map(|record| record.id.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::testing::{at, exited, record, running, seen};

    #[test]
    fn a_thread_dump_or_a_reload_is_no_request_to_stop() {
        for (signal, stop_signal, is_request) in [
            (3, None, false),
            (1, Some("SIGQUIT"), false),
            (10, Some(""), false),
            (9, None, true),
            (15, Some("SIGQUIT"), true),
            (3, Some("SIGQUIT"), true),
            (28, Some("winch"), true),
            (10, Some("10"), true),
            (37, Some("SIGRTMIN+3"), true),
        ] {
            assert_eq!(asks_to_stop(signal, stop_signal), is_request, "{signal} {stop_signal:?}");
        }
    }

    #[test]
    fn only_the_latest_attempt_may_run() {
        let recounted = ContainerRecord { created_at: at(50), ..record("c", 0, running()) };
        let twins = [record("a", 0, running()), record("a", 1, running()), record("b", 0, running())];
        let view = seen([&twins[..], &[recounted, record("c", 4, exited(1, 9))]].concat());
        assert_eq!(superseded(&view).collect::<Vec<_>>(), ["a-0"]);
    }
}
