//! The Node object as the agent announces it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{
    DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeSpec, NodeStatus, NodeSystemInfo,
};
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::node_volumes;
use barque_api::quantity::Quantity as Amount;
use barque_network::addresses::DIAL_OUT;
use procfs::{Current as _, Meminfo};

use crate::eviction::signals::Signal;
use crate::options::Options;
use crate::quantity;
use crate::volumes::node_volumes::directory;

/// Version the node reports, as kubelets do.
pub const KUBELET_VERSION: &str = concat!("v1.36.0-barque.", env!("CARGO_PKG_VERSION"));

/// Label of a node's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// What the agent can do and not every node can, by upstream's names.
const FEATURES: [&str; 3] = [
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
];

/// Below this share of free disk the node is under pressure (in percent).
const MIN_FREE_DISK_PERCENT: u64 = 10;
/// Below this much free memory the node is under pressure, in bytes.
const MIN_FREE_MEMORY: u64 = 100 << 20;
/// An engine that has been silent for so long counts as away. While it unpacks
/// large images it answers late.
pub(crate) const ENGINE_PATIENCE: Duration = Duration::from_secs(30);

/// What a machine is made of.
#[derive(Debug, Clone, Default)]
pub struct Machine {
    /// Processors, in thousandths.
    pub cpu_milli: i64,
    /// Bytes of memory.
    pub memory: i64,
    /// Bytes of local storage.
    pub storage: i64,
    /// As Kubernetes names it: `amd64`, `arm64`.
    pub architecture: String,
    /// For people.
    pub os_image: String,
    /// Release of the kernel.
    pub kernel: String,
    /// As in `docker://20.10.24`.
    pub runtime: String,
    /// Ids of the machine and of its start.
    pub machine_id: String,
    /// See `machine_id`.
    pub system_uuid: String,
    /// See `machine_id`.
    pub boot_id: String,
    /// Its address.
    pub address: String,
    /// Its host name.
    pub hostname: String,
}

/// The first line of a small file, "" when it cannot be read.
pub fn line_of(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().lines().next().unwrap_or_default().trim().to_owned()
}

/// The address by which others reach this machine: the source address of the
/// route to the outside, or else of the route to a master.
pub fn own_address(masters: &[String]) -> IpAddr {
    address_towards("192.0.2.1:9")
        .or_else(|| masters.iter().find_map(|master| address_towards(master)))
        .unwrap_or(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST))
}

/// The host's own address on the way to `target` (`host:port`).
pub fn address_towards(target: &str) -> Option<IpAddr> {
    // Connecting a datagram socket sends nothing; it only consults the routes.
    let socket = std::net::UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|ip| !ip.is_unspecified())
}

