//! The file name of a scheduled backup, which is also the end of its key in a bucket.

use std::fmt;

use barque_model::k8s_openapi::jiff::Timestamp;
use barque_model::k8s_openapi::jiff::civil::DateTime;
use barque_model::k8s_openapi::jiff::tz::TimeZone;

const TIME: &str = "%Y%m%dT%H%M%SZ";

/// `barque-m1-20270115T080000Z-r42.backup`. Names sort from the oldest backup to the newest: by revision, which no
/// wrong clock affects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupName {
    /// The store's revision.
    pub revision: u64,
    /// When it was taken; the name keeps whole seconds.
    pub taken_at: Timestamp,
    /// Who took it.
    pub master: String,
}

impl BackupName {
    /// `None` for any other file.
    pub fn parse(text: &str) -> Option<Self> {
        let (rest, revision) = text.strip_prefix("barque-")?.strip_suffix(".backup")?.rsplit_once("-r")?;
        let (master, time) = rest.rsplit_once('-')?;
        let taken_at = DateTime::strptime(TIME, time).ok()?.to_zoned(TimeZone::UTC).ok()?.timestamp();
        let name = Self { taken_at, revision: revision.parse().ok()?, master: master.to_owned() };
        (name.to_string().as_str() == text).then_some(name)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = self.taken_at.to_zoned(TimeZone::UTC);
        write!(f, "barque-{}-{}-r{}.backup", self.master, time.strftime(TIME), self.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_barque_writes_are_parsed() {
        let text = "barque-rack-r1-20270115T080000Z-r42.backup";
        let name = BackupName::parse(text).unwrap();
        assert_eq!((name.master.as_str(), name.taken_at.as_second(), name.revision), ("rack-r1", 1_800_000_000, 42));
        for other in ["m1.backup", &format!("{text}.copy"), &text.replace("r42", "r042"), &text.replace('T', "_")] {
            assert_eq!(BackupName::parse(other), None, "{other}");
        }
    }
}
