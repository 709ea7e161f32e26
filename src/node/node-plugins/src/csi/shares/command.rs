//! The command lines that mount a share. No I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use barque_api::validation::Fields as _;
use serde_json::Value;

use crate::csi::Error;

/// By default, each mount point would leave a log of its own behind.
const GLUSTER_LOG: &str = "/var/log/glusterfs/barque.log";
const CONNECT_SECONDS: u32 = 20;

/// Why a share is not mounted, or not released. The texts end up in events.
#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    #[error("the {0} {1:?} may only have letters, digits and any of {2:?}, and no `..`")]
    Text(&'static str, String, &'static str),
    #[error("the mount option {0} is not allowed; use the fields user and secretRef")]
    Credentials(String),
    #[error("a share cannot have volumeMode Block")]
    Block,
    #[error("the Secret in cephfs.secretRef has no entry `key`")]
    NoKey,
    #[error("{0:?} is not a valid name of Endpoints")]
    EndpointsName(String),
    #[error("the Endpoints in glusterfs.endpoints have no ready address")]
    NoAddress,
    #[error("{0} reported success, but mounted nothing")]
    NotMounted(&'static str),
    #[error("the share's client, process {0}, may still hold unwritten data; it ends when its servers respond")]
    StillRunning(i32),
    #[error(
        "{0}. The key has the type aes256k, which a kernel before 7.0 refuses; with such a kernel, {remedy}",
        remedy = barque_ceph::AES_KEY_REMEDY
    )]
    NewKey(String),
    #[error(transparent)]
    Ceph(#[from] barque_ceph::Error),
}

impl From<ShareError> for Error {
    fn from(error: ShareError) -> Self {
        Self::Invalid(barque_process::errors::chain(&error))
    }
}

/// A program and its arguments.
pub type Line = (&'static str, Vec<String>);

/// `mount.glusterfs` is a shell script that splits and expands its arguments, and no client has escapes.
fn check(what: &'static str, text: &str, punctuation: &'static str) -> Result<(), ShareError> {
    let is_plain = text.chars().all(|it| it.is_alphanumeric() || punctuation.contains(it));
    if is_plain && text.split('/').all(|step| step != "..") {
        Ok(())
    } else {
        Err(ShareError::Text(what, text.to_owned(), punctuation))
    }
}

/// What to mount where.
pub struct Mount<'a> {
    path: &'a str,
    target: String,
    /// Never empty.
    options: Vec<&'a str>,
}

impl<'a> Mount<'a> {
    pub fn new(path: &'a str, target: &Path, listed: &'a [String], read_only: bool) -> Result<Self, ShareError> {
        let mut options = Vec::new();
        for option in listed.iter().flat_map(|list| list.split(',')).map(str::trim) {
            let name = option.split_once('=').map_or(option, |(name, _)| name);
            if matches!(name, "name" | "secret" | "secretfile" | "key") {
                return Err(ShareError::Credentials(name.to_owned()));
            }
            check("mount option", option, "._-/:=")?;
            options.push(option);
        }
        let mode = if read_only || options.contains(&"ro") { "ro" } else { "rw" };
        options.retain(|option| !matches!(*option, "" | "ro" | "rw" | "defaults"));
        options.insert(0, mode);
        Ok(Self { path, target: target.display().to_string(), options })
    }

    /// The caller has checked `monitors` and `user`.
    pub fn ceph(&self, has_kernel: bool, monitors: &[String], user: &str, key: &Path) -> Result<Line, ShareError> {
        // ceph-fuse expands `$`, and `=` selects another syntax of mount.ceph.
        check("path", self.path, "._-/+~ ")?;
        let (path, target, monitors, key) = (self.path, self.target.clone(), monitors.join(","), key.display());
        if has_kernel {
            let own = format!("name={user},secretfile={key},conf=/dev/null,noshare,mount_timeout={CONNECT_SECONDS}");
            let options = format!("{own},{}", self.options.join(","));
            return Ok(("mount.ceph", vec![format!("{monitors}:{path}"), target, "-o".to_owned(), options]));
        }
        let mut arguments = vec![
            target,
            format!("--mon_host={monitors}"),
            format!("--id={user}"),
            format!("--keyfile={key}"),
            format!("--client_mountpoint={path}"),
            format!("--client_mount_timeout={CONNECT_SECONDS}"),
        ];
        arguments
            .extend(["--conf=/dev/null", "--keyring=/dev/null", "--log_file=", "--admin_socket="].map(str::to_owned));
        let mut options = Vec::new();
        for option in &self.options {
            match option.split_once('=') {
                Some(("fs" | "mds_namespace", name)) => arguments.push(format!("--client_fs={name}")),
                _ => options.push(*option),
            }
        }
        arguments.extend(["-o".to_owned(), options.join(",")]);
        Ok(("ceph-fuse", arguments))
    }

    /// `turn` selects the server to try first: a silent one can use up a whole attempt.
    pub fn gluster(&self, endpoints: &Value, turn: usize) -> Result<Line, ShareError> {
        check("path", self.path, "._-/")?;
        check("mount point", &self.target, "._-/~")?;
        let addresses = endpoints.list("subsets").iter().flat_map(|subset| subset.list("addresses"));
        let addresses: BTreeSet<IpAddr> = addresses.filter_map(|address| address.text("ip").parse().ok()).collect();
        let mut servers: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        servers.rotate_left(turn.checked_rem(addresses.len()).ok_or(ShareError::NoAddress)?);
        let source = format!("{}:{}", servers.join(","), self.path);
        let options = format!("log-file={GLUSTER_LOG},log-level=ERROR,{}", self.options.join(","));
        Ok(("mount.glusterfs", vec![source, self.target.clone(), "-o".to_owned(), options]))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn line(client: &str, path: &str, options: &str) -> Result<String, ShareError> {
        let options = [options.to_owned()];
        let mount = Mount::new(path, Path::new("/t"), &options, true)?;
        let endpoints = json!({"subsets": [{"addresses": [{"ip": "10.0.0.1"}]}, {"addresses": [{"ip": "10.0.0.2"}]}]});
        let (program, arguments) = match client {
            "gluster" => mount.gluster(&endpoints, 3),
            "no server" => mount.gluster(&Value::Null, 3),
            _ => mount.ceph(client == "kernel", &["a".to_owned(), "b:6789".to_owned()], "u", Path::new("/k")),
        }?;
        Ok(format!("{program} {}", arguments.join(" ")))
    }

    #[test]
    fn fields_become_arguments_or_are_refused() {
        for (client, path, options, expected) in [
            ("kernel", "/p", "", "mount.ceph a,b:6789:/p /t -o name=u,secretfile=/k,"),
            ("kernel", "/p", "rw,fs=f", "=20,ro,fs=f"),
            ("fuse", "/p", "fs=f,noatime", " --client_fs=f -o ro,noatime"),
            ("gluster", "/v/d", "", "mount.glusterfs 10.0.0.2,10.0.0.1:/v/d /t -o "),
            ("gluster", "/v --volfile=/x", "", "the path"),
            ("gluster", "/v/../w", "", "the path"),
            ("gluster", "/v", "log-file=/etc/*", "the mount option"),
            ("fuse", "/$host", "", "the path"),
            ("kernel", "/", "acl, secret=AQ+", "the mount option secret is not allowed"),
            ("no server", "/v", "", "no ready address"),
        ] {
            let found = line(client, path, options).unwrap_or_else(|error| error.to_string());
            assert!(found.contains(expected), "{found}");
        }
    }
}
