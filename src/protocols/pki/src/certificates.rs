//! A master's certificates while it runs: changed files are taken without a
//! restart, and its own are renewed when two thirds of their life are over,
//! if the authority's key is at hand.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_config::{ServerConfig, TlsConfig};
use barque_model::k8s_openapi::jiff::Timestamp;
use barque_model::world::World;
use barque_outbound::{ClientIdentity, SharedIdentity};
use barque_process::files::{self, FileError};
use barque_process::{errors, tick};
use barque_raft_model::tls::PeerTls;
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::authority::{Authority, CertificatePaths};
use crate::front_proxy::FrontProxy;
use crate::handshake::ServerTls;
use crate::inspect::{self, Inspected};
use crate::profile::{is_outdated, missing_in_ca};
use crate::stamps::Stamps;
use crate::tls::{self, Pem, TlsError};
use crate::trust;

/// Pause between looks at the files.
const LOOK_PERIOD: Duration = Duration::from_secs(2);
/// Looks between two thoughts about renewal.
const LOOKS_PER_THOUGHT: u32 = 30;

/// The front proxy's authority, below the directory for certificates.
pub const FRONT_PROXY_AUTHORITY: &str = "front-proxy";

/// The certificates in use. Cheap to clone.
#[derive(Clone)]
pub struct Certificates {
    tls: TlsConfig,
    current: Arc<RwLock<Arc<Pem>>>,
    peers: PeerTls,
    clients: ServerTls,
    front_proxy: Option<Arc<FrontProxy>>,
}

impl Certificates {
    /// Reads the files.
    ///
    /// # Errors
    /// When they cannot be used.
    pub fn read(tls: &TlsConfig, front_proxy: Option<Arc<FrontProxy>>) -> Result<Self, TlsError> {
        let pem = Pem::read(tls)?;
        let peers = PeerTls::from_pem(pem.authority.as_bytes(), pem.certificate.as_bytes(), pem.key.as_bytes())?;
        let clients = ServerTls::new(tls::api_server(&pem, front_proxy.as_ref())?);
        Ok(Self { tls: tls.clone(), current: Arc::new(RwLock::new(Arc::new(pem))), peers, clients, front_proxy })
    }

    /// What is in use now.
    pub fn current(&self) -> Arc<Pem> {
        Arc::clone(&self.current.read())
    }

    /// Whom to trust (PEM), as the file says now. What is in use here follows a
    /// moment later, and others must not be told what is out of date: an agent on
    /// this machine may write it into this very file.
    pub fn authorities(&self) -> String {
        let current = self.current();
        let written = crate::read_pem(&self.tls.ca).ok();
        let ours = written.filter(|written| have_one_in_common(written, &current.authority));
        ours.unwrap_or_else(|| current.authority.clone())
    }

    /// For connections among masters and with agents.
    pub fn peers(&self) -> PeerTls {
        self.peers.clone()
    }

    /// For clients.
    pub fn clients(&self) -> ServerTls {
        self.clients.clone()
    }

    /// The proxies that are believed when they name users.
    pub fn front_proxy(&self) -> Option<Arc<FrontProxy>> {
        self.front_proxy.clone()
    }

    /// Takes changed files for new connections; those that are open go on.
    /// True if there was a change.
    ///
    /// # Errors
    /// When the files cannot be used; then everything stays as it is.
    pub fn refresh(&self) -> Result<bool, TlsError> {
        let pem = Pem::read(&self.tls)?;
        if pem == *self.current() {
            return Ok(false);
        }
        if !have_one_in_common(&pem.authority, &self.current().authority) {
            return Err(TlsError::OtherAuthorities);
        }
        let clients = tls::api_server(&pem, self.front_proxy.as_ref())?;
        let verifier = tls::verifier(&pem.authority)?;
        self.peers.replace(pem.authority.as_bytes(), pem.certificate.as_bytes(), pem.key.as_bytes())?;
        if let Some(proxy) = &self.front_proxy {
            proxy.replace_clients(verifier);
        }
        self.clients.replace(clients);
        *self.current.write() = Arc::new(pem);
        Ok(true)
    }
}

/// Whether two bundles (PEM) share an authority.
pub fn have_one_in_common(one: &str, other: &str) -> bool {
    let trusted = |pem: &str| inspect::all(pem).into_iter().map(|found| found.fingerprint).collect::<BTreeSet<_>>();
    !trusted(one).is_disjoint(&trusted(other))
}

/// Where the key of an authority lies, if it does: beside its certificate.
pub fn authority_key(certificate: &Path) -> Option<PathBuf> {
    let key = match certificate.file_name()?.to_str()? {
        "ca.crt" => certificate.with_file_name("ca.key"),
        // Earlier versions of `barque init` kept the two apart.
        "front-proxy-ca.crt" => certificate.with_file_name(FRONT_PROXY_AUTHORITY).join("ca.key"),
        _ => return None,
    };
    key.is_file().then_some(key)
}

