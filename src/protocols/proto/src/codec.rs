//! Protobuf as tonic encodes it, with buffers that begin small. Its own are 8 KiB
//! in each direction of each call: a leader has a call with every node, and most
//! of what is said there takes a few bytes.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::ProstCodec;

/// A buffer's first size, in bytes; it grows with the messages.
const BUFFER_BYTES: usize = 256;
/// Messages that are ready leave together, up to so many bytes; tonic's default.
const TOGETHER_BYTES: usize = 32 << 10;

/// Sends `T` and receives `U`.
pub(crate) struct Frugal<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Frugal<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + Send + 'static, U: Message + Default + Send + 'static> Codec for Frugal<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = <ProstCodec<T, U> as Codec>::Encoder;
    type Decoder = <ProstCodec<T, U> as Codec>::Decoder;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(BUFFER_BYTES, TOGETHER_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(BufferSettings::new(BUFFER_BYTES, TOGETHER_BYTES))
    }
}
