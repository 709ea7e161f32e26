//! Authenticating proxies: who shows a certificate of their authority says in
//! headers on whose behalf it asks.
//!
//! Rules: `k8s.io/apiserver/pkg/authentication/request/headerrequest`.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use parking_lot::RwLock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Certificate};

/// Which proxies are believed, and where they say what.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrontProxyOptions {
    /// Common names of their certificates; empty for any.
    pub allowed_names: Vec<String>,
    /// Headers with the user's name; the first that has one counts.
    pub username_headers: Vec<String>,
    /// Headers with the uid; the same.
    pub uid_headers: Vec<String>,
    /// Headers with groups; all of them count.
    pub group_headers: Vec<String>,
    /// Beginnings of headers with what else is known.
    pub extra_prefixes: Vec<String>,
}

impl Default for FrontProxyOptions {
    fn default() -> Self {
        let one = |header: &str| vec![header.to_owned()];
        Self {
            allowed_names: Vec::new(),
            username_headers: one("x-remote-user"),
            uid_headers: one("x-remote-uid"),
            group_headers: one("x-remote-group"),
            extra_prefixes: one("x-remote-extra-"),
        }
    }
}

/// What a client certificate makes of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Standing {
    /// It names a user.
    pub client: bool,
    /// It is a proxy's.
    pub proxy: bool,
}

/// Tells certificates of clients and of proxies apart.
#[derive(Debug)]
pub struct FrontProxy {
    options: FrontProxyOptions,
    clients: RwLock<Arc<dyn ClientCertVerifier>>,
    proxies: Arc<dyn ClientCertVerifier>,
}

/// Whether a chain of certificates, the client's own first, is accepted.
fn accepts(verifier: &dyn ClientCertVerifier, chain: &[CertificateDer<'_>], now: UnixTime) -> bool {
    chain.split_first().is_some_and(|(own, others)| verifier.verify_client_cert(own, others, now).is_ok())
}

fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    parsed.subject().iter_common_name().next()?.as_str().ok().map(ToOwned::to_owned)
}

impl FrontProxy {
    /// With the verifiers of both authorities.
    #[must_use]
    pub fn new(
        options: FrontProxyOptions,
        clients: Arc<dyn ClientCertVerifier>,
        proxies: Arc<dyn ClientCertVerifier>,
    ) -> Self {
        let lower = |list: Vec<String>| list.into_iter().map(|name| name.to_ascii_lowercase()).collect();
        let options = FrontProxyOptions {
            allowed_names: options.allowed_names,
            username_headers: lower(options.username_headers),
            uid_headers: lower(options.uid_headers),
            group_headers: lower(options.group_headers),
            extra_prefixes: lower(options.extra_prefixes),
        };
        Self { options, clients: RwLock::new(clients), proxies }
    }

    fn clients(&self) -> Arc<dyn ClientCertVerifier> {
        Arc::clone(&self.clients.read())
    }

    /// Takes another verifier for clients: the cluster's authority is being
    /// changed.
    pub fn replace_clients(&self, clients: Arc<dyn ClientCertVerifier>) {
        *self.clients.write() = clients;
    }

