//! Hooks that 0.3.0 applied, which a release has recorded as members.
//!
//! The next apply that is an upgrade runs them by Helm's phases, and records them as hooks. Some have the annotation
//! for running first and `barque.dev/former-hook` in place of Helm's. Those need no reader: like any object that a
//! hook finds under its name without the stamp of its run, they are replaced.

use barque_api::hooks::{accompanies, name};
use serde_json::Value;

use super::client::Client;
use super::error::HookError;
use super::plan::{State, state};
use super::stored::Summary;

/// Whether the upgrade hooks are new to a revision that has no record of hooks.
pub async fn differ_from_members(client: Client<'_>, hooks: &[Value], summary: &Summary) -> Result<bool, HookError> {
    for hook in hooks.iter().filter(|hook| accompanies(hook, "upgrade")) {
        if summary.objects.iter().all(|member| member.display != name(hook)) {
            return Ok(true);
        }
        if let Some(live) = client.live(hook).await?
            && (matches!(state(&live), State::Failed(_)) || client.differs(hook).await?)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
