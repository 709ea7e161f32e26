//! Where the images of all Pods are, so that `barque cluster survive` can tell which would outlast a loss.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_api::validation::Fields as _;
use barque_images::cached::Cached;
use barque_images::keyring::PullSecret;
use barque_images::shipped::Name;
use barque_images::{PullPolicy, Reference};
use barque_master_core::nodes::NodeStreams;
use barque_store::tables::DecodeError;
use barque_store::{ObjectName, Snapshot, aside};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::debug;

use crate::agents::{Agent, NodeError};
use crate::nodes::{self, Node, Nodes};
use crate::placement::few;
use crate::pods::{self, Use};
use crate::records;

const TIMEOUT: Duration = Duration::from_secs(6);
const PARALLEL_NODES: usize = 64;
/// Shared among the images and zones. In each zone, at least two nodes are asked for each image.
const MAX_CALLS: usize = 5_000;

/// What the nodes have said. The default knows of no Pod, and so of no obstacle.
#[derive(Default)]
pub struct Inventory {
    copies_images: bool,
    nodes: Nodes,
    /// The Pods of real nodes, with the node's name.
    pods: BTreeMap<ObjectName, (String, Vec<(Use, Vec<PullSecret>)>)>,
    /// The recorded holders of shipped images.
    holders: BTreeMap<String, BTreeSet<String>>,
    /// The platforms of shipped images.
    platforms: BTreeMap<String, String>,
    /// The nodes and images for which a Pod's status has a repository digest.
    pulled: BTreeSet<(String, String)>,
    responses: Responses,
}

/// By image and node. A shipped image has an empty description.
type Responses = BTreeMap<String, BTreeMap<String, Option<Cached>>>;

/// Whether a Pod's replacement would get its images.
#[derive(Debug, Default)]
pub struct Prospect {
    /// The only nodes that could start it, which may be none, and why.
    pub only_on: Option<(BTreeSet<String>, String)>,
    /// Why that cannot be told.
    pub doubt: Option<String>,
    /// The images that would have to be pulled.
    pub from_registry: Vec<String>,
}