    /// What the certificates that a connection has shown are good for.
    #[must_use]
    pub fn standing(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Standing {
        let names = &self.options.allowed_names;
        let named = || chain.first().and_then(common_name).is_some_and(|name| names.contains(&name));
        Standing {
            client: accepts(&*self.clients(), chain, now),
            proxy: accepts(&*self.proxies, chain, now) && (names.is_empty() || named()),
        }
    }

    /// Where proxies name the user, in lower case.
    #[must_use]
    pub fn options(&self) -> &FrontProxyOptions {
        &self.options
    }

    /// Takes the headers away, so that nobody behind takes them for true.
    pub fn clear(&self, headers: &mut HeaderMap) {
        let options = &self.options;
        let named = [&options.username_headers, &options.uid_headers, &options.group_headers];
        let claims = |name: &HeaderName| {
            named.iter().any(|list| list.iter().any(|header| header == name.as_str()))
                || options.extra_prefixes.iter().any(|prefix| name.as_str().starts_with(prefix.as_str()))
        };
        let found: Vec<HeaderName> = headers.keys().filter(|name| claims(name)).cloned().collect();
        for name in found {
            headers.remove(name);
        }
    }
}

/// Accepts certificates of either authority; what they are good for is a
/// matter of [`FrontProxy::standing`].
impl ClientCertVerifier for FrontProxy {
    fn offer_client_auth(&self) -> bool {
        true
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // No hint: clients with several certificates choose by themselves.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let as_client = self.clients().verify_client_cert(end_entity, intermediates, now);
        as_client.or_else(|error| self.proxies.verify_client_cert(end_entity, intermediates, now).map_err(|_| error))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients().verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients().verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients().supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::RootCertStore;
    use rustls::server::WebPkiClientVerifier;

    use super::*;

    struct Authority {
        root: CertificateDer<'static>,
        issuer: rcgen::Issuer<'static, rcgen::KeyPair>,
    }

    impl Authority {
        fn new(name: &str) -> Self {
            let mut params = rcgen::CertificateParams::new(Vec::new()).expect("valid");
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
            let root = params.self_signed(&key).expect("signed").der().clone();
            Self { root, issuer: rcgen::Issuer::new(params, key) }
        }

        fn verifier(&self) -> Arc<dyn ClientCertVerifier> {
            let mut roots = RootCertStore::empty();
            roots.add(self.root.clone()).expect("a root");
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().expect("a verifier")
        }

        fn issue(&self, name: &str) -> Vec<CertificateDer<'static>> {
            let mut params = rcgen::CertificateParams::new(Vec::new()).expect("valid");
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
            params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
            vec![params.signed_by(&key, &self.issuer).expect("signed").der().clone()]
        }
    }

    fn now() -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_hours(500_000))
    }

    #[test]
    fn certificates_are_good_for_what_their_authority_vouches_for() {
        let (cluster, front) = (Authority::new("cluster"), Authority::new("front"));
        let proxy = |names: &[&str]| {
            let allowed_names = names.iter().map(|name| (*name).to_owned()).collect();
            let options = FrontProxyOptions { allowed_names, ..FrontProxyOptions::default() };
            FrontProxy::new(options, cluster.verifier(), front.verifier())
        };
        let standing = |chain: &[CertificateDer<'_>], names: &[&str]| {
            let Standing { client, proxy } = proxy(names).standing(chain, now());
            (client, proxy)
        };
        assert_eq!(standing(&cluster.issue("jane"), &[]), (true, false));
        assert_eq!(standing(&front.issue("door"), &[]), (false, true), "a proxy is no user");
        assert_eq!(standing(&front.issue("door"), &["door"]), (false, true));
        assert_eq!(standing(&front.issue("window"), &["door"]), (false, false));
        assert_eq!(standing(&Authority::new("other").issue("door"), &["door"]), (false, false));
        assert_eq!(standing(&[], &[]), (false, false));
        for (chain, accepted) in
            [(cluster.issue("jane"), true), (front.issue("door"), true), (Authority::new("other").issue("x"), false)]
        {
            assert_eq!(proxy(&[]).verify_client_cert(&chain[0], &[], now()).is_ok(), accepted);
        }
    }

    #[test]
    fn the_headers_go_no_further() {
        let any = Authority::new("any").verifier();
        let proxy = FrontProxy::new(FrontProxyOptions::default(), Arc::clone(&any), any);
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-remote-group", "nobody"),
            ("x-remote-group", "devs"),
            ("x-remote-uid", "7"),
            ("x-remote-extra-acme.com%2fproject", "x"),
            ("accept", "*/*"),
        ] {
            headers.append(name.parse::<HeaderName>().expect("a name"), value.parse().expect("a value"));
        }
        headers.insert("x-remote-user", "jane".parse().expect("a value"));
        proxy.clear(&mut headers);
        assert_eq!(headers.keys().map(HeaderName::as_str).collect::<Vec<_>>(), ["accept"]);
    }
}
