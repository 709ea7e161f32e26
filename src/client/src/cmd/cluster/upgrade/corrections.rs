//! Tests that a cluster can decline each change of behaviour, unless the change corrects a wrong result.

use barque_config::generations;

use super::changes::{CHANGES, Change};
use crate::cmd::cluster::flagz::Flags;

/// The rows that were released before this rule. Never add one.
const EXEMPT: &str = "
    HookPhases OmittedHooks JobInputs FencedHostPath InlineVolumes PersistentVolumes NfsRight WildcardLosesNames
    BackupPipeline OldCommands RebalanceEvictions BackupColumns ReleaseWarnings WildcardRegainsNames TeamPorts
    WebhookGroups AdvisoryFindings WorkloadOptOuts NodeOptOuts NodesRankedLast SlowerMoves DiskEvictions
    CpuLimitTransfer Interruptions ApiResponses StrictCertificates EndedServers ImagesComeFirst OvertakenApplies
    HookSettings RunFirstSettings UnchangedSources BuildTags NoBuild CompressedLayers ImagesMakeRoom CopyInOneZone
    DrainHandover UnavailablePins RestoreAsks FailedLoads CephDiscards";

/// The other rows that a cluster cannot decline, each with what went wrong in the release before it.
const CORRECTIONS: &[(&str, &str)] = &[
    ("PinnedPodsWait", "a dead node's Pod was evicted although its replacement could only return there, without end"),
    ("DeadMachinesNotAwaited", "a leader change kept a dead machine's Pods ready for three more grace periods"),
    ("ReplacementBackoff", "a workload whose Pods were lost at once created new ones as fast as they could be written"),
    ("EarlierComposeData", "a running Compose project's first apply started it with empty volumes, and succeeded"),
    (
        "InstallChecks",
        "an install succeeded although firewalld cut its Pods off, or although --wireguard encrypted nothing",
    ),
    ("StoppedComposeJobs", "a Job that was stopped and exited with 0 was Complete, and its dependents started"),
    ("StoppedDependencies", "a service that was scaled to 0 counted as healthy"),
    ("RemovedSecretKeys", "a key that was removed from a Secret's stringData stayed in the Secret, and in use"),
    ("PortsOfOtherPrograms", "a load balancer or host port took the traffic of a program that served that port"),
    ("EmptySuccessors", "a restore of a recreated claim took the backup of its empty volume, and reported success"),
    (
        "CopiesAreKept",
        "a failed restore destroyed the former data, and a stale directory was served as the current one",
    ),
    ("OneWriterOfData", "a renamed database ran twice on one directory, and lost committed rows"),
    ("ComposeJobsFirst", "a service with a volume was stopped for a migration, and stayed down when that failed"),
    ("AddOnRights", "in a cluster without teams, a cluster-wide add-on could not add a path to an application's host"),
    ("ScaleOwnership", "Helm could neither upgrade nor roll back a release that had been scaled to 0"),
    (
        "ForeignWriters",
        "a container that a dashboard had recreated wrote to a claim beside its Pod, with a clean status",
    ),
];

/// Whether it comes with the options of new clusters, and stays away while they are off or unset.
fn can_be_declined(change: &Change) -> bool {
    let applies = |value: Option<&str>| {
        let mut flags = Flags::from([("defaults".to_owned(), "4".to_owned())]);
        for (option, _) in generations::settings_through(u8::MAX) {
            flags.extend(value.map(|value| (option.to_owned(), value.to_owned())));
        }
        (change.when)(&flags)
    };
    applies(Some("true")) && !applies(Some("false")) && !applies(None)
}

#[test]
fn a_change_that_cannot_be_declined_names_the_wrong_result_that_it_corrects() {
    let is_exempt = |change: &Change| EXEMPT.split_whitespace().any(|code| code == change.code);
    let forced = CHANGES.iter().filter(|change| !is_exempt(change) && !can_be_declined(change));
    let mut forced: Vec<&str> = forced.map(|change| change.code).collect();
    let mut named: Vec<&str> = CORRECTIONS.iter().filter(|(_, wrong)| !wrong.is_empty()).map(|row| row.0).collect();
    forced.sort_unstable();
    named.sort_unstable();
    assert_eq!(
        forced, named,
        "put the change behind an option of a generation, or name its wrong result in CORRECTIONS"
    );
}

#[test]
fn no_new_row_has_the_code_of_an_exempt_one() {
    for code in EXEMPT.split_whitespace() {
        let rows: Vec<&Change> = CHANGES.iter().filter(|change| change.code == code).collect();
        assert!(rows.len() == 1 && rows[0].from.end <= (0, 5), "{code}");
    }
}