impl Prospect {
    fn restrict(&mut self, mut nodes: BTreeSet<String>, why: String) {
        nodes.retain(|it| self.only_on.as_ref().is_none_or(|(others, _)| others.contains(it)));
        self.only_on = Some((nodes, why));
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Source {
    Cluster,
    Registry,
    OnlyOn(BTreeSet<String>),
    /// It is not lost, but only these nodes could get it.
    OnlyFor(BTreeSet<String>),
    /// These nodes have not said.
    Unknown(String),
}

impl Inventory {
    /// Asks the nodes, for a few seconds at most. `copies_images` is `images.copyBetweenNodes`.
    pub async fn take(streams: &NodeStreams, snapshot: &Snapshot, copies_images: bool) -> Result<Self, DecodeError> {
        let inventory = aside(|| Self::of(snapshot, copies_images))?;
        let (responses, mut calls) = (Mutex::new(Responses::new()), Vec::new());
        for (node, images) in aside(|| inventory.requests()) {
            calls.push(ask(streams, node, images, &responses));
        }
        // Whoever has not responded by then counts as unknown.
        let _ = timeout(TIMEOUT, stream::iter(calls).buffer_unordered(PARALLEL_NODES).count()).await;
        let responses = std::mem::take(&mut *responses.lock());
        Ok(Self { responses, ..inventory })
    }

    fn of(snapshot: &Snapshot, copies_images: bool) -> Result<Self, DecodeError> {
        let mut inventory = Self { copies_images, nodes: nodes::all(snapshot), ..Self::default() };
        inventory.nodes.retain(|_, node| node.is_real());
        for (record, pod) in pods::active(snapshot, None) {
            if !inventory.nodes.contains_key(&pod.node_name) {
                continue;
            }
            let (name, object) = (&record.key().object, record.object_once());
            let secrets = pods::secret_names(object.at("spec").list("imagePullSecrets"));
            let images = pods::images(object.at("spec")).map(|it| {
                let logins = pods::logins(snapshot, &name.namespace, &secrets, &[], &it.image);
                (it, logins)
            });
            inventory.pods.insert(name.clone(), (pod.node_name.clone(), images.collect()));
            let pulled = pods::started(&object).into_iter().filter(|it| it.is_pullable);
            inventory.pulled.extend(pulled.map(|it| (it.node, it.image)));
        }
        for image in records::list(snapshot, "")?.into_iter().filter(|image| image.is_uploaded) {
            inventory.platforms.insert(image.name().to_string(), image.contents().platform.clone());
            inventory.holders.insert(image.name().to_string(), image.holders);
        }
        Ok(inventory)
    }

    /// The ready nodes that may have an image to give.
    fn suppliers(&self, image: &Reference) -> Vec<&Node> {
        let (is_shipped, holders) = (Name::is_claimed_by(image), self.holders.get(&image.to_string()));
        let may_have = |node: &&Node| !is_shipped || holders.is_some_and(|holders| holders.contains(&node.name));
        self.nodes.values().filter(|node| node.is_ready).filter(may_have).collect()
    }

    /// What to ask each node for. Those whose Pods name an image come first.
    fn requests(&self) -> BTreeMap<String, Vec<Reference>> {
        let mut images = BTreeMap::<String, (&Reference, BTreeSet<&str>)>::new();
        for (node, uses) in self.pods.values() {
            for (Use { image, .. }, _) in uses {
                images.entry(image.to_string()).or_insert_with(|| (image, BTreeSet::new())).1.insert(node.as_str());
            }
        }
        let per_zone = (MAX_CALLS / (images.len().max(1) * nodes::zones(self.nodes.values()).len().max(1))).max(2);
        let mut requests = BTreeMap::<String, Vec<Reference>>::new();
        for (image, users) in images.into_values() {
            let (mut suppliers, mut counts) = (self.suppliers(image), BTreeMap::<&str, usize>::new());
            suppliers.sort_by_cached_key(|node| !users.contains(node.name.as_str()));
            for node in suppliers.into_iter().filter(|node| node.is_usable()) {
                let count = counts.entry(node.zone.as_str()).or_default();
                *count += 1;
                if *count <= per_zone {
                    requests.entry(node.name.clone()).or_default().push(image.clone());
                }
            }
        }
        requests
    }

    /// For a Pod, if these nodes were lost.
    pub fn prospect(&self, pod: &ObjectName, lost: &BTreeSet<&str>) -> Prospect {
        let mut prospect = Prospect::default();
        let Some((node, uses)) = self.pods.get(pod) else { return prospect };
        for (used, logins) in uses {
            let image = used.image.as_written();
            match self.source(used, logins, node, lost) {
                Source::Cluster => {}
                Source::Registry => prospect.from_registry.push(image.split('@').next().unwrap_or(image).to_owned()),
                Source::Unknown(nodes) => {
                    prospect.doubt = Some(format!("its image {image} may be lost: {nodes} could not be asked"));
                }
                Source::OnlyOn(nodes) if nodes.is_empty() => {
                    let why = format!("its image {image} would be lost");
                    return Prospect { only_on: Some((nodes, why)), ..Prospect::default() };
                }
                Source::OnlyOn(nodes) => {
                    let why = format!("its image {image} would be only on {}", few(nodes.iter().map(String::as_str)));
                    prospect.restrict(nodes, why);
                }
                Source::OnlyFor(nodes) => {
                    prospect.restrict(nodes, format!("its image {image} needs a node of its platform"));
                }
            }
        }
        prospect
    }

    fn source(&self, used: &Use, logins: &[PullSecret], own: &str, lost: &BTreeSet<&str>) -> Source {
        let is_shipped = Name::is_claimed_by(&used.image);
        if !is_shipped && used.policy == PullPolicy::Always {
            return Source::Registry;
        }
        if used.image.is_id() {
            return Source::Unknown("for an id, the nodes".to_owned());
        }
        let none = BTreeMap::new();
        let responses = self.responses.get(&used.image.to_string()).unwrap_or(&none);
        let copies = responses.iter().filter_map(|(node, copy)| Some((node.as_str(), copy.as_ref()?)));
        let copies: BTreeMap<&str, &Cached> = copies.filter(|(_, it)| is_shipped || it.allows(logins, true)).collect();
        let left: BTreeSet<String> =
            copies.keys().filter(|it| !lost.contains(**it)).map(|it| (*it).to_owned()).collect();
        let may_pull = !is_shipped && used.policy != PullPolicy::Never;
        // A Pod whose image no node has is still pulling it, or will.
        let is_local = !copies.is_empty() && copies.values().all(|it| it.is_local);
        if !left.is_empty() && (is_shipped || (may_pull && self.copies_images)) {
            return if is_shipped || is_local { self.reach(&used.image, &left, lost) } else { Source::Cluster };
        }
        if may_pull && copies.is_empty() && !responses.contains_key(own) {
            let was_pulled = self.pulled.contains(&(own.to_owned(), used.image.to_string()));
            return if was_pulled { Source::Registry } else { Source::Unknown(own.to_owned()) };
        }
        let mut others = self.suppliers(&used.image);
        others.retain(|node| !lost.contains(node.name.as_str()) && !left.contains(&node.name));
        if may_pull && !is_local {
            return if !left.is_empty() && others.is_empty() { Source::Cluster } else { Source::Registry };
        }
        let silent = few(others.iter().map(|node| node.name.as_str()).filter(|node| !responses.contains_key(*node)));
        match (left.is_empty(), others.is_empty(), silent.is_empty()) {
            (false, true, _) => Source::Cluster,
            (true, _, false) => Source::Unknown(silent),
            _ => Source::OnlyOn(left),
        }
    }

    /// Where an image that no registry has can be copied to from the nodes in `left`.
    fn reach(&self, image: &Reference, left: &BTreeSet<String>, lost: &BTreeSet<&str>) -> Source {
        let platforms: BTreeSet<&String> = match self.platforms.get(&image.to_string()) {
            Some(platform) => BTreeSet::from([platform]),
            None => left.iter().filter_map(|node| self.nodes.get(node)).map(|node| &node.platform).collect(),
        };
        let survivors = self.nodes.values().filter(|node| node.is_ready && !lost.contains(node.name.as_str()));
        let (fit, unfit): (Vec<&Node>, Vec<&Node>) =
            survivors.partition(|node| node.is_usable() && platforms.contains(&node.platform));
        if unfit.is_empty() { Source::Cluster } else { Source::OnlyFor(fit.iter().map(|it| it.name.clone()).collect()) }
    }
}

async fn ask(streams: &NodeStreams, node: String, images: Vec<Reference>, responses: &Mutex<Responses>) {
    let calls = async {
        let agent = Agent::connect(streams, &node).await?;
        let listing = if images.iter().any(Name::is_claimed_by) { agent.list().await? } else { BTreeMap::new() };
        for image in &images {
            let copy = match image.to_string().parse::<Name>() {
                Ok(name) => listing.get(&name).is_some_and(|held| held.is_whole).then(Cached::default),
                Err(_) => agent.find(image).await?,
            };
            responses.lock().entry(image.to_string()).or_default().insert(node.clone(), copy);
        }
        Ok::<(), NodeError>(())
    };
    if let Err(error) = calls.await {
        debug!(%error, "listing a node's images failed");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::nodes::Runtime;

    fn set(nodes: &str) -> BTreeSet<String> {
        nodes.chars().map(String::from).collect()
    }

    /// The Pod's node `a` is lost. Each of `a`, `b` and `c` has a local copy, a registry's, none, or is silent.
    /// `o` is silent, but its Pod has a repository digest, and `x` has no copy and another platform.
    #[test]
    fn an_image_survives_only_where_a_node_or_a_registry_is_known_to_have_it() {
        use PullPolicy::{Always, IfNotPresent, Never};
        let shipped = format!("{}/shop/web:{}", barque_images::shipped::REGISTRY, "a".repeat(24));
        for (image, policy, copies_images, said, expected) in [
            ("web", IfNotPresent, true, "ll?", Source::Cluster),
            ("web", IfNotPresent, true, "l--", Source::OnlyOn(set(""))),
            ("web", IfNotPresent, true, "l-?", Source::Unknown("c".to_owned())),
            ("web", IfNotPresent, true, "?--", Source::Unknown("a".to_owned())),
            ("web", IfNotPresent, true, "r-?", Source::Registry),
            ("web", IfNotPresent, false, "ll-", Source::OnlyOn(set("b"))),
            ("web", IfNotPresent, false, "lll", Source::Cluster),
            ("web", IfNotPresent, false, "rr-", Source::Registry),
            ("web", IfNotPresent, false, "rrr", Source::Cluster),
            ("web", IfNotPresent, false, "ooo", Source::Registry),
            ("web", IfNotPresent, true, "llx", Source::OnlyFor(set("b"))),
            (shipped.as_str(), Always, false, "llx", Source::OnlyFor(set("b"))),
            ("web", Never, true, "rr-", Source::OnlyOn(set("b"))),
            ("web", Always, true, "rrr", Source::Registry),
            (shipped.as_str(), Always, false, "ll?", Source::Cluster),
            (shipped.as_str(), Always, false, "l-?", Source::OnlyOn(set(""))),
            (shipped.as_str(), Always, false, "l??", Source::Unknown("b".to_owned())),
        ] {
            let used = Use { image: image.parse().unwrap(), policy };
            let holders = BTreeMap::from([(shipped.clone(), set("ab"))]);
            let mut inventory = Inventory { copies_images, holders, ..Inventory::default() };
            for (name, said) in set("abc").into_iter().zip(said.chars()) {
                let platform = if said == 'x' { "linux/arm64" } else { "linux/amd64" }.to_owned();
                let node =
                    Node { name: name.clone(), platform, runtime: Runtime::Docker, is_ready: true, ..Node::default() };
                inventory.nodes.insert(name.clone(), node);
                let mut copy = json!(Cached::default());
                copy["is_local"] = json!(said == 'l');
                copy["access"]["public"] = json!(true);
                if said == 'o' {
                    inventory.pulled.insert((name, used.image.to_string()));
                } else if said != '?' {
                    let copy = matches!(said, 'l' | 'r').then(|| serde_json::from_value::<Cached>(copy).unwrap());
                    inventory.responses.entry(used.image.to_string()).or_default().insert(name, copy);
                }
            }
            assert_eq!(
                inventory.source(&used, &[], "a", &BTreeSet::from(["a"])),
                expected,
                "{image} {policy:?} {said}"
            );
        }
    }
}
