//! Absolute addresses of the web and absolute paths, as Go's
//! `url.ParseRequestURI` takes them apart.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv6Addr;

/// The components of a URL, still percent-encoded; absent ones are empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UrlParts<'a> {
    /// In lower case.
    pub scheme: String,
    /// What precedes the `@`, if there is one.
    pub user: Option<&'a str>,
    /// With its port.
    pub host: &'a str,
    /// With its leading slash.
    pub path: &'a str,
    /// Without the `?`.
    pub query: &'a str,
    /// Without the `#`.
    pub fragment: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Splits an absolute or relative URL as Go's `url.Parse` does, which is what
    /// Kubernetes validates with. The `url` crate would repair what Go rejects.
    ///
    /// # Errors
    /// Go's message for a malformed URL.
    pub fn parse(text: &'a str) -> Result<Self, String> {
        Self::read(text, false)
    }

    /// The target of a request has no fragment, and no host without a scheme.
    fn read(text: &'a str, is_target: bool) -> Result<Self, String> {
        let failed = |why: &str| format!("parse {text:?}: {why}");
        if is_target && text.is_empty() {
            return Err(failed("empty url"));
        }
        if text.chars().any(|c| c.is_ascii_control()) {
            return Err(failed("net/url: invalid control character in URL"));
        }
        let (scheme, whole) = split_scheme(text).map_err(&failed)?;
        let (rest, fragment) = whole.split_once('#').filter(|_| !is_target).unwrap_or((whole, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) if !scheme.is_empty() || !is_target => rest.split_at(rest.find('/').unwrap_or(rest.len())),
            _ if rest.starts_with('/') || text == "*" => ("", rest),
            // An opaque address, as in `mailto:a@b`.
            _ if !scheme.is_empty() => ("", ""),
            _ if is_target => return Err(failed("invalid URI for request")),
            _ if rest.split('/').next().is_some_and(|first| first.contains(':')) => {
                return Err(failed("first path segment in URL cannot contain colon"));
            }
            _ => ("", rest),
        };
        let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        check_host(host).map_err(|why| failed(&why))?;
        if !user.unwrap_or_default().chars().all(|c| c.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(c)) {
            return Err(failed("net/url: invalid userinfo"));
        }
        if let Some(bad) = escapes(path).find(|escape| percent_decode(escape).is_none()) {
            return Err(failed(&format!("invalid URL escape {bad:?}")));
        }
        Ok(Self { scheme, user, host, path, query, fragment })
    }
}

/// An address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    scheme: String,
    host: String,
    path: String,
    query: String,
    text: String,
}

impl Url {
    /// Reads an address that is absolute, or a path that begins with a slash.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        // It must be good for a request, and is then taken apart as a link is.
        let parts = UrlParts::read(text, true).and_then(|_| UrlParts::parse(text));
        let UrlParts { scheme, host, path, query, .. } =
            parts.map_err(|why| format!("URL parse error during conversion from string: {why}"))?;
        let text = if scheme.is_empty() { format!(":{text}") } else { format!("{scheme}{}", &text[scheme.len()..]) };
        Ok(Self { scheme, host: host.to_owned(), path: path.to_owned(), query: query.to_owned(), text })
    }

    /// What is wrong with an address as the target of a request.
    pub(crate) fn problem(text: &str) -> Option<String> {
        UrlParts::read(text, true).err()
    }

    pub(crate) fn scheme(&self) -> &str {
        &self.scheme
    }

    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// The host without port and without the brackets of an IPv6 address.
    pub(crate) fn hostname(&self) -> &str {
        let (host, _) = split_port(&self.host);
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
    }

    pub(crate) fn port(&self) -> &str {
        split_port(&self.host).1
    }

    pub(crate) fn escaped_path(&self) -> String {
        let valid = self.path.chars().all(|c| c.is_ascii_alphanumeric() || "-_.~!$&'()*+,;=:@/[]%".contains(c));
        if valid {
            return self.path.clone();
        }
        let mut out = String::new();
        for byte in percent_decode(&self.path).unwrap_or_default() {
            let c = char::from(byte);
            if byte.is_ascii_alphanumeric() || (byte.is_ascii() && "-_.~$&+,/:;=@".contains(c)) {
                out.push(c);
            } else {
                let _ = write!(out, "%{byte:02X}");
            }
        }
        out
    }

    /// The parameters; malformed ones are dropped.
    pub(crate) fn query(&self) -> BTreeMap<String, Vec<String>> {
        let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for pair in self.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let text = |part: &str| String::from_utf8(percent_decode(&part.replace('+', " "))?).ok();
            if let (Some(key), Some(value)) = (text(key), text(value)) {
                found.entry(key).or_default().push(value);
            }
        }
        found
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}

