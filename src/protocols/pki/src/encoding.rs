//! The DER and PEM that rcgen does not write.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::Error;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::asn1_rs::{Any, Sequence, ToDer};
use x509_parser::prelude::FromDer;

/// Characters in a line of PEM.
const LINE: usize = 64;
/// The OID `id-ecPublicKey`, in DER.
const EC_PUBLIC_KEY: &[u8] = &[0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
/// The tag of `parameters` in an `ECPrivateKey` (RFC 5915).
const PARAMETERS: u8 = 0xa0;

/// A private key (PEM) as it goes into a kubeconfig. An EC key in PKCS #8 becomes SEC1 with its named curve,
/// because fabric8 takes every PKCS #8 key for RSA. Any other text is returned as it is.
pub fn kubeconfig_key(key: &str) -> String {
    sec1(key).map_or_else(|| key.to_owned(), |der| pem("EC PRIVATE KEY", &der))
}

/// `None` unless this is a PKCS #8 key on a named curve.
fn sec1(key: &str) -> Option<Vec<u8>> {
    let key = PrivatePkcs8KeyDer::from_pem_slice(key.as_bytes()).ok()?;
    let info = members(key.secret_pkcs8_der()).ok()?;
    let [_, algorithm, wrapped, ..] = info[..] else { return None };
    let algorithm = members(algorithm).ok()?;
    let [EC_PUBLIC_KEY, curve] = algorithm[..] else { return None };
    let header = [PARAMETERS, u8::try_from(curve.len()).ok().filter(|length| *length < 0x80)?];
    let parameters = [header.as_slice(), curve].concat();
    let (_, unwrapped) = Any::from_der(wrapped).ok()?;
    let mut fields = members(unwrapped.data).ok()?;
    fields.retain(|field| field.first() != Some(&PARAMETERS));
    let (version_and_secret, public_key) = fields.split_at_checked(2)?;
    sequence(&[version_and_secret.concat().as_slice(), parameters.as_slice(), public_key.concat().as_slice()]).ok()
}

/// One block of PEM.
pub fn pem(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let lines: Vec<_> = text.as_bytes().chunks(LINE).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

/// The members of a sequence, all in DER.
pub fn members(sequence: &[u8]) -> Result<Vec<&[u8]>, Error> {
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
pub fn sequence(members: &[&[u8]]) -> Result<Vec<u8>, Error> {
    Sequence::new(members.concat().into()).to_der_vec().map_err(|_| Error::CouldNotParseCertificate)
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, PublicKeyData};
    use rustls::pki_types::PrivateSec1KeyDer;

    use super::*;

    #[test]
    fn a_kubeconfigs_key_is_sec1_with_its_curve() {
        let p256 = [0xa0, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07_u8];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let converted = kubeconfig_key(&key.serialize_pem());
        let der = PrivateSec1KeyDer::from_pem_slice(converted.as_bytes()).unwrap();
        assert_eq!(members(der.secret_sec1_der()).unwrap()[2], p256.as_slice());
        assert_eq!(KeyPair::from_pem(&converted).unwrap().der_bytes(), key.der_bytes());

        let ed25519 = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
        for other in [converted, ed25519, pem("PRIVATE KEY", &[0x30, 0]), "no key".to_owned()] {
            assert_eq!(kubeconfig_key(&other), other);
        }
    }
}
