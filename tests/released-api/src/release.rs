//! The source of a release, and the code that its build scripts generate.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::compiler::{Cargo, run, rustc};
use crate::tree::Tree;

/// What the build scripts that generate code depend on.
const GENERATORS: [&str; 2] = ["protox", "tonic_prost_build"];

pub fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

/// The libraries of a commit. If this clone lacks it, that is reported as a missing prerequisite.
pub fn load(commit: &str, cargo: &Cargo) -> Option<Tree> {
    let directory = tempfile::tempdir().unwrap();
    let (root, archive) = (directory.path(), directory.path().join("source.tar"));
    let mut git = Command::new("git");
    git.current_dir(workspace_root()).args(["archive", "--output"]).arg(&archive).args([commit, "src", "proto"]);
    let is_present = git.output().is_ok_and(|output| output.status.success());
    barque_prerequisites::check(is_present, &format!("a clone with the commit {commit}")).then_some(())?;
    run(Command::new("tar").arg("-xf").arg(&archive).current_dir(root));
    Some(Tree::load(root, &|package| run_build_script(package, cargo)))
}

/// Today's libraries.
pub fn load_working_tree(cargo: &Cargo) -> Tree {
    Tree::load(&workspace_root(), &|package| cargo.out_dir(package))
}

fn run_build_script(package: &Path, cargo: &Cargo) -> PathBuf {
    let out_dir = package.join("out");
    if std::fs::create_dir(&out_dir).is_ok() {
        let script = out_dir.join("script");
        run(rustc().args(cargo.link_arguments(&GENERATORS)).arg(package.join("build.rs")).arg("-o").arg(&script));
        run(Command::new(script).current_dir(package).env("OUT_DIR", &out_dir));
    }
    out_dir
}
