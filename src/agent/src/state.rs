//! The assignments on disk, so that a node carries on without masters after a
//! restart of its agent. A file is replaced whole: written aside, synced,
//! renamed.
//!
//! Objects are encrypted, in a field that older agents ignore. After a downgrade
//! they still know their cluster, term and fence, and get the rest from a master.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::assignments::{Assignments, Held, Key};
use crate::error::AgentError;
use crate::state_key::StateKey;

/// Version of the file's format.
const FORMAT: u32 = 1;

/// Where the network's state is kept.
pub(crate) fn network_directory(data_dir: &Path) -> PathBuf {
    data_dir.join("network")
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope<'a> {
    format: u32,
    cluster_id: String,
    highest_term: u64,
    version: u64,
    #[serde(default)]
    fenced: bool,
    /// In plain text; only older agents write any.
    #[serde(borrow)]
    objects: Vec<Entry<'a>>,
    /// The same list, encrypted.
    encrypted_objects: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Entry<'a> {
    resource: String,
    namespace: String,
    name: String,
    uid: String,
    revision: u64,
    #[serde(borrow)]
    json: &'a RawValue,
}

/// The cluster's id in a node's state file. Needs no key, and writes nothing.
pub fn stored_cluster_id(data_dir: &Path, node: &str) -> Option<String> {
    let text = fs::read(data_dir.join("agent").join(format!("{node}.json"))).ok()?;
    Some(serde_json::from_slice::<Envelope<'_>>(&text).ok()?.cluster_id).filter(|id| !id.is_empty())
}

/// Where one node's assignments are kept.
#[derive(Debug)]
pub struct StateFile {
    path: PathBuf,
    key: Arc<StateKey>,
    /// Number of the newest assignments in it.
    newest: Mutex<u64>,
    timeout: Option<Duration>,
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
        Ok(Self { path: dir.join(format!("{node}.json")), key, newest: Mutex::new(0), timeout: None })
    }

    /// Makes [`Self::save`] fail after `timeout`. The write continues on its own thread.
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
        if let Err(error) = saved.and_then(|()| self.encrypt_damaged()) {
            tracing::error!(error = &error as &dyn std::error::Error, "cannot encrypt the state file");
        }
        Ok(assignments)
    }

    /// A file of an older agent that was set aside holds Secrets as well.
    fn encrypt_damaged(&self) -> Result<(), AgentError> {
        let path = self.path.with_extension("damaged");
        let is_plain = |text: &Vec<u8>| String::from_utf8_lossy(text).contains(r#""json":"#);
        let Some(text) = fs::read(&path).ok().filter(is_plain) else { return Ok(()) };
        self.key.save()?;
        fs::write(&path, self.key.encrypt(text)).map_err(AgentError::file("write", &path))
    }

    /// The assignments, and whether the file can stay as it is.
    fn read(&self) -> Result<(Assignments, bool), AgentError> {
        let text = match fs::read(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok((Assignments::default(), true)),
            Err(error) => return Err(AgentError::file("read", &self.path)(error)),
        };
        match decode(&text, &self.key) {
            Ok((assignments, Objects::Undecryptable)) => {
                self.set_aside("the objects cannot be decrypted: the key is lost, or they are corrupt")?;
                Ok((assignments, false))
            }
            Ok((assignments, objects)) => Ok((assignments, objects == Objects::Encrypted)),
            Err(problem) if serde_json::from_slice::<serde::de::IgnoredAny>(&text).is_ok() => {
                let problem =
                    format!("{problem}; run the version that wrote it, or remove it to start from the masters' state");
                Err(AgentError::file("decode", &self.path)(std::io::Error::other(problem)))
            }
            Err(problem) => {
                self.set_aside(&problem)?;
                Ok((Assignments::default(), true))
            }
        }
    }

    fn set_aside(&self, problem: &str) -> Result<(), AgentError> {
        let aside = self.path.with_extension("damaged");
        tracing::error!(path = %self.path.display(), problem, moved_to = %aside.display(),
            "saved assignments are corrupt; moved them aside");
        fs::rename(&self.path, &aside).map_err(AgentError::file("set aside", &self.path))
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
        let (path, key, text) = (self.path.clone(), self.key(), encode(assignments, &self.key));
        let write = move || key.save().and_then(|()| replace(&path, &text).map_err(AgentError::file("write", &path)));
        let Some(timeout) = self.timeout else { return write() };
        barque_process::blocking::write_within(&self.path, timeout, move || Ok(write()))
            .map_err(AgentError::file("write", &self.path))?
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

/// How a file held its objects.
#[derive(PartialEq)]
enum Objects {
    Plain,
    Encrypted,
    Undecryptable,
}

fn encode(assignments: &Assignments, key: &StateKey) -> Vec<u8> {
    let objects = assignments.objects.iter().filter_map(|(key, held)| {
        // What is no JSON was reported on arrival and is of no use later.
        let json = serde_json::from_slice::<&RawValue>(&held.json).ok()?;
        Some(Entry {
            resource: key.resource.clone(),
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            uid: held.uid.clone(),
            revision: held.revision,
            json,
        })
    });
    let objects = serde_json::to_vec(&objects.collect::<Vec<_>>()).expect("maps with string keys encode");
    let envelope = Envelope {
        format: FORMAT,
        cluster_id: assignments.cluster_id.clone(),
        highest_term: assignments.highest_term,
        version: assignments.version,
        fenced: assignments.fenced,
        objects: Vec::new(),
        encrypted_objects: Some(key.encrypt(objects)),
    };
    serde_json::to_vec(&envelope).expect("maps with string keys encode")
}

fn decode(text: &[u8], key: &StateKey) -> Result<(Assignments, Objects), String> {
    let envelope: Envelope<'_> = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    if envelope.format != FORMAT {
        return Err(format!("unknown format {}", envelope.format));
    }
    let object = |entry: Entry<'_>| {
        let key = Key { resource: entry.resource, namespace: entry.namespace, name: entry.name };
        let json = Bytes::copy_from_slice(entry.json.get().as_bytes());
        (key, Held { uid: entry.uid, revision: entry.revision, json })
    };
    let decrypted = envelope.encrypted_objects.map(|text| key.decrypt(&text));
    let (entries, objects) = match &decrypted {
        None => (envelope.objects, Objects::Plain),
        Some(Some(text)) => (serde_json::from_slice(text).map_err(|error| error.to_string())?, Objects::Encrypted),
        Some(None) => (Vec::new(), Objects::Undecryptable),
    };
    let assignments = Assignments {
        cluster_id: envelope.cluster_id,
        highest_term: envelope.highest_term,
        version: envelope.version,
        fenced: envelope.fenced,
        objects: entries.into_iter().map(object).collect(),
    };
    Ok((assignments, objects))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_comes_back_and_damage_is_set_aside() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = StateFile::new(dir.path(), "n").expect("made");
        assert_eq!(file.load().expect("loads"), Assignments::default());
        let key = Key { resource: "pods".into(), namespace: "ns".into(), name: "a".into() };
        let held = Held { uid: "u".into(), revision: 7, json: Bytes::from_static(br#"{"a":1.50,"b":"x"}"#) };
        let objects = [(key, held)].into();
        let kept = Assignments { cluster_id: "c".into(), highest_term: 3, version: 9, fenced: true, objects };
        file.save(2, &kept).expect("saves");
        file.save(1, &Assignments::default()).expect("is too late");
        assert_eq!(file.load().expect("loads"), kept);
        let path = dir.path().join("agent/n.json");
        let text = fs::read(&path).expect("there");
        fs::write(&path, &text[..text.len() / 2]).expect("cut");
        assert_eq!(file.load().expect("loads"), Assignments::default());
        assert!(dir.path().join("agent/n.damaged").exists());
    }

    #[test]
    fn an_unknown_format_is_an_error_and_is_left_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        let (file, path) = (StateFile::new(dir.path(), "n").expect("made"), dir.path().join("agent/n.json"));
        for text in [r#"{"format":2,"clusterId":"c","highestTerm":1,"version":1,"objects":[]}"#, r#"{"format":1}"#] {
            fs::write(&path, text).expect("written");
            assert!(matches!(file.load(), Err(AgentError::File { action: "decode", .. })));
            assert_eq!(fs::read_to_string(&path).expect("there"), text);
        }
    }
}
