//! What masters and agents agree on about loading a restored dump; see docs/rfd/0022-backup-lineage.md.

/// Annotation of a Pod: the command that reads a dump from standard input.
pub const RESTORE_COMMAND: &str = "barque.dev/restore-command";
/// Annotation of a Pod with several claims: the volume that its commands are for.
pub const COMMANDS_VOLUME: &str = "barque.dev/backup-volume";
/// Annotation of a volume: the id of the dump that is to be loaded. Its Pod is not ready meanwhile.
pub const LOADING: &str = "barque.dev/loading";
/// Label of a node whose agent loads dumps, verifies backups, and removes them by id.
pub const NODE_LABEL: &str = "barque.dev/volume-backup-jobs";
