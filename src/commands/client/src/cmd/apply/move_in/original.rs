//! The project as Docker runs it: how it is stopped so that it stays stopped, and how it runs again.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cmd::apply::data::error::DataError;
use crate::cmd::docker::engine::Container;
use crate::cmd::docker::{QUERY_TIMEOUT, docker, printed};
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::poll::Poll;

/// Docker enforces each container's own grace period. This only ends the wait for an engine that hangs.
const STOP_TIMEOUT: Duration = Duration::from_hours(2);
/// For the nodes to give the ports back.
const START_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, PartialEq, Eq)]
pub struct Original {
    /// The running containers. None depends on one of an earlier wave, so that is the order in which they stop.
    waves: Vec<Vec<String>>,
    /// The containers of each restart policy. Stopped ones too: `always` starts them with Docker.
    policies: BTreeMap<String, Vec<String>>,
}

/// The label has `SERVICE:CONDITION:RESTART`, separated by commas.
fn depends_on(container: &Container, other: &Container) -> bool {
    let mut entries = container.compose_label("depends_on").split(',');
    entries.any(|entry| entry.split(':').next() == Some(other.compose_label("service")))
}

fn words<'a>(first: Option<&'a str>, names: &'a [String]) -> Vec<&'a str> {
    first.into_iter().chain(names.iter().map(String::as_str)).collect()
}

impl Original {
    pub fn of(containers: &[&Container]) -> Self {
        let mut policies = BTreeMap::<String, Vec<String>>::new();
        for container in containers {
            if let Some(policy) = container.restart_policy() {
                policies.entry(policy).or_default().push(container.name().to_owned());
            }
        }
        // Stopped containers keep their place: a service may depend on a database through a finished migration.
        let (mut left, mut waves) = (containers.to_vec(), Vec::new());
        while !left.is_empty() {
            let (mut needed, mut free): (Vec<&Container>, Vec<&Container>) =
                left.iter().copied().partition(|container| left.iter().any(|other| depends_on(other, container)));
            // Containers from different versions of the file can form a cycle.
            if free.is_empty() {
                free = std::mem::take(&mut needed);
            }
            let running = free.iter().filter(|container| container.state.running);
            waves.push(running.map(|container| container.name().to_owned()).collect::<Vec<_>>());
            left = needed;
        }
        waves.retain(|wave| !wave.is_empty());
        Self { waves, policies }
    }

    /// In the order in which they stop.
    pub fn running(&self) -> Vec<&str> {
        self.waves.iter().flatten().map(String::as_str).collect()
    }

    pub async fn stop(&self, cluster: &Cluster) -> Result<(), DataError> {
        for names in self.policies.values() {
            docker("update", &words(Some("--restart=no"), names), QUERY_TIMEOUT).await?;
        }
        for wave in &self.waves {
            cluster.note(format!("Stopping {}.", wave.join(", ")));
            let names = words(None, wave);
            if let Err(error) = docker("stop", &names, STOP_TIMEOUT).await {
                // Ctrl-C ends only the `docker` command. A start would do nothing while the engine is still stopping.
                drop(docker("stop", &names, STOP_TIMEOUT).await);
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// The `docker` commands that undo [`Self::stop`], wherever that has ended.
    fn steps_back(&self) -> Vec<(&'static str, Vec<String>)> {
        let updates = self.policies.iter().map(|(policy, names)| {
            ("update", [format!("--restart={policy}")].into_iter().chain(names.iter().cloned()).collect::<Vec<_>>())
        });
        updates.chain(self.waves.iter().rev().map(|wave| ("start", wave.clone()))).collect()
    }

    pub fn way_back(&self) -> Vec<String> {
        self.steps_back().iter().map(|(step, arguments)| printed(step, &words(None, arguments))).collect()
    }

    /// One container's failure does not keep the others from starting.
    pub async fn start(&self) -> Result<(), DataError> {
        let mut outcome = Ok(());
        for (step, arguments) in self.steps_back() {
            let (mut poll, mut last) = (Poll::new(START_TIMEOUT), Ok(()));
            while poll.again().await {
                last = docker(step, &words(None, &arguments), QUERY_TIMEOUT).await.map(drop);
                if last.is_ok() {
                    break;
                }
            }
            outcome = outcome.and(last);
        }
        Ok(outcome?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn dependents_stop_first_and_only_what_ran_starts_again() {
        let mut containers =
            [("db", ""), ("migrate", "db:service_healthy:false"), ("web", "migrate:service_completed_successfully")]
                .map(|(service, depends_on)| Container::example(service, depends_on, &json!([])));
        containers[1].state.running = false;
        let original = Original::of(&containers.each_ref());
        assert_eq!(original.running(), ["shop-web-1", "shop-db-1"]);
        let steps = original.steps_back().into_iter().map(|(step, words)| format!("{step} {}", words.join(" ")));
        assert_eq!(
            steps.collect::<Vec<_>>(),
            ["update --restart=always shop-db-1 shop-migrate-1 shop-web-1", "start shop-db-1", "start shop-web-1"]
        );
    }

    #[test]
    fn a_cycle_stops_together() {
        let containers =
            [("a", "b"), ("b", "a")].map(|(service, other)| Container::example(service, other, &json!([])));
        assert_eq!(Original::of(&containers.each_ref()).waves, [["shop-a-1", "shop-b-1"]]);
    }
}
