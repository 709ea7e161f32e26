//! Forward proxies named by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. The rules
//! are those of Go's `httpproxy` package, which kube-apiserver uses; reqwest's own
//! differ on loopback addresses, ports and leading dots. Go ignores `ALL_PROXY`, so a client must ask for it.

use std::net::IpAddr;

use reqwest::Url;

/// The proxy settings. Not `Debug`, since the URLs may hold passwords.
#[derive(Clone)]
pub struct Proxies {
    https: Option<Url>,
    http: Option<Url>,
    /// `ALL_PROXY`, unparsed: it often names a SOCKS proxy, which only a client that uses it should warn about.
    all: Option<String>,
    /// `NO_PROXY`, in lower case.
    exclusions: String,
    /// `BARQUE_PROXY_ALL`
    is_for_all: bool,
}

impl Proxies {
    /// Reads the variables of this process.
    pub fn from_environment() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Reads the variables through `lookup`. An upper-case name wins unless its value is empty.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| {
            let set = |name: &str| lookup(name).filter(|value| !value.is_empty());
            set(name).or_else(|| set(&name.to_ascii_lowercase()))
        };
        let proxy = |name: &str| parse(name, &read(name)?);
        Self {
            https: proxy("HTTPS_PROXY"),
            http: proxy("HTTP_PROXY"),
            all: read("ALL_PROXY"),
            exclusions: read("NO_PROXY").unwrap_or_default().to_ascii_lowercase(),
            is_for_all: lookup("BARQUE_PROXY_ALL").is_some_and(|value| match value.as_str() {
                "true" => true,
                "false" | "" => false,
                _ => {
                    tracing::warn!("ignoring BARQUE_PROXY_ALL; it must be true or false");
                    false
                }
            }),
        }
    }

    /// The settings for S3, ACME and webhooks: no proxy, unless `BARQUE_PROXY_ALL` is `true`. These servers are
    /// often inside the site, and an upgrade must not send a running cluster's calls to a proxy that was set for OIDC.
    pub fn if_for_all(&self) -> Self {
        if self.is_for_all { self.clone() } else { Self { https: None, http: None, all: None, ..self.clone() } }
    }

    /// These settings, with `ALL_PROXY` for each scheme that has no proxy of its own.
    /// `None` unless that variable names an HTTP or HTTPS proxy.
    pub fn with_all_proxy(&self) -> Option<Self> {
        let all = parse("ALL_PROXY", self.all.as_deref()?)?;
        let [https, http] = [&self.https, &self.http].map(|own| own.as_ref().or(Some(&all)).cloned());
        Some(Self { https, http, ..self.clone() })
    }

    /// The proxy for a URL; `None` to connect directly.
    pub fn for_url(&self, url: &Url) -> Option<&Url> {
        let proxy = if url.scheme() == "https" { self.https.as_ref() } else { self.http.as_ref() }?;
        let (host, port) = (url.host_str()?, url.port_or_known_default()?);
        let direct = host == "localhost"
            || address(host).is_some_and(|ip| ip.is_loopback())
            || self.exclusions.split(',').any(|entry| excludes(entry.trim(), host, port));
        (!direct).then_some(proxy)
    }
}

fn parse(variable: &str, value: &str) -> Option<Url> {
    let url = if value.contains("://") { Url::parse(value) } else { Url::parse(&format!("http://{value}")) };
    let url = url.ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    if url.is_none() {
        tracing::warn!(variable, "ignoring an invalid proxy URL; it must be HTTP or HTTPS");
    }
    url
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse::<IpAddr>().ok().map(|ip| ip.to_canonical())
}

