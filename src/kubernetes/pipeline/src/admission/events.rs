//! `EventRateLimit`: Events come no faster than allowed, for the whole master,
//! for a namespace, for a user, or for what reports about what.
//!
//! Source: `plugin/pkg/admission/eventratelimit`. As there, each server counts
//! for itself.

use std::collections::HashMap;

use barque_api::world::World;
use barque_api::{Object, Reason, StatusError};
use parking_lot::Mutex;

use super::is_written;
use crate::request::{Admission, AdmissionRequest, Admitted};

/// Name of the plugin.
pub(super) const NAME: &str = "EventRateLimit";
/// Buckets kept by a limit that does not say how many.
pub const DEFAULT_BUCKETS: usize = 4_096;
const MICROS_PER_SECOND: i64 = 1_000_000;

/// What shares a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitType {
    /// All Events of this master.
    Server,
    /// Those in a namespace.
    Namespace,
    /// Those of a user.
    User,
    /// Those by a source about an object.
    SourceAndObject,
}

impl LimitType {
    /// Every type with its name.
    pub const ALL: &[(Self, &str)] = &[
        (Self::Server, "Server"),
        (Self::Namespace, "Namespace"),
        (Self::User, "User"),
        (Self::SourceAndObject, "SourceAndObject"),
    ];

    fn name(self) -> &'static str {
        Self::ALL.iter().find(|(this, _)| *this == self).map_or("", |(_, name)| name)
    }

    /// The bucket that an Event goes to.
    fn key(self, request: &AdmissionRequest<'_>, event: &Object) -> String {
        match self {
            Self::Server => String::new(),
            Self::Namespace => request.target.namespace.clone(),
            Self::User => request.context.user.name.clone(),
            Self::SourceAndObject => {
                let source = |field: &str, newer: &str| match event.text(&["source", field]) {
                    "" => event.text(&[newer]).to_owned(),
                    text => text.to_owned(),
                };
                let about = |field: &str| event.text(&["involvedObject", field]);
                [
                    &source("component", "reportingComponent"),
                    event.text(&["source", "host"]),
                    about("kind"),
                    about("namespace"),
                    about("name"),
                    about("uid"),
                    about("apiVersion"),
                ]
                .concat()
            }
        }
    }
}

/// One limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventLimit {
    /// What shares a bucket.
    pub kind: LimitType,
    /// Events a second, once the burst is used up.
    pub per_second: u32,
    /// Events at once.
    pub burst: u32,
    /// Buckets kept; one that is forgotten is full again.
    pub buckets: usize,
}

/// What is left of an allowance: in Events × [`MICROS_PER_SECOND`], so that
/// fractions add up.
struct Bucket {
    left: i64,
    /// In microseconds.
    since: i64,
}

struct Limiter {
    limit: EventLimit,
    buckets: Mutex<HashMap<String, Bucket>>,
}

impl Limiter {
    /// Takes one Event out of a bucket, if there is one left.
    fn take(&self, key: &str, now: i64) -> bool {
        let full = i64::from(self.limit.burst) * MICROS_PER_SECOND;
        let mut buckets = self.buckets.lock();
        if !buckets.contains_key(key) && buckets.len() >= self.limit.buckets {
            // The one that was not asked for longest.
            let oldest = buckets.iter().min_by_key(|(_, bucket)| bucket.since).map(|(key, _)| key.clone());
            if let Some(oldest) = oldest {
                buckets.remove(&oldest);
            }
        }
        let bucket = buckets.entry(key.to_owned()).or_insert(Bucket { left: full, since: now });
        let gained = now.saturating_sub(bucket.since).max(0).saturating_mul(i64::from(self.limit.per_second));
        bucket.left = bucket.left.saturating_add(gained).min(full);
        // Requests overtake each other by less than a second. More is a clock that was set back.
        bucket.since = bucket.since.clamp(now, now.saturating_add(MICROS_PER_SECOND));
        let allowed = bucket.left >= MICROS_PER_SECOND;
        if allowed {
            bucket.left -= MICROS_PER_SECOND;
        }
        allowed
    }
}

/// See the module's documentation.
pub(super) struct EventRateLimit {
    limiters: Vec<Limiter>,
    world: World,
}

impl EventRateLimit {
    pub(super) fn new(limits: &[EventLimit], world: World) -> Self {
        let limiter = |limit: &EventLimit| Limiter { limit: limit.clone(), buckets: Mutex::default() };
        Self { limiters: limits.iter().map(limiter).collect(), world }
    }

    /// The limits that an Event exceeds, "" for none.
    fn exceeded(&self, request: &AdmissionRequest<'_>, event: &Object) -> String {
        let now = self.world.now().as_microsecond();
        let exceeded = |limiter: &Limiter| {
            let kind = limiter.limit.kind;
            let key = kind.key(request, event);
            (!limiter.take(&key, now)).then(|| format!("limit reached on type {} for key {key}", kind.name()))
        };
        let all: Vec<String> = self.limiters.iter().filter_map(exceeded).collect();
        if let [one] = all.as_slice() {
            one.clone()
        } else if all.is_empty() {
            String::new()
        } else {
            format!("[{}]", all.join(", "))
        }
    }
}

impl Admission for EventRateLimit {
    fn name(&self) -> &'static str {
        NAME
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        is_written(request, "events") && !request.context.dry_run
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        // Planned again, a request is still the same one.
        let exceeded = request.context.memo.remember(NAME, || self.exceeded(request, object));
        if exceeded.is_empty() {
            Ok(Admitted::default())
        } else {
            Err(StatusError::new(Reason::TooManyRequests, exceeded))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(per_second: u32, burst: u32, buckets: usize) -> Limiter {
        let limit = EventLimit { kind: LimitType::User, per_second, burst, buckets };
        Limiter { limit, buckets: Mutex::default() }
    }

    #[test]
    fn a_bucket_fills_up_again() {
        let limiter = limiter(2, 3, 8);
        let taken = |now: i64, times: usize| (0..times).filter(|_| limiter.take("a", now)).count();
        assert_eq!(taken(0, 5), 3);
        assert_eq!(taken(499_999, 1), 0, "not quite half a second");
        assert_eq!(taken(500_000, 2), 1);
        assert_eq!(taken(60 * MICROS_PER_SECOND, 9), 3, "never more than the burst");
        assert_eq!(taken(0, 1), 0, "a clock that is set back gives nothing");
        assert!(limiter.take("b", 0), "a bucket of its own");
    }

    #[test]
    fn no_more_buckets_are_kept_than_allowed() {
        let limiter = limiter(1, 1, 2);
        for (key, now) in [("a", 0), ("b", 1), ("c", 2)] {
            assert!(limiter.take(key, now), "{key}");
        }
        assert_eq!(limiter.buckets.lock().len(), 2);
        assert!(!limiter.take("c", 3));
        assert!(limiter.take("a", 3), "forgotten, hence full");
    }
}
