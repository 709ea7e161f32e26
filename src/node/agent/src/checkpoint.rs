//! The file in a Pod's directory that keeps its history and tokens across agent
//! restarts. Its types are apart from the model, so that the format changes only
//! on purpose; see `docs/internals/packaging.md`.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use barque_api::k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::pods::interruption::Interruptions;
use crate::pods::model::*;

const FILE: &str = "checkpoint.json";
const FORMAT: u32 = 1;

/// What is kept of one Pod.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Checkpoint {
    format: u32,
    start_time: Option<Time>,
    /// Reason and message.
    verdict: Option<(String, String)>,
    /// Id and attempt.
    sandbox: Option<(String, u32)>,
    containers: Vec<Attempt>,
    #[serde(default)]
    unhealthy: Vec<String>,
    /// Service account tokens, encrypted.
    pub tokens: Option<String>,
    /// Exits that the node has caused.
    #[serde(default, skip_serializing_if = "Interruptions::is_empty")]
    pub interruptions: Interruptions,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Attempt {
    id: String,
    name: String,
    sandbox: String,
    restarts: u32,
    backoff_seconds: u32,
    spec_hash: String,
    image: String,
    image_id: String,
    created_at: Time,
    state: State,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
enum State {
    Created,
    Running {
        started_at: Time,
    },
    Exited {
        started_at: Option<Time>,
        finished_at: Time,
        code: i32,
        oom_killed: bool,
        start_error: bool,
        message: String,
    },
}

/// RFC 3339 with nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Time(Timestamp);

impl Serialize for Time {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map(Self).map_err(serde::de::Error::custom)
    }
}

impl Checkpoint {
    /// The checkpoint of a Pod at this moment.
    pub fn of(seen: &Observed, memory: &Memory, tokens: Option<String>, interruptions: Interruptions) -> Self {
        Self {
            format: FORMAT,
            start_time: memory.start_time.map(Time),
            verdict: memory.verdict.clone().map(|verdict| (verdict.reason, verdict.message)),
            sandbox: seen.sandbox.as_ref().map(|sandbox| (sandbox.id.clone(), sandbox.attempt)),
            containers: seen.containers.iter().cloned().map(Attempt::of).collect(),
            unhealthy: memory.unhealthy.iter().cloned().collect(),
            tokens,
            interruptions,
        }
    }

    /// Restores the verdict and start time, and returns the history.
    pub fn restore(self, memory: &mut Memory) -> Observed {
        let start_time = self.start_time.map(|time| time.0);
        if let Some((reason, message)) = self.verdict {
            // Other Pods pass admission again, which finds the time in their sandbox.
            (memory.verdict, memory.start_time) = (Some(Verdict { reason, message }), start_time);
        }
        memory.unhealthy.extend(self.unhealthy);
        let sandbox = |(id, attempt)| SandboxRecord { id, attempt, running: false, ips: Vec::new(), start_time };
        let containers = self.containers.into_iter().map(Attempt::into_record).collect();
        Observed { sandbox: self.sandbox.map(sandbox), containers, ..Observed::default() }
    }

    /// Reads it from a Pod's directory. A file that cannot be decoded is set aside.
    pub fn load(dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(FILE);
        let text = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            other => other?,
        };
        let error = match serde_json::from_slice::<Self>(&text) {
            Ok(checkpoint) if checkpoint.format == FORMAT => return Ok(Some(checkpoint)),
            Ok(checkpoint) => io::Error::other(format!("unknown format {}", checkpoint.format)),
            Err(error) => error.into(),
        };
        std::fs::rename(&path, path.with_extension("damaged"))?;
        Err(error)
    }

    /// Creates the file, or replaces it atomically.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let (path, text) = (dir.join(FILE), serde_json::to_vec(self)?);
        // The first needs no rename and no second sync: if it is torn, it counts as missing.
        match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path) {
            Ok(mut file) => file.write_all(&text).and_then(|()| file.sync_all()),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                barque_process::files::write_secret(&path, &text).map_err(|error| error.source)
            }
            Err(error) => Err(error),
        }
    }
}

impl Attempt {
    fn of(record: ContainerRecord) -> Self {
        let state = match record.state {
            RunState::Created => State::Created,
            RunState::Running { started_at } => State::Running { started_at: Time(started_at) },
            RunState::Exited(Exit { started_at, finished_at, code, oom_killed, start_error, message }) => {
                let (started_at, finished_at) = (started_at.map(Time), Time(finished_at));
                State::Exited { started_at, finished_at, code, oom_killed, start_error, message }
            }
        };
        let created_at = Time(record.created_at);
        let ContainerRecord { id, name, sandbox, restarts, backoff_seconds, spec_hash, image, image_id, .. } = record;
        Self { id, name, sandbox, restarts, backoff_seconds, spec_hash, image, image_id, created_at, state }
    }

    fn into_record(self) -> ContainerRecord {
        let Self { id, name, sandbox, restarts, backoff_seconds, spec_hash, image, image_id, created_at, state } = self;
        let state = match state {
            State::Created => RunState::Created,
            State::Running { started_at } => RunState::Running { started_at: started_at.0 },
            State::Exited { started_at, finished_at, code, oom_killed, start_error, message } => {
                let (started_at, finished_at) = (started_at.map(|time| time.0), finished_at.0);
                RunState::Exited(Exit { started_at, finished_at, code, oom_killed, start_error, message })
            }
        };
        let (created_at, limits) = (created_at.0, Limits::default());
        ContainerRecord {
            id,
            name,
            sandbox,
            restarts,
            backoff_seconds,
            spec_hash,
            image,
            image_id,
            created_at,
            state,
            limits,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::testing::*;
    use crate::release_tests::ENCRYPTED;
    use crate::state_key::StateKey;
    use crate::tokens::PodTokens;

    #[test]
    fn history_and_verdict_come_back_and_a_corrupt_file_is_set_aside() {
        let dir = tempfile::tempdir().unwrap();
        let view = seen(vec![record("a", 4, exited(3, 5)), record("a", 5, running())]);
        let verdict = Some(Verdict { reason: EVICTED.into(), message: "too much".into() });
        for memory in [ready(), Memory { verdict: verdict.clone(), ..ready() }] {
            let checkpoint = Checkpoint::of(&view, &memory, None, Interruptions::default());
            checkpoint.save(dir.path()).unwrap();
            assert_eq!(Checkpoint::load(dir.path()).unwrap(), Some(checkpoint));
        }
        let mut memory = Memory::default();
        assert_eq!(Checkpoint::load(dir.path()).unwrap().unwrap().restore(&mut memory).containers, view.containers);
        assert_eq!((memory.verdict, memory.start_time), (verdict, Some(at(0))));

        std::fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(Checkpoint::load(dir.path()).is_err());
        assert!(dir.path().join("checkpoint.damaged").exists());
        assert_eq!(Checkpoint::load(dir.path()).unwrap(), None);
    }

    #[test]
    fn a_recorded_checkpoint_loads_whole() {
        let dir = Path::new(ENCRYPTED);
        let text = std::fs::read_to_string(dir.join(FILE)).unwrap();
        let checkpoint: Checkpoint = serde_json::from_str(&text).unwrap();
        assert_eq!((checkpoint.format, serde_json::to_string(&checkpoint).unwrap()), (FORMAT, text));
        let key = StateKey::open(None, &dir.join("state.secret")).unwrap();
        let tokens = PodTokens::decrypt(&key, &checkpoint.tokens.unwrap()).unwrap();
        assert_eq!(tokens.by_wish().len(), 1);
    }
}
