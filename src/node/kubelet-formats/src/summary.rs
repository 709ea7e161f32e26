//! `/stats/summary`, in the form of `k8s.io/kubelet/pkg/apis/stats/v1alpha1`.

use barque_model::k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::stats::{Container, Filesystem, Interface, Node, Pod, Stat, Usage, Volume};

/// What `only_cpu_and_memory` leaves out.
const FURTHER: [&str; 9] =
    ["network", "fs", "runtime", "rlimit", "rootfs", "logs", "volume", "ephemeral-storage", "process_stats"];

/// The response body.
pub fn render(node: &Node, only_cpu_and_memory: bool) -> String {
    let writer = Writer { time: seconds(node.time) };
    let text = |mut value: Value| {
        prune(&mut value, if only_cpu_and_memory { &FURTHER } else { &[] });
        value.to_string()
    };
    // Pod by Pod, because a JSON tree is many times the size of its text.
    let pods: Vec<String> = node.pods.iter().map(|pod| text(writer.pod(pod, node))).collect();
    format!(r#"{{"node":{},"pods":[{}]}}"#, text(writer.node(node)), pods.join(","))
}

fn seconds(time: Timestamp) -> String {
    format!("{time:.0}")
}

fn prune(value: &mut Value, unwanted: &[&str]) {
    match value {
        Value::Object(fields) => fields.retain(|key, value| {
            prune(value, unwanted);
            !value.is_null() && !unwanted.contains(&key.as_str())
        }),
        Value::Array(items) => items.iter_mut().for_each(|item| prune(item, unwanted)),
        _ => {}
    }
}

struct Writer {
    time: String,
}

impl Writer {
    fn node(&self, node: &Node) -> Value {
        let (usage, images) = (&node.usage, self.filesystem(node.image_filesystem.as_ref()));
        let fields = json!({
            "nodeName": node.name, "startTime": seconds(node.booted), "network": self.network(&node.network),
            "fs": self.filesystem(node.filesystem.as_ref()), "runtime": {"imageFs": images, "containerFs": images},
            "rlimit": {"time": self.time, "maxpid": usage.get(Stat::ThreadsMax), "curproc": usage.get(Stat::Threads)},
        });
        self.with_usage(fields, usage)
    }

    fn pod(&self, pod: &Pod, node: &Node) -> Value {
        let of = &pod.reference;
        let container = |it: &Container| {
            let fields = json!({
                "name": it.name, "startTime": seconds(it.started),
                "rootfs": self.filesystem(it.rootfs.as_ref()), "logs": self.filesystem(it.logs.as_ref()),
            });
            self.with_usage(fields, &it.usage)
        };
        let volume = |it: &Volume| {
            let mut fields = self.filesystem(Some(&it.filesystem));
            fields["name"] = json!(it.name);
            fields["pvcRef"] = json!(it.claim.as_ref().map(|name| json!({"name": name, "namespace": of.namespace})));
            fields
        };
        let volumes = pod.volumes.iter().filter(|it| it.ephemeral).map(|it| &it.filesystem);
        let parts = pod.containers.iter().flat_map(|it| it.rootfs.iter().chain(&it.logs)).chain(volumes);
        let used = parts.map(|part| part.used).reduce(u64::saturating_add);
        let ephemeral =
            used.zip(node.filesystem.clone()).map(|(used, it)| Filesystem { used, inodes_used: None, ..it });
        let fields = json!({
            "podRef": {"name": of.name, "namespace": of.namespace, "uid": of.uid},
            "startTime": pod.sandbox.iter().chain(&pod.containers).map(|it| it.started).min().map(seconds),
            "containers": pod.containers.iter().map(container).collect::<Value>(),
            "volume": pod.volumes.iter().map(volume).collect::<Value>(),
            "network": self.network(&pod.network), "ephemeral-storage": self.filesystem(ephemeral.as_ref()),
            "process_stats": {"process_count": pod.usage.get(Stat::Threads)},
        });
        self.with_usage(fields, &pod.usage)
    }

    fn with_usage(&self, mut fields: Value, usage: &Usage) -> Value {
        let (time, get) = (&self.time, |stat| usage.get(stat));
        let limit = get(Stat::MemoryLimit).filter(|limit| *limit > 0);
        fields["cpu"] =
            json!({"time": time, "usageNanoCores": get(Stat::Nanocores), "usageCoreNanoSeconds": get(Stat::Cpu)});
        fields["memory"] = json!({
            "time": time, "usageBytes": get(Stat::Memory), "workingSetBytes": get(Stat::WorkingSet),
            "availableBytes": limit.zip(get(Stat::WorkingSet)).map(|(limit, used)| limit.saturating_sub(used)),
            "rssBytes": get(Stat::Rss), "pageFaults": get(Stat::PageFaults),
            "majorPageFaults": get(Stat::MajorPageFaults),
        });
        fields["swap"] = json!(get(Stat::Swap).map(|bytes| json!({"time": time, "swapUsageBytes": bytes})));
        fields
    }

    fn network(&self, interfaces: &[Interface]) -> Option<Value> {
        let counters = |it: &Interface| {
            let ([rx, _, rx_errors, _], [tx, _, tx_errors, _]) = (it.received, it.sent);
            json!({"name": it.name, "rxBytes": rx, "rxErrors": rx_errors, "txBytes": tx, "txErrors": tx_errors})
        };
        let mut fields = counters(interfaces.iter().find(|it| it.name == "eth0").or(interfaces.first())?);
        fields["time"] = json!(self.time);
        fields["interfaces"] = interfaces.iter().map(counters).collect();
        Some(fields)
    }

    fn filesystem(&self, filesystem: Option<&Filesystem>) -> Value {
        let Some(it) = filesystem else { return Value::Null };
        json!({
            "time": self.time, "capacityBytes": it.capacity, "availableBytes": it.available, "usedBytes": it.used,
            "inodes": it.inodes, "inodesFree": it.inodes_free, "inodesUsed": it.inodes_used,
        })
    }
}
