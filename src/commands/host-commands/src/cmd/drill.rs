//! `barque drill`: the faults of `barque-host-commands`, or the restore drill of `barque-install`.

use std::error::Error;
use std::time::Duration;

use barque_client::shared::drill::DrillCommand;
use barque_client::shared::output::Output;
use barque_client::shared::unproven_dumps;
use barque_install::restore;

use crate::cmd::{dump_trial, restore_flags};
use crate::devtools::drill;

/// Runs the drill.
pub async fn run(DrillCommand { mut args, output, restore }: DrillCommand) -> Result<(), Box<dyn Error>> {
    args.json |= output == Output::Json;
    let Some(source) = &restore.restore else { return Ok(drill::run(args).await?) };
    let credentials = restore_flags::credentials(&restore.credentials);
    // Before the backups are read, which may take hours.
    let cluster = if restore.load_dumps {
        Some(dump_trial::Cluster::connect(&args.remote, Duration::from_secs(restore.load_timeout)).await?)
    } else {
        None
    };
    let restore::DrillOutcome { report, volumes, plan } =
        restore::run_drill(source.as_deref(), &credentials, &args.remote, restore_flags::plan_options(&restore.plan))
            .await?;
    let output = if args.json { Output::Json } else { Output::Text };
    let (mut json, mut text) = (serde_json::to_value(&report)?, report.to_string());
    json["volumes"] = serde_json::to_value(&volumes)?;
    json["plan"] = serde_json::to_value(&plan)?;
    let last_line = text.rfind('\n').map_or(0, |at| at + 1);
    let mut verdict = Ok(());
    if let Some(cluster) = cluster {
        let trials = cluster.load_dumps(&volumes, output).await?;
        json["dumps"] = serde_json::to_value(&trials)?;
        verdict = dump_trial::verdict(&trials);
        if verdict.is_err() {
            // That line says that the drill has passed.
            text.truncate(last_line);
        }
        text.insert_str(last_line, &dump_trial::describe(&trials));
    } else if let Some(note) = unproven_dumps::note(volumes.iter().map(|volume| (volume.claim.clone(), &volume.backup)))
    {
        if output == Output::Json {
            output.note(note);
        } else {
            text.insert_str(last_line, &format!("{note}\n"));
        }
    }
    text.insert_str(last_line, &plan.to_string());
    if !volumes.is_empty() {
        let lines: Vec<String> = volumes.iter().map(|volume| format!("  {volume}\n")).collect();
        text.insert_str(last_line, &format!("Read the newest backup of each claim:\n{}", lines.concat()));
    }
    output.print(&json, text.trim_end());
    Ok(verdict?)
}
