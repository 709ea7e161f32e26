//! Streams a dump from the bucket into a Pod's restore command.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use barque_api::volume_dumps::RESTORE_COMMAND;
use barque_backup::restic::{Backup, Restic};
use barque_proto::v1::{BackupJobState, BackupTask, LoadJob};
use bollard::exec::{CreateExecOptions, StartExecOptions, StartExecResults};
use futures::StreamExt as _;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::commands::{self, COMMAND_HOURS, MESSAGE_BYTES};
use super::{Node, TaskError, blocking, described, done, restore, take};
use crate::engine::{Engine, exec};
use crate::volumes::node_volumes::restore::is_as_restored;
use crate::volumes::node_volumes::service::place;

/// The command's standard input. It would take its closing for the end of the dump, so the caller keeps this until
/// [`Node::clean_up`] has stopped the command.
pub(super) type Input = Option<Pin<Box<dyn AsyncWrite + Send>>>;

pub(super) async fn run(
    node: &Node,
    task: &BackupTask,
    job: &LoadJob,
    scratch: &Path,
    input: &mut Input,
) -> Result<BackupJobState, TaskError> {
    let (engine, volume) = (&node.runtime.shared.engine, task.volume.clone().unwrap_or_default());
    let restic = node.open(task.repository.clone(), scratch, false).await?;
    let backup = restore::choose(&restic, &job.backup, "")?;
    if volume.path.is_empty() {
        // The command replaces the present data, and no copy has shown yet that the dump is whole.
        restic.read(backup).await?;
    }
    let user = take::user_of(node, &volume.name)?;
    let named = user.as_ref().and_then(|user| Some((&user.pod, user.commands.as_ref()?)));
    let Some(((pod, commands), command)) = named.zip(named.and_then(|(_, commands)| commands.load.clone())) else {
        return Err(TaskError::Refused(format!("no Pod of the volume names {RESTORE_COMMAND}")));
    };
    let id = described(backup).id;
    let options = CreateExecOptions {
        attach_stdin: Some(true),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        cmd: Some(command),
        env: Some(vec![format!("BARQUE_BACKUP_ID={id}"), format!("BARQUE_BACKUP_TIME={}", backup.time)]),
        ..CreateExecOptions::default()
    };
    let container = commands.container(engine, pod).await?;
    let exec = engine.docker.create_exec(&container, options).await?.id;
    commands::note_started(&exec, scratch).await?;
    feed(engine, &container, &exec, &restic, backup, input).await?;
    tracing::info!(volume = volume.name, backup = id, "loaded a dump");
    if commands::is_file_name(&job.restored_file) && !volume.path.is_empty() {
        let (path, file) = (place(node.data_dir(), &volume)?, job.restored_file.clone());
        // The command may have written a file of that name.
        let remove = move || if is_as_restored(&path, &file)? { std::fs::remove_file(path.join(file)) } else { Ok(()) };
        if let Err(error) = blocking(remove).await {
            tracing::warn!(volume = volume.name, %error, "cannot delete a dump that is loaded");
        }
    }
    Ok(done(Vec::new(), String::new()))
}

async fn feed(
    engine: &Engine,
    container: &str,
    exec: &str,
    restic: &Restic,
    backup: &Backup,
    kept: &mut Input,
) -> Result<(), TaskError> {
    let StartExecResults::Attached { mut output, input } =
        engine.docker.start_exec(exec, Some(StartExecOptions::default())).await?
    else {
        return Err(TaskError::Refused(format!("{RESTORE_COMMAND} cannot be given any input")));
    };
    let (input, (sender, mut chunks)) = (kept.insert(input), mpsc::channel::<bytes::Bytes>(1));
    let send = async {
        let write = async {
            while let Some(chunk) = chunks.recv().await {
                if input.write_all(&chunk).await.is_err() {
                    // The command has ended, and its exit code decides.
                    std::future::pending::<()>().await;
                }
            }
            Ok(())
        };
        if let Err(error) = tokio::try_join!(async move { restic.dump(backup, &sender).await }, write) {
            return TaskError::from(error);
        }
        drop(input.shutdown().await);
        std::future::pending().await
    };
    let finish = async {
        let mut printed = Vec::new();
        // The engine resets the connection if the command has left input unread.
        while let Some(Ok(chunk)) = output.next().await {
            printed.extend_from_slice(chunk.as_ref());
            printed.drain(..printed.len().saturating_sub(MESSAGE_BYTES));
        }
        match exec::exit_code(engine, exec).await? {
            0 => Ok(()),
            code => {
                let printed = engine.redact(container, &printed).await;
                Err(TaskError::Refused(commands::exited(RESTORE_COMMAND, code, printed.as_bytes())))
            }
        }
    };
    tokio::select! {
        ended = finish => ended,
        error = send => Err(error),
        () = tokio::time::sleep(Duration::from_hours(COMMAND_HOURS)) => {
            Err(TaskError::Refused(format!("{RESTORE_COMMAND} has not ended in {COMMAND_HOURS} hours")))
        }
    }
}
