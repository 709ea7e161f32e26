//! A node's own knowledge of its Pods, laid over the EndpointSlices.
//!
//! An address or a change of readiness reaches the slices through the masters, so
//! without them it never does. The node corrects the endpoints of its own Pods by the
//! rules of the EndpointSlice controller. It does so at all times: once the slices
//! have caught up there is nothing to correct, and traffic sees no switch.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use barque_model::k8s_openapi::api::core::v1::PodStatus;
use barque_model::k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use serde::{Deserialize, Serialize};

use crate::attachments;
use crate::services::{Offer, ServiceName, Services};

/// Label of the slices that follow Pods' statuses. Others may mean another address of a Pod.
const MANAGED: (&str, &str) = ("endpointslice.kubernetes.io/managed-by", "endpointslice-controller.k8s.io");

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LocalPod {
    addresses: Vec<IpAddr>,
    ready: bool,
}

impl LocalPod {
    fn of(status: &PodStatus) -> Self {
        // A Pod that has ended still shows its last address.
        let has_ended = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
        let addresses = status.pod_ips.iter().flatten().filter(|_| !has_ended).filter_map(|it| it.ip.parse().ok());
        let ready = status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True");
        Self { addresses: addresses.collect(), ready }
    }

    /// What `listed` would be by now; `None` if the Pod has no address of its family.
    fn endpoint(&self, listed: &Endpoint, publish_not_ready: bool) -> Option<Endpoint> {
        let is_ipv6 = listed.addresses.first()?.contains(':');
        let address = self.addresses.iter().find(|it| it.is_ipv6() == is_ipv6)?;
        let mut endpoint = Endpoint { addresses: vec![address.to_string()], ..listed.clone() };
        let conditions = endpoint.conditions.get_or_insert_default();
        conditions.serving = Some(self.ready);
        conditions.ready = Some(publish_not_ready || (self.ready && conditions.terminating != Some(true)));
        Some(endpoint)
    }
}

/// See the module's documentation. It is stored, so that a restarted agent does not
/// go back to the slices until it has inspected its Pods.
#[derive(Debug)]
pub struct LocalPods {
    path: PathBuf,
    /// By uid.
    pods: BTreeMap<String, LocalPod>,
    /// The Pods that have changed since the last write.
    unsaved: BTreeSet<String>,
    /// The Services of `input` that list a Pod, by its uid. Other nodes' Pods are included,
    /// because a slice may list a Pod before its worker reports.
    listed_by: BTreeMap<String, Vec<ServiceName>>,
    /// The Services that list a Pod that has changed since [`Self::apply`].
    outdated: BTreeSet<ServiceName>,
    input: Arc<Services>,
    output: Arc<Services>,
}

impl LocalPods {
    /// Loads what is stored in the network's directory.
    pub fn open(dir: &Path) -> Self {
        let path = dir.join("pods.json");
        let stored = attachments::read(&path).inspect_err(|error| tracing::warn!(%error, "ignoring stored Pod states"));
        let pods = stored.ok().flatten().unwrap_or_default();
        Self {
            path,
            pods,
            unsaved: BTreeSet::new(),
            listed_by: BTreeMap::new(),
            outdated: BTreeSet::new(),
            input: Arc::default(),
            output: Arc::default(),
        }
    }

    /// Takes in a Pod's status; returns whether its addresses or readiness changed.
    pub fn set(&mut self, uid: &str, status: &PodStatus) -> bool {
        let pod = LocalPod::of(status);
        let changed = self.pods.get(uid) != Some(&pod);
        if changed {
            self.pods.insert(uid.to_owned(), pod);
            self.invalidate(uid);
        }
        changed
    }

    /// Forgets the Pods that are no longer assigned to the node.
    pub fn retain(&mut self, is_assigned: impl Fn(&str) -> bool) {
        let gone: Vec<String> = self.pods.keys().filter(|uid| !is_assigned(uid.as_str())).cloned().collect();
        for uid in gone {
            self.pods.remove(&uid);
            self.invalidate(&uid);
        }
    }

    fn invalidate(&mut self, uid: &str) {
        self.outdated.extend(self.listed_by.get(uid).into_iter().flatten().cloned());
        self.unsaved.insert(uid.to_owned());
    }

