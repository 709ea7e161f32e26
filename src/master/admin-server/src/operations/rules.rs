//! Which operations exclude each other. No I/O.
//!
//! Changes of membership are never held up, because a repair may be what another operation waits for.
//! They share only the [restart lock](barque_master_core::restart_lock) with the rest.

use barque_admin::operations::Kind::{self, CaRotation, KeyRotation, Replacement, Settings, Upgrade, VolumeMove};

/// The kinds that must not be under way when an operation begins.
pub fn blockers(new: Kind) -> &'static [Kind] {
    match new {
        Upgrade => &[Settings, KeyRotation, CaRotation, Replacement, VolumeMove],
        KeyRotation => &[Upgrade, Settings, CaRotation, Replacement, VolumeMove],
        // A CA rotation waits for an upload, and a copy for the network; either may need other settings.
        Settings | CaRotation => &[Upgrade, KeyRotation],
        // A restart of a master or an agent interrupts the copy.
        VolumeMove => &[Upgrade, KeyRotation, Settings],
        _ => &[],
    }
}

/// Whether the cluster ends it without a command, so that others wait instead of failing.
pub fn ends_by_itself(kind: Kind) -> bool {
    kind == Settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_that_restart_masters_exclude_each_other_and_none_holds_up_a_repair() {
        let restarting = [Upgrade, Settings, KeyRotation];
        for new in restarting {
            for running in restarting {
                assert_eq!(blockers(new).contains(&running), new != running, "{new} during {running}");
            }
        }
        assert!(blockers(Kind::Join).is_empty() && blockers(Replacement).is_empty());
    }
}
