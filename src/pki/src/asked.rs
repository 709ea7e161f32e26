//! Certificates with the subject that their request names.
//!
//! rcgen writes no subject in which a field stands twice, and users have an
//! organization for each of their groups. So the subject is taken over as it
//! stands in the request, and the certificate is signed again.

use barque_model::k8s_openapi::jiff::Timestamp;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    CertificateParams, CustomExtension, DistinguishedName, Error, ExtendedKeyUsagePurpose, Issuer, KeyPair,
    KeyUsagePurpose, SigningKey, SubjectPublicKeyInfo,
};
use x509_parser::asn1_rs::{Any, BitString, Sequence, ToDer};
use x509_parser::certification_request::{X509CertificationRequest, X509CertificationRequestInfo};
use x509_parser::cri_attributes::ParsedCriAttribute;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer;

/// Clocks differ: certificates for others hold from a little earlier.
const BACKDATED_SECONDS: i64 = 300;
/// Shorter ones hold for as long as was asked for from now on; with the others
/// the time before counts, too.
const SHORT_SECONDS: i64 = 8 * 3_600;
/// Identifier of the extension with alternative names.
const ALTERNATIVE_NAMES: &[u64] = &[2, 5, 29, 17];
/// Where the subject stands in the part of a certificate that is signed.
const SUBJECT: usize = 5;
/// Characters in a line of PEM.
const LINE: usize = 64;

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
    /// Whether the key may encipher others.
    pub encipherment: bool,
    /// Its life from now on.
    pub seconds: i64,
}

/// Signs a request (PEM): its key, subject and alternative names.
///
/// # Errors
/// When the request is not valid, or has a key of an unknown kind.
pub fn certify(issuer: &Issuer<'_, KeyPair>, request: &str, wish: &Wish, now: Timestamp) -> Result<String, Error> {
    let (_, pem) =
        x509_parser::pem::parse_x509_pem(request.as_bytes()).map_err(|_| Error::CouldNotParseCertificationRequest)?;
    let (_, request) =
        X509CertificationRequest::from_der(&pem.contents).map_err(|_| Error::CouldNotParseCertificationRequest)?;
    request.verify_signature().map_err(|_| Error::InvalidCertificationRequestSignature)?;
    let asked = &request.certification_request_info;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.custom_extensions = alternative_names(asked).into_iter().collect();
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    if wish.encipherment {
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
    let nameless = params.signed_by(&SubjectPublicKeyInfo::from_der(asked.subject_pki.raw)?, issuer)?;
    with_subject(issuer, nameless.der(), asked.subject.as_raw())
}

/// The alternative names of a request, as they are written there.
fn alternative_names(asked: &X509CertificationRequestInfo<'_>) -> Option<CustomExtension> {
    let extensions = asked.iter_attributes().find_map(|attribute| match attribute.parsed_attribute() {
        ParsedCriAttribute::ExtensionRequest(request) => Some(&request.extensions),
        _ => None,
    })?;
    let is_wanted = |parsed: &ParsedExtension<'_>| matches!(parsed, ParsedExtension::SubjectAlternativeName(_));
    let names = extensions.iter().find(|extension| is_wanted(extension.parsed_extension()))?;
    Some(CustomExtension::from_oid_content(ALTERNATIVE_NAMES, names.value.to_vec()))
}

/// A certificate of ours (DER) with another subject, as PEM.
fn with_subject(issuer: &Issuer<'_, KeyPair>, certificate: &[u8], subject: &[u8]) -> Result<String, Error> {
    let parts = members(certificate)?;
    let [body, algorithm, _] = parts[..] else { return Err(Error::CouldNotParseCertificate) };
    let mut fields = members(body)?;
    *fields.get_mut(SUBJECT).ok_or(Error::CouldNotParseCertificate)? = subject;
    let body = sequence(&fields)?;
    let signature = issuer.key().sign(&body)?;
    let signature = BitString::new(0, &signature).to_der_vec().map_err(|_| Error::CouldNotParseCertificate)?;
    let text = STANDARD.encode(sequence(&[&body, algorithm, &signature])?);
    let lines: Vec<_> = text.as_bytes().chunks(LINE).map(String::from_utf8_lossy).collect();
    Ok(format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")))
}

/// The members of a sequence, all in DER.
fn members(sequence: &[u8]) -> Result<Vec<&[u8]>, Error> {
    let (_, whole) = Any::from_der(sequence).map_err(|_| Error::CouldNotParseCertificate)?;
    let (mut rest, mut members) = (whole.data, Vec::new());
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).map_err(|_| Error::CouldNotParseCertificate)?;
        members.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    Ok(members)
}

/// The reverse of [`members`].
fn sequence(members: &[&[u8]]) -> Result<Vec<u8>, Error> {
    Sequence::new(members.concat().into()).to_der_vec().map_err(|_| Error::CouldNotParseCertificate)
}
