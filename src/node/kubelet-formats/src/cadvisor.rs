//! `/metrics/cadvisor`. Dashboards tell its subjects apart by empty labels: the machine
//! has only `id="/"`, a Pod has no `image`, and a sandbox, which carries the Pod's
//! network counters, has no `container`.

use barque_model::k8s_openapi::jiff::Timestamp;

use crate::exposition::{Family, Page, labels};
use crate::stats::{Container, Filesystem, Interface, Node, PodRef, Stat, Usage};

const FAULTS: &str = "container_memory_failures_total";

/// Stat, name, further labels, help text.
const SERIES: &[(Stat, &str, &str, &str)] = &[
    (Stat::Cpu, "container_cpu_usage_seconds_total", r#"cpu="total""#, "CPU time used"),
    (Stat::CpuUser, "container_cpu_user_seconds_total", "", "CPU time in user mode"),
    (Stat::CpuSystem, "container_cpu_system_seconds_total", "", "CPU time in kernel mode"),
    (Stat::Periods, "container_cpu_cfs_periods_total", "", "Periods of the CPU limit"),
    (Stat::ThrottledPeriods, "container_cpu_cfs_throttled_periods_total", "", "Periods that hit the CPU limit"),
    (Stat::Throttled, "container_cpu_cfs_throttled_seconds_total", "", "Time spent throttled"),
    (Stat::CpuPeriod, "container_spec_cpu_period", "", "Period of the CPU limit, in microseconds"),
    (Stat::CpuQuota, "container_spec_cpu_quota", "", "CPU time allowed per period, in microseconds"),
    (Stat::CpuShares, "container_spec_cpu_shares", "", "CPU weight"),
    (Stat::MemoryLimit, "container_spec_memory_limit_bytes", "", "Memory limit, 0 for none"),
    (Stat::Memory, "container_memory_usage_bytes", "", "Memory including all cache"),
    (Stat::MemoryPeak, "container_memory_max_usage_bytes", "", "Highest memory usage"),
    (Stat::WorkingSet, "container_memory_working_set_bytes", "", "Memory without inactive cache"),
    (Stat::Rss, "container_memory_rss", "", "Anonymous memory, in bytes"),
    (Stat::Cache, "container_memory_cache", "", "Page cache, in bytes"),
    (Stat::MappedFile, "container_memory_mapped_file", "", "Mapped files, in bytes"),
    (Stat::Swap, "container_memory_swap", "", "Swap in use, in bytes"),
    (Stat::LimitHits, "container_memory_failcnt", "", "Times the memory limit was reached"),
    (Stat::PageFaults, FAULTS, r#"failure_type="pgfault",scope="container""#, "Page faults"),
    (Stat::MajorPageFaults, FAULTS, r#"failure_type="pgmajfault",scope="container""#, "Page faults"),
    (Stat::OomKills, "container_oom_events_total", "", "Processes killed for lack of memory"),
    (Stat::Threads, "container_threads", "", "Threads"),
    (Stat::ThreadsMax, "container_threads_max", "", "Limit on threads"),
];

/// In the order of [`Usage::io`].
const IO: [Family; 4] = [
    ("container_fs_reads_bytes_total", "Bytes read"),
    ("container_fs_writes_bytes_total", "Bytes written"),
    ("container_fs_reads_total", "Read operations"),
    ("container_fs_writes_total", "Write operations"),
];

/// In the order of an [`Interface`]'s counters.
const NETWORK: [Family; 8] = [
    ("container_network_receive_bytes_total", "Bytes received"),
    ("container_network_receive_packets_total", "Packets received"),
    ("container_network_receive_errors_total", "Receive errors"),
    ("container_network_receive_packets_dropped_total", "Incoming packets dropped"),
    ("container_network_transmit_bytes_total", "Bytes sent"),
    ("container_network_transmit_packets_total", "Packets sent"),
    ("container_network_transmit_errors_total", "Send errors"),
    ("container_network_transmit_packets_dropped_total", "Outgoing packets dropped"),
];

const FILESYSTEM: [(Family, fn(&Filesystem) -> u64); 4] = [
    (("container_fs_usage_bytes", "Space used"), |it| it.used),
    (("container_fs_limit_bytes", "Size of the file system"), |it| it.capacity),
    (("container_fs_inodes_total", "Inodes of the file system"), |it| it.inodes),
    (("container_fs_inodes_free", "Free inodes"), |it| it.inodes_free),
];

struct Subject<'a> {
    labels: String,
    usage: &'a Usage,
    started: Option<Timestamp>,
    network: &'a [Interface],
    filesystems: Vec<&'a Filesystem>,
}

impl<'a> Subject<'a> {
    fn new(pod: &PodRef, cgroup: &str, usage: &'a Usage, container: Option<&'a Container>) -> Self {
        let [name, image, id] = container.map_or([""; 3], |it| [&*it.name, &*it.image, &*it.id]);
        Self {
            labels: labels(&[
                ("container", name),
                ("id", cgroup),
                ("image", image),
                ("name", id),
                ("namespace", &pod.namespace),
                ("pod", &pod.name),
            ]),
            usage,
            started: container.map(|it| it.started),
            network: &[],
            filesystems: container.and_then(|it| it.rootfs.as_ref()).into_iter().collect(),
        }
    }
}

fn subjects(node: &Node) -> Vec<Subject<'_>> {
    let mut filesystems: Vec<_> = node.filesystem.iter().chain(&node.image_filesystem).collect();
    filesystems.dedup_by(|a, b| a.device == b.device);
    let machine = Subject::new(&PodRef::default(), "/", &node.usage, None);
    let mut all = vec![Subject { started: Some(node.booted), network: &node.network, filesystems, ..machine }];
    for pod in &node.pods {
        all.extend(pod.cgroup.iter().map(|cgroup| Subject::new(&pod.reference, cgroup, &pod.usage, None)));
        for container in pod.sandbox.iter().chain(&pod.containers) {
            let subject = Subject::new(&pod.reference, &container.cgroup, &container.usage, Some(container));
            all.push(if container.name.is_empty() { Subject { network: &pod.network, ..subject } } else { subject });
        }
    }
    all
}

/// The response body.
pub fn render(node: &Node) -> String {
    let (mut page, subjects) = (Page::at(node.time), subjects(node));
    let device = |number: &String| labels(&[("device", node.devices.get(number).unwrap_or(number))]);
    for &(stat, name, more, help) in SERIES {
        for subject in &subjects {
            page.add((name, help), &[&subject.labels, more], subject.usage.get(stat));
        }
    }
    for (at, family) in IO.into_iter().enumerate() {
        for subject in &subjects {
            for (number, counters) in &subject.usage.io {
                page.add(family, &[&subject.labels, &device(number)], counters[at]);
            }
        }
    }
    for (at, family) in NETWORK.into_iter().enumerate() {
        for subject in &subjects {
            for interface in subject.network {
                let value = interface.received.into_iter().chain(interface.sent).nth(at);
                page.add(family, &[&subject.labels, &labels(&[("interface", &interface.name)])], value);
            }
        }
    }
    for (family, value) in FILESYSTEM {
        page.header(family, "gauge");
        for subject in &subjects {
            for filesystem in &subject.filesystems {
                page.add(family, &[&subject.labels, &device(&filesystem.device)], value(filesystem));
            }
        }
    }
    let unix = |time: Timestamp| time.as_second().unsigned_abs();
    for subject in &subjects {
        page.add(
            ("container_start_time_seconds", "Start, in Unix time"),
            &[&subject.labels],
            subject.started.map(unix),
        );
    }
    for subject in &subjects {
        page.add(("container_last_seen", "Last reading, in Unix time"), &[&subject.labels], unix(node.time));
    }
    page.add(("container_scrape_error", "1 if containers may be missing"), &[], u64::from(node.incomplete));
    page.add(("machine_cpu_cores", "Logical CPUs"), &[], node.cores);
    page.add(("machine_memory_bytes", "Installed memory"), &[], node.usage.get(Stat::MemoryLimit));
    page.text
}