/// Whether one entry of `NO_PROXY` covers a host and port.
fn excludes(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    let ip = address(host);
    if let Ok(network) = barque_model::networks::parse_stored(entry) {
        return ip.is_some_and(|ip| network.contains(&ip));
    }
    let (name, only_port) = match entry.rsplit_once(':') {
        Some((name, number)) if address(entry).is_none() => (name, Some(number)),
        _ => (entry, None),
    };
    if name.is_empty() || only_port.is_some_and(|number| number.parse::<u16>() != Ok(port)) {
        return false;
    }
    if ip.is_some() {
        return address(name) == ip;
    }
    let subdomains_only = name.strip_prefix("*.").or_else(|| name.strip_prefix('.'));
    host.strip_suffix(subdomains_only.unwrap_or(name))
        .is_some_and(|rest| rest.ends_with('.') || (rest.is_empty() && subdomains_only.is_none()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies_of(variables: &[(&str, &str)]) -> Proxies {
        Proxies::from_variables(|name| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        })
    }

    fn chosen(variables: &[(&str, &str)], url: &str) -> Option<String> {
        proxies_of(variables).for_url(&Url::parse(url).expect("a URL")).map(|proxy| proxy.as_str().to_owned())
    }

    #[test]
    fn all_proxy_comes_last_and_only_on_request() {
        let variables = [("all_proxy", "all.test:1"), ("HTTPS_PROXY", "own.test:2"), ("NO_PROXY", "inside.test")];
        assert_eq!(chosen(&variables, "http://traces.test"), None);
        let proxies = proxies_of(&variables).with_all_proxy().unwrap();
        for (url, proxy) in [
            ("http://traces.test", Some("all.test")),
            ("https://traces.test", Some("own.test")),
            ("http://inside.test", None),
            ("http://localhost", None),
        ] {
            assert_eq!(proxies.for_url(&Url::parse(url).unwrap()).and_then(Url::host_str), proxy, "{url}");
        }
        for unusable in ["", "socks5://all.test:1", "http://"] {
            assert!(proxies_of(&[("ALL_PROXY", unusable)]).with_all_proxy().is_none(), "{unusable}");
        }
    }

    #[test]
    fn s3_acme_and_webhooks_use_the_proxy_only_on_request() {
        let url = Url::parse("https://s3.test").unwrap();
        for (value, is_proxied) in [(None, false), (Some("false"), false), (Some("true"), true)] {
            let proxies = Proxies::from_variables(|name| match name {
                "HTTPS_PROXY" => Some("proxy.test:3128".to_owned()),
                "BARQUE_PROXY_ALL" => value.map(str::to_owned),
                _ => None,
            });
            assert!(proxies.for_url(&url).is_some());
            assert_eq!(proxies.if_for_all().for_url(&url).is_some(), is_proxied);
        }
    }

    #[test]
    fn the_scheme_selects_the_variable_and_upper_case_wins() {
        let variables =
            [("HTTPS_PROXY", "a.test:1"), ("https_proxy", "b.test:2"), ("HTTP_PROXY", ""), ("http_proxy", "c.test:3")];
        assert_eq!(chosen(&variables, "https://idp.test").as_deref(), Some("http://a.test:1/"));
        assert_eq!(chosen(&variables, "http://idp.test").as_deref(), Some("http://c.test:3/"));
        assert_eq!(chosen(&variables[2..], "https://idp.test"), None);
        assert_eq!(chosen(&[("HTTPS_PROXY", "socks5://a.test:1")], "https://idp.test"), None);
    }

    #[test]
    fn exclusions_are_read_as_go_reads_them() {
        for (no_proxy, host, direct) in [
            ("", "idp.test", false),
            ("", "localhost:8443", true),
            ("", "127.0.0.2", true),
            ("", "[::1]", true),
            ("a.test, *", "192.0.2.1", true),
            ("IDP.test", "idp.test", true),
            ("idp.test", "a.idp.test", true),
            ("idp.test", "otheridp.test", false),
            (".idp.test", "idp.test", false),
            ("*.idp.test", "a.idp.test", true),
            ("idp.test:443", "idp.test", true),
            ("idp.test:443", "idp.test:8443", false),
            ("192.0.2.0/24", "192.0.2.1", true),
            ("192.0.2.0/24", "198.51.100.1", false),
            // Unlike Go, earlier releases took these.
            ("192.000.002.0/24", "192.0.2.1", true),
            ("2.1", "192.0.2.1", false),
            ("2001:db8::/32", "[2001:db8::1]", true),
            ("2001:db8::1", "[2001:db8::1]", true),
            ("[2001:db8::1]:443", "[2001:db8::1]", true),
        ] {
            let variables = [("https_proxy", "proxy.test:3128"), ("no_proxy", no_proxy)];
            assert_eq!(chosen(&variables, &format!("https://{host}")).is_none(), direct, "{host} with {no_proxy}");
        }
    }
}
