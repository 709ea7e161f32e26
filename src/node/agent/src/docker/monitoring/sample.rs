//! Reads the node's counters from the kernel. Docker's statistics cost a request for
//! each container, and are only used where its cgroups cannot be found.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use barque_kubelet_formats::cgroup::{self, Detail};
use barque_kubelet_formats::procfs;
use barque_kubelet_formats::stats::{Container, Node, Pod, PodRef, Usage};
use futures::StreamExt as _;

use super::blocking;
use super::catalog::{Catalog, Entry};
use crate::cgroups::{Group, Version};
use crate::docker::worker::Shared;
use crate::docker::{pause, usage};
use crate::engine::namespaces;
use crate::pods::model::Desired;

const MAX_ENGINE_REQUESTS: usize = 8;
/// Host interfaces whose traffic is already counted for a Pod or for the link below.
const VIRTUAL_INTERFACES: [&str; 6] = ["bqp", "bqv", "veth", "docker", "cali", "lxc"];

/// A file below `/proc`; empty if it is unreadable.
fn proc_file(name: &str) -> String {
    std::fs::read_to_string(format!("/proc/{name}")).unwrap_or_default()
}

/// The node and its running containers, without disk usage and rates.
pub async fn read(shared: &Shared, catalog: &Catalog, detail: Detail) -> Node {
    let mut running = catalog.entries();
    running.retain(|entry| entry.pid.is_some());
    let hidden = running.iter().filter(|entry| entry.cgroup.is_none() && !entry.is_sandbox());
    let hidden: Vec<String> = hidden.map(|entry| entry.container.id.clone()).collect();
    let from_engine = futures::stream::iter(hidden)
        .map(|id| async move { usage::of(&shared.engine, &id).await.map(|usage| (id, usage)) })
        .buffer_unordered(MAX_ENGINE_REQUESTS)
        .filter_map(std::future::ready)
        .collect()
        .await;
    let (time, name, incomplete) = (shared.engine.world.now(), shared.site.read().node.clone(), !catalog.is_current());
    blocking(move || {
        let mut node = Node { name, time, incomplete, ..procfs::machine(&proc_file) };
        node.pods = pods(running, from_engine, detail);
        if detail == Detail::Full {
            node.devices = procfs::devices(&proc_file("partitions"));
            node.network = procfs::interfaces(&proc_file("net/dev"));
            node.network.retain(|it| !VIRTUAL_INTERFACES.iter().any(|prefix| it.name.starts_with(prefix)));
        }
        node
    })
    .await
}

/// Adds what [`read`] takes from a sandbox container, for the Pods that have mounted namespaces instead.
pub async fn add_mounted(shared: &Shared, assigned: Vec<Arc<Desired>>, node: &mut Node) {
    for desired in assigned {
        // What cannot be read has no sample.
        let Ok(Some(sandbox)) = namespaces::live(&shared.engine.data_dir, desired.uid()).await else { continue };
        let Ok(counters) = sandbox.mounts.counters().await else { continue };
        let group = shared.cgroups.pod(&desired);
        let measured =
            blocking(move || group.and_then(|it| Some((it.path().to_owned(), usage_of(&it, Detail::Full)?)))).await;
        let [namespace, name, uid] = [desired.namespace(), desired.name(), desired.uid()].map(str::to_owned);
        let reference = PodRef { namespace, name, uid };
        let index = node.pods.partition_point(|pod| pod.reference < reference);
        if node.pods.get(index).is_none_or(|pod| pod.reference != reference) {
            node.pods.insert(index, Pod { reference, ..Pod::default() });
        }
        let pod = &mut node.pods[index];
        if let Some((path, usage)) = measured {
            (pod.cgroup, pod.usage) = (Some(path), usage);
        }
        pod.network = procfs::interfaces(&counters);
        pod.sandbox = Some(Container {
            cgroup: format!("{}/{}", pod.cgroup.as_deref().unwrap_or_default(), sandbox.id),
            id: sandbox.id,
            // Dashboards select network series by a non-empty image.
            image: pause::IMAGE.to_owned(),
            started: sandbox.record.created.parse().unwrap_or(node.time),
            ..Container::default()
        });
    }
}

fn usage_of(group: &Group, detail: Detail) -> Option<Usage> {
    match group.version() {
        Version::V1 => cgroup::v1(&|file| group.read(file), detail),
        Version::V2 => cgroup::v2(&|file| group.read(file), detail),
    }
}

/// Sorted by reference.
fn pods(mut running: Vec<Arc<Entry>>, mut from_engine: HashMap<String, Usage>, detail: Detail) -> Vec<Pod> {
    let read = |group: &Group| usage_of(group, detail);
    running.sort_by(|a, b| a.container.name.cmp(&b.container.name));
    let mut pods: BTreeMap<&PodRef, Pod> = BTreeMap::new();
    for entry in &running {
        let pod = pods.entry(&entry.pod).or_insert_with(|| Pod { reference: entry.pod.clone(), ..Pod::default() });
        if !entry.is_sandbox() {
            let usage = entry.cgroup.as_ref().and_then(read).or_else(|| from_engine.remove(&entry.container.id));
            pod.containers.extend(usage.map(|usage| Container { usage, ..entry.container.clone() }));
            continue;
        }
        pod.sandbox = Some(entry.container.clone());
        if detail == Detail::Full {
            if let Some(group) = &entry.pod_cgroup
                && let Some(usage) = read(group)
            {
                (pod.cgroup, pod.usage) = (Some(group.path().to_owned()), usage);
            }
            if let Some(pid) = entry.pid.filter(|_| entry.cgroup.is_some() && !entry.host_network) {
                pod.network = procfs::interfaces(&proc_file(&format!("{pid}/net/dev")));
            }
        }
    }
    for pod in pods.values_mut().filter(|pod| pod.cgroup.is_none()) {
        pod.usage = Usage::sum(&pod.containers);
    }
    pods.into_values().collect()
}
