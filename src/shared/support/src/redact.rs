//! Removes what looks like a secret. In doubt it removes too much.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

pub(crate) const MARK: &str = "[redacted]";
/// The first group of a pattern, if it has one, stays.
const REPLACEMENT: &str = "${1}[redacted]";
/// How the name of a secret ends.
const NAME: &str = "password|passwd|passphrase|pwd|secret|token|credentials?|authorization|cookie|signature|\
                    (?:api|access|private|secret|recovery|encryption)[_-]?key(?:_?id)?";
/// Quoted in one of three ways, or a word after an optional scheme.
const VALUE: &str = r#""(?:[^"\\\n]|\\.)*"|\\"[^"\n]*"|'[^'\n]*'|(?:(?:bearer|basic|token) +)?[^\s"]+"#;
const KEY_LABEL: &str = "[A-Z ]*PRIVATE KEY[A-Z ]*-----";

static SECRETS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    vec![
        // A PEM key: whole or without its end, without its beginning, and in base64 as in a kubeconfig.
        pattern(&format!(r"-----BEGIN{KEY_LABEL}(?:(?:-{{0,4}}[^-])*-----END{KEY_LABEL}|[A-Za-z0-9+/=\s\\]*)")),
        pattern(&format!(r"[A-Za-z0-9+/=\s\\]*-----END{KEY_LABEL}")),
        pattern("LS0tLS1CRUdJTi[A-Za-z0-9+/=]*"),
        // A JWT, a join token, a recovery key, the id of an AWS key.
        pattern(r"eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_.-]+"),
        pattern(r"barque1\.[A-Za-z0-9]{6}\.[0-9A-Fa-f.]{8,}"),
        pattern("(?i)barque-recovery(?:[ -]*[0-9a-f]{8})+"),
        pattern("A[KS]IA[A-Z0-9]{16}"),
        // A URL's user and query. A proxy may be written without a scheme.
        pattern(r#"(://|(?i:proxy)=)[^\s/"]+@"#),
        pattern(r#"(://[^\s"?]*\?)[^\s"]+"#),
        pattern(&format!(r#"(?i)((?:{NAME})\\?["']?[ \t]*[=:][ \t]*|--[a-z-]*(?:{NAME}) +)(?:{VALUE})"#)),
        pattern("(?i)((?:bearer|basic) +)[a-z0-9._~+/=-]{8,}"),
        // A digest lets a short secret be guessed. A master's copy of a file has one in its name.
        pattern(r#"(sha256(?:\\?": ?\\?"|: |=))[0-9a-f]{64}"#),
        pattern("(settings/[A-Za-z0-9.]+-)[0-9a-f]{16}"),
    ]
});
/// Options that can hold anything, and files.
static OPAQUE_OPTION: LazyLock<Regex> =
    LazyLock::new(|| pattern("(?i)(?:command|args|^headers|^env|^content|^sha256)$"));
static SECRET_OPTION: LazyLock<Regex> = LazyLock::new(|| pattern(&format!("(?i)(?:{NAME}|proxy)$")));
/// The path of a webhook is its credential.
static URL_PATH: LazyLock<Regex> = LazyLock::new(|| pattern(r"(https?://[^\s/]+/)\S+"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

/// A text without its secrets.
pub fn text(text: &str) -> String {
    let mut text = text.to_owned();
    for secret in SECRETS.iter() {
        if let Cow::Owned(changed) = secret.replace_all(&text, REPLACEMENT) {
            text = changed;
        }
    }
    text
}

/// Redacts each string.
pub(crate) fn json(value: &mut Value) {
    match value {
        Value::String(string) => *string = text(string),
        Value::Array(items) => items.iter_mut().for_each(json),
        Value::Object(fields) => fields.values_mut().for_each(json),
        _ => {}
    }
}

/// Redacts a configuration: also commands, arguments, headers, files and the paths of URLs.
pub fn options(value: &mut Value) {
    match value {
        Value::String(string) => *string = URL_PATH.replace_all(&text(string), REPLACEMENT).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(options),
        Value::Object(fields) => {
            for (name, value) in fields {
                let is_set = !(value.is_null() || value.as_array().is_some_and(Vec::is_empty));
                if (is_set && OPAQUE_OPTION.is_match(name)) || (value.is_string() && SECRET_OPTION.is_match(name)) {
                    *value = MARK.into();
                } else {
                    options(value);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_go_and_their_surroundings_stay() {
        for (input, expected) in [
            ("a -----BEGIN EC PRIVATE KEY-----\n2030-01-01 m1: MHc+\n-----END EC PRIVATE KEY----- b", "a * b"),
            ("a -----BEGIN PRIVATE KEY-----\\nMHc+\\nAQ, b", "a *, b"),
            ("MHc+\nAQ==\n-----END PRIVATE KEY----- b", "* b"),
            ("client-key-data: LS0tLS1CRUdJTiBQ== b", "client-key-data: * b"),
            ("a eyJhbGciOiJFUzI1NiJ9.eyJzdWIi.c2ln-_ b", "a * b"),
            ("a barque1.abc123.00112233445566778899aabbccddeeff.0011 z", "a * z"),
            ("a barque-recovery-00112233-44556677 8899AABB z", "a * z"),
            ("at https://me:p@ss@host/path?sig=1&x=2 b", "at https://*host/path?* b"),
            ("HTTPS_PROXY=me:pass@host:3128", "HTTPS_PROXY=*host:3128"),
            ("Authorization: Basic YTpi b", "Authorization: * b"),
            ("sent Bearer abcdefgh123 b", "sent Bearer * b"),
            ("AWS_SECRET_ACCESS_KEY = a/b db_password='a b' c", "AWS_SECRET_ACCESS_KEY = * db_password=* c"),
            ("e=\"token=\\\"a b\\\" c\" \"apiKey\":\"a b\" d", "e=\"token=* c\" \"apiKey\":* d"),
            ("fence --password abc --ip d", "fence --password * --ip d"),
            ("/d/settings/backup.s3.credentialsFile-0123456789abcdef", "/d/settings/backup.s3.credentialsFile-*"),
        ] {
            let expected = expected.replace('*', MARK);
            assert_eq!(text(input), expected);
            assert_eq!(text(&expected), expected);
        }
        let plain = format!("secret \"db\" not found; key=a/b image=web@sha256:{}", "0".repeat(64));
        assert_eq!(text(&plain), plain);
    }

    #[test]
    fn options_lose_whatever_can_hold_a_secret() {
        let document = |list: Value, secret: &str| {
            json!({
                "fencing": {"command": list, "commandTimeoutSeconds": 5}, "ingress": {"extraArgs": list},
                "tracing": {"endpoint": format!("https://host/{secret}"), "headers": list, "proxy": secret},
                "auth": {"tokenFile": {"sha256": secret}, "authorization": {"modes": ["RBAC"]}},
                "addressHook": {"command": []}, "tls": {"key": "/etc/barque/master.key"},
            })
        };
        let mut value = document(json!(["-P", "x"]), "x");
        options(&mut value);
        assert_eq!(value, document(json!(MARK), MARK));
    }
}
