//! `barque cluster notifications`.

use std::error::Error;

use barque_admin::notifications::Delivery;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::{Mute, TestNotifications, Unmute};
use clap::Subcommand;

use super::ttl::ttl_minutes;
use crate::cmd::output::Output;

/// What `barque cluster notifications` does.
#[derive(Debug, Subcommand)]
pub enum NotificationAction {
    /// Send a test from every master to every receiver, and exit with 1 if one fails.
    Test,
    /// Send nothing for a time. Problems are still recorded, and those that remain are sent afterwards.
    Mute {
        /// How long, such as 30m, 2h or 7d: whole minutes, up to 7 days.
        #[arg(value_name = "DURATION", value_parser = ttl_minutes)]
        minutes: u64,
        /// Why, for the status and the timeline.
        #[arg(long)]
        reason: Option<String>,
    },
    /// End the mute early.
    Unmute,
}

fn line(Delivery { master, receiver, error, .. }: &Delivery) -> String {
    let path = if receiver.is_empty() { master.clone() } else { format!("{master} to {receiver}") };
    error.as_ref().map_or_else(|| format!("ok    {path}"), |error| format!("FAIL  {path}: {error}"))
}

pub async fn run(args: RemoteArgs, action: NotificationAction, output: Output) -> Result<(), Box<dyn Error>> {
    let remote = Remote::open(&args)?;
    let muted = match action {
        NotificationAction::Test => return test(&remote, output).await,
        NotificationAction::Mute { minutes, reason } => {
            remote.call(Mute { minutes, reason: reason.unwrap_or_default() }).await?
        }
        NotificationAction::Unmute => remote.call(Unmute {}).await?,
    };
    let state = muted.body.until.map_or_else(|| "not muted".to_owned(), |until| format!("muted until {until}"));
    output.print(&muted.json, format!("Notifications are {state}."));
    Ok(())
}

async fn test(remote: &Remote, output: Output) -> Result<(), Box<dyn Error>> {
    let reply = remote.call(TestNotifications {}).await?;
    let all = &reply.body.deliveries;
    output.print(&reply.json, all.iter().map(line).collect::<Vec<_>>().join("\n"));
    match all.iter().filter(|it| it.error.is_some()).count() {
        0 => Ok(()),
        failed => Err(format!("{failed} of {} tests failed", all.len()).into()),
    }
}
