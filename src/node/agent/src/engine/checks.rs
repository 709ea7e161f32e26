//! A client for a periodic check of the engine. It keeps its connection, where bollard's opens one for each request.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use bollard::errors::Error;
use bollard::{API_DEFAULT_VERSION, BollardRequest, Docker};
use http::header::HOST;
use http::{HeaderValue, Response, Uri};
use http_body_util::Empty;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::UnixStream;

use super::TIMEOUT_SECONDS;

/// The inode of a socket, and when it last changed.
type SocketId = (u64, i64, i64);

struct Transport {
    socket: PathBuf,
    idle: Mutex<Option<(SocketId, SendRequest<Empty<Bytes>>)>>,
}

/// For requests without a body, one at a time. They name no API version, so they work across an upgrade of the engine.
pub(crate) fn client(socket: &str) -> Docker {
    let socket = PathBuf::from(socket.strip_prefix("unix://").unwrap_or(socket));
    let transport = Arc::new(Transport { socket, idle: Mutex::default() });
    let send = move |request: BollardRequest| Arc::clone(&transport).send(request);
    Docker::connect_with_custom_transport(send, Some("http://docker"), TIMEOUT_SECONDS, API_DEFAULT_VERSION)
        .expect("a custom transport is taken as it is")
}

impl Transport {
    async fn send(self: Arc<Self>, request: BollardRequest) -> Result<Response<Incoming>, Error> {
        // An open connection outlives its socket, but all other calls need that.
        let socket = self.socket.metadata().map(|it| (it.ino(), it.ctime(), it.ctime_nsec()))?;
        let mut kept = self.idle.lock().take().filter(|(id, _)| *id == socket).map(|(_, sender)| sender);
        if let Some(sender) = &mut kept
            && sender.ready().await.is_err()
        {
            kept = None;
        }
        let mut sender = match kept {
            Some(sender) => sender,
            None => self.connect().await?,
        };
        let mut request = request.map(|_| Empty::new());
        *request.uri_mut() = without_version(request.uri()).unwrap_or_default();
        request.headers_mut().insert(HOST, HeaderValue::from_static("docker"));
        let response = sender.send_request(request).await?;
        *self.idle.lock() = Some((socket, sender));
        Ok(response)
    }

    async fn connect(&self) -> Result<SendRequest<Empty<Bytes>>, Error> {
        let (sender, connection) = http1::handshake(TokioIo::new(UnixStream::connect(&self.socket).await?)).await?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// The path and query, without the `/v1.xx` that bollard puts in front for a custom transport.
fn without_version(uri: &Uri) -> Option<Uri> {
    let versioned = uri.path_and_query()?.as_str().strip_prefix("/v")?;
    versioned.get(versioned.find('/')?..)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::UnixListener;

    use super::*;

    /// Accepts one connection, and closes it after so many requests.
    async fn serve(listener: &UnixListener, requests: usize) {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        for _ in 0..requests {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "the connection was not kept");
            }
            assert!(head.starts_with("GET /_ping HTTP/1.1\r\n") && head.contains("host: docker\r\n"), "{head}");
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nOK").await.unwrap();
        }
    }

    #[tokio::test]
    async fn checks_share_a_connection_only_while_its_socket_is_there() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine");
        let (listener, docker) = (UnixListener::bind(&socket).unwrap(), client(socket.to_str().unwrap()));
        let pings = async {
            for _ in 0..3 {
                assert_eq!(docker.ping().await.unwrap(), "OK");
            }
            std::fs::remove_file(&socket).unwrap();
            docker.ping().await.unwrap_err();
        };
        tokio::select! {
            () = pings => {}
            () = serve(&listener, 4) => panic!("a removed socket was used"),
        }
        let listener = UnixListener::bind(&socket).unwrap();
        assert_eq!(tokio::join!(docker.ping(), serve(&listener, 1)).0.unwrap(), "OK");
    }
}
