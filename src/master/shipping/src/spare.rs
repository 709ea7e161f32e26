//! Which images give way when room is short: at a namespace's limit, on a full disk, and under disk pressure. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_images::shipped::Name;

use crate::needs::Need;
use crate::records::Image;

/// A younger image may still be waiting for its apply.
const MIN_AGE: Duration = Duration::from_mins(15);
/// The newest images of a repository, with which the last deploy can be rolled back.
const KEPT_FOR_ROLLBACK: usize = 2;

/// Ranks the images of each repository.
#[derive(Default)]
pub struct Spares {
    /// `images.collectGarbage`.
    pub collects_garbage: bool,
    newer: BTreeMap<Name, usize>,
}

fn repository(image: &Image) -> (&str, &str) {
    (image.name().namespace(), image.name().repository())
}

impl Spares {
    pub fn of(images: &[Image], collects_garbage: bool) -> Self {
        let mut attempts: BTreeMap<(&str, &str), Vec<u64>> = BTreeMap::new();
        for image in images.iter().filter(|image| image.is_uploaded) {
            attempts.entry(repository(image)).or_default().push(image.attempt);
        }
        let newer = images.iter().map(|image| {
            let others = attempts.get(&repository(image)).into_iter().flatten();
            (image.name().clone(), others.filter(|attempt| **attempt > image.attempt).count())
        });
        Self { collects_garbage, newer: newer.collect() }
    }

    /// How many images of its repository were shipped after this one.
    pub fn newer(&self, image: &Image) -> usize {
        self.newer.get(image.name()).copied().unwrap_or(0)
    }

    /// Whether an image may be deleted for room. One that a workload runs never may.
    pub fn may_go(&self, image: &Image, need: Option<&Need>, now: Timestamp) -> bool {
        let is_replaced = self.newer(image) >= KEPT_FOR_ROLLBACK;
        match need {
            None => is_replaced || image.age(now) >= Some(MIN_AGE),
            Some(need) => self.collects_garbage && is_replaced && need.current.is_empty(),
        }
    }
}
