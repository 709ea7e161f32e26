//! What the write pipeline is configured with, and the defaults.

use std::ops::RangeInclusive;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::service_addresses::Block;
use barque_api::{Object, StatusError};
use barque_store::Snapshot;

use crate::admission::{AdmissionOptions, Reservations};

/// Options of the write pipeline.
#[derive(Debug, Clone)]
pub struct PipelineOptions {
    /// Longest time a write may take, all retries included.
    pub write_timeout: Duration,
    /// Longest time a read waits for its quorum confirmation.
    pub read_timeout: Duration,
    /// Addresses for Services; their family is that of Services which do not
    /// name one.
    pub service_cidr: Block,
    /// Addresses of the other family, if the cluster has both.
    pub second_service_cidr: Option<Block>,
    /// Ports for Services of type NodePort and LoadBalancer.
    pub node_ports: RangeInclusive<u16>,
    /// Largest stored object, in bytes of its JSON. Upstream takes one and a half
    /// mebibytes of protobuf, which can be twice as much in JSON.
    pub max_object_bytes: usize,
    /// Which admission plugins are asked.
    pub admission: AdmissionOptions,
    /// The names and ports that no namespace may take.
    pub reserved: Reservations,
    /// What the controllers that run in this cluster know of a write.
    pub checks: WriteChecks,
    /// Whether the load balancer controller runs. Until `Pipeline::forecast_with`
    /// is called, no load balancer then counts as served.
    pub has_balancer: bool,
}

impl Default for PipelineOptions {
    fn default() -> Self {
        Self {
            write_timeout: Duration::from_secs(30),
            read_timeout: Duration::from_secs(10),
            service_cidr: "10.96.0.0/16".parse().expect("a block, as it stands here"),
            second_service_cidr: None,
            node_ports: 30_000..=32_767,
            max_object_bytes: 3 << 20,
            admission: AdmissionOptions::default(),
            reserved: Reservations::default(),
            checks: WriteChecks::default(),
            has_balancer: false,
        }
    }
}

impl PipelineOptions {
    /// The blocks of addresses for Services, that of the default family first.
    pub fn service_blocks(&self) -> impl Iterator<Item = Block> {
        [Some(self.service_cidr), self.second_service_cidr].into_iter().flatten()
    }
}

/// What the controllers that run in this cluster know of a write.
#[derive(Debug, Clone, Copy, Default)]
pub struct WriteChecks {
    /// The ignored parts of a Service.
    pub service: Option<fn(&Object) -> Vec<String>>,
    /// Whether an edit will be undone. It takes the storage name, the old object, and the new one unless it is deleted.
    pub edit: Option<fn(&str, &Object, Option<&Object>) -> Option<String>>,
    /// May refuse a release's rollback. It takes each restored object, and the live one.
    pub rollback: Option<fn(&Snapshot, &Object, Option<&Object>) -> Result<(), StatusError>>,
    /// What would be lost with the node of a name when it is cordoned, drained or deleted.
    pub departure: Option<fn(&Snapshot, &str, Timestamp) -> Departure>,
}

/// What would be lost with a node.
#[derive(Debug, Default)]
pub struct Departure {
    /// For whoever cordons or deletes it.
    pub warning: Option<String>,
    /// It is being copied to another node, so evictions should wait. This must end by itself.
    pub is_handing_over: bool,
}
