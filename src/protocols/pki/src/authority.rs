//! The cluster's own certificate authority: who is a master, a node, an
//! administrator is what a certificate of this authority says.
//!
//! | subject | organization | is |
//! |---|---|---|
//! | `barque:master:<id>` | `system:masters` | a master, towards peers, agents and clients |
//! | `system:node:<name>` | `system:nodes` | the agent of one node |
//! | `system:node-group:<prefix>` | `system:nodes` | a process that poses as the nodes `<prefix>-<n>` |
//! | `barque-admin` | `system:masters` | an administrator's kubeconfig |

use std::path::{Path, PathBuf};

use barque_config::ServicesConfig;
use barque_model::k8s_openapi::jiff::tz::TimeZone;
use barque_model::k8s_openapi::jiff::{Timestamp, ToSpan};
use barque_process::files::{self, FileError};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use sha2::{Digest, Sha256};

use crate::asked::{self, Wish};
use crate::inspect::{self, Inspected};
use crate::profile::{Signer, is_outdated};

/// Name of the key that signs tokens of service accounts, next to the
/// authority's certificate.
pub const SERVICE_ACCOUNT_KEY: &str = "service-accounts.key";
/// Years for which the authority's certificate is valid.
const CA_YEARS: i32 = 10;
/// Days for which other certificates are valid.
const LEAF_DAYS: i32 = 365;
/// The name under which every master answers on its cluster port, whatever
/// its address.
pub const MASTER_SERVER_NAME: &str = "barque-master";

/// Name on the certificate that masters show to extension API servers.
pub const FRONT_PROXY: &str = "front-proxy-client";

/// Why certificates could not be made or read.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// Making or parsing a certificate failed.
    #[error("certificate for {subject:?}")]
    Certificate {
        /// Whose certificate.
        subject: String,
        /// What went wrong.
        #[source]
        source: rcgen::Error,
    },
    /// Key and certificate are not of one authority.
    #[error("the key beside {} is not that of its first certificate", path.display())]
    OtherKey {
        /// The certificate.
        path: PathBuf,
    },
    /// There is none where it should be.
    #[error("there is no CA in {dir}; create one with `barque certs init --dir {dir}`", dir = path.display())]
    NoAuthority {
        /// The directory.
        path: PathBuf,
    },
    /// A step of replacing the authority came at the wrong time.
    #[error("{0}")]
    Step(&'static str),
    /// A certificate is of nobody whose certificates are issued here.
    #[error("the certificate of {0:?} was not issued here")]
    Foreign(String),
    /// A file could not be read or written.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Where a certificate and its key lie.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificatePaths {
    /// PEM chain.
    pub certificate: PathBuf,
    /// PEM key, readable by its owner only.
    pub key: PathBuf,
}

impl CertificatePaths {
    /// `<dir>/<stem>.crt` and `<dir>/<stem>.key`.
    #[must_use]
    pub fn new(directory: &Path, stem: &str) -> Self {
        Self { certificate: directory.join(format!("{stem}.crt")), key: directory.join(format!("{stem}.key")) }
    }
}

/// The names in every master's certificate by which a client calls its own machine.
pub const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// What a certificate shall say.
#[derive(Debug, Clone)]
pub struct Subject {
    /// Common name: the user.
    pub name: String,
    /// Organization: the group.
    pub group: &'static str,
    /// DNS names and IP addresses under which it serves.
    pub alternative_names: Vec<String>,
}

