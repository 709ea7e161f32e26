//! The assignments on disk, so that a node carries on without masters after a
//! restart of its agent.
//!
//! A running agent appends changes to an encrypted journal. The state file then has only the
//! cluster, term and fence, and a field that refers to the journal. At a clean stop, the objects
//! move into the state file. A journal to which the state file does not refer is stale.

mod journal;
mod status;
mod writer;

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_config::AgentError;
use barque_model::json::{mask_reserved, unmask_reserved};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

pub(crate) use self::writer::Flush;
use self::writer::{Staged, Step, Writer};
use crate::assignments::{Assignments, Held, Key};
use crate::migrate;
use crate::state_key::StateKey;

/// Version of the file's format.
const FORMAT: u32 = 1;
const UNDECRYPTABLE: &str = "the objects cannot be decrypted: the key is lost, or they are corrupt";

/// Where the network's state is kept.
pub(crate) fn network_directory(data_dir: &Path) -> PathBuf {
    data_dir.join("network")
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    format: u32,
    cluster_id: String,
    highest_term: u64,
    version: u64,
    #[serde(default)]
    fenced: bool,
    /// In plain text; only older agents write any.
    objects: Vec<Entry>,
    /// The same list, encrypted.
    encrypted_objects: Option<String>,
    /// Set if the objects are in the journal instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    journal_format: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    resource: String,
    namespace: String,
    name: String,
    uid: String,
    revision: u64,
    /// With reserved keys masked.
    json: Box<RawValue>,
}

impl Entry {
    /// `None` for what is no JSON: that was reported on arrival and is of no use later.
    fn of(key: &Key, held: &Held) -> Option<Self> {
        let json = from_json(&held.json).ok()?;
        let Key { resource, namespace, name } = key.clone();
        Some(Self { resource, namespace, name, uid: held.uid.clone(), revision: held.revision, json })
    }

    fn all(assignments: &Assignments) -> Vec<Self> {
        assignments.objects.iter().filter_map(|(key, held)| Self::of(key, held)).collect()
    }

    fn into_object(self) -> (Key, Held) {
        let key = Key { resource: self.resource, namespace: self.namespace, name: self.name };
        let json = Bytes::copy_from_slice(&unmask_reserved(self.json.get().as_bytes()));
        (key, Held { uid: self.uid, revision: self.revision, json })
    }
}

/// Parses what holds [`Entry`]s, or the JSON of one.
fn from_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(&mask_reserved(json))
}

/// Serializes what holds [`Entry`]s, with their objects as the masters sent them.
fn to_json(value: &impl Serialize) -> Vec<u8> {
    unmask_reserved(&serde_json::to_vec(value).expect("maps with string keys encode")).into_owned()
}

/// The cluster's id in a node's state file. Needs no key, and writes nothing.
pub fn stored_cluster_id(data_dir: &Path, node: &str) -> Option<String> {
    let text = fs::read(data_dir.join("agent").join(format!("{node}.json"))).ok()?;
    Some(from_json::<Envelope>(&text).ok()?.cluster_id).filter(|id| !id.is_empty())
}

/// Where one node's assignments are kept.
pub struct StateFile {
    path: PathBuf,
    key: Arc<StateKey>,
    /// Number of the newest assignments in it.
    newest: Mutex<u64>,
    staged: Mutex<Staged>,
    /// Locked during a write.
    writer: Mutex<Writer>,
    timeout: Option<Duration>,
}

impl std::fmt::Debug for StateFile {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("StateFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl StateFile {
    /// `DIR/agent/<node>.json`; makes the directory, readable by its owner only
    /// (it holds the key, too).
    pub fn new(data_dir: &Path, node: &str) -> Result<Self, AgentError> {
        Self::open(data_dir, node, None)
    }

    /// As [`Self::new`], with the key in `key_dir` if possible.
    pub(crate) fn open(data_dir: &Path, node: &str, key_dir: Option<&Path>) -> Result<Self, AgentError> {
        let dir = data_dir.join("agent");
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        made.map_err(AgentError::file("make", &dir))?;
        let name = format!("{node}.secret");
        let key = Arc::new(StateKey::open(key_dir.map(|dir| dir.join(&name)).as_deref(), &dir.join(name))?);
        let path = dir.join(format!("{node}.json"));
        Ok(Self { path, key, newest: Mutex::new(0), staged: Mutex::default(), writer: Mutex::default(), timeout: None })
    }

    /// Makes a write fail after `timeout`. It continues on its own thread.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    pub(crate) fn key(&self) -> Arc<StateKey> {
        Arc::clone(&self.key)
    }

