//! Every route below `/barque/v1`. Masters route, authorize and decode by this table, and clients
//! encode and retry by it.

use barque_api::rbd::Ownership;
use barque_api::routes::Pairs;
pub use barque_api::routes::{Bytes, Raw, Route, escape, invalid_body, releases};
use barque_api::volume_move::Move;
use barque_support::Report as MachineReport;
use barque_support::summary::Page;
use barque_upgrade::Report;
use serde_json::Value;

use crate::backups::{BackupList, MasterBackups, Taken};
use crate::images::{ImageDefaults, ImageList, NewImage, Position, Replication, Resolution, TagQuery, Upload};
use crate::join::{Admitted, Asked, NodeAsked};
use crate::messages::{CancelledCa, *};
use crate::network::NetworkStatus;
use crate::notifications::{Deliveries, Delivery, Gap, Muted};
use crate::ports::{PortCheck, PortReport};
use crate::revocation::{Outcome, Readmit, Revocations, Revoke};
use crate::settings::{Accepted, Change, Confirmation, Overview};
use crate::status::ClusterStatus;
use crate::survival::SurvivalReport;
use crate::timeline::Timeline;
use crate::usage::UsageHistory;
use crate::volume_backups::{ClaimBackups, ClaimBackupsList, Deleted, RestoreRequest};
use crate::volume_copies::{VolumeCopy, VolumeCopyList};
use crate::volumes::{Adoption, CephImageList, CheckMove, ImportPlace, ImportPlan, ImportProgress, VolumeList};

