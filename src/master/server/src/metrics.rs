//! What a master shows at `/metrics` besides what its parts do: the process,
//! the store, the agents' sessions, when certificates expire.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use barque_api::world::World;
use barque_apiserver::http::SharedRegistry;
use barque_cluster_backups as backup;
use barque_config::ServerConfig;
use barque_pki::certificates;
use barque_process::files;
use barque_raft::RaftStore;
use barque_sessions::SessionMetrics;
use barque_store::Store;
use barque_store::tables::registry;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::info::Info;

/// Names under [`SessionMetrics::values`] that go up and down.
const SESSION_GAUGES: &[&str] = &["sessions_open"];
/// Clock ticks in a second, as Linux reports times of processes.
const TICKS: f64 = 100.0;

/// Registers everything that is shown.
pub fn register(
    registry: &SharedRegistry,
    config: &ServerConfig,
    store: &RaftStore,
    sessions: Arc<SessionMetrics>,
    world: &World,
) {
    let mut registry = registry.lock();
    store.register_metrics(&mut registry);
    barque_runtime::metrics::register(&mut registry);
    barque_scheduler::metrics::register(&mut registry);
    barque_certificates::acme::metrics::register(&mut registry);
    barque_publish::metrics::register(&mut registry);
    let build = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
    registry.register("barque_build", "Build information", build);
    registry.register("barque_backup_failures", "Scheduled backups that failed", backup::FAILURES.clone());
    registry.register("barque_backup_failing", "1 while scheduled backups fail", backup::FAILING.clone());
    let help = "1 while backups cannot be uploaded to the bucket";
    registry.register("barque_backup_upload_failing", help, backup::UPLOAD_FAILING.clone());
    let help = "Unix time of the newest backup in the bucket, in seconds; 0 for none";
    registry.register("barque_backup_newest_upload_timestamp_seconds", help, backup::NEWEST_UPLOAD.clone());
    let scheduled = config.backups();
    if scheduled.enabled {
        let name = "barque_backup_newest_timestamp_seconds";
        registry.register(name, "Unix time of the newest scheduled backup, in seconds", backup::NEWEST.clone());
        let period: Gauge = Gauge::default();
        period.set(i64::try_from(scheduled.every_minutes * 60).unwrap_or(i64::MAX));
        registry.register("barque_backup_period_seconds", "Interval between scheduled backups", period);
    }
    registry.register_collector(Box::new(Process { started: world.now().as_second() }));
    registry.register_collector(Box::new(Objects(store.clone())));
    registry.register_collector(Box::new(Sessions(sessions)));
    registry.register_collector(Box::new(barque_settings_rollout::metrics::Differences(store.clone())));
    registry.register_collector(Box::new(barque_admin_server::unique_pods::Metrics(store.clone())));
    registry.register_collector(Box::new(Expirations(config.clone())));
}

fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: f64) -> fmt::Result {
    let gauge = ConstGauge::new(value);
    gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
}

fn counter(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: f64) -> fmt::Result {
    let counter = ConstCounter::new(value);
    counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)
}

/// The process, as `/proc` tells; names as every Prometheus client's.
#[derive(Debug)]
struct Process {
    /// Unix time of its start.
    started: i64,
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let stat = files::read_text(Path::new("/proc/self/stat")).unwrap_or_default();
        let status = files::read_text(Path::new("/proc/self/status")).unwrap_or_default();
        if let Some(usage) = Usage::parse(&stat, &status) {
            let name = "process_cpu_seconds";
            counter(&mut encoder, name, "CPU time used, in seconds", usage.cpu_seconds)?;
            let name = "process_resident_memory_bytes";
            gauge(&mut encoder, name, "Memory in use, in bytes", usage.resident_bytes)?;
            let name = "process_virtual_memory_bytes";
            gauge(&mut encoder, name, "Memory mapped, in bytes", usage.virtual_bytes)?;
            gauge(&mut encoder, "process_threads", "Threads", usage.threads)?;
        }
        let open = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
        gauge(&mut encoder, "process_open_fds", "Open files and sockets", open as f64)?;
        let limits = files::read_text(Path::new("/proc/self/limits")).unwrap_or_default();
        let most = max_open_files(&limits).unwrap_or(f64::INFINITY);
        gauge(&mut encoder, "process_max_fds", "Files and sockets that may be open", most)?;
        let name = "process_start_time_seconds";
        gauge(&mut encoder, name, "Unix time of the start, in seconds", self.started as f64)
    }
}

#[derive(Debug, PartialEq)]
struct Usage {
    cpu_seconds: f64,
    threads: f64,
    virtual_bytes: f64,
    resident_bytes: f64,
}

