//! The table of what behaves differently after an upgrade to this version, and for which objects. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use barque_api::Object;
use barque_api::hooks::{entries, is_hook};
use barque_api::k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use barque_api::manifest::runs_first;
use barque_api::node_health::Verdict;
use barque_api::pod_move::{REBALANCE, keeps_node, keeps_pod};
use barque_api::validation::Fields as _;
use barque_api::volume_properties::{SCRATCH_REMEDY, fenced_data};
use barque_teams::rights::{GROUP, Right, VERB};
use barque_teams::{INGRESSES, SERVICES, upgrade};
use serde_json::{Value, json};

use crate::cmd::cluster::flagz::{Flags, has_generation, isolates_namespaces};
use crate::cmd::release::hooks::{former, inputs};
use crate::cmd::remedy::Sentence;

/// Major and minor.
pub type Version = (u32, u32);

/// The table lacks what changed up to this version.
pub const OLDEST: Version = (0, 3);
const UP_TO_0_3: Range<Version> = (0, 0)..(0, 4);
const UP_TO_0_4: Range<Version> = (0, 0)..(0, 5);
const UP_TO_0_5: Range<Version> = (0, 0)..(0, 6);
const ONLY_0_4: Range<Version> = (0, 4)..(0, 5);

const WORKLOADS: &[&str] = &[
    "cronjobs.batch",
    "daemonsets.apps",
    "deployments.apps",
    "jobs.batch",
    "pods",
    "replicasets.apps",
    "replicationcontrollers",
    "statefulsets.apps",
];
const OPT_OUT: &str = "an annotation of the cluster autoscaler, the descheduler or Karpenter";
pub const VOLUMES: &str = "persistentvolumes";

/// An object, and what the rules need to know of others.
pub struct Subject<'a> {
    pub object: &'a Object,
    /// Empty if it has none.
    pub namespace: &'a Object,
    /// The volumes of that namespace's claims, by the claims' names.
    pub volumes: &'a BTreeMap<String, PersistentVolume>,
    pub release: Option<&'a str>,
}

/// Says which part of an object is affected, if any.
type Rule = fn(&Subject<'_>) -> Option<String>;

/// What a change affects.
#[derive(Clone, Copy)]
pub enum Scope {
    /// Something that the API does not show.
    Cluster,
    /// Objects with these storage names.
    Objects(&'static [&'static str], Rule),
    /// The members of releases, of any kind.
    Members(Rule),
}

pub struct Change {
    pub code: &'static str,
    /// The versions that behave otherwise.
    pub from: Range<Version>,
    /// Whether a cluster with these options gets it.
    pub when: fn(&Flags) -> bool,
    pub scope: Scope,
    pub effect: Sentence,
    pub remedy: Sentence,
}

