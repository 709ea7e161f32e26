//! Disks in memory. The simulated system writes down how much of each file was
//! synced; at a power cut the rest is lost, or a part of it.

use std::collections::HashMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Where the simulated system writes down what was synced; see `world.c`.
pub const SYNCED: &str = "BARQUE_SIMULATION_SYNCED";

/// The disks of all masters.
#[derive(Clone)]
pub struct Disk {
    root: PathBuf,
    random: Arc<Mutex<StdRng>>,
}

impl Disk {
    /// Disks below a directory.
    pub fn new(root: PathBuf, seed: u64) -> Self {
        Self { root, random: Arc::new(Mutex::new(StdRng::seed_from_u64(seed))) }
    }

    /// A place of that name.
    pub fn place(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Copies what survives a death. A process loses nothing that it has
    /// written; a machine loses of each file what was not synced, all of it
    /// or from some point on.
    pub fn survive(&self, from: &Path, to: &Path, power: bool) {
        let path = std::env::var_os(SYNCED).expect("the simulated system writes down what was synced");
        let before = synced(&fs::read(&path).expect("what was synced"));
        let mut notes = Vec::new();
        self.copy(from, to, power, &before, &mut notes);
        let file = OpenOptions::new().append(true).open(path).and_then(|mut file| file.write_all(&notes));
        file.expect("a file in memory");
    }

    fn copy(&self, from: &Path, to: &Path, power: bool, synced: &HashMap<u64, u64>, notes: &mut Vec<u8>) {
        fs::create_dir_all(to).expect("a directory in memory");
        let items = fs::read_dir(from).expect("a directory in memory");
        let mut items: Vec<_> = items.map(|item| item.expect("an item").path()).collect();
        items.sort();
        for path in items {
            let target = to.join(path.file_name().expect("an item has a name"));
            let about = fs::metadata(&path).expect("an item");
            if about.is_dir() {
                self.copy(&path, &target, power, synced, notes);
                continue;
            }
            let mut content = fs::read(&path).expect("a file in memory");
            let whole = content.len() as u64;
            let mut safe = synced.get(&about.ino()).copied().unwrap_or(0).min(whole);
            if power {
                let mut random = self.random.lock();
                safe = match random.random_range(0..3) {
                    0 => safe,
                    1 => whole,
                    _ => random.random_range(safe..=whole),
                };
                content.truncate(usize::try_from(safe).expect("it was in memory"));
            }
            fs::write(&target, content).expect("a file in memory");
            let inode = fs::metadata(&target).expect("the file just written").ino();
            notes.extend([inode, safe].map(u64::to_le_bytes).concat());
        }
    }
}

/// The synced length of each file, by the number of its inode.
fn synced(notes: &[u8]) -> HashMap<u64, u64> {
    let number = |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
    notes.as_chunks::<16>().0.iter().map(|note| (number(&note[..8]), number(&note[8..]))).collect()
}
