//! What masters offer to whoever operates the cluster, below
//! `/barque/v1/cluster`: status, members, who leads, tokens, what would survive,
//! another authority, and other keys for what is stored. Any master answers;
//! changes are made by the leader.

mod admit;
mod authority;
mod backups;
mod config;
mod duplicates;
mod findings;
mod keys;
mod links;
mod network;
mod node;
mod notifications;
mod operations;
mod orders;
mod ports;
mod reissue;
mod replace;
mod restart;
mod revoke;
mod status;
mod survive;
mod survive_ceph;
mod survive_failover;
mod survive_forecast;
mod survive_images;
mod survive_resources;
mod token;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use barque_admin::messages::{ChangedMember, FORCIBLE_CAUSE, Leader, NewMember};
use barque_admin::routes::{AddMember, GetCa, PromoteMember, RemoveMember, TransferLeader};
use barque_api::previous_release::FORCE_HINT;
use barque_api::world::World;
use barque_api::{Reason, StatusError};
use barque_apiserver::{Api, OwnAnswer, Router};
use barque_cluster_backups::Backups;
use barque_config::{ConfigError, ServerConfig};
use barque_master_core::nodes::NodeStreams;
use barque_master_core::restart_lock::{self, Blocked, REMOVAL};
use barque_monitor::QuorumWatch;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::Pipeline;
use barque_pki::certificates::Certificates;
use barque_process::files;
use barque_raft::{MemberStatus, MembershipError, RaftStore};
use barque_raft_model::options::Member;
use barque_scheduler::profile::Profiles;
use barque_sessions::SessionServer;
use barque_settings_rollout::Active;
use barque_store::{MasterId, Store, StoreError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::findings::FindingsMetric;
pub use self::orders::is_master;
#[doc(hidden)]
pub use self::survive::workload_survival;
use crate::operations::Operations;

/// Longest time for one change.
const CHANGE_WAIT: Duration = Duration::from_secs(30);
/// Longest time for a read or a small write.
const WAIT: Duration = Duration::from_secs(10);
/// Between two attempts to take the restart lock.
const LOCK_POLL: Duration = Duration::from_millis(500);
/// Names and addresses in one certificate.
const MAX_NAMES: usize = 32;
/// Longest name of a member.
const MAX_NAME: usize = 63;

/// See the module's documentation.
pub struct ClusterPaths {
    store: RaftStore,
    pipeline: Arc<Pipeline>,
    backups: Arc<Backups>,
    world: World,
    config: ServerConfig,
    certificates: Certificates,
    /// Knows what agents and witnesses have told of their certificates.
    agents: SessionServer,
    nodes: Arc<NodeStreams>,
    reporting: findings::Reporting,
    /// Those of the scheduler that runs when this master leads.
    profiles: Arc<Profiles>,
    /// The keys of what is stored that this master knows; the first one encrypts.
    keys: Vec<String>,
    /// Lets this master end in order and begin again.
    restart: CancellationToken,
    settings: Arc<Active>,
    operations: Operations,
    watch: Arc<QuorumWatch>,
}

impl ClusterPaths {
    /// Over this master's replica, which has just been opened. `api` is set once the API server is built,
    /// which is after its routes.
    ///
    /// # Errors
    /// When the scheduler's configuration or the file of keys cannot be read.
    pub fn new(
        store: RaftStore,
        pipeline: Arc<Pipeline>,
        backups: Arc<Backups>,
        world: World,
        config: ServerConfig,
        certificates: Certificates,
        agents: SessionServer,
        nodes: Arc<NodeStreams>,
        restart: CancellationToken,
        settings: Arc<Active>,
        operations: Operations,
        watch: Arc<QuorumWatch>,
        api: Arc<OnceLock<Weak<Api>>>,
    ) -> Result<Self, ConfigError> {
        let enforces = config.failover.enforces_read_write_once();
        let scheduling = barque_scheduler::config_file::options(config.scheduler.config_file.as_deref())?;
        let profiles = scheduling.enforce_read_write_once(enforces).profiles;
        let keys = config.storage.encryption_keys.as_deref().map(files::read_text).transpose()?;
        let keys = keys::lines(&keys.unwrap_or_default());
        Ok(Self {
            store,
            pipeline,
            backups,
            world,
            config,
            certificates,
            agents,
            nodes,
            reporting: findings::Reporting::new(api),
            profiles,
            keys,
            restart,
            settings,
            operations,
            watch,
        })
    }

    /// The authority's certificates as they are trusted now, PEM.
    fn authority(&self) -> String {
        self.certificates.current().authority.clone()
    }

    fn add_routes(paths: &Arc<Self>, router: &mut Router) -> FindingsMetric {
        router.route_raw(paths, Self::ca);
        router.route_raw(paths, Self::admit_node);
        router.route(paths, Self::reissue);
        router.route(paths, Self::masters);
        router.route(paths, Self::admit);
        router.route(paths, Self::revocations);
        router.route(paths, Self::revoke);
        router.route(paths, Self::readmit);
        router.route(paths, Self::list_backups);
        router.route(paths, Self::take_backup);
        router.route(paths, Self::own_backups);
        router.route(paths, Self::export_recovery_key);
        router.route(paths, Self::status);
        router.route(paths, Self::transfer);
        router.route(paths, Self::add);
        router.route(paths, Self::remove);
        router.route(paths, Self::promote);
        router.route(paths, Self::lock_for_restart);
        router.route(paths, Self::unlock_after_restart);
        router.route(paths, Self::list_tokens);
        router.route(paths, Self::create_token);
        router.route(paths, Self::delete_token);
        router.route(paths, Self::read_settings);
        router.route(paths, Self::change_settings);
        router.route(paths, Self::check_settings);
        router.route(paths, Self::confirm_settings);
        router.route(paths, Self::network);
        router.route(paths, Self::survive);
        router.route(paths, Self::rotate_keys);
        router.route(paths, Self::own_keys);
        router.route(paths, Self::replace_authority);
        router.route(paths, Self::own_authority);
        router.route(paths, Self::cancel_own_ca);
        router.route(paths, Self::check_join);
        router.route(paths, Self::check_join_ports);
        router.route(paths, Self::export_recovery_key_by_id);
        router.route(paths, Self::rotate_recovery_key);
        router.route(paths, Self::full_status);
        router.route(paths, Self::own_report);
        router.route(paths, Self::list_operations);
        router.route(paths, Self::cancel_operation);
        router.route(paths, Self::record_upgrade);
        FindingsMetric::new(Arc::clone(paths))
    }

    async fn ca(&self, _: &User, _: GetCa) -> Result<OwnAnswer, StatusError> {
        Ok(OwnAnswer::Text("application/x-pem-file", self.authority()))
    }

    /// Waits until this master knows what was decided before. If it cannot, nothing
    /// was changed, and whoever asks may ask another one.
    async fn barrier(&self) -> Result<(), StatusError> {
        self.store.read_barrier(WAIT).await.map(drop).map_err(|error| match error {
            StoreError::ReadTimeout => StatusError::new(Reason::ServiceUnavailable, error.to_string()),
            other => store_error(other),
        })
    }

    /// A member by its name or id.
    fn find(&self, named: &str) -> Result<MemberStatus, StatusError> {
        let members = self.store.status().members;
        let found = members.iter().find(|m| m.member.name == named);
        let found = found.or_else(|| members.iter().find(|m| m.member.id.to_string() == named));
        found.cloned().ok_or_else(|| {
            let known: Vec<_> = members.iter().map(|m| m.member.name.as_str()).collect();
            let text = format!("there is no member {named:?}; there are: {}", known.join(", "));
            StatusError::new(Reason::NotFound, text)
        })
    }

    async fn transfer(&self, _: &User, TransferLeader { body }: TransferLeader) -> Result<Leader, StatusError> {
        let to = body.to.map(|name| self.find(&name)).transpose()?.map(|member| member.member.id);
        let mut leadership = self.store.leadership();
        let before = leadership.borrow().leader;
        self.store.hand_over(to, CHANGE_WAIT).await.map_err(|error| membership_error(&error))?;
        // Others may have heard of it sooner than this master.
        let known = leadership.wait_for(|now| match to {
            Some(to) => now.leader == Some(to),
            None => now.leader.is_some() && now.leader != before,
        });
        let leads = match tokio::time::timeout(WAIT, known).await {
            Ok(Ok(now)) => now.leader,
            _ => None,
        };
        let members = self.store.status().members;
        let name = members.into_iter().find(|m| Some(m.member.id) == leads).map(|m| m.member.name);
        Ok(Leader { leader: name })
    }

    async fn add(&self, _: &User, request: AddMember) -> Result<ChangedMember, StatusError> {
        let NewMember { name, address, zone, role } = request.body;
        check_name(&name)?;
        check_address(&address)?;
        let id = self.take_id(&name, &address).await?;
        let member = Member { id, name, address, zone, url: String::new(), role };
        self.store.admit(&member, CHANGE_WAIT).await.map_err(|error| membership_error(&error))?;
        Ok(ChangedMember { id: id.0, name: member.name, role: Some(role) })
    }

    fn check_outside_pod_range(&self, name: &str, address: &str) -> Result<(), StatusError> {
        self.config.pod_networks.check_host(name, address).map_err(|error| StatusError::bad_request(error.to_string()))
    }

    /// An id for a new member, unless there is such a member.
    async fn take_id(&self, name: &str, address: &str) -> Result<MasterId, StatusError> {
        self.check_outside_pod_range(name, address)?;
        self.barrier().await?;
        if let Some(known) =
            self.store.status().members.iter().find(|m| m.member.name == name || m.member.address == address)
        {
            let text = format!(
                "there is a member {} at {} already: remove it first, or take another name and address",
                known.member.name, known.member.address
            );
            return Err(StatusError::new(Reason::Conflict, text));
        }
        self.store.take_id(name, WAIT).await.map_err(store_error)
    }

    async fn remove(&self, _: &User, request: RemoveMember) -> Result<ChangedMember, StatusError> {
        self.barrier().await?;
        let member = self.find(&request.member)?.member;
        self.remove_member(member.id, request.force).await.map_err(|error| membership_error(&error))?;
        Ok(ChangedMember { id: member.id.0, name: member.name, role: None })
    }

    /// A voter that runs leaves under the restart lock: a member that is about to restart has counted on it.
    async fn remove_member(&self, id: MasterId, force: bool) -> Result<(), MembershipError> {
        let is_counted = self.store.status().members.iter().any(|it| it.member.id == id && it.voter && it.connected);
        if force || !is_counted {
            return self.store.remove(id, force, CHANGE_WAIT).await;
        }
        let deadline = Instant::now() + CHANGE_WAIT;
        loop {
            let lock = restart_lock::acquire_without_quorum_check(&self.store, &self.world, id, REMOVAL, CHANGE_WAIT);
            match lock.await {
                Ok(()) => break,
                Err(Blocked::Store(error)) => return Err(MembershipError::Hindered(error.to_string())),
                Err(blocked) if Instant::now() >= deadline => return Err(MembershipError::Unsafe(blocked.to_string())),
                Err(_) => tokio::time::sleep(LOCK_POLL).await,
            }
        }
        let removed = self.store.remove(id, false, CHANGE_WAIT).await;
        // The lock of a former member is void, and any other expires.
        if removed.as_ref().is_err_and(|error| !matches!(error, MembershipError::OutcomeUnknown)) {
            let _ = restart_lock::release(&self.store, &self.world, id, REMOVAL).await;
        }
        removed
    }

    async fn promote(&self, _: &User, request: PromoteMember) -> Result<ChangedMember, StatusError> {
        let member = self.find(&request.member)?.member;
        self.store.promote(member.id, CHANGE_WAIT).await.map_err(|error| membership_error(&error))?;
        Ok(ChangedMember { id: member.id.0, name: member.name, role: None })
    }
}

/// Names are shown to people, and part of file names.
fn check_name(name: &str) -> Result<(), StatusError> {
    let valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let edges = name.starts_with('-') || name.ends_with('-');
    let number = name.chars().all(|c| c.is_ascii_digit());
    if name.is_empty() || name.len() > MAX_NAME || !name.chars().all(valid) || edges || number {
        let text = format!(
            "{name:?} is not a valid member name: up to {MAX_NAME} lower-case letters, digits and '-', not only digits"
        );
        return Err(StatusError::bad_request(text));
    }
    Ok(())
}

fn check_address(address: &str) -> Result<(), StatusError> {
    let valid = address
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|p| p > 0));
    if valid { Ok(()) } else { Err(StatusError::bad_request(format!("{address:?} is not host:port"))) }
}

