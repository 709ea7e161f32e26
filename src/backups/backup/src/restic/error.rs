//! Why restic failed. Exit codes tell that only from 0.17 on, so the messages are read too.

use std::io;

const MAX_MESSAGE_CHARS: usize = 400;

/// See the module.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The program is missing.
    #[error("restic is not installed; install the package `restic`")]
    NotInstalled,
    /// It has this version.
    #[error("restic 0.14 or newer is needed, not {0:?}")]
    TooOld(String),
    /// The bucket responds, and has none there.
    #[error("the bucket has no backup of this claim")]
    NoRepository,
    /// None of the passwords opens it.
    #[error("no recovery key of the cluster opens the claim's repository")]
    WrongPassword,
    /// Another restic holds or has left a lock.
    #[error("the repository is locked ({0}); the lock of a restic that has ended is removed after 30 minutes")]
    Locked(String),
    /// The bucket is unreachable or full, or refuses.
    #[error("the bucket fails: {0}")]
    Bucket(String),
    /// Nothing was read for a long time.
    #[error("it made no progress for {0} minutes")]
    Stalled(u64),
    /// The data to back up ended with an error.
    #[error("{0}")]
    Input(String),
    /// Any other failure, in restic's words.
    #[error("restic failed: {0}")]
    Failed(String),
    /// Of a local file, or of starting the program.
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(crate) fn shortened(text: &str) -> String {
    text.trim().replace(char::is_control, " ").chars().take(MAX_MESSAGE_CHARS).collect()
}

impl Error {
    /// From the exit code and the last lines of standard error.
    pub(crate) fn of(code: Option<i32>, lines: &[String]) -> Self {
        // From 0.18 on, `--json` covers fatal errors.
        let unpack = |line: &String| match serde_json::from_str::<serde_json::Value>(line) {
            Ok(json) if json["message"].is_string() => json["message"].as_str().unwrap_or_default().to_owned(),
            _ => line.clone(),
        };
        let text = lines.iter().map(unpack).collect::<Vec<_>>().join("\n");
        let line_with = |words: &str| text.lines().find(|line| line.contains(words));
        if code == Some(12) || text.contains("wrong password") {
            Self::WrongPassword
        } else if let Some(line) = line_with("already locked") {
            Self::Locked(shortened(line.rsplit("already locked").next().unwrap_or(line)))
        } else if let Some(line) = line_with("unable to open config file").or(line_with("unable to open repository")) {
            let is_absent = ["key does not exist", "no such file"].iter().any(|words| line.contains(words));
            if is_absent { Self::NoRepository } else { Self::Bucket(shortened(line.trim_start_matches("Fatal: "))) }
        } else if let Some(line) = line_with("client.PutObject").or(line_with("create repository at")) {
            Self::Bucket(shortened(line.trim_start_matches("Fatal: ")))
        } else {
            let first = line_with("error for").into_iter();
            let last = line_with("Fatal").or(text.lines().rev().find(|line| !line.trim().is_empty()));
            let ended = code.map_or_else(|| "it was killed".to_owned(), |code| format!("exit code {code}"));
            Self::Failed(shortened(&first.chain([last.unwrap_or(&ended)]).collect::<Vec<_>>().join("; ")))
        }
    }
}