/// Follows the files and renews what is due, until `shutdown`.
pub async fn keep(
    certificates: Certificates,
    front_proxy: SharedIdentity,
    config: ServerConfig,
    world: World,
    shutdown: CancellationToken,
) {
    let missing = inspect::certificates(&certificates.current().authority).first().map(missing_in_ca);
    if let Some(missing) = missing.filter(|missing| !missing.is_empty()) {
        warn!(?missing, "strict clients such as Python 3.13 refuse this CA; see docs/operate/certificates.md");
    }
    let mut failure = ReloadFailure::default();
    let mut looks = 0;
    let mut stamps = Stamps::new(reloaded_files(&certificates.tls, &config));
    loop {
        let is_time = looks % LOOKS_PER_THOUGHT == 0;
        if is_time {
            for (paths, authority) in renewable(&config) {
                renew_if_due(&paths, &authority, world.now());
            }
        }
        looks += 1;
        // A network file system may answer a `stat` from its cache.
        let reads = stamps.may_have_changed() || is_time;
        let changed = if reads { take_changes(&certificates, &config) } else { Ok(false) };
        match changed {
            Ok(false) => failure = ReloadFailure::default(),
            Ok(true) => {
                failure = ReloadFailure::default();
                // What somebody has put there may be due, or of a former authority.
                if !is_time {
                    looks = 0;
                }
                info!("certificates reloaded; new connections use them");
            }
            Err(error) => {
                stamps.invalidate();
                let text = errors::chain(&error);
                if failure.should_log(&text) {
                    warn!(error = text, "certificate reload failed; keeping the previous certificates");
                }
            }
        }
        // Extensions are told by the next connection; a pair that does not fit
        // yet is seen again in two seconds.
        if reads
            && let Ok(Some(identity)) = front_proxy_identity(&config).inspect_err(|_| stamps.invalidate())
            && front_proxy.current().as_ref() != Some(&identity)
            && inspect::is_pair(&identity.certificate, &identity.key)
            && front_proxy.replace(identity)
        {
            info!("the front proxy's certificate was replaced");
        }
        tokio::select! {
            () = tick::sleep(LOOK_PERIOD) => {}
            () = shutdown.cancelled() => return,
        }
    }
}

/// The files that [`keep`] reloads.
fn reloaded_files(own: &TlsConfig, config: &ServerConfig) -> Vec<PathBuf> {
    let mut paths = vec![own.ca.clone(), own.certificate.clone(), own.key.clone()];
    if let Some(front) = &config.front_proxy {
        paths.extend([front.certificate.clone(), front.key.clone()]);
    }
    paths
}

/// The last reload error, and how often in a row it occurred.
#[derive(Default)]
struct ReloadFailure {
    text: String,
    count: u64,
}

impl ReloadFailure {
    /// Only at the second occurrence: certificate and key mismatch briefly while they are replaced.
    fn should_log(&mut self, text: &str) -> bool {
        if self.text != text {
            *self = Self { text: text.to_owned(), count: 0 };
        }
        self.count += 1;
        self.count == 2
    }
}

/// Takes changed files, and remembers whom to trust after a restart.
///
/// # Errors
/// As [`Certificates::refresh`].
pub fn take_changes(certificates: &Certificates, config: &ServerConfig) -> Result<bool, TlsError> {
    let changed = certificates.refresh()?;
    if changed && let Err(error) = trust::cluster_id(&config.data_dir, &certificates.current().authority) {
        warn!(error = errors::chain(&error), "cannot save the trusted CAs");
    }
    Ok(changed)
}

/// The certificates of this master, each with its authority's certificate.
fn renewable(config: &ServerConfig) -> Vec<(CertificatePaths, PathBuf)> {
    let own = &config.tls;
    let paths = CertificatePaths { certificate: own.certificate.clone(), key: own.key.clone() };
    let mut all = vec![(paths, own.ca.clone())];
    if let Some(front) = &config.front_proxy {
        let paths = CertificatePaths { certificate: front.certificate.clone(), key: front.key.clone() };
        all.push((paths, front.ca.clone()));
    }
    all
}