    /// What was kept. A corrupt file is set aside: the next master sends everything
    /// anew, and nothing is stopped until it has. An intact one in an unknown format
    /// is an error and stays as it is. Plain text of an older agent is encrypted.
    pub fn load(&self) -> Result<Assignments, AgentError> {
        let (assignments, is_current) = self.read()?;
        let saved = if is_current { Ok(()) } else { self.save(0, &assignments) };
        if let Err(error) = saved.and_then(|()| migrate::damaged_state(&self.path.with_extension("damaged"), &self.key))
        {
            tracing::error!(error = &error as &dyn std::error::Error, "cannot encrypt the state file");
        }
        Ok(assignments)
    }

    /// The assignments, and whether the file can stay as it is.
    fn read(&self) -> Result<(Assignments, bool), AgentError> {
        let text = match fs::read(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok((Assignments::default(), true)),
            Err(error) => return Err(AgentError::file("read", &self.path)(error)),
        };
        match decode(&text, &self.key) {
            Ok((header, Objects::InJournal)) => self.read_journal(header),
            Ok((assignments, Objects::Undecryptable)) => {
                set_aside(&self.path, UNDECRYPTABLE)?;
                Ok((assignments, false))
            }
            Ok((assignments, objects)) => Ok((assignments, objects == Objects::Encrypted)),
            Err(problem) if serde_json::from_slice::<serde::de::IgnoredAny>(&text).is_ok() => {
                Err(unknown_format(&self.path, problem))
            }
            Err(problem) => {
                set_aside(&self.path, &problem)?;
                Ok((Assignments::default(), true))
            }
        }
    }

    /// As [`Self::read`], for a state file that has only `header`.
    fn read_journal(&self, header: Assignments) -> Result<(Assignments, bool), AgentError> {
        let path = journal_of(&self.path);
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                tracing::error!(path = %path.display(), "the journal of the saved assignments is missing");
                return Ok((header, false));
            }
            Err(error) => return Err(AgentError::file("read", &path)(error)),
        };
        match journal::replay(&text, &self.key).map_err(|problem| unknown_format(&path, problem))? {
            Some(assignments) => Ok((with_header(assignments, &header), true)),
            None => set_aside(&path, UNDECRYPTABLE).map(|()| (header, false)),
        }
    }

    /// Replaces what is kept, unless that has a higher number: whoever took a
    /// copy earlier may come to write it later.
    pub fn save(&self, number: u64, assignments: &Assignments) -> Result<(), AgentError> {
        let mut newest = self.newest.lock();
        if number < *newest {
            return Ok(());
        }
        // Also if this fails: a write that times out may still succeed.
        *newest = number;
        self.stage(assignments, None);
        self.flush(Flush::Whole)
    }

    /// Notes for the next [`Self::flush`] that the assignments have changed at `places`, or anywhere.
    /// Never waits for the disk.
    pub(crate) fn stage(&self, assignments: &Assignments, places: Option<Vec<Key>>) {
        self.staged.lock().add(assignments, places);
    }

    /// Writes all that was staged, also before a flush that failed.
    pub(crate) fn flush(&self, flush: Flush) -> Result<(), AgentError> {
        let mut writer = self.writer.lock();
        let staged = std::mem::take(&mut *self.staged.lock());
        let steps = writer.plan(staged, flush, &self.key);
        if steps.is_empty() {
            return Ok(());
        }
        let (path, key) = (self.path.clone(), self.key());
        let write = move || key.save().and_then(|()| steps.iter().try_for_each(|step| execute(&path, step)));
        let written = match self.timeout {
            None => write(),
            Some(timeout) => barque_process::blocking::write_within(&self.path, timeout, move || Ok(write()))
                .unwrap_or_else(|error| Err(AgentError::file("write", &self.path)(error))),
        };
        written.inspect_err(|_| writer.failed())
    }
}

fn journal_of(state_file: &Path) -> PathBuf {
    state_file.with_extension("journal")
}

/// The state file is written after the journal, but a corrupt last record looks like a torn one.
fn with_header(mut replayed: Assignments, header: &Assignments) -> Assignments {
    replayed.highest_term = replayed.highest_term.max(header.highest_term);
    replayed.fenced |= header.fenced;
    replayed
}

