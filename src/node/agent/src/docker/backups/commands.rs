//! The commands that a Pod names for the backups of its claims.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Volume;
use barque_api::volume_dumps::{COMMANDS_VOLUME as VOLUME, RESTORE_COMMAND};
use bollard::container::LogOutput;
use bollard::exec::{StartExecOptions, StartExecResults};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::{Instant, timeout_at};

use super::shell::{failure_note, with_pipefail, words};
use super::{TaskError, blocking};
use crate::engine::{Engine, exec, labels, message};
use crate::pods::model::{Desired, claim};

const BEFORE: &str = "barque.dev/backup-before";
const AFTER: &str = "barque.dev/backup-after";
const COMMAND: &str = "barque.dev/backup-command";
const FILE: &str = "barque.dev/backup-file";
const CONTAINER: &str = "barque.dev/backup-container";
const HOOK_TIMEOUT: Duration = Duration::from_mins(5);
/// The node's other backups wait meanwhile.
pub(super) const COMMAND_HOURS: u64 = 6;
/// In a task's directory: the container and command that must follow, even if the agent dies first.
const PENDING: &str = "after.json";
/// Beside it: the id of the command that was started last.
const STARTED: &str = "started";
pub(super) const MESSAGE_BYTES: usize = 300;

/// What a Pod asks for one of its volumes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Commands {
    container: String,
    before: Option<Vec<String>>,
    after: Option<Vec<String>>,
    /// The command whose output is backed up instead of the files, and that file's name.
    pub output: Option<(Vec<String>, String)>,
    /// The command that loads such an output.
    pub load: Option<Vec<String>>,
}

/// Whether a dump may have this name.
pub(super) fn is_file_name(file: &str) -> bool {
    let is_plain = file.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    is_plain && (1..=100).contains(&file.len()) && !file.starts_with('.')
}

impl Commands {
    /// `None` if the Pod names no command for this volume.
    pub fn of(desired: &Desired, volume: &Volume) -> Result<Option<Self>, TaskError> {
        let annotation = |key: &str| desired.pod.metadata.annotations.as_ref()?.get(key).map(String::as_str);
        let invalid = |why: String| Err(TaskError::Refused(format!("Pod {}: {why}", desired.name())));
        let [before, after] = [BEFORE, AFTER].map(|key| annotation(key).map(words));
        let [command, load] = [COMMAND, RESTORE_COMMAND].map(|key| annotation(key).map(with_pipefail));
        // It would succeed, and so pass for having loaded the dump.
        if annotation(RESTORE_COMMAND).is_some_and(|text| text.trim().is_empty()) {
            return invalid(format!("{RESTORE_COMMAND} is empty"));
        }
        if before.is_none() && after.is_none() && command.is_none() && load.is_none() {
            return Ok(None);
        }
        let all = desired.spec().volumes.iter().flatten();
        let claims: Vec<&str> = all.filter(|it| claim(&desired.pod, it).is_some()).map(|it| it.name.as_str()).collect();
        match annotation(VOLUME) {
            Some(name) if !claims.contains(&name) => {
                return invalid(format!("{VOLUME} names none of its claims' volumes"));
            }
            Some(name) if name != volume.name => return Ok(None),
            // The files of the others would silently be left out.
            None if command.is_some() && claims.len() > 1 => {
                return invalid(format!("it has several claims, so {VOLUME} must say whose files {COMMAND} replaces"));
            }
            _ => {}
        }
        let file = annotation(FILE).unwrap_or("dump");
        if !is_file_name(file) {
            return invalid(format!("{FILE} must be a file name of letters, digits and -_."));
        }
        let mut containers = desired.spec().containers.iter();
        let mounting = containers.find(|it| it.volume_mounts.iter().flatten().any(|mount| mount.name == volume.name));
        let Some(container) = annotation(CONTAINER).or(mounting.map(|it| it.name.as_str())) else {
            return invalid(format!("no container mounts the volume, so {CONTAINER} must name one"));
        };
        let output = command.map(|command| (command, file.to_owned()));
        Ok(Some(Self { container: container.to_owned(), before, after, output, load }))
    }

    /// Whether any of them takes part in a backup.
    pub fn shape_backups(&self) -> bool {
        self.before.is_some() || self.after.is_some() || self.output.is_some()
    }