/// What clients are told of a change that was not made.
fn membership_error(error: &MembershipError) -> StatusError {
    let reason = match error {
        MembershipError::NotLeader { .. } | MembershipError::Stopped(_) | MembershipError::Hindered(_) => {
            Reason::ServiceUnavailable
        }
        MembershipError::Refused(_) | MembershipError::Unsafe(_) => Reason::Conflict,
        MembershipError::NotFound(_) => Reason::NotFound,
        MembershipError::OutcomeUnknown => Reason::Timeout,
    };
    match error {
        MembershipError::Unsafe(why) => {
            StatusError::new(reason, format!("{error}{FORCE_HINT}")).with_cause(FORCIBLE_CAUSE, why)
        }
        _ => StatusError::new(reason, error.to_string()),
    }
}

/// What clients are told of a store that does not answer.
fn store_error(error: StoreError) -> StatusError {
    let reason = match error {
        StoreError::OutcomeUnknown | StoreError::ReadTimeout => Reason::Timeout,
        StoreError::Overloaded => Reason::TooManyRequests,
        StoreError::Internal(_) | StoreError::TooLarge { .. } => Reason::InternalError,
        _ => Reason::ServiceUnavailable,
    };
    StatusError::new(reason, error.to_string())
}

#[cfg(test)]
mod tests;
