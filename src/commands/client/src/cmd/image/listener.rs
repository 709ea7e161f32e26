//! As much of a registry as one `docker push` needs. It takes only requests with its password, and returns no file.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use barque_images::shipped::Digest;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, LOCATION, RANGE, WWW_AUTHENTICATE};
use http::response::Builder;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// The only repository.
pub const REPOSITORY: &str = "barque-ship";
const CONTENT_DIGEST: &str = "docker-content-digest";
const MAX_CONNECTIONS: usize = 32;
const MAX_UPLOADS: usize = 512;
const MAX_MANIFESTS: usize = 64;
const MAX_MANIFEST_BYTES: usize = 4 << 20;
/// Also for a full disk, because Docker would retry a 5xx for a minute.
const NO_ROOM: StatusCode = StatusCode::PAYLOAD_TOO_LARGE;

pub fn digest_of(bytes: &[u8]) -> Digest {
    Digest::of(Sha256::new_with_prefix(bytes))
}

/// A received file. Each clone reads on its own, and blocks.
#[derive(Clone)]
pub struct Spooled {
    file: Arc<File>,
    offset: u64,
    pub size: u64,
}

impl Spooled {
    pub fn new(file: File, size: u64) -> Self {
        Self { file: Arc::new(file), offset: 0, size }
    }
}

