//! Fencing at the storage: a SCSI-3 persistent reservation of type Write Exclusive, through `sg_persist`.
//!
//! A node registers its key, then confirms with the masters that the volume is still its own, and only then
//! preempts all other keys. So a node that freezes at any point cannot take the reservation from its
//! successor: either its confirmation fails, or the successor has removed the registration that it needs.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use super::lun::Lun;
use crate::csi::Error;
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::system::{self, blocking};
use crate::csi::volume::digest;

const TIMEOUT: Duration = Duration::from_secs(20);
/// The upper 16 bits of every node's key.
const KEY_PREFIX: u64 = 0x6271;
const WRITE_EXCLUSIVE: &str = "--prout-type=1";
/// Exit statuses of sg3_utils(8).
const ILLEGAL_REQUEST: i32 = 5;
const UNIT_ATTENTION: i32 = 6;
const INVALID_OPERATION: i32 = 9;
/// An illegal request that version 1.48 tells apart, and 1.46 does not.
const INVALID_PARAMETER: i32 = 19;
const CONFLICT: i32 = 24;
/// A target reports each change since a session's last command by failing one command.
const MAX_UNIT_ATTENTIONS: u32 = 8;

pub fn key_of(node: &str) -> u64 {
    (KEY_PREFIX << 48) | u64::from_str_radix(&digest(&[node])[..12], 16).unwrap_or_default()
}

/// What one Pod may do with a volume.
#[derive(Clone, Copy)]
pub struct Access {
    /// The node's reservation key.
    pub key: u64,
    pub write: bool,
    /// It has opted in to fencing, and may write.
    pub fence: bool,
}

/// What the Pod's owner should know about a volume that is usable.
#[derive(Debug, PartialEq)]
pub enum Notice {
    /// There is no reservation, for this reason.
    Unprotected(String),
    /// The target took a reconnected session for another initiator, and refused its writes until now.
    Restored,
}

impl Lun {
    /// Reserves the device if the Pod asks for that, or if a node has left a reservation, which would refuse
    /// all writes. `confirm` must fail unless the Pod still has the volume. A device that is already `mounted`
    /// is not taken from anybody: its holder may have written since.
    pub async fn protect(
        &self,
        device: &Path,
        access: Access,
        mounted: bool,
        confirm: impl Future<Output = Result<(), Error>>,
    ) -> Result<Option<Notice>, Failure> {
        let unprotected = |why: String| access.fence.then_some(Notice::Unprotected(why));
        if self.disk.read_only || self.disk.shared {
            return Ok(unprotected("the volume is ReadWriteMany".to_owned()));
        }
        let holder = self.holder(device).await;
        let result = match holder {
            Ok(Some(key)) if mounted || (!access.fence && key >> 48 != KEY_PREFIX) => {
                return Err(Failure::Reserved(key));
            }
            Ok(None) if !access.fence => return Ok(None),
            Ok(_) => {
                blocking("create", &self.marker, |marker| fs::write(marker, "")).await?;
                let taken = self.take(device, access.key, !mounted, confirm).await;
                if taken.is_err() {
                    self.release(device).await?;
                }
                taken
            }
            Err(failure) => Err(failure),
        };
        match result {
            Err(failure @ Failure::NoReservations(_)) => Ok(unprotected(failure.to_string())),
            result => result.map(|()| None),
        }
    }