fn unknown_format(path: &Path, problem: impl std::fmt::Display) -> AgentError {
    let problem = format!("{problem}; run the version that wrote it, or remove it to start from the masters' state");
    AgentError::file("decode", path)(std::io::Error::other(problem))
}

fn set_aside(path: &Path, problem: &str) -> Result<(), AgentError> {
    let aside = path.with_extension("damaged");
    tracing::error!(path = %path.display(), problem, moved_to = %aside.display(),
        "saved assignments are corrupt; moved them aside");
    fs::rename(path, &aside).map_err(AgentError::file("set aside", path))
}

fn execute(state_file: &Path, step: &Step) -> Result<(), AgentError> {
    let journal = journal_of(state_file);
    match step {
        Step::ReplaceStateFile(text) => replace(state_file, text).map_err(AgentError::file("write", state_file)),
        Step::ReplaceJournal(line) => replace(&journal, line.as_bytes()).map_err(AgentError::file("write", &journal)),
        Step::Append { line, needs_sync } => {
            append(&journal, line.as_bytes(), *needs_sync).map_err(AgentError::file("write", &journal))
        }
        Step::RemoveJournal => match fs::remove_file(&journal) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(AgentError::file("remove", &journal)),
        },
    }
}

fn replace(path: &Path, text: &[u8]) -> std::io::Result<()> {
    let aside = path.with_extension("new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&aside)?;
    file.write_all(text)?;
    file.sync_all()?;
    fs::rename(&aside, path)?;
    File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}

fn append(path: &Path, text: &[u8], needs_sync: bool) -> std::io::Result<()> {
    let mut file = OpenOptions::new().append(true).open(path)?;
    file.write_all(text)?;
    if needs_sync { file.sync_data() } else { Ok(()) }
}

/// How a file held its objects.
#[derive(PartialEq)]
enum Objects {
    Plain,
    Encrypted,
    Undecryptable,
    InJournal,
}

impl Envelope {
    /// With version 0, so that the lack of objects passes for no assignment if the journal is lost.
    fn without_objects(assignments: &Assignments) -> Self {
        Self {
            format: FORMAT,
            cluster_id: assignments.cluster_id.clone(),
            highest_term: assignments.highest_term,
            version: 0,
            fenced: assignments.fenced,
            objects: Vec::new(),
            encrypted_objects: None,
            journal_format: None,
        }
    }
}

fn encode(assignments: &Assignments, key: &StateKey) -> Vec<u8> {
    let objects = to_json(&Entry::all(assignments));
    let (version, encrypted_objects) = (assignments.version, Some(key.encrypt(objects)));
    let envelope = Envelope { version, encrypted_objects, ..Envelope::without_objects(assignments) };
    serde_json::to_vec(&envelope).expect("maps with string keys encode")
}

fn encode_without_objects(assignments: &Assignments) -> Vec<u8> {
    let envelope = Envelope { journal_format: Some(journal::FORMAT), ..Envelope::without_objects(assignments) };
    serde_json::to_vec(&envelope).expect("maps with string keys encode")
}

fn decode(text: &[u8], key: &StateKey) -> Result<(Assignments, Objects), String> {
    let envelope: Envelope = from_json(text).map_err(|error| error.to_string())?;
    if envelope.format != FORMAT {
        return Err(format!("unknown format {}", envelope.format));
    }
    if let Some(format) = envelope.journal_format.filter(|format| *format != journal::FORMAT) {
        return Err(format!("unknown journal format {format}"));
    }
    let decrypted = envelope.encrypted_objects.map(|text| key.decrypt(&text));
    let (entries, objects) = match &decrypted {
        None if envelope.journal_format.is_some() => (Vec::new(), Objects::InJournal),
        None => (envelope.objects, Objects::Plain),
        Some(Some(text)) => (from_json(text).map_err(|error| error.to_string())?, Objects::Encrypted),
        Some(None) => (Vec::new(), Objects::Undecryptable),
    };
    let assignments = Assignments {
        cluster_id: envelope.cluster_id,
        highest_term: envelope.highest_term,
        version: envelope.version,
        fenced: envelope.fenced,
        objects: entries.into_iter().map(Entry::into_object).collect(),
    };
    Ok((assignments, objects))
}

#[cfg(test)]
mod tests;