    /// Stores the Pods' states if a Service lists one that has changed. Those of others correct nothing.
    pub fn save(&mut self) {
        if !self.unsaved.iter().any(|uid| self.listed_by.contains_key(uid)) {
            self.unsaved.retain(|uid| self.pods.contains_key(uid));
            return;
        }
        self.unsaved.clear();
        if let Err(error) = attachments::write(&self.path, &self.pods) {
            tracing::warn!(%error, "cannot store Pod states");
        }
    }

    /// The Services with corrected endpoints. Those that need no correction are shared with `services`.
    pub fn apply(&mut self, services: &Arc<Services>) -> Arc<Services> {
        let earlier = std::mem::replace(&mut self.input, Arc::clone(services));
        if !Arc::ptr_eq(&earlier, services) {
            for (name, offer) in services.changes_since(&earlier) {
                self.index(name, earlier.shared(name), offer);
                self.outdated.insert(Arc::clone(name));
            }
        }
        for name in std::mem::take(&mut self.outdated) {
            let offer = services.shared(&name).map(|offer| self.correct(offer));
            Arc::make_mut(&mut self.output).set(&name, offer);
        }
        Arc::clone(&self.output)
    }

    fn index(&mut self, name: &ServiceName, before: Option<&Arc<Offer>>, now: Option<&Arc<Offer>>) {
        let (before, now) = (listed_pods(before), listed_pods(now));
        for uid in before.difference(&now).copied() {
            let Some(names) = self.listed_by.get_mut(uid) else { continue };
            names.retain(|other| other != name);
            if names.is_empty() {
                self.listed_by.remove(uid);
            }
        }
        for uid in now.difference(&before) {
            self.listed_by.entry((*uid).to_owned()).or_default().push(Arc::clone(name));
        }
    }

    fn correct(&self, offer: &Arc<Offer>) -> Arc<Offer> {
        let publish_not_ready = offer.spec().is_some_and(|spec| spec.publish_not_ready_addresses == Some(true));
        let current = |listed: &Endpoint| match self.pod_of(listed) {
            Some(pod) => pod.endpoint(listed, publish_not_ready),
            None => Some(listed.clone()),
        };
        let mut corrected = Arc::clone(offer);
        for (index, slice) in offer.slices.iter().enumerate().filter(|(_, slice)| is_managed(slice)) {
            let listed = || slice.endpoints.iter().flatten();
            if listed().any(|it| self.pod_of(it).is_some() && current(it).as_ref() != Some(it)) {
                let slice = Arc::make_mut(&mut Arc::make_mut(&mut corrected).slices[index]);
                slice.endpoints = Some(listed().filter_map(current).collect());
            }
        }
        corrected
    }

    fn pod_of(&self, endpoint: &Endpoint) -> Option<&LocalPod> {
        self.pods.get(endpoint.target_ref.as_ref()?.uid.as_ref()?)
    }
}

/// The uids of the Pods whose endpoints may be corrected.
fn listed_pods(offer: Option<&Arc<Offer>>) -> BTreeSet<&str> {
    let slices = offer.into_iter().flat_map(|offer| &offer.slices).filter(|slice| is_managed(slice));
    let endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
    endpoints.filter_map(|endpoint| endpoint.target_ref.as_ref()?.uid.as_deref()).collect()
}

fn is_managed(slice: &EndpointSlice) -> bool {
    slice.metadata.labels.as_ref().and_then(|labels| labels.get(MANAGED.0)).is_some_and(|it| it == MANAGED.1)
}

#[cfg(test)]
mod tests {
    use barque_model::typed;
    use serde_json::{Value, json};

    use super::*;
    use crate::services::{SERVICE_NAME, is_ready};

    /// A Service with the node's Pod `own` at 10.0.0.2, and another node's at 10.0.1.2.
    fn services(spec: Value, manager: &str, ready: bool, terminating: bool) -> Arc<Services> {
        let metadata = json!({"name": "web", "labels": {SERVICE_NAME: "web", (MANAGED.0): manager}});
        let conditions = json!({"ready": ready && !terminating, "serving": ready, "terminating": terminating});
        let slice = json!({"metadata": metadata, "addressType": "IPv4", "endpoints": [
            {"addresses": ["10.0.0.2"], "targetRef": {"uid": "own"}, "conditions": conditions},
            {"addresses": ["10.0.1.2"], "targetRef": {"uid": "far"}},
        ]});
        Arc::new(Services::new(
            std::iter::once(Arc::new(typed::from_value(json!({"metadata": metadata, "spec": spec})).unwrap())),
            std::iter::once(Arc::new(typed::from_value(slice).unwrap())),
        ))
    }

