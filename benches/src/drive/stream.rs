//! A watch that resumes when the server closes it, as an informer's does.

use barque_tests::Client;
use h2::RecvStream;
use http::Method;
use prost::bytes::BytesMut;

use super::codec::{Encoding, Resource};
use super::connection::{Connection, TIMEOUT, chunk};

/// The current revision of a collection.
pub async fn revision(client: &Client, path: &str) -> Result<u64, String> {
    let response = client.get(&format!("{path}?limit=1")).await.map_err(|error| error.to_string())?;
    if response.status == 200 { Ok(response.revision()) } else { Err(response.text()) }
}

/// An open watch.
pub struct Watch {
    connection: Connection,
    path: String,
    revision: u64,
    encoding: Encoding,
    stream: RecvStream,
    buffer: BytesMut,
}

impl Watch {
    /// Watches a collection for changes after a revision.
    pub async fn open(mut connection: Connection, path: &str, revision: u64) -> Result<Self, String> {
        let query = format!("{path}?watch=true&resourceVersion={revision}");
        let (encoding, stream) = connection.start(Method::GET, &query, None).await?;
        Ok(Self { connection, path: path.to_owned(), revision, encoding, stream, buffer: BytesMut::new() })
    }

    /// The next added or modified object. Any other event, or one out of order, is an error.
    pub async fn change<T: Resource>(&mut self) -> Result<T, String> {
        let frame = tokio::time::timeout(TIMEOUT, self.frame()).await.map_err(|error| format!("watch: {error}"))??;
        let unexpected = || format!("unexpected watch event: {}", String::from_utf8_lossy(&frame));
        let object = self.encoding.event::<T>(&frame).ok_or_else(unexpected)?;
        let revision = object.metadata().resource_version.parse::<u64>().ok();
        self.revision = revision.filter(|revision| *revision > self.revision).ok_or_else(unexpected)?;
        Ok(object)
    }

    async fn frame(&mut self) -> Result<BytesMut, String> {
        loop {
            if let Some(length) = self.encoding.frame_length(&self.buffer) {
                return Ok(self.buffer.split_to(length));
            }
            let next = chunk(&mut self.stream).await?;
            if let Some(data) = next {
                self.buffer.extend_from_slice(&data);
            } else {
                let resumed = Self::open(self.connection.clone(), &self.path, self.revision).await?;
                *self = resumed;
            }
        }
    }
}
