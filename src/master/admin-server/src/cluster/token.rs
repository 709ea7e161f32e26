//! Tokens with which masters and nodes join: short-lived, good for one role, and with
//! the hash of the authority's key in them, so that a machine that knows
//! nothing else recognizes the cluster.

use std::sync::Arc;

use barque_admin::messages::{CreatedToken, DeletedToken, Entrant, ReplacedMachine, TokenList, TokenView};
use barque_admin::routes::{CreateToken, DeleteToken, ListTokens};
use barque_admin::token::{ID_LENGTH, SECRET_BYTES, Token, authority_hash};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_api::{Object, Reason, StatusError, clock, hex};
use barque_apiserver::http::is_cluster_admin;
use barque_master_core::records;
use barque_pipeline::auth::User;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Precondition, Record, Snapshot, Store};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{ClusterPaths, store_error};

/// By id.
const TOKENS: Table<Row> = Table::new(registry::JOIN_TOKENS);
/// Tokens that may exist at once.
const MAX_TOKENS: usize = 100;
/// Longest life, in minutes.
const MAX_MINUTES: u64 = 10_080;

/// The dead machine that a token may remove.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Replacement {
    pub name: String,
    /// Its id, if it is a member.
    pub member: Option<u64>,
    /// Its Node, if it has one.
    pub node_uid: Option<String>,
    /// The `lastTransitionTime` of that Node's condition `Ready`.
    pub ready_changed: Option<String>,
}

impl Replacement {
    /// The machine's Node, but no later one of its name.
    pub fn node(&self, snapshot: &Snapshot) -> Option<Arc<Record>> {
        snapshot.find("nodes", "", &self.name).filter(|node| Some(node.uid()) == self.node_uid.as_deref()).cloned()
    }
}

/// What is kept of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Row {
    /// The record's name.
    #[serde(skip)]
    pub id: String,
    secret_hash: String,
    pub role: Entrant,
    /// Whether somebody must approve each machine that comes with it.
    #[serde(default)]
    pub approval: bool,
    #[serde(with = "barque_api::k8s_openapi::jiff::fmt::serde::timestamp::second::required")]
    pub expires: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Replacement>,
    /// Whether a cluster administrator created it.
    #[serde(default)]
    pub by_admin: bool,
}

impl Row {
    fn of(record: &Record) -> Result<Self, DecodeError> {
        Ok(Self { id: record.key().object.name.to_string(), ..TOKENS.decode(record)? })
    }

    /// One that would outlast the longest life was made under a clock that was ahead.
    fn is_valid(&self, now: Timestamp) -> bool {
        now < self.expires && clock::since(self.expires, now).as_secs() <= MAX_MINUTES * 60 + clock::SKEW.as_secs()
    }

    fn view(&self) -> TokenView {
        let expires = barque_api::world::format_time(self.expires);
        let replaces = self.replaces.as_ref().map(|old| old.name.clone());
        TokenView {
            id: self.id.clone(),
            role: self.role.as_str().to_owned(),
            approval: self.approval,
            expires,
            replaces,
        }
    }

    /// Whether a machine with this token may take the name, and so the Pods, of a Node that a restore found absent.
    /// A restore deletes all tokens, so this one is younger.
    pub fn may_take_absent(&self, node: &Object, now: Timestamp) -> bool {
        self.by_admin && barque_controllers::is_absent_since_restore(node, now)
    }

    /// Fails unless the token and the joining machine name the same machine to replace, or none.
    pub fn check_replaces(&self, asked: Option<&str>) -> Result<(), StatusError> {
        let text = match (self.replaces.as_ref().map(|old| old.name.as_str()), asked) {
            (Some(old), None) => format!("this token replaces {old}: pass --replace {old}"),
            (old, Some(asked)) if old != Some(asked) => {
                let command = format!("`barque cluster token create --replace {asked}`");
                format!("this token cannot replace {asked:?}: create one with {command}")
            }
            _ => return Ok(()),
        };
        Err(StatusError::new(Reason::Forbidden, text))
    }
}

fn rows(snapshot: &Snapshot) -> Result<Vec<Row>, DecodeError> {
    TOKENS.records(snapshot).map(|record| Row::of(record)).collect()
}

/// What a token is good for now; which part of it is wrong is nobody's
/// business.
pub(super) fn check(snapshot: &Snapshot, id: &str, secret: &str, now: Timestamp) -> Result<Row, StatusError> {
    let refused = || StatusError::new(Reason::Unauthorized, "the token is not valid, or has expired");
    let row = Row::of(TOKENS.record(snapshot, id).ok_or_else(refused)?)?;
    let given = hex::encode(&Sha256::digest(secret.as_bytes()));
    // Both are hashes: how they differ tells nothing about the secret.
    if given != row.secret_hash || !row.is_valid(now) {
        return Err(refused());
    }
    Ok(row)
}

