//! Tells a master from a copy of it. Both have the same id and certificate, so without
//! this one member could vote twice, and the two would take its address from each other.
//!
//! Each process sends a random instance id with its requests, and with its description.
//! The original is the process that a peer is connected to. While it responds there, the
//! peer refuses every other instance (`guard`). A restart ends that connection, so it is
//! never refused. A master without peers asks who responds at its own address (`probe`).
//!
//! A copy that was refused marks its data directory, and does not start again until an
//! operator removes the mark: it must not take over while the original restarts. At each
//! attempt it reports itself to the members, which relay that to each other (`reports`).
//!
//! Only masters that are connected over TLS have an instance id.

pub(crate) mod guard;
pub(crate) mod probe;
mod reports;

use std::path::Path;
use std::{fs, io};

use barque_store::MasterId;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::error::{OpenError, chain};
use crate::options::Options;
use crate::recovery::exchange;
use crate::recovery::rejoin::Stored;

/// The mark in a copy's data directory.
const FILE: &str = "duplicate.json";

/// Two machines that have the identity of one member.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Duplicate {
    /// The member.
    pub member: MasterId,
    /// `host:port` of the machine that keeps its place.
    pub original: String,
    /// `host:port` of the other one, or its IP address if it advertises the original's.
    pub copy: String,
}

/// Whether a data directory was found to be a copy of a master that runs elsewhere.
#[must_use]
pub fn is_marked(data_dir: &Path) -> bool {
    data_dir.join(FILE).exists()
}

/// Refuses to start a copy. Call it before listening: whoever responds at this master's
/// address is taken for the original.
///
/// # Errors
/// If the data directory is marked, or this master has no peers and already runs elsewhere.
pub async fn check(options: &Options) -> Result<(), OpenError> {
    if let Some(duplicate) = read_mark(&options.data_dir)? {
        probe::report(options, &duplicate).await;
        return Err(OpenError::Duplicate(explain(options, &duplicate)));
    }
    let stored = Stored::load(&options.data_dir).await;
    match probe::find_original(options, &stored).await {
        Some(original) => Err(OpenError::Duplicate(step_down(options, original).await)),
        None => Ok(()),
    }
}

/// Marks this machine as a copy of the master at `original`, and reports it. Returns the explanation.
pub(crate) async fn step_down(options: &Options, original: String) -> String {
    let copy = probe::own_location(options, &original).await;
    let duplicate = Duplicate { member: options.id, original, copy };
    let mark = serde_json::to_vec(&duplicate).expect("it is plain data");
    if let Err(error) = barque_store::aside(|| exchange::write_file(&options.data_dir.join(FILE), &mark)) {
        warn!(error = chain(&error), "cannot mark the data directory as a copy");
    }
    probe::report(options, &duplicate).await;
    explain(options, &duplicate)
}

fn read_mark(data_dir: &Path) -> Result<Option<Duplicate>, OpenError> {
    let path = data_dir.join(FILE);
    match fs::read(&path) {
        Ok(bytes) => {
            serde_json::from_slice(&bytes).map(Some).map_err(|error| OpenError::io("read", path, error.into()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(OpenError::io("read", path, error)),
    }
}

fn explain(options: &Options, duplicate: &Duplicate) -> String {
    format!(
        "this machine ({}) is a duplicate of master {}, which was found running at {}: run `barque reset` here; \
         if this machine is to replace that one, power that one off for good and delete {}",
        duplicate.copy,
        options.name,
        duplicate.original,
        options.data_dir.join(FILE).display()
    )
}
