//! Sets `BARQUE_VERSION` to the package version and the commit. Only this crate is
//! rebuilt for it, and only when `HEAD` moves. `BARQUE_COMMIT` overrides the commit.
//!
//! Also links libstdc++ statically, so that the binary starts on distributions with an older one.
//! With it comes `allocator.cc`, which gives C++ the allocator of Rust, if that is jemalloc.

use std::path::Path;
use std::process::Command;

const ROOT: &str = "../../..";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=BARQUE_COMMIT");
    let given = std::env::var("BARQUE_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(head).or_else(cargo_checkout).unwrap_or_else(|| "unknown commit".to_owned());
    println!("cargo::rustc-env=BARQUE_VERSION={} ({commit})", env!("CARGO_PKG_VERSION"));
    let is_client = std::env::var("CARGO_CFG_TARGET_OS").as_deref() != Ok("linux")
        || std::env::var_os("CARGO_CFG_BARQUE_CLIENT").is_some();
    if !is_client && link_static_libstdcxx().is_none() {
        println!(
            "cargo::warning=linking libstdc++ dynamically, with its own allocator: static linking needs a C++ compiler with libstdc++.a"
        );
    }
}

/// librocksdb-sys passes `-lstdc++`, on which `-static-libstdc++` has no effect. A linker script
/// of that name, earlier in the search path than the shared library, selects the archive.
fn link_static_libstdcxx() -> Option<()> {
    let is_native = std::env::var("HOST") == std::env::var("TARGET");
    let compiler = std::env::var("RUSTC_LINKER").ok().or_else(|| is_native.then(|| "cc".to_owned()))?;
    // The compiler prints the bare name of a file that it does not find.
    let archive = run(&compiler, &["-print-file-name=libstdc++.a"]).filter(|path| Path::new(path).is_absolute())?;
    println!("cargo::rerun-if-changed={archive}");
    let out = std::env::var("OUT_DIR").expect("Cargo sets OUT_DIR");
    let mut objects = String::new();
    for source in ["arc4random.c"].into_iter().chain(cfg!(feature = "jemalloc").then_some("allocator.cc")) {
        println!("cargo::rerun-if-changed={source}");
        run(&compiler, &["-c", "-O2", "-fPIC", source, "-o", &format!("{out}/{source}.o")])?;
        objects += &format!("{source}.o ");
    }
    let script = format!("INPUT({objects}\"{archive}\")\n");
    std::fs::write(format!("{out}/libstdc++.a"), script).expect("OUT_DIR is writable");
    println!("cargo::rustc-link-search=native={out}");
    Some(())
}

fn git(arguments: &[&str]) -> Option<String> {
    run("git", arguments)
}

fn run(program: &str, arguments: &[&str]) -> Option<String> {
    #[expect(clippy::disallowed_methods, reason = "a build script does not link the runner")]
    let output = Command::new(program).args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

fn head() -> Option<String> {
    // An unpacked source archive may lie inside an unrelated repository.
    if !Path::new(ROOT).join(".git").exists() {
        return None;
    }
    for name in ["HEAD".to_owned()].into_iter().chain(git(&["symbolic-ref", "--quiet", "HEAD"])) {
        let file = git(&["rev-parse", "--git-path", &name])?;
        // A packed ref has no file until it moves, and Cargo always reruns for a missing path.
        let watched = Path::new(&file).ancestors().find(|path| path.exists())?;
        println!("cargo::rerun-if-changed={}", watched.display());
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}

/// `cargo install --git` works without the git program, and names its checkout after the commit.
fn cargo_checkout() -> Option<String> {
    let root = Path::new(ROOT).canonicalize().ok().filter(|root| root.join(".cargo-ok").exists())?;
    Some(root.file_name()?.to_str()?.to_owned())
}