barque_api::routes! {
    /// The CA certificates, PEM.
    GetCa {} = GET "/ca" => 200 Raw, Anyone, Always;
    /// The response to a pending ACME HTTP-01 challenge.
    GetChallenge { token: String } = GET "/acme-challenges/{token}" => 200 Raw, Anyone, Always;
    /// Where agents connect. Nodes and witnesses have no role that would grant the URL.
    ListMasters {} = GET "/masters" => 200 MasterAddresses, Authenticated, Always;
    /// Joins as a member. `defaults` is [`crate::join::PROTOCOL_VERSION`], and masters of 0.6.0 need `networks=true`.
    Join { networks: bool, defaults: String } body: Asked =
        POST "/join" => 201 Admitted, JoinToken, IfNotExecuted;
    /// Joins as a node. The status is 202 while it awaits approval.
    JoinNode {} body: NodeAsked = POST "/join/node" => 201 NodeAdmission, JoinToken, IfNotExecuted;
    /// Replaces a certificate that is not valid now; see [`crate::reissue`].
    ReissueCertificate {} body: InvalidCertificate = POST "/join/certificate" => 200 Reissued, Anyone, Always;

    /// Changes nothing, and says what a join with this token requires.
    CheckJoin {} body: JoinCheck = POST "/join/check" => 200 JoinRequirements, JoinToken, Always;
    /// Changes nothing. The master connects to the joining machine, and lists the members' ports.
    CheckJoinPorts {} body: PortCheck = POST "/join/ports" => 200 PortReport, JoinToken, Always;
    /// The cluster as one master sees it.
    GetStatus {} = GET "/cluster" => 200 ClusterStatus, Url, Always;
    /// The same with all findings, which take longer. With `bucket` the master also reads the newest backup there.
    GetFullStatus { full: bool, bucket: bool } = GET "/cluster" if "full" => 200 ClusterStatus, Url, Always;
    /// Another master's part in it. Masters of 0.6.0 need `findings=true`.
    GetOwnReport { findings: bool } = POST "/cluster/health/own" => 200 OwnReport, Master, Always;
    /// What has happened from `since` until `until`, which are RFC 3339 or empty. It needs no quorum.
    GetTimeline { since: String, until: String } = GET "/cluster/timeline" => 200 Timeline, Url, Always;
    /// Another master's times without a quorum.
    ListOwnGaps {} = POST "/cluster/gaps/own" => 200 Vec<Gap>, Master, Always;
    /// Has every master send a test to every receiver.
    TestNotifications {} = POST "/cluster/notifications/test" => 200 Deliveries, Url, IfNotExecuted;
    /// Another master's part in it.
    TestOwnNotifications {} = POST "/cluster/notifications/test/own" => 200 Vec<Delivery>, Master, IfNotExecuted;
    /// Mutes all notifications from now on.
    Mute { minutes: u64, reason: String } = POST "/cluster/notifications/mute" => 200 Muted, Url, Always;
    /// Ends the mute.
    Unmute {} = DELETE "/cluster/notifications/mute" => 200 Muted, Url, Always;
    /// The unfinished operations.
    ListOperations {} = GET "/cluster/operations" => 200 OperationList, Url, Always;
    /// Cancels the operations of a kind. Those of a kind with a command of its own are refused.
    CancelOperation { kind: String } = DELETE "/cluster/operations/{kind}" => 200 Outcome,
        ClusterAdmin("cancel an operation"), IfNotExecuted;
    /// Records the progress of an upgrade. The status is 429 while it must wait for another operation.
    RecordUpgrade {} body: UpgradeState = POST "/upgrade" => 200 OperationList, ClusterAdmin("upgrade the cluster"), Always;
    /// The state of the Pod network.
    GetNetwork {} = GET "/cluster/network" => 200 NetworkStatus, Url, Always;
    /// What would survive the loss of a zone.
    GetSurvival {} = GET "/cluster/survive" => 200 SurvivalReport, Url, Always;
    /// Who leads, and who led.
    GetLeadership {} = GET "/leadership" => 200 LeadershipReport, Url, Always;
    /// What expires when.
    GetCertificates {} = GET "/certificates" => 200 CertificateReport, Url, Always;

    /// Transfers leadership.
    TransferLeader {} body: Transferee = POST "/cluster/leader" => 200 Leader, Url, IfNotExecuted;
    /// Adds a member that has a certificate already.
    AddMember {} body: NewMember = POST "/cluster/members" => 201 ChangedMember, Url, IfNotExecuted;
    /// Removes a member, by name or id.
    RemoveMember { member: String, force: bool } =
        DELETE "/cluster/members/{member}" => 200 ChangedMember, Url, IfNotExecuted;
    /// Makes a learner a voter.
    PromoteMember { member: String } =
        POST "/cluster/members/{member}/promote" => 200 ChangedMember, Url, IfNotExecuted;
    /// Takes the restart lock for a member that its own machine is about to restart.
    TakeRestartLock { member: String } =
        POST "/cluster/members/{member}/restart-lock" => 200 ChangedMember, Url, Always;
    /// Releases it.
    ReleaseRestartLock { member: String } =
        DELETE "/cluster/members/{member}/restart-lock" => 200 ChangedMember, Url, Always;

    /// The join tokens, without their secrets.
    ListTokens {} = GET "/cluster/tokens" => 200 TokenList, Url, Always;
    /// Creates a join token. For any but a plain node token, the handler also requires `cluster-admin`.
    CreateToken {} body: TokenRequest = POST "/cluster/tokens" => 201 CreatedToken, Url, IfNotExecuted;
    /// Deletes a join token.
    DeleteToken { id: String } = DELETE "/cluster/tokens/{id}" => 200 DeletedToken, Url, IfNotExecuted;

    /// Everything that is revoked.
    ListRevocations {} = GET "/revocations" => 200 Revocations, Url, Always;
    /// Revokes a node, a member or a certificate.
    AddRevocation {} body: Revoke = POST "/revocations" => 200 Outcome, Url, Always;
    /// Lets a node back in.
    ReadmitNode {} body: Readmit = POST "/revocations/readmit" => 200 Outcome, Url, IfNotExecuted;

    /// The cluster's settings, which hold credentials.
    GetSettings { history: bool, secrets: bool } = GET "/cluster/config" => 200 Overview<Value>,
        ClusterAdmin("read or change the cluster's settings"), Always;
    /// Replaces them. Whoever sets `auth` can become anybody.
    ChangeSettings { skip_checks: Option<bool> } body: Change<Value> = POST "/cluster/config" => 200 Accepted,
        ClusterAdmin("read or change the cluster's settings"), IfNotExecuted;
    /// Keeps an unconfirmed version from being undone.
    ConfirmSettings {} body: Confirmation = POST "/cluster/config/confirm" => 200 Confirmation,
        ClusterAdmin("read or change the cluster's settings"), Always;
    /// Has another master validate settings.
    CheckSettings { skip_checks: Option<bool> } body: Value = POST "/cluster/config/check" => 200 Verdict, Master, Always;

    /// One step of a key rotation. `without` has the names of members, separated by commas.
    RotateKeys { begin: bool, without: String } = POST "/cluster/keys" => 200 Rotation, Url, IfNotExecuted;
    /// Another master's part in it.
    RotateOwnKeys {} body: KeyCommand = POST "/cluster/keys/own" => 200 KeyState, Master, IfNotExecuted;
    /// One step of a CA rotation.
    RotateCa { begin: bool } body: Kubeconfig = POST "/cluster/authority" => 200 Rotation, Url, IfNotExecuted;
    /// Another master's part in it.
    RotateOwnCa {} body: CaCommand = POST "/cluster/authority/own" => 200 CaState, Master, Always;

    /// Has another master drop the next CA.
    CancelOwnCa {} body: CancelledCa = POST "/cluster/authority/own/cancel" => 200 OwnCas, Master, Always;
    /// Streams a backup at `rate` bytes a second, or unlimited with 0. `format` is the latest that the client reads.
    StreamBackup { rate: u64, format: u64 } = GET "/backup" => 200 Raw, Url, Always;
    /// The backups on all masters, and optionally in the bucket.
    ListBackups { bucket: bool } = GET "/backups" => 200 BackupList, Url, Always;
    /// Another master's backups.
    ListOwnBackups {} = POST "/backups/own" => 200 MasterBackups, Master, Always;
    /// Has a master write a backup, and by default upload it.
    TakeBackup { upload: Option<bool> } = POST "/backups" => 201 Taken, Url, IfNotExecuted;
    /// The recovery key, which is created if there is none. With any backup it gives the CA's key.
    ExportRecoveryKey {} = POST "/recovery-key" => 200 ExportedKey, ClusterAdmin("export the recovery key"), Always;

    /// The present or a former recovery key.
    ExportRecoveryKeyById { id: String } = POST "/recovery-key/{id}" => 200 ExportedKey,
        ClusterAdmin("export the recovery key"), Always;
    /// Replaces the recovery key. The client makes the new one, so no backup is sealed under a key that nobody has.
    RotateRecoveryKey {} body: NewRecoveryKey = PUT "/recovery-key" => 200 ExportedKey,
        ClusterAdmin("rotate the recovery key"), Always;
    /// The retained revisions of an object. The pipeline authorizes the object too, as for the next two.
    GetHistory { kind: String, namespace: String, name: String } = GET "/history" => 200 ObjectHistory, Url, Always;
    /// An object as it was at a revision.
    GetPastObject { kind: String, namespace: String, name: String, revision: u64 } =
        GET "/history" if "revision" => 200 Value, Url, Always;
    /// Recreates a deleted object, by default as it was last.
    Undelete { kind: String, namespace: String, name: String, revision: Option<u64>, dry_run: bool } =
        POST "/undelete" => 201 Undeletion, Url, IfNotExecuted;

    /// The node-local volumes and their usage.
    ListVolumes {} = GET "/volumes" => 200 VolumeList, Url, Always;
    /// Plans a volume's move.
    CheckVolume { name: String } body: CheckMove = POST "/volumes/{name}/check" => 200 Move, Url, Always;
    /// Copies it. The response is lines of [`crate::volumes::Progress`].
    CopyVolume { name: String } body: Move = POST "/volumes/{name}/copy" => 200 Raw, Url, IfNotExecuted;
    /// Deletes the directory that a move leaves behind, with the same response.
    CleanUpVolume { name: String } body: Move = POST "/volumes/{name}/cleanup" => 200 Raw, Url, IfNotExecuted;
    /// Changes nothing, and chooses the node for new claims. As for the next, the handler authorizes by the namespace.
    CheckVolumeImport { namespace: String } body: ImportPlan =
        POST "/volume-imports/{namespace}" => 200 ImportPlace, Authenticated, Always;
    /// Passes a chunk of [an import](barque_api::volume_import) on to the claim's node. An empty one asks for the progress.
    WriteVolumeImport { namespace: String, claim: String, uid: String, attempt: u64, offset: u64 } body: Raw =
        PUT "/volume-imports/{namespace}/{claim}" => 200 ImportProgress, Authenticated, Always;

    /// Which RBD images the cluster may write to. Nodes have no role that would grant the URL.
    GetCephOwnership {} = GET "/ceph/ownership" => 200 Ownership, Authenticated, Always;
    /// Takes over the RBD images of earlier epochs. Without `confirm` it changes nothing.
    AdoptCephVolumes { confirm: bool } = POST "/ceph/adoption" => 200 Adoption, ClusterAdmin("adopt volumes"), Always;
    /// The RBD images in the cluster's pools, also those without a volume. Of these, the first 50 are inspected,
    /// or only `image`, which is `POOL/IMAGE`.
    ListCephImages { image: String } = GET "/ceph/images" => 200 CephImageList, ClusterAdmin("list Ceph's images"), Always;

    /// The backups of a namespace's claims, or of all. As for the next four, the handler authorizes by the claims.
    ListVolumeBackups { namespace: String, claim: String } =
        GET "/volume-backups" => 200 ClaimBackupsList, Authenticated, Always;
    /// Has a claim backed up soon.
    TakeVolumeBackup { namespace: String, claim: String } =
        POST "/volume-backups/{namespace}/{claim}" => 202 ClaimBackups, Authenticated, Always;
    /// Streams a backup: a command's output, or the files as a tar archive.
    DumpVolumeBackup { namespace: String, claim: String, backup: String } =
        GET "/volume-backups/{namespace}/{claim}/dump" => 200 Raw, Authenticated, Always;
    /// Begins to replace a claim's data.
    RestoreVolume { namespace: String, claim: String } body: RestoreRequest =
        POST "/volume-backups/{namespace}/{claim}/restore" => 202 ClaimBackups, Authenticated, IfNotExecuted;
    /// Cancels that.
    CancelVolumeRestore { namespace: String, claim: String } =
        DELETE "/volume-backups/{namespace}/{claim}/restore" => 200 ClaimBackups, Authenticated, Always;
    /// Deletes a part of a repository. It is repeated until nothing is left.
    DeleteVolumeBackups { namespace: String, claim: String, id: String } =
        DELETE "/volume-backups/{namespace}/{claim}" => 200 Deleted, ClusterAdmin("delete backups"), Always;
    /// The same for the repositories that are `corrupt`, or `inherited` from before a restore of the cluster.
    DeleteVolumeRepositories { namespace: String, claim: String, which: String, id: String, force: bool } =
        DELETE "/volume-backups/{namespace}/{claim}/repositories/{which}" => 200 Deleted, ClusterAdmin("delete backups"), Always;
    /// Declares the claim's present data right. The response is the claim as it was.
    AcceptVolumeBackups { namespace: String, claim: String } =
        POST "/volume-backups/{namespace}/{claim}/accept" => 200 ClaimBackups, Authenticated, IfNotExecuted;
    /// Has all data of the claim's backups read back soon.
    VerifyVolumeBackups { namespace: String, claim: String } =
        POST "/volume-backups/{namespace}/{claim}/verify" => 202 ClaimBackups, Authenticated, Always;
    /// Puts a copy of the claim into service; with an empty `copy`, the one that was before. Without `confirm` it changes nothing.
    UseVolumeCopy { namespace: String, claim: String, copy: String, confirm: bool } =
        POST "/volume-backups/{namespace}/{claim}/copy" => 202 VolumeCopy, Authenticated, IfNotExecuted;
    /// The copies of node-local volumes that are out of service.
    ListVolumeCopies {} = GET "/volume-copies" => 200 VolumeCopyList, Url, Always;
    /// Deletes one of them. Without `confirm` it changes nothing.
    DeleteVolumeCopy { id: String, node: String, confirm: bool } =
        DELETE "/volume-copies/{id}" => 200 VolumeCopy, ClusterAdmin("delete copies of volumes"), IfNotExecuted;

    /// The cluster's settings that commands follow.
    GetImageDefaults {} = GET "/images/defaults" => 200 ImageDefaults, Authenticated, Always;
    /// The shipped images of a namespace, or of all. As for the next five, the handler authorizes by the namespace's workloads.
    ListImages { namespace: String } = GET "/images" => 200 ImageList, Authenticated, Always;
    /// Begins or resumes an upload. A dry run only checks the platform and the namespace's limit.
    BeginImage { dry_run: bool } body: NewImage = POST "/images" => 200 Upload, Authenticated, Always;
    /// Passes a chunk of a file on to the node. The response says where to go on.
    WriteImage { image: String, node: String, file: String, offset: u64, gzip: bool } body: Raw =
        PUT "/images/chunks" => 200 Position, Authenticated, Always;
    /// Has the node load the image, and copies it to a second zone. It waits a few seconds, and is repeated until it is done.
    CommitImage { image: String, node: String } = POST "/images/commit" => 200 Replication, Authenticated, Always;
    /// Deletes an image that nothing needs; with `incomplete`, only if its upload never ended. The response is what was deleted.
    DeleteImage { image: String, incomplete: bool } = DELETE "/images" => 200 ImageList, Authenticated, Always;
    /// What a tag stands for now. It pulls nothing, so dry runs use it too.
    ResolveTag { namespace: String } body: TagQuery = POST "/images/resolve" => 200 Resolution, Authenticated, Always;

    /// A node's last hour of CPU and memory use, as this master has sampled it. As for the next, the handler
    /// authorizes by the metrics API, and no quorum is needed.
    GetNodeUsage { name: String } = GET "/usage/nodes/{name}" => 200 UsageHistory, Authenticated, Always;
    /// The same for a Deployment, StatefulSet, DaemonSet or Job.
    GetWorkloadUsage { namespace: String, uid: String } =
        GET "/usage/workloads/{namespace}/{uid}" => 200 UsageHistory, Authenticated, Always;

    /// The versions of the cluster's settings, redacted. Like the next two, it needs no quorum.
    GetSupportSettings {} = GET "/support/settings" => 200 Value, ClusterAdmin("collect a support bundle"), Always;
    /// The state of `nodes`, `pods` or `events`. `after` is empty, or the previous page's `next`.
    ListSummaries { resource: String, after: String } = GET "/support/summaries/{resource}" => 200 Page,
        ClusterAdmin("collect a support bundle"), Always;
    /// The log, checks, metrics and options of one of the `masters` or `nodes`.
    GetMachineReport { kind: String, name: String, since_seconds: u64 } =
        GET "/support/machines/{kind}" => 200 MachineReport, ClusterAdmin("collect a support bundle"), Always;

    /// A [`barque_upgrade::Action`] on one of the `masters` or `nodes`. The body is an upload's chunk.
    UpgradeAction { kind: String, name: String, action: String, parameters: Pairs } body: Raw =
        POST "/upgrade/{kind}/{name}/{action}" => 200 Report, ClusterAdmin("upgrade the cluster"), Always;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A selector must not change the right: the API server looks that up without the query.
    #[test]
    fn no_two_routes_clash() {
        let all = [ALL, releases::ALL].concat();
        for (index, one) in all.iter().enumerate() {
            for other in &all[..index] {
                let [a, b] = [one.path, other.path].map(|path| path.split('/').collect::<Vec<_>>());
                let overlap = a.len() == b.len()
                    && a.iter().zip(&b).all(|(x, y)| x == y || x.starts_with('{') || y.starts_with('{'));
                let differ = one.method != other.method || (one.selector != other.selector && one.right == other.right);
                assert!(!overlap || differ, "{one:?} and {other:?}");
            }
        }
    }

    #[test]
    fn parameters_stay_in_their_place() {
        let (namespace, name, dry_run) = ("a/b?".to_owned(), "{x}&\u{e4}".to_owned(), Some("All".to_owned()));
        let target = releases::RollBack { namespace, name, revision: 2, to: 0, dry_run }.encode().target;
        assert_eq!(target, "/barque/v1/releases/a%2Fb%3F/%7Bx%7D%26%C3%A4/rollback?revision=2&to=0&dryRun=All");
    }
}