impl Subject {
    /// A master that is reached under the given names and addresses, and by
    /// Pods as the Service `kubernetes`: at its usual address, if another one is
    /// not given. Through an SSH tunnel it is reached under the [`LOOPBACK_NAMES`].
    #[must_use]
    pub fn master(id: u64, alternative_names: &[String]) -> Self {
        let service =
            ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];
        let mut names: Vec<String> = [MASTER_SERVER_NAME].into_iter().chain(service).map(str::to_owned).collect();
        names.extend(ServicesConfig::default().api_address());
        names.extend(LOOPBACK_NAMES.map(str::to_owned));
        names.extend(alternative_names.iter().filter(|name| !names.contains(name)).cloned().collect::<Vec<_>>());
        Self { name: format!("barque:master:{id}"), group: "system:masters", alternative_names: names }
    }

    /// The agent of one node.
    #[must_use]
    pub fn node(name: &str, alternative_names: &[String]) -> Self {
        let mut names = vec![name.to_owned()];
        names.extend_from_slice(alternative_names);
        Self { name: format!("system:node:{name}"), group: "system:nodes", alternative_names: names }
    }

    /// A process that poses as the nodes `<prefix>-<n>`.
    #[must_use]
    pub fn node_group(prefix: &str, alternative_names: &[String]) -> Self {
        Self {
            name: format!("system:node-group:{prefix}"),
            group: "system:nodes",
            alternative_names: alternative_names.to_vec(),
        }
    }

    /// A master towards extension API servers.
    #[must_use]
    pub fn front_proxy() -> Self {
        Self { name: FRONT_PROXY.into(), group: "system:masters", alternative_names: Vec::new() }
    }

    /// Of a certificate that was issued here before. A master's gains the [`LOOPBACK_NAMES`].
    #[must_use]
    pub fn again(old: &Inspected) -> Option<Self> {
        let group = ["system:masters", "system:nodes"].into_iter().find(|group| *group == old.organization)?;
        let mut alternative_names = old.names.clone();
        // A witness is in the masters' group too, but lacks their shared name.
        if group == "system:masters" && old.names.iter().any(|name| name == MASTER_SERVER_NAME) {
            let loopback = LOOPBACK_NAMES.map(str::to_owned);
            alternative_names.extend(loopback.into_iter().filter(|name| !old.names.contains(name)));
        }
        Some(Self { name: old.name.clone(), group, alternative_names })
    }

    /// An administrator.
    #[must_use]
    pub fn administrator() -> Self {
        Self { name: "barque-admin".into(), group: "system:masters", alternative_names: Vec::new() }
    }
}

/// Begins the organization of an authority that has replaced another one; the
/// id of its cluster follows.
const OF_CLUSTER: &str = "barque:cluster:";

/// The cluster's id. The authority is what all members have in common before
/// they have met, so the id is made from its certificate. An authority that
/// came later says whose it is: a master without data knows nothing else.
#[must_use]
pub fn cluster_id(authority_pem: &str) -> String {
    // Of several authorities the first signs.
    let told = inspect::first(authority_pem).map(|found| found.organization).unwrap_or_default();
    if let Some(id) = told.strip_prefix(OF_CLUSTER) {
        return id.to_owned();
    }
    let digest = Sha256::digest(first_certificate(authority_pem).trim());
    let head = u64::from_be_bytes(digest[..8].try_into().expect("a SHA-256 digest has 32 bytes"));
    format!("{head:016x}")
}

/// Reads certificates as they are, line ends included, because [`cluster_id`] is a hash of that text.
/// A file that PEM parsers cannot read as it is, such as one with a byte-order mark, is decoded as text.
///
/// # Errors
/// When it cannot be read or is not text.
pub fn read_pem(path: &Path) -> Result<String, FileError> {
    let is_plain = |pem: &String| pem.contains("-----BEGIN CERTIFICATE-----") && !pem.contains("\u{feff}-----");
    std::fs::read_to_string(path).ok().filter(is_plain).map_or_else(|| files::read_text(path), Ok)
}

/// The authority, able to sign.
pub struct Authority {
    signer: Signer,
    /// Its certificate as PEM.
    pub certificate_pem: String,
}

impl Authority {
    /// Opens the authority in a directory, or founds a new one there.
    ///
    /// # Errors
    /// When files cannot be read or written, or hold something else.
    pub fn open_or_create(directory: &Path, now: Timestamp) -> Result<Self, PkiError> {
        let paths = CertificatePaths::new(directory, "ca");
        if !paths.certificate.exists() {
            files::create_dir(directory)?;
            let (certificate, key) = new_authority("barque-ca", None, now).map_err(|source| error("ca", source))?;
            files::write_secret(&paths.key, key.as_bytes())?;
            files::write(&paths.certificate, certificate.as_bytes())?;
        }
        let accounts = directory.join(SERVICE_ACCOUNT_KEY);
        if !accounts.exists() {
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                .map_err(|source| error("service accounts", source))?;
            files::write_secret(&accounts, key.serialize_pem().as_bytes())?;
        }
        Self::open(&paths.certificate, &paths.key)
    }

