//! The format of resolv.conf(5). Options stay text, so that those of any libc pass through.

use std::collections::HashSet;
use std::path::Path;
use std::{fmt, io};

/// A resolver's configuration. `Display` gives the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolvConf {
    /// Addresses of DNS servers; IPv6 ones may have a `%zone`.
    pub nameservers: Vec<String>,
    /// Search domains.
    pub searches: Vec<String>,
    /// Options, as `name` or `name:value`.
    pub options: Vec<String>,
}

impl ResolvConf {
    /// Where resolvers look for the file.
    pub const PATH: &str = "/etc/resolv.conf";

    /// Reads a file; a missing one counts as empty.
    pub fn read(path: &Path) -> io::Result<Self> {
        match std::fs::read(path) {
            Ok(bytes) => Ok(Self::parse(&String::from_utf8_lossy(&bytes))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    /// Takes the `nameserver` and `options` lines and the last `search` line, as the kubelet does.
    pub fn parse(text: &str) -> Self {
        let mut conf = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';']));
            match words.next() {
                Some("nameserver") => conf.nameservers.extend(words.next().map(str::to_owned)),
                Some("search") => {
                    let domains = words.map(|domain| domain.trim_end_matches('.'));
                    conf.searches = domains.filter(|domain| !domain.is_empty()).map(str::to_owned).collect();
                }
                Some("options") => conf.options.extend(words.map(str::to_owned)),
                _ => {}
            }
        }
        conf.dedup_options();
        conf
    }

    /// Keeps only the last option of each name.
    pub fn dedup_options(&mut self) {
        let mut seen = HashSet::new();
        self.options.reverse();
        self.options.retain(|option| seen.insert(option.split(':').next().map(str::to_owned)));
        self.options.reverse();
    }
}

impl fmt::Display for ResolvConf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.searches.is_empty() {
            writeln!(f, "search {}", self.searches.join(" "))?;
        }
        for nameserver in &self.nameservers {
            writeln!(f, "nameserver {nameserver}")?;
        }
        if !self.options.is_empty() {
            writeln!(f, "options {}", self.options.join(" "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_lines_win_and_comments_are_skipped() {
        let text = "search x\nsearch a. . b # c\nnameserver\n; nameserver 192.0.2.1\nnameserver 192.0.2.2\n\
                    options ndots:1 edns0\noptions ndots:2\n";
        assert_eq!(ResolvConf::parse(text).to_string(), "search a b\nnameserver 192.0.2.2\noptions edns0 ndots:2\n");
    }

    #[test]
    fn a_long_list_keeps_the_last_option_of_each_name() {
        let options: Vec<String> = (0..100_000).map(|n| format!("o{}:{n}", n % 50_000)).collect();
        assert_eq!(ResolvConf::parse(&format!("options {}", options.join(" "))).options, options[50_000..]);
    }
}