pub const CHANGES: &[Change] = &[
    Change {
        code: "HookPhases",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Members(later_phases),
        effect: Sentence::text(
            "These objects become Helm hooks, which run in their phases instead of with the rest of the release.",
        ),
        remedy: Sentence::text("to keep one an ordinary object, remove helm.sh/hook from its manifest"),
    },
    Change {
        code: "OmittedHooks",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "Rollback and delete hooks are no longer left out. Only your files show whether you have any.",
        ),
        remedy: Sentence::text("remove those that must not run before you apply the files again"),
    },
    Change {
        code: "JobInputs",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Objects(&["jobs.batch"], job_inputs),
        effect: Sentence::text(
            "These Jobs also run again when their ConfigMap or Secret changes, or their claim is replaced.",
        ),
        remedy: Sentence::text("make each safe to repeat, or remove it from the files"),
    },
    Change {
        code: "FencedHostPath",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Objects(WORKLOADS, fenced_paths),
        effect: Sentence::text("These fenced workloads no longer fail over if the path is on the node's own disk."),
        remedy: Sentence::text(SCRATCH_REMEDY),
    },
    Change {
        code: "InlineVolumes",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Objects(WORKLOADS, |it| upgrade::volume_gets_mounted(it.object, template(it.object)?)),
        effect: Sentence::text(
            "These workloads get their volumes without a check of rights. A blank RBD image is formatted.",
        ),
        remedy: Sentence::text("delete those that must not start"),
    },
    Change {
        code: "PersistentVolumes",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Objects(&[VOLUMES], |it| upgrade::volume_gets_mounted(it.object, &[])),
        effect: Sentence::text("Pods that wait for these volumes start. A blank RBD image is formatted."),
        remedy: Sentence::text("delete the workloads that must not start"),
    },
    Change {
        code: "NfsRight",
        from: UP_TO_0_3,
        when: isolates_namespaces,
        scope: Scope::Objects(
            &["clusterroles.rbac.authorization.k8s.io", "roles.rbac.authorization.k8s.io"],
            nfs_right,
        ),
        effect: Sentence::text("These roles also allow rbd, cephfs and glusterfs volumes."),
        remedy: Sentence::text("delete their bindings for teams that must not reach such servers"),
    },
    Change {
        code: "WildcardLosesNames",
        from: UP_TO_0_3,
        when: isolates_namespaces,
        scope: Scope::Objects(&[INGRESSES, SERVICES], |it| upgrade::wildcard_loses_names(it.object, it.namespace)),
        effect: Sentence::text(
            "These wildcards have the priority of a fallback, so other namespaces can take the names below them.",
        ),
        remedy: Sentence::text("list all of the namespace's hosts in its annotation barque.dev/hosts"),
    },
    Change {
        code: "BackupPipeline",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Objects(WORKLOADS, backup_pipeline),
        effect: Sentence::text("These workloads' backups fail if any part of the command's pipeline does."),
        remedy: Sentence::text("if a part may fail, write it as `{ PART || true; }`"),
    },
    Change {
        code: "OldCommands",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "An old barque command restores a volume's newest backup, even one that the masters have found bad.",
        ),
        remedy: Sentence::text("upgrade every copy of the command, also in CI"),
    },
    Change {
        code: "RebalanceEvictions",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::new(
            "`{}` names the Pods that it would have to stop first, and leaves them.",
            &["barque schedule rebalance"],
        ),
        remedy: Sentence::text("pass `--evict`, and `--lose-local-data` for Pods with local data"),
    },
    Change {
        code: "BackupColumns",
        from: UP_TO_0_3,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::new("`{}` has a new last column, VERIFIED.", &["barque volume backups"]),
        remedy: Sentence::text("use `-o json` in scripts"),
    },
    Change {
        code: "ReleaseWarnings",
        from: ONLY_0_4,
        when: |flags| flags.get("releases.strict").is_none_or(|value| value != "true"),
        scope: Scope::Objects(&[INGRESSES, "persistentvolumeclaims", SERVICES], |it| {
            it.release.map(|name| format!("release {name}"))
        }),
        effect: Sentence::text(
            "If these do not work, or their port is taken, an apply only warns. It neither fails nor rolls back.",
        ),
        remedy: Sentence::new(
            "run `{}`; \
                 an apply then also restarts workloads whose configuration it changes",
            &["barque cluster config set releases.strict=true"],
        ),
    },
    Change {
        code: "WildcardRegainsNames",
        from: ONLY_0_4,
        when: |flags| {
            let chosen = flags.get("teams.wildcardsOwnNames");
            isolates_namespaces(flags) && chosen.map_or_else(|| lacks_generation_5(flags), |value| value == "true")
        },
        scope: Scope::Objects(&[INGRESSES, SERVICES], |it| upgrade::wildcard_regains_names(it.object, it.namespace)),
        effect: Sentence::text("Other namespaces keep their names below these wildcards, but can add none."),
        remedy: Sentence::new(
            "annotate each with traefik.ingress.kubernetes.io/router.priority=1, \
                 or run `{}` after the upgrade",
            &["barque cluster config set teams.wildcardsOwnNames=false"],
        ),
    },
    Change {
        code: "TeamPorts",
        from: ONLY_0_4,
        when: lacks_generation_5,
        scope: Scope::Cluster,
        effect: Sentence::text("New teams get no load balancers or node ports. Existing teams keep theirs."),
        remedy: Sentence::new(
            "run `{}`",
            &["barque cluster team create NAME --existing --load-balancers 5 --node-ports 30"],
        ),
    },
    Change {
        code: "WebhookGroups",
        from: ONLY_0_4,
        when: |flags| flags.get("notifications.receiversFile").is_some_and(|file| !file.is_empty()),
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A webhook gets each finding in a group of its own, and a new alert when the problem gets worse.",
        ),
        remedy: Sentence::text(
            "to keep one group and stable fingerprints, give the receiver `grouped: true` after the upgrade",
        ),
    },
    Change {
        code: "AdvisoryFindings",
        from: ONLY_0_4,
        when: lacks_generation_5,
        scope: Scope::Cluster,
        effect: Sentence::new(
            "`{}` passes despite early warnings, such as a disk that is 81% full.",
            &["barque cluster status --check"],
        ),
        remedy: Sentence::new(
            "turn on or off each option of generation 5 that `{}` lists",
            &["barque cluster config defaults"],
        ),
    },
    Change {
        code: "WorkloadOptOuts",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Objects(WORKLOADS, workload_opt_out),
        effect: Sentence::new(
            "Neither the leader nor `{}` moves the Pods of these workloads.",
            &["barque schedule rebalance"],
        ),
        remedy: Sentence::text("to let them move, annotate each with barque.dev/rebalance=true"),
    },
    Change {
        code: "NodeOptOuts",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Objects(&["nodes"], |it| {
            keeps_node(|key| it.object.annotation(key).unwrap_or_default().to_owned()).then(|| OPT_OUT.to_owned())
        }),
        effect: Sentence::new(
            "Neither the leader nor `{}` moves Pods off these nodes.",
            &["barque schedule rebalance"],
        ),
        remedy: Sentence::text("to let them move, remove that annotation"),
    },
    Change {
        code: "NodesRankedLast",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Objects(&["nodes"], last_resort),
        effect: Sentence::text("These nodes get only the new Pods that fit nowhere else."),
        remedy: Sentence::new("remove the cause of the condition; `{}` shows its message", &["kubectl describe node"]),
    },
    Change {
        code: "SlowerMoves",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::new(
            "`{}` takes about 10 s for each Pod, or 70 s for one without readiness probes.",
            &["barque schedule rebalance"],
        ),
        remedy: Sentence::text("give scripts that much time, or add readiness probes"),
    },
    Change {
        code: "DiskEvictions",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "Under disk pressure, Pods that hold next to nothing of the disk stay until half of its reserve is gone.",
        ),
        remedy: Sentence::text("to empty such a node sooner, drain it"),
    },
    Change {
        code: "CpuLimitTransfer",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A leader whose cgroup allows a quarter of a core or less transfers leadership to a master with more.",
        ),
        remedy: Sentence::text("raise the CPU limit of a master that must lead"),
    },
    Change {
        code: "Interruptions",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A container that is stopped or paused in Docker runs again, whatever its exit code and Compose policy. \
                 Docker's own restart waits for the Pods' grace periods.",
        ),
        remedy: Sentence::text("scale a workload to 0 instead of using `docker stop` or `docker pause`"),
    },
    Change {
        code: "ApiResponses",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "As in Kubernetes, responses and webhook reviews have `null` for some unset fields, \
                 and a Pod that is deleted at once gets a deletionTimestamp first.",
        ),
        remedy: Sentence::text("in scripts that only ever ran against Barque, treat `null` like a missing key"),
    },
    Change {
        code: "StrictCertificates",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "Masters and nodes replace their certificates, and masters their own kubeconfigs. The old ones stay valid.",
        ),
        remedy: Sentence::text("for strict clients such as Python 3.13 and fabric8, get a new kubeconfig"),
    },
    Change {
        code: "EndedServers",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A Compose service that ends with code 0 fails its revision if it has a port or its own health check, \
                 or was running before the update.",
        ),
        remedy: Sentence::text("give a one-time task `deploy.mode: replicated-job`"),
    },
    Change {
        code: "ImagesComeFirst",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text("An apply or rollback refuses to stop a ready Pod whose node cannot get the new image."),
        remedy: Sentence::text("push the image first, or pass `--skip-image-check`"),
    },
    Change {
        code: "OvertakenApplies",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text("An apply fails if one of the same release that began later has already been applied."),
        remedy: Sentence::text("to replace the later one, repeat the command"),
    },
    Change {
        code: "HookSettings",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text("A rollback also restores the ConfigMaps and Secrets that are upgrade hooks."),
        remedy: Sentence::text("if one must keep its new values, apply it outside the release"),
    },
    Change {
        code: "RunFirstSettings",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A ConfigMap or Secret with barque.dev/run-first that a running workload uses changes with the rest \
                 of the release, and a rollback restores it.",
        ),
        remedy: Sentence::text("if it must change first, apply it on its own"),
    },
    Change {
        code: "UnchangedSources",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A Compose service whose sources are unchanged keeps its image, even without a build cache. \
                 The first apply may restart it once.",
        ),
        remedy: Sentence::new(
            "to refresh what a RUN downloads, run `{}`; to deploy every new image, set x-keep-image: false",
            &["barque apply --no-cache"],
        ),
    },
    Change {
        code: "BuildTags",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A build moves its tags in the local Docker, and an apply removes the images that it replaces.",
        ),
        remedy: Sentence::text("to keep a local image, give it another tag"),
    },
    Change {
        code: "NoBuild",
        from: ONLY_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::new(
            "`{}` builds nothing, not even a service without an image.",
            &["barque apply --no-build"],
        ),
        remedy: Sentence::text("build the image first, or drop the flag"),
    },
    Change {
        code: "CompressedLayers",
        from: ONLY_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "The next deploy of a shipped image sends all its layers once more, compressed. \
                 Both forms count towards a team's limit until the old revisions go.",
        ),
        remedy: Sentence::text("raise `--image-storage` for a team that is near its limit"),
    },
    Change {
        code: "ImagesMakeRoom",
        from: ONLY_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "Unneeded shipped images give way on a full disk and under disk pressure. \
                 The first eviction waits up to 15 s for that.",
        ),
        remedy: Sentence::text("to keep an image, name it in a workload, or enlarge the disk"),
    },
    Change {
        code: "CopyInOneZone",
        from: ONLY_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text("Shipping succeeds with a warning if no node of a second zone has room."),
        remedy: Sentence::text("watch for the finding ImageCopiesLow"),
    },
    Change {
        code: "DrainHandover",
        from: ONLY_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text("A drain waits up to 5 minutes while its node has the last copy of a shipped image."),
        remedy: Sentence::new("give scripts that much time, or pass `--disable-eviction` to `{}`", &["kubectl drain"]),
    },
    Change {
        code: "UnavailablePins",
        from: ONLY_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::new(
            "A pinned image that nothing supplies is the cluster's finding PinUnavailable, \
                 and fails `{}`.",
            &["barque cluster status --check"],
        ),
        remedy: Sentence::new("follow the fix that `{}` prints", &["barque cluster status"]),
    },
    Change {
        code: "RestoreAsks",
        from: UP_TO_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "While a claim's backups have shrunk, a restore or dump that names none asks which. \
                 Backups that a restore leaves behind stay until they are accepted.",
        ),
        remedy: Sentence::new("pass --backup, or run `{}` after a clean-up", &["barque volume accept CLAIM --yes"]),
    },
    Change {
        code: "FailedLoads",
        from: ONLY_0_4,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text("A restore in place ends after five failed attempts to load its dump."),
        remedy: Sentence::text("have the command wait until the database accepts connections"),
    },
    Change {
        code: "CephDiscards",
        from: ONLY_0_4,
        when: |_| true,
        scope: Scope::Objects(&[VOLUMES], |it| {
            barque_api::rbd::is_provisioned(it.object).then(|| "its next mount".to_owned())
        }),
        effect: Sentence::text("These Ceph volumes return the space of deleted files to their pool."),
        remedy: Sentence::text("to keep that space allocated, add nodiscard to a volume's mountOptions"),
    },
    Change {
        code: "PinnedPodsWait",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text("A Pod that no other node could take stays on a dead node until its toleration ends."),
        remedy: Sentence::text("to evict one sooner, give it a shorter toleration for node.kubernetes.io/unreachable"),
    },
    Change {
        code: "DeadMachinesNotAwaited",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "After a leader change or a stall, a machine that has stopped responding to probes no longer gets \
             three more grace periods, unless there was an outage.",
        ),
        remedy: Sentence::text("to give silent machines more time, raise timings.nodeGraceMs"),
    },
    Change {
        code: "ReplacementBackoff",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A workload whose new Pods keep being rejected, evicted or preempted within a minute \
                 waits up to 5 minutes before it replaces them.",
        ),
        remedy: Sentence::text("to end the wait after a repair, restart the workload"),
    },
    Change {
        code: "StoppedComposeJobs",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A Compose Job whose Pod is evicted or deleted runs again. An exit with 0 used to complete it.",
        ),
        remedy: Sentence::text("make each such Job safe to repeat"),
    },
    Change {
        code: "StoppedDependencies",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text("A Compose service that was scaled to 0 no longer meets the condition service_healthy."),
        remedy: Sentence::text("scale it up, or give it deploy.replicas: 0 in its file"),
    },
    Change {
        code: "EarlierComposeData",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A Compose project's first apply no longer starts empty on a node whose Docker has its containers and \
             data. The new claim of a writable ./directory gets its files, where the apply used to fail.",
        ),
        remedy: Sentence::new(
            "`{}` takes the data along, and `{}` starts without it",
            &["barque apply --move-in", "barque apply --waive move-in"],
        ),
    },
    Change {
        code: "InstallChecks",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "The installer refuses a node whose firewalld has no rule for Pods, and --wireguard on a cluster that \
             does not encrypt. With another --zone it no longer fails, but restarts the machine's master and agent.",
        ),
        remedy: Sentence::text("--skip-checks overrides both refusals"),
    },
    Change {
        code: "PortsOfOtherPrograms",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A load balancer or a host port no longer takes a port that another program on the node serves. \
                 Those that have such a port keep it.",
        ),
        remedy: Sentence::new("`{}` names the programs that share a port with a Service", &["barque cluster status"]),
    },
    Change {
        code: "RemovedSecretKeys",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text("A key that you remove from a Secret's stringData leaves the Secret at the next apply."),
        remedy: Sentence::text("keep every key that is still in use in your files"),
    },
    Change {
        code: "EmptySuccessors",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A backed-up claim that began empty in the place of a deleted one is a finding, and keeps all its \
                 backups. A restore of it asks which backup to take.",
        ),
        remedy: Sentence::text("if it is meant to be empty, accept that with the command that the status prints"),
    },
    Change {
        code: "CopiesAreKept",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A restore in place keeps the former data on the node. A volume's directory on another node is set \
                 aside, and is a warning if it is from before the upgrade.",
        ),
        remedy: Sentence::new("`{}` shows each such copy, with the command that deletes it", &["barque volume list"]),
    },
    Change {
        code: "OneWriterOfData",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "A new single Compose service waits while one that is not in its file writes to its volume or bind \
                 mount. An apply that would leave such a service of its project behind is refused.",
        ),
        remedy: Sentence::text("pass --prune after a rename, or set x-shares-data: true on one of the two services"),
    },
    Change {
        code: "ComposeJobsFirst",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "An update of a Compose project waits for the Jobs that its services await, also without --wait, and \
             retries a failed one. A changed service that such a Job depends on is applied before the rest.",
        ),
        remedy: Sentence::text("give scripts that apply such a project the time that its migrations take"),
    },
    Change {
        code: "AddOnRights",
        from: UP_TO_0_5,
        when: isolates_namespaces,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "While the cluster has no teams, host lists or users of single namespaces, a service account that may \
             write a resource in all namespaces needs no further right for host names, ports, volumes or fencing.",
        ),
        remedy: Sentence::text("to keep the checks, give any namespace the annotation barque.dev/max-hosts=50"),
    },
    Change {
        code: "ScaleOwnership",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "As in Kubernetes, a server-side apply by Helm or kubectl starts a workload that was scaled to 0, \
             where it used to report a conflict. barque apply still reports it.",
        ),
        remedy: Sentence::text("suspend what applies a workload while it must stay stopped"),
    },
    Change {
        code: "ForeignWriters",
        from: UP_TO_0_5,
        when: |_| true,
        scope: Scope::Cluster,
        effect: Sentence::text(
            "The status reports a container that is not Barque's and has a unique Pod's claim mounted for writing. \
             If that is a copy of a Pod's container, the Pod starts none beside it.",
        ),
        remedy: Sentence::text("mount the claim's directory read-only in such a container"),
    },
];

