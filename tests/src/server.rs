//! Servers of our own that a cluster calls: extension API servers, identity
//! providers (`tests/servers/*.py`), and certificates for them.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::wait::DEADLINE;

/// A script of `tests/servers`.
///
/// # Panics
/// When a path is not UTF-8.
#[must_use]
pub fn script(name: &str) -> String {
    crate::workspace_root().join("tests/servers").join(name).display().to_string()
}

/// A running server; dropping it kills it.
pub struct Server {
    child: Child,
    /// Where it listens on the loopback interface.
    pub port: u16,
}

impl Server {
    /// Starts a script and waits for the port that it prints as its first
    /// line.
    ///
    /// # Panics
    /// When it does not start.
    pub async fn start(name: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new("python3");
        command.arg(script(name)).args(arguments).env("PYTHONDONTWRITEBYTECODE", "1");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).kill_on_drop(true);
        let mut child = command.spawn().expect("python3 can be started");
        let stdout = child.stdout.take().expect("standard output is piped");
        let mut lines = BufReader::new(stdout).lines();
        let line = tokio::time::timeout(DEADLINE, lines.next_line()).await.expect("it starts in time");
        let line = line.expect("its output can be read").unwrap_or_else(|| panic!("{name} ended at once"));
        let port = line.trim().parse().unwrap_or_else(|_| panic!("{name}: not a port: {line:?}"));
        Self { child, port }
    }

    /// Ends it, as when its machine fails.
    ///
    /// # Panics
    /// When it is gone already.
    pub async fn kill(mut self) {
        self.child.kill().await.expect("it runs");
    }
}

fn common_name(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

/// An authority, with its certificate as a file.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    directory: PathBuf,
    /// Its certificate as PEM.
    pub pem: String,
    /// Where that lies.
    pub file: String,
}

impl Authority {
    /// Founds one in a directory.
    ///
    /// # Panics
    /// When files cannot be written.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name("authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).expect("a certificate").pem();
        let file = directory.join("authority.crt");
        std::fs::write(&file, &pem).expect("a file can be written");
        let issuer = Issuer::from_ca_cert_pem(&pem, key).expect("just made");
        Self { issuer, directory: directory.to_owned(), pem, file: file.display().to_string() }
    }

    /// Files with a certificate for some names, and its key.
    ///
    /// # Panics
    /// When files cannot be written.
    #[must_use]
    pub fn issue(&self, names: &[&str]) -> (String, String) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let base = names[0].replace('.', "-");
        let mut params = CertificateParams::new(names).expect("valid names");
        params.distinguished_name = common_name("server");
        let certificate = params.signed_by(&key, &self.issuer).expect("signed").pem();
        let write = |end: &str, content: &str| {
            let path = self.directory.join(format!("{base}.{end}"));
            std::fs::write(&path, content).expect("a file can be written");
            path.display().to_string()
        };
        (write("crt", &certificate), write("key", &key.serialize_pem()))
    }
}
