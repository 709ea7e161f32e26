//! Values of objects. One letter repeated would all but vanish from a log that
//! is compressed, as Barque's is and etcd's is not.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Far more than the 64 KiB that LZ4 looks back, and than any object may have.
const POOL_BYTES: usize = 4 << 20;

/// The same in every run.
static POOL: LazyLock<String> = LazyLock::new(|| {
    let words = (1..=(POOL_BYTES / 8) as u64).flat_map(eight_letters);
    String::from_utf8(words.collect()).expect("they are letters")
});
/// Bytes that were handed out.
static TAKEN: AtomicUsize = AtomicUsize::new(0);

/// Of `A` to `P` and `a` to `p`, by the generator SplitMix64.
fn eight_letters(number: u64) -> [u8; 8] {
    let bits = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (((bits ^ (bits >> 31)) & 0x2f2f_2f2f_2f2f_2f2f) + 0x4141_4141_4141_4141).to_le_bytes()
}

/// So many pseudo-random letters: those of the pool that follow the last ones.
pub fn next(bytes: usize) -> &'static str {
    let room = POOL_BYTES.checked_sub(bytes).expect("no server takes values of more than 4 MiB");
    let at = TAKEN.fetch_add(bytes, Ordering::Relaxed) % (room + 1);
    &POOL[at..at + bytes]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn values_have_nothing_in_common_that_could_be_left_out() {
        let text: String = (0..128).map(|_| next(1024)).collect();
        assert!(text.len() == 128 << 10 && text.bytes().all(|byte| byte.is_ascii_alphabetic()));
        let pieces: BTreeSet<&[u8]> = text.as_bytes().windows(12).collect();
        assert_eq!(pieces.len(), text.len() - 11);
    }
}
