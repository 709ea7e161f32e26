//! `barque cluster`: inspects and operates a running cluster.

pub mod access;
mod backups;
mod certs;
mod checklist;
mod config;
pub mod data;
mod flagz;
pub mod members;
#[cfg(test)]
mod mock;
mod network;
mod notifications;
mod operations;
mod revoke;
mod rotate;
mod support_bundle;
mod survive;
mod team;
mod timeline;
mod top;
mod ttl;
mod upgrade;
mod version;

use std::error::Error;

use barque_admin::remote::RemoteArgs;
use clap::{Args, Subcommand};

use crate::cmd::cluster::access::AccessAction;
use crate::cmd::cluster::certs::CertsReportArgs;
use crate::cmd::cluster::config::ConfigAction;
use crate::cmd::cluster::data::DataAction;
use crate::cmd::cluster::members::MemberAction;
use crate::cmd::cluster::revoke::RevocationAction;
use crate::cmd::cluster::team::TeamAction;
use crate::cmd::cluster::timeline::TimelineArgs;
use crate::cmd::cluster::top::TopArgs;
use crate::cmd::cluster::upgrade::UpgradeArgs;
use crate::cmd::output::Output;

/// Options of `barque cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    pub remote: RemoteArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text", global = true)]
    pub output: Output,
    /// The command to run.
    #[command(subcommand)]
    pub action: ClusterAction,
}

/// What `barque cluster` does.
#[derive(Debug, Subcommand)]
pub enum ClusterAction {
    /// Looking at all masters.
    #[command(flatten)]
    See(SeeAction),
    /// Show past problems, leader changes, operations, releases and failovers.
    Timeline(TimelineArgs),
    /// What is stored.
    #[command(flatten)]
    Data(DataAction),
    /// Who the masters are.
    #[command(flatten)]
    Members(MemberAction),
    /// Which credentials are refused.
    #[command(flatten)]
    Revocation(RevocationAction),
    /// Grant, list and revoke the access of people.
    #[command(subcommand)]
    Access(AccessAction),
    /// Give a team a namespace of its own.
    #[command(subcommand)]
    Team(TeamAction),
    /// Upgrade all masters and agents, one at a time.
    Upgrade(UpgradeArgs),
    /// Show and change the settings that all masters share.
    #[command(subcommand)]
    Config(ConfigAction),
    /// Test and mute the messages about problems.
    #[command(subcommand)]
    Notifications(notifications::NotificationAction),
}

/// Commands that ask all masters.
#[derive(Debug, Subcommand)]
pub enum SeeAction {
    /// Show live load and latency of all masters.
    Top(TopArgs),
    /// Show certificate expiry dates.
    Certs(CertsReportArgs),
    /// Write an archive with status, logs and checks for a bug report.
    SupportBundle(support_bundle::SupportBundleArgs),
}

/// Runs a subcommand.
pub async fn run(ClusterArgs { remote, output, action }: ClusterArgs) -> Result<(), Box<dyn Error>> {
    match action {
        ClusterAction::See(SeeAction::Top(args)) => top::run(args, remote, output).await,
        ClusterAction::See(SeeAction::Certs(args)) => certs::run(args, remote, output).await,
        ClusterAction::Timeline(args) => timeline::run(args, remote, output).await,
        ClusterAction::See(SeeAction::SupportBundle(args)) => support_bundle::run(args, remote, output).await,
        ClusterAction::Data(action) => Ok(data::run(remote, action, output).await?),
        ClusterAction::Revocation(action) => revoke::run(remote, action, output).await,
        ClusterAction::Access(action) => access::run(remote, action, output).await,
        ClusterAction::Team(action) => Ok(team::run(remote, action, output).await?),
        ClusterAction::Upgrade(args) => Ok(upgrade::run(args, remote, output).await?),
        ClusterAction::Config(action) => config::run(remote, action, output).await,
        ClusterAction::Notifications(action) => notifications::run(remote, action, output).await,
        ClusterAction::Members(action) => members::run(remote, action, output).await,
    }
}
