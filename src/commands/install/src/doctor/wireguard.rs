//! Whether a node can encrypt the Pod network.

use barque_admin::checks::Finding;

use super::machine::has_driver;
use crate::program::run;

const CHECK: &str = "wireguard";
/// The package recommends a kernel.
const INSTALL_WG: &str = "`apt-get install --no-install-recommends wireguard-tools`";
const LOAD_MODULE: &str = "install the kernel's extra modules and run `modprobe wireguard`";

/// What is missing is a failure only if the cluster uses encryption.
pub(super) async fn check(is_enabled: bool) -> Finding {
    let has_wg = run("wg", &["--version"]).await.is_ok();
    let has_fallback = run("wireguard-go", &["--version"]).await.is_ok();
    judge(is_enabled, has_wg, has_driver("wireguard", "").await, has_fallback)
}

fn judge(is_enabled: bool, has_wg: bool, has_module: Option<bool>, has_fallback: bool) -> Finding {
    let (problem, remedy) = match (has_wg, has_module) {
        (false, _) => ("the program wg is missing", INSTALL_WG.to_owned()),
        (true, Some(true)) => return Finding::ok(CHECK, "wg and the kernel module are installed"),
        (true, None) => return Finding::ok(CHECK, "wg is installed; the kernel module was not checked"),
        (true, Some(false)) if has_fallback => {
            ("the kernel has no WireGuard, and wireguard-go is slower", LOAD_MODULE.to_owned())
        }
        (true, Some(false)) => ("the kernel has no WireGuard", format!("{LOAD_MODULE}, or install wireguard-go")),
    };
    if !is_enabled {
        Finding::ok(CHECK, format!("not in use, and {problem}; before you turn it on: {remedy}"))
    } else if has_wg && has_fallback {
        Finding::warn(CHECK, problem, remedy)
    } else {
        Finding::fail(CHECK, problem, remedy)
    }
}

#[cfg(test)]
mod tests {
    use barque_admin::checks::Report;

    use super::super::report::Level;
    use super::*;

    #[test]
    fn what_is_missing_is_named_and_fails_only_an_encrypted_cluster() {
        for (finding, level, advice) in [
            (judge(true, false, Some(true), true), Level::Fail, "--no-install-recommends wireguard-tools"),
            (judge(false, false, Some(true), false), Level::Ok, "--no-install-recommends wireguard-tools"),
            (judge(true, true, Some(false), false), Level::Fail, "or install wireguard-go"),
            (judge(true, true, Some(false), true), Level::Warn, "modprobe wireguard"),
            (judge(true, true, Some(true), false), Level::Ok, "are installed"),
        ] {
            assert_eq!(finding.level, level, "{finding:?}");
            assert!(Report::from_iter([finding]).to_string().contains(advice), "{advice}");
        }
    }
}
