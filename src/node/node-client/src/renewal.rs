//! The own certificate of an agent or a witness: renewed when a master says that
//! it is due, and the authorities to trust, as masters tell them. Files are
//! replaced, new connections read them.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_proto::OUTDATED_CERTIFICATE;
use barque_proto::v1::sessions_client::SessionsClient;
use barque_proto::v1::{RenewReply, RenewRequest};
use rcgen::{CertificateParams, KeyPair};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Response;
use tracing::{info, warn};

use crate::Tls;
use crate::masters::Masters;

/// How long a master may take to answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// Masters asked before the attempt counts as failed.
const MASTERS_ASKED: usize = 5;
/// Largest file of authorities that is taken, in bytes.
const MAX_AUTHORITIES: usize = 256 << 10;

/// Why a certificate was not renewed.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// No master answered well.
    #[error("{}: {}", if barque_process::errors::is_tls_refusal(.0) { "the TLS handshake failed" } else { "no master responded" }, .0)]
    Masters(String),
    /// A key or a request could not be made.
    #[error("cannot make a certificate request")]
    Request(#[from] rcgen::Error),
    /// What a master sent is no certificate.
    #[error("a master sent an invalid certificate")]
    Answer,
    /// A file cannot be written.
    #[error("cannot write {path}")]
    File {
        /// Which one.
        path: String,
        /// The system's answer.
        #[source]
        source: std::io::Error,
    },
}

/// Asks again and again, until `shutdown`.
pub async fn keep(masters: Arc<Masters>, tls: Tls, period: Duration, shutdown: CancellationToken) {
    loop {
        // Many agents must not ask at the same moment.
        let pause = period.mul_f64(0.5 + f64::from(rand::random::<u16>()) / f64::from(u16::MAX));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = masters.prompt.received() => {}
            () = shutdown.cancelled() => return,
        }
        if let Err(error) = look(&masters, &tls).await {
            let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
            warn!("certificate renewal failed: {error}{cause}");
        }
    }
}

/// One look; true if the certificate was due, and was renewed.
///
/// # Errors
/// When no master answers well, or files cannot be written.
pub async fn look(masters: &Masters, tls: &Tls) -> Result<bool, RenewalError> {
    // In this order: what a master tells is not older than what was read before.
    let held = read(&tls.ca);
    let (master, response) = ask_among(masters, masters.all(), &held, String::new()).await?;
    let is_outdated = response.metadata().contains_key(OUTDATED_CERTIFICATE);
    let told = response.into_inner();
    let learned = trust(&tls.ca, &held, &told.authorities_pem)?;
    if told.due {
        renew(masters, tls).await?;
    } else if is_outdated && let Err(error) = reissue(masters, master, tls).await {
        // The old certificate still works, so this can wait for the next regular check.
        warn!(error = barque_process::errors::chain(&error), "cannot replace an outdated certificate");
    }
    if learned || told.due {
        // Masters that replace the authority wait until they have seen it.
        ask(masters, &read(&tls.ca), String::new()).await?;
    }
    Ok(told.due)
}

async fn renew(masters: &Masters, tls: &Tls) -> Result<(), RenewalError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let request = CertificateParams::default().serialize_request(&key)?.pem()?;
    let issued = ask(masters, &read(&tls.ca), request).await?;
    if !is_certificate(&issued.certificate_pem) {
        return Err(RenewalError::Answer);
    }
    // A reader between the two writes meets a pair that does not fit, and
    // tries again.
    replace(&tls.key, key.serialize_pem().as_bytes(), 0o600)?;
    replace(&tls.cert, issued.certificate_pem.as_bytes(), 0o644)?;
    info!(certificate = %tls.cert.display(), "certificate renewed");
    Ok(())
}

/// Replaces an outdated certificate at the master that offered it, since during an upgrade others may issue the old form.
/// The key stays, so no connection meets files that do not match.
async fn reissue(masters: &Masters, master: String, tls: &Tls) -> Result<(), RenewalError> {
    let key = KeyPair::from_pem(&read(&tls.key))?;
    let request = CertificateParams::default().serialize_request(&key)?.pem()?;
    let issued = ask_among(masters, vec![master], &read(&tls.ca), request).await?.1.into_inner();
    if issued.due {
        // A CA rotation came in between, which must replace the key too.
        return renew(masters, tls).await;
    }
    if !is_certificate(&issued.certificate_pem) {
        return Err(RenewalError::Answer);
    }
    replace(&tls.cert, issued.certificate_pem.as_bytes(), 0o644)?;
    info!(certificate = %tls.cert.display(), "certificate renewed");
    Ok(())
}

/// A failed call's message. That of a connection's failure is only "transport error", so its cause is taken.
pub fn cause(status: &tonic::Status) -> String {
    std::error::Error::source(status).map_or_else(|| status.message().to_owned(), barque_process::errors::chain)
}