    /// Opens an authority from its files.
    ///
    /// # Errors
    /// When files cannot be read, or hold something else.
    pub fn open(certificate: &Path, key: &Path) -> Result<Self, PkiError> {
        let certificate_pem = read_pem(certificate)?;
        let key = KeyPair::from_pem(&files::read_text(key)?).map_err(|source| error("ca", source))?;
        let own = inspect::certificates(&certificate_pem);
        let Some(first) = own.first().filter(|first| inspect::has_key(first, key.der_bytes())) else {
            return Err(PkiError::OtherKey { path: certificate.to_owned() });
        };
        let signer = Signer::new(first, key).map_err(|source| error("ca", source))?;
        Ok(Self { signer, certificate_pem })
    }

    /// Signs a certificate request (PEM): its key, with a subject that we
    /// choose.
    ///
    /// # Errors
    /// When the request is not valid, or a name cannot be in a certificate.
    pub fn sign(&self, request: &str, subject: &Subject, now: Timestamp) -> Result<String, PkiError> {
        let sign = || -> Result<String, rcgen::Error> {
            let request = CertificateSigningRequestParams::from_pem(request)?;
            self.signer.sign(leaf(subject, now)?, &request.public_key, None)
        };
        sign().map_err(|source| error(&subject.name, source))
    }

    /// Signs a certificate request (PEM) with the subject that it names.
    ///
    /// # Errors
    /// When the request is not valid, or says what cannot be certified.
    pub fn sign_as_asked(&self, request: &str, wish: &Wish, now: Timestamp) -> Result<String, PkiError> {
        asked::certify(&self.signer, request, wish, now).map_err(|source| error("certificate request", source))
    }

    /// Makes sure that a certificate with the subject's names, signed by this
    /// authority and not yet due for renewal, lies at the paths.
    ///
    /// # Errors
    /// When it cannot be signed or written.
    pub fn ensure(&self, paths: &CertificatePaths, subject: &Subject, now: Timestamp) -> Result<(), PkiError> {
        if paths.certificate.exists() && paths.key.exists() {
            let text = read_pem(&paths.certificate)?;
            // One of the former authority is soon trusted no longer.
            if inspect::first(&text).is_some_and(|held| {
                !held.is_due(now) && subject.alternative_names.iter().all(|name| held.names.contains(name))
            }) && inspect::is_signed_by_first(&text, &self.certificate_pem, now)
            {
                return self.reissue_if_outdated(paths, &text, now);
            }
        }
        let (certificate, key) = self.issue(subject, now).map_err(|source| error(&subject.name, source))?;
        if let Some(directory) = paths.key.parent() {
            files::create_dir(directory)?;
        }
        files::write_secret(&paths.key, key.as_bytes())?;
        files::write(&paths.certificate, certificate.as_bytes())?;
        Ok(())
    }

    /// Replaces the certificate `held` (PEM) if it [`is_outdated`]. The key stays, so the two files match
    /// at every moment, and a revocation still covers both certificates.
    pub(crate) fn reissue_if_outdated(
        &self,
        paths: &CertificatePaths,
        held: &str,
        now: Timestamp,
    ) -> Result<(), PkiError> {
        let outdated = inspect::certificates(held).into_iter().next().filter(is_outdated);
        let Some(old) = outdated.as_ref().and_then(Inspected::of) else { return Ok(()) };
        let subject = Subject::again(&old).ok_or_else(|| PkiError::Foreign(old.name.clone()))?;
        let key = files::read_text(&paths.key)?;
        let (certificate, _) = self.reissue(Some(&key), &subject, now)?;
        Ok(files::write(&paths.certificate, certificate.as_bytes())?)
    }

    /// Replaces a certificate and its key by new ones that say the same.
    ///
    /// # Errors
    /// When it cannot be signed or written, or says what is not issued here.
    pub fn renew(&self, paths: &CertificatePaths, old: &Inspected, now: Timestamp) -> Result<(), PkiError> {
        let subject = Subject::again(old).ok_or_else(|| PkiError::Foreign(old.name.clone()))?;
        let (certificate, key) = self.issue(&subject, now).map_err(|source| error(&subject.name, source))?;
        files::write_secret(&paths.key, key.as_bytes())?;
        files::write(&paths.certificate, certificate.as_bytes())?;
        Ok(())
    }

