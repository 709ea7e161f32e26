//! The recovery key, and its text form for a password manager or a sheet of paper.

use std::fmt;
use std::io;
use std::path::Path;

use aws_lc_rs::hmac;
use barque_model::hex;
use barque_process::files;

const PREFIX: &str = "barque-recovery-";
const KEY_BYTES: usize = 32;
/// Bytes in a group of the text form. The last group is the key's CRC-32C.
const GROUP_BYTES: usize = 4;
pub(crate) const ID_BYTES: usize = 8;

/// Why a recovery key cannot be used. No message repeats the input, which may be nearly the key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// It has another shape.
    #[error("this is not a recovery key, which is `barque-recovery-` and nine groups of eight hexadecimal digits")]
    Malformed,
    /// It has the right shape.
    #[error("the recovery key has a typo: its checksum does not match")]
    Typo,
    /// It was taken for a file name.
    #[error("the recovery key neither begins with `barque-recovery-` nor names a readable file")]
    File(#[source] io::Error),
}

/// The secret under which a cluster's backups are sealed.
#[derive(Clone, PartialEq, Eq)]
pub struct RecoveryKey([u8; KEY_BYTES]);

impl RecoveryKey {
    /// A new random key.
    pub fn generate() -> Self {
        Self(random())
    }

    /// Reads the text form. Case, white space and the dashes between groups do not matter.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let text = text.split_whitespace().collect::<String>().to_ascii_lowercase();
        let groups = text.strip_prefix(PREFIX).ok_or(KeyError::Malformed)?;
        let digits: Option<Vec<u32>> = groups.chars().filter(|c| *c != '-').map(|c| c.to_digit(16)).collect();
        let digits =
            digits.filter(|digits| digits.len() == 2 * (KEY_BYTES + GROUP_BYTES)).ok_or(KeyError::Malformed)?;
        let bytes: Vec<u8> = digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect();
        let key = Self(std::array::from_fn(|index| bytes[index]));
        if bytes[KEY_BYTES..] == key.checksum() { Ok(key) } else { Err(KeyError::Typo) }
    }

    /// Reads the value of a flag: the key itself, or the name of a file that holds it.
    pub fn load(key_or_file: &str) -> Result<Self, KeyError> {
        let path = Path::new(key_or_file);
        if key_or_file.trim_start().to_ascii_lowercase().starts_with(PREFIX) && !path.exists() {
            return Self::parse(key_or_file);
        }
        Self::parse(&files::read_text(path).map_err(|error| KeyError::File(error.source))?)
    }

    /// The text form.
    pub fn reveal(&self) -> String {
        let bytes = [self.0.as_slice(), self.checksum().as_slice()].concat();
        let groups: Vec<String> = bytes.chunks(GROUP_BYTES).map(hex::encode).collect();
        format!("{PREFIX}{}", groups.join("-"))
    }

    /// Tells keys apart without disclosing them.
    pub fn id(&self) -> String {
        hex::encode(&self.id_bytes())
    }

    /// The password of a volume's restic repository, such as `shop/data/3f9c01d7b2e4`. It opens nothing else.
    pub fn volume_password(&self, repository: &str) -> String {
        hex::encode(self.derive(&format!("barque volume {repository}")).as_ref())
    }

    pub(crate) fn id_bytes(&self) -> [u8; ID_BYTES] {
        let derived = self.derive("barque recovery key id");
        std::array::from_fn(|index| derived.as_ref()[index])
    }

    /// 256 bits for one purpose. The key is uniformly random, so HMAC alone derives them.
    pub(crate) fn derive(&self, purpose: &str) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), purpose.as_bytes())
    }

    fn checksum(&self) -> [u8; GROUP_BYTES] {
        crc32c::crc32c(&self.0).to_be_bytes()
    }
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "recovery key {}", self.id())
    }
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("AWS-LC aborts rather than return without random bytes");
    bytes
}

#[cfg(test)]
mod tests {
    use barque_process::errors::chain;

    use super::*;

    #[test]
    fn the_text_form_survives_retyping() {
        let key = RecoveryKey::generate();
        let text = key.reveal();
        let spaced = format!("{PREFIX}{}\n", text[PREFIX.len()..].replace('-', " "));
        for text in [text.clone(), text.to_uppercase(), spaced] {
            assert_eq!(RecoveryKey::parse(&text).unwrap(), key);
        }
        assert_ne!(key, RecoveryKey::generate());
        assert_eq!(format!("{key:?}"), format!("recovery key {}", key.id()));
    }

    /// The manual computes the same with OpenSSL.
    #[test]
    fn a_volumes_password_never_changes() {
        assert_eq!(
            RecoveryKey([7; KEY_BYTES]).volume_password("shop/data/1"),
            "530513f74708a1e98bb12a21c5ebd648e0e91bd4530be56095a7217b0d5f3eaa"
        );
    }

    #[test]
    fn every_wrong_digit_is_a_typo() {
        let text = RecoveryKey::generate().reveal();
        for (at, digit) in text.char_indices().skip(PREFIX.len()).filter(|(_, c)| *c != '-') {
            let wrong = format!("{}{}{}", &text[..at], if digit == '0' { '1' } else { '0' }, &text[at + 1..]);
            assert!(matches!(RecoveryKey::parse(&wrong), Err(KeyError::Typo)), "digit {at}");
        }
        for wrong in ["", &text[1..], &text[..text.len() - 1], &format!("{text}0"), &format!("{text}\u{e4}")] {
            assert!(matches!(RecoveryKey::parse(wrong), Err(KeyError::Malformed)));
        }
    }

    #[test]
    fn a_flag_takes_the_key_or_a_file_and_errors_do_not_repeat_it() {
        let (key, directory) = (RecoveryKey::generate(), tempfile::tempdir().unwrap());
        let (text, path) = (key.reveal(), directory.path().join("key"));
        std::fs::write(&path, format!("{text}\n")).unwrap();
        assert_eq!(RecoveryKey::load(&text).unwrap(), key);
        assert_eq!(RecoveryKey::load(path.to_str().unwrap()).unwrap(), key);
        let error = chain(&RecoveryKey::load(&text[1..]).unwrap_err());
        assert!(!error.contains(&text[PREFIX.len()..]), "{error}");
    }
}
