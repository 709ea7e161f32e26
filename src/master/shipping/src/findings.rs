//! `ImageLost` and `ImageCopiesLow`, a line for each namespace and cause. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Health, Severity};
use barque_admin::network::abridged;
use barque_api::clock;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_images::shipped::Name;
use barque_runtime::Outline;
use barque_store::Snapshot;
use barque_store::tables::DecodeError;
use barque_teams::review;

use crate::losses::{self, Loss};
use crate::needs::{self, TEMPLATED};
use crate::nodes::{self, Node, Nodes};
use crate::records::{self, Image};

/// What the leader's loop gets for a copy that it knows to be missing.
pub const REPAIR_TIME: Duration = Duration::from_mins(5);
/// Among the cluster's findings, and among the applications. The worst come first.
const MAX_LINES: usize = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trouble {
    Lost(Loss),
    FewCopies,
    /// It is gone, but nothing would run it now.
    NoRollback,
}

#[derive(Default)]
struct Line {
    images: BTreeSet<String>,
    workloads: BTreeSet<String>,
    holders: BTreeSet<String>,
    commands: BTreeSet<String>,
    /// The bucket has one of the images.
    is_saved: bool,
}

/// Adds the findings about shipped images. Those of teams, and those about old revisions, count as applications.
pub fn add_findings(health: &mut Health, snapshot: &Snapshot, now: Timestamp) -> Result<(), DecodeError> {
    let troubled = troubled(snapshot, now)?;
    let needs = needs::of(snapshot, &troubled.iter().map(|(name, ..)| name.namespace()).collect());
    let mut lines = BTreeMap::<(Trouble, &str), Line>::new();
    for (name, record, trouble) in &troubled {
        let Some(need) = needs.get(name) else { continue };
        let is_saved = record.as_ref().is_some_and(|image| image.is_saved);
        let (trouble, workloads) = match *trouble {
            trouble if !need.current.is_empty() => (trouble, &need.current),
            Trouble::Lost(Loss::Gone) if !is_saved => (Trouble::NoRollback, &need.history),
            Trouble::FewCopies => (Trouble::FewCopies, &need.history),
            _ => continue,
        };
        let line = lines.entry((trouble, name.namespace())).or_default();
        line.images.insert(format!("{}:{}", name.repository(), name.tag()));
        line.workloads.extend(workloads.iter().cloned());
        line.holders.extend(record.iter().flat_map(|image| image.holders.iter().cloned()));
        line.is_saved |= is_saved;
        line.commands.insert(losses::command(record.as_ref()));
    }
    let (mut cluster, mut applications) = (Vec::new(), Vec::new());
    for ((trouble, namespace), line) in lines {
        let is_application = trouble == Trouble::NoRollback || review::team(snapshot, namespace).is_some();
        let list = if is_application { &mut applications } else { &mut cluster };
        list.push(line.finding(trouble, namespace));
    }
    health.findings.extend(cluster.into_iter().take(MAX_LINES));
    health.applications.extend(applications.into_iter().take(MAX_LINES));
    Ok(())
}

/// Whether needed or not. It decodes no workload.
fn troubled(snapshot: &Snapshot, now: Timestamp) -> Result<Vec<(Name, Option<Image>, Trouble)>, DecodeError> {
    let mut all: BTreeMap<Name, Option<Image>> = BTreeMap::new();
    let pending = snapshot.list("pods", None).filter(|pod| Outline::of(pod).is_some_and(|it| it.phase == "Pending"));
    for record in TEMPLATED.into_iter().flat_map(|resource| snapshot.list(resource, None)).chain(pending) {
        let names = needs::names_in(record.bytes(), Some(&*record.key().object.namespace));
        all.extend(names.into_iter().map(|name| (name, None)));
    }
    all.extend(records::list(snapshot, "")?.into_iter().map(|image| (image.name().clone(), Some(image))));
    let nodes = if all.is_empty() { Nodes::new() } else { nodes::all(snapshot) };
    if nodes::are_simulated(&nodes) {
        return Ok(Vec::new());
    }
    let troubled = all.into_iter().filter_map(|(name, record)| {
        let trouble = match Loss::of(record.as_ref(), &nodes) {
            Some(loss) => Trouble::Lost(loss),
            None => lacks_copies(record.as_ref()?, &nodes, now).then_some(Trouble::FewCopies)?,
        };
        Some((name, record, trouble))
    });
    Ok(troubled.collect())
}

fn lacks_copies(image: &Image, nodes: &Nodes, now: Timestamp) -> bool {
    let Some(since) = image.short_since.and_then(|it| Timestamp::from_second(it).ok()) else { return false };
    // The loop also replaces the copies of cordoned nodes, which still serve.
    let holders: Vec<&Node> = image.holders.iter().filter_map(|it| nodes.get(it)).filter(|it| it.is_usable()).collect();
    clock::age(now, since).is_none_or(|age| age >= REPAIR_TIME)
        && nodes.values().any(|node| node.is_usable() && nodes::improves(&holders, node))
}

