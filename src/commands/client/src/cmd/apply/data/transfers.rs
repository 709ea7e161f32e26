//! The copies into a project's new claims: measured and placed first, and made just before the apply.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::remote::{Remote, RemoteError};
use barque_api::validation::Fields as _;
use barque_api::{Object, node_volumes};
use barque_compose::{COPIED, Origin};
use barque_model::quantity::Quantity;
use barque_scheduler::storage::SELECTED_NODE;
use reqwest::Method;
use serde_json::{Value, json};

use super::error::DataError;
use super::placement::{Group, groups};
use super::{FINISHED, Subject, UNFINISHED, deletion, is_claim, name, state};
use crate::cmd::apply::nodes::{Nodes, read_if_allowed};
use crate::cmd::docker::describe;
use crate::cmd::output::{Output, bytes};
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::hooks::client::Client;
use crate::cmd::volume::import::{self, Placement, Size, Source, Wanted};

/// Makes later conversions repeat a claim's node.
const ADOPTED: &str = "barque.dev/adopted";

#[derive(Clone)]
pub struct Transfer {
    /// Its manifest, with the size that fits.
    pub claim: Value,
    pub source: Source,
    pub size: Size,
    pub node: String,
}

#[derive(Clone, Default)]
pub struct Transfers {
    pub items: Vec<Transfer>,
    /// The node of each new claim that is filled, or that must be near one that is, or near a path of Docker's machine.
    pub nodes: BTreeMap<String, String>,
    anchors: BTreeSet<String>,
}

/// Docker's machine, for a project that moves in.
#[derive(Clone, Copy)]
pub struct Home<'a> {
    /// `None` if it is no node.
    pub node: Option<&'a str>,
}

/// For messages.
pub fn origin(source: &Source) -> String {
    match source {
        Source::Directory(path) => path.display().to_string(),
        Source::Docker { mount, .. } => describe(mount),
        Source::Stdin => "standard input".to_owned(),
    }
}

fn object(manifest: &Value) -> Object {
    Object(manifest.as_object().cloned().unwrap_or_default())
}

/// The conversion has none for an external volume.
fn manifest(subject: Subject<'_>, claim: &str) -> Value {
    let converted = subject.objects.iter().find(|object| is_claim(object) && name(object) == claim);
    converted.cloned().unwrap_or_else(|| {
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": claim, "namespace": subject.namespace}, "spec": {"accessModes": ["ReadWriteOnce"]},
        })
    })
}

async fn measure(subject: Subject<'_>, claim: &str, source: Source) -> Result<Transfer, DataError> {
    subject.cluster.note(format!("Measuring {}.", origin(&source)));
    let size = import::measure(&source).await;
    let size = size.map_err(|error| DataError::Copy { origin: origin(&source), source: Box::new(error) })?;
    let mut manifest = manifest(subject, claim);
    let request = &mut manifest["spec"]["resources"]["requests"]["storage"];
    if !subject.data.volumes.claims.get(claim).is_some_and(|volume| volume.has_size) {
        *request = json!(import::fitting_size(size.bytes));
    } else if Quantity::from_json(request).is_ok_and(|given| given.value() < size.bytes as i64) {
        return Err(DataError::TooSmall { origin: origin(&source), size: bytes(size.bytes), claim: claim.to_owned() });
    }
    Ok(Transfer { claim: manifest, source, size, node: String::new() })
}

/// The node that a stored claim keeps its services on.
async fn node_of(remote: &Remote, claim: &Value) -> Result<Option<String>, RemoteError> {
    let volume = match claim["spec"]["volumeName"].as_str() {
        Some(volume) => read_if_allowed(remote, &format!("/api/v1/persistentvolumes/{volume}")).await?,
        None => Value::Null,
    };
    // Only the volume knows of a move, but a team may not read it.
    let (holder, key) = if volume.is_null() { (claim, SELECTED_NODE) } else { (&volume, node_volumes::NODE) };
    Ok(holder["metadata"]["annotations"][key].as_str().map(str::to_owned))
}

