//! What a server's refusal says, without anything that would let its reader into the bucket. Pure.

use super::error::S3Error;

const MAX_CODE_BYTES: usize = 64;
const MAX_EXPLANATION_CHARS: usize = 300;
/// Google explains in `Details`. Other elements may quote the signed request.
const EXPLAINING: [&str; 5] = ["Message", "Details", "Region", "Endpoint", "title"];
const ENTITIES: [(&str, &str); 7] =
    [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#34;", "\""), ("&apos;", "'"), ("&#39;", "'"), ("&amp;", "&")];

/// The text of an element, whatever the document's root is called: servers differ in that.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}

pub(super) fn error_code(xml: &str) -> Option<&str> {
    element(xml, "Code").filter(|code| code.len() <= MAX_CODE_BYTES && code.bytes().all(|b| b.is_ascii_alphanumeric()))
}

fn explanation(body: &str, secrets: &[&str]) -> String {
    let parts: Vec<&str> = if body.contains('<') {
        EXPLAINING.iter().filter_map(|name| element(body, name)).collect()
    } else {
        body.lines().take(1).collect()
    };
    let text = ENTITIES.iter().fold(parts.join(" "), |text, (entity, plain)| text.replace(entity, plain));
    let is_secret = |word: &str| {
        (word.to_ascii_lowercase().contains("x-amz-") && word.contains('='))
            || secrets.iter().any(|secret| !secret.is_empty() && word.contains(secret))
    };
    let words = text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
    let words: Vec<&str> = words.map(|word| if is_secret(word) { "***" } else { word }).collect();
    words.join(" ").chars().take(MAX_EXPLANATION_CHARS).collect()
}

pub(super) fn refusal(action: &'static str, status: u16, body: &str, secrets: &[&str]) -> S3Error {
    let code = error_code(body).unwrap_or("no S3 error code");
    let advice = match (status, code) {
        (_, "NoSuchBucket") => ": create the bucket, or correct its name",
        (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden") => {
            ": write the endpoint as https://{bucket}.HOST"
        }
        (300..=399, _) | (_, "AuthorizationQueryParametersError") => ": check the endpoint and the region",
        (401 | 403, _) => ": check the credentials, their rights, and this machine's clock",
        _ => "",
    };
    let said = explanation(body, secrets);
    let code = if said.is_empty() { code.to_owned() } else { format!("{code}: {said}") };
    S3Error::Refused { action, status, code, advice }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_error_code_is_taken_from_a_response() {
        assert_eq!(error_code("<Error>\n<Code>NoSuchBucket</Code><Message>m</Message></Error>"), Some("NoSuchBucket"));
        for other in ["", "<html>502</html>", "<Code>cut off", "<Code>two\nlines</Code>"] {
            assert_eq!(error_code(other), None, "{other}");
        }
    }

    #[test]
    fn the_servers_explanation_is_kept_without_credentials() {
        for (body, expected) in [
            ("<Message>Denied.</Message><Details>No &#39;list&#39;\nright</Details>", "Denied. No 'list' right"),
            ("<Message>Key 'the-id' is bad</Message><StringToSign>s</StringToSign>", "Key *** is bad"),
            ("<html><title>Blocked: /k?X-Amz-Signature=1</title></html>", "Blocked: ***"),
            ("Use HTTPS.\nmore", "Use HTTPS."),
        ] {
            assert_eq!(explanation(body, &["the-id", ""]), expected);
        }
    }
}
