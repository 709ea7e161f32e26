//! How the extra Pod of a move is known. See `docs/rfd/0024-moving-pods.md`.

/// Its label, with the UID of the Pod that it replaces.
pub const REPLACES: &str = "barque.dev/replaces";
