//! `barque cluster operations` and `barque cluster cancel`.

use barque_admin::call::{CallError, Reply};
use barque_admin::operations::Operation;
use barque_admin::remote::Remote;
use barque_admin::routes::{CancelOperation, ListOperations};

use crate::cmd::output::Output;
use crate::cmd::remedy::relayed;

fn described(operation: &Operation) -> String {
    let Operation { kind, user, updated, resume, cancel, .. } = operation;
    let mut text = format!("{kind}: {operation}");
    for (label, value) in [("by", user), ("updated", updated), ("resume", resume), ("cancel", cancel)] {
        if let Some(value) = value {
            text.push_str(&format!("\n  {:<9}{}", format!("{label}:"), relayed(value)));
        }
    }
    text.replace(|it: char| it.is_control() && it != '\n', " ")
}

pub async fn list(remote: &Remote, output: Output) -> Result<(), CallError> {
    let Reply { body, json, .. } = remote.call(ListOperations {}).await?;
    let all: Vec<String> = body.operations.iter().map(described).collect();
    output.print(&json, if all.is_empty() { "No operation is unfinished.".to_owned() } else { all.join("\n") });
    Ok(())
}

pub async fn cancel(remote: &Remote, output: Output, kind: String) -> Result<(), CallError> {
    let reply = remote.call(CancelOperation { kind }).await?;
    output.print(&reply.json, relayed(reply.body.message));
    Ok(())
}
