//! What a server sees of a kubeconfig's settings.

use std::sync::Arc;

use barque_model::world::World;
use barque_pki::{Authority, CertificatePaths, Subject, tls};
use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::transport::TransportError;

const NAME: &str = "api.test";
const TIMEOUT: Duration = Duration::from_secs(30);

/// Responds with what it saw. Its certificate names [`NAME`], but not its address.
struct Echo {
    directory: TempDir,
    url: String,
    pem: tls::Pem,
}

impl Echo {
    async fn start() -> Self {
        tls::install_provider();
        let (directory, now) = (tempfile::tempdir().unwrap(), World::system().now());
        let ca = Authority::open_or_create(directory.path(), now).unwrap();
        let paths = CertificatePaths::new(directory.path(), "server");
        ca.ensure(&paths, &Subject::master(1, &[NAME.to_owned()]), now).unwrap();
        let pem = tls::Pem {
            authority: ca.certificate_pem,
            certificate: files::read_text(&paths.certificate).unwrap(),
            key: files::read_text(&paths.key).unwrap(),
        };
        let mut config = tls::api_server(&pem, None).unwrap();
        config.alpn_protocols.clear();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let session = stream.get_ref().1;
                let mut seen = json!({"sni": session.server_name(), "mtls": session.peer_certificates().is_some()});
                let mut lines = BufReader::new(&mut stream).lines();
                while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                    if let Some((name, value)) = line.split_once(": ") {
                        seen[name] = json!(value);
                    }
                }
                stream.write_all(format!("HTTP/1.1 200 OK\r\n\r\n{seen}").as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
            }
        });
        Self { directory, url, pem }
    }

    fn write(&self, name: &str, content: impl Display) -> PathBuf {
        let path = self.directory.path().join(name);
        files::create_dir(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content.to_string()).unwrap();
        path
    }

    fn kubeconfig(&self, server_name: &str, user: Value) -> PathBuf {
        let cluster = json!({"server": self.url, "certificate-authority": "ca.crt", "tls-server-name": server_name});
        let config = json!({
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
            "clusters": [{"name": "k", "cluster": cluster}],
            "users": [{"name": "u", "user": user}],
        });
        self.write("config", config)
    }

    async fn get(&self, paths: Vec<PathBuf>) -> Result<Value, TransportError> {
        let transport = Context::load(paths, None).unwrap().transport(TIMEOUT).unwrap();
        Ok(transport.send(Method::GET, &self.url, None, None, TIMEOUT).await?.json().await?)
    }
}

#[tokio::test]
async fn tls_server_name_is_sent_and_verified() {
    let echo = Echo::start().await;
    let user = json!({"client-certificate": "server.crt", "client-key": "server.key", "as": "josé"});
    let seen = echo.get(vec![echo.kubeconfig(NAME, user)]).await.unwrap();
    assert_eq!(seen["sni"], NAME);
    assert_eq!(seen["mtls"], true);
    assert_eq!(seen["impersonate-user"], "josé");
    let error = echo.get(vec![echo.kubeconfig("other.test", json!({}))]).await.unwrap_err();
    assert!(error.is_connect() && chain(&error).contains("not valid for name"), "{}", chain(&error));
    // Without a name the address is verified, and a master's certificate has that of loopback.
    assert_eq!(echo.get(vec![echo.kubeconfig("", json!({}))]).await.unwrap()["sni"], Value::Null);
}

