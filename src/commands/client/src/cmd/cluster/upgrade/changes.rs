//! The table of what behaves differently after an upgrade to this version, and for which objects. Pure.
//!
//! In 0.6.0, `defaults` in a master's file decides the unset options of the generations 2 to 4. The later options
//! are off unless they are set. A cluster that 0.6.0 created has them all, so none of those rows applies to it.

use barque_runtime::ingress::Addon;
use barque_teams::PLUGIN;

use super::facts::{Affected, Facts};
use super::{admission, checks, routes};
use crate::cmd::cluster::flagz::Flags;
use crate::cmd::remedy::Sentence;

/// The one row that cannot be accepted.
pub const TOO_OLD: &str = "TooOld";

/// The options that 0.4.0 gave a new cluster.
const OF_0_4: [&str; 7] = [
    "failover.drainUnfitMasters",
    "failover.rebalance",
    "failover.replaceStuckPods",
    "images.copyBetweenNodes",
    "images.pinComposeProjects",
    "nodes.mountNamespaces",
    "releases.strict",
];
/// Those that 0.5.0 added.
const OF_0_5: [&str; 4] = ["images.backUp", "images.collectGarbage", "teams.wildcardsOwnNames", "traefik.strict"];
/// Those that 0.6.0 added.
const OF_0_6: [&str; 3] = ["identities.kubernetes", "ports.allAddresses", "traefik.internalGuards"];

pub enum Scope {
    /// It only informs.
    Cluster,
    /// It stops the upgrade if `find` names anything. `reads` has the storage names of the objects that it needs.
    Breaks { reads: &'static [&'static str], find: fn(&Facts) -> Vec<Affected> },
}

pub struct Change {
    pub code: &'static str,
    /// Whether the cluster lacks the behaviour. Of the objects, it may use the Nodes and the ingress add-on.
    pub when: fn(&Facts) -> bool,
    pub scope: Scope,
    pub effect: Sentence,
    pub remedy: Sentence,
}

const fn informs(code: &'static str, when: fn(&Facts) -> bool, effect: Sentence, remedy: Sentence) -> Change {
    Change { code, when, scope: Scope::Cluster, effect, remedy }
}

/// The remedy of a change that an option turns off.
const fn decline(command: &'static [&'static str]) -> Sentence {
    Sentence::new("to decline, run `{}`", command)
}

