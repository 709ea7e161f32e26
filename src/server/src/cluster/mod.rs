//! What masters offer to whoever operates the cluster, below
//! `/barque/v1/cluster`: status, members, who leads, tokens, what would survive,
//! another authority, and other keys for what is stored. Any master answers;
//! changes are made by the leader.

mod admit;
mod authority;
mod backups;
mod config;
mod duplicates;
mod keys;
mod links;
mod network;
mod node;
mod orders;
mod replace;
mod revoke;
mod status;
mod survive;
mod survive_failover;
mod survive_resources;
mod token;

use std::sync::Arc;
use std::time::Duration;

use barque_api::world::World;
use barque_api::{Reason, StatusError};
use barque_apiserver::{OwnAnswer, OwnPaths, OwnRequest, Pipeline};
use barque_config::{ConfigError, ServerConfig};
use barque_pki::certificates::Certificates;
use barque_process::files;
use barque_raft::{Member, MemberRole, MemberStatus, MembershipError, RaftStore};
use barque_scheduler::profile::Profiles;
use barque_sessions::SessionServer;
use barque_store::{MasterId, Store, StoreError};
use futures::FutureExt;
use futures::future::BoxFuture;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio_util::sync::CancellationToken;

pub(crate) use self::authority::REPLACEMENTS as CA_ROTATIONS;
pub(crate) use self::keys::ROTATIONS as KEY_ROTATIONS;
pub(crate) use self::token::TOKENS as JOIN_TOKENS;
use crate::backup::Backups;
use crate::cluster_settings::Active;
use crate::nodes::NodeStreams;

