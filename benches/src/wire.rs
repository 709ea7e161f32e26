//! HTTP/1.1 as plainly as it goes: one connection, one request at a time, no
//! tasks in between. A load generator that shares a machine with the servers
//! should take as little of it as possible.

use std::io::{self, Write};
use std::pin::Pin;
use std::time::Duration;

use barque_tests::Client;
use barque_tests::client::Stream;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{Instant, Sleep};

/// Bytes in a line of an answer's head; longer ones are not expected.
const MAX_LINE: u64 = 16 << 10;
/// Most bytes read at once.
const READ: usize = 64 << 10;
/// For a whole answer.
const TIMEOUT: Duration = Duration::from_mins(1);

/// An answer.
#[derive(Debug)]
pub struct Answer {
    /// HTTP status.
    pub status: u16,
    /// Bytes of the body.
    pub length: usize,
    /// The body of an answer that is no success.
    pub text: String,
    /// Whether the server takes no more requests on this connection.
    closes: bool,
}

/// A connection, opened with the first request and anew after a failure.
pub struct Wire {
    client: Client,
    headers: String,
    open: Option<Connection<Box<dyn Stream>>>,
    request: Vec<u8>,
    /// One for all requests: putting a timer off takes no lock, registering one does.
    timer: Pin<Box<Sleep>>,
}

/// Where answers come from.
pub struct Connection<S> {
    stream: BufReader<S>,
    line: Vec<u8>,
}

impl Wire {
    /// To where a client leads, with more headers (`name: value\r\n`).
    pub fn new(client: &Client, headers: &str) -> Self {
        let headers = format!("host: {}\r\nuser-agent: barque-bench\r\n{headers}", client.address());
        let timer = Box::pin(tokio::time::sleep(TIMEOUT));
        Self { client: client.clone(), headers, open: None, request: Vec::new(), timer }
    }

    /// One request; `kind` is the content type of the body.
    pub async fn send(&mut self, method: &str, path: &str, kind: &str, body: &[u8]) -> Result<Answer, String> {
        self.compose(method, path, kind, body);
        self.send_composed().await
    }

    /// Sends what [`Wire::compose`] has put together.
    pub async fn send_composed(&mut self) -> Result<Answer, String> {
        let mut connection = match self.open.take() {
            Some(connection) => connection,
            // Boxed, or the state of a handshake would be moved about with every request.
            None => Connection::new(Box::pin(self.client.open()).await.map_err(|error| error.to_string())?),
        };
        self.timer.as_mut().reset(Instant::now() + TIMEOUT);
        let answer = tokio::select! {
            biased;
            () = self.timer.as_mut() => Err("no answer in time".to_owned()),
            answer = connection.exchange(&self.request) => answer.map_err(|error| error.to_string()),
        }?;
        // Now and then a server asks clients to look for another one.
        if !answer.closes {
            self.open = Some(connection);
        }
        Ok(answer)
    }

    /// Gives the connection away, if one is open.
    pub fn take_stream(&mut self) -> Option<Box<dyn Stream>> {
        self.open.take().map(|connection| connection.stream.into_inner())
    }

    /// The request that was put together last.
    pub fn composed(&self) -> &[u8] {
        &self.request
    }

    /// Puts a request together, as for [`Wire::send`].
    pub fn compose(&mut self, method: &str, path: &str, kind: &str, body: &[u8]) {
        self.request.clear();
        let mut add = |part: &str| self.request.extend_from_slice(part.as_bytes());
        for part in [method, " ", path, " HTTP/1.1\r\n", self.headers.as_str()] {
            add(part);
        }
        if !body.is_empty() {
            for part in ["content-type: ", kind, "\r\n"] {
                add(part);
            }
        }
        write!(self.request, "content-length: {}\r\n\r\n", body.len()).expect("a vector takes everything");
        self.request.extend_from_slice(body);
    }
}

impl<S: Stream> Connection<S> {
    async fn exchange(&mut self, request: &[u8]) -> io::Result<Answer> {
        self.stream.write_all(request).await?;
        self.answer().await
    }
}

