//! Keys and certificate signing requests for an external CA.

use rcgen::{CertificateParams, DistinguishedName, KeyPair};

use crate::authority::PkiError;

/// A new ECDSA P-256 key, in PEM.
pub fn new_key() -> Result<String, PkiError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .map_err(|source| PkiError::Certificate { subject: "a new key".to_owned(), source })?;
    Ok(key.serialize_pem())
}

/// A request in DER for DNS names, signed with a key in PEM. Its subject is empty, because an ACME CA
/// takes a common name for one more name to certify.
pub fn for_names(key: &str, names: &[String]) -> Result<Vec<u8>, PkiError> {
    let make = || -> Result<Vec<u8>, rcgen::Error> {
        let mut params = CertificateParams::new(names.to_vec())?;
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&KeyPair::from_pem(key)?)?.der().to_vec())
    };
    make().map_err(|source| PkiError::Certificate { subject: names.join(","), source })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateSigningRequestParams, PublicKeyData};

    use super::*;

    #[test]
    fn a_request_has_the_key_and_the_names_but_no_subject() {
        let (key, names) = (new_key().unwrap(), ["*.example.com".to_owned(), "example.com".to_owned()]);
        let request = CertificateSigningRequestParams::from_der(&for_names(&key, &names).unwrap().into()).unwrap();
        assert_eq!(request.public_key.der_bytes(), KeyPair::from_pem(&key).unwrap().der_bytes());
        assert_eq!(request.params.subject_alt_names, CertificateParams::new(names.to_vec()).unwrap().subject_alt_names);
        assert_eq!(request.params.distinguished_name.iter().count(), 0);
        assert!(for_names("no key", &names).is_err());
    }
}
