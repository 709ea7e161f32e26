//! Notes when a CronJob's schedule was edited, so that no Job starts for a time before that.

use barque_api::Object;
use barque_api::cron::SCHEDULE_CHANGED;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;

pub(super) const CRON_JOBS: &str = "cronjobs.batch";

/// An update cannot remove the note until a Job has started after it.
pub(super) fn note_edit(new: &mut Object, old: &Object, now: Timestamp) {
    let is_edited = ["schedule", "timeZone"].into_iter().any(|it| new.text(&["spec", it]) != old.text(&["spec", it]));
    let needed = old.annotation(SCHEDULE_CHANGED).filter(|at| *at > old.text(&["status", "lastScheduleTime"]));
    if let Some(time) = is_edited.then(|| format_time(now)).or(needed.map(str::to_owned)) {
        new.set(&["metadata", "annotations", SCHEDULE_CHANGED], time.into());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_edit_is_noted_until_the_next_job() {
        let replace = |old: &Object, schedule: &str, second: i64| {
            let mut new = Object::from_value(json!({"spec": {"schedule": schedule}})).unwrap();
            note_edit(&mut new, old, Timestamp::from_second(second).unwrap());
            new
        };
        let mut replaced = replace(&replace(&Object::default(), "@daily", 1), "@daily", 2);
        assert_eq!(replaced.annotation(SCHEDULE_CHANGED), Some("1970-01-01T00:00:01Z"));
        replaced.set(&["status", "lastScheduleTime"], json!("1970-01-02T00:00:00Z"));
        assert_eq!(replace(&replaced, "@daily", 3).annotation(SCHEDULE_CHANGED), None);
    }
}
