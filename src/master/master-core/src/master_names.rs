//! The names and addresses by which clients recognize masters. No certificate
//! issued to a node or witness may contain them.
//!
//! A name may be in one master's certificate only, so each master publishes its
//! names in the store.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use barque_api::world::World;
use barque_config::{ConfigError, ServerConfig};
use barque_model::member::MemberRole;
use barque_pki::{Authority, CertificatePaths, LOOPBACK_NAMES, Subject, inspect};
use barque_process::{errors, files, tick};
use barque_raft::{RaftStore, feature_level};
use barque_store::tables::{DecodeError, Table, is_removed, registry};
use barque_store::{MasterId, Snapshot, Store, StoreError};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::error::ServerError;
use crate::records;

/// By member id.
pub const NAMES: Table<Published> = Table::new(registry::MASTER_NAMES);
/// From this feature level on, masters publish their names and verify agents by subject.
const LEVEL: u32 = 3;
const PUBLISH_PERIOD: Duration = Duration::from_secs(2);

/// The names in a master's certificate.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    names: Vec<String>,
}

/// The reserved names, in canonical form.
pub struct MasterNames {
    /// Those that all masters share.
    service: BTreeSet<String>,
    /// Those of machines and load balancers.
    hosts: BTreeSet<String>,
}

/// One spelling for all that a TLS client may treat as equal.
fn canonical(name: &str) -> String {
    let name = name.trim_end_matches('.').trim_matches(['[', ']']);
    name.parse::<IpAddr>().map_or_else(|_| name.to_ascii_lowercase(), |address| address.to_canonical().to_string())
}

fn host(address: &str) -> String {
    address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned()
}

fn own_names(config: &ServerConfig) -> Option<Vec<String>> {
    Some(inspect::first(&files::read_text(&config.tls.certificate).ok()?)?.names)
}

/// Reissues the master's certificate if `vip` or `publish.apiName` was added to its configuration later.
pub fn ensure_in_certificate(config: &ServerConfig, world: &World) -> Result<(), ServerError> {
    let wanted = [("vip", config.vip.map(|vip| vip.to_string())), ("publish.apiName", config.publish.api_name.clone())];
    for (option, name) in wanted {
        let Some(name) = name.filter(|_| config.role() != MemberRole::Witness) else { continue };
        let held = inspect::first(&files::read_text(&config.tls.certificate)?);
        let Some(mut subject) = held.as_ref().and_then(Subject::again) else { continue };
        if subject.alternative_names.iter().any(|known| canonical(known) == canonical(&name)) {
            continue;
        }
        let failed =
            |why: &str| ConfigError::Option { option, problem: format!("cannot add {name} to tls.certificate: {why}") };
        let key = config.authority_key().ok_or_else(|| failed("this master does not have the CA's key"))?;
        subject.alternative_names.push(name.clone());
        let paths = CertificatePaths { certificate: config.tls.certificate.clone(), key: config.tls.key.clone() };
        let issued = Authority::open(&config.tls.ca, &key).and_then(|ca| ca.ensure(&paths, &subject, world.now()));
        issued.map_err(|error| failed(&errors::chain(&error)))?;
    }
    Ok(())
}

impl MasterNames {
    /// From this master's configuration and certificate, and what the others have published.
    pub fn read(config: &ServerConfig, snapshot: &Snapshot) -> Result<Self, DecodeError> {
        let mut hosts = own_names(config).unwrap_or_default();
        for member in &config.members {
            if member.role != MemberRole::Witness && !is_removed(snapshot, MasterId(member.id)) {
                hosts.extend([member.name.clone(), host(&member.address)]);
            }
        }
        for (id, published) in NAMES.all(snapshot)? {
            if id.parse().is_ok_and(|id| !is_removed(snapshot, MasterId(id))) {
                hosts.extend(published.names);
            }
        }
        Ok(Self::new(config.services.api_address().as_slice(), &hosts, feature_level(snapshot)))
    }

