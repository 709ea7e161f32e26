//! Every internal table: its storage name, what a restore does with it, and whom its bytes are charged to.

use super::schema::ChargedTo::{Cluster, Namespace};
use super::schema::Layout::{Fields, Value};
use super::schema::OnRestore::{Drop, DropOnNewMachines, Keep};
use super::schema::{OnRestore, Schema};

macro_rules! tables {
    ($($(#[$doc:meta])+ $name:ident: $resource:literal, $on_restore:expr, $charged_to:expr, $layout:expr;)+) => {
        $($(#[$doc])+ pub const $name: Schema =
            Schema { resource: $resource, on_restore: $on_restore, charged_to: $charged_to, layout: $layout };)+
        /// All tables.
        pub const ALL: &[Schema] = &[$($name),+];
    };
}

tables! {
    /// The cluster's feature level.
    FEATURES: "features.barque", Keep, Cluster, Fields("feature-");
    /// The random id that tells separately bootstrapped clusters apart.
    BOOTSTRAP: "bootstrap.barque", Keep, Cluster, Fields("bootstrap-");
    /// Every member id that was ever given out.
    MEMBERS: "members.barque", Keep, Cluster, Fields("member-");
    /// The next member id.
    COUNTERS: "counters.barque", Keep, Cluster, Fields("");
    /// The names in each master's certificate.
    MASTER_NAMES: "masternames.barque", DropOnNewMachines, Cluster, Fields("names-");
    /// The holder of each virtual IP of the API.
    VIRTUAL_IPS: "virtualips.barque", DropOnNewMachines, Cluster, Fields("vip-");
    /// The member that may restart now.
    RESTART_LOCKS: "restartlocks.barque", Drop, Cluster, Value;
    /// What the leader's loops fail at. It is named after the first loop that had such a record.
    LOOP_FAILURES: "publishfailures.barque", Drop, Cluster, Fields("publishfailures.barque-");
    /// What the leader last saw of Ceph.
    CEPH_HEALTH: "cephhealth.barque", Drop, Cluster, Value;
    /// The findings that have lasted, and who has been told of them.
    INCIDENTS: "incidents.barque", Drop, Cluster, Value;
    /// What the leader's monitor has recorded, and the receivers that fail.
    MONITOR_STATES: "monitorstates.barque", Drop, Cluster, Value;
    /// The mute of notifications.
    MUTES: "mutes.barque", Drop, Cluster, Value;

    /// The hashes of join tokens.
    JOIN_TOKENS: "jointokens.barque", DropOnNewMachines, Cluster, Fields("token-");
    /// The node names for which a token has got a certificate.
    JOINED_NODES: "joinednodes.barque", Keep, Cluster, Fields("joined-");
    /// The node names whose certificates are refused.
    REVOKED_NODES: "revokednodes.barque", Keep, Cluster, Fields("revoked-");
    /// The keys of revoked client certificates.
    REVOKED_KEYS: "revokedkeys.barque", Keep, Cluster, Fields("revoked-");
    /// The operations that a command drives: who began them, and how far they are.
    OPERATIONS: "operations.barque", DropOnNewMachines, Cluster, Value;
    /// Where the masters were that a restore onto new machines has left behind.
    FORMER_MASTERS: "formermasters.barque", Keep, Cluster, Value;
    /// The CA rotation in progress. Its keys are in the masters' files.
    CA_ROTATIONS: "authorityreplacements.barque", DropOnNewMachines, Cluster, Fields("");
    /// The rotation of the encryption key in progress.
    KEY_ROTATIONS: "keyrotations.barque", DropOnNewMachines, Cluster, Fields("key-");
    /// Each node's fencing lease.
    FENCING_LEASES: "fencingleases.barque", Keep, Cluster, Fields("fencing-");

    /// The latest versions of the cluster's settings.
    SETTINGS: "clustersettings.barque", Keep, Cluster, Value;
    /// The settings that each master runs with.
    SETTINGS_REPORTS: "settingsreports.barque", DropOnNewMachines, Cluster, Value;
    /// The key that seals backups, and its predecessors.
    RECOVERY_KEYS: "recoverykeys.barque", Keep, Cluster, Value;
    /// The recovery keys that an administrator has exported.
    RECOVERY_KEY_EXPORTS: "recoverykeyexports.barque", Keep, Cluster, Value;
    /// Why a master fails to write or upload backups.
    BACKUP_FAILURES: "backupfailures.barque", DropOnNewMachines, Cluster, Value;
    /// The backups of each claim, as its repository listed them last, and the one in progress.
    VOLUME_BACKUPS: "volumebackups.barque", Keep, Namespace, Value;
    /// How each claim's backups descend from each other, and the leader's further work on them.
    VOLUME_LINEAGES: "volumelineages.barque", Keep, Namespace, Value;
    /// The copies of node-local volumes that each node has last reported.
    VOLUME_COPIES: "volumecopies.barque", Drop, Cluster, Value;
    /// The epochs that the cluster descends from, and whether it is a copy.
    BACKUP_HISTORY: "backuphistory.barque", Keep, Cluster, Value;
    /// The epoch in which an administrator has adopted the RBD images of earlier ones.
    RBD_ADOPTIONS: "rbdadoptions.barque", Drop, Cluster, Value;
    /// The RBD images that are being created, and have no PersistentVolume yet.
    RBD_CREATIONS: "rbdcreations.barque", Drop, Namespace, Value;

    /// The timeline's entries about the cluster.
    TIMELINE: "timeline.barque", Keep, Cluster, Value;
    /// Its entries about applications and releases.
    TEAM_TIMELINE: "teamtimeline.barque", Keep, Namespace, Value;
    /// Up to which revision the store's changes are in the timeline.
    TIMELINE_CURSORS: "timelinecursors.barque", Keep, Cluster, Value;

    /// The revisions of releases.
    RELEASES: "releases.barque", Keep, Namespace, Value;
    /// The objects before and after each revision.
    RELEASE_CONTENTS: "releasecontents.barque", Keep, Namespace, Value;
    /// The manifests and outcomes of each revision's hooks.
    RELEASE_HOOKS: "releasehooks.barque", Keep, Namespace, Value;
    /// The term in which the leader watches releases.
    RELEASE_WATCHERS: "releasewatchers.barque", Drop, Cluster, Value;
    /// The last good Pod template of each workload that asks for rollbacks.
    WORKLOAD_ROLLBACKS: "workloadrollbacks.barque", Keep, Namespace, Value;
    /// The workloads whose controllers wait for an apply.
    APPLY_HOLDS: "applyholds.barque", Drop, Namespace, Value;
    /// When the latest apply of each release began.
    APPLY_ORDER: "applyorder.barque", Drop, Namespace, Value;

    /// The files of each shipped image, and the nodes that hold them.
    SHIPPED_IMAGES: "shippedimages.barque", Keep, Namespace, Value;
    /// When an image was last added, so that two uploads cannot both take a namespace's remaining space.
    IMAGES_ADDED: "imagesadded.barque", Keep, Cluster, Value;

    /// The responses to open HTTP-01 challenges, whose orders the next leader resumes.
    ACME_CHALLENGES: "acmechallenges.barque", Keep, Namespace, Value;
    /// The DNS names that Barque has published, and so must remove.
    PUBLISHED_NAMES: "publishednames.barque", Keep, Namespace, Value;
    /// The same for the address hook.
    PUBLISHED_HOOKS: "publishedhooks.barque", Keep, Namespace, Value;
    /// When a host name or an external IP was last taken.
    NAMES_TAKEN: "namestaken.barque", Drop, Cluster, Value;
    /// The node ports of Services. The pipeline writes them as it does objects.
    NODE_PORTS: "portallocations", Keep, Namespace, Fields("");

    /// Always empty: a response is put and deleted in one transaction, so that the history has it.
    ANSWERS: "answers.barque", Drop, Namespace, Value;
    /// Always empty: the deletion of an absent record makes the store remember a request's fingerprint.
    FINGERPRINTS: "fingerprints.barque", Drop, Namespace, Value;
    /// Always empty: such a deletion says that an apply needed no new revision.
    UNCHANGED_RELEASES: "unchangedreleases.barque", Drop, Namespace, Value;
}

/// Whether a resource is in Barque's own group, as are the tables of later versions. No CRD can have
/// this group, which has no dot.
pub fn is_own_group(resource: &str) -> bool {
    resource.split_once('.').is_some_and(|(_, group)| group == "barque")
}

/// What a restore does with a resource. It keeps objects, and the tables of later versions.
pub fn on_restore(resource: &str) -> OnRestore {
    ALL.iter().find(|schema| schema.resource == resource).map_or(Keep, |schema| schema.on_restore)
}
