//! What the registry says about a table, whatever the type of its records.

/// What a restore from a backup does with a table's records. Recovery from quorum loss keeps them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnRestore {
    /// They are restored like objects.
    Keep,
    /// They describe the masters' machines, or work that those had begun. A backup's are dropped. If the same
    /// machines go on, so do their present records.
    DropOnNewMachines,
    /// They were true only at the time of the backup.
    Drop,
}

/// Who causes a table to grow. All records count against the storage quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChargedTo {
    /// Masters, nodes and administrators.
    Cluster,
    /// The namespace whose requests or objects a record is written for.
    Namespace,
}

impl ChargedTo {
    /// As a label of metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Namespace => "namespace",
        }
    }
}

/// Where a record's value is in its JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// Under `value`. The uid is `RESOURCE-NAME`. New tables use this.
    Value,
    /// Its fields are beside `metadata`. The uid is this prefix and the name.
    Fields(&'static str),
}

/// An entry of the [registry](super::registry).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schema {
    /// The storage name.
    pub resource: &'static str,
    /// See [`OnRestore`].
    pub on_restore: OnRestore,
    /// See [`ChargedTo`].
    pub charged_to: ChargedTo,
    pub(super) layout: Layout,
}
