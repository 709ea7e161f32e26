//! Which images garbage collection removes, and in which order.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::eviction::OptionError;

/// When unused images are removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ImageGcOptions {
    /// Whether any image is ever removed.
    pub enabled: bool,
    /// Disk usage above which a collection starts.
    pub high_threshold_percent: u8,
    /// Disk usage at which it ends.
    pub low_threshold_percent: u8,
    /// How long a new image is kept, unless a Pod would have to be evicted for it.
    pub minimum_age_seconds: u32,
    /// How long an unused image is kept on a disk with room; 0 is for ever.
    pub maximum_age_seconds: u32,
    /// Also remove images that were built or loaded on the node.
    pub include_local: bool,
    /// Time between two collections.
    pub period_seconds: u32,
}

impl Default for ImageGcOptions {
    fn default() -> Self {
        Self {
            enabled: true,
            // The kubelet's 85 is also where DiskPressure begins, so each collection would taint the node.
            high_threshold_percent: 80,
            low_threshold_percent: 75,
            minimum_age_seconds: 120,
            maximum_age_seconds: 0,
            include_local: false,
            period_seconds: 60,
        }
    }
}

impl ImageGcOptions {
    /// Finds contradictions.
    pub fn check(&self) -> Result<(), OptionError> {
        if self.high_threshold_percent > 100 {
            Err(OptionError::Exceeds("highThresholdPercent", "100"))
        } else if self.low_threshold_percent > self.high_threshold_percent {
            Err(OptionError::Exceeds("lowThresholdPercent", "highThresholdPercent"))
        } else if (1..self.minimum_age_seconds).contains(&self.maximum_age_seconds) {
            Err(OptionError::Exceeds("minimumAgeSeconds", "maximumAgeSeconds"))
        } else if self.period_seconds == 0 {
            Err(OptionError::Zero("periodSeconds"))
        } else {
            Ok(())
        }
    }
}

/// An image of the engine.
#[derive(Debug, Clone)]
pub struct Image {
    /// Its id.
    pub id: String,
    /// When it was built, as Unix time.
    pub created: i64,
    /// A container has it, or it is pinned.
    pub in_use: bool,
    /// It can be pulled again.
    pub pullable: bool,
}

/// An image that may be removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unused {
    /// Its id.
    pub id: String,
    /// It is below the minimum age.
    pub young: bool,
    /// It has been unused for the maximum age.
    pub expired: bool,
}

/// When each image was first seen and last used.
#[derive(Debug, Default)]
pub struct History(BTreeMap<String, Seen>);

#[derive(Debug, Clone, Copy)]
struct Seen {
    first: Duration,
    used: Duration,
}

impl History {
    /// Takes in all images, and returns those that may be removed, least recently used first.
    pub fn unused(&mut self, mut images: Vec<Image>, options: &ImageGcOptions, now: Duration) -> Vec<Unused> {
        let before = std::mem::take(&mut self.0);
        for image in &images {
            let seen = before.get(&image.id).copied().unwrap_or(Seen { first: now, used: now });
            self.0.insert(image.id.clone(), if image.in_use { Seen { used: now, ..seen } } else { seen });
        }
        images.retain(|image| !image.in_use && (image.pullable || options.include_local));
        images.sort_by_key(|image| (self.0[&image.id].used, image.created));
        let [minimum, maximum] =
            [options.minimum_age_seconds, options.maximum_age_seconds].map(|age| Duration::from_secs(age.into()));
        let unused = images.into_iter().map(|Image { id, .. }| {
            let Seen { first, used } = self.0[&id];
            Unused { id, young: now < first + minimum, expired: !maximum.is_zero() && now >= used + maximum }
        });
        unused.collect()
    }
}

/// Whether an image has a digest from the repository of each of its tags. Docker's
/// classic store records one on pull and push only; the containerd store for every image.
pub fn has_registry_digests(tags: &[String], digests: &[String]) -> bool {
    fn repositories(names: &[String], separator: char) -> Vec<&str> {
        names.iter().filter_map(|name| Some(name.rsplit_once(separator)?.0)).filter(|name| *name != "<none>").collect()
    }
    let pulled_from = repositories(digests, '@');
    !pulled_from.is_empty() && repositories(tags, ':').iter().all(|name| pulled_from.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_image_goes_first() {
        let options = ImageGcOptions { maximum_age_seconds: 500, ..ImageGcOptions::default() };
        let mut history = History::default();
        let mut at = |second, present: &str, used: &str| -> Vec<String> {
            let image = |id: char| Image { id: id.into(), created: 0, in_use: used.contains(id), pullable: id != 'l' };
            let unused = history.unused(present.chars().map(image).collect(), &options, Duration::from_secs(second));
            let mark = |set: bool, text| if set { text } else { "" };
            unused.into_iter().map(|it| it.id + mark(it.young, " young") + mark(it.expired, " expired")).collect()
        };
        assert_eq!(at(0, "abl", "a"), ["b young"]);
        assert_eq!(at(200, "abl", "a"), ["b"]);
        assert_eq!(at(500, "abcl", ""), ["b expired", "a", "c young"]);
        assert_eq!(at(700, "al", ""), ["a expired"]);
        assert_eq!(at(701, "abl", "a"), ["b young"], "an image that is pulled again is new");
    }

    #[test]
    fn local_names_cannot_be_pulled_again() {
        let names = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        for (tags, digests, expected) in [
            ("r:5000/a:1 r:5000/a:2", "r:5000/a@sha256:1", true),
            ("<none>:<none>", "a@sha256:1", true),
            ("a:1 renamed:1", "a@sha256:1", false),
            ("built:1", "", false),
            ("<none>:<none>", "<none>@<none>", false),
        ] {
            assert_eq!(has_registry_digests(&names(tags), &names(digests)), expected, "{tags}");
        }
    }

    #[test]
    fn mistakes_in_options_are_refused() {
        assert_eq!(ImageGcOptions::default().check(), Ok(()));
        let wrong = [
            ("highThresholdPercent", 101),
            ("lowThresholdPercent", 81),
            ("maximumAgeSeconds", 1),
            ("periodSeconds", 0),
        ];
        for (key, value) in wrong {
            let options: ImageGcOptions = serde_json::from_value(serde_json::json!({key: value})).unwrap();
            assert!(options.check().unwrap_err().to_string().contains(key));
        }
    }
}
