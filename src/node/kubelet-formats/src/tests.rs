//! From the kernel's files to the endpoints' bodies.

use std::time::Duration;

use barque_model::k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::cgroup::{self, Detail};
use crate::recorder::Recorder;
use crate::stats::{Container, Filesystem, Node, Pod, PodRef, Stat, Usage, Volume};
use crate::{cadvisor, metrics, procfs, resource, summary};

const V1: &[(&str, &str)] = &[
    ("cpuacct.usage", "1500000000\n"),
    ("cpuacct.stat", "user 100\nsystem 50\n"),
    ("cpu.stat", "nr_periods 9\nnr_throttled 4\nthrottled_time 250000000\n"),
    ("cpu.cfs_quota_us", "5000\n"),
    ("cpu.cfs_period_us", "100000\n"),
    ("cpu.shares", "2\n"),
    ("memory.usage_in_bytes", "1000\n"),
    ("memory.limit_in_bytes", "9223372036854771712\n"),
    ("memory.stat", "rss 1\ntotal_rss_huge 0\ntotal_rss 600\ntotal_cache 400\ntotal_inactive_file 300\n"),
    ("memory.failcnt", "3\n"),
    ("memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill 1\n"),
    ("blkio.throttle.io_service_bytes_recursive", "8:0 Read 10\n8:0 Write 20\n8:0 Total 30\nTotal 30\n"),
    ("blkio.throttle.io_serviced_recursive", "8:0 Read 1\n8:0 Write 2\n"),
];
const V2: &[(&str, &str)] = &[
    (
        "cpu.stat",
        "usage_usec 1500000\nuser_usec 1000000\nsystem_usec 500000\nnr_periods 9\nnr_throttled 4\nthrottled_usec 250000",
    ),
    ("cpu.max", "5000 100000\n"),
    ("cpu.weight", "1\n"),
    ("memory.current", "1000\n"),
    ("memory.max", "max\n"),
    ("memory.stat", "anon 600\nfile 400\ninactive_file 300\n"),
    ("memory.events", "low 0\nhigh 0\nmax 3\noom 1\noom_kill 1\n"),
    ("io.stat", "8:0 rbytes=10 wbytes=20 rios=1 wios=2 dbytes=0 dios=0\n"),
];
const PROC: &[(&str, &str)] = &[
    ("stat", "cpu  100 20 30 4000 500 6 7 8 90 9\ncpu0 1 2 3 4 5 6 7 8 9 10\nctxt 1\nbtime 2\nprocesses 1\n"),
    ("meminfo", MEMINFO),
];
const MEMINFO: &str = "MemTotal:       1000 kB\nMemFree:        100 kB\nMemAvailable:   400 kB\n\
    Buffers: 0 kB\nCached: 0 kB\nSwapCached: 0 kB\nActive: 0 kB\nInactive: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\n\
    Dirty: 0 kB\nWriteback: 0 kB\nMapped: 0 kB\nSlab: 0 kB\nCommitted_AS: 0 kB\n\
    VmallocTotal: 0 kB\nVmallocUsed: 0 kB\nVmallocChunk: 0 kB\n";
const NET_DEV: &str = "Inter-| Receive\n face |bytes\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  \
    eth0: 11 2 3 4 0 0 0 0 55 6 7 8 0 0 0 0\n";

fn files(all: &[(&str, &str)]) -> impl Fn(&str) -> Option<String> {
    |name| all.iter().find(|(file, _)| *file == name).map(|(_, text)| (*text).to_owned())
}

fn node() -> Node {
    let disk = |used| Filesystem { device: "8:0".into(), capacity: 100, used, ..Filesystem::default() };
    let containers = vec![Container {
        name: "c".into(),
        image: "a\"\\\n".into(),
        usage: cgroup::v2(&files(V2), Detail::Full).unwrap(),
        rootfs: Some(disk(1)),
        logs: Some(disk(2)),
        ..Container::default()
    }];
    let claim = Volume { claim: Some("data".into()), filesystem: disk(8), ..Volume::default() };
    let pod = Pod {
        reference: PodRef { namespace: "ns".into(), name: "p".into(), uid: "u".into() },
        cgroup: None,
        usage: Usage::sum(&containers),
        sandbox: Some(Container::default()),
        containers,
        network: procfs::interfaces(NET_DEV),
        volumes: vec![claim.clone(), claim, Volume { ephemeral: true, filesystem: disk(4), ..Volume::default() }],
    };
    Node {
        time: Timestamp::from_millisecond(5001).unwrap(),
        devices: procfs::devices("major minor  #blocks  name\n\n 8 0 99 sda\n"),
        filesystem: Some(disk(50)),
        image_filesystem: Some(disk(50)),
        pods: vec![pod],
        ..procfs::machine(&|name| files(PROC)(name).unwrap_or_default())
    }
}

