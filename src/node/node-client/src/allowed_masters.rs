//! Which masters may use the agent's port. Witnesses and removed masters have valid
//! certificates too, so the leader sends the ids of the current ones. They are kept
//! on disk, for a restart while no leader is reachable.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use barque_process::files;
use tokio::sync::{Mutex, watch};
use tonic::{Request, Status};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// In the agent's data directory.
const FILE: &str = "master-ids.json";

#[derive(Clone, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum Allowed {
    /// Before the first session.
    #[default]
    Any,
    Only(Vec<u64>),
}

impl Allowed {
    fn contains(&self, id: u64) -> bool {
        match self {
            Self::Any => true,
            Self::Only(ids) => ids.contains(&id),
        }
    }
}

/// See the module.
#[derive(Default)]
pub struct AllowedMasters {
    allowed: watch::Sender<Allowed>,
    /// Whether a leader has sent ids to this process.
    is_current: AtomicBool,
    /// Locked during a write, so that writes keep their order.
    file: Mutex<Option<PathBuf>>,
}

impl AllowedMasters {
    /// Loads the saved ids. If they are unreadable, nobody is admitted until the next session.
    pub(crate) fn open(data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let saved = std::fs::read(&path).and_then(|text| serde_json::from_slice(&text).map_err(std::io::Error::other));
        let allowed = match saved {
            Ok(allowed) => allowed,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Allowed::Any,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the master ids; waiting for the leader");
                Allowed::Only(Vec::new())
            }
        };
        Self { allowed: watch::Sender::new(allowed), is_current: AtomicBool::new(false), file: Mutex::new(Some(path)) }
    }

    /// Takes the ids that the leader sent. It sends none if they have not changed.
    pub async fn set(&self, ids: Vec<u64>) {
        if ids.is_empty() {
            return;
        }
        let new = Allowed::Only(ids);
        let is_changed = self.allowed.send_if_modified(|held| std::mem::replace(held, new.clone()) != new);
        self.is_current.store(true, Ordering::Release);
        if !is_changed {
            return;
        }
        let file = self.file.lock().await;
        let Some(path) = file.clone() else { return };
        let text = serde_json::to_vec(&*self.allowed.borrow()).expect("numbers encode");
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || files::write(&path, &text)).await {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "cannot save the master ids");
        }
    }

    /// The caller's id, if it is a current master.
    pub fn admit<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let id = request.peer_certs().and_then(|chain| master_id(chain.first()?));
        id.filter(|id| self.allowed.borrow().contains(*id))
            .ok_or_else(|| Status::permission_denied("only current masters may open streams"))
    }

    /// As [`Self::admit`], but nobody is admitted before a leader has named the masters.
    pub fn admit_named<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let is_current = self.is_current.load(Ordering::Acquire);
        let id = self.admit(request)?;
        is_current.then_some(id).ok_or_else(|| Status::unavailable("the agent has had no session with the leader yet"))
    }

    /// As [`Self::admit_named`], but saved ids count too, so it works after a restart without a quorum.
    pub fn admit_listed<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let is_listed = *self.allowed.borrow() != Allowed::Any;
        if is_listed { self.admit(request) } else { self.admit_named(request) }
    }

    /// Completes when a master is no longer admitted.
    pub fn removed(&self, id: u64) -> impl Future<Output = ()> + Send + use<> {
        let mut allowed = self.allowed.subscribe();
        async move {
            // An error means that the agent is stopping.
            let _ = allowed.wait_for(|allowed| !allowed.contains(id)).await;
        }
    }
}

/// The id in a certificate with a master's subject.
pub fn master_id(der: &[u8]) -> Option<u64> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let subject = certificate.subject();
    let id = subject.iter_common_name().next()?.as_str().ok()?.strip_prefix("barque:master:")?.parse().ok()?;
    subject.iter_organization().any(|name| name.as_str() == Ok("system:masters")).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_ids_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let open = || AllowedMasters::open(dir.path());
        let admitted = || [1, 2].map(|id| open().allowed.borrow().contains(id));
        assert_eq!(admitted(), [true, true]);
        open().set(vec![1]).await;
        assert_eq!(admitted(), [true, false]);
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        assert_eq!(admitted(), [false, false], "corrupt");
        open().set(Vec::new()).await;
        assert_eq!(admitted(), [false, false], "an empty list admits nobody new");
    }
}
