//! A mock webhook and extension API server on the loopback interface. The tests of
//! `barque-apiserver` compile this file too.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::gzip;

/// A server that is its own authority: it echoes bodies, but is silent about
/// `/never`, and describes itself as an extension with `things`.
pub(crate) struct Server {
    pub address: SocketAddr,
    pub bundle: String,
}

pub(crate) async fn server(names: &[&str], is_ca: bool) -> Server {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut params =
        CertificateParams::new(names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>()).expect("good names");
    if is_ca {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    let certificate = params.self_signed(&key).expect("signs");
    let der = CertificateDer::from_pem_slice(certificate.pem().as_bytes()).expect("PEM");
    let key = PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).expect("PEM");
    let mut tls = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![der], key)
        .expect("a pair");
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let service = service_fn(answer);
                let _ = auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    Server { address, bundle: STANDARD.encode(certificate.pem()) }
}

/// What `ext.example.com/v1` is, for those who ask below `/openapi`.
fn described(path: &str) -> Option<Value> {
    let of_v3 = "/openapi/v3/apis/ext.example.com/v1";
    Some(match path {
        "/openapi/v2" => json!({
            "swagger": "2.0",
            "paths": {
                "/apis/ext.example.com/v1/things": {"get": {"schema": {"$ref": "#/definitions/com.example.Thing"}}},
                "/apis/other.example.com/v1/things": {"get": {}},
            },
            "definitions": {"com.example.Thing": {"type": "object"}, "com.example.Other": {"type": "object"}},
        }),
        "/openapi/v3" => json!({"paths": {
            "apis/ext.example.com/v1": {"serverRelativeURL": format!("{of_v3}?hash=7")},
            "apis/other.example.com/v1": {"serverRelativeURL": "/openapi/v3/apis/other.example.com/v1?hash=8"},
        }}),
        _ if path == of_v3 => json!({"openapi": "3.0.0", "components": {"schemas": {"com.example.Thing": {}}}}),
        _ => return None,
    })
}

/// A thousand bytes or so that stand for a million.
pub(crate) fn bomb() -> Vec<u8> {
    gzip(&vec![b' '; 1 << 20])
}

/// Counts as more than one object may decode to.
pub(crate) fn small_maps() -> Value {
    Value::Array(vec![json!({}); 80_000])
}

async fn answer(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    if let Some(document) = described(request.uri().path()) {
        return Ok(Response::new(Full::from(document.to_string())));
    }
    match request.uri().path() {
        "/never" => std::future::pending().await,
        "/bomb" => {
            let response = Response::builder().header("content-encoding", "gzip");
            Ok(response.body(Full::from(bomb())).expect("a response"))
        }
        "/small-maps" => {
            let _ = request.into_body().collect().await;
            Ok(Response::new(Full::from(small_maps().to_string())))
        }
        "/broken" => Ok(Response::builder().status(500).body(Full::from("short and stout")).expect("a response")),
        _ => {
            let body = request.into_body().collect().await.map(|b| b.to_bytes()).unwrap_or_default();
            Ok(Response::new(Full::from(body)))
        }
    }
}
