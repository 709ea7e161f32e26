//! What is published, and its records in the store.
//!
//! A record is written before its first effect, and deleted after its last has been undone.
//! So every leader knows what to remove, who holds a name, and which machine has a floating IP.

use std::collections::BTreeMap;
use std::net::IpAddr;

use barque_master_core::LEADER_LEASE;
use barque_process::run::RunError;
use barque_runtime::{DutyContext, EventNote, EventType, ObjectName};
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Snapshot, StoreError};
use serde::{Deserialize, Serialize};

use crate::dns_update::DnsError;

/// Storage name of Services.
pub const SERVICES: &str = "services";
/// Storage name of Ingresses.
pub const INGRESSES: &str = "ingresses.networking.k8s.io";
/// The reason of an event about a name that someone else has.
pub const CONFLICT: &str = "PublishConflict";
/// The reason of an event about any other failure.
pub const FAILED: &str = "PublishFailed";

/// How something is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// By RFC 2136; one job for each name.
    Dns,
    /// By the operator's program; one job for each subject.
    Hook,
}

impl Method {
    /// Its label in metrics and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Dns => "dns",
            Self::Hook => "hook",
        }
    }

    /// Its records, by job key.
    pub const fn table(self) -> Table<Publication> {
        Table::new(match self {
            Self::Dns => registry::PUBLISHED_NAMES,
            Self::Hook => registry::PUBLISHED_HOOKS,
        })
    }

    /// What is recorded, by job key.
    pub fn recorded(self, snapshot: &Snapshot) -> Result<BTreeMap<String, Publication>, DecodeError> {
        Ok(self.table().all(snapshot)?.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    }
}

/// What kind of thing is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The masters' API.
    Api,
    /// A LoadBalancer Service.
    Service,
    /// An Ingress.
    Ingress,
}

impl Kind {
    /// As the hook gets it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::Service => "service",
            Self::Ingress => "ingress",
        }
    }
}

/// The API, a Service or an Ingress.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    /// Which of them.
    pub kind: Kind,
    /// `namespace/name`, or `api`.
    pub object: String,
    /// The object's uid; empty for the API.
    pub uid: String,
}

impl Subject {
    /// The API.
    pub fn api() -> Self {
        Self { kind: Kind::Api, object: "api".to_owned(), uid: String::new() }
    }

    /// The key of its hook's job. An object that is recreated has the same.
    pub fn key(&self) -> String {
        format!("{}:{}", self.kind.as_str(), self.object.replace('/', ":"))
    }

    /// An event about it. The API's go where those about leadership do.
    pub fn note(&self, kind: EventType, reason: &'static str, message: String) -> EventNote {
        let resource = match self.kind {
            Kind::Api => "leases.coordination.k8s.io",
            Kind::Service => SERVICES,
            Kind::Ingress => INGRESSES,
        };
        let (namespace, name) = self.object.split_once('/').unwrap_or(("kube-system", LEADER_LEASE));
        let object = ObjectName::new(namespace, name);
        EventNote { resource, object, uid: self.uid.clone(), kind, reason, message, field_path: String::new() }
    }
}

/// A master or a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Machine {
    /// Its name in the cluster.
    pub name: String,
    /// Its own address; the external one if it has one.
    pub address: IpAddr,
}

/// Where names lead. This is the value of a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    /// Whose names they are.
    pub subject: Subject,
    /// Sorted; exactly one for [`Method::Dns`].
    pub names: Vec<String>,
    /// Sorted, and never empty.
    pub addresses: Vec<IpAddr>,
    /// The machine that is to have a floating IP; only for [`Method::Hook`].
    pub machine: Option<Machine>,
}

impl Publication {
    /// The addresses, with commas.
    pub fn address_list(&self) -> String {
        self.addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",")
    }
}

/// What to do with a publication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Make it true.
    Set,
    /// Withdraw it.
    Remove,
}

/// One unit of work, which is retried until it succeeds or is replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// What to do.
    pub action: Action,
    /// For a removal, the recorded one.
    pub publication: Publication,
}

/// A fault that no retry mends.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// What it concerns.
    pub subject: Subject,
    /// [`CONFLICT`] or [`FAILED`].
    pub reason: &'static str,
    /// What is wrong, and what to do.
    pub message: String,
}

impl Problem {
    /// One with the reason [`FAILED`].
    pub fn failed(subject: &Subject, message: impl Into<String>) -> Self {
        Self { subject: subject.clone(), reason: FAILED, message: message.into() }
    }
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The duty's term is over.
    #[error("this master is no longer the leader")]
    NotLeader,
    /// No quorum confirmed leadership, or took the record.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A query or an update failed.
    #[error(transparent)]
    Dns(#[from] DnsError),
    /// The name has A, AAAA or CNAME records that have no owner record.
    #[error("the name has records that Barque did not create; delete them, or choose another name")]
    Unowned,
    /// The owner record names this other cluster.
    #[error("the name belongs to the cluster {0}; delete its records, or choose another name")]
    OtherCluster(String),
    /// The hook failed.
    #[error("{0}; its output is in the leader's log")]
    Hook(RunError),
}

impl PublishError {
    /// The reason of its event.
    pub fn reason(&self) -> &'static str {
        if matches!(self, Self::Unowned | Self::OtherCluster(_)) { CONFLICT } else { FAILED }
    }
}

async fn commit(context: &DutyContext, ops: Vec<Op>) -> Result<(), PublishError> {
    if context.commit(Vec::new(), ops).await? { Ok(()) } else { Err(PublishError::NotLeader) }
}

/// Has a quorum confirm that the duty's term is not over.
pub async fn confirm_leadership(context: &DutyContext) -> Result<(), PublishError> {
    commit(context, Vec::new()).await
}

/// Writes a job's record, unless it is there.
pub async fn record(
    context: &DutyContext,
    method: Method,
    key: &str,
    wanted: &Publication,
) -> Result<(), PublishError> {
    let stored = method.table().get(&context.store.view().snapshot(), key).map_err(StoreError::from)?;
    if stored.as_ref() == Some(wanted) {
        return Ok(());
    }
    match commit(context, vec![method.table().put(key, wanted)]).await {
        // A full store must not prevent a failover, and an outdated record still leads to the removal.
        Err(PublishError::Store(StoreError::DiskFull(_))) if stored.is_some() => Ok(()),
        outcome => outcome,
    }
}

/// Deletes a job's record.
pub async fn forget(context: &DutyContext, method: Method, key: &str) -> Result<(), PublishError> {
    commit(context, vec![method.table().delete(key)]).await
}
