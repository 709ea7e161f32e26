//! Backups in the midst of it all: each that arrives whole is intact, and
//! holds everything that anybody had seen before it was asked for.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_tests::process;
use http::Method;

use super::Run;
use crate::failure::violation;

/// Between two backups.
const PAUSE: Duration = Duration::from_secs(2);
/// For one of them.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What was found.
#[derive(Default)]
pub struct Seen {
    found: Mutex<Vec<Violation>>,
    taken: Mutex<u64>,
}

/// Takes backups until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>) {
    while !run.over() {
        let known = run.newest();
        let asked = run.any().request(Method::GET, "/barque/v1/backup").timeout(TIMEOUT).send().await;
        if let Ok(answer) = asked
            && answer.status == 200
        {
            match verify(&answer.body).await {
                Ok(revision) if revision >= known => {
                    *seen.taken.lock().expect("no panic while it is held") += 1;
                }
                Ok(revision) => seen.say(format!("a backup of revision {revision} lacks what was seen at {known}")),
                Err(why) => seen.say(why),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Has a backup checked; gives its revision.
async fn verify(backup: &[u8]) -> Result<u64, String> {
    let mut command = tokio::process::Command::new(process::barque());
    command.args(["cluster", "backup", "verify", "-"]);
    let output = process::run(command, backup, TIMEOUT * 6).await?;
    if !output.status.success() {
        return Err(format!("a backup that arrived whole is refused: {}", String::from_utf8_lossy(&output.stderr)));
    }
    let told = String::from_utf8_lossy(&output.stdout);
    let revision = told.lines().find_map(|line| line.strip_prefix("revision:")?.trim().parse().ok());
    revision.ok_or_else(|| format!("no revision in {told:?}"))
}

impl Seen {
    fn say(&self, what: String) {
        self.found.lock().expect("no panic while it is held").push(violation("bad-backup", what));
    }

    /// How many were whole and right.
    pub fn taken(&self) -> u64 {
        *self.taken.lock().expect("no panic while it is held")
    }
}

/// What was found while it ran.
pub fn check(seen: &Seen) -> Vec<Violation> {
    seen.found.lock().expect("no panic while it is held").clone()
}
