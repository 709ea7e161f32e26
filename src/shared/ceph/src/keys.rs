//! The key type `aes256k`, which Ceph 19.2.6 and 20.2.4 have introduced and issue by default.

use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use barque_process::run::{Run, RunError};

/// What to do instead of upgrading a client or kernel, and what that costs.
pub const AES_KEY_REMEDY: &str = "use a key of type aes, whose cipher is the weak one of CVE-2025-30156; \
                                  see docs/applications/ceph.md#choose-the-type-of-the-key";
const PROGRAM: &str = "ceph-authtool";
/// Of that type, and all zeroes.
const SAMPLE: &str = "AgAAAAAAAAAAACAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The last result, and the modification time of the program that gave it.
static PROBED: Mutex<Option<(SystemTime, bool)>> = Mutex::new(None);

/// Whether a key in base64 has that type. It begins with the type's number, 2, in two bytes.
pub fn is_aes256k(key: &str) -> bool {
    key.trim_start().starts_with("AgA")
}

/// Whether this machine has Ceph's programs, and they cannot decode such a key. Distributions backport, so they are
/// tried instead of comparing versions. It blocks for that once after each change of the package.
pub fn client_lacks_aes256k() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin".into());
    let installed = |program: PathBuf| Some((program.metadata().ok()?.modified().ok()?, program));
    let Some((modified, program)) = std::env::split_paths(&path).find_map(|it| installed(it.join(PROGRAM))) else {
        return false;
    };
    let mut probed = PROBED.lock().unwrap_or_else(PoisonError::into_inner);
    if probed.is_none_or(|(known, _)| known != modified) {
        let arguments = ["/dev/null", "--name=client.probe", "--add-key", SAMPLE];
        *probed = match Run::new(Command::new(program).args(arguments), PROBE_TIMEOUT).output_blocking() {
            Ok(_) => Some((modified, false)),
            Err(RunError::Failed { stderr, .. }) => Some((modified, stderr.contains("decode key"))),
            Err(_) => None,
        };
    }
    probed.is_some_and(|(_, lacks)| lacks)
}
