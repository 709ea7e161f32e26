//! Certificates of a test cluster's CA, and gRPC calls made with them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use barque_tests::Cluster;
use barque_tests::kubeconfig::Access;
use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub fn read(path: PathBuf) -> String {
    std::fs::read_to_string(path).unwrap()
}

pub fn subject(name: &str, group: &str, hosts: &[&str]) -> CertificateParams {
    let mut params = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationName, group);
    params
}

/// Whether a TLS client would accept a certificate (PEM) for a host.
pub fn is_valid_for(certificate: &str, host: &str) -> bool {
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
    let parsed = ParsedCertificate::try_from(&der).unwrap();
    rustls::client::verify_server_name(&parsed, &ServerName::try_from(host).unwrap()).is_ok()
}

/// A certificate and its key, PEM.
pub struct Credential {
    pub certificate: String,
    pub key: String,
}

impl Credential {
    /// Signs directly with the CA key, past the masters' checks.
    pub fn issue(cluster: &Cluster, name: &str, group: &str, hosts: &[&str]) -> Self {
        Self::sign(cluster, &subject(name, group, hosts))
    }

    pub fn sign(cluster: &Cluster, params: &CertificateParams) -> Self {
        let ca = Self::load(cluster, "pki/ca");
        let issuer = Issuer::from_ca_cert_pem(&ca.certificate, KeyPair::from_pem(&ca.key).unwrap()).unwrap();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self { certificate: params.signed_by(&key, &issuer).unwrap().pem(), key: key.serialize_pem() }
    }

    pub fn load(cluster: &Cluster, stem: &str) -> Self {
        let file = |extension: &str| read(cluster.dir().join(stem).with_extension(extension));
        Self { certificate: file("crt"), key: file("key") }
    }

    fn resolver(&self) -> Arc<SingleCertAndKey> {
        let chain = vec![CertificateDer::from_pem_slice(self.certificate.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).unwrap();
        Arc::new(CertifiedKey::from_der(chain, key, &default_provider()).unwrap().into())
    }

    pub fn access(&self, cluster: &Cluster) -> Access {
        let mut tls = cluster.access().tls.as_deref().unwrap().clone();
        tls.client_auth_cert_resolver = self.resolver();
        tls.resumption = rustls::client::Resumption::disabled();
        Access { tls: Some(Arc::new(tls)), ..cluster.access().clone() }
    }

    pub fn acceptor(&self) -> TlsAcceptor {
        let builder = rustls::ServerConfig::builder_with_provider(Arc::new(default_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        TlsAcceptor::from(Arc::new(builder.with_cert_resolver(self.resolver())))
    }
}

/// Whether a gRPC call on a local port passes authorization. It may still fail for its content.
pub async fn grpc_admits(access: &Access, address: SocketAddr, method: &str, message: &[u8]) -> bool {
    const PERMISSION_DENIED: &str = "7";
    const UNIMPLEMENTED: &str = "12";
    const UNAUTHENTICATED: &str = "16";
    let mut tls = access.tls.as_deref().unwrap().clone();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let socket = TcpStream::connect(address).await.unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    // With TLS 1.3 a client learns only after the handshake that it was refused.
    let socket = TlsConnector::from(Arc::new(tls)).connect(name, socket).await.unwrap();
    let Ok((mut sender, connection)) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await else {
        return false;
    };
    tokio::spawn(connection);
    let frame = [&[0, 0, 0, 0, u8::try_from(message.len()).unwrap()][..], message].concat();
    let request = http::Request::post(format!("https://localhost/barque.v1.{method}"))
        .header("content-type", "application/grpc")
        .body(Full::new(Bytes::from(frame)));
    let Ok(response) = sender.send_request(request.unwrap()).await else { return false };
    let status = response.headers().get("grpc-status").map(|status| status.to_str().unwrap());
    assert_ne!(status, Some(UNIMPLEMENTED), "{method}");
    !matches!(status, Some(PERMISSION_DENIED | UNAUTHENTICATED))
}