fn is_certificate(pem: &str) -> bool {
    let mut blocks = x509_parser::pem::Pem::iter_from_buffer(pem.as_bytes()).peekable();
    blocks.peek().is_some() && blocks.all(|block| block.is_ok_and(|block| block.parse_x509().is_ok()))
}

fn read(file: &Path) -> String {
    barque_pki::read_pem(file).unwrap_or_default()
}

/// Takes over whom to trust; true if that was news. `held` is what the file said
/// before a master was asked.
fn trust(file: &Path, held: &str, authorities: &str) -> Result<bool, RenewalError> {
    if authorities.len() > MAX_AUTHORITIES || !is_certificate(authorities) {
        return Err(RenewalError::Answer);
    }
    // The masters' files are the truth, and on a machine with a master this may be
    // its file. What somebody has written since is newer than what was told.
    if held.trim() == authorities.trim() || read(file) != held {
        return Ok(false);
    }
    replace(file, authorities.as_bytes(), 0o644)?;
    info!(file = %file.display(), "the trusted CAs changed");
    Ok(true)
}

/// Replaces a file atomically.
fn replace(path: &Path, content: &[u8], mode: u32) -> Result<(), RenewalError> {
    let failed = |source| RenewalError::File { path: path.display().to_string(), source };
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".tmp");
    let temporary = path.with_file_name(name);
    let write = || {
        // One that was left behind may have another mode.
        let _ = std::fs::remove_file(&temporary);
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)
    };
    write().map_err(failed)
}

/// Asks one master after the other: not all of them may be able to sign. The
/// connections of sessions would show the certificates that they began with.
async fn ask(masters: &Masters, trusted: &str, request_pem: String) -> Result<RenewReply, RenewalError> {
    Ok(ask_among(masters, masters.all(), trusted, request_pem).await?.1.into_inner())
}

/// The first of `addresses` that responds, and its response.
async fn ask_among(
    masters: &Masters,
    addresses: Vec<String>,
    trusted: &str,
    request_pem: String,
) -> Result<(String, Response<RenewReply>), RenewalError> {
    let mut last = "no master is known".to_owned();
    for address in addresses.into_iter().take(MASTERS_ASKED) {
        let channel = match masters.connect(&address) {
            Ok(channel) => channel,
            Err(error) => {
                last = error.to_string();
                continue;
            }
        };
        let mut client = SessionsClient::new(channel);
        let request = RenewRequest { request_pem: request_pem.clone(), authorities_pem: trusted.to_owned() };
        match timeout(PATIENCE, client.renew(request)).await {
            Ok(Ok(reply)) => return Ok((address, reply)),
            Ok(Err(status)) => last = format!("{address}: {}", cause(&status)),
            Err(_) => last = format!("{address} did not respond"),
        }
    }
    Err(RenewalError::Masters(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new self-signed certificate.
    fn certificate() -> String {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        CertificateParams::default().self_signed(&key).expect("signs").pem()
    }

    /// A CA bundle with one certificate, and the directory that holds it.
    fn bundle() -> (tempfile::TempDir, std::path::PathBuf) {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("ca.crt");
        std::fs::write(&file, certificate()).expect("written");
        (directory, file)
    }

    #[test]
    fn only_certificates_are_taken_over() {
        let (_directory, file) = bundle();
        let before = std::fs::read_to_string(&file).expect("a file");
        for bad in ["", "nonsense", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
            assert!(trust(&file, &before, bad).is_err(), "{bad:?}");
            assert_eq!(std::fs::read_to_string(&file).expect("a file"), before);
        }
        let other = certificate();
        let both = format!("{before}{other}");
        trust(&file, &before, &both).expect("taken");
        assert_eq!(std::fs::read_to_string(&file).expect("a file"), both);
        trust(&file, &both, &both).expect("nothing to do");
    }

    /// Keeps out an agent that undoes a step of the replacement of the authority.
    #[test]
    fn what_was_written_since_the_master_was_asked_stays() {
        let (_directory, file) = bundle();
        let old = read(&file);
        let (next, after) = (certificate(), certificate());
        let (prepared, switched) = (format!("{old}{next}"), format!("{next}{old}"));
        std::fs::write(&file, &switched).expect("written");
        trust(&file, &old, &prepared).expect("nothing is wrong");
        assert_eq!(read(&file), switched);
        // The next look takes what is told then.
        let following = format!("{next}{after}");
        trust(&file, &switched, &following).expect("taken");
        assert_eq!(read(&file), following);
    }

    #[test]
    fn keys_are_for_their_owner_only() {
        use std::os::unix::fs::PermissionsExt as _;
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("agent.key");
        std::fs::write(&path, "old").expect("written");
        replace(&path, b"new", 0o600).expect("replaced");
        assert_eq!(std::fs::read_to_string(&path).expect("a file"), "new");
        assert_eq!(std::fs::metadata(&path).expect("a file").permissions().mode() & 0o777, 0o600);
    }
}