/// Longest time for one change.
const CHANGE_WAIT: Duration = Duration::from_secs(30);
/// Longest time for a read or a small write.
const WAIT: Duration = Duration::from_secs(10);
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
    /// Those of the scheduler that runs when this master leads.
    profiles: Arc<Profiles>,
    /// The keys of what is stored that this master knows; the first one encrypts.
    keys: Vec<String>,
    /// Lets this master end in order and begin again.
    restart: CancellationToken,
    settings: Arc<Active>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TransferBody {
    #[serde(default)]
    to: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AddBody {
    name: String,
    address: String,
    #[serde(default)]
    zone: String,
    #[serde(default)]
    role: MemberRole,
}

impl ClusterPaths {
    /// Over this master's replica, which has just been opened.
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
    ) -> Result<Self, ConfigError> {
        let profiles = config.scheduler.options()?.profiles;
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
            profiles,
            keys,
            restart,
            settings,
        })
    }

    /// The authority's certificates as they are trusted now, PEM.
    fn authority(&self) -> String {
        self.certificates.current().authority.clone()
    }

    async fn route(&self, request: OwnRequest) -> Result<OwnAnswer, StatusError> {
        let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
        let get = matches!(request.method, Method::GET | Method::HEAD);
        let post = request.method == Method::POST;
        let delete = request.method == Method::DELETE;
        match path.as_slice() {
            ["v1", "ca"] if get => Ok(OwnAnswer::Text("application/x-pem-file", self.authority())),
            ["v1", "masters"] if get => self.masters(&request.user),
            ["v1", "join"] if post => {
                let known_defaults = request.parameter("defaults").and_then(|number| number.parse::<u8>().ok());
                let (asked, replace) = join_body(&request)?;
                self.admit(asked, replace.as_deref(), request.flag("networks")?, known_defaults).await
            }
            ["v1", "join", "node"] if post => {
                let (asked, replace) = join_body(&request)?;
                self.admit_node(asked, replace.as_deref()).await
            }
            ["v1", "revocations"] if get => self.revocations().await,
            ["v1", "revocations"] if post => self.revoke(&request.user, body(&request)?).await,
            ["v1", "revocations", "readmit"] if post => self.readmit(&request.user, body(&request)?).await,
            ["v1", "backups"] if get => self.list_backups(request.flag("bucket")?).await,
            ["v1", "backups"] if post => self.take_backup(&request).await,
            ["v1", "backups", "own"] if post => self.own_backups(&request).await,
            ["v1", "recovery-key"] if post => self.export_recovery_key(&request).await,
            ["v1", "cluster"] if get => self.status().await,
            ["v1", "cluster", "leader"] if post => self.transfer(body(&request)?).await,
            ["v1", "cluster", "members"] if post => self.add(body(&request)?).await,
            ["v1", "cluster", "members", member] if delete => self.remove(member, request.flag("force")?).await,
            ["v1", "cluster", "members", member, "promote"] if post => self.promote(member).await,
            ["v1", "cluster", "tokens"] if get => self.list_tokens().await,
            ["v1", "cluster", "tokens"] if post => self.create_token(&request.user, body(&request)?).await,
            ["v1", "cluster", "tokens", id] if delete => self.delete_token(id).await,
            ["v1", "cluster", "config"] if get => self.read_settings(&request).await,
            ["v1", "cluster", "config"] if post => self.change_settings(&request).await,
            ["v1", "cluster", "config", "check"] if post => self.check_settings(&request).await,
            ["v1", "cluster", "config", "confirm"] if post => self.confirm_settings(&request).await,
            ["v1", "cluster", "network"] if get => self.network().await,
            ["v1", "cluster", "survive"] if get => self.survive().await,
            ["v1", "cluster", "keys"] if post => {
                let without = request.parameter("without").unwrap_or_default().split(',');
                let without: Vec<&str> = without.filter(|name| !name.is_empty()).collect();
                self.rotate_keys(request.flag("begin")?, &without).await
            }
            ["v1", "cluster", "keys", "own"] if post => self.own_keys(&request).await,
            ["v1", "cluster", "authority"] if post => {
                self.replace_authority(request.flag("begin")?, &body(&request)?).await
            }
            ["v1", "cluster", "authority", "own"] if post => self.own_authority(&request),
            ["v1", "ca" | "masters" | "join" | "cluster" | "revocations" | "backups" | "recovery-key"]
            | ["v1", "revocations", "readmit"]
            | ["v1", "backups", "own"]
            | ["v1", "join", "node"]
            | [
                "v1",
                "cluster",
                "config" | "leader" | "members" | "tokens" | "survive" | "network" | "keys" | "authority",
            ]
            | ["v1", "cluster", "config", "check" | "confirm"]
            | ["v1", "cluster", "members" | "tokens", _]
            | ["v1", "cluster", "keys" | "authority", "own"]
            | ["v1", "cluster", "members", _, "promote"] => Ok(OwnAnswer::WrongMethod),
            _ => Ok(OwnAnswer::NotFound),
        }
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

    async fn transfer(&self, body: TransferBody) -> Result<OwnAnswer, StatusError> {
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
        Ok(OwnAnswer::Json(StatusCode::OK, json!({"leader": name})))
    }

    async fn add(&self, body: AddBody) -> Result<OwnAnswer, StatusError> {
        check_name(&body.name)?;
        check_address(&body.address)?;
        let id = self.take_id(&body.name, &body.address).await?;
        let member =
            Member { id, name: body.name, address: body.address, zone: body.zone, url: String::new(), role: body.role };
        self.store.admit(&member, CHANGE_WAIT).await.map_err(|error| membership_error(&error))?;
        Ok(OwnAnswer::Json(StatusCode::CREATED, json!({"id": id.0, "name": member.name, "role": member.role})))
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

    async fn remove(&self, named: &str, force: bool) -> Result<OwnAnswer, StatusError> {
        self.barrier().await?;
        let member = self.find(named)?;
        self.store.remove(member.member.id, force, CHANGE_WAIT).await.map_err(|error| membership_error(&error))?;
        Ok(OwnAnswer::Json(StatusCode::OK, json!({"id": member.member.id.0, "name": member.member.name})))
    }

    async fn promote(&self, named: &str) -> Result<OwnAnswer, StatusError> {
        let member = self.find(named)?;
        self.store.promote(member.member.id, CHANGE_WAIT).await.map_err(|error| membership_error(&error))?;
        Ok(OwnAnswer::Json(StatusCode::OK, json!({"id": member.member.id.0, "name": member.member.name})))
    }
}

impl OwnPaths for ClusterPaths {
    fn serves(&self, path: &[String]) -> bool {
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        matches!(
            path.as_slice(),
            ["v1", "ca" | "masters" | "join" | "cluster" | "revocations" | "backups" | "recovery-key"]
                | ["v1", "revocations", "readmit"]
                | ["v1", "backups", "own"]
                | ["v1", "join", "node"]
                | [
                    "v1",
                    "cluster",
                    "config" | "leader" | "members" | "tokens" | "survive" | "network" | "keys" | "authority",
                    ..
                ]
        )
    }

    fn is_open(&self, method: &Method, path: &[String]) -> bool {
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        match path.as_slice() {
            ["v1", "ca" | "masters"] => matches!(*method, Method::GET | Method::HEAD),
            ["v1", "join"] | ["v1", "join", "node"] => *method == Method::POST,
            _ => false,
        }
    }

    fn answer(&self, request: OwnRequest) -> BoxFuture<'_, Result<OwnAnswer, StatusError>> {
        self.route(request).boxed()
    }
}

/// A request's body; nothing at all counts as an empty object.
fn body<T: DeserializeOwned>(request: &OwnRequest) -> Result<T, StatusError> {
    let bytes: &[u8] = if request.body.is_empty() { b"{}" } else { &request.body };
    barque_api::json::from_untrusted(bytes).map_err(invalid_body)
}

fn invalid_body(error: serde_json::Error) -> StatusError {
    StatusError::bad_request(format!("the body is not valid: {error}"))
}

/// A join request, and the machine that it replaces. That is a field because older masters
/// refuse an unknown field, and would ignore a parameter.
fn join_body<T: DeserializeOwned>(request: &OwnRequest) -> Result<(T, Option<String>), StatusError> {
    let mut document: serde_json::Value = body(request)?;
    let replace = document.as_object_mut().and_then(|fields| fields.remove("replace")).unwrap_or_default();
    Ok((
        serde_json::from_value(document).map_err(invalid_body)?,
        serde_json::from_value(replace).map_err(invalid_body)?,
    ))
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
    let hint = if let MembershipError::Unsafe(_) = error { " (it can be forced)" } else { "" };
    StatusError::new(reason, format!("{error}{hint}"))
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
