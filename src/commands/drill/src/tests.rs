use clap::FromArgMatches as _;
use serde_json::{Value, json};

use super::impact::{Impact, Route, Sample};
use super::report::Round;
use super::*;

fn cluster(zones: &[&str]) -> Cluster {
    let members: Vec<_> = zones
        .iter()
        .enumerate()
        .map(|(index, zone)| {
            json!({"name": format!("m{index}"), "url": "https://x", "zone": zone, "voter": true, "reachable": true,
                "role": if index == 0 { "leader" } else { "follower" }, "lag": 0})
        })
        .collect();
    serde_json::from_value(json!({"term": 3, "leader": "m0", "members": members})).unwrap()
}

fn names(cluster: &Cluster, fault: Fault) -> Result<Vec<String>, String> {
    let victims = cluster.victims(fault).map_err(|error| error.to_string())?;
    Ok(victims.into_iter().map(|victim| victim.name).collect())
}

#[test]
fn faults_hit_whom_they_say_and_never_a_majority() {
    let five = cluster(&["a", "a", "b", "b", "c"]);
    assert_eq!(names(&five, Fault::KillLeader).unwrap(), ["m0"]);
    assert_eq!(names(&five, Fault::KillZone).unwrap(), ["m0", "m1"]);
    assert_ne!(names(&five, Fault::PauseFollower).unwrap(), ["m0"]);
    let lopsided = cluster(&["a", "a", "b"]);
    let why = names(&lopsided, Fault::KillZone).unwrap_err();
    assert!(why.contains("without m0, m1 only 1 of 3 voters are left"), "{why}");
    assert_eq!(names(&five, Fault::CutZone).unwrap(), ["m0", "m1"]);
    assert_eq!(names(&lopsided, Fault::SlowZone).unwrap(), ["m0", "m1"], "a slow majority still decides");
    assert!(names(&cluster(&["a"]), Fault::KillFollower).unwrap_err().contains("no follower"));
    assert!(names(&cluster(&["a"]), Fault::KillLeader).is_err());
    assert_eq!(names(&cluster(&["a"]), Fault::Transfer).unwrap(), ["m0"]);
}

#[test]
fn a_link_has_two_ends_and_costs_one_voter() {
    let ends = |zones: &[&str], fault| cluster(zones).victims(fault);
    for (fault, first) in [(Fault::CutLinkFollowers, "follower"), (Fault::OneWayLeader, "leader")] {
        let found = ends(&["a", "b", "c"], fault).unwrap();
        assert_eq!(found.iter().map(|end| end.role.as_str()).collect::<Vec<_>>(), [first, "follower"]);
        assert_ne!(found[0].name, found[1].name);
        assert!(ends(&["a", "b"], fault).unwrap_err().to_string().contains("no quorum"));
    }
}

#[test]
fn a_firewall_costs_one_voter_and_low_bandwidth_none() {
    let hit = |zones: &[&str], fault| cluster(zones).victims(fault);
    for (fault, role) in [
        (Fault::BlockInboundLeader, "leader"),
        (Fault::BlockInboundFollower, "follower"),
        (Fault::BlockOutboundLeader, "leader"),
        (Fault::BlockOutboundFollower, "follower"),
    ] {
        let found = hit(&["a", "b", "c"], fault).unwrap();
        assert_eq!(found.iter().map(|victim| victim.role.as_str()).collect::<Vec<_>>(), [role]);
        assert_eq!(fault.replaces_leader(), role == "leader");
        assert!(hit(&["a", "b"], fault).unwrap_err().to_string().contains("no quorum"));
    }
    assert_eq!(hit(&["a", "b", "c"], Fault::LowBandwidth).unwrap().len(), 3);
}

#[test]
fn partial_faults_are_chosen_like_others_and_refused_where_they_cannot_work() {
    let parse = |line: &str| {
        let matches = DrillArgs::augment_args(clap::Command::new("drill")).try_get_matches_from(line.split(' '));
        DrillArgs::from_arg_matches(&matches.unwrap()).unwrap()
    };
    assert_eq!(parse("drill").faults, [Fault::KillLeader, Fault::PauseLeader, Fault::Transfer]);
    let args = parse("drill --faults stop-docker,transfer --stateful nfs");
    assert_eq!(args.faults, [Fault::StopDocker, Fault::Transfer]);
    let refusal = faults::check(&args).unwrap_err().to_string();
    assert!(refusal.starts_with("the fault stop-docker cannot be used with a stateful writer"), "{refusal}");
}

#[test]
fn only_a_transfer_and_a_command_need_no_place() {
    let without: Vec<_> =
        Fault::value_variants().iter().copied().filter(|fault| Injection::of(*fault).is_none()).collect();
    assert_eq!(without, [Fault::Transfer, Fault::CommandLeader]);
    let zone = Injection::of(Fault::CutZone).unwrap();
    assert!(zone.hits_zone() && zone.drops_packets() && !zone.is_partial());
    let docker = Injection::of(Fault::StopDocker).unwrap();
    assert!(docker.hits_docker() && docker.is_partial() && !docker.hits_zone());
}

