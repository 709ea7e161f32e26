//! A mock master for the tests of commands.

use barque_admin::remote::{Remote, RemoteArgs};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

/// A master that gives the same answer to whoever asks; its address.
pub async fn master(code: u16, answer: &Value) -> String {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let (body, end) = (answer.to_string(), "connection: close\r\n\r\n");
    let text = format!("HTTP/1.1 {code} So\r\ncontent-length: {}\r\n{end}{body}", body.len());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = BufReader::new(&mut stream).lines();
            while matches!(head.next_line().await, Ok(Some(line)) if !line.is_empty()) {}
            drop(head);
            // Whoever asked may be gone.
            let _ = stream.write_all(text.as_bytes()).await;
            // Closing with an unread body would reset the connection.
            let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
        }
    });
    address
}

/// A client whose kubeconfig names that server.
pub fn way_to(server: &str) -> Remote {
    barque_pki::tls::install_provider();
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
        "clusters": [{"name": "k", "cluster": {"server": server}}],
        "users": [{"name": "u", "user": {"token": "abc"}}],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), kubeconfig.to_string()).unwrap();
    Remote::open(&RemoteArgs { kubeconfig: Some(file.path().to_owned()), ..RemoteArgs::default() }).unwrap()
}
