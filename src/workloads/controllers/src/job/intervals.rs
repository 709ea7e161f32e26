//! Sets of completion indexes, written as `1-3,5,7-9`.

use std::collections::BTreeSet;
use std::fmt;

/// Indexes as closed intervals: in order, apart from each other.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Intervals(Vec<(i32, i32)>);

impl Intervals {
    /// Reads the text form as far as it lies below `completions`; what cannot
    /// be read ends the reading (validation keeps it out of the store).
    pub fn parse(text: &str, completions: i32) -> Self {
        let mut all = Vec::new();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (Ok(first), Ok(last)) = (first.parse::<i32>(), last.parse::<i32>()) else { break };
            if first >= completions || last < first {
                break;
            }
            all.push((first, last.min(completions - 1)));
        }
        Self(all).with([])
    }

    /// With more indexes.
    #[must_use]
    pub fn with(&self, more: impl IntoIterator<Item = i32>) -> Self {
        let mut all = self.0.clone();
        all.extend(more.into_iter().map(|index| (index, index)));
        all.sort_unstable();
        let mut merged: Vec<(i32, i32)> = Vec::with_capacity(all.len());
        for (first, last) in all {
            match merged.last_mut() {
                Some(before) if first <= before.1.saturating_add(1) => before.1 = before.1.max(last),
                _ => merged.push((first, last)),
            }
        }
        Self(merged)
    }

    /// With all indexes of another set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let mut all = Self(self.0.iter().chain(&other.0).copied().collect());
        all.0.sort_unstable();
        all.with([])
    }

    /// How many there are.
    pub fn count(&self) -> i32 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// Whether an index is among them.
    pub fn has(&self, index: i32) -> bool {
        let at = self.0.partition_point(|(_, last)| *last < index);
        self.0.get(at).is_some_and(|(first, _)| *first <= index)
    }

    /// How many of them are in another set too.
    pub fn common(&self, other: &Self) -> i32 {
        let (mut mine, mut theirs) = (self.0.iter().peekable(), other.0.iter().peekable());
        let mut count = 0;
        while let (Some(&&(a, b)), Some(&&(c, d))) = (mine.peek(), theirs.peek()) {
            count += (b.min(d) - a.max(c) + 1).max(0);
            if b < d {
                mine.next()
            } else {
                theirs.next()
            };
        }
        count
    }

    /// The first `count` indexes below `completions` that are not among them.
    pub fn first_missing(&self, count: usize, completions: i32) -> Vec<i32> {
        let mut missing = Vec::new();
        let mut next = 0;
        let end = (completions, completions);
        for (first, last) in self.0.iter().chain([&end]) {
            for index in next..(*first).min(completions) {
                if missing.len() == count {
                    return missing;
                }
                missing.push(index);
            }
            next = last + 1;
        }
        missing
    }
}

impl FromIterator<i32> for Intervals {
    fn from_iter<T: IntoIterator<Item = i32>>(indexes: T) -> Self {
        Self::default().with(indexes.into_iter().collect::<BTreeSet<_>>())
    }
}

impl fmt::Display for Intervals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (first, last)) in self.0.iter().enumerate() {
            if at > 0 {
                f.write_str(",")?;
            }
            match last - first {
                0 => write!(f, "{first}")?,
                1 => write!(f, "{first},{last}")?,
                _ => write!(f, "{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn text_forms() {
        for (text, completions, shown, count) in [
            ("", 5, "", 0),
            ("0", 5, "0", 1),
            ("1,2", 5, "1,2", 2),
            ("1-3,5", 10, "1-3,5", 4),
            ("1-3,5,7-9", 6, "1-3,5", 4),
            ("2-7", 5, "2-4", 3),
        ] {
            let parsed = Intervals::parse(text, completions);
            assert_eq!((parsed.to_string().as_str(), parsed.count()), (shown, count), "{text}");
        }
    }

    #[test]
    fn missing_ones() {
        let some = Intervals::parse("1-3,5", 10);
        assert_eq!(some.first_missing(3, 10), [0, 4, 6]);
        assert_eq!(some.first_missing(9, 7), [0, 4, 6]);
        assert_eq!(Intervals::default().first_missing(2, 9), [0, 1]);
        assert_eq!(Intervals::parse("0-8", 9).first_missing(2, 9), Vec::<i32>::new());
    }

    proptest! {
        #[test]
        fn they_are_sets(a in prop::collection::btree_set(0..40, 0..30), b in prop::collection::btree_set(0..40, 0..30)) {
            let (one, other): (Intervals, Intervals) = (a.iter().copied().collect(), b.iter().copied().collect());
            let both: BTreeSet<i32> = a.union(&b).copied().collect();
            prop_assert_eq!(one.with(b.iter().copied()), both.iter().copied().collect::<Intervals>());
            prop_assert_eq!(one.union(&other), both.iter().copied().collect::<Intervals>());
            prop_assert_eq!(one.count() as usize, a.len());
            prop_assert_eq!(one.common(&other) as usize, a.intersection(&b).count());
            for index in 0..40 {
                prop_assert_eq!(one.has(index), a.contains(&index));
            }
            let missing: Vec<i32> = (0..40).filter(|index| !a.contains(index)).take(7).collect();
            prop_assert_eq!(one.first_missing(7, 40), missing);
            prop_assert_eq!(Intervals::parse(&one.to_string(), 40), one);
        }
    }
}
