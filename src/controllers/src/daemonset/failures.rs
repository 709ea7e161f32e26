//! Back-off for daemons that fail on a node again and again. Only a cache: a
//! new leader begins with the shortest pause.

use std::collections::HashMap;
use std::time::Duration;

use barque_model::backoff::Backoff;
use parking_lot::Mutex;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(15));
/// A node that has been quiet for so long is forgotten.
const FORGET: Duration = Duration::from_mins(30);

/// Failures by daemon, template and node.
#[derive(Default)]
pub struct Failures(Mutex<HashMap<String, Last>>);

struct Last {
    pause: Duration,
    /// On the controller's own clock.
    at: Duration,
}

impl Failures {
    /// Asks whether a failed Pod may be replaced now; if not, in how long.
    pub fn replace(&self, key: String, now: Duration) -> Result<(), Duration> {
        let mut all = self.0.lock();
        all.retain(|_, last| now.saturating_sub(last.at) < FORGET);
        match all.get_mut(&key) {
            None => {
                all.insert(key, Last { pause: BACKOFF.initial, at: now });
                Ok(())
            }
            Some(last) => {
                let left = (last.at + last.pause).saturating_sub(now);
                if !left.is_zero() {
                    return Err(left);
                }
                *last = Last { pause: BACKOFF.next(last.pause), at: now };
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_are_forgotten() {
        let failures = Failures::default();
        let replace = |second: u64| failures.replace("key".to_owned(), Duration::from_secs(second));
        assert_eq!(replace(0), Ok(()));
        assert_eq!(replace(0), Err(Duration::from_secs(1)));
        assert_eq!(replace(1), Ok(()));
        assert_eq!(replace(2), Err(Duration::from_secs(1)));
        assert_eq!(replace(3), Ok(()));
        assert_eq!(replace(4), Err(Duration::from_secs(3)));
        assert_eq!(failures.replace("other".to_owned(), Duration::from_secs(4)), Ok(()));
        assert_eq!(replace(3_600), Ok(()));
        assert_eq!(replace(3_601), Ok(()), "it was forgotten");
    }
}
