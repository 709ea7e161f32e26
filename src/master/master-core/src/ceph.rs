//! Reads and checks `volumes.ceph`.

use barque_ceph::{Client, Credential, check_monitor, check_name};
use barque_config::{CephConfig, ConfigError};
use barque_process::errors::chain;
use barque_process::files;

/// The setting with its key. Not `Debug`, because of that.
#[derive(Clone)]
pub struct Ceph {
    /// The options.
    pub config: CephConfig,
    /// In base64.
    pub key: String,
    /// Calls that Ceph as that user.
    pub client: Client,
}

/// No text quotes the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum KeyError {
    #[error("expected a Ceph keyring, or the key that `ceph auth get-key` prints")]
    Form,
    #[error("the keyring has no key for client.{0}; set volumes.ceph.user to the NAME in its line [client.NAME]")]
    OtherUser(String),
}

fn invalid(option: &'static str, problem: impl Into<String>) -> ConfigError {
    ConfigError::Option { option, problem: problem.into() }
}

impl Ceph {
    /// `None` without the setting. Ceph is not contacted.
    pub fn open(config: Option<&CephConfig>) -> Result<Option<Self>, ConfigError> {
        let Some(config) = config else { return Ok(None) };
        let text =
            files::read_text(&config.key_file).map_err(|error| invalid("volumes.ceph.keyFile", chain(&error)))?;
        Self::new(config.clone(), &text).map(Some)
    }

    /// `key_file` is the content of that file.
    pub fn new(config: CephConfig, key_file: &str) -> Result<Self, ConfigError> {
        let of = |option: &'static str| move |error: barque_ceph::Error| invalid(option, error.to_string());
        if config.monitors.is_empty() {
            return Err(invalid("volumes.ceph.monitors", "needs at least one address"));
        }
        config.monitors.iter().try_for_each(|it| check_monitor(it)).map_err(of("volumes.ceph.monitors"))?;
        check_name("pool name", &config.pool).map_err(of("volumes.ceph.pool"))?;
        check_name("user name", &config.user).map_err(of("volumes.ceph.user"))?;
        if config.user.starts_with("client.") {
            return Err(invalid("volumes.ceph.user", "give the name without `client.`"));
        }
        let key = key_in(key_file, &config.user).map_err(|error| invalid("volumes.ceph.keyFile", error.to_string()))?;
        let client = Client::new(&config.monitors, &config.user, Credential::Key(key.to_owned()))
            .map_err(of("volumes.ceph.keyFile"))?;
        Ok(Self { config, key: key.to_owned(), client })
    }
}

fn key_in<'a>(text: &'a str, user: &str) -> Result<&'a str, KeyError> {
    /// A header of 12 bytes and a secret of 16, in base64.
    const MIN_CHARS: usize = 40;
    let lines = text.lines().map(str::trim);
    let key = if lines.clone().any(|line| line.starts_with("[client.")) {
        let header = format!("[client.{user}]");
        let section = lines.skip_while(|line| *line != header).skip(1).take_while(|line| !line.starts_with('['));
        let entry = section.filter_map(|line| line.split_once('=')).find(|(name, _)| name.trim() == "key");
        entry.ok_or_else(|| KeyError::OtherUser(user.to_owned()))?.1.trim().trim_matches('"')
    } else {
        text.trim()
    };
    // The first byte is the key's type, a small number.
    if key.len() >= MIN_CHARS && key.starts_with('A') { Ok(key) } else { Err(KeyError::Form) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KEY: &str = "AQAAAAAAAAAAABAAAAAAAAAAAAAAAAAAAAAAAA==";

    #[test]
    fn the_key_is_bare_or_in_the_users_section() {
        let other = || Err(KeyError::OtherUser("u".to_owned()));
        for (text, expected) in [
            (format!("{KEY}\r\n"), Ok(KEY)),
            (format!("[client.a]\n\tkey = x\n[client.u]\n\tcaps mon = \"profile rbd\"\n\tkey = {KEY}\n"), Ok(KEY)),
            (format!("[client.admin]\n\tkey = {KEY}\n"), other()),
            (format!("[client.u]\n[client.admin]\n\tkey = {KEY}\n"), other()),
            (KEY[..30].to_owned(), Err(KeyError::Form)),
            (String::new(), Err(KeyError::Form)),
        ] {
            assert_eq!(key_in(&text, "u"), expected, "{text}");
        }
    }

    #[test]
    fn a_bad_value_names_its_option() {
        let good = json!({"monitors": "a, b:6789", "pool": "p", "keyFile": "k"});
        let read = |config| Ceph::new(serde_json::from_value(config).unwrap(), KEY).map(|it| it.config.monitors);
        assert_eq!(read(good.clone()).unwrap(), ["a", "b:6789"]);
        for (option, value) in [("monitors", ""), ("monitors", "a;b"), ("pool", "a/b"), ("user", "client.a")] {
            let mut config = good.clone();
            config[option] = json!(value);
            assert!(read(config).unwrap_err().to_string().contains(&format!("volumes.ceph.{option}")));
        }
    }
}
