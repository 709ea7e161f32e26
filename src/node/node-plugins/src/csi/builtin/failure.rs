//! Why a volume of a built-in driver is not mounted, or not released.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::csi::Error;

/// The texts end up in events. None holds a secret.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("iscsi.{field} {value:?} is invalid: expected {expected}")]
    Field { field: &'static str, value: String, expected: &'static str },
    #[error("key {key} of the CHAP Secret {problem}")]
    Secret { key: String, problem: &'static str },
    #[error("{program} is not installed on this node; install the package {package}")]
    NotInstalled { program: String, package: &'static str },
    #[error("cannot run {0}")]
    Spawn(String, #[source] io::Error),
    #[error("{} did not finish in {} s", .0, .1.as_secs())]
    Timeout(String, Duration),
    #[error("{program} failed with exit status {status}: {message}")]
    Program { program: String, status: i32, message: String },
    #[error("open-iscsi's record {} is in neither /etc/iscsi nor /var/lib/iscsi", .0.display())]
    NoRecord(PathBuf),
    #[error("the host has its own open-iscsi record {} for this target; delete it with iscsiadm", .0.display())]
    HostRecord(PathBuf),
    #[error("discovery does not list the target; check iscsi.iqn and the target's access list")]
    NotDiscovered,
    #[error("cannot log in to {iqn}: {reasons}")]
    Login { iqn: String, reasons: String },
    #[error("the target offers this node no disk as LUN {0}")]
    NoDevice(i32),
    #[error("{} is in use on this node, by a mount, multipathd, LVM or another program", .0.display())]
    Busy(PathBuf),
    #[error("another Pod on this node uses the same {0} with different settings")]
    Conflict(&'static str),
    #[error("the device holds {found}, but fsType is {wanted}; it is left unchanged")]
    OtherContent { found: String, wanted: String },
    #[error("the device has no file system, but holds data at byte {0}; it is not formatted")]
    NotBlank(u64),
    #[error("the device has no file system, and a read-only volume is not formatted")]
    ReadOnly,
    #[error("SCSI persistent reservations are unavailable: {0}")]
    NoReservations(String),
    #[error("the device is reserved by another initiator, with key {0:#x}")]
    Reserved(u64),
    #[error("this node has lost the device's SCSI reservation; delete the Pods that use it here to mount it again")]
    ReservationLost,
    #[error("rbd.{field} {value:?} is invalid: expected {expected}")]
    RbdField { field: &'static str, value: String, expected: &'static str },
    #[error("the Secret of rbd.secretRef has no entry `key`")]
    NoRbdKey,
    #[error("the image has id {found}, but the volume's had {wanted}: another image has taken its name")]
    OtherImage { found: String, wanted: String },
    #[error("the image is open in client {0}, which Barque has not recorded; waiting until that closes it")]
    UnknownWatcher(String),
    #[error(
        "the image is locked by client {0}, which Barque has not recorded; if that has ended, run `rbd lock remove`"
    )]
    UnknownLocker(String),
    #[error("the image is in use on node {node}, by client {address}")]
    OtherWriter { node: String, address: String },
    #[error("another node has taken the image; delete the Pods that use it on this node to mount it again")]
    Displaced,
    #[error(
        "the image has no owner yet, so the cluster from which this one was restored may still use it; \
         if that one has ended, run `barque volume adopt`"
    )]
    NotAdopted,
    #[error("a request to Ceph was abandoned, because the volume had to be unmounted")]
    Interrupted,
    #[error("expected one mapping of the image by this agent, found {0}")]
    Mappings(usize),
    #[error("the device has {found} bytes, less than the volume's capacity of {wanted}")]
    TooSmall { found: u64, wanted: u64 },
    #[error(transparent)]
    NotOwned(#[from] barque_api::rbd::NotOwned),
    #[error(transparent)]
    Ceph(#[from] barque_ceph::Error),
    #[error(transparent)]
    Other(#[from] Error),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Other(error) => error,
            failure => Self::Invalid(barque_process::errors::chain(&failure)),
        }
    }
}