impl Transfer {
    /// That of its claim, in this `state`.
    pub fn manifest(&self, state: &str) -> Value {
        let mut claim = self.claim.clone();
        claim["metadata"]["annotations"][COPIED] = json!(state);
        claim
    }
}

impl Transfers {
    /// Changes nothing. `sources` are by claim.
    pub async fn plan(
        subject: Subject<'_>,
        sources: BTreeMap<String, Source>,
        nodes: &Nodes,
        home: Option<Home<'_>>,
    ) -> Result<Self, DataError> {
        let mut all = Self::default();
        for (claim, source) in sources {
            all.items.push(measure(subject, &claim, source).await?);
        }
        let (data, preferred) = (subject.data, home.and_then(|home| home.node));
        for group in groups(subject.objects) {
            let (services, mut required) = (group.services(), BTreeSet::new());
            let mut paths = data.volumes.host_paths.iter().filter(|_| home.is_some());
            if let Some((service, path)) = paths.find(|(service, _)| services.contains(&service.as_str())) {
                let not_a_node = || DataError::NotANode { service: service.clone(), path: path.clone() };
                required.insert(preferred.ok_or_else(not_a_node)?.to_owned());
            } else if !all.items.iter().any(|transfer| group.claims.contains(name(&transfer.claim))) {
                continue;
            }
            for &claim in &group.claims {
                let known = data.stored(claim).cloned().unwrap_or_else(|| manifest(subject, claim));
                required.extend(node_of(&subject.cluster.remote, &known).await?);
            }
            let mut allowed = group.allowed(nodes);
            for node in required {
                let is_allowed = allowed.is_none_or(|allowed| allowed.contains(&node));
                allowed = Some(is_allowed.then_some(node).into_iter().collect());
            }
            if allowed.as_ref().is_some_and(Vec::is_empty) {
                return Err(DataError::NoNode { services: services.join(", ") });
            }
            let node = all.choose(&subject.cluster.remote, &group, allowed, preferred).await?;
            for transfer in all.items.iter_mut().filter(|transfer| group.claims.contains(name(&transfer.claim))) {
                transfer.node.clone_from(&node);
            }
            // A service could otherwise take an empty claim to a node where its neighbour cannot follow.
            let new = group.claims.iter().filter(|claim| data.stored(claim).is_none());
            all.nodes.extend(new.map(|&claim| (claim.to_owned(), node.clone())));
        }
        let anchors = data.volumes.claims.iter().filter(|(_, volume)| volume.origin == Origin::Anchor);
        all.anchors = anchors.map(|(claim, _)| claim.clone()).collect();
        Ok(all)
    }

    /// A node with room for a group's data, and for what the groups before it put there.
    async fn choose(
        &self,
        remote: &Remote,
        group: &Group<'_>,
        allowed: Option<Vec<String>>,
        preferred: Option<&str>,
    ) -> Result<String, DataError> {
        let is_own = |transfer: &Transfer| group.claims.contains(name(&transfer.claim));
        if let Some([only]) = allowed.as_deref()
            && !self.items.iter().any(is_own)
        {
            return Ok(only.clone());
        }
        let check = async |node: Option<String>| {
            let counted = self.items.iter().filter(|it| is_own(it) || node.as_ref() == Some(&it.node));
            let wanted: Vec<Wanted> =
                counted.map(|transfer| Wanted { claim: object(&transfer.claim), bytes: transfer.size.bytes }).collect();
            import::check(remote, &wanted, &Placement { node, allowed: allowed.clone() }).await.map_err(|error| {
                let claims: Vec<&str> = wanted.iter().map(|wanted| wanted.claim.name()).collect();
                DataError::NoRoom { claims: claims.join(", "), source: Box::new(error) }
            })
        };
        // If it does not suit, the search among all tells why none does.
        if let Some(node) = preferred.map(str::to_owned)
            && allowed.as_ref().is_none_or(|allowed| allowed.contains(&node))
            && let Ok(node) = check(Some(node)).await
        {
            return Ok(node);
        }
        let found = check(None).await?;
        check(Some(found)).await
    }

