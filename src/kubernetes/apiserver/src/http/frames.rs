//! The way of frames from a watch to its connection. Most watches are idle, so it
//! holds no room for frames that are not there; tokio's channel would keep whole
//! blocks of them, however small its bound.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{Stream, StreamExt};
use tokio::sync::oneshot;

/// Frames that wait for a slow reader, besides what the connection buffers.
const CHANNEL_FRAMES: usize = 16;
/// Frames are put together up to this size: with HTTP/2's own head, one TLS record.
const PIECE_BYTES: usize = (16 << 10) - 9;

/// The watch's end.
pub(super) struct Writer {
    pub frames: mpsc::Sender<Bytes>,
    /// Closed when the reader is gone: `frames` tells that only to who sends.
    pub reader: oneshot::Sender<()>,
}

/// The connection's end: the frames one by one.
pub(super) struct Reader {
    frames: mpsc::Receiver<Bytes>,
    _present: oneshot::Receiver<()>,
}

/// Both ends, with room for [`CHANNEL_FRAMES`] between them.
pub(super) fn channel() -> (Writer, Reader) {
    // The sender has one more place of its own.
    let (sender, receiver) = mpsc::channel(CHANNEL_FRAMES - 1);
    let (reader, present) = oneshot::channel();
    (Writer { frames: sender, reader }, Reader { frames: receiver, _present: present })
}

impl Stream for Reader {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.frames.poll_next_unpin(context)
    }
}

/// Frames that wait go as one piece; none waits for others. Over HTTP/2 each
/// piece costs a TLS record and a system call.
pub(super) fn gathered(mut reader: Reader) -> impl Stream<Item = Bytes> {
    let mut left_over: Option<Bytes> = None;
    futures::stream::poll_fn(move |context| {
        let first = if left_over.is_some() { left_over.take() } else { ready!(reader.poll_next_unpin(context)) };
        let Some(first) = first else { return Poll::Ready(None) };
        let mut bytes = first.len();
        let mut parts: Vec<Bytes> = Vec::new();
        while let Ok(frame) = reader.frames.try_recv() {
            bytes += frame.len();
            if bytes > PIECE_BYTES {
                left_over = Some(frame);
                break;
            }
            parts.push(frame);
        }
        if parts.is_empty() {
            return Poll::Ready(Some(first));
        }
        parts.insert(0, first);
        let piece: Vec<u8> = parts.concat();
        Poll::Ready(Some(Bytes::from(piece)))
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn frames_that_wait_go_together_and_large_ones_alone() {
        let (mut writer, reader) = channel();
        let mut pieces = pin!(gathered(reader));
        let mut next = || pieces.next().now_or_never();
        let text = |text: &'static str| Bytes::from(text);
        let large = Bytes::from(vec![b'x'; PIECE_BYTES]);
        writer.frames.try_send(text("a")).expect("room");
        assert_eq!((next(), next()), (Some(Some(text("a"))), None), "one alone does not wait");
        for frame in [text("b"), text("c"), large.clone(), text("d"), text("e")] {
            writer.frames.try_send(frame).expect("room");
        }
        drop(writer);
        for expected in [Some(text("bc")), Some(large), Some(text("de")), None] {
            assert_eq!(next(), Some(expected));
        }
    }

    #[test]
    fn only_so_many_frames_wait() {
        let (mut writer, mut reader) = channel();
        let mut fill = || (0..=CHANNEL_FRAMES).filter(|_| writer.frames.try_send(Bytes::new()).is_ok()).count();
        assert_eq!(fill(), CHANNEL_FRAMES);
        assert!(reader.next().now_or_never().is_some());
        assert_eq!(fill(), 1);
    }

    /// Keeps out: an idle watch that outlives its reader, or ends before.
    #[test]
    fn a_writer_that_sends_nothing_learns_that_the_reader_is_gone() {
        let (writer, reader) = channel();
        let pieces = gathered(reader);
        assert!(!writer.reader.is_closed());
        drop(pieces);
        assert!(writer.reader.is_closed());
    }
}