    /// The id of the running container that they are for.
    pub async fn container(&self, engine: &Engine, desired: &Desired) -> Result<String, TaskError> {
        let found = engine.find(&[(labels::UID, desired.uid()), (labels::CONTAINER, &self.container)]).await?;
        found.into_iter().find(|container| container.running).map(|container| container.id).ok_or_else(|| {
            TaskError::Refused(format!("the container {} of Pod {} is not running", self.container, desired.name()))
        })
    }

    /// Runs the first command, and returns the container's id. [`run_pending`] must follow, whatever happens.
    pub async fn begin(&self, engine: &Engine, desired: &Desired, scratch: &Path) -> Result<String, TaskError> {
        let id = self.container(engine, desired).await?;
        if let Some(after) = &self.after {
            let (path, json) = (scratch.join(PENDING), serde_json::json!([id, after]).to_string());
            blocking(move || barque_process::files::write(&path, json.as_bytes()).map_err(|error| error.source))
                .await?;
        }
        if let Some(before) = &self.before {
            hook(engine, &id, before, BEFORE, scratch).await?;
        }
        Ok(id)
    }
}

async fn create(engine: &Engine, container: &str, command: &[String], scratch: &Path) -> Result<String, TaskError> {
    let id = exec::create(engine, container, command.to_vec()).await?;
    note_started(&id, scratch).await?;
    Ok(id)
}

/// Has [`run_pending`] stop a command, if it still runs then.
pub(super) async fn note_started(exec: &str, scratch: &Path) -> std::io::Result<()> {
    tokio::fs::write(scratch.join(STARTED), exec).await
}

async fn hook(
    engine: &Engine,
    container: &str,
    command: &[String],
    key: &str,
    scratch: &Path,
) -> Result<(), TaskError> {
    // The command after a backup must run on a full disk too, and may finish by itself.
    let id = if key == AFTER {
        exec::create(engine, container, command.to_vec()).await.map_err(Into::into)
    } else {
        create(engine, container, command, scratch).await
    };
    let id =
        id.map_err(|error| TaskError::Refused(format!("{key} failed: {}", barque_process::errors::chain(&error))))?;
    match exec::run_created(engine, container, id, Some(HOOK_TIMEOUT)).await {
        Ok((0, _)) => Ok(()),
        Ok((code, output)) => Err(TaskError::Refused(exited(key, code, output.as_bytes()))),
        Err(error) => Err(TaskError::Refused(format!("{key} failed: {error}"))),
    }
}

pub(super) fn exited(key: &str, code: i64, output: &[u8]) -> String {
    let end = String::from_utf8_lossy(&output[output.len().saturating_sub(MESSAGE_BYTES)..]);
    format!("{key} exited with {code}: {}", end.trim())
}

/// Runs the command that must follow a backup, if that is still to be done.
pub(super) async fn run_pending(engine: &Engine, scratch: &Path) -> Result<(), TaskError> {
    // An interrupted one could take its lock after the command that is to release it.
    if let Ok(id) = tokio::fs::read_to_string(scratch.join(STARTED)).await
        && let Err(error) = exec::stop(engine, &id).await
    {
        tracing::warn!(%error, "cannot stop the command of an interrupted backup");
    }
    let path = scratch.join(PENDING);
    let json = match tokio::fs::read(&path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        json => json?,
    };
    let (container, command): (String, Vec<String>) = serde_json::from_slice(&json).map_err(std::io::Error::from)?;
    let outcome = hook(engine, &container, &command, AFTER, scratch).await;
    tokio::fs::remove_file(path).await?;
    outcome
}