/// Makes the Node of one machine.
pub fn node(
    options: &Options,
    name: &str,
    zone: Option<&str>,
    machine: &Machine,
    log_port: u16,
    now: Timestamp,
) -> Node {
    let mut labels = BTreeMap::from([
        ("kubernetes.io/hostname".to_owned(), name.to_owned()),
        ("kubernetes.io/os".to_owned(), "linux".to_owned()),
        ("kubernetes.io/arch".to_owned(), machine.architecture.clone()),
        ("beta.kubernetes.io/os".to_owned(), "linux".to_owned()),
        ("beta.kubernetes.io/arch".to_owned(), machine.architecture.clone()),
    ]);
    labels.extend(zone.map(|zone| (ZONE.to_owned(), zone.to_owned())));
    labels.extend(options.region.iter().map(|region| ("topology.kubernetes.io/region".to_owned(), region.clone())));
    labels.extend(options.labels.clone());
    let reserved = |text: &Option<String>, read: fn(&str) -> Option<i64>| text.as_deref().and_then(read).unwrap_or(0);
    // As masters write them: connecting again must change nothing.
    let bytes = |bytes: i64| Quantity(Amount::from_bytes(bytes >> 10 << 10).to_string());
    let amounts = |cpu: i64, memory: i64| {
        BTreeMap::from([
            ("cpu".to_owned(), Quantity(Amount::from_milli(cpu).to_string())),
            ("memory".to_owned(), bytes(memory)),
            ("ephemeral-storage".to_owned(), bytes(machine.storage)),
            ("pods".to_owned(), Quantity(options.max_pods.to_string())),
        ])
    };
    let cpu_left = (machine.cpu_milli - reserved(&options.reserved_cpu, quantity::milli)).max(0);
    let memory_left = (machine.memory - reserved(&options.reserved_memory, quantity::units)).max(0);
    let volumes = directory(&options.data_dir).display().to_string();
    let address = |kind: &str, address: &str| NodeAddress { type_: kind.to_owned(), address: address.to_owned() };
    let external = options.external_address.map(|it| it.to_string()).filter(|it| *it != machine.address);
    let mut addresses = vec![address("InternalIP", &machine.address)];
    addresses.extend(external.map(|external| address("ExternalIP", &external)));
    addresses.push(address("Hostname", &machine.hostname));
    Node {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some(labels),
            annotations: Some(BTreeMap::from([
                (node_volumes::DIRECTORY.to_owned(), volumes),
                (barque_api::nfs_volumes::SUPPORTED.to_owned(), "true".to_owned()),
                (DIAL_OUT.to_owned(), options.dial_out.to_string()),
            ])),
            ..ObjectMeta::default()
        },
        spec: Some(NodeSpec::default()),
        status: Some(NodeStatus {
            capacity: Some(amounts(machine.cpu_milli, machine.memory)),
            allocatable: Some(amounts(cpu_left, memory_left)),
            addresses: Some(addresses),
            daemon_endpoints: Some(NodeDaemonEndpoints {
                kubelet_endpoint: Some(DaemonEndpoint { port: i32::from(log_port) }),
            }),
            node_info: Some(NodeSystemInfo {
                architecture: machine.architecture.clone(),
                boot_id: machine.boot_id.clone(),
                container_runtime_version: machine.runtime.clone(),
                kernel_version: machine.kernel.clone(),
                kube_proxy_version: String::new(),
                kubelet_version: KUBELET_VERSION.to_owned(),
                machine_id: machine.machine_id.clone(),
                operating_system: "linux".to_owned(),
                os_image: machine.os_image.clone(),
                swap: None,
                system_uuid: machine.system_uuid.clone(),
            }),
            conditions: Some(conditions(Pressure::default(), now)),
            declared_features: Some(FEATURES.map(ToOwned::to_owned).into()),
            ..NodeStatus::default()
        }),
    }
}

/// Takes the hard eviction thresholds off a Node's allocatable resources, so that
/// Pods within their requests cause no eviction.
pub(crate) fn keep_headroom(node: &mut Node, options: &Options, machine: &Machine) {
    let allocatable = node.status.get_or_insert_default().allocatable.get_or_insert_default();
    for (signal, capacity) in [(Signal::Memory, machine.memory), (Signal::NodeFs, machine.storage)] {
        let Some(amount) = allocatable.get_mut(signal.resource()) else { continue };
        let headroom = options.eviction.headroom(signal, capacity as u64);
        let left = quantity::units(&amount.0).unwrap_or(0).saturating_sub_unsigned(headroom).max(0);
        amount.0 = Amount::from_bytes(left >> 10 << 10).to_string();
    }
}

/// What a node runs short of.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pressure {
    /// Memory.
    pub memory: bool,
    /// Disk.
    pub disk: bool,
    /// The container engine does not answer.
    pub engine: bool,
    /// Process ids.
    pub pids: bool,
    /// The machine is shutting down.
    pub shutdown: bool,
}

impl Pressure {
    /// What this machine runs short of now; `dir` is on the disk in question, and
    /// the engine has not answered for `engine_silent`.
    pub fn now(dir: &Path, engine_silent: Duration) -> Self {
        let free = nix::sys::statvfs::statvfs(dir).ok();
        let disk = free.is_some_and(|disk| {
            disk.blocks() > 0 && disk.blocks_available() * 100 < disk.blocks() * MIN_FREE_DISK_PERCENT
        });
        let memory = Meminfo::current().ok().and_then(|meminfo| meminfo.mem_available);
        let memory = memory.is_some_and(|bytes| bytes < MIN_FREE_MEMORY);
        Self { memory, disk, engine: engine_silent >= ENGINE_PATIENCE, ..Self::default() }
    }
}