fn lacks_generation_5(flags: &Flags) -> bool {
    !has_generation(flags, 5)
}

/// The path of a workload's Pod template. `None` if its controller is named instead.
fn template(object: &Object) -> Option<&'static [&'static str]> {
    let built_in = ["apps/v1", "batch/v1"];
    if object.controller().is_some_and(|owner| built_in.contains(&owner.api_version.as_str())) {
        return None;
    }
    match object.kind() {
        "Pod" => Some(&[]),
        "CronJob" => Some(&["spec", "jobTemplate", "spec", "template"]),
        _ => Some(&["spec", "template"]),
    }
}

fn of_pod<'a>(object: &'a Object, template: &[&str], path: &[&str]) -> Option<&'a Value> {
    object.get(&[template, path].concat())
}

fn later_phases(subject: &Subject<'_>) -> Option<String> {
    let object = json!(subject.object.0);
    let mut phases = entries(&object, "helm.sh/hook");
    phases.retain(|phase| phase.starts_with("post-") || phase == "pre-rollback" || phase == "pre-delete");
    (is_hook(&object) && !phases.is_empty()).then(|| phases.join(", "))
}

fn job_inputs(subject: &Subject<'_>) -> Option<String> {
    let job = json!(subject.object.0);
    let mut names: Vec<String> = inputs::named(&job, "").iter().map(|(_, it)| barque_api::hooks::name(it)).collect();
    names.sort();
    names.dedup();
    (runs_first(&job) && !former::was_hook(&job) && !names.is_empty()).then(|| names.join(", "))
}

