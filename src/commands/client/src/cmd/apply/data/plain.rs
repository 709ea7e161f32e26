//! What an apply without `--move-in` does about earlier data: it does not start empty beside it, and it gives a new
//! claim the files of its `./directory`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use barque_compose::Origin;
use serde_json::Value;

use super::error::DataError;
use super::placement::claims_of;
use super::transfers::Transfers;
use super::{FINISHED, Subject, UNFINISHED, deletion, is_claim, name, originals, state};
use crate::cmd::apply::nodes::Nodes;
use crate::cmd::docker::engine::Engine;
use crate::cmd::docker::{Mount, describe};
use crate::cmd::remedy::quoted;
use crate::cmd::volume::import::Source;

/// A Docker that takes longer counts as absent: most applies have nothing to do with it.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(5);

/// How strictly the earlier data is guarded.
#[derive(Clone, Copy)]
pub struct Guard<'a> {
    pub is_waived: bool,
    /// It changes nothing, so it only warns.
    pub dry_run: bool,
    /// The same apply, with `--move-in`.
    pub command: &'a str,
}

/// Checks the project's earlier data, and returns the copies of its directories.
pub async fn prepare(subject: Subject<'_>, guard: Guard<'_>) -> Result<Transfers, DataError> {
    let (mut sources, mut waivers) = (BTreeMap::new(), Vec::new());
    for (claim, volume) in &subject.data.volumes.claims {
        if let Origin::Directory { path, key } = &volume.origin {
            let path = subject.directory.resolve(Path::new(path)).components().collect();
            sources.insert(claim.clone(), Source::Directory(path));
            waivers.push(key.as_str());
        }
    }
    match check(subject, &sources, guard).await {
        Err(error) if guard.dry_run => {
            subject.cluster.note(format!("Warning: an apply would fail: {}", subject.cluster.explain(&error)));
        }
        checked => checked?,
    }
    if sources.is_empty() {
        return Ok(Transfers::default());
    }
    let nodes = Nodes::all(&subject.cluster.remote, subject.namespace).await?;
    let planned = Transfers::plan(subject, sources, &nodes, None).await;
    let waivers = format!("--waive {}", quoted(&waivers.join(",")));
    planned.map_err(|error| DataError::Seeding { waivers, source: Box::new(error) })
}

async fn check(subject: Subject<'_>, sources: &BTreeMap<String, Source>, guard: Guard<'_>) -> Result<(), DataError> {
    let Subject { cluster, namespace, objects, data, .. } = subject;
    let is_used = |claim: &&str| objects.iter().flat_map(claims_of).any(|used| used == *claim);
    // A move that was killed after its apply has left a release that writes to its claims.
    let is_served = |claim: &Value| data.is_deployed && claim["status"]["phase"] == "Bound";
    let [unfinished, copied] = [UNFINISHED, FINISHED].map(|wanted| {
        let found = data.claims.iter().filter(|claim| state(claim) == wanted && !is_served(claim));
        found.map(name).filter(is_used).collect::<Vec<&str>>()
    });
    if !unfinished.is_empty() && !guard.is_waived {
        let (claims, deletion) = (unfinished.join(", "), deletion(cluster, namespace, &unfinished));
        return Err(DataError::Unfinished { claims, deletion });
    }
    let is_first = !guard.is_waived && !data.is_deployed && !data.volumes.claims.is_empty();
    if !is_first && sources.is_empty() {
        return Ok(());
    }
    let Ok(Ok(engine)) = tokio::time::timeout(DOCKER_TIMEOUT, Engine::read()).await else { return Ok(()) };
    let origins = if is_first { left_behind(subject, &engine) } else { Vec::new() };
    let members = engine.of_project(&data.volumes.docker_project);
    let runs = members.iter().any(|container| container.state.running);
    let is_stale = is_first && runs && !copied.is_empty();
    if is_stale || !origins.is_empty() {
        let command = guard.command.to_owned();
        // Without containers it may be what a test has left, and elsewhere it is most likely a developer's own.
        if members.is_empty() || engine.node(&Nodes::all(&cluster.remote, namespace).await?.listed).is_none() {
            cluster.note(format!("Note: your Docker has its own data of this project. `{command}` would move it in."));
        } else if is_stale {
            let (claims, deletion) = (copied.join(", "), deletion(cluster, namespace, &copied));
            return Err(DataError::Stale { claims, deletion, command });
        } else {
            return Err(DataError::Beside { origins: origins.join(", "), command });
        }
    }
    for source in sources.values() {
        if let Source::Directory(path) = source {
            engine.check_unused(&Mount::Bind(path.display().to_string()), |_| false)?;
        }
    }
    Ok(())
}

/// The originals of the claims that this apply creates. A directory that nobody writes to any more is simply copied.
fn left_behind(subject: Subject<'_>, engine: &Engine) -> Vec<String> {
    let is_created = |claim: &str| subject.objects.iter().any(|object| is_claim(object) && name(object) == claim);
    let is_lost =
        |source: &Mount| matches!(source, Mount::Volume(_)) || engine.check_unused(source, |_| false).is_err();
    match originals::find(subject.objects, subject.data, engine) {
        Ok(found) => {
            let lost = found.iter().filter(|(claim, source)| is_created(claim) && is_lost(source));
            lost.map(|(_, source)| describe(source)).collect()
        }
        // It has data in several places.
        Err(_) => vec!["its containers' volumes".to_owned()],
    }
}
