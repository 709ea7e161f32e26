//! CPU rates from two readings, for the leader and for `/stats/summary`.

use std::collections::HashMap;
use std::time::Duration;

use barque_kubelet_formats::stats::{Container, Node, Pod, Stat, Usage};
use barque_proto::v1::{ContainerUsage, NodeUsage, PodUsage};

fn nanocores(nanos: u64, window: Duration) -> Option<u64> {
    (u128::from(nanos) * 1_000_000_000).checked_div(window.as_nanos())?.try_into().ok()
}

/// What the leader is sent. A Pod with a new container is left for the next report,
/// because part of a sum would mislead the autoscaler.
pub fn between(before: &Node, now: &Node, window: Duration) -> Option<NodeUsage> {
    let rate =
        |before: &Usage, now: &Usage| nanocores(now.get(Stat::Cpu)?.checked_sub(before.get(Stat::Cpu)?)?, window);
    let earlier: HashMap<_, _> =
        before.pods.iter().flat_map(|pod| &pod.containers).map(|it| (&it.id, &it.usage)).collect();
    let container = |it: &Container| {
        Some(ContainerUsage {
            name: it.name.clone(),
            cpu_nanocores: rate(earlier.get(&it.id)?, &it.usage)?,
            memory_bytes: it.usage.get(Stat::WorkingSet)?,
            cpu_total_nanos: it.usage.get(Stat::Cpu),
        })
    };
    let pod = |pod: &Pod| {
        let (of, containers) = (pod.reference.clone(), pod.containers.iter().map(container).collect::<Option<_>>()?);
        Some(PodUsage { namespace: of.namespace, name: of.name, uid: of.uid, containers })
    };
    Some(NodeUsage {
        measured_at_ms: now.time.as_millisecond().try_into().ok()?,
        window_ms: window.as_millis().try_into().ok()?,
        cpu_nanocores: rate(&before.usage, &now.usage)?,
        memory_bytes: now.usage.get(Stat::WorkingSet)?,
        pods: now.pods.iter().filter(|pod| !pod.containers.is_empty()).filter_map(pod).collect(),
        cpu_total_nanos: now.usage.get(Stat::Cpu),
        ..NodeUsage::default()
    })
}

/// Adds the rates of the last report to a reading. New containers get their average so far.
pub fn fill(node: &mut Node, report: &NodeUsage) {
    node.usage.set(Stat::Nanocores, Some(report.cpu_nanocores));
    for pod in &mut node.pods {
        let reported = report.pods.iter().find(|it| it.uid == pod.reference.uid);
        for container in &mut pod.containers {
            let reported = reported.and_then(|pod| pod.containers.iter().find(|it| it.name == container.name));
            let age = node.time.duration_since(container.started).unsigned_abs();
            let rate = reported.map(|it| it.cpu_nanocores).or_else(|| nanocores(container.usage.get(Stat::Cpu)?, age));
            container.usage.set(Stat::Nanocores, rate);
        }
        pod.usage.set(Stat::Nanocores, Usage::sum(&pod.containers).get(Stat::Nanocores));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(pods: &[&[(&str, u64)]]) -> Node {
        let usage = |nanos| {
            let mut usage = Usage::default();
            usage.set(Stat::Cpu, Some(nanos));
            usage.set(Stat::WorkingSet, Some(7));
            usage
        };
        let container =
            |&(id, nanos): &(&str, u64)| Container { id: id.into(), usage: usage(nanos), ..Container::default() };
        let pods = pods.iter().map(|all| Pod { containers: all.iter().map(container).collect(), ..Pod::default() });
        Node { usage: usage(0), pods: pods.collect(), ..Node::default() }
    }

    #[test]
    fn rates_need_two_readings_of_every_container() {
        let before = node(&[&[("a", 5), ("b", 5)], &[("old", 5)], &[("reset", 5)]]);
        let now = node(&[&[("a", 5), ("b", 605)], &[("old", 5), ("new", 5)], &[("reset", 1)], &[]]);
        let report = between(&before, &now, Duration::from_secs(10)).unwrap();
        assert_eq!(report.pods.len(), 1);
        assert_eq!(report.pods[0].containers.iter().map(|it| it.cpu_nanocores).collect::<Vec<_>>(), [0, 60]);
    }
}
