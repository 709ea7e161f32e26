//! One encoding for every response: a watch frame contains the object's document, and
//! the document contains it exactly as an item of a list, since both are field 2.

use bytes::Bytes;

use super::wire::{BYTES, Backwards};

/// The length before a watch frame.
const LENGTH_BYTES: usize = 4;
/// Where a frame's event type begins: after the frame's length, a tag and a short length.
const EVENT_AT: usize = LENGTH_BYTES + 2;

/// Tells apart the encodings of one record: in each API version, and as metadata only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::http) struct Variant {
    /// The address of the layout, which is static.
    pub(super) message: usize,
    /// Both versions of `PartialObjectMetadata` have one layout.
    pub(super) is_v1: bool,
}

/// An encoded object.
#[derive(Debug, Clone)]
pub(in crate::http) struct Encoded {
    frame: Bytes,
    /// Distances from the end of the frame.
    document: usize,
    item: (usize, usize),
}

impl Encoded {
    /// From a finished document, in which the item lies between two distances from the end.
    pub(super) fn new(document: Backwards, item: (usize, usize), event: &str) -> Self {
        Self { document: document.written(), item, frame: into_frame(document, event) }
    }

    /// The bytes that it holds.
    pub(super) fn size(&self) -> usize {
        self.frame.len()
    }

    /// As a response of its own.
    pub(in crate::http) fn document(&self) -> Bytes {
        self.frame.slice(self.size() - self.document..)
    }

    /// As an item of a list, with its tag and length.
    pub(in crate::http) fn item(&self) -> &[u8] {
        &self.frame[self.size() - self.item.0..self.size() - self.item.1]
    }

    /// As a watch event: shared if it was encoded for this type of event, or else copied.
    pub(in crate::http) fn into_event(self, event: &str) -> Bytes {
        if self.frame[EVENT_AT..].starts_with(event.as_bytes()) {
            return self.frame;
        }
        watch_frame(event, &self.frame[self.size() - self.document..])
    }
}

/// A frame of a watch: its length in four bytes, then a `WatchEvent` around
/// an object that is encoded as a document of its own.
pub(in crate::http) fn watch_frame(event: &str, document: &[u8]) -> Bytes {
    let mut head = Backwards::with_capacity(32);
    write_head(event, document.len(), &mut head);
    Bytes::from([&head.finish()[..], document].concat())
}

fn into_frame(mut document: Backwards, event: &str) -> Bytes {
    let mut head = Backwards::with_capacity(32);
    write_head(event, document.written(), &mut head);
    document.bytes(&head.finish());
    // A copy, so that the spare capacity is not kept with it.
    Bytes::copy_from_slice(&document.finish())
}

/// Writes all that precedes a document of this length to an empty writer.
fn write_head(event: &str, document: usize, out: &mut Backwards) {
    for number in [1, 2] {
        out.varint((document + out.written()) as u64);
        out.tag(number, BYTES);
    }
    out.field(1, event.as_bytes());
    let length = u32::try_from(document + out.written()).expect("objects are limited to a few MiB");
    out.bytes(&length.to_be_bytes());
}
