//! What a master changes in a kubeconfig that Barque wrote: the administrator's
//! certificate, the CA bundle and the list of masters. No I/O.
//!
//! Revocation is by key, and a renewal keeps the key. So no renewal escapes a
//! revocation, even without a quorum, and revoking a kubeconfig revokes its older
//! copies. Only a CA rotation, which may follow a leak, replaces the key.

use barque_model::k8s_openapi::jiff::Timestamp;
use barque_pki::certificates::have_one_in_common;
use barque_pki::inspect::{self, Inspected};
use barque_pki::{Authority, PkiError, Subject, cluster_id, is_outdated, kubeconfig_key};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::document::{CA_DATA, Document, decoded, items};

/// The user entry that Barque writes.
const USER: &str = "barque-admin";
/// Every release has issued its certificate for a year, backdated by a day.
const LIFETIME_SECONDS: i64 = 366 * 86_400;

/// What a master knows.
pub struct Renewal<'a> {
    /// The cluster's CA bundle, PEM. The first CA signs.
    pub trusted: &'a str,
    /// That CA; without it the certificate stays.
    pub signer: Option<&'a Authority>,
    /// The masters' URLs.
    pub masters: &'a [String],
    /// Whether a certificate (PEM) is revoked.
    pub is_revoked: &'a dyn Fn(&str) -> bool,
    /// Whether `is_revoked` is up to date, so that a key may be replaced.
    pub may_rekey: bool,
    /// The time.
    pub now: Timestamp,
}

/// A kubeconfig as it should be.
pub struct Renewed {
    /// Its text.
    pub text: String,
    /// The administrator's certificate in it.
    pub certificate: Inspected,
    /// Whether that is from a CA that no longer signs.
    pub former: bool,
}

/// Each certificate of a bundle, as PEM.
fn split(bundle: &str) -> Vec<&str> {
    const END: &str = "-----END CERTIFICATE-----";
    bundle.split_inclusive(END).filter(|block| block.ends_with(END)).map(str::trim).collect()
}

fn is_administrators(certificate: &Inspected) -> bool {
    let subject = Subject::administrator();
    certificate.name == subject.name
        && certificate.organization == subject.group
        && certificate.not_after.as_second() - certificate.not_before.as_second() == LIFETIME_SECONDS
}

