//! `depends_on` and `links`. A Pod waits behind a scheduling gate, which the controller
//! `compose-dependencies` removes, so waiting takes neither a helper image nor an API token.

use std::collections::{BTreeMap, BTreeSet};

use crate::Error;
use crate::node::Node;
use crate::project::{Project, is_left_out, object_name};

/// The scheduling gate, and the annotation that lists what it waits for.
pub const DEPENDS_ON: &str = "barque.dev/depends-on";
const COMPLETED: &str = "service_completed_successfully";

/// Conditions, as the controller spells them, by service.
type Conditions<'a> = BTreeMap<&'a str, &'static str>;

/// The annotation of each service that has to wait: `db=healthy,migrate=completed`.
pub fn dependencies(project: &Project<'_>) -> Result<BTreeMap<String, String>, Error> {
    let services: BTreeMap<&str, Node<'_>> = project.services()?.into_iter().collect();
    let mut all = BTreeMap::new();
    for (name, service) in &services {
        all.insert(*name, conditions(project, service, &services)?);
    }
    if let Some(cycle) = find_cycle(&all) {
        let why = format!("services depend on each other: {}", cycle.join(" -> "));
        return Err(services[cycle[0]].get("depends_on").error(why));
    }
    let annotation = |conditions: &Conditions<'_>| {
        let entries = conditions.iter().map(|(name, condition)| format!("{}={condition}", object_name(name)));
        entries.collect::<Vec<_>>().join(",")
    };
    let waiting = all.iter().filter(|(_, conditions)| !conditions.is_empty());
    Ok(waiting.map(|(name, conditions)| ((*name).to_owned(), annotation(conditions))).collect())
}

/// Whether another service expects this one to run to completion.
pub fn is_awaited(project: &Project<'_>, name: &str) -> bool {
    let mut services = project.root.value["services"].as_object().into_iter().flatten();
    services.any(|(_, other)| other["depends_on"][name]["condition"] == COMPLETED)
}

/// The service that an entry of `links` names, and its alias.
pub fn link(text: &str) -> (&str, &str) {
    text.split_once(':').unwrap_or((text, text))
}

fn conditions<'a>(
    project: &Project<'_>,
    service: &Node<'a>,
    services: &BTreeMap<&str, Node<'_>>,
) -> Result<Conditions<'a>, Error> {
    let (mut found, depends_on) = (Conditions::new(), service.get("depends_on"));
    if depends_on.is_waived() {
        depends_on.skip("the service starts at once");
        return Ok(found);
    }
    let unknown = |at: &Node<'_>, name: &str| {
        at.error(format!("there is no active service {name:?}; define it, pass --profile, or --waive depends_on"))
    };
    for item in service.get("links").items() {
        let (name, _) = link(item.required()?);
        if !services.contains_key(name) {
            return Err(unknown(&item, name));
        }
        found.insert(name, "started");
    }
    for (name, entry) in depends_on.entries()? {
        let (condition, is_required) = (entry.get("condition"), entry.get("required").flag()?.unwrap_or(true));
        let restart = entry.get("restart");
        if restart.flag()? == Some(true) {
            restart.skip("an update of a dependency restarts no other service");
        }
        let Some(other) = services.get(name) else {
            if is_required && !is_left_out(&project.root.get("services").get(name)) {
                return Err(unknown(&entry, name));
            }
            continue;
        };
        let wanted = match condition.text()? {
            None | Some("service_started") => "started",
            Some("service_healthy") if !is_required => {
                condition.skip("an optional dependency only has to start");
                "started"
            }
            Some("service_healthy") => {
                let is_inherited = project.images.image(name).is_some_and(|image| image.healthcheck.is_some());
                if other.value["healthcheck"]["test"].is_null() && !is_inherited {
                    condition.warn(format!(
                        "{name:?} has no healthcheck.test, and its image no known HEALTHCHECK: it counts as healthy once it runs"
                    ));
                }
                "healthy"
            }
            Some(COMPLETED) if other.value["deploy"]["mode"] == "global" => {
                return Err(condition.error(format!("{name:?} is a global service, which never completes")));
            }
            Some(COMPLETED) if is_required => "completed",
            Some(COMPLETED) => "finished",
            Some(text) => {
                let expected = format!("expected service_started, service_healthy or {COMPLETED}, found {text:?}");
                return Err(condition.error(expected));
            }
        };
        found.insert(name, wanted);
    }
    Ok(found)
}

/// A chain of dependencies that ends where it starts.
fn find_cycle<'a>(all: &BTreeMap<&'a str, Conditions<'a>>) -> Option<Vec<&'a str>> {
    let mut blocked: BTreeSet<&str> = all.keys().copied().collect();
    let blocker = |name: &str, blocked: &BTreeSet<&str>| all[name].keys().copied().find(|it| blocked.contains(*it));
    loop {
        let still: BTreeSet<&str> = blocked.iter().copied().filter(|name| blocker(name, &blocked).is_some()).collect();
        if still.len() == blocked.len() {
            break;
        }
        blocked = still;
    }
    // Each remaining service waits for another of them, so this walk meets one twice.
    let (mut chain, mut name) = (Vec::new(), *blocked.first()?);
    while !chain.contains(&name) {
        chain.push(name);
        name = blocker(name, &blocked)?;
    }
    Some(chain.into_iter().skip_while(|other| *other != name).chain([name]).collect())
}
