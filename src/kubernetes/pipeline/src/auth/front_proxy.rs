//! The user on whose behalf an authenticating proxy sends a request.

use std::collections::BTreeMap;

use barque_pki::front_proxy::FrontProxyOptions;
use http::HeaderMap;

use super::impersonate::unescape;
use super::{ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED, User};

/// The user whom a proxy names; `None` if it names nobody.
#[must_use]
pub fn user(options: &FrontProxyOptions, headers: &HeaderMap) -> Option<User> {
    let texts = |name: &String| {
        let values = headers.get_all(name.as_str()).iter();
        values.filter_map(|value| std::str::from_utf8(value.as_bytes()).ok()).filter(|text| !text.is_empty())
    };
    let first = |names: &[String]| names.iter().find_map(|name| texts(name).next()).map(ToOwned::to_owned);
    let name = first(&options.username_headers)?;
    let mut groups: Vec<String> = options.group_headers.iter().flat_map(texts).map(ToOwned::to_owned).collect();
    let known = groups.iter().any(|group| group == AUTHENTICATED || group == UNAUTHENTICATED);
    if name != ANONYMOUS && !known {
        groups.push(AUTHENTICATED.to_owned());
    }
    let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for prefix in &options.extra_prefixes {
        for header in headers.keys() {
            let Some(key) = header.as_str().strip_prefix(prefix.as_str()) else { continue };
            let values = texts(&header.as_str().to_owned()).map(ToOwned::to_owned).collect::<Vec<_>>();
            extra.entry(unescape(key)).or_default().extend(values);
        }
    }
    Some(User { name, uid: first(&options.uid_headers).unwrap_or_default(), groups, extra })
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    #[test]
    fn headers_name_the_user() {
        let options = FrontProxyOptions::default();
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-remote-group", "nobody"),
            ("x-remote-group", "devs"),
            ("x-remote-uid", "7"),
            ("x-remote-extra-acme.com%2fproject", "x"),
            ("accept", "*/*"),
        ] {
            headers.append(name.parse::<HeaderName>().expect("a name"), value.parse().expect("a value"));
        }
        assert_eq!(user(&options, &headers), None, "nobody is named");
        headers.insert("x-remote-user", "jane".parse().expect("a value"));
        let user = user(&options, &headers).expect("named");
        assert_eq!((user.name.as_str(), user.uid.as_str()), ("jane", "7"));
        assert_eq!(user.groups, ["nobody", "devs", AUTHENTICATED]);
        assert_eq!(user.extra["acme.com/project"], ["x"]);
    }
}