#[tokio::test]
async fn exec_plugins_supply_tokens_and_certificates() {
    let echo = Echo::start().await;
    let plugin = |status: Value| {
        let version = "client.authentication.k8s.io/v1";
        let output = echo.write("output", json!({"apiVersion": version, "kind": "ExecCredential", "status": status}));
        let exec = json!({"apiVersion": version, "command": "cat", "args": [output], "provideClusterInfo": true});
        vec![echo.kubeconfig(NAME, json!({"exec": exec}))]
    };
    let seen = echo.get(plugin(json!({"token": "issued"}))).await.unwrap();
    assert_eq!(seen["authorization"], "Bearer issued");
    assert_eq!(seen["mtls"], false);
    let identity = json!({"clientCertificateData": echo.pem.certificate, "clientKeyData": echo.pem.key});
    assert_eq!(echo.get(plugin(identity)).await.unwrap()["mtls"], true);

    let failing = echo.kubeconfig(NAME, json!({"exec": {"command": "false", "args": ["s3cret"]}}));
    let error = Context::load(vec![failing], None).unwrap().transport(TIMEOUT).err().unwrap().to_string();
    assert!(error.contains("the exec plugin failed") && !error.contains("s3cret"), "{error}");
}

#[tokio::test]
async fn listed_files_are_merged_and_paths_are_relative_to_each() {
    let echo = Echo::start().await;
    echo.write("user/token", "first\n");
    let first = echo.write("user/config", "current-context: ''\nusers: [{name: u, user: {tokenFile: token}}]");
    let second = echo.kubeconfig(NAME, json!({"token": "second"}));
    let list = std::env::join_paths([&echo.directory.path().join("missing"), &first, &second]).ok();
    assert_eq!(echo.get(find(None, list.clone())).await.unwrap()["authorization"], "Bearer first");
    assert_eq!(echo.get(find(Some(&second), list)).await.unwrap()["authorization"], "Bearer second");
}

/// Keeps out "there is no kubeconfig" for a user who only lacks sudo. Tests may run as root, whom no mode stops.
#[test]
fn a_kubeconfig_that_may_not_be_read_is_not_called_absent() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (readable, hidden, missing) = (file.path().to_owned(), PathBuf::from("hidden"), file.path().join("missing"));
    let metadata = |path: &Path| -> io::Result<Metadata> {
        if path == hidden { Err(ErrorKind::PermissionDenied.into()) } else { path.metadata() }
    };
    assert_eq!(present(vec![missing, hidden.clone()], metadata), [hidden.as_path()]);
    assert_eq!(present(vec![hidden.clone(), readable], metadata), [file.path()]);
    let denied = files::FileError { action: "read", path: hidden, source: ErrorKind::PermissionDenied.into() };
    assert!(read_problem(&denied.into()).contains("sudo"));
}

#[test]
fn a_parse_error_does_not_quote_the_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "users:\n- name: u\n  user:\n    token: s3cret\n    as: a: b\n").unwrap();
    let error = chain(&Context::load(vec![file.path().to_owned()], None).err().unwrap());
    assert!(error.contains("line 5") && !error.contains("s3cret"), "{error}");
}

#[tokio::test]
async fn static_credentials_win_over_an_auth_provider() {
    let echo = Echo::start().await;
    let provider = json!({"name": "oidc", "config": {"id-token": "stale"}});
    let user = json!({"auth-provider": provider, "token": "static"});
    assert_eq!(echo.get(vec![echo.kubeconfig(NAME, user)]).await.unwrap()["authorization"], "Bearer static");
    let user = json!({"auth-provider": provider, "client-certificate": "server.crt", "client-key": "server.key"});
    let seen = echo.get(vec![echo.kubeconfig(NAME, user)]).await.unwrap();
    assert_eq!(seen["mtls"], true);
    assert_eq!(seen["authorization"], Value::Null);
}

#[tokio::test]
async fn a_token_plugin_runs_once() {
    let echo = Echo::start().await;
    let output = echo.write("output", json!({"kind": "ExecCredential", "status": {"token": "issued"}}));
    let runs = echo.write("runs", "");
    let exec = json!({"command": "sh", "args": ["-c", r#"echo run >> "$1"; cat "$2""#, "plugin", runs, output]});
    let seen = echo.get(vec![echo.kubeconfig(NAME, json!({"exec": exec}))]).await.unwrap();
    assert_eq!(seen["authorization"], "Bearer issued");
    assert_eq!(files::read_text(&runs).unwrap(), "run\n");
}
