//! The mute for maintenance. It always ends by itself.

use std::time::Duration;

use barque_admin::findings::Severity;
use barque_admin::notifications::{MAX_MUTE_MINUTES, Muted};
use barque_admin::timeline::{Entry, Kind};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use barque_api::{StatusError, clock};
use barque_store::tables::{Table, registry};
use barque_store::{Op, Precondition, Snapshot};
use serde::{Deserialize, Serialize};

const MUTES: Table<Mute> = Table::new(registry::MUTES);
const NAME: &str = "all";
const MAX_REASON_CHARS: usize = 200;

#[derive(Serialize, Deserialize)]
struct Mute {
    /// Unix time.
    start: i64,
    minutes: u64,
    /// Who muted, until when, and why.
    text: String,
}

/// Describes the mute in force. One that cannot be decoded, or that a wrong clock has dated, silences nothing.
pub fn current(snapshot: &Snapshot, now: Timestamp) -> Option<String> {
    let mute = MUTES.get(snapshot, NAME).ok()??;
    let left = clock::pause_left(now, Timestamp::from_second(mute.start).ok()?, Duration::from_mins(mute.minutes));
    (!left.is_zero()).then_some(mute.text)
}

/// The transaction that mutes notifications, or without `minutes` ends the mute, and its response.
pub fn set_mute(
    snapshot: &Snapshot,
    now: Timestamp,
    user: &str,
    minutes: Option<u64>,
    reason: &str,
) -> Result<(Vec<Precondition>, Vec<Op>, Muted), StatusError> {
    if reason.chars().count() > MAX_REASON_CHARS {
        return Err(StatusError::bad_request(format!("the reason is longer than {MAX_REASON_CHARS} characters")));
    }
    let mut response = Muted::default();
    let (op, text) = match minutes {
        Some(minutes @ 1..=MAX_MUTE_MINUTES) => {
            let until = response.until.insert(format_time(now + Duration::from_mins(minutes)));
            let why = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
            let text = format!("muted by {user} until {until}{why}").replace(char::is_control, " ");
            (MUTES.put(NAME, &Mute { start: now.as_second(), minutes, text: text.clone() }), text)
        }
        Some(_) => return Err(StatusError::bad_request(format!("minutes must be from 1 to {MAX_MUTE_MINUTES}"))),
        None if MUTES.record(snapshot, NAME).is_none() => return Ok((Vec::new(), Vec::new(), response)),
        None => (MUTES.delete(NAME), format!("unmuted by {user}")),
    };
    let entry = Entry::new(now, Kind::Operation, Severity::Info, format!("notifications were {text}"));
    let (preconditions, mut ops) = crate::timeline::append(snapshot, &[entry]);
    ops.push(op);
    Ok((preconditions, ops, response))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mute_ends_by_itself_and_is_void_if_it_is_from_the_future() {
        let (mut snapshot, at) = (Snapshot::default(), |second| Timestamp::from_second(second).unwrap());
        for minutes in [0, MAX_MUTE_MINUTES + 1] {
            assert!(set_mute(&snapshot, at(0), "admin", Some(minutes), "").is_err());
        }
        for op in set_mute(&snapshot, at(0), "admin", Some(1), "new\ndisks").unwrap().1 {
            snapshot.stage(&op);
        }
        assert_eq!(current(&snapshot, at(59)).unwrap(), "muted by admin until 1970-01-01T00:01:00Z (new disks)");
        assert_eq!([60, -3_600].map(|second| current(&snapshot, at(second))), [None, None]);
    }

    #[test]
    fn the_mute_of_a_release_lasts_its_time() {
        for (_, snapshot) in crate::released::clusters() {
            let start = crate::released::values(&MUTES, &snapshot)[0].start;
            let after = |minutes: i64| current(&snapshot, Timestamp::from_second(start + minutes * 60).unwrap());
            assert!(after(119).unwrap().ends_with("(disk-swap)"));
            assert_eq!(after(121), None);
        }
    }
}