    async fn take(
        &self,
        device: &Path,
        key: u64,
        preempt: bool,
        confirm: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Failure> {
        self.register(device, key).await?;
        confirm.await?;
        let mut others = parse_keys(&self.persist(device, &["--in", "--read-keys"]).await?, "0x");
        others.retain(|other| preempt && *other != key);
        others.sort_unstable();
        others.dedup();
        for other in others {
            let aborted = self.command(device, "--preempt-abort", key, other).await;
            if matches!(aborted, Err(Failure::NoReservations(_))) {
                // Such as tgt, which lets commands finish that it has already accepted.
                self.command(device, "--preempt", key, other).await?;
            } else {
                aborted?;
            }
        }
        self.reserve(device, key).await.map(drop)
    }

    /// Checks that a mount still has its reservation. One that is gone is never taken again, because another
    /// node may have written meanwhile.
    pub async fn verify(&self, device: &Path, key: u64) -> Result<Option<Notice>, Failure> {
        if self.holder(device).await? != Some(key) {
            return Err(Failure::ReservationLost);
        }
        Ok(self.reserve(device, key).await?.then_some(Notice::Restored))
    }

    /// Makes this session the holder, and returns whether an earlier session of this node was. A reservation
    /// belongs to a session (I_T nexus), which changes with each login, and on some targets with each reconnect.
    async fn reserve(&self, device: &Path, key: u64) -> Result<bool, Failure> {
        let reserved = self.command(device, "--reserve", key, 0).await;
        if !matches!(reserved, Err(Failure::Program { status: CONFLICT, .. })) {
            return reserved.map(|()| false);
        }
        if self.holder(device).await? == Some(key) {
            // Preempting the own key moves the reservation only if no other node has taken it by now.
            self.register(device, key).await?;
            self.command(device, "--preempt", key, key).await?;
            if self.holder(device).await? == Some(key) {
                return Ok(true);
            }
        }
        Err(Failure::ReservationLost)
    }

    pub async fn is_reserved(&self) -> Result<bool, Failure> {
        blocking("find", &self.marker, Path::try_exists).await
    }

    /// Unregisters this session, which ends a reservation that it holds. If that fails, the next node preempts it.
    pub async fn release(&self, device: &Path) -> Result<(), Failure> {
        if self.is_reserved().await? {
            let released = self.persist(device, &["--out", "--register-ignore", "--param-sark=0"]).await;
            if let Err(error) = released {
                tracing::warn!(iqn = self.disk.iqn, lun = self.disk.lun, %error, "cannot release a SCSI reservation");
            }
        }
        self.remove_marker().await
    }

    pub async fn remove_marker(&self) -> Result<(), Failure> {
        blocking("remove", &self.marker, |marker| match fs::remove_file(marker) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        })
        .await
    }

    async fn holder(&self, device: &Path) -> Result<Option<u64>, Failure> {
        let output = self.persist(device, &["--in", "--read-reservation"]).await?;
        Ok(parse_keys(&output, "Key=0x").first().copied())
    }

    /// Asks the target to keep the reservation through its own restart, if it can.
    async fn register(&self, device: &Path, key: u64) -> Result<(), Failure> {
        let key = format!("--param-sark={key:x}");
        let arguments = ["--out", "--register-ignore", key.as_str(), "--param-aptpl"];
        let durable = self.persist(device, &arguments).await;
        if matches!(durable, Err(Failure::NoReservations(_))) {
            return self.persist(device, &arguments[..3]).await.map(drop);
        }
        durable.map(drop)
    }

    async fn command(&self, device: &Path, action: &str, key: u64, victim: u64) -> Result<(), Failure> {
        let (key, victim) = (format!("--param-rk={key:x}"), format!("--param-sark={victim:x}"));
        self.persist(device, &["--out", action, key.as_str(), victim.as_str(), WRITE_EXCLUSIVE]).await.map(drop)
    }

    async fn persist(&self, device: &Path, request: &[&str]) -> Result<String, Failure> {
        let device = device.display().to_string();
        // udev probes a device again each time a writer closes it.
        let mut arguments = vec!["--no-inquiry", "--readonly"];
        arguments.extend_from_slice(request);
        arguments.push(device.as_str());
        let mut attentions = 0;
        loop {
            match system::run(&*self.mounter.runner, "sg_persist", &arguments, TIMEOUT).await {
                Err(Failure::Program { status: UNIT_ATTENTION, .. }) if attentions < MAX_UNIT_ATTENTIONS => {
                    attentions += 1;
                }
                Err(
                    failure @ (Failure::NotInstalled { .. }
                    | Failure::Program {
                        status: ILLEGAL_REQUEST | INVALID_OPERATION | INVALID_PARAMETER, ..
                    }),
                ) => return Err(Failure::NoReservations(failure.to_string())),
                result => return result,
            }
        }
    }
}

/// The keys on those lines of sg_persist's output that begin with `prefix`.
fn parse_keys(output: &str, prefix: &str) -> Vec<u64> {
    output.lines().filter_map(|line| u64::from_str_radix(line.trim().strip_prefix(prefix)?, 16).ok()).collect()
}
