//! Certificates with the subject that their request names.

use barque_model::k8s_openapi::jiff::Timestamp;
use rcgen::{
    CertificateParams, CustomExtension, Error, ExtendedKeyUsagePurpose, KeyUsagePurpose, SubjectPublicKeyInfo,
};
use x509_parser::certification_request::{X509CertificationRequest, X509CertificationRequestInfo};
use x509_parser::cri_attributes::ParsedCriAttribute;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;

use crate::profile::Signer;

/// Clocks differ: certificates for others hold from a little earlier.
const BACKDATED_SECONDS: i64 = 300;
/// Shorter ones hold for as long as was asked for from now on; with the others
/// the time before counts, too.
const SHORT_SECONDS: i64 = 8 * 3_600;
/// Identifier of the extension with alternative names.
const ALTERNATIVE_NAMES: &[u64] = &[2, 5, 29, 17];

/// What a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To show who asks.
    Client,
    /// To show who answers.
    Server,
}

/// What is asked for besides a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wish {
    /// See there.
    pub purpose: Purpose,
    /// Whether the key may encipher others. Only an RSA key can (RFCs 8813 and 8410).
    pub encipherment: bool,
    /// Its life from now on.
    pub seconds: i64,
}

/// Signs a request (PEM): its key, subject and alternative names.
///
/// # Errors
/// When the request is not valid, or has a key of an unknown kind.
pub fn certify(signer: &Signer, request: &str, wish: &Wish, now: Timestamp) -> Result<String, Error> {
    let (_, pem) =
        x509_parser::pem::parse_x509_pem(request.as_bytes()).map_err(|_| Error::CouldNotParseCertificationRequest)?;
    let (_, request) =
        X509CertificationRequest::from_der(&pem.contents).map_err(|_| Error::CouldNotParseCertificationRequest)?;
    request.verify_signature().map_err(|_| Error::InvalidCertificationRequestSignature)?;
    let asked = &request.certification_request_info;
    let mut params = CertificateParams::default();
    params.custom_extensions = alternative_names(asked).into_iter().collect();
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    if wish.encipherment && matches!(asked.subject_pki.parsed(), Ok(PublicKey::RSA(_))) {
        params.key_usages.push(KeyUsagePurpose::KeyEncipherment);
    }
    params.extended_key_usages = vec![match wish.purpose {
        Purpose::Client => ExtendedKeyUsagePurpose::ClientAuth,
        Purpose::Server => ExtendedKeyUsagePurpose::ServerAuth,
    }];
    let time = |seconds: i64| {
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        epoch + std::time::Duration::from_secs((now.as_second() + seconds).unsigned_abs())
    };
    params.not_before = time(-BACKDATED_SECONDS);
    params.not_after = time(wish.seconds - if wish.seconds < SHORT_SECONDS { 0 } else { BACKDATED_SECONDS });
    signer.sign(params, &SubjectPublicKeyInfo::from_der(asked.subject_pki.raw)?, Some(asked.subject.as_raw()))
}

/// The alternative names of a request, as they are written there.
fn alternative_names(asked: &X509CertificationRequestInfo<'_>) -> Option<CustomExtension> {
    let extensions = asked.iter_attributes().find_map(|attribute| match attribute.parsed_attribute() {
        ParsedCriAttribute::ExtensionRequest(request) => Some(&request.extensions),
        _ => None,
    })?;
    let is_wanted = |parsed: &ParsedExtension<'_>| matches!(parsed, ParsedExtension::SubjectAlternativeName(_));
    let names = extensions.iter().find(|extension| is_wanted(extension.parsed_extension()))?;
    let mut extension = CustomExtension::from_oid_content(ALTERNATIVE_NAMES, names.value.to_vec());
    // RFC 5280, section 4.2.1.6.
    extension.set_criticality(asked.subject.iter().next().is_none());
    Some(extension)
}
