//! What RFC 5280 asks of every end-entity certificate. All of them are signed here.
//!
//! rcgen writes no name in which an attribute occurs twice. But a user has an organization for each group,
//! and a company's CA may have several domain components. So names are copied as DER, and the certificate is signed again.

use rcgen::{CertificateParams, Error, IsCa, Issuer, KeyPair, PublicKeyData, SerialNumber, SigningKey};
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{BitString, ToDer};
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::encoding::{members, pem, sequence};

/// The issuer's position in a `TBSCertificate`.
const ISSUER: usize = 3;
/// The subject's position there.
const SUBJECT: usize = 5;
/// Of each member's and administrator's certificate that 0.4.0 or an earlier release issued.
const RELEASED_LIFETIME_SECONDS: i64 = 366 * 86_400;

/// A CA with its key.
pub struct Signer {
    issuer: Issuer<'static, KeyPair>,
    /// Its subject, in DER.
    name: Vec<u8>,
}

impl Signer {
    pub fn new(ca: &CertificateDer<'_>, key: KeyPair) -> Result<Self, Error> {
        let (_, parsed) = X509Certificate::from_der(ca).map_err(|_| Error::CouldNotParseCertificate)?;
        Ok(Self { issuer: Issuer::from_ca_cert_der(ca, key)?, name: parsed.subject().as_raw().to_vec() })
    }

    /// Returns PEM. A `subject` (DER) replaces that of `params`.
    pub fn sign(
        &self,
        mut params: CertificateParams,
        key: &impl PublicKeyData,
        subject: Option<&[u8]>,
    ) -> Result<String, Error> {
        // rcgen copies it from the CA's certificate.
        params.use_authority_key_identifier_extension = true;
        // This also adds the subject key identifier.
        params.is_ca = IsCa::ExplicitNoCa;
        // The default depends only on the key, which may be certified twice.
        let mut serial = [0_u8; 16];
        let random = rustls::crypto::aws_lc_rs::default_provider().secure_random;
        random.fill(&mut serial).map_err(|_| Error::RingUnspecified)?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));

        let draft = params.signed_by(key, &self.issuer)?;
        let parts = members(draft.der())?;
        let [body, algorithm, _] = parts[..] else { return Err(Error::CouldNotParseCertificate) };
        let mut fields = members(body)?;
        *fields.get_mut(ISSUER).ok_or(Error::CouldNotParseCertificate)? = self.name.as_slice();
        if let Some(subject) = subject {
            *fields.get_mut(SUBJECT).ok_or(Error::CouldNotParseCertificate)? = subject;
        }
        let body = sequence(&fields)?;
        let signature = self.issuer.key().sign(&body)?;
        let signature = BitString::new(0, &signature).to_der_vec().map_err(|_| Error::CouldNotParseCertificate)?;
        Ok(pem("CERTIFICATE", &sequence(&[&body, algorithm, &signature])?))
    }
}

/// Whether an earlier release issued a certificate without the authority key identifier that strict verifiers need.
/// One with another lifetime or group is the user's own, and may say more than a renewal would keep.
pub fn is_outdated(certificate: &CertificateDer<'_>) -> bool {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return false };
    let has_identifier =
        parsed.iter_extensions().any(|it| matches!(it.parsed_extension(), ParsedExtension::AuthorityKeyIdentifier(_)));
    let lifetime = parsed.validity().not_after.timestamp() - parsed.validity().not_before.timestamp();
    let group = parsed.subject().iter_organization().next().and_then(|name| name.as_str().ok());
    !has_identifier && lifetime == RELEASED_LIFETIME_SECONDS && matches!(group, Some("system:masters" | "system:nodes"))
}

/// The extensions that OpenSSL's strict mode misses in a CA. No certificate that it signs can make up for them.
pub fn missing_in_ca(ca: &CertificateDer<'_>) -> Vec<&'static str> {
    let Ok((_, parsed)) = X509Certificate::from_der(ca) else { return Vec::new() };
    let has_identifier =
        parsed.iter_extensions().any(|it| matches!(it.parsed_extension(), ParsedExtension::SubjectKeyIdentifier(_)));
    let needed = [
        ("critical basicConstraints", matches!(parsed.basic_constraints(), Ok(Some(found)) if found.critical)),
        ("keyUsage", matches!(parsed.key_usage(), Ok(Some(_)))),
        ("subjectKeyIdentifier", has_identifier),
    ];
    needed.into_iter().filter_map(|(name, is_present)| (!is_present).then_some(name)).collect()
}
