//! Histories as timelines, with a character for every ten seconds.

use serde_json::json;

use super::*;

fn at(second: u64) -> Duration {
    Duration::from_secs(second)
}

/// Each second of a minute with its character. A short line goes on with `.`, which means that all is well.
fn seconds(line: &str) -> impl Iterator<Item = (u64, char)> {
    (0..60_u64).map(move |second| (second, line.chars().nth(second as usize / 10).unwrap_or('.')))
}

/// `x`: all fail. `~`: every second one does. `t`: all time out.
fn calls(line: &str) -> Vec<Call> {
    let call = |(second, sign): (u64, char)| Call {
        span: at(second)..at(second) + API_TIMEOUT * u32::from(sign == 't'),
        is_ok: sign == '.' || (sign == '~' && second.is_multiple_of(2)),
    };
    seconds(line).map(call).collect()
}

/// The status has a problem at `!`, and cannot be fetched at `?`. The watch is open and silent at `s`, closed at `x`,
/// and loses its events at `g`. Some client writes a revision each second.
fn history([status, writes, watching, application]: [&str; 4]) -> History {
    let mut watch = Watch { progress: vec![(at(0), 0)], ..Watch::default() };
    for (second, sign) in seconds(watching) {
        watch.events.extend((sign != 'g').then_some(second + 1));
        watch.progress.extend(matches!(sign, '.' | 'g').then_some((at(second), second + 1)));
    }
    let closed = seconds(watching).find(|(_, sign)| *sign == 'x').map_or(Duration::MAX, |(second, _)| at(second));
    watch.streams.push(("m1".to_owned(), at(0)..closed));
    let statuses = seconds(status).map(|(second, sign)| match sign {
        '.' => (at(second), Some(Vec::new())),
        '!' => (
            at(second),
            Problem::all_of(&json!({"problems": ["the disk of m12 hangs"], "findings": [{"code": "QuorumUnfit"}]})),
        ),
        _ => (at(second), None),
    });
    History {
        now: at(60),
        clients: vec![Clients {
            master: "m1".to_owned(),
            writes: calls(writes),
            reads: calls(""),
            watch,
            statuses: statuses.collect(),
        }],
        acknowledged: (0..60).map(|second| (at(second), second + 1)).collect(),
        requests: calls(application),
        losses: Vec::new(),
    }
}

fn kinds(history: &History) -> String {
    history.check().iter().map(|it| it.kind).collect::<Vec<_>>().join(" ")
}

#[test]
fn suffering_needs_a_status_that_says_so() {
    for (lines, expected) in [
        (["", "", "", ""], ""),
        (["", ".xx.xx", ".ss", ".xx"], ""),
        (["", ".xxx", "", ""], "untrue-status"),
        (["", "", ".xxx", ""], "untrue-status"),
        (["", "", "", "..xxxx"], "untrue-status"),
        (["", "", "", ".~~~~"], "untrue-status"),
        (["...!!!", ".xxxxx", ".xxxxx", ".xxxxx"], ""),
        (["...?", ".xxxxx", "", ""], ""),
        ([".!", ".xxxxx", "", ""], "untrue-status"),
        (["!!!!!!", "", ".sss", ""], "silent-watch"),
        (["!!!!!!", "", ".ssxxx", ""], ""),
        (["", "", ".sssss", ""], "silent-watch untrue-status"),
        (["!!!!!!", "", ".g", ""], "watch-gap"),
    ] {
        assert_eq!(kinds(&history(lines)), expected, "{lines:?}");
    }
}

#[test]
fn only_a_related_problem_excuses_suffering() {
    for (code, subject, [writes, reads, watching, application], is_excused) in [
        ("BackupOld", "m1", ["xxxx", "", "", ""], false),
        ("BackupOld", "m1", ["", "", "", "xxxx"], false),
        ("MasterDisksSlow", "m1", ["tttt", "", "", ""], true),
        ("MasterDisksSlow", "m1", ["xxxx", "", "", ""], false),
        ("MasterDisksSlow", "m1", ["", "tttt", "", ""], false),
        ("MasterDisksSlow", "m1", ["", "", "xxxx", ""], false),
        ("MasterDisksSlow", "m1", ["", "", "", "xxxx"], false),
        ("MasterUnfit", "m2", ["xxxx", "xxxx", "xxxx", ""], true),
        ("MasterUnfit", "m2", ["", "", "", "xxxx"], false),
        ("MasterUnfit", "m1", ["", "", "", "xxxx"], true),
        ("NodeUnfit", "n1", ["", "", "", "xxxx"], true),
        ("NodeUnfit", "n1", ["tttt", "", "", ""], false),
    ] {
        let mut seen = history(["", writes, watching, application]);
        seen.clients[0].reads = calls(reads);
        for (_, problems) in &mut seen.clients[0].statuses {
            *problems = Problem::all_of(&json!({"problems": [subject], "findings": [{"code": code}]}));
        }
        let expected = if is_excused { "" } else { "untrue-status" };
        assert_eq!(kinds(&seen), expected, "{code} of {subject}: {writes:?} {reads:?} {watching:?} {application:?}");
        assert_eq!(seen.failed_reads(at(10)), if reads.is_empty() { 0 } else { 30 });
    }
}

#[test]
fn a_prediction_must_hold_whatever_the_status_says() {
    for (writes, application, outage_limit, expected) in [
        ("..x", "..x", Some(30), ""),
        ("xxxx", "", None, ""),
        ("..xxxx", "", None, "false-prediction"),
        ("", "..xxxx", None, ""),
        ("", "..xxxx", Some(60), ""),
        ("", "..xxxx", Some(30), "false-prediction"),
    ] {
        let loss = Loss { claim: String::new(), span: at(20)..at(60), outage_limit: outage_limit.map(at) };
        let history = History { losses: vec![loss], ..history(["!!!!!!", writes, "", application]) };
        assert_eq!(kinds(&history), expected, "{writes:?} {application:?}");
        assert_eq!(history.decides(&history.losses[0]), outage_limit != Some(60));
        assert_eq!((history.predictions(), history.was_clean()), (1, false));
    }
}

#[test]
fn figures_count_from_the_fault() {
    let seen = history(["..!", ".x", ".ss", "xx"]);
    assert_eq!(seen.impact(at(5)), Impact { write_gap: at(11), watch_delay: at(20), outage: at(15) });
    assert_eq!(seen.named_after(at(5), &["m12"]), Some(at(15)));
    assert_eq!(seen.named_after(at(5), &["m1"]), None);
    assert!(seen.is_well(at(5)) && !seen.is_well(at(55)));
    assert!(!history(["", "", ".....s", ""]).is_well(at(5)));
}