impl<S: AsyncRead + Unpin> Connection<S> {
    /// On a stream of which nothing is half read.
    pub fn new(stream: S) -> Self {
        Self { stream: BufReader::with_capacity(READ, stream), line: Vec::new() }
    }

    /// Reads the next answer.
    pub async fn answer(&mut self) -> io::Result<Answer> {
        let status = self.line().await?.split(|byte| *byte == b' ').nth(1).and_then(|digits| number(digits, 10));
        let status = status.and_then(|code| u16::try_from(code).ok()).ok_or_else(|| io::Error::other("no status"))?;
        let (mut announced, mut chunked, mut closes) = (None, false, false);
        loop {
            let line = self.line().await?;
            if line.is_empty() {
                break;
            }
            if let Some(value) = field(line, b"content-length:") {
                announced = number(value, 10);
            } else if let Some(value) = field(line, b"transfer-encoding:") {
                chunked = value.eq_ignore_ascii_case(b"chunked");
            } else if let Some(value) = field(line, b"connection:") {
                closes = value.eq_ignore_ascii_case(b"close");
            }
        }
        let keep = status >= 300;
        let mut text = Vec::new();
        let mut length = 0;
        if chunked {
            loop {
                let size = number(self.line().await?, 16).ok_or_else(|| io::Error::other("no size of a chunk"))?;
                self.body(size, keep, &mut text).await?;
                self.line().await?;
                length += size;
                if size == 0 {
                    break;
                }
            }
        } else {
            length = announced.ok_or_else(|| io::Error::other("no length"))?;
            self.body(length, keep, &mut text).await?;
        }
        Ok(Answer { status, length, text: String::from_utf8_lossy(&text).into_owned(), closes })
    }

    /// Reads a line, without its end.
    async fn line(&mut self) -> io::Result<&[u8]> {
        self.line.clear();
        if (&mut self.stream).take(MAX_LINE).read_until(b'\n', &mut self.line).await? == 0 {
            return Err(closed());
        }
        self.line.strip_suffix(b"\r\n").ok_or_else(|| io::Error::other("a line without an end"))
    }

    /// Takes so many bytes, and keeps them if wanted.
    async fn body(&mut self, length: usize, keep: bool, text: &mut Vec<u8>) -> io::Result<()> {
        let mut left = length;
        while left > 0 {
            let read = self.stream.fill_buf().await?;
            if read.is_empty() {
                return Err(closed());
            }
            let taken = left.min(read.len());
            if keep {
                text.extend_from_slice(&read[..taken]);
            }
            self.stream.consume(taken);
            left -= taken;
        }
        Ok(())
    }
}

/// The value in a line of a head that begins with this name, however spelled.
fn field<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let (start, value) = line.split_at_checked(name.len())?;
    start.eq_ignore_ascii_case(name).then(|| value.trim_ascii())
}

fn number(digits: &[u8], radix: u32) -> Option<usize> {
    usize::from_str_radix(std::str::from_utf8(digits).ok()?, radix).ok()
}

fn closed() -> io::Error {
    io::Error::other("the server has closed the connection")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn answers_are_read_however_they_are_spelled_and_cut() {
        const ANSWERS: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}\
            HTTP/1.1 409 Conflict\r\nTransfer-Encoding: chunked\r\n\r\na\r\nit exists \r\n3\r\nnow\r\n0\r\n\r\n\
            HTTP/1.1 201 Created\r\nConnection: Close\r\nContent-Length:1\r\n\r\nx\
            HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nshort";
        for piece in [1, 7, ANSWERS.len()] {
            let (ours, mut theirs) = tokio::io::duplex(piece);
            tokio::spawn(async move { theirs.write_all(ANSWERS.as_bytes()).await });
            let mut connection = Connection::new(Box::new(ours));
            for wanted in [(200, 2, "", false), (409, 13, "it exists now", false), (201, 1, "", true)] {
                let answer = connection.exchange(b"").await.unwrap();
                assert_eq!((answer.status, answer.length, answer.text.as_str(), answer.closes), wanted);
            }
            assert_eq!(connection.exchange(b"").await.unwrap_err().to_string(), closed().to_string());
        }
    }
}
