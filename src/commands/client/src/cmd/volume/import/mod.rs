//! Copies files from this computer, or from its Docker, into a new node-local claim.
//!
//! The order is [`measure`], [`check`], stop what writes to the files, [`copy`]. Only the last changes anything.
//! [`barque_api::volume_import`] describes the protocol.

mod archive;
mod claim;
pub(super) mod command;
mod directory;
mod docker;
mod encoder;
mod error;
mod upload;

use std::io::{self, Write};
use std::path::PathBuf;

use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_api::Object;
use barque_operations::Reporter;

pub(crate) use self::claim::{check, delete, is_unfinished};
use self::encoder::{Encoded, Encoder};
pub(crate) use self::error::ImportError;
use crate::cmd::docker::Mount;

/// A claim whose size the user leaves open gets so many times the size of its data, in whole GiB.
const HEADROOM: u64 = 2;

/// Where the files are. A source is only ever read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// On this computer, read with this user's rights.
    Directory(PathBuf),
    /// Read by the user's Docker engine, wherever that runs. The engine must have the image, which is never started.
    /// Without one, any of its images is taken.
    Docker { mount: Mount, image: Option<String> },
    /// A tar archive on standard input. It can be read only once, so do not measure it.
    Stdin,
}

/// How much a source holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// The room that it takes, roughly as `du` counts. A claim must request at least this much.
    pub bytes: u64,
    /// Files, links and directories, without the top one.
    pub files: u64,
}

/// A claim that is to be filled.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    /// Its manifest, with its namespace.
    pub claim: Object,
    /// From [`measure`].
    pub bytes: u64,
}

/// Which node a group of claims may get.
#[derive(Debug, Clone, Default)]
pub(crate) struct Placement {
    /// This one.
    pub node: Option<String>,
    /// One of these.
    pub allowed: Option<Vec<String>>,
}

/// A claim that [`copy`] has filled.
#[derive(Debug, Clone)]
pub(crate) struct Copied {
    pub size: Size,
    /// The claim did not exist, or was what an unfinished import had left.
    pub is_created: bool,
    /// The claim as it is stored now, for [`delete`].
    pub claim: Object,
}

impl Source {
    /// Writes the stream of an import. It blocks.
    fn encode(&self, output: impl Write) -> Result<Encoded, ImportError> {
        let mut encoder = Encoder::new(output);
        match self {
            Self::Directory(path) => directory::read(path, &mut encoder)?,
            Self::Docker { mount, image } => docker::read(mount, image.as_deref(), &mut encoder)?,
            Self::Stdin => archive::read(io::stdin().lock(), None, &mut encoder)?,
        }
        encoder.finish()
    }
}

/// The size to request for a claim, if the user names none.
pub(crate) fn fitting_size(data_bytes: u64) -> String {
    format!("{}Gi", data_bytes.saturating_mul(HEADROOM).div_ceil(1 << 30).max(1))
}

/// Reads the whole source as [`copy`] will, and so fails on what that could not read. Its writer may still run.
pub(crate) async fn measure(source: &Source) -> Result<Size, ImportError> {
    let source = source.clone();
    let read = move || {
        let mut attempts = 0..Pace::MAX_CONFLICTS;
        loop {
            match source.encode(io::sink()) {
                // Docker's archive breaks off at a file that shrinks or goes while it is read.
                Err(ImportError::Changed(_) | ImportError::Truncated) if attempts.next().is_some() => {}
                encoded => return encoded.map(|encoded| encoded.size),
            }
        }
    };
    tokio::task::spawn_blocking(read).await?
}

/// Creates the claim from `manifest` unless it exists, fills it on `node`, verifies that, and waits until it is bound.
///
/// Its namespace must exist. After an error the claim may remain: it [`is_unfinished`], no Pod starts on it, and
/// another `copy` begins again.
pub(crate) async fn copy(
    remote: &Remote,
    manifest: &Object,
    node: &str,
    source: &Source,
    output: &dyn Reporter,
) -> Result<Copied, ImportError> {
    let (held, is_created) = claim::hold(remote, manifest, node).await?;
    let sent = upload::send(remote, &held, source, output).await;
    output.copied(None);
    let encoded = sent?;
    if encoded.without_attributes > 0 {
        output.warn(&format!("the extended attributes of {} files were not copied", encoded.without_attributes));
    }
    Ok(Copied { size: encoded.size, is_created, claim: claim::release(remote, &held).await? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_has_room_to_grow() {
        assert_eq!([0, 1 << 29, (1 << 29) + 1, 5 << 30].map(fitting_size), ["1Gi", "1Gi", "2Gi", "10Gi"]);
    }
}
