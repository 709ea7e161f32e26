//! Keeps shipped images from filling the disks under the node's Pods.

use barque_images::depot::Space;
use barque_images::shipped::{Blob, Contents};

use crate::eviction::signals::{Observation, Signal};
use crate::eviction::thresholds::EvictionOptions;

/// Stays free above the eviction threshold, because Pods write too. At most a fiftieth of the disk.
const MARGIN_BYTES: u64 = 256 << 20;

/// What the disk of a signal can take. One disk often has both signals, which shows in equal capacities.
/// A disk that is not measured causes no eviction either.
pub(super) fn space(signal: Signal, seen: &[Observation], eviction: &EvictionOptions) -> Space {
    let disks = seen.iter().filter(|it| matches!(it.signal, Signal::NodeFs | Signal::ImageFs) && it.capacity > 0);
    let affected = disks.filter(|disk| seen.iter().any(|it| it.signal == signal && it.capacity == disk.capacity));
    let spaces = affected.map(|disk| {
        let threshold = eviction.highest_threshold(disk.signal, disk.capacity);
        Space::new(disk.available, threshold.saturating_add(MARGIN_BYTES.min(disk.capacity / 50)))
    });
    spaces.min_by_key(|space| space.spare()).unwrap_or(Space::UNLIMITED)
}

/// The bytes that a load takes if Docker has the lowest `shared` layers. It copies the other files, and unpacks them.
pub(super) fn for_load(contents: &Contents, unpacked: &[Blob], shared: usize) -> u64 {
    let above = |layers: &[Blob]| layers.iter().skip(shared).map(|layer| layer.size).sum::<u64>();
    contents.config.size + above(&contents.layers) + above(unpacked)
}

#[cfg(test)]
mod tests {
    use barque_images::shipped::Name;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_upload_respects_every_threshold_of_its_disk() {
        for (options, engine_disk, expected) in [
            (json!({}), 1000, 30),
            (json!({}), 5000, 80),
            (json!({"soft": {"nodefs.available": "50%"}}), 5000, 0),
            (json!({"enabled": false}), 1000, 180),
        ] {
            let seen = [(Signal::NodeFs, 1000), (Signal::ImageFs, engine_disk)];
            let seen = seen.map(|(signal, capacity)| Observation { signal, available: 200, capacity });
            assert_eq!(space(Signal::NodeFs, &seen, &serde_json::from_value(options).unwrap()).spare(), expected);
        }
    }

    #[test]
    fn only_a_common_base_is_not_unpacked_again() {
        let id = |digit: &str| format!("sha256:{}", digit.repeat(64));
        let blob = |digit: &str, size: u64| Blob { digest: id(digit).parse().unwrap(), size };
        let name = Name::new("shop", "web", &blob("c", 1).digest).unwrap();
        let layers = vec![blob("a", 100), blob("b", 10)];
        let image = Contents { name, platform: "linux/amd64".into(), config: blob("c", 1), layers };
        let unpacked = [blob("d", 300), blob("b", 10)];
        assert_eq!([0, 1].map(|shared| for_load(&image, &unpacked, shared)), [421, 21]);
    }
}