impl Usage {
    /// From `/proc/PID/stat` and `status`, see proc(5). The first counts resident memory in pages, whose size varies.
    fn parse(stat: &str, status: &str) -> Option<Self> {
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        let resident_kib = resident.split_whitespace().next()?.parse::<f64>().ok()?;
        // The name of the program may hold anything, blanks and brackets too.
        let (_, rest) = stat.rsplit_once(')')?;
        // The first field is the third of the manual's list.
        let fields: Vec<&str> = rest.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
        Some(Self {
            cpu_seconds: (field(14)? + field(15)?) / TICKS,
            threads: field(20)?,
            virtual_bytes: field(23)?,
            resident_bytes: resident_kib * 1024.0,
        })
    }
}

/// From `/proc/PID/limits`; `None` when there is no limit.
fn max_open_files(limits: &str) -> Option<f64> {
    limits.lines().find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().next()?.parse().ok())
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResourceLabel {
    /// Bounded by the number of kinds.
    resource: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TableLabels {
    table: &'static str,
    charged_to: &'static str,
}

/// What is stored.
struct Objects(RaftStore);

impl fmt::Debug for Objects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Objects")
    }
}

impl Collector for Objects {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let snapshot = self.0.view().snapshot();
        gauge(&mut encoder, "barque_store_revision", "Revision of the store", snapshot.revision().0 as f64)?;
        let objects = Family::<ResourceLabel, Gauge>::default();
        for resource in snapshot.resources() {
            let count = i64::try_from(snapshot.count(&resource)).unwrap_or(i64::MAX);
            objects.get_or_create(&ResourceLabel { resource: resource.to_string() }).set(count);
        }
        let sizes = Family::<TableLabels, Gauge>::default();
        for schema in registry::ALL {
            let bytes: usize = snapshot.list(schema.resource, None).map(|record| record.bytes().len()).sum();
            let labels = TableLabels { table: schema.resource, charged_to: schema.charged_to.as_str() };
            sizes.get_or_create(&labels).set(bytes as i64);
        }
        let help = "Size of Barque's internal records, in bytes";
        sizes.encode(encoder.encode_descriptor("barque_internal_record_bytes", help, None, sizes.metric_type())?)?;
        let help = "Objects stored, by resource";
        objects.encode(encoder.encode_descriptor("apiserver_storage_objects", help, None, objects.metric_type())?)
    }
}

/// The agents' sessions.
#[derive(Debug)]
struct Sessions(Arc<SessionMetrics>);

impl Collector for Sessions {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, value) in self.0.values() {
            let shown = format!("barque_sessions_{}", name.strip_prefix("sessions_").unwrap_or(name));
            let help = format!("Sessions of agents: {}", name.replace('_', " "));
            if SESSION_GAUGES.contains(&name) {
                gauge(&mut encoder, &shown, &help, value as f64)?;
            } else {
                counter(&mut encoder, &shown, &help, value as f64)?;
            }
        }
        Ok(())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CertificateLabel {
    certificate: &'static str,
}

/// When the certificates of this master end, those that end first.
#[derive(Debug)]
struct Expirations(ServerConfig);

impl Collector for Expirations {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let ends = Family::<CertificateLabel, Gauge>::default();
        for shown in certificates::shown(&self.0).into_iter().chain(barque_certificates::kubeconfigs::shown()) {
            let gauge = ends.get_or_create_owned(&CertificateLabel { certificate: shown.role });
            let end = shown.certificate.not_after.as_second();
            if gauge.get() == 0 || gauge.get() > end {
                gauge.set(end);
            }
        }
        let name = "barque_certificate_expiration_timestamp_seconds";
        let help = "Unix time at which a certificate expires, in seconds";
        ends.encode(encoder.encode_descriptor(name, help, None, ends.metric_type())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_is_read_from_proc() {
        let stat =
            "42 (a) b (c) S 1 42 42 0 -1 4194560 1 2 3 4 250 150 0 0 20 0 7 0 100 1048576 25 18446744073709551615";
        let expected =
            Usage { cpu_seconds: 4.0, threads: 7.0, virtual_bytes: 1_048_576.0, resident_bytes: 25.0 * 16_384.0 };
        assert_eq!(Usage::parse(stat, "VmHWM:\t     800 kB\nVmRSS:\t     400 kB\n"), Some(expected));
        assert_eq!(Usage::parse("garbage", "VmRSS: 1 kB"), None);
        let limits = "Limit  Soft Limit  Hard Limit  Units\nMax open files            1024   4096   files\n";
        assert_eq!(max_open_files(limits), Some(1024.0));
        assert_eq!(max_open_files("Max open files  unlimited unlimited files"), None);
    }

    #[test]
    fn sessions_and_process_are_shown_in_prometheus_form() {
        let mut registry = prometheus_client::registry::Registry::default();
        registry.register_collector(Box::new(Sessions(Arc::default())));
        registry.register_collector(Box::new(Process { started: 7 }));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in ["barque_sessions_open 0", "barque_sessions_heartbeats_total 0", "process_start_time_seconds 7"] {
            assert!(text.contains(line), "no {line:?} in {text}");
        }
        assert!(text.contains("process_resident_memory_bytes"), "{text}");
    }
}
