//! Request bodies: read within a limit and within a time, and never
//! decompressed, so that the limit is one of memory too.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use barque_api::{StatusError, budget};
use barque_pipeline::pipeline::too_large;
use bytes::Bytes;
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, TRANSFER_ENCODING};
use http_body::Frame;
use http_body_util::BodyExt;

use super::pool::Reservation;
use crate::gather::{GatherError, gather};

/// Why a body could not be had.
pub(super) enum BodyError {
    /// The client is told, and may go on using the connection if it can.
    Refused(StatusError),
    /// It did not come in time, or broke off: 408, and the connection ends.
    TimedOut,
}

/// What is read and thrown away of a body that is too large, in multiples of
/// the limit: a client that is still sending does not look at the answer, and
/// an HTTP/2 stream that is reset under it may lose the answer altogether.
const DISCARDED_LIMITS: usize = 4;

/// Longest pause of a client whose body is being thrown away.
const DISCARD_PAUSE: Duration = Duration::from_millis(250);

/// Bytes of a body that nobody has asked for which are read to keep its
/// connection.
const MAX_UNREAD_BYTES: usize = 256 << 10;

/// How many bytes of a body that nobody has asked for are read, and for how long.
pub(super) const UNASKED: (usize, Duration) = (MAX_UNREAD_BYTES, DISCARD_PAUSE);

/// Reads a body to its end for nothing, if that is done within so many bytes and
/// so much time; false if not. In HTTP/1 no other request can follow before, and
/// a client whose connection is closed while it sends never sees the answer.
pub(super) async fn discard(mut body: Body, (mut room, patience): (usize, Duration)) -> bool {
    let reading = async {
        while let Some(frame) = body.frame().await {
            room = room.checked_sub(frame.ok()?.data_ref().map_or(0, Bytes::len))?;
        }
        Some(())
    };
    matches!(tokio::time::timeout(patience, reading).await, Ok(Some(())))
}

/// Upstream does not look at `Content-Encoding`: a plain body passes whatever
/// it says, and a compressed one is a 400 of the decoder. Here that says why.
fn uncompressed(headers: &HeaderMap, bytes: Bytes) -> Result<Bytes, BodyError> {
    const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
    if bytes.starts_with(GZIP_MAGIC) && headers.contains_key(CONTENT_ENCODING) {
        let why = "the body of the request is compressed: send it without a Content-Encoding";
        return Err(BodyError::Refused(StatusError::bad_request(why)));
    }
    Ok(bytes)
}

/// A body that is charged for what has arrived whenever it has to wait for more.
struct Upload<'a> {
    body: &'a mut Body,
    memory: Reservation,
    declared: Option<usize>,
    received: usize,
    charged: usize,
}

impl http_body::Body for Upload<'_> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut *this.body).poll_frame(context);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => this.received += frame.data_ref().map_or(0, Bytes::len),
            Poll::Ready(_) => {}
            Poll::Pending if this.memory.grow(this.received - this.charged) => this.charged = this.received,
            // Only the end of the stream is missing, and there is no memory to wait for it.
            Poll::Pending if this.declared == Some(this.received) => return Poll::Ready(None),
            Poll::Pending => return Poll::Ready(Some(Err(BodyError::Refused(budget::no_memory())))),
        }
        polled.map_err(|_| BodyError::TimedOut)
    }
}

/// Reads a whole body, charging `memory` until it is complete.
pub(super) async fn read(
    headers: &HeaderMap,
    body: Body,
    limit: usize,
    timeout: Duration,
    memory: Reservation,
) -> Result<Bytes, BodyError> {
    let declared = headers
        .get(CONTENT_LENGTH)
        .filter(|_| !headers.contains_key(TRANSFER_ENCODING))
        .and_then(|v| v.to_str().ok())
        .and_then(|v| v.parse::<usize>().ok());
    let mut body = body;
    let reading = async {
        let refusal = if declared.is_none_or(|length| length <= limit) {
            let upload = Upload { body: &mut body, memory, declared, received: 0, charged: 0 };
            match gather(upload, limit).await {
                Ok(bytes) => return uncompressed(headers, bytes),
                Err(GatherError::TooLarge) => too_large(limit),
                Err(GatherError::Broken(BodyError::Refused(error))) => error,
                Err(GatherError::Broken(BodyError::TimedOut)) => return Err(BodyError::TimedOut),
            }
        } else {
            too_large(limit)
        };
        let mut room = limit.saturating_mul(DISCARDED_LIMITS);
        // One that sends nothing (it waits for a 100, say) is answered soon.
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(DISCARD_PAUSE, body.frame()).await {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            let Some(left) = room.checked_sub(bytes) else { break };
            room = left;
        }
        Err(BodyError::Refused(refusal))
    };
    tokio::time::timeout(timeout, reading).await.unwrap_or(Err(BodyError::TimedOut))
}