    /// A new certificate for a key, or else for a new key. Returns both as PEM.
    ///
    /// # Errors
    /// When the key cannot be read, or the certificate cannot be signed.
    pub fn reissue(&self, key: Option<&str>, subject: &Subject, now: Timestamp) -> Result<(String, String), PkiError> {
        let issue = || -> Result<(String, String), rcgen::Error> {
            let Some(key) = key else { return self.issue(subject, now) };
            Ok((self.signer.sign(leaf(subject, now)?, &KeyPair::from_pem(key)?, None)?, key.to_owned()))
        };
        issue().map_err(|source| error(&subject.name, source))
    }

    fn issue(&self, subject: &Subject, now: Timestamp) -> Result<(String, String), rcgen::Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        Ok((self.signer.sign(leaf(subject, now)?, &key, None)?, key.serialize_pem()))
    }
}

/// What a certificate that is no authority's says.
fn leaf(subject: &Subject, now: Timestamp) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(subject.alternative_names.clone())?;
    params.distinguished_name = distinguished_name(&subject.name, Some(subject.group));
    set_validity(&mut params, now, 0, LEAF_DAYS);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    Ok(params)
}

/// A new key, and a request (both PEM) to have it certified.
///
/// # Errors
/// When no key can be made.
pub fn new_request() -> Result<(String, String), PkiError> {
    let make = || -> Result<(String, String), rcgen::Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name("barque-join", None);
        Ok((key.serialize_pem(), params.serialize_request(&key)?.pem()?))
    };
    make().map_err(|source| error("barque-join", source))
}

/// As [`new_request`], with what the certificate shall say in it, for whoever
/// is to approve it.
///
/// # Errors
/// When no key can be made, or a name cannot be in a certificate.
pub fn request_for(subject: &Subject) -> Result<(String, String), PkiError> {
    key_and_request(&subject.name, subject.group, &subject.alternative_names)
}

/// As [`request_for`], for a user in any one group.
///
/// # Errors
/// When no key can be made.
pub fn request_for_user(name: &str, group: &str) -> Result<(String, String), PkiError> {
    key_and_request(name, group, &[])
}

/// A request to have an existing key (PEM) certified again.
pub fn request_with(key: &str, subject: &Subject) -> Result<String, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(&subject.name, Some(subject.group));
    KeyPair::from_pem(key)
        .and_then(|key| params.serialize_request(&key)?.pem())
        .map_err(|source| error(&subject.name, source))
}

fn key_and_request(name: &str, group: &str, alternative_names: &[String]) -> Result<(String, String), PkiError> {
    let make = || -> Result<(String, String), rcgen::Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(alternative_names.to_vec())?;
        params.distinguished_name = distinguished_name(name, Some(group));
        Ok((key.serialize_pem(), params.serialize_request(&key)?.pem()?))
    };
    make().map_err(|source| error(name, source))
}

/// Whether a certificate request (PEM) asks for exactly that subject: what
/// somebody approved must be what is signed.
#[must_use]
pub fn asks_for(request: &str, subject: &Subject) -> bool {
    let Ok(asked) = CertificateSigningRequestParams::from_pem(request) else { return false };
    let Ok(wanted) = CertificateParams::new(subject.alternative_names.clone()) else { return false };
    asked.params.distinguished_name == distinguished_name(&subject.name, Some(subject.group))
        && asked.params.subject_alt_names == wanted.subject_alt_names
}

/// Whether a certificate request (PEM) is valid: signed by its own key.
///
/// # Errors
/// What is wrong with it.
pub fn check_request(request: &str) -> Result<(), PkiError> {
    CertificateSigningRequestParams::from_pem(request).map(drop).map_err(|source| error("barque-join", source))
}

fn new_authority(name: &str, of: Option<&str>, now: Timestamp) -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(name, of);
    set_validity(&mut params, now, CA_YEARS, 0);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    let certificate = params.self_signed(&key)?;
    Ok((certificate.pem(), key.serialize_pem()))
}

fn distinguished_name(name: &str, organization: Option<&str>) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    if let Some(organization) = organization {
        distinguished.push(DnType::OrganizationName, organization);
    }
    distinguished
}

/// From yesterday (clocks differ) until the given time from now.
fn set_validity(params: &mut CertificateParams, now: Timestamp, years: i32, days: i32) {
    let today = now.to_zoned(TimeZone::UTC).date();
    let from = today.saturating_sub(1.day());
    let until = today.saturating_add(years.years().days(days));
    let date = |d: barque_model::k8s_openapi::jiff::civil::Date| {
        rcgen::date_time_ymd(i32::from(d.year()), d.month().unsigned_abs(), d.day().unsigned_abs())
    };
    params.not_before = date(from);
    params.not_after = date(until);
}

