//! What certificates say: whose they are, how long they hold, who signed them.

use barque_model::hex;
use barque_model::k8s_openapi::jiff::{Timestamp, Unit};
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use sha2::{Digest, Sha256};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Of three parts of a life, so many pass before it is time for renewal.
const PARTS_BEFORE_RENEWAL: i64 = 2;

/// What a certificate says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// Common name.
    pub name: String,
    /// Organization, "" for none.
    pub organization: String,
    /// DNS names and IP addresses.
    pub names: Vec<String>,
    /// Its number.
    pub serial: String,
    /// Since when it holds.
    pub not_before: Timestamp,
    /// Until when.
    pub not_after: Timestamp,
    /// SHA-256 of it, in hexadecimal digits.
    pub fingerprint: String,
}

impl Inspected {
    /// Reads a certificate; `None` if it is none.
    pub fn of(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let subject = certificate.subject();
        let text = |name: Option<&x509_parser::x509::AttributeTypeAndValue<'_>>| {
            name.and_then(|name| name.as_str().ok()).unwrap_or_default().to_owned()
        };
        let names = certificate.subject_alternative_name().ok().flatten();
        let names = names.map(|extension| extension.value.general_names.iter().filter_map(alternative).collect());
        let time = |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).ok();
        Some(Self {
            name: text(subject.iter_common_name().next()),
            organization: text(subject.iter_organization().next()),
            names: names.unwrap_or_default(),
            serial: certificate.raw_serial_as_string(),
            not_before: time(certificate.validity().not_before)?,
            not_after: time(certificate.validity().not_after)?,
            fingerprint: hex::encode(&Sha256::digest(der)),
        })
    }

    /// Whether a handshake at that time accepts its dates.
    pub fn is_valid(&self, now: Timestamp) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }

    /// Whether it is time for a new one. One from the future was issued under a wrong clock.
    pub fn is_due(&self, now: Timestamp) -> bool {
        let life = self.not_after.as_second() - self.not_before.as_second();
        barque_model::clock::is_future(now, self.not_before)
            || now.as_second() >= self.not_before.as_second() + life / 3 * PARTS_BEFORE_RENEWAL
    }

    /// Whole days until it ends; negative if it has ended.
    pub fn days_left(&self, now: Timestamp) -> i64 {
        let left = now.until((Unit::Second, self.not_after)).map_or(0, |span| span.get_seconds());
        left.div_euclid(86_400)
    }
}

fn alternative(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(|octets| std::net::Ipv4Addr::from(octets).to_string()),
            16 => <[u8; 16]>::try_from(*bytes).ok().map(|octets| std::net::Ipv6Addr::from(octets).to_string()),
            _ => None,
        },
        _ => None,
    }
}

/// Whether a certificate is about a public key (raw, as in its key info).
pub fn has_key(certificate: &CertificateDer<'_>, public_key: &[u8]) -> bool {
    X509Certificate::from_der(certificate)
        .is_ok_and(|(_, parsed)| *parsed.public_key().subject_public_key.data == *public_key)
}

/// Whether a certificate request (PEM) is signed with a certificate's key.
pub fn is_request_of(request: &str, certificate: &CertificateDer<'_>) -> bool {
    let verified = rcgen::CertificateSigningRequestParams::from_pem(request);
    verified.is_ok_and(|request| has_key(certificate, rcgen::PublicKeyData::der_bytes(&request.public_key)))
}

/// Whether any CA of a bundle (PEM) signed a certificate directly, whatever its usage and expiry.
pub fn is_issued_by(certificate: &CertificateDer<'_>, bundle: &str) -> bool {
    let Ok((_, issued)) = X509Certificate::from_der(certificate) else { return false };
    certificates(bundle).iter().any(|der| {
        X509Certificate::from_der(der).is_ok_and(|(_, ca)| issued.verify_signature(Some(ca.public_key())).is_ok())
    })
}

/// Whether certificate and key (both PEM) fit.
pub fn is_pair(certificate: &[u8], key: &[u8]) -> bool {
    let (Ok(certificate), Ok(key)) = (std::str::from_utf8(certificate), std::str::from_utf8(key)) else { return false };
    let Ok(key) = rcgen::KeyPair::from_pem(key) else { return false };
    certificates(certificate).first().is_some_and(|first| has_key(first, rcgen::PublicKeyData::der_bytes(&key)))
}

/// The certificates of a PEM file, in order.
pub fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(Result::ok).collect()
}

/// What all certificates of a PEM file say.
pub fn all(pem: &str) -> Vec<Inspected> {
    certificates(pem).iter().filter_map(Inspected::of).collect()
}