impl Line {
    fn finding(self, trouble: Trouble, namespace: &str) -> Finding {
        let affected = self.images.clone();
        let [images, workloads, holders, commands] =
            [self.images, self.workloads, self.holders, self.commands].map(abridged);
        let (code, severity, state, remedy) = match trouble {
            Trouble::Lost(loss @ Loss::NodesDown) => {
                let remedy = format!("bring back {holders}, or ship the images again: {commands}");
                ("ImageLost", Severity::Warning, loss.state(), remedy)
            }
            Trouble::Lost(loss) => {
                ("ImageLost", Severity::Critical, loss.state(), format!("ship them again: {commands}"))
            }
            Trouble::FewCopies => {
                let remedy =
                    format!("check the other nodes' free disk space, and see `barque image list -n {namespace}`");
                ("ImageCopiesLow", Severity::Warning, "without a copy in a second zone or on a second node", remedy)
            }
            Trouble::NoRollback => {
                let remedy = "to go back, apply the earlier version from its source".to_owned();
                ("ImageLost", Severity::Info, "gone, so rollbacks to them would fail", remedy)
            }
        };
        let remedy = if self.is_saved && matches!(trouble, Trouble::Lost(_)) {
            format!("the leader fetches what the bucket has; if this lasts, check backup.s3, or {remedy}")
        } else {
            remedy
        };
        let which = if trouble == Trouble::NoRollback { "earlier images" } else { "shipped images" };
        let problem = format!("{which} of {workloads} in namespace {namespace} are {state}: {images}");
        Finding::new(Area::Workloads, problem, remedy)
            .coded(code, severity)
            .about(format!("{which} in {namespace}"))
            .affecting(affected)
    }
}

#[cfg(test)]
mod tests {
    use barque_admin::images::NewImage;
    use barque_api::Object;
    use barque_images::shipped::{Blob, Contents};
    use barque_store::{Draft, Key, Op};
    use serde_json::{Value, json};

    use super::*;

    fn put(snapshot: &mut Snapshot, resource: &str, value: Value) -> Object {
        let object = Object::from_value(value).unwrap();
        snapshot.stage(&Op::Put(Key::new(resource, object.namespace(), object.name()), Draft::encode(&object)));
        object
    }

    #[test]
    fn a_finding_tells_the_cause_and_only_a_lasting_loss_stops_a_rollback() {
        let config = Blob { digest: "a".repeat(64).parse().unwrap(), size: 1 };
        let name = Name::new("shop", "web", &config.digest).unwrap();
        let contents = Contents { name: name.clone(), platform: "linux/amd64".to_owned(), config, layers: Vec::new() };
        let image = Image::new(NewImage::new(contents, String::new(), "make ship".to_owned()));
        for (resource, holder, short_since, expected, counts, can_roll_back) in [
            ("deployments.apps", Some("a"), Some(301), "", (0, 0), true),
            ("deployments.apps", Some("a"), Some(300), "ImageCopiesLow", (1, 0), true),
            ("deployments.apps", Some("off"), None, "bring back off", (1, 0), true),
            ("deployments.apps", Some("deleted"), None, "ship them again: make ship", (1, 0), false),
            ("deployments.apps", None, None, "unknown to this cluster", (1, 0), false),
            ("replicasets.apps", Some("deleted"), None, "rollbacks to them would fail", (0, 1), false),
        ] {
            let (mut snapshot, mut health) = (Snapshot::default(), Health::default());
            for (node, ready) in [("a", "True"), ("b", "True"), ("off", "Unknown")] {
                let info = json!({"containerRuntimeVersion": "docker://28", "kubeletVersion": "v1.36.0-barque.0.4.0"});
                let status = json!({"nodeInfo": info, "conditions": [{"type": "Ready", "status": ready}]});
                put(&mut snapshot, "nodes", json!({"metadata": {"name": node}, "status": status}));
            }
            let spec = json!({"replicas": 0, "template": {"spec": {"containers": [{"image": name}]}}});
            let web =
                put(&mut snapshot, resource, json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}));
            if let Some(holder) = holder {
                let holders = BTreeSet::from([holder.to_owned()]);
                snapshot.stage(&Image { is_uploaded: true, holders, short_since, ..image.clone() }.put());
            }
            add_findings(&mut health, &snapshot, Timestamp::from_second(600).unwrap()).unwrap();
            assert_eq!((health.findings.len(), health.applications.len()), counts, "{expected}");
            assert!(format!("{health:?}").contains(expected), "{health:?}");
            assert_eq!(losses::check_rollback(&snapshot, &web, None).is_ok(), can_roll_back, "{expected}");
            assert!(losses::check_rollback(&snapshot, &web, Some(&web)).is_ok());
            snapshot.stage(&Image { is_uploaded: true, is_saved: true, ..image.clone() }.put());
            assert!(losses::check_rollback(&snapshot, &web, None).is_ok(), "the bucket has it");
        }
    }
}
