//! `/barque/v1/upgrade`: passes the actions of `barque cluster upgrade` on to members and
//! agents. The command decides the order; a master only keeps two members from restarting at once.

use std::sync::Arc;
use std::time::Duration;

use barque_admin::operations::Kind;
use barque_admin::routes::UpgradeAction;
use barque_api::world::World;
use barque_api::{Reason, StatusError};
use barque_apiserver::OwnAnswer;
use barque_master_core::member_endpoint::member_endpoint;
use barque_master_core::nodes::NodeStreams;
use barque_master_core::restart_lock;
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_pki::certificates::Certificates;
use barque_process::errors;
use barque_raft::RaftStore;
use barque_raft_model::options::Member;
use barque_upgrade::rpc::{self, UpgradeService};
use barque_upgrade::{Action, TrialState, Upgrader};
use bytes::Bytes;
use reqwest::StatusCode;
use serde_json::{Value, json};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::operations::Operations;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(55);
const LOCK_PURPOSE: &str = "upgrade";
/// How long a member may take to stop and start, on top of its trial.
const RESTART_TIME: Duration = Duration::from_mins(3);

/// Admits a request to a member's cluster port. Witnesses have masters' certificates too, and are refused.
pub fn admit_master(store: &RaftStore, request: &Request<()>) -> Result<(), Status> {
    let chain = request.peer_certs();
    let caller = barque_raft_model::tls::master_of(chain.as_deref().map(Vec::as_slice)).ok();
    if store.members().iter().any(|member| Some(member.id) == caller && member.role != MemberRole::Witness) {
        Ok(())
    } else {
        Err(Status::permission_denied("only current masters may upgrade a member, or prompt it"))
    }
}

/// A member's side, for its cluster port.
pub fn service(upgrader: &Arc<Upgrader>, store: &RaftStore) -> UpgradeService {
    let store = store.clone();
    UpgradeService::new(Arc::clone(upgrader), move |request: &Request<()>| admit_master(&store, request))
}

/// See the module.
pub struct UpgradePaths {
    /// This master's replica.
    pub store: RaftStore,
    /// The way to agents.
    pub nodes: Arc<NodeStreams>,
    /// For calls to other members.
    pub certificates: Certificates,
    /// For actions on this master.
    pub upgrader: Arc<Upgrader>,
    /// The clock.
    pub world: World,
    /// Knows when the upgrade was asked for.
    pub operations: Operations,
}

impl UpgradePaths {
    /// The handler. It relays the report undecoded: the service may be of a later version.
    pub async fn act(&self, user: &User, request: UpgradeAction) -> Result<OwnAnswer, StatusError> {
        let UpgradeAction { kind, name, action, parameters, body } = request;
        if kind != "masters" && kind != "nodes" {
            return Ok(OwnAnswer::NotFound);
        }
        let action = Action::new(&action, &parameters).map_err(|error| StatusError::bad_request(error.to_string()))?;
        if action.is_notable() {
            tracing::info!(user = %user.name, %kind, name = ?name, %action, "upgrade step requested");
        }
        // Every version of the command asks for the log once, after a failed trial.
        let has_failed = matches!(action, Action::Log);
        let report = if kind == "nodes" {
            call(self.nodes.channel(&name).await?, &action, body.0).await?
        } else {
            self.on_member(&name, action, body.0).await?
        };
        if has_failed
            && let Ok(TrialState::RolledBack(reason)) = serde_json::from_value(report["trial"]["state"].clone())
        {
            let text = format!("the upgrade of {} {name} was rolled back: {reason}", kind.trim_end_matches('s'));
            if let Err(error) = self.operations.report_rollback(&text).await {
                tracing::warn!(%error, "cannot record the rollback of an upgrade");
            }
        }
        Ok(OwnAnswer::Json(StatusCode::OK, report))
    }

    async fn on_member(&self, name: &str, action: Action, data: Bytes) -> Result<Value, StatusError> {
        let member = find_member(&self.store, name)?;
        let downtime = match &action {
            Action::Try { seconds, .. } => Some(RESTART_TIME + Duration::from_secs(u64::from(*seconds))),
            Action::Restart(_) => Some(RESTART_TIME),
            _ => None,
        };
        if let Some(ttl) = downtime {
            // The record of a cancelled upgrade stops no restart.
            let requested_at = self.operations.check(Kind::Upgrade).ok().flatten();
            let locked =
                restart_lock::acquire(&self.store, &self.world, member.id, LOCK_PURPOSE, ttl, requested_at).await;
            locked.map_err(|blocked| StatusError::new(Reason::TooManyRequests, errors::chain(&blocked)))?;
        }
        // The command sends these to a member that is back, with whichever binary.
        let is_back = matches!(action, Action::Confirm(_) | Action::Log | Action::Discard);
        let result = self.send(&member, action, data).await;
        let stays_up = downtime.is_some() && result.as_ref().is_err_and(|error| error.reason == Reason::Conflict);
        if stays_up || (is_back && result.is_ok()) {
            let released = restart_lock::release(&self.store, &self.world, member.id, LOCK_PURPOSE).await;
            released.map_err(|error| StatusError::new(Reason::ServiceUnavailable, error.to_string()))?;
        }
        result
    }

    async fn send(&self, member: &Member, action: Action, data: Bytes) -> Result<Value, StatusError> {
        if member.id == self.store.id() {
            let report = Arc::clone(&self.upgrader).perform(action, data).await;
            return report.map(|report| json!(report)).map_err(|status| refused(&status));
        }
        call(connect(&self.certificates, member).await?, &action, data).await
    }
}

pub(crate) fn find_member(store: &RaftStore, name: &str) -> Result<Member, StatusError> {
    let member = store.members().into_iter().find(|member| member.name == name);
    member.ok_or_else(|| StatusError::bad_request(format!("there is no member {name:?}")))
}

pub(crate) async fn connect(certificates: &Certificates, member: &Member) -> Result<Channel, StatusError> {
    let endpoint = member_endpoint(certificates, member).map_err(|error| unreachable(&error))?;
    endpoint.connect_timeout(CONNECT_TIMEOUT).connect().await.map_err(|error| unreachable(&error))
}

async fn call(channel: Channel, action: &Action, data: Bytes) -> Result<Value, StatusError> {
    let result = tokio::time::timeout(CALL_TIMEOUT, rpc::call(channel, action, data)).await;
    result.map_err(|elapsed| unreachable(&elapsed))?.map_err(|status| refused(&status))
}

pub(crate) fn unreachable(error: &dyn std::error::Error) -> StatusError {
    let why = errors::chain(error);
    let failure = if errors::is_tls_refusal(&why) { "the TLS handshake with it failed" } else { "it does not respond" };
    StatusError::new(Reason::ServiceUnavailable, format!("{failure}: {why}"))
}

pub(crate) fn refused(status: &Status) -> StatusError {
    let (reason, message) = match status.code() {
        Code::Unimplemented => (Reason::NotImplemented, "it is too old or simulated"),
        Code::FailedPrecondition | Code::InvalidArgument => (Reason::Conflict, status.message()),
        Code::ResourceExhausted => (Reason::TooManyRequests, status.message()),
        _ => (Reason::ServiceUnavailable, status.message()),
    };
    StatusError::new(reason, message)
}