fn error(subject: &str, source: rcgen::Error) -> PkiError {
    PkiError::Certificate { subject: subject.to_owned(), source }
}

/// Begins to replace the authority in a directory: makes the next one, and a
/// bundle in which both are trusted. The old one still signs. Gives the next one's
/// certificate, which stays the same however often this is done.
///
/// # Errors
/// When a later step was taken already, or files cannot be read or written.
pub fn prepare_next(directory: &Path, now: Timestamp) -> Result<String, PkiError> {
    let trusted = read_pem(&directory.join("ca.crt"))?;
    if next_authority(directory).is_none() && inspect::certificates(&trusted).len() > 1 {
        return Err(PkiError::Step("a CA rotation is already in progress: continue with `switch` or `finish`"));
    }
    prepare_anew(directory, now)
}

/// As [`prepare_next`], also over a rotation that cannot go on, such as one that a restore has cut short.
/// Its CAs stay trusted until this rotation finishes.
///
/// # Errors
/// When files cannot be read or written.
pub fn prepare_anew(directory: &Path, now: Timestamp) -> Result<String, PkiError> {
    let old = read_pem(&directory.join("ca.crt"))?;
    let (certificate, key) = match next_authority(directory) {
        Some(begun) => begun,
        None => {
            let name = format!("barque-ca-{}", now.strftime("%Y%m%d%H%M%S"));
            let of = format!("{OF_CLUSTER}{}", cluster_id(&old));
            new_authority(&name, Some(&of), now).map_err(|source| error(&name, source))?
        }
    };
    take_next(directory, &certificate, &key)?;
    Ok(certificate)
}

/// Certificate and key (PEM) of the next authority in a directory, if there is one.
#[must_use]
pub fn next_authority(directory: &Path) -> Option<(String, String)> {
    let next = CertificatePaths::new(directory, "ca-next");
    let certificate = read_pem(&next.certificate).ok()?;
    let key = files::read_text(&next.key).ok()?;
    // It may be left over from a switch that was cut off.
    (!signs(directory, &certificate)).then_some((certificate, key))
}

/// Whether an authority (PEM) signs in a directory.
#[must_use]
pub fn signs(directory: &Path, certificate: &str) -> bool {
    let paths = CertificatePaths::new(directory, "ca");
    Authority::open(&paths.certificate, &paths.key)
        .is_ok_and(|authority| inspect::first(&authority.certificate_pem) == inspect::first(certificate))
}

/// Puts the next authority into a directory, as [`prepare_next`] does with one
/// that it has made.
///
/// # Errors
/// When files cannot be read or written.
pub fn take_next(directory: &Path, certificate: &str, key: &str) -> Result<(), PkiError> {
    let (paths, next) = (CertificatePaths::new(directory, "ca"), CertificatePaths::new(directory, "ca-next"));
    if next_authority(directory).is_none_or(|(held, _)| held != certificate) {
        files::write_secret(&next.key, key.as_bytes())?;
        files::write(&next.certificate, certificate.as_bytes())?;
    }
    let trusted = read_pem(&paths.certificate)?;
    // An agent on the same machine may have heard of it before.
    if inspect::first(certificate).is_none_or(|next| !inspect::all(&trusted).contains(&next)) {
        files::write(&paths.certificate, bundle(&trusted, certificate).as_bytes())?;
    }
    Ok(())
}

/// Undoes [`take_next`]. A master that has joined meanwhile trusts the next CA without having its files.
pub fn drop_next(directory: &Path, certificate: &str) -> Result<(), PkiError> {
    if signs(directory, certificate) {
        return Err(PkiError::Step("the next CA signs already"));
    }
    let (trusted, next) = (directory.join("ca.crt"), CertificatePaths::new(directory, "ca-next"));
    let rest = read_pem(&trusted)?.replace(certificate.trim(), "");
    // First, so that an interrupted call can be repeated.
    files::write(&trusted, format!("{}\n", rest.trim()).as_bytes())?;
    if next_authority(directory).is_some_and(|(held, _)| held.trim() == certificate.trim()) {
        files::remove(&next.key)?;
        files::remove(&next.certificate)?;
    }
    Ok(())
}