/// A command's standard output. It ends with an error unless the command succeeds and has printed something.
pub(super) async fn output(
    engine: &Engine,
    container: &str,
    command: &[String],
    max_bytes: u64,
    scratch: &Path,
) -> Result<BoxStream<'static, Result<Bytes, String>>, TaskError> {
    let id = create(engine, container, command, scratch).await?;
    let StartExecResults::Attached { output, .. } =
        engine.docker.start_exec(&id, Some(StartExecOptions::default())).await?
    else {
        return Err(TaskError::Refused(format!("the output of {COMMAND} cannot be read")));
    };
    let note = failure_note(command);
    let start = (engine.clone(), (container.to_owned(), id), output, Vec::new(), true);
    let chunks = futures::stream::try_unfold(
        start,
        move |(engine, (container, id), mut output, mut errors, is_empty)| async move {
            let failed = |error: bollard::errors::Error| format!("{COMMAND} failed: {}", message(&error));
            while let Some(chunk) = output.next().await {
                match chunk.map_err(failed)? {
                    LogOutput::StdErr { message } => {
                        errors.extend_from_slice(&message);
                        errors.drain(..errors.len().saturating_sub(MESSAGE_BYTES));
                    }
                    chunk => return Ok(Some((chunk.into_bytes(), (engine, (container, id), output, errors, false)))),
                }
            }
            match exec::exit_code(&engine, &id).await.map_err(failed)? {
                0 if is_empty => Err(format!("{COMMAND} has printed nothing")),
                0 => Ok(None),
                code => Err(exited(COMMAND, code, engine.redact(&container, &errors).await.as_bytes()) + note),
            }
        },
    );
    Ok(bounded(chunks.boxed(), max_bytes, Instant::now() + Duration::from_hours(COMMAND_HOURS)))
}

/// Ends with an error once the output is too large or has taken too long.
fn bounded(
    chunks: BoxStream<'static, Result<Bytes, String>>,
    max_bytes: u64,
    deadline: Instant,
) -> BoxStream<'static, Result<Bytes, String>> {
    let next = move |(mut chunks, sent): (BoxStream<'static, Result<Bytes, String>>, u64)| async move {
        let late = |_| format!("{COMMAND} has not ended in {COMMAND_HOURS} hours");
        let Some(chunk) = timeout_at(deadline, chunks.next()).await.map_err(late)?.transpose()? else {
            return Ok(None);
        };
        let sent = sent + chunk.len() as u64;
        if sent > max_bytes {
            return Err(format!(
                "{COMMAND} has printed more than {max_bytes} bytes; compress it, or enlarge the claim"
            ));
        }
        Ok(Some((chunk, (chunks, sent))))
    };
    futures::stream::try_unfold((chunks, 0), next).boxed()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::pods::testing::desired;

    #[tokio::test]
    async fn an_output_that_never_ends_fails() {
        let last = async |chunks| bounded(chunks, 5, Instant::now()).collect::<Vec<_>>().await.pop().unwrap();
        let chunks = || futures::stream::repeat(Ok(Bytes::from("a")));
        assert_eq!(last(chunks().take(5).boxed()).await.unwrap(), "a");
        assert!(last(chunks().boxed()).await.unwrap_err().contains("more than 5 bytes"));
        assert!(last(futures::stream::pending().boxed()).await.unwrap_err().contains("6 hours"));
    }

    /// For the first of two claims.
    fn commands(annotations: Value) -> Result<Option<Commands>, TaskError> {
        let volumes = ["data", "logs"].map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
        let containers =
            json!([{"name": "proxy"}, {"name": "db", "volumeMounts": [{"name": "data", "mountPath": "/"}]}]);
        let mut pod = desired(json!({"containers": containers, "volumes": volumes}));
        Arc::make_mut(&mut pod.pod).metadata.annotations = serde_json::from_value(annotations).unwrap();
        Commands::of(&pod, &pod.spec().volumes.as_ref().unwrap()[0])
    }

    #[test]
    fn a_command_replaces_only_the_files_of_a_volume_that_is_meant() {
        let hooks = commands(json!({BEFORE: "[ -e x ] || lock", AFTER: r#"["unlock", "all"]"#})).unwrap().unwrap();
        assert_eq!((hooks.container.as_str(), hooks.before.unwrap().len(), hooks.after.unwrap().len()), ("db", 3, 2));
        assert_eq!(commands(json!({COMMAND: "dump", VOLUME: "data"})).unwrap().unwrap().output.unwrap().1, "dump");
        assert_eq!(commands(json!({COMMAND: "dump", VOLUME: "logs"})).unwrap(), None);
        for bad in [
            json!({COMMAND: "a"}),
            json!({RESTORE_COMMAND: " "}),
            json!({AFTER: "a", VOLUME: "typo"}),
            json!({COMMAND: "a", VOLUME: "data", FILE: "../x"}),
        ] {
            assert!(commands(bad.clone()).is_err(), "{bad}");
        }
    }
}
