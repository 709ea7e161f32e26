//! The bodies of the routes that have no module of their own. A master refuses a request
//! with a field that it does not know, so a new one is left out unless it is used.
#![allow(missing_docs, reason = "the table of routes and docs/reference/admin-api.md describe them")]

use std::collections::BTreeMap;

use barque_model::member::MemberRole;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::authority::AuthorityStep;
use crate::findings::{BackupHealth, Finding};
use crate::join::NodeAdmitted;
use crate::operations::Operation;

#[derive(Debug, Serialize, Deserialize)]
pub struct MasterAddresses {
    pub masters: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub enum NodeAdmission {
    Pending { waits_for: String },
    Admitted(NodeAdmitted),
}

/// A certificate, and a request that is signed with its key. Both are PEM.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InvalidCertificate {
    pub certificate: String,
    pub request: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub enum Reissued {
    Pending { waits_for: String },
    Issued { certificate: String },
}

/// What only one master knows.
#[derive(Debug, Serialize, Deserialize)]
pub struct OwnReport {
    pub certificates: CertificateReport,
    /// Absent if it schedules none.
    pub backups: Option<BackupHealth>,
    /// Their texts name neither their objects nor the master.
    pub findings: Vec<Finding>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct OperationList {
    pub operations: Vec<Operation>,
}

/// What `barque cluster upgrade` says of itself.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase", deny_unknown_fields)]
pub enum UpgradeState {
    /// Only asks whether it could begin.
    Planned,
    /// Begins or resumes. `flags` are those that do so again.
    Begun {
        flags: String,
    },
    Running {
        flags: String,
        progress: String,
    },
    Ended,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JoinCheck {
    pub token_id: String,
    pub token_secret: String,
}

impl std::fmt::Debug for JoinCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinCheck").field("token_id", &self.token_id).finish_non_exhaustive()
    }
}

/// What a machine must be able to do to join.
#[derive(Debug, Serialize, Deserialize)]
pub struct JoinRequirements {
    pub wireguard: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewRecoveryKey {
    pub key: String,
}

/// A master's CAs before a cancellation.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnCas {
    /// The fingerprint of the one that signs.
    pub signing: String,
    /// The certificate of its next CA, which does not sign yet.
    pub next: Option<String>,
}

/// The CA that a master is to drop. Without one, it only reports.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CancelledCa {
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeadershipReport {
    pub answered_by: String,
    pub term: u64,
    pub leader: Option<String>,
    pub masters: Vec<Value>,
    pub changes: Vec<Value>,
    pub quorum: Option<Value>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateReport {
    pub answered_by: String,
    pub certificates: Vec<Value>,
    pub agents: Vec<Value>,
    pub witnesses: Vec<Value>,
    pub keys: Vec<Value>,
    pub signs: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transferee {
    pub to: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Leader {
    /// Null if the master has not heard of the new leader yet, but never absent.
    #[serde(deserialize_with = "Option::deserialize")]
    pub leader: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewMember {
    pub name: String,
    pub address: String,
    #[serde(default)]
    pub zone: String,
    #[serde(default)]
    pub role: MemberRole,
}

/// The reason of the cause with which a master refuses a membership change that `force` overrides.
pub const FORCIBLE_CAUSE: &str = "Forcible";

#[derive(Debug, Serialize, Deserialize)]
pub struct ChangedMember {
    pub id: u64,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<MemberRole>,
}

/// What joins with a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Entrant {
    /// A master that votes.
    #[default]
    Voter,
    /// A master without a vote.
    Learner,
    /// A master without objects.
    Witness,
    /// A node.
    Node,
}

impl Entrant {
    /// In lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.member().map_or("node", MemberRole::as_str)
    }

    /// What it is in the group of masters, if it belongs there.
    #[must_use]
    pub fn member(self) -> Option<MemberRole> {
        match self {
            Self::Voter => Some(MemberRole::Voter),
            Self::Learner => Some(MemberRole::Learner),
            Self::Witness => Some(MemberRole::Witness),
            Self::Node => None,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct TokenRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Entrant>,
    pub approval: bool,
    /// The name of a dead machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace: Option<String>,
    /// The administrator's confirmation that it is off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub powered_off: bool,
    pub minutes: u64,
}

impl Default for TokenRequest {
    fn default() -> Self {
        Self { role: None, approval: false, replace: None, powered_off: false, minutes: 60 }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TokenView {
    pub id: String,
    pub role: String,
    pub approval: bool,
    pub expires: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct CreatedToken {
    pub token: String,
    #[serde(flatten)]
    pub view: TokenView,
    #[serde(flatten)]
    pub replaced: Option<ReplacedMachine>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplacedMachine {
    pub consequences: String,
    pub zone: String,
    pub has_node: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TokenList {
    pub tokens: Vec<TokenView>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DeletedToken {
    pub id: String,
}

/// What one master finds in settings.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Verdict {
    pub error: Option<String>,
    pub overridden: Vec<String>,
    /// Why it could not hold a new virtual IP.
    pub vip_problem: Option<String>,
    /// Why it cannot use a new bucket.
    pub bucket_problem: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Rotation {
    pub done: bool,
    pub progress: String,
    /// Once it is done: what is left for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left: Option<Vec<String>>,
}

/// What a master has. Keys are lines of their file; the first one encrypts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct KeyState {
    /// In its file.
    pub file: Vec<String>,
    /// Read when it started: all that it stores is under the first one.
    pub uses: Vec<String>,
    /// It is about to restart.
    pub restarts: bool,
}

/// What a master is told.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeyCommand {
    /// Its keys from now on; none if it shall only say what it has.
    pub keys: Vec<String>,
    /// Whether it restarts to use them.
    pub restart: bool,
}

/// What a master is told.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CaCommand {
    pub step: AuthorityStep,
    /// Certificate of the next authority, PEM.
    pub next: String,
    /// Its key, as soon as the master that gives orders knows it.
    pub key: Option<String>,
}

/// What a master has.
#[derive(Default, Serialize, Deserialize)]
pub struct CaState {
    /// It has taken the step, and uses what came of it.
    pub ready: bool,
    /// The key of the next authority, until that signs.
    pub key: Option<String>,
    /// Agents and witnesses that have asked it about their certificates: how many
    /// milliseconds ago, and whether they were ready, too.
    pub heard: BTreeMap<String, (u64, bool)>,
}

/// What the kubeconfig of whoever asks holds, PEM.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kubeconfig {
    /// Whom it trusts.
    pub authority: Option<String>,
    /// Its user's certificate.
    pub certificate: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct ExportedKey {
    pub key: String,
    pub id: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectHistory {
    pub api_version: String,
    pub kind: String,
    pub resource: String,
    pub namespace: String,
    pub name: String,
    pub complete_after: String,
    pub revision: String,
    pub items: Vec<ObjectRevision>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ObjectRevision {
    pub revision: String,
    pub change: String,
    pub time: Option<String>,
    pub by: Vec<String>,
    pub uid: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Undeletion {
    pub api_version: String,
    pub kind: String,
    pub resource: String,
    pub revision: String,
    pub object: Value,
    pub warnings: Vec<String>,
}
