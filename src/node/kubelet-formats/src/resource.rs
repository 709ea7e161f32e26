//! `/metrics/resource`, which metrics-server scrapes.

use crate::exposition::{Page, labels};
use crate::stats::{Node, Stat};

/// Each stat with its help text and its names for node, Pod and container.
const SERIES: [(Stat, &str, [&str; 3]); 3] = [
    (
        Stat::Cpu,
        "CPU time used",
        ["node_cpu_usage_seconds_total", "pod_cpu_usage_seconds_total", "container_cpu_usage_seconds_total"],
    ),
    (
        Stat::WorkingSet,
        "Memory without inactive cache",
        ["node_memory_working_set_bytes", "pod_memory_working_set_bytes", "container_memory_working_set_bytes"],
    ),
    (Stat::Swap, "Swap in use", ["node_swap_usage_bytes", "pod_swap_usage_bytes", "container_swap_usage_bytes"]),
];

/// The response body.
pub fn render(node: &Node) -> String {
    let (mut pods, mut containers) = (Vec::new(), Vec::new());
    for pod in &node.pods {
        let (namespace, name) = (("namespace", &*pod.reference.namespace), ("pod", &*pod.reference.name));
        pods.push((labels(&[namespace, name]), pod));
        containers.extend(pod.containers.iter().map(|it| (labels(&[("container", &it.name), namespace, name]), it)));
    }
    let mut page = Page::at(node.time);
    for (stat, help, [of_node, of_pod, of_container]) in SERIES {
        page.add((of_node, help), &[], node.usage.get(stat));
        for (labels, pod) in &pods {
            page.add((of_pod, help), &[labels], pod.usage.get(stat));
        }
        for (labels, container) in &containers {
            page.add((of_container, help), &[labels], container.usage.get(stat));
        }
    }
    let mut untimed = Page::default();
    for (labels, container) in &containers {
        let started = container.started.as_second().unsigned_abs();
        untimed.add(("container_start_time_seconds", "Start, in Unix time"), &[labels], started);
    }
    for name in ["resource_scrape_error", "scrape_error"] {
        untimed.add((name, "1 if containers may be missing"), &[], u64::from(node.incomplete));
    }
    page.text + &untimed.text
}
