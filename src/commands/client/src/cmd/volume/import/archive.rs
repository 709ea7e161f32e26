//! Reads a tar archive, which must be whole. It blocks.

use std::io::{self, Read, Write};

use barque_api::volume_import::{Inode, Kind};
use tar::{Archive, Entry, EntryType};

use super::encoder::Encoder;
use super::error::ImportError;

/// An archive ends with two blocks of zeros.
const BLOCK_BYTES: usize = 512;

/// Tells a stream that was cut off from one that is invalid.
struct Tracked<R> {
    inner: R,
    has_ended: bool,
}

impl<R: Read> Read for Tracked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(buffer)?;
        self.has_ended |= length == 0 && !buffer.is_empty();
        Ok(length)
    }
}

/// Every name is below the directory `top`, if there is one, which becomes the volume.
pub(super) fn read(input: impl Read, top: Option<&str>, encoder: &mut Encoder<impl Write>) -> Result<(), ImportError> {
    let mut input = Tracked { inner: input, has_ended: false };
    let added = add_all(&mut input, top, encoder);
    // The reader takes the end of the stream for that of the archive, and otherwise stops after one block of zeros.
    if input.has_ended {
        return Err(ImportError::Truncated);
    }
    added?;
    let (mut block, mut padding) = ([0; BLOCK_BYTES], 0);
    loop {
        match input.read(&mut block).map_err(ImportError::Archive)? {
            0 if padding < BLOCK_BYTES => return Err(ImportError::Truncated),
            0 => return Ok(()),
            length if block[..length].iter().all(|byte| *byte == 0) => padding += length,
            _ => return Err(ImportError::Archive(io::Error::other("something follows its end"))),
        }
    }
}

fn add_all(input: impl Read, top: Option<&str>, encoder: &mut Encoder<impl Write>) -> Result<(), ImportError> {
    let mut archive = Archive::new(input);
    for entry in archive.entries().map_err(ImportError::Archive)? {
        let entry = entry.map_err(ImportError::Archive)?;
        if !entry.header().entry_type().is_pax_global_extensions() {
            add(entry, top, encoder)?;
        }
    }
    Ok(())
}

/// A name as the stream has it. As in `tar`, an absolute one counts as relative.
fn relative(name: &[u8], top: Option<&str>) -> Result<Vec<u8>, ImportError> {
    let mut parts = name.split(|byte| *byte == b'/').filter(|part| !matches!(*part, b"" | b"."));
    let is_below = top.is_none_or(|top| parts.next() == Some(top.as_bytes()));
    let parts: Vec<&[u8]> = parts.collect();
    if !is_below || parts.iter().any(|part| matches!(*part, b"..")) {
        return Err(ImportError::unsupported(name, "it leads out of the directory"));
    }
    Ok(parts.join(&b'/'))
}

fn add(
    mut entry: Entry<'_, impl Read>,
    top: Option<&str>,
    encoder: &mut Encoder<impl Write>,
) -> Result<(), ImportError> {
    let path = relative(&entry.path_bytes(), top)?;
    let unsupported = |why: &'static str| ImportError::unsupported(&path, why);
    let mut has_attributes = false;
    for extension in entry.pax_extensions().map_err(ImportError::Archive)?.into_iter().flatten() {
        // The reader would go on with a shortened name.
        let key = extension.map_err(|_| unsupported("its name or attributes have a line break"))?.key_bytes();
        if key.starts_with(b"GNU.sparse.") {
            return Err(unsupported("it is a sparse file in the pax format; use GNU tar's own format"));
        }
        has_attributes |= key.starts_with(b"SCHILY.xattr.") || key.starts_with(b"SCHILY.acl.");
    }
    encoder.encoded.without_attributes += u64::from(has_attributes);
    let (header, target) = (entry.header(), entry.link_name_bytes().unwrap_or_default().into_owned());
    let mtime = header.mtime().map_err(ImportError::Archive)?.cast_signed();
    let kind = match header.entry_type() {
        EntryType::Directory => Kind::Directory,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => Kind::File { size: entry.size() },
        EntryType::Symlink => Kind::Symlink { target },
        EntryType::Fifo => Kind::Fifo,
        EntryType::Link => return encoder.hard_link(&path, &relative(&target, top)?, mtime),
        _ => return Err(unsupported("it is a device, or of an unknown type")),
    };
    let id = |id: io::Result<u64>| {
        u32::try_from(id.map_err(ImportError::Archive)?).map_err(|_| unsupported("its owner is out of range"))
    };
    let mode = header.mode().map_err(ImportError::Archive)?;
    let inode = Inode::new(kind, mode, id(header.uid())?, id(header.gid())?, mtime);
    encoder.entry(&path, inode, entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, kind, content) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(*kind);
            header.set_size(content.len() as u64);
            header.set_mode(0o700);
            header.set_uid(70);
            header.set_gid(70);
            builder.append_data(&mut header, name, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn encoded(archive: &[u8]) -> Result<String, ImportError> {
        let mut stream = Vec::new();
        let mut encoder = Encoder::new(&mut stream);
        read(archive, Some("top"), &mut encoder)?;
        encoder.finish()?;
        Ok(String::from_utf8(stream).unwrap())
    }

    #[test]
    fn only_a_whole_archive_ends_the_stream() {
        let whole = packed(&[("top", EntryType::Directory, ""), ("top/rows", EntryType::Regular, "orders")]);
        assert!(encoded(&whole).unwrap().contains(r#""uid":70"#));
        for length in [0, 100, 512, 1024, 1027, 1536, 2048, whole.len() - 1] {
            assert!(matches!(encoded(&whole[..length]), Err(ImportError::Truncated)), "{length}");
        }
        assert!(matches!(encoded(&whole.repeat(2)), Err(ImportError::Archive(_))));
        assert!(matches!(encoded(&packed(&[])), Err(ImportError::EmptyArchive)));
        assert!(matches!(encoded(&packed(&[("top", EntryType::Regular, "")])), Err(ImportError::NotDirectory)));
        assert!(matches!(
            encoded(&packed(&[("top/disk", EntryType::Block, "")])),
            Err(ImportError::Unsupported { .. })
        ));
    }

    #[test]
    fn names_become_relative() {
        for (name, top, expected) in [
            ("./", None, Some("")),
            ("/a//./b/", None, Some("a/b")),
            ("top/a", Some("top"), Some("a")),
            ("other/a", Some("top"), None),
            ("a/../b", None, None),
        ] {
            assert_eq!(relative(name.as_bytes(), top).ok().as_deref(), expected.map(str::as_bytes), "{name}");
        }
    }
}