fn fenced_paths(subject: &Subject<'_>) -> Option<String> {
    let object = subject.object;
    // Only its Pods name a StatefulSet's claims.
    let is_replica = object.controller().is_some_and(|owner| owner.kind == "StatefulSet");
    let path: &[&str] = if is_replica { &[] } else { template(object)? };
    let pod = json!({"metadata": of_pod(object, path, &["metadata"])?, "spec": of_pod(object, path, &["spec"])?});
    match serde_json::from_value::<Pod>(pod) {
        Ok(pod) => {
            let paths = fenced_data(&pod, subject.volumes.iter().map(|(claim, volume)| (claim.as_str(), volume)));
            (!paths.is_empty()).then(|| paths.join(", "))
        }
        Err(error) => Some(format!("not checked: {error}")),
    }
}

fn workload_opt_out(subject: &Subject<'_>) -> Option<String> {
    let (object, template) = (subject.object, template(subject.object)?);
    let of_template = |key: &str| of_pod(object, template, &["metadata", "annotations", key])?.as_str();
    let is_decided = of_template(REBALANCE).or(object.annotation(REBALANCE)).is_some();
    (!is_decided && (keeps_pod(of_template) || keeps_pod(|key| object.annotation(key)))).then(|| OPT_OUT.to_owned())
}