pub(crate) fn renew_if_due(paths: &CertificatePaths, authority: &Path, now: Timestamp) {
    let Ok(text) = files::read_text(&paths.certificate) else { return };
    let Ok(authority_pem) = files::read_text(authority) else { return };
    let Some(old) = inspect::first(&text) else { return };
    let (due, foreign) = (old.is_due(now), !inspect::is_signed_by_first(&text, &authority_pem, now));
    if !due && !foreign && !inspect::certificates(&text).first().is_some_and(is_outdated) {
        return;
    }
    let Some(key) = authority_key(authority) else {
        if due {
            warn!(
                certificate = %paths.certificate.display(), expires = %old.not_after,
                "a certificate is due for renewal, but this master does not have the CA key"
            );
        }
        return;
    };
    let renewed = Authority::open(authority, &key).and_then(|ca| {
        if due || foreign { ca.renew(paths, &old, now) } else { ca.reissue_if_outdated(paths, &text, now) }
    });
    match renewed {
        Ok(()) => info!(certificate = %paths.certificate.display(), subject = old.name, "certificate renewed"),
        Err(error) => {
            warn!(certificate = %paths.certificate.display(), error = errors::chain(&error), "certificate renewal failed");
        }
    }
}

/// A certificate that is shown to operators.
#[derive(Debug, Clone)]
pub struct Shown {
    /// What it is for: `master`, `authority`, `front-proxy`, ...
    pub role: &'static str,
    /// Its file.
    pub path: PathBuf,
    /// What it says.
    pub certificate: Inspected,
    /// It is of a former authority, which will soon be trusted no longer.
    pub former: bool,
}

/// All certificates of this master. Files that cannot be read are left out:
/// what is in use was read before.
pub fn shown(config: &ServerConfig) -> Vec<Shown> {
    let own = &config.tls;
    let mut named = vec![("authority", &own.ca, None), ("master", &own.certificate, Some(&own.ca))];
    if let Some(front) = &config.front_proxy {
        named.push(("front-proxy-authority", &front.ca, None));
        named.push(("front-proxy", &front.certificate, Some(&front.ca)));
    }
    let mut all = Vec::new();
    for (role, path, authority) in named {
        let text = files::read_text(path).unwrap_or_default();
        let authority = authority.map(|path| files::read_text(path).unwrap_or_default());
        // Of an own chain only the first counts; of authorities all do.
        let most = if authority.is_none() { usize::MAX } else { 1 };
        all.extend(inspect::all(&text).into_iter().take(most).map(|certificate| {
            let signed = |by: &String| inspect::is_signed_by_first(&text, by, certificate.not_before);
            let former = authority.as_ref().is_some_and(|authority| !signed(authority));
            Shown { role, path: path.clone(), certificate, former }
        }));
    }
    all
}

/// The front proxy's certificate, if there is one.
///
/// # Errors
/// When a file cannot be read.
pub fn front_proxy_identity(config: &ServerConfig) -> Result<Option<ClientIdentity>, FileError> {
    let Some(front) = &config.front_proxy else { return Ok(None) };
    let certificate = files::read_text(&front.certificate)?;
    let key = files::read_text(&front.key)?;
    Ok(Some(ClientIdentity { certificate: Arc::from(certificate.as_bytes()), key: Arc::from(key.as_bytes()) }))
}

#[cfg(test)]
mod tests {
    use barque_config::{ApiConfig, ClusterConfig};
    use barque_model::k8s_openapi::jiff::ToSpan;

    use super::*;
    use crate::authority::Subject;

    fn set_up() -> (tempfile::TempDir, TlsConfig) {
        tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::open_or_create(directory.path(), World::system().now()).unwrap();
        let paths = CertificatePaths::new(directory.path(), "m1");
        authority.ensure(&paths, &Subject::master(1, &["127.0.0.1".into()]), World::system().now()).unwrap();
        let ca = directory.path().join("ca.crt");
        (directory, TlsConfig { ca, ca_key: None, certificate: paths.certificate, key: paths.key })
    }

    #[test]
    fn changed_files_are_taken_and_halves_of_a_change_are_not() {
        let (directory, config) = set_up();
        let certificates = Certificates::read(&config, None).unwrap();
        assert!(!certificates.refresh().unwrap());
        let before = certificates.current();
        let other = CertificatePaths::new(directory.path(), "other");
        let authority = Authority::open(&config.ca, &directory.path().join("ca.key")).unwrap();
        authority.ensure(&other, &Subject::master(1, &[]), World::system().now()).unwrap();
        std::fs::copy(&other.certificate, &config.certificate).unwrap();
        assert!(certificates.refresh().is_err(), "the key is still the old one");
        assert_eq!(certificates.current(), before);
        std::fs::copy(&other.key, &config.key).unwrap();
        assert!(certificates.refresh().unwrap());
        assert_ne!(certificates.current(), before);
    }

