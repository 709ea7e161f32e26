//! Whole bodies from peers that are not trusted.
//!
//! A frame keeps alive the buffer that it was read into, however few bytes it has.
//! `BodyExt::collect` keeps all frames, so a body that comes byte by byte would take
//! thousands of times its size.

use std::pin::pin;

use bytes::Bytes;
use http_body::Body;
use http_body_util::BodyExt;

/// Why there is no whole body.
#[derive(Debug, PartialEq, Eq)]
pub enum GatherError<E> {
    /// It is over the limit. The rest has not been read.
    TooLarge,
    /// It broke off.
    Broken(E),
}

/// Reads a body of up to `limit` bytes, without its trailers. One that comes in a single
/// frame is not copied.
pub async fn gather<B: Body<Data = Bytes>>(body: B, limit: usize) -> Result<Bytes, GatherError<B::Error>> {
    let mut body = pin!(body);
    let (mut earlier, mut last) = (Vec::new(), Bytes::new());
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(GatherError::Broken)?.into_data().unwrap_or_default();
        if data.len() > limit - earlier.len() - last.len() {
            return Err(GatherError::TooLarge);
        }
        if !data.is_empty() {
            earlier.extend_from_slice(&std::mem::replace(&mut last, data));
        }
    }
    if earlier.is_empty() {
        return Ok(last);
    }
    earlier.extend_from_slice(&last);
    earlier.shrink_to_fit();
    Ok(earlier.into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;

    fn body(frames: impl IntoIterator<Item = Result<Bytes, ()>>) -> impl Body<Data = Bytes, Error = ()> {
        StreamBody::new(futures::stream::iter(frames.into_iter().map(|data| data.map(Frame::data))))
    }

    #[tokio::test]
    async fn a_body_that_drips_does_not_keep_the_buffers_of_its_frames() {
        let buffer: Arc<[u8]> = (0..=u8::MAX).collect();
        let drops = (0..buffer.len()).map(|at| {
            assert!(Arc::strong_count(&buffer) <= 2, "frames are kept at byte {at}");
            Ok(Bytes::from_owner(Arc::clone(&buffer)).slice(at..=at))
        });
        assert_eq!(gather(body(drops), buffer.len()).await.unwrap(), &buffer[..]);
    }

    #[tokio::test]
    async fn a_single_frame_is_not_copied() {
        let only = Bytes::from("whole");
        let gathered = gather(body([Ok(only.clone()), Ok(Bytes::new())]), 5).await.unwrap();
        assert_eq!(gathered.as_ptr_range(), only.as_ptr_range());
    }

    #[tokio::test]
    async fn a_part_is_not_taken_for_the_whole() {
        let frames = ["ab", "cd", "e"].map(|text| Ok(Bytes::from(text)));
        assert_eq!(gather(body(frames), 4).await, Err(GatherError::TooLarge));
        assert_eq!(gather(body([Ok(Bytes::from("ab")), Err(())]), 4).await, Err(GatherError::Broken(())));
    }
}
