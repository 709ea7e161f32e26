//! Static credentials from a file or the environment. Nothing is fetched from a metadata service.

use std::collections::BTreeMap;
use std::path::Path;

use barque_config::ConfigError;
use barque_process::files;
use rusty_s3::Credentials;

const ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";

pub(super) fn load(file: Option<&Path>) -> Result<Credentials, ConfigError> {
    load_as("backup.s3.credentialsFile", file)
}

/// An error names the option.
pub(super) fn load_as(option: &'static str, file: Option<&Path>) -> Result<Credentials, ConfigError> {
    let found = match file {
        Some(path) => parse(&files::read_text(path)?),
        None => Credentials::from_env().ok_or_else(|| format!("is not set, nor are the variables {ID} and {SECRET}")),
    };
    found.map_err(|problem| ConfigError::Option { option, problem })
}

/// Reads an environment file, or one profile of `~/.aws/credentials`.
fn parse(text: &str) -> Result<Credentials, String> {
    let mut values = BTreeMap::new();
    for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
        let name = name.trim().trim_start_matches("export ");
        let Some(name) = [ID, SECRET, TOKEN].into_iter().find(|known| known.eq_ignore_ascii_case(name)) else {
            continue;
        };
        if values.insert(name, plain(value)).is_some() {
            return Err(format!("sets {name} twice: keep one profile"));
        }
    }
    values.retain(|_, value| !value.is_empty());
    match (values.get(ID), values.get(SECRET), values.get(TOKEN)) {
        (Some(id), Some(secret), Some(token)) => Ok(Credentials::new_with_token(*id, *secret, *token)),
        (Some(id), Some(secret), None) => Ok(Credentials::new(*id, *secret)),
        _ => Err(format!("needs the lines {ID}=... and {SECRET}=...")),
    }
}

/// A value without its quotes, or a comment after it.
fn plain(value: &str) -> &str {
    let value = value.trim();
    let quoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.split_once(quote));
    quoted.or_else(|| value.split_once(" #")).map_or(value, |(text, _)| text.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_usual_forms_are_read() {
        let profile = "[default]\naws_access_key_id = id\naws_secret_access_key = a=b\nregion = x\n";
        for text in [profile, "#AWS_ACCESS_KEY_ID=old\nAWS_ACCESS_KEY_ID=id\r\nexport AWS_SECRET_ACCESS_KEY=\"a=b\""] {
            assert_eq!(parse(text), Ok(Credentials::new("id", "a=b")));
        }
        assert_eq!(["a#b  # old", " 'a #b' # old"].map(plain), ["a#b", "a #b"]);
        assert_eq!(parse(&format!("{profile}aws_session_token=t")).unwrap().token(), Some("t"));
        assert!(parse(&profile.repeat(2)).unwrap_err().contains("twice"));
        assert!(parse("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=").unwrap_err().contains("needs the lines"));
    }
}