/// The conditions of a node.
pub fn conditions(pressure: Pressure, now: Timestamp) -> Vec<NodeCondition> {
    let condition = |kind: &str, status: bool, reason: &str, message: &str| NodeCondition {
        type_: kind.to_owned(),
        status: if status { "True" } else { "False" }.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_heartbeat_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    };
    vec![
        if pressure.memory {
            let text = "kubelet has insufficient memory available";
            condition("MemoryPressure", true, "KubeletHasInsufficientMemory", text)
        } else {
            let text = "kubelet has sufficient memory available";
            condition("MemoryPressure", false, "KubeletHasSufficientMemory", text)
        },
        if pressure.disk {
            condition("DiskPressure", true, "KubeletHasDiskPressure", "kubelet has disk pressure")
        } else {
            condition("DiskPressure", false, "KubeletHasNoDiskPressure", "kubelet has no disk pressure")
        },
        if pressure.pids {
            condition("PIDPressure", true, "KubeletHasInsufficientPID", "kubelet has insufficient PID available")
        } else {
            condition("PIDPressure", false, "KubeletHasSufficientPID", "kubelet has sufficient PID available")
        },
        if pressure.shutdown {
            condition("Ready", false, "KubeletNotReady", "node is shutting down")
        } else if pressure.engine {
            condition("Ready", false, "KubeletNotReady", "container runtime is down")
        } else {
            condition("Ready", true, "KubeletReady", "kubelet is posting ready status")
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_shows_what_it_has_and_keeps_what_is_reserved() {
        let options = Options {
            reserved_cpu: Some("500m".into()),
            reserved_memory: Some("1Gi".into()),
            labels: BTreeMap::from([("a".to_owned(), "b".to_owned())]),
            ..Options::default()
        };
        let machine = Machine {
            cpu_milli: 4000,
            memory: 8 << 30,
            storage: 1 << 30,
            architecture: "amd64".into(),
            ..Machine::default()
        };
        let node = node(&options, "n", Some("z1"), &machine, 1234, Timestamp::UNIX_EPOCH);
        let json = barque_api::typed::to_value(&node);
        assert_eq!(json["status"]["capacity"]["cpu"], "4");
        assert_eq!(json["status"]["allocatable"]["cpu"], "3500m");
        assert_eq!(json["status"]["allocatable"]["memory"], "7Gi");
        assert_eq!(json["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"], 1234);
        assert_eq!(json["metadata"]["labels"]["topology.kubernetes.io/zone"], "z1");
        assert_eq!(json["metadata"]["labels"]["a"], "b");
        assert_eq!(json["status"]["conditions"][3]["type"], "Ready");
    }

    #[test]
    fn a_node_reports_how_it_is_reached() {
        let machine = Machine { address: "10.0.0.1".into(), ..Machine::default() };
        let reported = |options: Options| {
            let node = node(&options, "n", None, &machine, 1, Timestamp::UNIX_EPOCH);
            let found = barque_network::addresses::NodeAddresses::of(&node).unwrap();
            (found.external, found.dial_out)
        };
        let at = |address: [u8; 4]| Options { external_address: Some(address.into()), ..Options::default() };
        assert_eq!(reported(at([203, 0, 113, 1])), (Some(IpAddr::from([203, 0, 113, 1])), false));
        assert_eq!(reported(at([10, 0, 0, 1])), (None, false));
        assert_eq!(reported(Options { dial_out: true, ..Options::default() }), (None, true));
    }

    /// Keeps out nodes that look dead because their engine is busy.
    #[test]
    fn an_engine_may_answer_late() {
        let is_away = |seconds| Pressure::now(Path::new("/"), Duration::from_secs(seconds)).engine;
        assert!(!is_away(29) && is_away(30));
    }
}
