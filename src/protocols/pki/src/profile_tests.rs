//! Every way to get a certificate gives one that follows RFC 5280, under any CA.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use barque_model::k8s_openapi::jiff::Timestamp;
use barque_model::world::World;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyIdMethod, KeyPair, date_time_ymd,
};
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::certificates::renew_if_due;
use crate::profile::{is_outdated, missing_in_ca};
use crate::{Authority, CertificatePaths, Purpose, Subject, Wish, inspect, new_request};

const WISH: Wish = Wish { purpose: Purpose::Server, encipherment: true, seconds: 600 };

/// The subject's and the authority's key identifier.
fn identifiers(certificate: &X509Certificate<'_>) -> (Option<Vec<u8>>, Option<Vec<u8>>) {
    let mut found = (None, None);
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => found.0 = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(it) => found.1 = it.key_identifier.as_ref().map(|id| id.0.to_vec()),
            _ => {}
        }
    }
    found
}

/// Checks what the CA in a directory issues, and returns what the CA itself lacks.
fn check_issued(directory: &Path) -> Vec<&'static str> {
    let (now, subject) = (World::system().now(), Subject::master(1, &[]));
    let ca = Authority::open_or_create(directory, now).unwrap();
    let ca_der = inspect::certificates(&ca.certificate_pem).remove(0);
    let (_, parsed_ca) = X509Certificate::from_der(&ca_der).unwrap();
    let (key, request) = new_request().unwrap();
    let mut serials = BTreeSet::new();
    for pem in [
        ca.sign(&request, &subject, now).unwrap(),
        ca.sign_as_asked(&request, &WISH, now).unwrap(),
        ca.reissue(Some(&key), &subject, now).unwrap().0,
        ca.reissue(None, &subject, now).unwrap().0,
    ] {
        let der = inspect::certificates(&pem).remove(0);
        let (_, leaf) = X509Certificate::from_der(&der).unwrap();
        assert!(inspect::is_signed(&der, &ca.certificate_pem, now) && !is_outdated(&der));
        assert!(identifiers(&leaf).0.is_some());
        assert_eq!(identifiers(&leaf).1.unwrap(), identifiers(&parsed_ca).0.unwrap());
        assert!(!leaf.key_usage().unwrap().unwrap().value.key_encipherment());
        assert!(serials.insert(leaf.raw_serial().to_vec()));
    }
    missing_in_ca(&ca_der)
}

#[test]
fn certificates_name_the_signing_key_throughout_the_rotation_of_a_users_ca() {
    let directory = tempfile::tempdir().unwrap();
    let (path, key) = (directory.path(), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_identifier_method = KeyIdMethod::PreSpecified(vec![1, 2, 3]);
    // The same attribute twice.
    params.distinguished_name.push(DnType::OrganizationName, "company");
    params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 10]), "branch");
    fs::write(path.join("ca.crt"), params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(path.join("ca.key"), key.serialize_pem()).unwrap();

    assert_eq!(check_issued(path), ["keyUsage"]);
    crate::prepare_next(path, World::system().now()).unwrap();
    assert_eq!(check_issued(path), ["keyUsage"]);
    crate::switch_to_next(path).unwrap();
    assert_eq!(check_issued(path), [""; 0]);
    crate::forget_former(path).unwrap();
    assert_eq!(check_issued(path), [""; 0]);
}

#[test]
fn alternative_names_are_critical_only_without_a_subject() {
    let (directory, now) = (tempfile::tempdir().unwrap(), World::system().now());
    let ca = Authority::open_or_create(directory.path(), now).unwrap();
    for is_empty in [false, true] {
        let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
        if is_empty {
            params.distinguished_name = DistinguishedName::new();
        }
        let request = params
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap();
        let der = inspect::certificates(&ca.sign_as_asked(&request, &WISH, now).unwrap()).remove(0);
        let (_, leaf) = X509Certificate::from_der(&der).unwrap();
        assert_eq!(leaf.subject_alternative_name().unwrap().unwrap().critical, is_empty);
    }
}

#[test]
fn an_earlier_releases_certificate_is_reissued_once_with_its_key() {
    let directory = tempfile::tempdir().unwrap();
    let (path, key) = (directory.path(), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
    let now: Timestamp = "2020-02-01T00:00:00Z".parse().unwrap();
    let ca = Authority::open_or_create(path, now).unwrap();
    let ca_key = KeyPair::from_pem(&fs::read_to_string(path.join("ca.key")).unwrap()).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&ca.certificate_pem, ca_key).unwrap();
    let paths = CertificatePaths::new(path, "own");
    fs::write(&paths.key, key.serialize_pem()).unwrap();

    for (until, by_command) in [(2021, false), (2021, true), (2030, false), (2030, true)] {
        let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::OrganizationName, "system:masters");
        (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(until, 1, 1));
        let old = params.signed_by(&key, &issuer).unwrap().pem();
        fs::write(&paths.certificate, &old).unwrap();
        let pass = || {
            if by_command {
                ca.ensure(&paths, &Subject::administrator(), now).unwrap();
            } else {
                renew_if_due(&paths, &path.join("ca.crt"), now);
            }
            fs::read_to_string(&paths.certificate).unwrap()
        };
        let new = pass();
        assert_eq!(new == old, until == 2030, "only a certificate that the user made stays");
        assert!(inspect::is_pair(new.as_bytes(), key.serialize_pem().as_bytes()));
        assert_eq!(inspect::first(&new).unwrap().names, ["a.example"]);
        assert_eq!(pass(), new);
    }
}

#[test]
fn every_new_key_is_on_p256() {
    let (directory, now) = (tempfile::tempdir().unwrap(), World::system().now());
    let path = directory.path();
    let admin = CertificatePaths { certificate: path.join("admin.crt"), key: path.join("admin.key") };
    Authority::open_or_create(path, now).unwrap().ensure(&admin, &Subject::administrator(), now).unwrap();
    let stored = ["ca.key", "admin.key"].map(|name| std::fs::read_to_string(path.join(name)).unwrap());
    for key in stored.into_iter().chain([crate::request::new_key().unwrap()]) {
        assert_eq!(KeyPair::from_pem(&key).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}
