//! Whether a device holds nothing. A missing signature does not show that: raw databases, plain dm-crypt
//! and file systems with a damaged superblock have none.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::failure::Failure;
use super::system::blocking;

const MIB: u64 = 1 << 20;
/// Up to this size, every byte is read.
const WHOLE_BYTES: u64 = 16 << 30;
/// Of a larger device, so much is read at either end, and [`SAMPLES`] times 1 MiB at even distances.
const EDGE_BYTES: u64 = 1 << 30;
const SAMPLES: u64 = 4096;
/// The most that one blocking call reads.
const STEP_BYTES: u64 = 32 * MIB;

fn steps(from: u64, to: u64) -> impl Iterator<Item = Range<u64>> {
    (from..to).step_by(STEP_BYTES as usize).map(move |at| at..to.min(at + STEP_BYTES))
}

/// What to read of a device of this size.
fn ranges(size: u64) -> Vec<Range<u64>> {
    if size <= WHOLE_BYTES {
        return steps(0, size).collect();
    }
    // Aligned, as partitions and backup superblocks are.
    let samples = (0..SAMPLES).map(|index| size / SAMPLES * index / MIB * MIB).map(|at| at..at + MIB);
    steps(0, EDGE_BYTES).chain(steps(size - EDGE_BYTES, size)).chain(samples).collect()
}

/// The offset of the first byte in a range that is not zero.
fn find_data(device: &Path, range: Range<u64>) -> io::Result<Option<u64>> {
    let file = File::open(device)?;
    let (zeroes, mut buffer) = (vec![0_u8; MIB as usize], vec![0_u8; MIB as usize]);
    let end = range.end;
    for at in range.step_by(MIB as usize) {
        let length = MIB.min(end - at) as usize;
        file.read_exact_at(&mut buffer[..length], at)?;
        if buffer[..length] != zeroes[..length] {
            return Ok(Some(at + buffer.iter().take_while(|byte| **byte == 0).count() as u64));
        }
    }
    Ok(None)
}

/// Succeeds only if all of [`ranges`] was read, and is zero.
pub async fn check(device: &Path) -> Result<(), Failure> {
    let size = blocking("measure", device, |device| match File::open(device)?.seek(SeekFrom::End(0))? {
        0 => Err(io::Error::other("its size is zero")),
        size => Ok(size),
    })
    .await?;
    check_extents(device, ranges(size)).await
}

/// Succeeds only if these parts were read, and are zero.
pub async fn check_extents(device: &Path, extents: Vec<Range<u64>>) -> Result<(), Failure> {
    let reads: Vec<Range<u64>> = extents.into_iter().flat_map(|extent| steps(extent.start, extent.end)).collect();
    for range in reads {
        if let Some(offset) = blocking("read", device, move |device| find_data(device, range)).await? {
            return Err(Failure::NotBlank(offset));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_byte_anywhere_is_data() {
        let size = STEP_BYTES + MIB + 512;
        let device = tempfile::NamedTempFile::new().unwrap();
        assert!(check(device.path()).await.is_err(), "a device without a size is not known to be blank");
        device.as_file().set_len(size).unwrap();
        check(device.path()).await.unwrap();
        for offset in [0, MIB - 1, STEP_BYTES, size - 1] {
            device.as_file().write_all_at(&[1], offset).unwrap();
            assert!(matches!(check(device.path()).await, Err(Failure::NotBlank(found)) if found == offset));
            device.as_file().write_all_at(&[0], offset).unwrap();
        }
        assert!(find_data(device.path(), size - 1..size + 512).is_err(), "a short read is an error");
    }

    #[test]
    fn a_large_device_is_read_at_both_ends_and_throughout() {
        let total = |size: u64| ranges(size).iter().map(|range| range.end - range.start).sum::<u64>();
        assert_eq!(total(WHOLE_BYTES), WHOLE_BYTES);
        for size in [WHOLE_BYTES + 512, 1 << 50] {
            assert_eq!(total(size), 2 * EDGE_BYTES + SAMPLES * MIB);
            let mut read = ranges(size);
            read.sort_by_key(|range| range.start);
            assert_eq!((read[0].start, read.iter().map(|range| range.end).max()), (0, Some(size)));
            assert!(read.windows(2).all(|pair| pair[1].start <= pair[0].end + size / SAMPLES));
        }
    }
}
