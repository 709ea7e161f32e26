//! `barque cluster access`: expiring kubeconfigs for people. The commands use
//! existing APIs with the caller's own rights.
//!
//! A grant is a client certificate, a binding and a record, with one random id:
//!
//! - The certificate names the user, and the id as its only group. The binding names
//!   that group, not the user, so no kubeconfig gains the role of another grant.
//! - The record is a ConfigMap in `kube-system` that keeps the certificate for
//!   revocation. The binding cannot keep it: a namespace's admin may edit that.

pub mod api;
pub(super) mod grant;
pub mod input;
mod inventory;

use std::error::Error;

use api::AccessError;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::revocation::Revoke;
use barque_admin::routes::AddRevocation;
use barque_api::world::World;
use clap::Subcommand;
use grant::GrantArgs;
pub use inventory::ID_PREFIX;
use inventory::{Entry, Grant, Inventory};
use serde_json::json;

use crate::cmd::output::Output;

/// What `barque cluster access` does.
#[derive(Debug, Subcommand)]
pub enum AccessAction {
    /// Write an expiring kubeconfig that gives a user a role.
    Grant(GrantArgs),
    /// List grants, and the users and groups of all other bindings.
    List,
    /// Revoke a user's kubeconfigs and close their connections. Cannot be undone.
    Revoke {
        /// The user's name.
        name: String,
        /// Revoke only this grant of the user.
        #[arg(long)]
        id: Option<String>,
    },
}

/// Runs a command.
pub async fn run(args: RemoteArgs, action: AccessAction, output: Output) -> Result<(), Box<dyn Error>> {
    let remote = Remote::open(&args)?;
    match action {
        AccessAction::Grant(options) => grant::run(&remote, &args, options, output).await?,
        AccessAction::List => {
            let entries = api::inventory(&remote).await?.entries(World::system().now());
            output.print(&json!({"items": entries}), table(&entries).trim_end());
        }
        AccessAction::Revoke { name, id } => revoke(&remote, &name, id.as_deref(), output).await?,
    }
    remote.learn().await;
    Ok(())
}

async fn revoke(remote: &Remote, name: &str, id: Option<&str>, output: Output) -> Result<(), AccessError> {
    let inventory = api::inventory(remote).await?;
    let others = inventory.bindings_of_user(name);
    if !others.is_empty() {
        output.note(format!("These bindings name {name:?} and stay; change them with kubectl: {}", others.join(", ")));
    }
    let report = |ids: &[&str]| {
        let text = format!("revoked the access of {name}: {}", ids.join(", "));
        output.print(&json!({"name": name, "revoked": ids}), text);
    };
    revoke_listed(remote, &inventory, name, id, report).await
}

/// Revokes one grant of a user, and prints no result.
pub async fn revoke_grant(remote: &Remote, name: &str, id: &str) -> Result<(), AccessError> {
    revoke_listed(remote, &api::inventory(remote).await?, name, Some(id), |_| {}).await
}

/// `report` gets the ids that were revoked, even if others are untrusted.
async fn revoke_listed(
    remote: &Remote,
    inventory: &Inventory,
    name: &str,
    id: Option<&str>,
    report: impl FnOnce(&[&str]),
) -> Result<(), AccessError> {
    let named = inventory.grants.iter().filter(|grant| grant.user == name && id.is_none_or(|id| grant.id == id));
    let (grants, untrusted): (Vec<&Grant>, Vec<&Grant>) = named.partition(|grant| grant.is_trusted);
    if grants.is_empty() && untrusted.is_empty() {
        return Err(AccessError::NoGrant(name.to_owned()));
    }
    for grant in &grants {
        remote.call(AddRevocation { body: Revoke::Certificate { certificate: grant.certificate.clone() } }).await?;
    }
    for grant in &grants {
        for binding in inventory.bindings.iter().filter(|binding| binding.name == grant.id) {
            api::delete(remote, &api::bindings(binding.namespace.as_deref()), &grant.id).await?;
        }
        // Last, so that an interrupted command finds the grant again.
        api::delete(remote, api::RECORDS, &grant.id).await?;
    }
    if !grants.is_empty() {
        report(ids(&grants).as_slice());
    }
    if untrusted.is_empty() { Ok(()) } else { Err(AccessError::Untrusted(ids(&untrusted).join(", "))) }
}

fn ids<'a>(grants: &[&'a Grant]) -> Vec<&'a str> {
    grants.iter().map(|grant| grant.id.as_str()).collect()
}

fn table(entries: &[Entry]) -> String {
    let mut rows = vec![["NAME", "KIND", "ROLE", "NAMESPACE", "EXPIRES", "STATE", "ID"].map(str::to_owned).to_vec()];
    for entry in entries {
        let cells = [
            entry.name.as_str(),
            entry.kind.as_str(),
            entry.role.as_deref().unwrap_or("-"),
            entry.namespace.as_deref().unwrap_or(if entry.role.is_some() { "*" } else { "-" }),
            entry.expires.as_deref().unwrap_or("-"),
            entry.state,
            entry.id.as_deref().or(entry.binding.as_deref()).unwrap_or("-"),
        ];
        rows.push(cells.map(|cell| cell.escape_debug().to_string()).to_vec());
    }
    crate::cmd::output::table(&rows)
}
