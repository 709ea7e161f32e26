//! Reads a volume or directory of the user's Docker engine, which may run on another machine. It blocks.
//!
//! `docker cp` archives any path of a container, also of one that never ran. The engine reads as root, and keeps
//! numeric owners, modes, times and hard links. It leaves out sockets, and extended attributes other than capabilities.

use std::io::{self, BufReader, Read as _, Seek as _, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use barque_process::run::SpawnUnbounded as _;

use super::archive;
use super::encoder::Encoder;
use super::error::ImportError;
use crate::cmd::docker::{Mount, docker_blocking};

const TIMEOUT: Duration = Duration::from_mins(2);
/// The mount point in the container's root, and so the top directory of the archive.
const TOP: &str = "barque-import";
/// Removes the container `$1` and its anonymous volumes when standard input ends.
const REMOVE_AT_END: &str = r#"trap '' HUP INT TERM; read -r _; exec docker rm --force --volumes "$1""#;

/// The value of `--mount`, which is a line of CSV. Without `volume-nocopy`, Docker fills an empty volume from the image.
fn mount_option(mount: &Mount) -> String {
    let (kind, source) = match mount {
        Mount::Volume(name) => ("volume,volume-nocopy", name),
        Mount::Bind(path) => ("bind", path),
    };
    format!("type={kind},\"source={}\",target=/{TOP},readonly", source.replace('"', "\"\""))
}

/// A process that removes a container once this is dropped, or this program is killed.
struct Removal(Child);

impl Drop for Removal {
    fn drop(&mut self) {
        // This closes its input. Docker prints why it fails.
        let _ = self.0.wait();
    }
}

/// Creates the container, and returns its id.
fn create(mount: &Mount, image: Option<&str>) -> Result<(String, Removal), ImportError> {
    let docker = |step: &'static str, arguments: &[&str]| {
        docker_blocking(step, arguments, TIMEOUT).map(|output| output.trim().to_owned())
    };
    // The archive would have the host's ids.
    if docker("info", &["--format", "{{json .SecurityOptions}}"])?.contains("name=userns") {
        return Err(ImportError::RemappedUsers);
    }
    if let Mount::Volume(name) = mount {
        // Docker would create one that is missing.
        docker("volume inspect", &["--", name])?;
    }
    let image = match image {
        Some(image) => image.to_owned(),
        None => docker("image ls", &["--quiet"])?.lines().next().ok_or(ImportError::NoImage)?.to_owned(),
    };
    let mount = format!("--mount={}", mount_option(mount));
    let id = docker("create", &["--pull=never", "--network=none", "--entrypoint=/never-run", &mount, "--", &image])?;
    let mut removal = Command::new("sh");
    removal.args(["-c", REMOVE_AT_END, "sh", &id]).stdin(Stdio::piped()).stdout(Stdio::null());
    let removal = removal.spawn_unbounded().map(Removal).map_err(ImportError::NoDocker)?;
    Ok((id, removal))
}

pub(super) fn read(mount: &Mount, image: Option<&str>, encoder: &mut Encoder<impl Write>) -> Result<(), ImportError> {
    let (id, _removal) = create(mount, image)?;
    let mut copy = || -> io::Result<Result<(), ImportError>> {
        // A connection of SSH that outlives the command would keep a pipe open.
        let mut messages = tempfile::tempfile()?;
        let mut command = Command::new("docker");
        command.args(["cp", &format!("{id}:/{TOP}"), "-"]).stdin(Stdio::null()).stderr(messages.try_clone()?);
        let mut child = command.stdout(Stdio::piped()).spawn_unbounded()?;
        let read = archive::read(BufReader::new(child.stdout.take().expect("it is piped")), Some(TOP), encoder);
        if !matches!(read, Ok(()) | Err(ImportError::Truncated)) {
            return child.kill().and_then(|()| child.wait()).map(|_| read);
        }
        let status = child.wait()?;
        if status.success() {
            return Ok(read);
        }
        let mut message = String::new();
        messages.rewind()?;
        messages.read_to_string(&mut message)?;
        Ok(Err(ImportError::Docker(format!("{} ({status})", message.trim()))))
    };
    copy().map_err(ImportError::NoDocker)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stays_one_field() {
        let option = mount_option(&Mount::Bind(r#"/a,readonly=false"b"#.to_owned()));
        assert_eq!(option, r#"type=bind,"source=/a,readonly=false""b",target=/barque-import,readonly"#);
    }
}
