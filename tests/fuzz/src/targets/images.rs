//! Archives of images, which come from a user's Docker or from another node.

use std::io::{self, Read};

use barque_images::saved::{Saved, SavedError};

/// A small gzip stream can stand for much more.
const MAX_LAYER_BYTES: u64 = 1 << 20;

fn open(mut archive: impl Read) -> Result<Saved, SavedError> {
    let mut file = tempfile::tempfile().expect("a temporary file");
    io::copy(&mut archive, &mut file).expect("the archive can be read");
    Saved::open(file)
}

/// The output of `docker save`: what is passed on to `docker load` is the same image.
pub fn saved(bytes: &[u8]) {
    let Ok(saved) = open(bytes) else { return };
    for layer in saved.layers().iter().filter_map(|layer| saved.read(layer).ok()) {
        let _ = io::copy(&mut layer.take(MAX_LAYER_BYTES), &mut io::sink());
    }
    let again = open(saved.archive(Some("app:1")).expect("it was opened")).expect("what was written can be read");
    assert_eq!((again.config(), again.layers()), (saved.config(), saved.layers()));
}