/// Names the conditions. The taint of an unreliable node had that effect before.
fn last_resort(subject: &Subject<'_>) -> Option<String> {
    let node: Node = match serde_json::from_value(json!(subject.object.0)) {
        Ok(node) => node,
        Err(error) => return Some(format!("not checked: {error}")),
    };
    let verdict = Verdict::of(&node);
    let faults = verdict.faults.iter().filter(|fault| fault.kind.ranks_last());
    let conditions: Vec<&str> = faults.filter_map(|fault| Some(fault.condition?.type_.as_str())).collect();
    (!conditions.is_empty()).then(|| conditions.join(", "))
}

/// A rule for all API groups was meant to allow everything.
fn nfs_right(subject: &Subject<'_>) -> Option<String> {
    let grants = |rule: &Value| {
        let covers = |list: &str, wanted: &str| rule.texts(list).any(|it| it == wanted || it == "*");
        rule.texts("apiGroups").any(|it| it == GROUP)
            && covers("verbs", VERB)
            && covers("resources", Right::Nfs.resource())
    };
    subject.object.list("rules").iter().any(grants).then(|| "the right nfs".to_owned())
}

/// The command is not shown, because it may contain a password.
fn backup_pipeline(subject: &Subject<'_>) -> Option<String> {
    const COMMAND: &str = "barque.dev/backup-command";
    let command = of_pod(subject.object, template(subject.object)?, &["metadata", "annotations", COMMAND])?;
    command.as_str()?.replace("||", "").contains('|').then(|| COMMAND.to_owned())
}
