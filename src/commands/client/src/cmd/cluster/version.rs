//! How the version of a master or agent relates to this command's.

use std::cmp::Ordering;

use barque_raft_model::version::OLDEST_MEMBER;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// It must be upgraded to the previous release first.
    TooOld,
    Previous,
    /// This version, or a later one.
    Current,
}

impl Release {
    /// `None` if the text is no version, as for a member that does not respond.
    pub fn of(version: &str) -> Option<Self> {
        let mut numbers = version.split('.').map_while(|number| number.parse::<u64>().ok());
        Some(match (numbers.next()?, numbers.next()?).cmp(&(OLDEST_MEMBER.major, OLDEST_MEMBER.minor)) {
            Ordering::Less => Self::TooOld,
            Ordering::Equal => Self::Previous,
            Ordering::Greater => Self::Current,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_as_numbers() {
        let found = ["0.5.9", "0.6.1", env!("CARGO_PKG_VERSION"), "0.10.0", "", "1"].map(Release::of);
        let current = Some(Release::Current);
        assert_eq!(found, [Some(Release::TooOld), Some(Release::Previous), current, current, None, None]);
    }
}
