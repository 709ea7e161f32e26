//! The architecture of the programs in an image.
//!
//! BuildKit labels an image with the platform that it was asked for, even if the base has only another one. Without a
//! `RUN`, or with an emulator, that build succeeds, and the image fails on the node.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use barque_api::validation::Fields as _;
use serde_json::Value;

use super::docker::query;

const SHELL: &str = "/bin/sh";
/// More than an ELF header.
const HEADER_BYTES: u64 = 64;

/// The files that tell, best first: the image's own program may have been cross-compiled onto any base.
fn candidates(config: &Value) -> Vec<String> {
    let own = match config["Entrypoint"][0].as_str().or(config["Cmd"][0].as_str()) {
        Some(path) if path.starts_with('/') => vec![path.to_owned()],
        Some(path) if path.contains('/') => vec![format!("{}/{path}", config.text("WorkingDir"))],
        Some(name) => {
            let search = config.texts("Env").find_map(|variable| variable.strip_prefix("PATH=")).unwrap_or_default();
            search.split_terminator(':').map(|directory| format!("{directory}/{name}")).collect()
        }
        None => Vec::new(),
    };
    own.into_iter().chain([SHELL.to_owned()]).collect()
}

fn of_file(container: &str, path: &str, copy: &Path) -> Option<&'static str> {
    query(&["cp", "--follow-link", &format!("{container}:{path}"), copy.to_str()?])?;
    let mut header = Vec::new();
    File::open(copy).ok()?.take(HEADER_BYTES).read_to_end(&mut header).ok()?;
    barque_upgrade::architecture_of(&header)
}

/// `None` if no file tells. The container that it reads them from never starts.
pub fn architecture(image: &str, scratch: &Path) -> Option<&'static str> {
    let config: Value =
        serde_json::from_str(&query(&["image", "inspect", "--format={{json .Config}}", image])?).ok()?;
    let container = query(&["create", "--network=none", "--entrypoint=none", image])?;
    let found = candidates(&config).iter().find_map(|path| of_file(&container, path, &scratch.join("program")));
    query(&["rm", "--volumes", &container]);
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_images_own_program_tells_before_its_shell() {
        for (config, expected) in [
            (json!({"Entrypoint": ["/app"], "Cmd": ["/etc/app.conf"]}), vec!["/app", SHELL]),
            (json!({"Entrypoint": null, "Cmd": ["/app"]}), vec!["/app", SHELL]),
            (json!({"Cmd": ["sleep", "9"], "Env": ["A=1", "PATH=/a:/b"]}), vec!["/a/sleep", "/b/sleep", SHELL]),
            (json!({"Cmd": ["./app"], "WorkingDir": "/srv"}), vec!["/srv/./app", SHELL]),
            (json!({}), vec![SHELL]),
        ] {
            assert_eq!(candidates(&config), expected, "{config}");
        }
    }
}
