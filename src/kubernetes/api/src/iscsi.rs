//! What masters and nodes agree on about `iscsi` PersistentVolumes.
//!
//! Such a volume gets a VolumeAttachment like a CSI volume. There is nothing to attach, as the node
//! logs in by itself, but the object keeps the volume off a second node.

/// `spec.attacher` of the VolumeAttachments, which the attach/detach controller completes itself.
pub const ATTACHER: &str = "iscsi.barque.dev";

/// Identifies a logical unit, whichever portal leads to it. iSCSI names ignore case.
pub fn handle(iqn: &str, lun: i64) -> String {
    format!("{}:{lun}", iqn.to_lowercase())
}

/// How many nodes may use a volume at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    /// One. This goes for every writable file system, whatever its access modes: a second mount would corrupt it.
    Exclusive,
    /// Any number, and none may write.
    ReadOnly,
    /// Any number: a raw device whose users coordinate their writes.
    Writable,
}

impl Sharing {
    /// From a PersistentVolume's access modes, its `iscsi.readOnly`, and whether its `volumeMode` is `Block`.
    pub fn of(access_modes: &[&str], read_only: bool, block: bool) -> Self {
        let has = |mode: &str| access_modes.contains(&mode);
        if read_only && (has("ReadOnlyMany") || has("ReadWriteMany")) || access_modes == ["ReadOnlyMany"] {
            Self::ReadOnly
        } else if block && has("ReadWriteMany") {
            Self::Writable
        } else {
            Self::Exclusive
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writable_file_system_is_never_shared() {
        for (modes, read_only, block, expected) in [
            ("ReadWriteOnce", false, false, Sharing::Exclusive),
            ("ReadWriteOnce", true, false, Sharing::Exclusive),
            ("ReadWriteMany", false, false, Sharing::Exclusive),
            ("ReadWriteOnce ReadOnlyMany", false, false, Sharing::Exclusive),
            ("ReadWriteOnce ReadOnlyMany", true, false, Sharing::ReadOnly),
            ("ReadOnlyMany", false, true, Sharing::ReadOnly),
            ("ReadWriteMany", false, true, Sharing::Writable),
        ] {
            let modes: Vec<&str> = modes.split(' ').collect();
            assert_eq!(Sharing::of(&modes, read_only, block), expected, "{modes:?} {read_only} {block}");
        }
    }
}