/// Lets the next authority sign. The old one is still trusted.
///
/// # Errors
/// When there is no next one, or files cannot be read or written.
pub fn switch_to_next(directory: &Path) -> Result<(), PkiError> {
    let (paths, next) = (CertificatePaths::new(directory, "ca"), CertificatePaths::new(directory, "ca-next"));
    let Some((new, key)) = next_authority(directory) else {
        return Err(PkiError::Step("no CA rotation is in progress: begin with `prepare`"));
    };
    let old = read_pem(&paths.certificate)?;
    let rest = old.replace(new.trim(), "");
    // Until the key is there too, nobody signs: the pair does not fit.
    files::write(&paths.certificate, bundle(&new, &rest).as_bytes())?;
    files::write_secret(&paths.key, key.as_bytes())?;
    files::remove(&next.key)?;
    files::remove(&next.certificate)?;
    Ok(())
}

/// Ends the trust in all authorities but the one that signs.
///
/// # Errors
/// When another one signs yet, or files cannot be read or written.
pub fn forget_former(directory: &Path) -> Result<(), PkiError> {
    if next_authority(directory).is_some() {
        return Err(PkiError::Step("the old CA is still signing: run `switch` first"));
    }
    let certificate = directory.join("ca.crt");
    let both = read_pem(&certificate)?;
    if inspect::certificates(&both).len() < 2 {
        return Err(PkiError::Step("only one CA is trusted: there is nothing to finish"));
    }
    files::write(&certificate, format!("{}\n", first_certificate(&both).trim()).as_bytes())?;
    Ok(())
}

fn bundle(first: &str, second: &str) -> String {
    format!("{}\n{}\n", first.trim(), second.trim())
}

/// The first certificate of a PEM file, as text.
fn first_certificate(pem: &str) -> &str {
    const END: &str = "-----END CERTIFICATE-----";
    pem.find(END).map_or(pem, |at| &pem[..at + END.len()])
}

#[cfg(test)]
mod tests {
    use barque_model::world::World;
    use x509_parser::prelude::{FromDer, X509Certificate};

    use super::*;

    #[test]
    fn a_request_gets_the_subject_that_we_choose_and_keeps_its_key() {
        let directory = tempfile::tempdir().unwrap();
        let now = World::system().now();
        let authority = Authority::open_or_create(directory.path(), now).unwrap();
        let (key, request) = new_request().unwrap();
        check_request(&request).unwrap();
        let pem = authority.sign(&request, &Subject::master(4, &["10.0.0.4".into()]), now).unwrap();
        let (_, parsed) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
        let (_, certificate) = X509Certificate::from_der(&parsed.contents).unwrap();
        let name = certificate.subject().iter_common_name().next().unwrap().as_str().unwrap().to_owned();
        assert_eq!(name, "barque:master:4");
        assert!(!certificate.is_ca());
        let own = KeyPair::from_pem(&key).unwrap();
        assert!(certificate.public_key().raw.ends_with(own.der_bytes()), "another key was certified");
        let damaged = request.replacen('A', "B", 1);
        assert!(damaged == request || check_request(&damaged).is_err());
        assert!(check_request("nonsense").is_err());
    }

    #[test]
    fn a_request_asks_for_one_subject_only() {
        let node = |name: &str, address: &str| Subject::node(name, &[address.to_owned()]);
        let (_, request) = request_for(&node("n1", "10.0.0.9")).unwrap();
        assert!(asks_for(&request, &node("n1", "10.0.0.9")));
        assert!(!asks_for(&request, &node("n2", "10.0.0.9")) && !asks_for(&request, &node("n1", "10.0.0.8")));
        assert!(!asks_for("nonsense", &node("n1", "10.0.0.9")));
    }