    /// Gives the claims among `objects` their sizes and nodes. The filled ones get this `state`.
    pub fn edit(&self, objects: &mut [Value], state: &str, moves_in: bool) {
        for claim in objects.iter_mut().filter(|object| is_claim(object)) {
            let own = name(claim).to_owned();
            if let Some(transfer) = self.items.iter().find(|transfer| name(&transfer.claim) == own) {
                claim["spec"]["resources"] = transfer.claim["spec"]["resources"].clone();
                claim["metadata"]["annotations"][COPIED] = json!(state);
            } else if let Some(node) = self.nodes.get(&own) {
                let annotations = &mut claim["metadata"]["annotations"];
                (annotations[SELECTED_NODE], annotations[ADOPTED]) = (json!(node), json!("true"));
                if moves_in && self.anchors.contains(&own) {
                    annotations[COPIED] = json!(FINISHED);
                }
            }
        }
    }

    /// Creates and fills the claims, in a namespace that exists. `created` gets their manifests, also on a failure.
    ///
    /// They are applied by the apply's field manager, so that no later apply conflicts with their fields.
    pub async fn fill(&self, cluster: &Cluster, client: Client<'_>, created: &mut Vec<Value>) -> Result<(), DataError> {
        for transfer in &self.items {
            let (claim, Transfer { source, size, node, .. }) = (transfer.manifest(UNFINISHED), transfer);
            if client.live(&claim).await?.is_some() {
                return Err(DataError::Overtaken { claim: name(&claim).to_owned() });
            }
            created.push(claim.clone());
            client.apply(std::slice::from_ref(&claim), false).await?;
            let (origin, size) = (origin(source), bytes(size.bytes));
            cluster.note(format!("Copying {origin} ({size}) into the claim {} on {node}.", name(&claim)));
            // This form keeps standard output for the apply's result.
            let copied = import::copy(&cluster.remote, &object(&claim), node, source, &Output::Json).await;
            copied.map_err(|error| DataError::Copy { origin, source: Box::new(error) })?;
        }
        Ok(())
    }
}

/// Deletes claims that this command has `created`, and that no Pod has used. It prints how to delete those that remain.
pub async fn discard(cluster: &Cluster, namespace: &str, created: &[Value]) {
    let mut left = Vec::new();
    for claim in created.iter().map(name) {
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}");
        let problem = match cluster.remote.json(Method::GET, &path, None).await {
            Ok(stored) if state(&stored) == UNFINISHED => {
                import::delete(&cluster.remote, &object(&stored)).await.err().map(|error| cluster.explain(&error))
            }
            Ok(_) | Err(RemoteError::Refused { code: 404, .. }) => None,
            Err(error) => Some(cluster.explain(&error)),
        };
        if let Some(problem) = problem {
            cluster.note(format!("Warning: cannot delete the claim {claim}: {problem}"));
            left.push(claim);
        }
    }
    if !left.is_empty() {
        cluster.note(format!("Before you try again, run `{}`.", deletion(cluster, namespace, &left)));
    }
}

/// Creates the project's namespace ahead of the release, unless the user has named one.
pub async fn create_namespace(client: Client<'_>, objects: &[Value]) -> Result<(), DataError> {
    let is_own = |object: &&Value| object.text("kind") == "Namespace" && name(object) == client.namespace;
    let namespaces: Vec<Value> = objects.iter().filter(is_own).cloned().collect();
    client.apply(&namespaces, false).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_near_the_data_has_its_node_repeated() {
        let nodes = ["pin", "empty"].map(|claim| (claim.to_owned(), "one".to_owned())).into();
        let transfers = Transfers { items: Vec::new(), nodes, anchors: ["pin".to_owned()].into() };
        let mut objects =
            ["pin", "empty", "free"].map(|claim| json!({"kind": "PersistentVolumeClaim", "metadata": {"name": claim}}));
        transfers.edit(&mut objects, FINISHED, false);
        assert_eq!(
            objects.map(|claim| claim["metadata"]["annotations"].clone()),
            [
                json!({SELECTED_NODE: "one", ADOPTED: "true"}),
                json!({SELECTED_NODE: "one", ADOPTED: "true"}),
                Value::Null
            ]
        );
    }
}