/// Each pair is the start and the end of exactly one line.
fn check(page: &str, samples: &[(&str, &str)]) {
    for (start, end) in samples {
        let found = page.lines().filter(|line| line.starts_with(start) && line.ends_with(end));
        assert_eq!(found.count(), 1, "{start} ... {end}\n{page}");
    }
}

#[test]
fn both_cgroup_versions_give_the_same_usage() {
    for detail in [Detail::Basic, Detail::Full] {
        assert_eq!(cgroup::v1(&files(V1), detail).unwrap(), cgroup::v2(&files(V2), detail).unwrap());
        assert_eq!(cgroup::v1(&files(&[]), detail).or(cgroup::v2(&files(&[]), detail)), None);
    }
}

#[test]
fn interfaces_keep_the_kernels_order() {
    let more = ["wlan0", "br0"].map(|name| [name, ":", &" 0".repeat(16), "\n"].concat()).concat();
    let names: Vec<String> = procfs::interfaces(&format!("{NET_DEV}{more}")).into_iter().map(|it| it.name).collect();
    assert_eq!(names, ["eth0", "wlan0", "br0"]);
}

#[test]
fn the_running_kernels_files_are_understood() {
    let node = procfs::machine(&|name| std::fs::read_to_string(format!("/proc/{name}")).unwrap());
    for stat in [Stat::Cpu, Stat::WorkingSet, Stat::Threads, Stat::ThreadsMax] {
        assert!(node.usage.get(stat).is_some());
    }
    assert!(procfs::process().is_some_and(|own| own.resident_bytes > 0));
}

#[test]
fn series_have_the_kubelets_names_units_and_labels() {
    let node = node();
    check(
        &resource::render(&node),
        &[
            ("node_cpu_usage_seconds_total", " 1.71 5001"),
            ("node_memory_working_set_bytes", " 614400 5001"),
            ("container_cpu_usage_seconds_total", r#"{container="c",namespace="ns",pod="p"} 1.5 5001"#),
            ("pod_memory_working_set_bytes", " 700 5001"),
        ],
    );
    check(
        &cadvisor::render(&node),
        &[
            ("# TYPE container_cpu_usage_seconds_total", "counter"),
            (r#"container_cpu_cfs_throttled_seconds_total{container="c",id="",image="a\"\\\n""#, " 0.25 5001"),
            ("container_fs_writes_bytes_total", r#"device="/dev/sda"} 20 5001"#),
            (r#"container_fs_usage_bytes{container="",id="/""#, " 50 5001"),
            ("container_network_transmit_bytes_total", r#"pod="p",interface="eth0"} 55 5001"#),
            ("machine_cpu_cores", " 1 5001"),
        ],
    );
    let own = metrics::render(&node, &metrics::Agent::default(), &Recorder::default());
    check(&own, &[("kubelet_volume_stats_used_bytes", r#"persistentvolumeclaim="data"} 8"#)]);
}

#[test]
fn the_summary_leaves_out_what_is_unknown_or_unwanted() {
    let [full, short] = [false, true].map(|only| summary::render(&node(), only).parse::<Value>().unwrap());
    let pod = &full["pods"][0];
    assert_eq!(pod["cpu"], json!({"time": "1970-01-01T00:00:05Z", "usageCoreNanoSeconds": 1_500_000_000}));
    assert_eq!(pod["ephemeral-storage"]["usedBytes"], 7);
    assert_eq!(pod["network"]["rxBytes"], 11);
    assert_eq!(full["node"]["memory"]["availableBytes"], 400 * 1024);
    assert_eq!((&short["pods"][0]["cpu"], short["pods"][0].get("network")), (&pod["cpu"], None));
}

#[test]
fn probe_series_end_with_their_pod() {
    let (recorder, pod) = (Recorder::default(), node().pods.remove(0).reference);
    for seconds in [1, 3] {
        recorder.probe(&pod, "c", "Liveness", Some(false), Duration::from_secs(seconds));
    }
    recorder.retain_pods(|uid| uid == "u");
    check(
        &recorder.render_probes(),
        &[
            ("prober_probe_total", r#"result="failed"} 2"#),
            ("prober_probe_duration_seconds_bucket", r#"le="1"} 1"#),
            ("prober_probe_duration_seconds_sum", " 4"),
        ],
    );
    recorder.retain_pods(|_| false);
    assert_eq!(recorder.render_probes(), "");
}