    fn status(phase: &str, addresses: &[&str], ready: &str) -> PodStatus {
        let addresses: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
        let status = json!({"phase": phase, "podIPs": addresses, "conditions": [{"type": "Ready", "status": ready}]});
        typed::from_value(status).unwrap()
    }

    fn ready(local: &mut LocalPods, services: &Arc<Services>) -> String {
        let corrected = local.apply(services);
        let endpoints = corrected.get("", "web").unwrap().endpoints().filter(|it| is_ready(it));
        endpoints.map(|it| it.addresses[0].as_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn endpoints_follow_the_nodes_own_pods() {
        let dir = tempfile::tempdir().unwrap();
        let mut local = LocalPods::open(dir.path());
        let plain = services(json!({}), MANAGED.1, true, false);
        let unready = services(json!({}), MANAGED.1, false, false);
        let terminating = services(json!({}), MANAGED.1, true, true);
        let publishing = services(json!({"publishNotReadyAddresses": true}), MANAGED.1, true, false);
        let custom = services(json!({}), "someone-else", true, false);
        assert_eq!(ready(&mut local, &plain), "10.0.0.2 10.0.1.2", "nothing is known yet");
        for (all, phase, addresses, is_ready, expected) in [
            (&plain, "Running", &["fd00::7", "10.0.0.7"][..], "True", "10.0.0.7 10.0.1.2"),
            (&plain, "Running", &["10.0.0.2"][..], "False", "10.0.1.2"),
            (&unready, "Running", &["10.0.0.2"][..], "True", "10.0.0.2 10.0.1.2"),
            (&terminating, "Running", &["10.0.0.2"][..], "True", "10.0.1.2"),
            (&publishing, "Running", &["10.0.0.7"][..], "False", "10.0.0.7 10.0.1.2"),
            (&publishing, "Running", &[][..], "False", "10.0.1.2"),
            (&publishing, "Failed", &["10.0.0.2"][..], "False", "10.0.1.2"),
            (&custom, "Running", &["10.0.0.7"][..], "False", "10.0.0.2 10.0.1.2"),
        ] {
            local.set("own", &status(phase, addresses, is_ready));
            assert_eq!(ready(&mut local, all), expected, "{phase} {addresses:?} {is_ready}");
        }
    }

    #[test]
    fn slices_that_have_caught_up_are_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let (mut local, all) = (LocalPods::open(dir.path()), services(json!({}), MANAGED.1, true, false));
        let running = status("Running", &["10.0.0.2"], "True");
        assert!(local.set("own", &running));
        assert!(!local.set("own", &running));
        assert!(local.apply(&all).changes_since(&all).is_empty());
    }

    /// Keeps out a write, and a pass over all Services, for each status of each Pod.
    #[test]
    fn a_pod_that_no_service_lists_costs_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (mut local, all) = (LocalPods::open(dir.path()), services(json!({}), MANAGED.1, true, false));
        let before = local.apply(&all);
        local.set("job", &status("Running", &["10.0.0.9"], "True"));
        assert!(Arc::ptr_eq(&before, &local.apply(&all)));
        local.save();
        local.retain(|_| false);
        local.save();
        assert!(!local.path.exists() && local.unsaved.is_empty());
        local.apply(&Arc::default());
        assert!(local.listed_by.is_empty());
    }

    #[test]
    fn a_correction_outlasts_the_agent_but_not_the_pod() {
        let dir = tempfile::tempdir().unwrap();
        let (mut local, all) = (LocalPods::open(dir.path()), services(json!({}), MANAGED.1, true, false));
        local.set("own", &status("Running", &["10.0.0.7"], "True"));
        local.save();
        // The slice arrives after the status.
        local.apply(&all);
        local.save();
        let mut restarted = LocalPods::open(dir.path());
        assert_eq!(ready(&mut restarted, &all), "10.0.0.7 10.0.1.2");
        restarted.retain(|_| false);
        assert_eq!(ready(&mut restarted, &all), "10.0.0.2 10.0.1.2");
    }
}
