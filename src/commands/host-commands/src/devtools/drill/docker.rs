//! Masters in Docker containers of this machine: its engine brings faults on
//! and ends them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_agent::containers::{Container, Containers, Settings};
use barque_agent::options::DEFAULT_DOCKER_SOCKET;
use barque_chaos::Fault;
use barque_config::AgentError;
use barque_drill::{DrillError, Master};
use barque_process::errors;
use futures::future::join_all;
use tokio::time::Instant;

/// The containers of all members.
#[derive(Clone)]
pub struct Docker {
    engine: Arc<Containers>,
    /// Id and settings, by the member's name. They are read before any cable is
    /// pulled: afterwards nobody knows where it was.
    found: BTreeMap<String, (String, Settings)>,
}

fn failed(error: AgentError) -> DrillError {
    DrillError::Fault(errors::chain(&error))
}

fn unsupported(fault: Fault) -> DrillError {
    DrillError::Fault(format!("--docker cannot inject {fault:?}"))
}

/// The container of a member, which is named like it, or has its name as value
/// of the label.
fn container_of<'a>(all: &'a [Container], label: Option<&str>, member: &str) -> Result<&'a Container, DrillError> {
    let fits = |container: &&Container| match label {
        Some(label) => container.labels.get(label).is_some_and(|value| value == member),
        None => container.name == member,
    };
    let found: Vec<&Container> = all.iter().filter(fits).collect();
    if let &[one] = found.as_slice() {
        return Ok(one);
    }
    let names: Vec<&str> = found.iter().map(|container| container.name.as_str()).collect();
    let found = if names.is_empty() { "no container".to_owned() } else { names.join(" and ") };
    let what = label.map_or_else(|| format!("named {member}"), |label| format!("labelled {label}={member}"));
    Err(DrillError::Fault(format!("one running container of this machine must be {what}; found: {found}")))
}

impl Docker {
    /// Finds the containers of all members.
    ///
    /// # Errors
    /// When one is missing, or one of the faults cannot be brought on.
    pub async fn open(label: Option<&str>, faults: &[Fault], members: &[Master]) -> Result<Self, DrillError> {
        if faults.contains(&Fault::PowerOff) {
            return Err(DrillError::Fault("--docker cannot power machines off: use a kill or cut fault".to_owned()));
        }
        // As the docker command does.
        let socket = std::env::var("DOCKER_HOST").unwrap_or_else(|_| DEFAULT_DOCKER_SOCKET.to_owned());
        let engine = Containers::open(&socket).await.map_err(failed)?;
        let all = engine.running().await.map_err(failed)?;
        let mut found = BTreeMap::new();
        for member in members {
            let container = container_of(&all, label, &member.name)?;
            let settings = engine.settings(&container.id).await.map_err(failed)?;
            let refused = |why: &str| Err(DrillError::Fault(format!("the container {} {why}", container.name)));
            if faults.contains(&Fault::Partition) && !settings.has_cable() {
                return refused("has no network of its own and cannot be partitioned");
            }
            if faults.iter().any(|fault| !fault.lasts()) && settings.vanishes {
                return refused("was started with --rm: it could not be started again");
            }
            found.insert(member.name.clone(), (container.id.clone(), settings));
        }
        Ok(Self { engine: Arc::new(engine), found })
    }

    /// Brings a fault on; the moment when it had hit all victims.
    ///
    /// # Errors
    /// When the engine refuses.
    pub async fn begin(&self, fault: Fault, victims: &[Master]) -> Result<Instant, DrillError> {
        let hits = join_all(victims.iter().map(|victim| self.hit(fault, victim))).await;
        if hits.iter().any(Result::is_err) {
            // A fault that did not come about leaves nobody dead.
            for (victim, _) in victims.iter().zip(&hits).filter(|(_, hit)| hit.is_ok()) {
                self.heal(fault, victim).await?;
            }
        }
        let hits: Vec<Instant> = hits.into_iter().collect::<Result<_, _>>()?;
        Ok(hits.into_iter().max().unwrap_or_else(Instant::now))
    }

    /// Ends a fault.
    ///
    /// # Errors
    /// When the engine refuses; all victims are tried nevertheless.
    pub async fn end(&self, fault: Fault, victims: &[Master]) -> Result<(), DrillError> {
        join_all(victims.iter().map(|victim| self.heal(fault, victim))).await.into_iter().collect()
    }

    fn container(&self, victim: &Master) -> Result<&(String, Settings), DrillError> {
        let joined = || DrillError::Fault(format!("{} was no member when the drill began", victim.name));
        self.found.get(&victim.name).ok_or_else(joined)
    }

    async fn hit(&self, fault: Fault, victim: &Master) -> Result<Instant, DrillError> {
        let (id, settings) = self.container(victim)?;
        let done = match fault {
            Fault::Kill(_) => self.engine.signal(id, "SIGKILL").await,
            Fault::Terminate(_) => self.engine.signal(id, "SIGTERM").await,
            // Who is slow stands still again and again, and begins with it.
            Fault::Hang(_) | Fault::Throttle(_) => self.engine.pause(id).await,
            Fault::Partition => self.engine.disconnect(id, settings).await,
            _ => return Err(unsupported(fault)),
        };
        done.map_err(failed)?;
        // The engine tidies up before it says that somebody is dead.
        let ago = if matches!(fault, Fault::Kill(_)) {
            self.engine.ended_ago(id).await.unwrap_or_default()
        } else {
            Duration::ZERO
        };
        let now = Instant::now();
        Ok(now.checked_sub(ago).unwrap_or(now))
    }

    async fn heal(&self, fault: Fault, victim: &Master) -> Result<(), DrillError> {
        let (id, settings) = self.container(victim)?;
        let done = match fault {
            Fault::Kill(_) | Fault::Terminate(_) => self.engine.start(id).await,
            Fault::Hang(_) | Fault::Throttle(_) => self.engine.unpause(id).await,
            Fault::Partition => self.engine.connect(id, settings).await,
            _ => return Err(unsupported(fault)),
        };
        done.map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    fn container(name: &str, service: &str) -> Container {
        let labels = HashMap::from([("service".to_owned(), service.to_owned())]);
        Container { id: format!("id-of-{name}"), name: name.to_owned(), labels }
    }

    #[test]
    fn members_have_one_container_each() {
        let all = [container("m1", "x"), container("shop-m1-1", "m1"), container("a", "m2"), container("b", "m2")];
        let find = |label, member| {
            container_of(&all, label, member).map(|found| found.id.as_str()).map_err(|error| error.to_string())
        };
        assert_eq!(find(None, "m1").unwrap(), "id-of-m1");
        assert_eq!(find(Some("service"), "m1").unwrap(), "id-of-shop-m1-1");
        let missing = find(None, "m2").unwrap_err();
        assert_eq!(missing, "one running container of this machine must be named m2; found: no container");
        let several = find(Some("service"), "m2").unwrap_err();
        assert!(several.ends_with("must be labelled service=m2; found: a and b"), "{several}");
    }
}
