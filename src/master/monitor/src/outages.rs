//! The cluster's outages, from the gaps in which each master had no quorum. No I/O.
//!
//! One master's gap proves little, because it may have been off or partitioned. The cluster was out only while all
//! masters were.

use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::notifications::Gap;
use barque_admin::timeline::{Entry, Kind};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::table::human_duration;
use barque_store::Snapshot;

use crate::incident::Incident;
use crate::tracker::SEND_AFTER;

/// An election with a hung leader may take nearly this long.
pub const MIN_GAP: Duration = Duration::from_secs(5);

fn overlap(a: &Gap, b: &Gap) -> Option<Gap> {
    let both = Gap {
        began_ago_ms: a.began_ago_ms.into_iter().chain(b.began_ago_ms).min(),
        ended_ago_ms: a.ended_ago_ms.max(b.ended_ago_ms),
        revision: a.revision.into_iter().chain(b.revision).min(),
        notified: &a.notified | &b.notified,
    };
    length(&both).is_none_or(|length| length >= MIN_GAP).then_some(both)
}

fn length(gap: &Gap) -> Option<Duration> {
    Some(Duration::from_millis(gap.began_ago_ms?.saturating_sub(gap.ended_ago_ms)))
}

/// The parts of `own` in which each of the other masters had a gap too.
pub fn shared(own: Vec<Gap>, others: &[Vec<Gap>]) -> Vec<Gap> {
    others.iter().fold(own, |shared, theirs| {
        shared.iter().flat_map(|a| theirs.iter().filter_map(move |b| overlap(a, b))).collect()
    })
}

/// The outages of the last hour.
pub fn count_recent(snapshot: &Snapshot, now: Timestamp) -> usize {
    let entries = crate::timeline::read(snapshot, now - Duration::from_hours(1)..=now).entries;
    entries.iter().filter(|entry| entry.kind == Kind::Outage).count()
}

/// The timeline's entry, and for a long outage or the third recent one the message to receivers that lack it. With
/// `sole_source`, too few masters have responded to be sure. The time before a cluster's first quorum is no outage.
pub fn report(
    gap: &Gap,
    sole_source: Option<&str>,
    recent: usize,
    now: Timestamp,
) -> Option<(Entry, Option<Incident>)> {
    let length = length(gap)?;
    let end = now.checked_sub(Duration::from_millis(gap.ended_ago_ms)).ok()?;
    let (start, shown) = (end.checked_sub(length).ok()?, human_duration(length.as_secs() as i64));
    let (severity, text) = match sole_source {
        None => (Severity::Critical, format!("the cluster had no quorum for {shown}")),
        Some(_) if length < SEND_AFTER => return None,
        Some(name) => (Severity::Warning, format!("{name} had no quorum for {shown}; other masters may have had one")),
    };
    let mut entry = Entry::new(start, Kind::Outage, severity, &text);
    entry.seconds = Some(length.as_secs());
    let finding = Finding::new(Area::Masters, text, "see `barque cluster timeline`");
    let mut incident = Incident::new(finding.coded("QuorumLost", severity).began(Some(start)), false);
    (incident.version, incident.ended) = (1, Some(end.as_second()));
    incident.sent = gap.notified.iter().map(|receiver| (receiver.clone(), 1)).collect();
    Some((entry, (sole_source.is_none() && (length >= SEND_AFTER || recent == 2)).then_some(incident)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(began: Option<u64>, ended: u64) -> Gap {
        Gap { began_ago_ms: began.map(|it| it * 1_000), ended_ago_ms: ended * 1_000, ..Gap::default() }
    }

    fn lengths(own: Gap, others: &[Vec<Gap>]) -> Vec<u64> {
        let all = shared(vec![own], others);
        all.iter().filter_map(|it| report(it, None, 0, Timestamp::UNIX_EPOCH)?.0.seconds).collect()
    }

    #[test]
    fn an_outage_is_the_time_in_which_no_master_had_a_quorum() {
        let off = || gap(Some(9_000), 2);
        assert_eq!(lengths(off(), &[vec![gap(Some(213), 3)], vec![gap(Some(214), 0)]]), [210]);
        assert_eq!(lengths(off(), &[vec![gap(Some(100), 80), gap(Some(12), 2)], vec![gap(None, 0)]]), [20, 10]);
        assert!(lengths(off(), &[vec![], vec![off()]]).is_empty(), "another master had a quorum");
        assert!(lengths(gap(Some(20), 9), &[vec![gap(Some(10), 0)]]).is_empty(), "a rolling restart");
        assert!(lengths(gap(None, 1), &[vec![gap(None, 1)]]).is_empty(), "a new cluster");
    }

    #[test]
    fn only_receivers_that_heard_nothing_are_told_afterwards() {
        let mut survivor = gap(Some(60), 0);
        survivor.notified.insert("mail".to_owned());
        let outage = &shared(vec![gap(Some(70), 0)], &[vec![survivor]])[0];
        let incident = report(outage, None, 0, Timestamp::UNIX_EPOCH).unwrap().1.unwrap();
        assert_eq!(["mail", "chat"].map(|it| incident.is_known_to(it)), [true, false]);
        assert_eq!(report(outage, Some("m1"), 0, Timestamp::UNIX_EPOCH).unwrap().1, None);
        let is_sent = |recent| report(&gap(Some(9), 0), None, recent, Timestamp::UNIX_EPOCH).unwrap().1.is_some();
        assert_eq!([1, 2, 3].map(is_sent), [false, true, false]);
    }
}
