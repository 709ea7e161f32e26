//! The certificates and CA files on which all outbound clients must agree. The tests of the S3 client and of
//! ACME compile this file too.

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

/// A server that responds with 200, and its certificate: self-signed with `CA:TRUE`, as `openssl req -x509` makes it.
pub(crate) async fn server(name: &str) -> (SocketAddr, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()));
    let acceptor = TlsAcceptor::from(Arc::new(tls.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let mut stream = BufReader::new(stream);
            while stream.read_line(&mut String::new()).await.unwrap() > 2 {}
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            let _ = stream.shutdown().await;
        }
    });
    (address, certificate.pem())
}

/// Checks a client, for which `call` sends one request to a URL with a CA file.
pub(crate) async fn check_verification(call: impl AsyncFn(String, PathBuf) -> Result<(), Box<dyn Error>>) {
    let (own, other) = (server("127.0.0.1").await, server("elsewhere.test").await);
    let file = tempfile::NamedTempFile::new().unwrap();
    for (address, pem, expected) in [
        (own.0, own.1.as_str(), "accepted"),
        (own.0, other.1.as_str(), "invalid peer certificate"),
        (other.0, other.1.as_str(), "not valid for name"),
        (own.0, "", "there is no certificate in it"),
        (own.0, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "no usable certificate"),
    ] {
        std::fs::write(file.path(), pem).unwrap();
        let result = call(format!("https://{address}"), file.path().to_owned()).await;
        let outcome = result.map_or_else(|error| barque_process::errors::chain(&*error), |()| "accepted".to_owned());
        assert!(outcome.contains(expected), "expected {expected:?}, got {outcome:?}");
    }
}
