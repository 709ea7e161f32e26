//! The controllers that a leader runs: each looks at a snapshot and says what
//! to write so that the cluster comes closer to what its objects ask for.
//!
//! A controller is a pure function ([`barque_runtime::Controller`]); the loop
//! around it, its queue and its writes are `barque-runtime`'s. Behaviour and
//! texts are those of upstream's kube-controller-manager, whose controller
//! names are the names of the duties.

mod account_tokens;
mod api_endpoints;
mod attachdetach;
mod autoscaler;
pub mod balancer;
mod binder;
mod bootstrap_tokens;
mod certificates;
mod compose_completions;
mod compose_dependencies;
#[cfg(test)]
mod crash_tests;
mod crd;
mod cronjob;
mod daemonset;
mod deployment;
mod device_taints;
mod disruption;
mod duties;
mod endpoints;
mod endpointslice;
mod ephemeral_volumes;
mod event_ttl;
mod expansion;
mod flow_schemas;
mod garbage;
mod history;
mod indexes;
mod ingress;
mod job;
mod labels;
mod namespace;
mod node;
mod node_ttl;
mod node_volumes;
mod nodeipam;
mod owners;
mod patch;
mod podgc;
mod pods;
mod policy_status;
mod protection;
mod replacement_backoff;
mod replicaset;
mod resource_claims;
mod resourcequota;
mod role_aggregation;
mod root_ca;
mod selecting;
mod service_addresses;
mod service_ports;
mod serviceaccount;
mod servicecidr;
mod statefulset;
mod storage_migration;
mod template;
#[cfg(test)]
mod testing;
mod timers;

pub use account_tokens::SignToken;
pub use api_endpoints::LiveMasters;
pub use autoscaler::{AutoscalerOptions, OutsideMetrics};
pub use certificates::{CertificateAuthority, Signed};
pub use duties::{Options, RegistrySource, duties};
pub use ingress::{IngressDuty, answers_challenges, undone_edit};
pub use namespace::SYSTEM_NAMESPACES;
pub use node::{
    Brake, FenceCommand, FenceError, Fencing, FencingOptions, NodeLifecycleOptions, NodeLoss, Unreplaced,
    is_absent_since_restore, nodes_after_restore, unfit_cause, unfit_nodes_duty,
};
pub use node_volumes::provisioning;
pub use podgc::PodGcOptions;
pub use root_ca::CaSource;