    /// Keeps out a moment at which somebody is not trusted who should be.
    #[test]
    fn an_authority_is_replaced_with_overlap() {
        let directory = tempfile::tempdir().unwrap();
        let now = World::system().now();
        let path = directory.path();
        let ca = path.join("ca.crt");
        let open = || Authority::open(&ca, &path.join("ca.key"));
        Authority::open_or_create(path, now).unwrap();
        let paths = CertificatePaths::new(path, "m1");
        open().unwrap().ensure(&paths, &Subject::master(1, &[]), now).unwrap();
        let admin = CertificatePaths::new(path, "admin");
        open().unwrap().ensure(&admin, &Subject::administrator(), now).unwrap();
        let leaf = || std::fs::read_to_string(&paths.certificate).unwrap();
        let trusted = || inspect::all(&std::fs::read_to_string(&ca).unwrap());
        let signs = |leaf: &str| inspect::is_signed_by_first(leaf, &std::fs::read_to_string(&ca).unwrap(), now);
        assert!(matches!(switch_to_next(path), Err(PkiError::Step(_))));
        assert!(matches!(forget_former(path), Err(PkiError::Step(_))));

        let next = prepare_next(path, now).unwrap();
        assert_eq!(prepare_next(path, now).unwrap(), next, "there is one next authority, however often it is made");
        assert!(matches!(forget_former(path), Err(PkiError::Step(_))));
        assert_eq!(trusted().len(), 2);
        assert!(!super::signs(path, &next));
        let (_, key) = next_authority(path).unwrap();
        assert!(signs(&leaf()), "the old one signs");
        let id = cluster_id(&std::fs::read_to_string(&ca).unwrap());

        switch_to_next(path).unwrap();
        assert!(super::signs(path, &next));
        // It was cut off at the end, and is done again.
        take_next(path, &next, &key).unwrap();
        assert!(next_authority(path).is_none());
        assert!(matches!(prepare_next(path, now), Err(PkiError::Step(_))));
        assert_eq!(trusted().len(), 2);
        assert!(!signs(&leaf()), "what the old one has signed is to be renewed");
        let old = inspect::first(&leaf()).unwrap();
        open().unwrap().renew(&paths, &old, now).unwrap();
        assert!(signs(&leaf()));
        assert_eq!(cluster_id(&std::fs::read_to_string(&ca).unwrap()), id, "masters without data know no other name");
        open().unwrap().ensure(&admin, &Subject::administrator(), now).unwrap();
        assert!(signs(&std::fs::read_to_string(&admin.certificate).unwrap()), "new kubeconfigs outlive the old one");

        forget_former(path).unwrap();
        assert_eq!(trusted().len(), 1);
        assert!(signs(&leaf()));
        // A key that does not fit signs nothing.
        std::fs::write(
            path.join("ca.key"),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(),
        )
        .unwrap();
        assert!(matches!(open(), Err(PkiError::OtherKey { .. })));
    }

    #[test]
    fn a_rotation_whose_key_is_lost_begins_again() {
        let (directory, now) = (tempfile::tempdir().unwrap(), World::system().now());
        let path = directory.path();
        let trusted = || inspect::all(&std::fs::read_to_string(path.join("ca.crt")).unwrap()).len();
        Authority::open_or_create(path, now).unwrap();
        prepare_next(path, now).unwrap();
        std::fs::remove_file(path.join("ca-next.key")).unwrap();
        let next = prepare_anew(path, now + std::time::Duration::from_secs(1)).unwrap();
        assert_eq!(trusted(), 3);
        switch_to_next(path).and_then(|()| forget_former(path)).unwrap();
        assert!(super::signs(path, &next) && trusted() == 1);
    }

    #[test]
    fn an_authority_is_kept_and_its_certificates_say_who_is_who() {
        let directory = tempfile::tempdir().unwrap();
        let now = World::system().now();
        let first = Authority::open_or_create(directory.path(), now).unwrap();
        let second = Authority::open_or_create(directory.path(), now).unwrap();
        assert_eq!(first.certificate_pem, second.certificate_pem);

        let paths = CertificatePaths::new(directory.path(), "m1");
        second.ensure(&paths, &Subject::master(7, &["127.0.0.1".into()]), now).unwrap();
        let pem = std::fs::read(&paths.certificate).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(&pem).unwrap();
        let (_, certificate) = X509Certificate::from_der(&pem.contents).unwrap();
        let subject = certificate.subject();
        assert_eq!(subject.iter_common_name().next().unwrap().as_str().unwrap(), "barque:master:7");
        assert_eq!(subject.iter_organization().next().unwrap().as_str().unwrap(), "system:masters");
        assert!(certificate.validity().is_valid());
    }

    /// Keeps out an upgrade that changes a cluster's id.
    #[test]
    fn certificates_keep_their_line_ends_unless_they_have_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let pem = "-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----\r\n";
        for (written, read) in [(pem.to_owned(), pem.to_owned()), (format!("\u{feff}{pem}"), pem.replace('\r', ""))] {
            std::fs::write(file.path(), written).unwrap();
            assert_eq!(read_pem(file.path()).unwrap(), read);
        }
    }
}