    /// Keeps out a master that replaces its authority while it runs and does
    /// not start any more.
    #[test]
    fn the_authority_is_replaced_while_a_master_runs_and_stays_so_after_a_restart() {
        let (directory, tls) = set_up();
        let listen = "127.0.0.1:0".parse().unwrap();
        let (api, cluster) = (ApiConfig { listen, advertise: None }, ClusterConfig { listen, advertise: None });
        let config = ServerConfig::minimal(1, "m1", directory.path().join("data"), api, cluster, tls.clone());
        let paths = CertificatePaths { certificate: tls.certificate.clone(), key: tls.key.clone() };
        let start = || trust::cluster_id(&config.data_dir, &std::fs::read_to_string(&tls.ca).unwrap());
        let id = start().unwrap();
        let certificates = Certificates::read(&tls, None).unwrap();
        let now = World::system().now();
        crate::authority::prepare_next(directory.path(), now).unwrap();
        assert!(take_changes(&certificates, &config).unwrap());
        crate::authority::switch_to_next(directory.path()).unwrap();
        assert!(take_changes(&certificates, &config).unwrap());
        let waits = || shown(&config).iter().filter(|shown| shown.former).map(|shown| shown.role).collect::<Vec<_>>();
        assert_eq!(waits(), ["master"], "operators wait for it before they go on");
        renew_if_due(&paths, &tls.ca, now);
        assert_eq!(waits(), [""; 0]);
        assert!(take_changes(&certificates, &config).unwrap());
        crate::authority::forget_former(directory.path()).unwrap();
        assert!(take_changes(&certificates, &config).unwrap());
        assert_eq!(start().unwrap(), id);
        // An authority from nowhere is not taken.
        let other = tempfile::tempdir().unwrap();
        Authority::open_or_create(other.path(), now).unwrap();
        std::fs::copy(other.path().join("ca.crt"), &tls.ca).unwrap();
        assert!(matches!(take_changes(&certificates, &config), Err(TlsError::OtherAuthorities)));
    }

    #[test]
    fn a_certificate_is_renewed_at_two_thirds_of_its_life_and_says_the_same() {
        let (_kept, config) = set_up();
        let paths = CertificatePaths { certificate: config.certificate.clone(), key: config.key.clone() };
        let read = || inspect::first(&std::fs::read_to_string(&config.certificate).unwrap()).unwrap();
        let (before, now) = (read(), World::system().now());
        renew_if_due(&paths, &config.ca, now);
        assert_eq!(read(), before, "it is new");
        let later = now + (24 * 250).hours();
        renew_if_due(&paths, &config.ca, later);
        let after = read();
        assert_ne!(after.serial, before.serial);
        assert_eq!((after.name, after.organization, after.names), (before.name, before.organization, before.names));
        assert!(after.not_after > before.not_after);
        assert!(Certificates::read(&config, None).is_ok(), "certificate and key fit");
    }

    /// Keeps out extensions that refuse all masters a year after the founding.
    #[test]
    fn the_front_proxys_certificate_is_renewed_wherever_its_authority_lies() {
        let directory = tempfile::tempdir().unwrap();
        let (pki, now) = (directory.path(), World::system().now());
        let authority = Authority::open_or_create(&pki.join(FRONT_PROXY_AUTHORITY), now).unwrap();
        let paths = CertificatePaths::new(pki, "front-proxy");
        authority.ensure(&paths, &Subject::front_proxy(), now).unwrap();
        let earlier = pki.join("front-proxy-ca.crt");
        std::fs::write(&earlier, &authority.certificate_pem).unwrap();
        let read = || inspect::first(&std::fs::read_to_string(&paths.certificate).unwrap()).unwrap();
        for (days, certificate) in [(250, pki.join(FRONT_PROXY_AUTHORITY).join("ca.crt")), (500, earlier)] {
            let before = read();
            renew_if_due(&paths, &certificate, now + (24 * days).hours());
            assert_ne!(read().serial, before.serial, "{}", certificate.display());
            assert_eq!(read().name, before.name);
        }
    }

    #[test]
    fn without_the_authoritys_key_nothing_is_renewed() {
        let (directory, config) = set_up();
        std::fs::remove_file(directory.path().join("ca.key")).unwrap();
        let paths = CertificatePaths { certificate: config.certificate.clone(), key: config.key.clone() };
        let before = std::fs::read_to_string(&config.certificate).unwrap();
        renew_if_due(&paths, &config.ca, World::system().now() + (24 * 300).hours());
        assert_eq!(std::fs::read_to_string(&config.certificate).unwrap(), before);
    }

    #[test]
    fn a_lasting_reload_failure_is_logged_once() {
        let mut failure = ReloadFailure::default();
        assert_eq!(["a", "a", "a", "b", "b"].map(|text| failure.should_log(text)), [false, true, false, false, true]);
    }
}
