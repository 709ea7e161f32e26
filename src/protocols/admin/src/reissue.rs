//! How a node or witness replaces a certificate that is not valid now, and so cannot be renewed.
//!
//! The key stays, so no revocation is escaped. An expired key may come from a discarded disk, so an administrator
//! approves it. That is needless if the machine has the CA's key, or if the certificate has yet to become valid.

use std::path::PathBuf;
use std::time::Duration;

use barque_model::k8s_openapi::jiff::Timestamp;
use barque_model::world::{World, format_time};
use barque_pki::handshake::Verifier;
use barque_pki::inspect::{self, Inspected};
use barque_pki::{Authority, CertificatePaths, PkiError, Subject};
use barque_process::errors::chain;
use barque_process::files::{self, FileError};
use tracing::{info, warn};

use crate::call::{CallError, Options};
use crate::messages::{InvalidCertificate, Reissued};
use crate::remote::Remote;
use crate::routes::ReissueCertificate;

/// Of the CertificateSigningRequests that wait for an administrator.
pub const REQUEST_PREFIX: &str = "expired-";
const PERIOD: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(15);
/// Attempts between two log lines.
const ATTEMPTS_PER_WARNING: u32 = 6;

/// The name of the CertificateSigningRequest for an expired certificate.
pub fn request_name(certificate: &Inspected) -> String {
    let holder = certificate.name.trim_start_matches("system:").replace("barque:master", "witness").replace(':', "-");
    format!("{REQUEST_PREFIX}{holder:.200}-{:.16}", certificate.fingerprint)
}

/// Why a certificate is not valid now, and what to do.
pub fn problem(certificate: &Inspected, now: Timestamp) -> Option<(String, String)> {
    let (state, time, then) = if now > certificate.not_after {
        (
            "expired at",
            certificate.not_after,
            format!(
                "run `kubectl certificate approve {}`. If there is no such request, as after a revocation or a CA \
                 rotation, let the machine join again",
                request_name(certificate)
            ),
        )
    } else if now < certificate.not_before {
        ("is not valid before", certificate.not_before, "it is replaced once a master responds".to_owned())
    } else {
        return None;
    };
    Some((
        format!("the certificate of {} {state} {}", certificate.name, format_time(time)),
        format!("if this machine's clock is right, {then}; see docs/operate/certificates.md"),
    ))
}

/// Who can sign.
pub enum Signer {
    /// The master on this machine.
    Local(Box<Authority>),
    /// The URLs of the API.
    Masters(Vec<String>),
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("no master is known")]
    NoMaster,
    #[error("its replacement waits for approval")]
    Pending,
    #[error("its replacement is for another key")]
    OtherKey,
}

/// Runs until it is dropped. `signer` gets the certificate (PEM), and only while that is not valid.
pub async fn keep_valid(ca: PathBuf, own: CertificatePaths, signer: impl Fn(&str) -> Signer) {
    let mut attempts: u32 = 0;
    loop {
        let now = World::system().now();
        // Each connection reports a file that cannot be read.
        if let Ok(pem) = files::read_text(&own.certificate)
            && let Some(old) = inspect::first(&pem)
            && let Some((problem, remedy)) = problem(&old, now)
        {
            let signer = signer(&pem);
            match replace(&ca, &own, (&pem, &old), signer, now).await {
                Ok(()) => info!(problem, "certificate replaced"),
                Err(error) if attempts.is_multiple_of(ATTEMPTS_PER_WARNING) => {
                    warn!(problem, state = chain(&error), remedy, "the masters do not accept this certificate");
                }
                Err(_) => {}
            }
            attempts = attempts.wrapping_add(1);
        }
        tokio::time::sleep(PERIOD).await;
    }
}

async fn replace(
    ca: &std::path::Path,
    own: &CertificatePaths,
    (pem, old): (&str, &Inspected),
    signer: Signer,
    now: Timestamp,
) -> Result<(), Error> {
    let key = files::read_text(&own.key)?;
    let subject = Subject::again(old).ok_or_else(|| PkiError::Foreign(old.name.clone()))?;
    let spare_path = own.certificate.with_added_extension("replaced");
    let spare = files::read_text(&spare_path).ok().filter(|pem| inspect::is_pair(pem.as_bytes(), key.as_bytes()));
    let spare = spare.and_then(|pem| Some((inspect::first(&pem)?, pem)));
    if let Some((_, pem)) = spare.as_ref().filter(|(spare, _)| spare.is_valid(now)) {
        return Ok(files::write(&own.certificate, pem.as_bytes())?);
    }
    // If the masters' clocks are behind too, the replacement expires at the correction, and this one is right again.
    if now < old.not_before && spare.is_none_or(|(spare, _)| spare.not_after < old.not_after) {
        files::write(&spare_path, pem.as_bytes())?;
    }
    let new = match signer {
        Signer::Local(authority) => authority.reissue(Some(&key), &subject, now)?.0,
        Signer::Masters(urls) => {
            let body =
                InvalidCertificate { certificate: pem.to_owned(), request: barque_pki::request_with(&key, &subject)? };
            request(&files::read_text(ca)?, &urls, &body).await?
        }
    };
    if !inspect::is_pair(new.as_bytes(), key.as_bytes()) {
        return Err(Error::OtherKey);
    }
    Ok(files::write(&own.certificate, new.as_bytes())?)
}

async fn request(ca: &str, urls: &[String], body: &InvalidCertificate) -> Result<String, Error> {
    let tls = Verifier::control_plane(inspect::certificates(ca)).client()?.with_no_client_auth();
    let mut errors = Vec::new();
    for url in urls {
        let remote = Remote::with_tls(url, tls.clone(), TIMEOUT / 5);
        match remote
            .call_with(ReissueCertificate { body: body.clone() }, Options::once(TIMEOUT))
            .await
            .map(|it| it.body)
        {
            Ok(Reissued::Issued { certificate }) => return Ok(certificate),
            Ok(Reissued::Pending { .. }) => return Err(Error::Pending),
            Err(error) => errors.push(error),
        }
    }
    Err(errors.into_iter().max_by_key(CallError::rank).map_or(Error::NoMaster, Error::Call))
}

#[cfg(test)]
mod tests {
    use barque_model::k8s_openapi::jiff::ToSpan as _;

    use super::*;

    #[tokio::test]
    async fn a_certificate_that_was_replaced_under_a_clock_in_the_past_comes_back() {
        let (directory, today) = (tempfile::tempdir().unwrap(), World::system().now());
        let authority = || Authority::open_or_create(directory.path(), today).unwrap();
        let own = CertificatePaths::new(directory.path(), "agent");
        authority().ensure(&own, &Subject::node("a", &[]), today).unwrap();
        let held = || files::read_text(&own.certificate).unwrap();
        let good = held();
        for years in [5, 30, 0] {
            let (pem, now) = (held(), today - (years * 365 * 24).hours());
            let signer = if years > 0 { Signer::Local(Box::new(authority())) } else { Signer::Masters(Vec::new()) };
            replace(directory.path(), &own, (&pem, &inspect::first(&pem).unwrap()), signer, now).await.unwrap();
            assert!(inspect::first(&held()).unwrap().is_valid(now), "{years} years behind");
        }
        assert_eq!(held(), good);
    }
}
