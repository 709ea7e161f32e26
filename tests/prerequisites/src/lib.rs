//! Keeps a test from passing unnoticed when a tool, a privilege or data is missing.
//!
//! In CI (`CI` is set and not empty) a missing prerequisite fails the test. Elsewhere the
//! test's name and the reason are appended to the file named by `BARQUE_NOT_RUN`, which
//! make prints at the end.

use std::env;
use std::fs::OpenOptions;
use std::io::Write;

/// Reports that the current test, or a part of it, needs `what`. Say how to get it, too.
///
/// # Panics
/// In CI.
#[track_caller]
pub fn missing(what: &str) {
    assert!(env::var_os("CI").is_none_or(|value| value.is_empty()), "missing prerequisite in CI: {what}");
    not_run(&format!("needs {what}"));
}

/// Returns `present`, and calls [`missing`] if it is false.
#[track_caller]
pub fn check(present: bool, what: &str) -> bool {
    if !present {
        missing(what);
    }
    present
}

/// Records that the current test, or a part of it, did not run. Unlike [`missing`] it
/// passes in CI: it is for what CI is not expected to have.
///
/// # Panics
/// When the record cannot be written.
pub fn not_run(why: &str) {
    let why = why.split_whitespace().collect::<Vec<_>>().join(" ");
    let test = test_name();
    eprintln!("NOT RUN: {test}: {why}");
    let Some(path) = env::var_os("BARQUE_NOT_RUN") else { return };
    // A single appending write, so that lines of concurrent tests do not interleave.
    let line = format!("{why}\t{test}\n");
    let file = OpenOptions::new().create(true).append(true).open(&path);
    if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
        panic!("cannot append to {}: {error}", path.display());
    }
}

/// How many cases a slow property test tries: an eighth of `all` under `make test`, which sets `BARQUE_CASES=few`.
///
/// # Panics
/// When that variable is neither `few` nor `all`.
pub fn cases(all: u32) -> u32 {
    match env::var_os("BARQUE_CASES") {
        None => all,
        Some(amount) if amount == "all" => all,
        Some(amount) if amount == "few" => all.div_ceil(8),
        Some(other) => panic!("CASES must be few or all, not {}", other.display()),
    }
}

/// Nextest names the test in the environment; `cargo test` names the thread after it.
fn test_name() -> String {
    match (env::var("NEXTEST_BINARY_ID"), env::var("NEXTEST_TEST_NAME")) {
        (Ok(binary), Ok(test)) => format!("{binary} {test}"),
        _ => std::thread::current().name().unwrap_or("unnamed test").to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs itself as a child process, since a test cannot change its own environment.
    #[test]
    fn missing_fails_in_ci_and_is_recorded_elsewhere() {
        const NAME: &str = "tests::missing_fails_in_ci_and_is_recorded_elsewhere";
        const CHILD: &str = "BARQUE_PREREQUISITES_CHILD";
        if env::var_os(CHILD).is_some() {
            not_run("no earlier\n\tbinary");
            assert!(check(true, "a shell"));
            assert!(!check(false, "a tool"));
            return;
        }
        let run = |ci: &str| {
            let path = env::temp_dir().join(format!("barque-not-run-{}", std::process::id()));
            let output = Command::new(env::current_exe().unwrap())
                .args(["--exact", NAME])
                .envs([(CHILD, "1"), ("CI", ci), ("NEXTEST_BINARY_ID", "crate"), ("NEXTEST_TEST_NAME", "test")])
                .env("BARQUE_NOT_RUN", &path)
                .output()
                .unwrap();
            let record = std::fs::read_to_string(&path).unwrap();
            std::fs::remove_file(&path).unwrap();
            (output.status.success(), record)
        };
        assert_eq!(run(""), (true, "no earlier binary\tcrate test\nneeds a tool\tcrate test\n".to_owned()));
        assert_eq!(run("true"), (false, "no earlier binary\tcrate test\n".to_owned()));
    }
}