impl Read for Spooled {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

#[derive(Default)]
pub struct Received {
    pub files: BTreeMap<Digest, Spooled>,
    pub manifests: Vec<Bytes>,
}

struct Upload {
    /// It has no name, so an interrupted command leaves nothing behind.
    file: tokio::fs::File,
    hash: Sha256,
    size: u64,
}

pub struct Registry {
    /// Of the header, so that the time of a comparison tells nothing.
    authorization: Digest,
    /// The sizes of the files that Docker need not send.
    pub claimed: BTreeMap<Digest, u64>,
    directory: PathBuf,
    /// Notified of each request that has the password.
    pub heard: Notify,
    /// By number. One that has ended, or whose body is arriving, is `None`.
    uploads: Mutex<Vec<Option<Upload>>>,
    pub received: Mutex<Received>,
}

impl Registry {
    /// `login` is `USER:PASSWORD` in base64. Files are kept in `directory`.
    pub fn new(login: &str, claimed: BTreeMap<Digest, u64>, directory: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            authorization: digest_of(format!("Basic {login}").as_bytes()),
            claimed,
            directory,
            heard: Notify::new(),
            uploads: Mutex::default(),
            received: Mutex::default(),
        })
    }

    /// Its connections end when this is dropped.
    pub async fn serve(self: Arc<Self>, listener: &TcpListener) -> io::Result<Infallible> {
        let mut connections = JoinSet::new();
        loop {
            if connections.len() >= MAX_CONNECTIONS {
                let _ = connections.join_next().await;
            }
            let (connection, _) = listener.accept().await?;
            let registry = Arc::clone(&self);
            let service = service_fn(move |request| Arc::clone(&registry).respond(request));
            // An idle connection would keep its place. The timer enables hyper's timeout for request headers.
            connections.spawn(
                http1::Builder::new()
                    .keep_alive(false)
                    .timer(TokioTimer::new())
                    .serve_connection(TokioIo::new(connection), service),
            );
        }
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> http::Result<Response<Empty<Bytes>>> {
        let given = request.headers().get(AUTHORIZATION).map(|value| digest_of(value.as_bytes()));
        let response = if given.as_ref() == Some(&self.authorization) {
            self.heard.notify_one();
            self.route(request).await.unwrap_or_else(status)
        } else {
            status(StatusCode::UNAUTHORIZED).header(WWW_AUTHENTICATE, r#"Basic realm="barque""#)
        };
        response.header("docker-distribution-api-version", "registry/2.0").body(Empty::new())
    }

    async fn route(&self, request: Request<Incoming>) -> Result<Builder, StatusCode> {
        let (head, body) = request.into_parts();
        let path: Vec<&str> = head.uri.path().split('/').collect();
        match (head.method.as_str(), path.as_slice()) {
            ("GET", ["", "v2", ""]) => Ok(status(StatusCode::OK)),
            ("HEAD", ["", "v2", REPOSITORY, "blobs", digest]) => self.describe(digest).ok_or(StatusCode::NOT_FOUND),
            ("POST", ["", "v2", REPOSITORY, "blobs", "uploads", ""]) => self.begin(),
            ("PATCH", ["", "v2", REPOSITORY, "blobs", "uploads", number]) => {
                let (number, upload) = self.append(number, body).await?;
                let response = accepted(number, upload.size);
                self.uploads.lock()[number] = Some(upload);
                Ok(response)
            }
            ("PUT", ["", "v2", REPOSITORY, "blobs", "uploads", number]) => {
                let (_, upload) = self.append(number, body).await?;
                self.finish(upload, head.uri.query().unwrap_or_default()).await
            }
            ("PUT", ["", "v2", REPOSITORY, "manifests", _]) => {
                let json = Limited::new(body, MAX_MANIFEST_BYTES).collect().await.map_err(|_| NO_ROOM)?;
                self.keep_manifest(json.to_bytes())
            }
            _ => Err(StatusCode::NOT_FOUND),
        }
    }

    fn describe(&self, digest: &str) -> Option<Builder> {
        let digest: Digest = digest.parse().ok()?;
        let received = self.received.lock().files.get(&digest).map(|file| file.size);
        let size = received.or_else(|| self.claimed.get(&digest).copied())?;
        Some(stored(StatusCode::OK, &digest).header(CONTENT_LENGTH, size))
    }

    fn begin(&self) -> Result<Builder, StatusCode> {
        let file = tempfile::tempfile_in(&self.directory).map_err(|_| NO_ROOM)?;
        let mut uploads = self.uploads.lock();
        if uploads.len() >= MAX_UPLOADS {
            return Err(NO_ROOM);
        }
        uploads.push(Some(Upload { file: file.into(), hash: Sha256::new(), size: 0 }));
        Ok(accepted(uploads.len() - 1, 0))
    }

    /// Takes the upload out of the list, so that one that fails is gone.
    async fn append(&self, number: &str, mut body: Incoming) -> Result<(usize, Upload), StatusCode> {
        let number: usize = number.parse().map_err(|_| StatusCode::NOT_FOUND)?;
        let mut upload = self.uploads.lock().get_mut(number).and_then(Option::take).ok_or(StatusCode::NOT_FOUND)?;
        while let Some(frame) = body.frame().await {
            let data = frame.map_err(|_| StatusCode::BAD_REQUEST)?.into_data().unwrap_or_default();
            upload.file.write_all(&data).await.map_err(|_| NO_ROOM)?;
            upload.hash.update(&data);
            upload.size += data.len() as u64;
        }
        upload.file.flush().await.map_err(|_| NO_ROOM)?;
        Ok((number, upload))
    }

    async fn finish(&self, upload: Upload, query: &str) -> Result<Builder, StatusCode> {
        let digest = Digest::of(upload.hash);
        let expected = format!("sha256:{digest}");
        if !url::form_urlencoded::parse(query.as_bytes()).any(|(key, value)| key == "digest" && value == expected) {
            return Err(StatusCode::BAD_REQUEST);
        }
        let file = Spooled::new(upload.file.into_std().await, upload.size);
        self.received.lock().files.insert(digest.clone(), file);
        Ok(stored(StatusCode::CREATED, &digest))
    }

    fn keep_manifest(&self, json: Bytes) -> Result<Builder, StatusCode> {
        let (digest, mut received) = (digest_of(&json), self.received.lock());
        if received.manifests.len() >= MAX_MANIFESTS {
            return Err(NO_ROOM);
        }
        if !received.manifests.contains(&json) {
            received.manifests.push(json);
        }
        Ok(stored(StatusCode::CREATED, &digest))
    }
}

fn status(code: StatusCode) -> Builder {
    Response::builder().status(code)
}

fn stored(code: StatusCode, digest: &Digest) -> Builder {
    status(code).header(CONTENT_DIGEST, format!("sha256:{digest}"))
}

fn accepted(number: usize, size: u64) -> Builder {
    status(StatusCode::ACCEPTED)
        .header(LOCATION, format!("/v2/{REPOSITORY}/blobs/uploads/{number}"))
        .header(RANGE, format!("0-{}", size.saturating_sub(1)))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpStream;

    use super::*;

    const LOGIN: &str = "Authorization: Basic right\r\n";

    async fn start() -> (Arc<Registry>, SocketAddr) {
        let registry = Registry::new("right", BTreeMap::from([(digest_of(b"base"), 4)]), std::env::temp_dir());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, serving) = (listener.local_addr().unwrap(), Arc::clone(&registry));
        tokio::spawn(async move { serving.serve(&listener).await });
        (registry, address)
    }

    async fn exchange(address: SocketAddr, request: &str) -> String {
        let (mut stream, mut response) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    fn request(method: &str, path: &str, login: &str, body: &str) -> String {
        format!("{method} /v2/{REPOSITORY}/{path} HTTP/1.1\r\n{login}Content-Length: {}\r\n\r\n{body}", body.len())
    }

    #[tokio::test]
    async fn nothing_is_stored_without_the_password() {
        let (registry, address) = start().await;
        for login in ["", "Authorization: Basic wrong\r\n"] {
            for (method, path) in [("POST", "blobs/uploads/"), ("PUT", "manifests/latest")] {
                let response = exchange(address, &request(method, path, login, "")).await;
                assert!(response.starts_with("HTTP/1.1 401") && response.contains("Basic realm"), "{response}");
            }
        }
        assert!(registry.uploads.lock().is_empty() && registry.received.lock().manifests.is_empty());
        // containerd tries TLS first, and plain HTTP only after such a response.
        assert!(exchange(address, "\x16\x03\x01\x00\x01\x01").await.starts_with("HTTP/"));
    }

    #[tokio::test]
    async fn files_arrive_in_parts_or_whole_and_are_never_returned() {
        let (registry, address) = start().await;
        let blob = |content: &str| format!("blobs/sha256:{}", digest_of(content.as_bytes()));
        let end = |number: u8, content: &str| {
            format!("blobs/uploads/{number}?digest=sha256%3A{}", digest_of(content.as_bytes()))
        };
        for (method, path, body, expected) in [
            ("HEAD", blob("base"), "", "content-length: 4"),
            ("HEAD", blob("abc"), "", " 404 "),
            ("POST", "blobs/uploads/?mount=x".to_owned(), "", "location: /v2/barque-ship/blobs/uploads/0"),
            ("PATCH", "blobs/uploads/0".to_owned(), "ab", "range: 0-1"),
            ("PUT", end(0, "abc"), "c", " 201 "),
            ("HEAD", blob("abc"), "", "content-length: 3"),
            ("GET", blob("abc"), "", " 404 "),
            ("POST", "blobs/uploads/".to_owned(), "", " 202 "),
            ("PUT", end(1, "whole"), "whole", " 201 "),
            ("POST", "blobs/uploads/".to_owned(), "", " 202 "),
            ("PUT", end(2, "other"), "wrong", " 400 "),
            ("PUT", "manifests/latest".to_owned(), "{}", " 201 "),
        ] {
            let response = exchange(address, &request(method, &path, LOGIN, body)).await;
            assert!(response.contains(expected), "{method} {path}: {response}");
        }
        let received = registry.received.lock();
        assert_eq!((received.files.len(), received.manifests.len()), (2, 1));
        assert_eq!(io::read_to_string(received.files[&digest_of(b"abc")].clone()).unwrap(), "abc");
    }
}
