//! `/metrics` and `/metrics/slis`: the agent's own state.

use std::collections::BTreeMap;

use crate::exposition::{Family, Page, labels};
use crate::procfs::Process;
use crate::recorder::Recorder;
use crate::stats::{Filesystem, Node};

const VOLUMES: [(Family, fn(&Filesystem) -> Option<u64>); 6] = [
    (("kubelet_volume_stats_capacity_bytes", "Size of the volume"), |it| Some(it.capacity)),
    (("kubelet_volume_stats_available_bytes", "Free space"), |it| Some(it.available)),
    (("kubelet_volume_stats_used_bytes", "Used space"), |it| Some(it.used)),
    (("kubelet_volume_stats_inodes", "Inodes of the volume"), |it| Some(it.inodes)),
    (("kubelet_volume_stats_inodes_free", "Free inodes"), |it| Some(it.inodes_free)),
    (("kubelet_volume_stats_inodes_used", "Used inodes"), |it| it.inodes_used),
];

/// What is not part of the node's statistics.
#[derive(Debug, Clone, Default)]
pub struct Agent {
    /// The Node's `kubeletVersion`.
    pub version: &'static str,
    /// Pods assigned to the node.
    pub desired_pods: u64,
    /// Containers that are created, exited and running, without sandboxes.
    pub containers: [u64; 3],
    /// The agent's process.
    pub process: Option<Process>,
    /// Its file descriptors.
    pub open_files: Option<u64>,
}

/// The body of `/metrics`.
pub fn render(node: &Node, agent: &Agent, recorder: &Recorder) -> String {
    let mut page = Page::default();
    page.add(("kubelet_node_name", "The node's name"), &[&labels(&[("node", &node.name)])], 1);
    page.add(("kubernetes_build_info", "The agent's version"), &[&labels(&[("git_version", agent.version)])], 1);
    page.add(("kubelet_running_pods", "Pods that run"), &[], node.pods.len() as u64);
    page.add(("kubelet_desired_pods", "Pods assigned to the node"), &[], agent.desired_pods);
    for (state, count) in ["created", "exited", "running"].into_iter().zip(agent.containers) {
        page.add(
            ("kubelet_running_containers", "Containers by state"),
            &[&labels(&[("container_state", state)])],
            count,
        );
    }
    // Pods may share a claim.
    let mut claims = BTreeMap::new();
    for pod in &node.pods {
        let (of, namespace) = (&pod.reference, ("namespace", &*pod.reference.namespace));
        for volume in &pod.volumes {
            if let Some(claim) = &volume.claim {
                claims.insert(labels(&[namespace, ("persistentvolumeclaim", claim)]), &volume.filesystem);
            }
        }
        for container in &pod.containers {
            page.add(
                ("kubelet_container_log_filesystem_used_bytes", "Size of a container's logs"),
                &[&labels(&[("container", &container.name), namespace, ("pod", &of.name), ("uid", &of.uid)])],
                container.logs.as_ref().map(|logs| logs.used),
            );
        }
    }
    for (family, value) in VOLUMES {
        for (labels, filesystem) in &claims {
            page.add(family, &[labels], value(filesystem));
        }
    }
    if let Some(process) = agent.process {
        page.add(("process_cpu_seconds_total", "The agent's CPU time"), &[], process.cpu_nanos);
        page.add(("process_resident_memory_bytes", "The agent's memory"), &[], process.resident_bytes);
        page.add(("process_start_time_seconds", "The agent's start, in Unix time"), &[], process.start_seconds);
    }
    page.add(("process_open_fds", "The agent's file descriptors"), &[], agent.open_files);
    recorder.render(&mut page);
    page.text
}

/// The body of `/metrics/slis`.
pub fn render_health(engine_is_reachable: bool) -> String {
    let mut page = Page::default();
    let labels = labels(&[("name", "runtime"), ("type", "healthz")]);
    page.add(("kubernetes_healthcheck", "1 if the check passes"), &[&labels], u64::from(engine_is_reachable));
    page.text
}
