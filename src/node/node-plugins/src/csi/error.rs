//! Why a driver is not registered, or a volume is not mounted.

use std::error::Error as _;
use std::io;
use std::path::{Path, PathBuf};

use barque_process::files::FileError;
use tonic::{Code, Status};

/// See the module. The texts end up in events.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An API request failed.
    #[error("{message}")]
    Api {
        /// The HTTP status; `None` if no master responded.
        code: Option<u16>,
        /// The reason.
        message: String,
    },
    /// The named gRPC method failed.
    #[error("{}: rpc error: code = {:?} desc = {}", .0, .1.code(), .1.message())]
    Rpc(&'static str, Status),
    /// Nothing listens on a socket.
    #[error("cannot connect to {}", .0.display())]
    Connect(PathBuf, #[source] tonic::transport::Error),
    /// The named driver does not run on this node.
    #[error("driver name {0} not found in the list of registered CSI drivers")]
    NotRegistered(String),
    /// The named VolumeAttachment is not complete.
    #[error("the volume is not attached to this node yet; see VolumeAttachment {0}")]
    NotAttached(String),
    /// Only one Pod may have the volume.
    #[error("the volume is ReadWriteOncePod, and already in use by another pod")]
    InUse,
    /// The driver reported success without unmounting.
    #[error("the driver left {} mounted", .0.display())]
    StillMounted(PathBuf),
    /// A driver, or an object that describes it, cannot be used as it is.
    #[error("{0}")]
    Invalid(String),
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

impl Error {
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::File(FileError { action, path, source })
    }

    /// The text with its causes.
    pub(crate) fn text(&self) -> String {
        barque_process::errors::chain(self)
    }

    /// The driver's code, if it has finished with the call. After a timeout or a
    /// broken connection the call may still take effect.
    pub(crate) fn final_code(&self) -> Option<Code> {
        let Self::Rpc(_, status) = self else { return None };
        let open = [Code::Cancelled, Code::DeadlineExceeded, Code::Unavailable, Code::ResourceExhausted, Code::Aborted];
        // Only the transport's errors have a source.
        (status.source().is_none() && !open.contains(&status.code())).then(|| status.code())
    }

    /// Whether this is expected for a moment while a Pod, a driver or the agent starts.
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(
            self,
            Self::InUse
                | Self::NotAttached(_)
                | Self::NotRegistered(_)
                | Self::Api { code: None | Some(409 | 429 | 500..), .. }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_response_of_the_driver_is_final() {
        let code = |status| Error::Rpc("NodeStageVolume", status).final_code();
        assert_eq!(code(Status::unknown("mount failed")), Some(Code::Unknown));
        assert_eq!(code(Status::aborted("in progress")), None);
        assert_eq!(code(Status::from_error(Box::new(io::Error::other("reset")))), None);
    }
}
