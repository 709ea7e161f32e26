//! Calls the operator's address hook.
//!
//! A quorum confirms leadership before each call, and the call is killed when the term ends.
//! The term is an argument too, for a hook that can refuse a late call.

use barque_process::run::Program;
use barque_runtime::DutyContext;
use tracing::warn;

use super::job::{Action, Job, PublishError, confirm_leadership};

/// Carries out a job.
pub async fn apply(context: &DutyContext, program: &Program, job: &Job) -> Result<(), PublishError> {
    confirm_leadership(context).await?;
    program.run(&arguments(job, context.token.term().0), &[]).await.map_err(|failure| {
        if !failure.stderr().is_empty() {
            warn!(object = %job.publication.subject.object, stderr = %failure.stderr(), "output of the failed address hook");
        }
        PublishError::Hook(failure)
    })
}

/// `ACTION KIND OBJECT TERM MACHINE ADDRESS ADDRESSES NAMES`
fn arguments(job: &Job, term: u64) -> [String; 8] {
    let publication = &job.publication;
    let machine = publication.machine.as_ref();
    let action = match job.action {
        Action::Set => "set",
        Action::Remove => "remove",
    };
    [
        action.to_owned(),
        publication.subject.kind.as_str().to_owned(),
        publication.subject.object.clone(),
        term.to_string(),
        machine.map(|machine| machine.name.clone()).unwrap_or_default(),
        machine.map(|machine| machine.address.to_string()).unwrap_or_default(),
        publication.address_list(),
        publication.names.join(","),
    ]
}