fn make(world: &World, role: Entrant, approval: bool, minutes: u64, authority: String) -> (Token, Row) {
    let mut secret = [0; SECRET_BYTES];
    world.entropy.fill(&mut secret);
    let token = Token { id: world.random_suffix(ID_LENGTH), secret: hex::encode(&secret), authority };
    let now = world.now();
    let seconds = i64::try_from(minutes.saturating_mul(60)).unwrap_or(i64::MAX);
    let expires = Timestamp::from_second(now.as_second().saturating_add(seconds)).unwrap_or(now);
    let secret_hash = hex::encode(&Sha256::digest(token.secret.as_bytes()));
    let row = Row { id: token.id.clone(), secret_hash, role, approval, expires, replaces: None, by_admin: false };
    (token, row)
}

impl ClusterPaths {
    pub(super) async fn write(&self, preconditions: Vec<Precondition>, ops: Vec<Op>) -> Result<bool, StatusError> {
        records::commit(&self.store, &self.world, preconditions, ops).await.map_err(store_error)
    }

    /// Voters and learners get the CA key, and a witness sees every Secret in the log.
    /// So only a user who may do everything already can let a member in, or have a machine removed.
    /// Returns whether this is such a user.
    async fn check_escalation(&self, user: &User, role: Entrant, replaces: bool) -> Result<bool, StatusError> {
        let is_harmless = role == Entrant::Node && !replaces;
        let is_admin = is_cluster_admin(&self.pipeline, user).await;
        if is_harmless || is_admin {
            return Ok(is_admin);
        }
        if replaces {
            let text = format!("user {:?} cannot replace a machine: that requires cluster-admin", user.name);
            return Err(StatusError::new(Reason::Forbidden, text));
        }
        let text = format!(
            "user {:?} cannot create a {} token: that requires cluster-admin, because members hold the cluster's secrets",
            user.name,
            role.as_str()
        );
        Err(StatusError::new(Reason::Forbidden, text))
    }

    pub(super) async fn create_token(&self, user: &User, request: CreateToken) -> Result<CreatedToken, StatusError> {
        let body = request.body;
        let role = body.role.unwrap_or_default();
        let by_admin = self.check_escalation(user, role, body.replace.is_some()).await?;
        if body.replace.is_some() && (body.role.is_some() || body.approval) {
            return Err(StatusError::bad_request("replace excludes role and approval: the old machine's role is used"));
        }
        if body.powered_off && body.replace.is_none() {
            return Err(StatusError::bad_request("poweredOff needs replace"));
        }
        if body.minutes == 0 || body.minutes > MAX_MINUTES {
            return Err(StatusError::bad_request(format!("minutes must be between 1 and {MAX_MINUTES}")));
        }
        if body.approval && role != Entrant::Node {
            return Err(StatusError::bad_request("only node tokens can require approval"));
        }
        self.signing_authority()?;
        let authority =
            authority_hash(&self.authority()).ok_or_else(|| StatusError::internal("cannot read the CA certificate"))?;
        self.barrier().await?;
        let plan = match &body.replace {
            Some(name) => Some(self.plan_replacement(name, body.powered_off).await?),
            None => None,
        };
        let (role, replaces) = plan.as_ref().map_or((role, None), |plan| (plan.role, Some(plan.old.clone())));
        let now = self.world.now();
        let (old, good): (Vec<Row>, Vec<Row>) =
            rows(&self.store.view().snapshot())?.into_iter().partition(|row| !row.is_valid(now));
        if good.len() >= MAX_TOKENS {
            let text = format!("there are {MAX_TOKENS} tokens already: delete some, or wait until they expire");
            return Err(StatusError::new(Reason::Conflict, text));
        }
        let (token, row) = make(&self.world, role, body.approval, body.minutes, authority);
        let row = Row { replaces, by_admin, ..row };
        let mut ops: Vec<Op> = old.iter().map(|row| TOKENS.delete(&row.id)).collect();
        ops.push(TOKENS.put(&row.id, &row));
        if !self.write(vec![Precondition::Absent(TOKENS.key(&row.id))], ops).await? {
            return Err(StatusError::new(Reason::Conflict, "another token has the same id: try again"));
        }
        let replaced = plan.map(|plan| ReplacedMachine {
            has_node: plan.old.node_uid.is_some(),
            consequences: plan.consequences,
            zone: plan.zone,
        });
        Ok(CreatedToken { token: token.to_string(), view: row.view(), replaced })
    }

    pub(super) async fn list_tokens(&self, _: &User, _: ListTokens) -> Result<TokenList, StatusError> {
        self.barrier().await?;
        let now = self.world.now();
        let rows = rows(&self.store.view().snapshot())?;
        Ok(TokenList { tokens: rows.iter().filter(|row| row.expires > now).map(Row::view).collect() })
    }

    pub(super) async fn delete_token(&self, _: &User, request: DeleteToken) -> Result<DeletedToken, StatusError> {
        let id = request.id;
        if self.write(vec![Precondition::Exists(TOKENS.key(&id))], vec![TOKENS.delete(&id)]).await? {
            Ok(DeletedToken { id })
        } else {
            Err(StatusError::new(Reason::NotFound, format!("there is no token {id:?}")))
        }
    }
}

#[cfg(test)]
#[path = "token_tests.rs"]
mod tests;
