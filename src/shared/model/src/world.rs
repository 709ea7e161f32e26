//! The outside world as the pure parts may see it: a clock and a source of
//! randomness, injected so that a whole cluster can run under a seed.

use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;

/// Wall-clock time, for what objects show to people (`creationTimestamp`,
/// conditions). Never used for safety.
pub trait Clock: Send + Sync + 'static {
    /// The current time in UTC.
    fn now(&self) -> Timestamp;
}

/// Random bytes, for uids, generated names and request ids.
pub trait Entropy: Send + Sync + 'static {
    /// Fills `buffer` with random bytes.
    fn fill(&self, buffer: &mut [u8]);
}

/// The injected world, cheap to clone.
#[derive(Clone)]
pub struct World {
    /// Wall clock.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
}

impl World {
    /// The machine's own clock and randomness.
    #[must_use]
    pub fn system() -> Self {
        Self { clock: Arc::new(SystemClock), entropy: Arc::new(SystemEntropy) }
    }

    /// The current time in UTC.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// A random (version 4) UUID in its usual text form, for `metadata.uid`.
    #[must_use]
    pub fn new_uid(&self) -> String {
        let mut bytes = [0u8; 16];
        self.entropy.fill(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
    }

    /// 128 random bits, for request ids.
    #[must_use]
    pub fn new_request_id(&self) -> u128 {
        let mut bytes = [0u8; 16];
        self.entropy.fill(&mut bytes);
        u128::from_le_bytes(bytes)
    }

    /// `length` characters of the alphabet that Kubernetes uses for generated
    /// names: no vowels and no digits that look like letters.
    #[must_use]
    pub fn random_suffix(&self, length: usize) -> String {
        const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
        let mut bytes = vec![0u8; length];
        self.entropy.fill(&mut bytes);
        bytes.iter().map(|b| char::from(ALPHABET[usize::from(*b) % ALPHABET.len()])).collect()
    }
}

/// The machine's clock.
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        #[allow(clippy::disallowed_methods, reason = "this is the one place that reads the wall clock")]
        let now = std::time::SystemTime::now();
        // A clock before 1970 or after 9999 is set wrong; times are for people.
        let since = now.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since.as_micros()).ok().and_then(|us| Timestamp::from_microsecond(us).ok()).unwrap_or_default()
    }
}

/// The operating system's randomness.
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn fill(&self, buffer: &mut [u8]) {
        rand::fill(buffer);
    }
}

/// RFC 3339 with whole seconds and `Z`, the form of `metav1.Time`.
#[must_use]
pub fn format_time(time: Timestamp) -> String {
    format!("{time:.0}")
}

/// RFC 3339 with microseconds and `Z`, the form of `metav1.MicroTime`.
#[must_use]
pub fn format_micro_time(time: Timestamp) -> String {
    format!("{time:.6}")
}