fn split_scheme(text: &str) -> Result<(String, &str), &'static str> {
    for (index, c) in text.char_indices() {
        match c {
            'a'..='z' | 'A'..='Z' => {}
            '0'..='9' | '+' | '-' | '.' if index > 0 => {}
            ':' if index > 0 => return Ok((text[..index].to_ascii_lowercase(), &text[index + 1..])),
            ':' => return Err("missing protocol scheme"),
            _ => return Ok((String::new(), text)),
        }
    }
    Ok((String::new(), text))
}

fn split_port(host: &str) -> (&str, &str) {
    match host.rfind(':') {
        Some(colon) if !host[colon..].contains(']') => (&host[..colon], &host[colon + 1..]),
        _ => (host, ""),
    }
}

fn check_host(host: &str) -> Result<(), String> {
    let rest = if let Some(inside) = host.strip_prefix('[') {
        let end = inside.find(']').ok_or("missing ']' in host")?;
        let address = inside[..end].split("%25").next().unwrap_or_default();
        if address.parse::<Ipv6Addr>().is_err() {
            return Err(format!("invalid host: ParseAddr({address:?}): unable to parse IP"));
        }
        &inside[end + 1..]
    } else {
        if let Some(bad) = host.chars().find(|c| " #\\^`{|}".contains(*c)) {
            return Err(format!("invalid character {:?} in host name", bad.to_string()));
        }
        // Only what is not ASCII may be escaped.
        if let Some(bad) = escapes(host).find(|escape| percent_decode(escape).is_none_or(|bytes| bytes.is_ascii())) {
            return Err(format!("invalid URL escape {bad:?}"));
        }
        host.rfind(':').map_or("", |colon| &host[colon..])
    };
    let port = rest.strip_prefix(':').unwrap_or(rest);
    if (rest.is_empty() || rest.starts_with(':')) && port.chars().all(|c| c.is_ascii_digit()) {
        Ok(())
    } else {
        Err(format!("invalid port {rest:?} after host"))
    }
}

/// Each per cent sign with what should be its two digits.
fn escapes(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices('%').map(move |(at, _)| text.get(at..at + 3).unwrap_or(&text[at..]))
}

/// Decodes `%2F` and the like; `None` if a `%` lacks its two hexadecimal digits.
#[must_use]
pub fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let is_valid = text.split('%').skip(1).all(|rest| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2);
    is_valid.then(|| percent_encoding::percent_decode_str(text).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_or_rejected() {
        let url = UrlParts::parse("HTTPS://u:p@[::1]:8/a%2f?q=1#f?g").unwrap();
        assert_eq!((url.scheme.as_str(), url.user, url.host), ("https", Some("u:p"), "[::1]:8"));
        assert_eq!((url.path, url.query, url.fragment), ("/a%2f", "q=1", "f?g"));
        for relative in ["", "a/b:c"] {
            assert_eq!(UrlParts::parse(relative).unwrap().path, relative);
        }
        for bad in ["1.2.3.4:80", "https://a:b", "https://a b", "https://[x]", "https://a/%z"] {
            assert!(UrlParts::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn percent_decoding_needs_two_digits() {
        assert_eq!(percent_decode("a+%2f%25%FF").unwrap(), b"a+/%\xff");
        for bad in ["%", "%2", "%+f", "%%20", "%é"] {
            assert_eq!(percent_decode(bad), None, "{bad}");
        }
    }
}