#[test]
fn a_cluster_that_is_not_whole_gets_no_drill() {
    let mut five = cluster(&["a", "b", "c"]);
    assert_eq!(five.unfit(), None);
    five.members[0].url.clear();
    assert_eq!(five.unfit().unwrap(), "m0 has not reported its API address yet");
    "https://x".clone_into(&mut five.members[0].url);
    five.members[1].lag = Some(50_000);
    assert_eq!(five.unfit().unwrap(), "m1 is 50000 entries behind");
    five.members[2].reachable = false;
    assert_eq!(five.unfit().unwrap(), "m2 cannot be reached");
    five.leader = None;
    assert_eq!(five.unfit().unwrap(), "there is no leader");
}

#[test]
fn the_report_counts_what_failed() {
    let round = |number, write_gap| Round {
        fault: Fault::KillLeader,
        number,
        victims: vec!["m0".to_owned()],
        write_gap,
        read_gap: Some(2_000_000),
        longest_write_pause: 0,
        watch_gap: None,
        detection: Some(1_000_000),
        impact: Impact::default(),
        unrecovered: None,
    };
    let good = Report::new(vec![round(1, Some(40_000_000)), round(2, Some(60_000_000))], &[], Vec::new(), Vec::new());
    good.verdict().unwrap();
    assert!(good.text().contains("kill-leader           2  40 / 60 ms"), "{}", good.text());
    let json: Value = serde_json::from_str(&good.json()).unwrap();
    assert_eq!(json["faults"][0]["write"]["p99Ms"], 60.0);
    let bad = Report::new(vec![round(1, None)], &[], vec!["stale-read: x".to_owned()], vec!["a".to_owned()]);
    let error = bad.verdict().unwrap_err().to_string();
    assert_eq!(error, "1 violations; 1 Pods disturbed; 1 rounds without recovery");
}

#[test]
fn the_report_shows_the_stateful_writer_only_if_there_was_one() {
    let report = |append_gap: Option<u64>| {
        let round = Round {
            fault: Fault::PowerOffLeader,
            number: 1,
            victims: Vec::new(),
            write_gap: Some(1),
            read_gap: None,
            longest_write_pause: 0,
            watch_gap: None,
            detection: None,
            impact: Impact { append_gap, ..Impact::default() },
            unrecovered: None,
        };
        Report::new(vec![round], &[], Vec::new(), Vec::new()).with_appends(append_gap.map(|_| Appends::new(7, &[])))
    };
    assert!(!report(None).json().contains("stateful") && !report(None).text().contains("STATEFUL"));
    let with = report(Some(41_500_000_000));
    assert_eq!(with.stateful_rows(), [["power-off-leader", "41.5 / 41.5 s"]]);
    assert!(with.text().contains("7 appends acknowledged, none lost, no second writer"), "{}", with.text());
    let json: Value = serde_json::from_str(&with.json()).unwrap();
    assert_eq!(json["stateful"], json!({"acknowledged": 7, "anyLost": false, "secondWriter": false}));
    assert_eq!(json["faults"][0]["statefulWriteGap"]["medianMs"], 41_500.0);
}

#[test]
fn an_election_without_a_fault_fails_the_drill() {
    let report = |steady: Option<Steady>| Report::new(Vec::new(), &[], Vec::new(), Vec::new()).with_steady(steady);
    assert!(!report(None).json().contains("steady"));
    report(Some(Steady::default())).verdict().unwrap();
    let traffic = vec![steady::Requests { through: Route::Service, requests: 900, failed: 2 }];
    let bad = report(Some(Steady { seconds: 45, elections: 3, traffic, ..Steady::default() }));
    let error = bad.verdict().unwrap_err().to_string();
    assert_eq!(error, "without a fault: 3 elections; 0 nodes not ready; 0 Pods disturbed");
    for shown in [bad.text(), page::render(&bad)] {
        assert!(shown.contains("45 s without a fault: 3 elections") && shown.contains("Service 2 of 900"), "{shown}");
    }
    let json: Value = serde_json::from_str(&bad.json()).unwrap();
    let expected = json!({
        "seconds": 45, "elections": 3, "nodesNotReady": [], "podsDisturbed": [], "longestWritePauseMs": 0,
        "traffic": [{"through": "service", "requests": 900, "failed": 2}],
    });
    assert_eq!(json["steady"], expected);
}

#[test]
fn a_lasting_outage_fails_the_drill_and_text_from_the_cluster_is_escaped() {
    let markup = || "<script>".to_owned();
    let samples = vec![Sample { route: Route::Ingress, sent: 1_000_000_000, failure: Some(markup()) }];
    let round = Round {
        fault: Fault::PowerOffLeader,
        number: 1,
        victims: vec![markup()],
        write_gap: Some(1),
        read_gap: None,
        longest_write_pause: 0,
        watch_gap: None,
        detection: None,
        impact: Impact { end: 3_000_000_000, samples, wanted: 3, ready: vec![(0, 2)], ..Impact::default() },
        unrecovered: Some(markup()),
    };
    let report = Report::new(vec![round], &[], Vec::new(), Vec::new()).without(vec![markup()]);
    assert_eq!(
        report.traffic_rows(),
        [["power-off-leader", "Ingress", "1 of 1", "2.0 / 2.0 s", "1.0 / 1.0 s", "not reached"]]
    );
    let page = page::render(&report);
    assert!(page.contains("1 rounds without recovery") && !page.contains("<script>"), "{page}");
    assert_eq!(page.matches("&lt;script&gt;").count(), 4);
}
