//! The keys that encrypt what masters store, and how an operator rotates them.
//! Masters read the file when they start.

use std::path::PathBuf;

use super::{Cluster, put};
use crate::disk::Disk;
use crate::failure::Harness;

/// How far a rotation is.
#[derive(Debug, Clone, Copy, Default)]
pub enum Rotation {
    /// There is one key.
    #[default]
    None,
    /// There is a new one, which only decrypts.
    Known,
    /// The new one encrypts.
    Used,
}

/// A line of a key file: 32 bytes in base64.
fn new_line() -> String {
    let letters = (0..42).map(|_| char::from(b'a' + rand::random::<u8>() % 26));
    letters.chain("A=\n".chars()).collect()
}

impl Cluster {
    /// The file that all masters have.
    pub(super) fn encryption_keys(&self) -> PathBuf {
        self.directory.join("encryption.keys")
    }

    /// Makes the first key.
    pub(super) fn make_encryption_key(&self) -> Harness<()> {
        Ok(put(&self.encryption_keys(), new_line().as_bytes())?)
    }

    /// Takes the next step of a rotation; every master has to be restarted before
    /// the one after it.
    ///
    /// # Errors
    /// When the file cannot be changed.
    pub fn rotate_keys(&mut self) -> Harness<&'static str> {
        let keys = std::fs::read_to_string(self.encryption_keys())?;
        let (first, second) = keys.split_once('\n').unwrap_or((keys.as_str(), ""));
        let (rotation, step, keys) = match self.rotation {
            Rotation::None => (Rotation::Known, "there is a second key", format!("{first}\n{}", new_line())),
            Rotation::Known => (Rotation::Used, "the new key encrypts", format!("{second}{first}\n")),
            Rotation::Used => {
                // Nobody could read copies from before.
                self.members.iter().filter_map(|member| member.disk.as_ref()).for_each(Disk::forget_copies);
                (Rotation::None, "the old key is gone", format!("{first}\n"))
            }
        };
        put(&self.encryption_keys(), keys.as_bytes())?;
        self.rotation = rotation;
        Ok(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_44_letters_and_is_new() {
        let (one, other) = (new_line(), new_line());
        assert_eq!(one.trim_end().len(), 44);
        assert_ne!(one, other);
    }
}
