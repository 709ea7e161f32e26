//! Single JSON requests without TLS, to Docker and Nomad. Their command-line clients would add their start-up time.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};

/// Where a server listens.
#[derive(Debug, Clone)]
pub enum Server {
    Unix(PathBuf),
    Tcp(SocketAddr),
}

impl Server {
    /// Sends `request`, such as `GET /info`. Any status but 2xx is an error; a body that is not JSON is null.
    pub async fn call(&self, request: &str, body: Option<Value>) -> Result<Value, String> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let headers = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
        let message = format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
        let response = match self {
            Self::Unix(path) => exchange(UnixStream::connect(path).await, &message).await,
            Self::Tcp(address) => exchange(TcpStream::connect(address).await, &message).await,
        };
        let response = response.map_err(|error| format!("{request}: {error}"))?;
        if !response.starts_with("HTTP/1.0 2") {
            return Err(format!("{request}: {response}"));
        }
        Ok(response.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok()).unwrap_or_default())
    }
}

async fn exchange(
    connected: std::io::Result<impl AsyncRead + AsyncWrite + Unpin>,
    message: &str,
) -> std::io::Result<String> {
    let mut stream = connected?;
    stream.write_all(message.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
