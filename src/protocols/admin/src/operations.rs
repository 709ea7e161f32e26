//! The cluster's unfinished operations, as `/barque/v1/cluster/operations` lists them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What an operation does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Kind {
    Upgrade,
    Settings,
    KeyRotation,
    CaRotation,
    /// A member that is to vote does not yet.
    Join,
    /// A member has been removed for a successor that has not joined yet.
    Replacement,
    VolumeMove,
    /// One that only a later version knows.
    #[serde(other)]
    Other,
}

impl fmt::Display for Kind {
    /// As in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(serde_json::json!(self).as_str().unwrap_or_default())
    }
}

/// An operation that has begun and not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// What it does.
    pub kind: Kind,
    /// The member, claim, binary or version that it is about; may be empty.
    pub subject: String,
    /// Who began it, if that is known.
    pub user: Option<String>,
    /// When its command last reported progress, RFC 3339.
    pub updated: Option<String>,
    /// How far it is.
    pub progress: String,
    /// The command that continues it. Without one, `progress` says what it waits for.
    pub resume: Option<String>,
    /// The command that gives it up, if it can be.
    pub cancel: Option<String>,
}

impl Operation {
    /// Without commands.
    pub fn new(kind: Kind, subject: impl Into<String>, progress: impl Into<String>) -> Self {
        let (subject, progress) = (subject.into(), progress.into());
        Self { kind, subject, user: None, updated: None, progress, resume: None, cancel: None }
    }

    /// How to end it.
    pub fn remedy(&self) -> String {
        let resume = self.resume.as_ref().map(|command| format!("if no command is at work on it, run `{command}`"));
        let cancel = self.cancel.as_ref().map(|command| format!("to cancel it, run `{command}`"));
        let forget =
            (self.kind == Kind::Upgrade).then(|| "if neither works, `barque cluster cancel upgrade`".to_owned());
        let needs = (self.kind == Kind::CaRotation).then(|| "first start or replace machines that are down".to_owned());
        resume.into_iter().chain(cancel).chain(forget).chain(needs).collect::<Vec<_>>().join("; ")
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = &self.subject;
        match self.kind {
            Kind::Upgrade => f.write_str("an upgrade"),
            Kind::Settings => write!(f, "the rollout of version {subject} of the cluster's settings"),
            Kind::KeyRotation => f.write_str("a rotation of the encryption key"),
            Kind::CaRotation => f.write_str("a CA rotation"),
            Kind::Join => write!(f, "the join of {subject}"),
            Kind::Replacement => write!(f, "the replacement of {subject}"),
            Kind::VolumeMove => write!(f, "the move of claim {subject}"),
            Kind::Other => f.write_str("an operation"),
        }?;
        write!(f, " is unfinished: {}", self.progress)
    }
}