/// What the first certificate of a PEM file says.
pub fn first(pem: &str) -> Option<Inspected> {
    certificates(pem).first().and_then(Inspected::of)
}

/// Whether the first authority of a bundle has signed a certificate: it is
/// the one that signs now, others are there so that what they have signed is
/// still believed. What follows the certificate leads to its authority.
pub fn is_signed_by_first(certificate_pem: &str, authorities_pem: &str, now: Timestamp) -> bool {
    let chain = certificates(certificate_pem);
    chain.split_first().is_some_and(|(certificate, between)| leads_to(certificate, between, authorities_pem, now))
}

/// As [`is_signed_by_first`].
pub fn is_signed(certificate: &CertificateDer<'_>, authorities_pem: &str, now: Timestamp) -> bool {
    leads_to(certificate, &[], authorities_pem, now)
}

fn leads_to(
    certificate: &CertificateDer<'_>,
    between: &[CertificateDer<'_>],
    authorities_pem: &str,
    now: Timestamp,
) -> bool {
    let check = || {
        let mut roots = RootCertStore::empty();
        roots.add(certificates(authorities_pem).into_iter().next()?).ok()?;
        let parsed = ParsedCertificate::try_from(certificate).ok()?;
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
        // Whether it has expired is another question.
        let within = Inspected::of(certificate)?;
        let moment = now.clamp(within.not_before, within.not_after).as_second();
        let moment = UnixTime::since_unix_epoch(std::time::Duration::from_secs(moment.unsigned_abs()));
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, between, moment, algorithms).ok()
    };
    check().is_some()
}

#[cfg(test)]
mod tests {
    use barque_model::k8s_openapi::jiff::ToSpan;
    use barque_model::world::World;

    use super::*;
    use crate::authority::{Authority, CertificatePaths, Subject};

    #[test]
    fn a_certificate_says_whose_it_is_and_when_it_is_due() {
        let directory = tempfile::tempdir().unwrap();
        let now = World::system().now();
        let authority = Authority::open_or_create(directory.path(), now).unwrap();
        let paths = CertificatePaths::new(directory.path(), "m1");
        authority.ensure(&paths, &Subject::master(7, &["10.0.0.1".into(), "a.example".into()]), now).unwrap();
        let pem = std::fs::read_to_string(&paths.certificate).unwrap();
        let found = first(&pem).unwrap();
        assert_eq!((found.name.as_str(), found.organization.as_str()), ("barque:master:7", "system:masters"));
        assert!(found.names.contains(&"10.0.0.1".to_owned()) && found.names.contains(&"a.example".to_owned()));
        assert!(crate::LOOPBACK_NAMES.iter().all(|name| found.names.contains(&(*name).to_owned())));
        // An earlier version's master gains them, and a witness does not.
        for (name, count) in [(crate::MASTER_SERVER_NAME, 4), ("witness", 1)] {
            let old = Inspected { names: vec![name.to_owned()], ..first(&pem).unwrap() };
            assert_eq!(Subject::again(&old).unwrap().alternative_names.len(), count, "{name}");
        }
        let key = std::fs::read(&paths.key).unwrap();
        assert!(is_pair(pem.as_bytes(), &key));
        assert!(!is_pair(authority.certificate_pem.as_bytes(), &key) && !is_pair(b"x", b"y"));
        assert!(!found.is_due(now) && found.is_due(now - (24 * 3).hours()));
        let own = crate::request_with(std::str::from_utf8(&key).unwrap(), &Subject::master(7, &[])).unwrap();
        let requests = [own, crate::new_request().unwrap().1];
        assert_eq!(requests.map(|it| is_request_of(&it, &certificates(&pem)[0])), [true, false]);
        assert!(found.is_due(now + (24 * 250).hours()));
        assert!((360..=366).contains(&found.days_left(now)), "{}", found.days_left(now));
        assert!(found.days_left(now + (24 * 400).hours()) < 0);
        assert!(is_signed_by_first(&pem, &authority.certificate_pem, now));
        let other = tempfile::tempdir().unwrap();
        let stranger = Authority::open_or_create(other.path(), now).unwrap();
        assert!(!is_signed_by_first(&pem, &stranger.certificate_pem, now));
        let bundle = format!("{}{}", stranger.certificate_pem, authority.certificate_pem);
        assert!(!is_signed_by_first(&pem, &bundle, now), "the second does not sign any more");
        assert_eq!(all(&bundle).len(), 2);
        assert_eq!(first("no certificate"), None);
    }
}
