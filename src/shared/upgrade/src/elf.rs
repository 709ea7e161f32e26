//! Which processor a Linux binary is for. Running it does not tell: with `binfmt_misc`, an emulator may do that.

/// The bytes of a file that [`architecture_of`] reads.
pub(crate) const HEADER_BYTES: u64 = 20;

/// The architecture of an ELF file, as a Node names it. `None` for other files, and for unknown processors.
pub fn architecture_of(binary: &[u8]) -> Option<&'static str> {
    // `e_machine` of elf(5), little-endian.
    match binary.strip_prefix(b"\x7fELF")?.get(14..16)? {
        [3, 0] => Some("386"),
        [40, 0] => Some("arm"),
        [62, 0] => Some("amd64"),
        [183, 0] => Some("arm64"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_names_the_architecture() {
        let mut header = *b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x03\0\xb7\0";
        assert_eq!((header.len() as u64, architecture_of(&header)), (HEADER_BYTES, Some("arm64")));
        header[18] = 62;
        assert_eq!(architecture_of(&header), Some("amd64"));
        assert_eq!([architecture_of(&header[..19]), architecture_of(b"#!/bin/sh\nexec barque server\n")], [None, None]);
    }
}