impl Renewal<'_> {
    /// Brings a kubeconfig up to date; `None` if it has no unrevoked credential that Barque wrote.
    ///
    /// A CA that is no longer trusted is known only from the text, and anybody can forge
    /// one. So the text must come from somebody who could read the CA key anyway.
    ///
    /// # Errors
    /// When the certificate cannot be signed.
    pub fn apply(&self, text: &str) -> Result<Option<Renewed>, PkiError> {
        let Some(mut document) = Document::parse(text) else { return Ok(None) };
        let Some((user, mut pem, mut key)) = self.credential(&document.value) else { return Ok(None) };
        let clusters = self.clusters(&document.value);
        let has_signed = |ca: &str| inspect::is_signed_by_first(&pem, ca, self.now);
        let mut former = !has_signed(self.trusted);
        let mut is_trusted = split(self.trusted).into_iter().any(has_signed);
        let mut embedded = clusters.iter().flat_map(|(_, bundle)| split(bundle));
        let is_own = is_trusted || embedded.any(|ca| self.is_own_ca(ca) && has_signed(ca));
        if !is_own {
            return Ok(None);
        }

        let is_due = inspect::first(&pem).is_some_and(|held| held.is_due(self.now))
            || inspect::certificates(&pem).first().is_some_and(is_outdated);
        let is_time = if former { self.may_rekey } else { is_due };
        if let Some(signer) = self.signer.filter(|_| is_time) {
            let kept = (!former).then_some(key.as_str());
            let (certificate, new_key) = signer.reissue(kept, &Subject::administrator(), self.now)?;
            document.set(&format!("/users/{user}/user/client-certificate-data"), &STANDARD.encode(&certificate));
            (pem, key, former, is_trusted) = (certificate, new_key, false, true);
        }
        // Otherwise the embedded CA is the only evidence of who wrote the file.
        if is_trusted {
            document.set(&format!("/users/{user}/user/client-key-data"), &STANDARD.encode(kubeconfig_key(&key)));
            for (index, bundle) in &clusters {
                self.update_cluster(&mut document, *index, bundle);
            }
        }
        Ok(inspect::first(&pem).map(|certificate| Renewed { text: document.text, certificate, former }))
    }

    /// The index of the administrator's entry, its certificate and its key.
    fn credential(&self, config: &Value) -> Option<(usize, String, String)> {
        let index = items(&config["users"]).iter().position(|entry| entry["name"] == USER)?;
        let user = &config["users"][index]["user"];
        let (pem, key) = (decoded(&user["client-certificate-data"])?, decoded(&user["client-key-data"])?);
        let is_valid = is_administrators(&inspect::first(&pem)?) && inspect::is_pair(pem.as_bytes(), key.as_bytes());
        (is_valid && !(self.is_revoked)(&pem)).then_some((index, pem, key))
    }

    /// The index and CA bundle of each entry for this cluster that the administrator's contexts use.
    fn clusters(&self, config: &Value) -> Vec<(usize, String)> {
        let entries = items(&config["clusters"]).iter().enumerate();
        let found = entries.filter_map(|(index, entry)| {
            let mut contexts = items(&config["contexts"]).iter().map(|named| &named["context"]);
            let is_used = contexts.any(|context| context["user"] == USER && context["cluster"] == entry["name"]);
            let bundle = decoded(&entry["cluster"][CA_DATA])?;
            let is_own = split(&bundle).into_iter().any(|ca| self.is_own_ca(ca));
            (is_used && is_own).then_some((index, bundle))
        });
        found.collect()
    }

    /// Whether a CA is this cluster's, or was before a rotation.
    fn is_own_ca(&self, ca: &str) -> bool {
        have_one_in_common(ca, self.trusted) || cluster_id(ca) == cluster_id(self.trusted)
    }

    fn update_cluster(&self, document: &mut Document, index: usize, bundle: &str) {
        let mut wanted = split(self.trusted);
        // Such as a load balancer's.
        wanted.extend(split(bundle).into_iter().filter(|ca| !self.is_own_ca(ca)));
        let wanted = wanted.join("\n") + "\n";
        if inspect::certificates(&wanted) != inspect::certificates(bundle) {
            document.set(&format!("/clusters/{index}/cluster/{CA_DATA}"), &STANDARD.encode(wanted));
        }
        document.set_masters(index, self.masters);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use barque_model::k8s_openapi::jiff::ToSpan;
    use barque_model::world::World;
    use barque_pki::CertificatePaths;

    use super::*;
    use crate::kubeconfig::{self, Endpoint};

    fn open(directory: &Path) -> Authority {
        Authority::open_or_create(directory, World::system().now()).unwrap()
    }

    /// A kubeconfig as Barque writes it, with a comment.
    fn written(directory: &Path, subject: &Subject) -> String {
        let (ca, path) = (open(directory), directory.join("kubeconfig"));
        let user = CertificatePaths::new(directory, &subject.name);
        ca.ensure(&user, subject, World::system().now()).unwrap();
        let endpoint = Endpoint { context: "barque".into(), url: "https://a:1".into() };
        kubeconfig::write(&path, &[endpoint], &ca.certificate_pem, &user).unwrap();
        format!("# mine\n{}", std::fs::read_to_string(path).unwrap())
    }

    fn renewal(ca: &Authority, days: i32) -> Renewal<'_> {
        let now = World::system().now() + (24 * days).hours();
        Renewal {
            trusted: &ca.certificate_pem,
            signer: Some(ca),
            masters: &[],
            is_revoked: &|_| false,
            may_rekey: true,
            now,
        }
    }

    fn field(text: &str, pointer: &str) -> String {
        decoded(Document::parse(text).unwrap().value.pointer(pointer).unwrap()).unwrap()
    }

    const KEY: &str = "/users/0/user/client-key-data";

    #[test]
    fn a_certificate_is_renewed_with_its_key_when_due_or_expired() {
        let directory = tempfile::tempdir().unwrap();
        let (text, ca) = (written(directory.path(), &Subject::administrator()), open(directory.path()));
        assert_eq!(renewal(&ca, 200).apply(&text).unwrap().unwrap().text, text);
        for days in [250, 400, -5] {
            let renewal = Renewal { may_rekey: false, ..renewal(&ca, days) };
            let renewed = renewal.apply(&text).unwrap().unwrap();
            assert!((364..=365).contains(&renewed.certificate.days_left(renewal.now)));
            assert!(renewed.text.starts_with("# mine\n"));
            assert_eq!(field(&renewed.text, KEY), field(&text, KEY));
            assert_eq!(renewal.apply(&renewed.text).unwrap().unwrap().text, renewed.text);
        }
    }

    #[test]
    fn a_pkcs8_key_becomes_sec1_even_without_the_cas_key() {
        let directory = tempfile::tempdir().unwrap();
        let (text, ca) = (written(directory.path(), &Subject::administrator()), open(directory.path()));
        let pkcs8 = std::fs::read_to_string(directory.path().join("barque-admin.key")).unwrap();
        let old = text.replace(&STANDARD.encode(field(&text, KEY)), &STANDARD.encode(pkcs8));
        assert!(field(&text, KEY).contains("BEGIN EC PRIVATE KEY") && old != text);
        assert_eq!(Renewal { signer: None, ..renewal(&ca, 0) }.apply(&old).unwrap().unwrap().text, text);
    }

    #[test]
    fn foreign_and_revoked_credentials_are_left_alone() {
        let (own, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (text, ca) = (written(own.path(), &Subject::administrator()), open(own.path()));
        assert!(Renewal { is_revoked: &|_| true, ..renewal(&ca, 400) }.apply(&text).unwrap().is_none());
        for foreign in [
            written(other.path(), &Subject::administrator()),
            written(own.path(), &Subject { name: "alice".into(), ..Subject::administrator() }),
            text.replace(USER, "renamed"),
            "users: 7".to_owned(),
            "a: [".to_owned(),
        ] {
            assert!(renewal(&ca, 400).apply(&foreign).unwrap().is_none(), "{foreign}");
        }
    }

    #[test]
    fn a_rotation_replaces_key_and_bundle_even_after_it_has_finished() {
        let directory = tempfile::tempdir().unwrap();
        let (path, bundle) = (directory.path(), "/clusters/0/cluster/certificate-authority-data");
        let text = written(path, &Subject::administrator());
        barque_pki::prepare_next(path, World::system().now()).unwrap();
        let prepared = renewal(&open(path), 0).apply(&text).unwrap().unwrap().text;
        assert_eq!((split(&field(&prepared, bundle)).len(), field(&prepared, KEY)), (2, field(&text, KEY)));

        barque_pki::switch_to_next(path).unwrap();
        barque_pki::forget_former(path).unwrap();
        let ca = open(path);
        let waiting = Renewal { may_rekey: false, ..renewal(&ca, 0) }.apply(&text).unwrap().unwrap();
        assert!(waiting.former && waiting.text == text);
        let renewed = renewal(&ca, 0).apply(&text).unwrap().unwrap();
        assert!(!renewed.former && field(&renewed.text, KEY) != field(&text, KEY));
        assert!(field(&renewed.text, KEY).contains("BEGIN EC PRIVATE KEY"));
        assert_eq!(inspect::all(&field(&renewed.text, bundle)), inspect::all(&ca.certificate_pem));
    }
}