    /// From the addresses of the Service `kubernetes` and the masters' own names, at a feature level.
    pub fn new(service_addresses: &[String], hosts: &[String], level: u32) -> Self {
        // Nodes of a cluster on one machine have loopback names, which must not make their certificates due.
        let shared = Subject::master(0, service_addresses).alternative_names.into_iter();
        let (loopback, service): (Vec<String>, Vec<String>) =
            shared.partition(|name| LOOPBACK_NAMES.contains(&name.as_str()));
        let hosts = hosts.iter().chain(&loopback).map(|name| canonical(name));
        // Below that level an agent may be verified by its IP address, which it may share with a master.
        let hosts = hosts.filter(|name| level >= LEVEL || name.parse::<IpAddr>().is_err());
        Self { service: service.iter().map(|name| canonical(name)).collect(), hosts: hosts.collect() }
    }

    /// Whether agents or Pods use this name for any master, under any cluster domain.
    pub fn is_service_name(&self, name: &str) -> bool {
        let name = canonical(name);
        self.service.contains(&name) || name.starts_with("kubernetes.default.")
    }

    /// Whether a certificate for this name could pass for a master's. Any wildcard could,
    /// and so could a name that a client cuts short at a control character.
    pub fn contains(&self, name: &str) -> bool {
        name.contains(|c: char| c == '*' || !c.is_ascii_graphic())
            || self.is_service_name(name)
            || self.hosts.contains(&canonical(name))
    }

    /// Removes the reserved names. That is no error: a node may run on a master's machine.
    pub fn strip(&self, mut subject: Subject) -> Subject {
        subject.alternative_names.retain(|name| !self.contains(name));
        subject
    }
}

/// The IP addresses in a master's certificate, as it has published them.
pub fn addresses(snapshot: &Snapshot, id: MasterId) -> Result<Vec<IpAddr>, DecodeError> {
    let names = NAMES.get(snapshot, &id.to_string())?.into_iter().flat_map(|published| published.names);
    Ok(names.filter_map(|name| name.parse().ok()).collect())
}

/// Records a master's names, unless the store has them already.
pub async fn publish(store: &RaftStore, world: &World, id: MasterId, names: &[String]) -> Result<(), StoreError> {
    let (snapshot, id, wanted) = (store.view().snapshot(), id.to_string(), Published { names: names.to_vec() });
    if NAMES.get(&snapshot, &id).is_ok_and(|stored| stored.as_ref() == Some(&wanted))
        || feature_level(&snapshot) < LEVEL
    {
        return Ok(());
    }
    records::commit(store, world, Vec::new(), vec![NAMES.put(&id, &wanted)]).await.map(drop)
}

/// Keeps this master's record equal to its certificate, until `shutdown`.
pub async fn keep_published(store: RaftStore, config: ServerConfig, world: World, shutdown: CancellationToken) {
    let publishing = async {
        loop {
            if let Some(names) = own_names(&config)
                && let Err(error) = publish(&store, &world, store.id(), &names).await
            {
                debug!(%error, "publishing this master's names failed; retrying");
            }
            tick::sleep(PUBLISH_PERIOD).await;
        }
    };
    tokio::select! {
        () = publishing => {}
        () = shutdown.cancelled() => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reserved(level: u32) -> MasterNames {
        let hosts = ["LB.example.com".to_owned(), host("10.0.0.1:6444"), host("[2001:db8::1]:6444")];
        MasterNames::new(&["172.20.0.1".to_owned()], &hosts, level)
    }

    #[test]
    fn every_spelling_of_a_masters_name_is_reserved() {
        let names = reserved(LEVEL);
        for name in [
            "Barque-Master.",
            "barque-master\0.x",
            "kubernetes",
            "kubernetes.default.svc.corp",
            "*.default.svc",
            "172.20.0.1",
            "lb.example.com",
            "::ffff:10.0.0.1",
            "2001:DB8:0::1",
            "localhost",
            "::1",
        ] {
            assert!(names.contains(name), "{name}");
        }
        for name in ["worker.example.com", "kubernetes-1", "10.0.0.10"] {
            assert!(!names.contains(name), "{name}");
        }
    }

    #[test]
    fn a_shared_address_stays_only_while_older_masters_need_it() {
        let subject = Subject::node("kubernetes", &["10.0.0.1", "172.20.0.1", "lb.example.com", "n"].map(String::from));
        assert_eq!(reserved(LEVEL - 1).strip(subject.clone()).alternative_names, ["10.0.0.1", "n"]);
        assert_eq!(reserved(LEVEL).strip(subject).alternative_names, ["n"]);
        assert!(!reserved(LEVEL - 1).contains("127.0.0.1") && !reserved(LEVEL).is_service_name("127.0.0.1"));
    }
}
