//! TLS set-up from certificate files: for serving clients, for serving peers
//! and agents, and for talking to them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_config::TlsConfig;
use barque_process::files::{self, FileError};
use barque_raft_model::tls::master_of;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tonic::transport::{Channel, ClientTlsConfig, Endpoint, Identity};

use crate::authority::{CertificatePaths, MASTER_SERVER_NAME};
use crate::front_proxy::{FrontProxy, FrontProxyOptions};
use crate::handshake::Verifier;

/// Authority, certificate and key, as PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pem {
    /// One authority, or several while they are being changed.
    pub authority: String,
    /// The own chain.
    pub certificate: String,
    /// The own key.
    pub key: String,
}

impl Pem {
    pub(crate) fn read(tls: &TlsConfig) -> Result<Self, TlsError> {
        Ok(Self {
            authority: crate::read_pem(&tls.ca)?,
            certificate: files::read_text(&tls.certificate)?,
            key: files::read_text(&tls.key)?,
        })
    }
}

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// What should be PEM is not.
    #[error("the {what} is not valid PEM")]
    Pem {
        /// Which part.
        what: &'static str,
        /// Why.
        #[source]
        source: rustls::pki_types::pem::Error,
    },
    /// Certificate and key do not fit, or the like.
    #[error("certificate and key cannot be used")]
    Rustls(#[from] rustls::Error),
    /// The authority cannot be used to check clients.
    #[error("invalid CA certificate")]
    Verifier(#[from] rustls::client::VerifierBuilderError),
    /// The trusted authorities are quite others than before.
    #[error("none of these CAs was trusted before: trust the old and the new ones together for a while")]
    OtherAuthorities,
    /// Certificates for peers.
    #[error(transparent)]
    Peers(#[from] barque_raft_model::tls::TlsError),
    /// Whoever has a certificate of the cluster could speak for everybody.
    #[error("auth.requestHeader.ca is the cluster CA: allowedNames must list the proxies")]
    AnybodyIsProxy,
    /// gRPC transport.
    #[error("gRPC transport")]
    Transport(#[from] tonic::transport::Error),
    /// HTTP client.
    #[error("HTTP client")]
    Http(#[from] reqwest::Error),
}

/// Makes aws-lc-rs the process's cryptography. Call once, early.
pub fn install_provider() {
    // Only fails when a provider is installed already, which is as good.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

/// The process's cryptography: aws-lc-rs, unless another was installed.
fn provider() -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
}

fn certificates(pem: &str, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|source| TlsError::Pem { what, source })
}

fn roots(pem: &str) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem, "authority")? {
        roots.add(certificate)?;
    }
    Ok(roots)
}

/// Accepts clients with certificates of an authority (PEM), and those without.
///
/// # Errors
/// When it is none.
pub fn verifier(authority: &str) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(authority)?), provider());
    Ok(builder.allow_unauthenticated().build()?)
}

/// The proxies that are believed when they name users, if there are any.
///
/// # Errors
/// When a file cannot be used, or everybody could be such a proxy.
pub fn front_proxy(config: &barque_config::ServerConfig) -> Result<Option<Arc<FrontProxy>>, TlsError> {
    let Some(headers) = &config.auth.request_header else { return Ok(None) };
    let (own, proxies) = (files::read_text(&config.tls.ca)?, files::read_text(&headers.ca)?);
    if headers.allowed_names.is_empty() {
        let own = certificates(&own, "authority")?;
        if certificates(&proxies, "front proxy CA")?.iter().any(|authority| own.contains(authority)) {
            return Err(TlsError::AnybodyIsProxy);
        }
    }
    let options = FrontProxyOptions {
        allowed_names: headers.allowed_names.clone(),
        username_headers: headers.username_headers.clone(),
        uid_headers: headers.uid_headers.clone(),
        group_headers: headers.group_headers.clone(),
        extra_prefixes: headers.extra_header_prefixes.clone(),
    };
    Ok(Some(Arc::new(FrontProxy::new(options, verifier(&own)?, verifier(&proxies)?))))
}

/// For serving clients: a client certificate is asked for, not demanded. Those
/// of authenticating proxies are accepted as well.
///
/// # Errors
/// When they cannot be used.
pub fn api_server(pem: &Pem, proxy: Option<&Arc<FrontProxy>>) -> Result<ServerConfig, TlsError> {
    let verifier = match proxy {
        Some(proxy) => Arc::clone(proxy) as _,
        None => verifier(&pem.authority)?,
    };
    let key = PrivateKeyDer::from_pem_slice(pem.key.as_bytes());
    let key = key.map_err(|source| TlsError::Pem { what: "key", source })?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates(&pem.certificate, "certificate")?, key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// A channel to the cluster port of a master, connected when first used.
///
/// # Errors
/// When the files cannot be used.
pub fn lazy_channel(address: &str, authority: &Path, client: &CertificatePaths) -> Result<Channel, TlsError> {
    // By subject, because a witness's certificate has none of the masters' names.
    let roots = certificates(&files::read_text(authority)?, "authority")?;
    let verifier =
        Verifier::subject(roots, "a member".to_owned(), |der| master_of(Some(std::slice::from_ref(der))).is_ok());
    let tls = ClientTlsConfig::new()
        .domain_name(MASTER_SERVER_NAME)
        .identity(Identity::from_pem(files::read_text(&client.certificate)?, files::read_text(&client.key)?));
    let endpoint = Endpoint::from_shared(format!("https://{address}"))?
        .connect_timeout(Duration::from_secs(1))
        .tcp_nodelay(true)
        .tls_config_with_verifier(tls, verifier)?;
    Ok(endpoint.connect_lazy())
}

/// An HTTPS client with a client certificate.
///
/// # Errors
/// When the files cannot be used.
#[expect(clippy::disallowed_methods, reason = "talks only to masters")]
pub fn http_client(authority: &Path, client: &CertificatePaths) -> Result<reqwest::Client, TlsError> {
    let verifier = Verifier::control_plane(certificates(&files::read_text(authority)?, "authority")?);
    let tls = https_config(verifier, &files::read_text(&client.certificate)?, &files::read_text(&client.key)?)?;
    Ok(reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .connect_timeout(Duration::from_secs(1))
        .no_proxy()
        .build()?)
}

/// Accepts only the member with this id as a server.
///
/// # Errors
/// When the CA bundle is not PEM.
pub fn member_verifier(authority: &str, id: u64) -> Result<Arc<Verifier>, TlsError> {
    Ok(Verifier::subject(certificates(authority, "authority")?, format!("master {id}"), move |der| {
        master_of(Some(std::slice::from_ref(der))).is_ok_and(|found| found.0 == id)
    }))
}

/// TLS settings for an HTTPS client with a certificate and key (PEM).
///
/// # Errors
/// When they cannot be used.
pub fn https_config(verifier: Arc<Verifier>, certificate: &str, key: &str) -> Result<ClientConfig, TlsError> {
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|source| TlsError::Pem { what: "key", source })?;
    let mut config = verifier.client()?.with_client_auth_cert(certificates(certificate, "certificate")?, key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}
