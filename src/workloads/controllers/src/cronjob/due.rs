//! When a CronJob is due: the latest time that has passed and for which no Job
//! was made, and how long it is until the next one.

use std::time::Duration;

use barque_api::cron::Schedule;
use barque_api::k8s_openapi::jiff::tz::TimeZone;
use barque_api::k8s_openapi::jiff::{SignedDuration, Timestamp};
use barque_model::clock;

use super::SLACK;

/// Missed times above which something must be wrong.
const MANY: i64 = 100;

/// What decides about when a Job is due.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    pub created: Timestamp,
    /// The last time for which a Job was made.
    pub last: Option<Timestamp>,
    /// How late a Job may start.
    pub deadline_seconds: Option<i64>,
    pub now: Timestamp,
}

/// How many times have passed without a Job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missed {
    None,
    Few,
    Many,
}

/// The latest time that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Due {
    pub latest: Option<Timestamp>,
    pub missed: Missed,
    /// Times before this one do not count.
    earliest: Timestamp,
}

/// Finds the latest time that is due.
///
/// # Errors
/// The schedule is never due, as upstream tells it.
pub fn due(times: Times, schedule: &Schedule, zone: &TimeZone) -> Result<Due, &'static str> {
    const NEVER: &str = "time difference between two schedules is less than 1 second";
    let mut earliest = times.last.unwrap_or(times.created);
    if let Some(seconds) = times.deadline_seconds
        && let Ok(deadline) = times.now.checked_sub(SignedDuration::from_secs(seconds))
    {
        earliest = earliest.max(deadline);
    }
    let due = |latest, missed| Ok(Due { latest, missed, earliest });
    let first = schedule.next(earliest, zone).ok_or(NEVER)?;
    let second = schedule.next(first, zone).ok_or(NEVER)?;
    if times.now < first {
        return due(None, Missed::None);
    }
    if times.now < second {
        return due(Some(first), Missed::None);
    }
    let pause = second.duration_since(first).as_secs();
    if pause < 1 {
        return Err(NEVER);
    }
    // As if all pauses were equal; the last two are then looked at one by one.
    let number = times.now.duration_since(first).as_secs() / pause + 1;
    let back = SignedDuration::from_secs((number - 2).saturating_mul(pause));
    let last_after = |from: Timestamp| {
        let mut latest = None;
        let mut time = schedule.next(from, zone);
        while let Some(next) = time.filter(|time| *time <= times.now) {
            latest = Some(next);
            time = schedule.next(next, zone);
        }
        latest
    };
    // Where pauses differ, that may lie behind the last time that was due;
    // they are long then, and few.
    let latest = first.checked_add(back).ok().and_then(last_after).or_else(|| last_after(first));
    due(latest, if number > MANY { Missed::Many } else { Missed::Few })
}

/// How long until the next time; `times` come without a deadline.
pub fn until_next(times: Times, schedule: &Schedule, zone: &TimeZone) -> Option<Duration> {
    let after = match due(times, schedule, zone) {
        Err(_) => times.now,
        Ok(Due { latest: Some(latest), .. }) => latest,
        Ok(Due { missed: Missed::None, earliest, .. }) => earliest,
        Ok(_) => times.now,
    };
    let next = schedule.next(after, zone)?;
    Some(clock::until(times.now, next, Duration::ZERO) + SLACK)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::timestamp;

    fn at(text: &str) -> Timestamp {
        timestamp(&format!("2026-01-01T{text}Z"))
    }

    fn times(created: &str, last: Option<&str>, deadline: Option<i64>, now: &str) -> Times {
        Times { created: at(created), last: last.map(at), deadline_seconds: deadline, now: at(now) }
    }

    #[test]
    fn what_is_due() {
        let zone = TimeZone::UTC;
        for (schedule, times, latest, missed) in [
            ("0 * * * *", times("10:17:00", None, None, "10:59:59"), None, Missed::None),
            ("0 * * * *", times("10:17:00", None, None, "11:00:00"), Some("11:00:00"), Missed::None),
            ("0 * * * *", times("10:17:00", Some("11:00:00"), None, "11:30:00"), None, Missed::None),
            ("0 * * * *", times("10:17:00", Some("11:00:00"), None, "14:10:00"), Some("14:00:00"), Missed::Few),
            ("* * * * *", times("10:17:00", None, None, "13:00:30"), Some("13:00:00"), Missed::Many),
            ("* * * * *", times("10:17:00", None, Some(300), "13:00:30"), Some("13:00:00"), Missed::Few),
            ("0 * * * *", times("10:17:00", None, Some(60), "11:10:00"), None, Missed::None),
            ("@every 7m", times("10:00:30", None, None, "11:00:00"), Some("10:56:30"), Missed::Few),
            // Pauses that are not equal.
            ("0 8,9,20 * * *", times("00:00:00", None, None, "19:00:00"), Some("09:00:00"), Missed::Few),
        ] {
            let due = due(times, &Schedule::parse(schedule).unwrap(), &zone).unwrap();
            assert_eq!((due.latest, due.missed), (latest.map(at), missed), "{schedule} {times:?}");
        }
        let never = Schedule::parse("0 0 31 2 *").unwrap();
        assert!(due(times("10:00:00", None, None, "11:00:00"), &never, &zone).is_err());
    }

    #[test]
    fn the_next_look() {
        let hourly = Schedule::parse("0 * * * *").unwrap();
        for (last, now, seconds) in
            [(None, "10:59:50", 10), (Some("11:00:00"), "11:00:00", 3_600), (None, "14:30:00", 1_800)]
        {
            let pause = until_next(times("10:17:00", last, None, now), &hourly, &TimeZone::UTC);
            assert_eq!(pause, Some(Duration::from_secs(seconds) + SLACK), "{last:?} {now}");
        }
    }
}