pub const CHANGES: &[Change] = &[
    Change {
        code: TOO_OLD,
        when: |_| true,
        scope: Scope::Breaks { reads: &[], find: checks::too_old },
        effect: Sentence::text("These are older than 0.6.0, and cannot run beside this version."),
        remedy: Sentence::text(
            "upgrade the cluster to 0.6.0 first, with the command and the manual of 0.6.0; \
             `--skip NAME` leaves out a node that is down",
        ),
    },
    Change {
        code: "RoutesRefused",
        when: routes::is_lenient,
        scope: Scope::Breaks { reads: routes::INPUTS, find: routes::refused },
        effect: Sentence::text(
            "These routes ask for a restriction that Traefik cannot enforce, and may be served to anyone today. \
             Their requests will be refused.",
        ),
        remedy: Sentence::text(
            "correct each route or what it names, or remove its restriction; \
             see docs/applications/ingress.md#if-a-restriction-is-not-enforced",
        ),
    },
    Change {
        code: "TraefikResources",
        when: routes::is_lenient,
        scope: Scope::Breaks { reads: &[], find: routes::dormant },
        effect: Sentence::text(
            "Traefik ignores these objects today. They will take effect, and routes will be served.",
        ),
        remedy: Sentence::text("delete those that must not take effect, and accept the rest"),
    },
    Change {
        code: "AdmissionIdentities",
        when: has_old_identities,
        scope: Scope::Breaks { reads: admission::INPUTS, find: admission::rules_for_old_names },
        effect: Sentence::text(
            "Controllers and nodes leave system:masters, and get the names that they have in Kubernetes. \
             These rules will treat their writes differently, and may refuse the next Pods of running workloads.",
        ),
        remedy: Sentence::text(
            "add the names of docs/reference/identities.md where controllers or nodes must stay exempt, \
             check that running workloads pass the other rules, and then accept this",
        ),
    },
    Change {
        code: "SharedReadWriteOnce",
        when: ignores_read_write_once,
        scope: Scope::Breaks { reads: &[checks::CLAIMS, checks::PODS], find: checks::shared_claims },
        effect: Sentence::text(
            "Pods on different nodes share these ReadWriteOnce claims. They keep running, \
             but a new Pod stays pending unless it can run on a node that uses its claim.",
        ),
        remedy: Sentence::new(
            "move the workloads to ReadWriteMany claims, or run `{}`",
            &["barque cluster config set failover.enforceReadWriteOnce=false"],
        ),
    },
    Change {
        code: "UnprovenWatchdog",
        when: checks::has_unproven_watchdogs,
        scope: Scope::Breaks { reads: &[checks::PODS], find: checks::unproven_watchdogs },
        effect: Sentence::text(
            "These nodes rely on a watchdog that is unproven. \
             Their fenced Pods will keep running, but no longer fail over without a fence command.",
        ),
        remedy: Sentence::text(
            "drain each node, and run `sudo barque doctor --test-watchdog` on it, which resets the machine; \
             see docs/operate/fencing.md#prove-the-watchdog",
        ),
    },
    Change {
        code: "UnenforcedNetworkPolicies",
        when: checks::accepts_unenforced_policies,
        scope: Scope::Breaks { reads: &[checks::NETWORK_POLICIES], find: checks::network_policies },
        effect: Sentence::text(
            "No node enforces these NetworkPolicies, because Pods use Docker's network. They will fail the status, \
             and an apply that adds or changes a policy will be refused.",
        ),
        remedy: Sentence::text("delete them, or follow docs/operate/networking.md#move-an-existing-cluster"),
    },
    informs(
        "TraefikRestarts",
        |facts| {
            let is_outdated = |flags: &Flags| {
                flags.defaults() < 3 || !flags.is_true("traefik.strict") || !flags.is_true("traefik.internalGuards")
            };
            Addon::of(&facts.objects).is_some() && facts.any_master(is_outdated)
        },
        Sentence::text(
            "Traefik's Pods are replaced once, for the guards of restricted routes, and for timeouts that allow long \
             uploads and avoid dead nodes.",
        ),
        Sentence::text("expect long-lived connections to end; new ones are served throughout"),
    ),
    informs(
        "ControllerNames",
        has_old_identities,
        Sentence::text(
            "Webhooks see controllers and nodes by their Kubernetes names, and the audit log gets their writes.",
        ),
        Sentence::text(
            "check webhook servers that exempt system:masters; an audit rule with `level: None` for the groups \
             system:nodes and system:serviceaccounts:kube-system leaves most of those writes out",
        ),
    ),
    informs(
        "FastFailover",
        |facts| {
            let options = ["failover.replacePods", "failover.resetConnections", "failover.terminationDelayMs"];
            facts.any_master(|flags| flags.defaults() < 2 && lacks_any(flags, &options))
        },
        Sentence::text(
            "A dead machine's Pods are replaced after 15 s, and connections to them are reset. \
             A deleted Pod gets its stop signal 2 s later, so that traffic leaves it first.",
        ),
        decline(&["barque cluster config set failover.replacePods=false failover.resetConnections=false \
             failover.terminationDelayMs=0"]),
    ),
    informs(
        "ScheduledBackups",
        |facts| facts.any_master(|flags| flags.defaults() < 3 && !flags.has_section("backup")),
        Sentence::text("Masters take a backup every hour, and keep it in their data directories."),
        decline(&["barque cluster config set backup.enabled=false"]),
    ),
    informs(
        "RecoveryKey",
        |facts| facts.any_master(|flags| flags.defaults() < 3 && !flags.is_unset("storage.encryptionKeys")),
        Sentence::text(
            "The cluster creates a recovery key unless it has one. New backups can be restored only with it.",
        ),
        Sentence::new(
            "after the upgrade, run `{}`, and store the key away from the cluster",
            &["barque cluster recovery-key"],
        ),
    ),
    informs(
        "VolumeSizes",
        |facts| facts.any_master(|flags| flags.defaults() < 3),
        Sentence::text("New node-local volumes are limited to their claims' size where the disk has project quotas."),
        decline(&["kubectl annotate storageclass node-local barque.dev/enforce-size=false --overwrite"]),
    ),
    informs(
        "CleanupFinalizer",
        |facts| facts.any_master(|flags| flags.defaults() < 3),
        Sentence::text("LoadBalancer Services that Barque serves get a finalizer, as in Kubernetes."),
        Sentence::text("let scripts wait until a deleted Service is gone"),
    ),
    informs(
        "ReadWriteOnce",
        ignores_read_write_once,
        Sentence::text("Pods that share a ReadWriteOnce claim run on one node, also on NFS or a hostPath."),
        decline(&["barque cluster config set failover.enforceReadWriteOnce=false"]),
    ),
    informs(
        "NamespaceIsolation",
        |facts| {
            let is_listed = |flags: &Flags| {
                ["admission.enable", "admission.disable"].iter().any(|it| flags.get(it).contains(PLUGIN))
            };
            facts.any_master(|flags| flags.defaults() < 4 && !is_listed(flags))
        },
        Sentence::text(
            "Users who are not administrators cannot take another namespace's host names and ports, and need a right \
             for what reaches beyond their namespace. What exists keeps working.",
        ),
        Sentence::new(
            "grant rights with `{}`; to decline, add NamespaceIsolation to admission.disable",
            &["barque cluster team allow NAMESPACE RIGHT"],
        ),
    ),
    informs(
        "StrictFencing",
        |facts| facts.any_master(|flags| flags.defaults() < 4) || checks::has_unproven_watchdogs(facts),
        Sentence::text(
            "Without a quorum, nodes kill fenced Pods after 10 s instead of 20 s. \
             They rely on no watchdog but softdog until it is proven.",
        ),
        Sentence::text("to keep the longer lease, set `fencing: {leaseSeconds: 20}` in each agent.yaml"),
    ),
    informs(
        "PrivateDataDirectory",
        |facts| facts.any_master(|flags| flags.defaults() < 4 && flags.get("dataDir") != "/var/lib/barque"),
        Sentence::text("Masters close their data directories to other users of the machine."),
        Sentence::text("give a program that reads one the directory's group"),
    ),
    informs(
        "UnfitMasters",
        |facts| is_unset(facts, "failover.drainUnfitMasters"),
        Sentence::text(
            "An unfit master closes its clients' connections. nginx with least_conn would send it all new ones.",
        ),
        Sentence::new(
            "remove least_conn from an nginx that balances the API; to decline, run `{}`",
            &["barque cluster config set failover.drainUnfitMasters=false"],
        ),
    ),
    informs(
        "StuckPods",
        |facts| is_unset(facts, "failover.replaceStuckPods"),
        Sentence::text("Pods that cannot run on their node are replaced on another."),
        decline(&["barque cluster config set failover.replaceStuckPods=false"]),
    ),
    informs(
        "Rebalance",
        |facts| is_unset(facts, "failover.rebalance"),
        Sentence::text(
            "The leader moves replicas, so that they spread again over zones and nodes that have recovered.",
        ),
        decline(&["barque cluster config set failover.rebalance=false"]),
    ),
    informs(
        "ImageCopies",
        |facts| is_unset(facts, "images.copyBetweenNodes"),
        Sentence::text("A node that fails to pull an image gets another node's copy."),
        decline(&["barque cluster config set images.copyBetweenNodes=false"]),
    ),
    informs(
        "ImagePins",
        |facts| is_unset(facts, "images.pinComposeProjects"),
        Sentence::text("A Compose project's next apply pins its images, which restarts its services."),
        Sentence::new(
            "upgrade every copy of the command, also in CI, because masters may refuse that apply from an old one; \
             to decline, run `{}`",
            &["barque cluster config set images.pinComposeProjects=false"],
        ),
    ),
    informs(
        "NoSandboxes",
        |facts| facts.any_master(|flags| flags.defaults() < 4 || !flags.is_true("nodes.mountNamespaces")),
        Sentence::text(
            "On Docker 24 or later, new Pods run without a sandbox container, whatever nodes.mountNamespaces was when \
             their node joined. Running Pods keep theirs.",
        ),
        Sentence::text("to decline, set `mountNamespaces: false` in each agent.yaml"),
    ),
    informs(
        "StrictApplies",
        |facts| facts.any_master(|flags| !flags.is_true("releases.strict")),
        Sentence::text(
            "An apply restarts the workloads whose configuration it changes, refuses a port that is taken, and fails \
             if its Services, Ingresses or claims do not work. A pre-upgrade hook that 0.3.0 applied runs at each change.",
        ),
        Sentence::text(
            "to spare a workload, annotate it with barque.dev/restart-on-change=false; \
             to run such a hook only when it changes itself, replace helm.sh/hook with barque.dev/run-first=true",
        ),
    ),
    informs(
        "TeamPorts",
        |facts| facts.any_master(|flags| lacks_any(flags, &OF_0_4)),
        Sentence::text("New teams get 5 load balancers and 30 node ports. Existing teams keep their quotas."),
        Sentence::new("to decline, create a team with `{}`", &["barque cluster team create NAME --load-balancers 0"]),
    ),
    informs(
        "StrictStatus",
        |facts| facts.any_master(|flags| lacks_any(flags, &OF_0_4) || lacks_any(flags, &OF_0_5)),
        Sentence::new(
            "Warnings that were advisory because of the cluster's age fail `{}`.",
            &["barque cluster status --check"],
        ),
        Sentence::new("follow the fixes that `{}` prints today", &["barque cluster status"]),
    ),
    informs(
        "WildcardNames",
        |facts| {
            facts.any_master(|flags| match flags.get("teams.wildcardsOwnNames") {
                "" => !lacks_any(flags, &OF_0_4),
                chosen => chosen != "true",
            })
        },
        Sentence::text("Other namespaces keep their names below a wildcard host that is in use, but can add none."),
        Sentence::text("to share a wildcard, annotate it with traefik.ingress.kubernetes.io/router.priority=1"),
    ),
    informs(
        "ImageBackups",
        |facts| facts.any_master(|flags| flags.is_true("backup.volumes.enabled") && flags.is_unset("images.backUp")),
        Sentence::text("Shipped images, and those that are pinned by id, go to the bucket with the volumes."),
        decline(&["barque cluster config set images.backUp=false"]),
    ),
    informs(
        "BackupVerification",
        |facts| {
            facts.any_master(|flags| {
                flags.is_true("backup.volumes.enabled")
                    && flags.is_unset("backup.volumes.verifyEveryMinutes")
                    && is_of_earlier_release(flags)
            })
        },
        Sentence::text(
            "Volume backups are verified daily, also if the cluster took some with 0.3.0. \
             That downloads a tenth of their data each time.",
        ),
        decline(&["barque cluster config set backup.volumes.verifyEveryMinutes=0"]),
    ),
    informs(
        "GarbageCollection",
        |facts| is_unset(facts, "images.collectGarbage"),
        Sentence::text(
            "Replaced Compose Jobs are deleted, and old shipped images make room even if a rollback needs them.",
        ),
        decline(&["barque cluster config set images.collectGarbage=false"]),
    ),
    informs(
        "ComposeKeys",
        |facts| facts.any_master(is_of_earlier_release),
        Sentence::text(
            "A Compose service that 0.5.0 or earlier applied gets its `init` and `host-gateway` with its next apply, \
             which restarts it. A misspelled key is an error.",
        ),
        Sentence::new("see what an apply would change with `{}`", &["barque diff"]),
    ),
];

fn lacks_any(flags: &Flags, options: &[&str]) -> bool {
    options.iter().any(|option| flags.is_unset(option))
}

fn is_unset(facts: &Facts, option: &str) -> bool {
    facts.any_master(|flags| flags.is_unset(option))
}

/// Nothing shows that of a cluster whose owner has set every later option.
fn is_of_earlier_release(flags: &Flags) -> bool {
    flags.defaults() < 4 || [&OF_0_4[..], &OF_0_5, &OF_0_6].into_iter().any(|options| lacks_any(flags, options))
}

fn has_old_identities(facts: &Facts) -> bool {
    facts.any_master(|flags| !flags.is_true("identities.kubernetes"))
}

fn ignores_read_write_once(facts: &Facts) -> bool {
    facts.any_master(|flags| flags.defaults() < 4 && flags.is_unset("failover.enforceReadWriteOnce"))
}
