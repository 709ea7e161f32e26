//! Compiles uses, and tells which of them fail.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

/// One thing that a program may do, as one line of Rust.
pub struct Use {
    /// The item's path, and what is done with it.
    pub what: String,
    pub code: String,
}

/// The message of each error, by the number of its line.
pub type Errors = BTreeMap<usize, String>;

/// The uses that do not compile, with the compiler's message.
pub fn breaks(uses: &[Use], compile: impl Fn(&Path) -> Errors) -> BTreeMap<String, String> {
    let (mut left, mut found): (Vec<&Use>, _) = (uses.iter().collect(), BTreeMap::new());
    // Errors of an early phase of the compiler hide those of later ones.
    loop {
        let file = tempfile::Builder::new().suffix(".rs").tempfile().unwrap();
        let lines: Vec<&str> = left.iter().map(|it| it.code.as_str()).collect();
        std::fs::write(&file, format!("{}\nfn any<T>() -> T {{ loop {{}} }}\n", lines.join("\n"))).unwrap();
        let errors = compile(file.path());
        if errors.is_empty() {
            return found;
        }
        for (line, message) in errors.into_iter().rev() {
            let broken = left.remove(line - 1);
            found.insert(broken.what.clone(), format!("{message}\n    {}", broken.code));
        }
    }
}

fn json_lines(output: &[u8]) -> Vec<Value> {
    output.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect()
}

/// Fails if the compiler did, and blames no line of `file`.
fn errors_in<'a>(file: &Path, output: &Output, diagnostics: impl Iterator<Item = &'a Value>) -> Errors {
    let (mut errors, mut others) = (Errors::new(), String::new());
    for error in diagnostics.filter(|diagnostic| diagnostic["level"] == "error") {
        let mut spans = error["spans"].as_array().into_iter().flatten();
        match spans.find(|span| span["is_primary"] == true && span["file_name"].as_str() == file.to_str()) {
            Some(span) => {
                let line = span["line_start"].as_u64().unwrap() as usize;
                errors.entry(line).or_insert_with(|| error["message"].as_str().unwrap().to_owned());
            }
            None => others.push_str(error["rendered"].as_str().unwrap_or_default()),
        }
    }
    assert_eq!(output.status.success(), errors.is_empty(), "{others}{}", String::from_utf8_lossy(&output.stderr));
    errors
}

/// The compiler, with all lints off.
pub fn rustc() -> Command {
    let mut command = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    command.args(["--edition=2024", "--cap-lints=allow"]);
    command
}

/// Runs a command that must succeed, and returns its output.
pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Checks a file against the libraries in a directory.
pub fn compile_against(directory: &Path, crates: &[&str], file: &Path) -> Errors {
    let mut command = rustc();
    command.args(["--crate-name=uses", "--crate-type=lib", "--emit=metadata", "--error-format=json", "-L"]);
    command.arg(directory).arg("--out-dir").arg(directory).args(crates.iter().map(|name| format!("--extern={name}")));
    let output = command.arg(file).output().unwrap();
    errors_in(file, &output, json_lines(&output.stderr).iter())
}

/// Today's workspace, as Cargo has built it.
pub struct Cargo {
    messages: Vec<Value>,
}

impl Cargo {
    /// Compiles nothing but the libraries that the tests' own build has left out.
    pub fn prepare() -> Self {
        let output = Self::build(Path::new("/dev/null"));
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Self { messages: json_lines(&output.stdout) }
    }

    fn build(uses: &Path) -> Output {
        let mut command = Command::new(env!("CARGO"));
        // Build scripts run again when they see these change.
        for (name, _) in
            std::env::vars().filter(|(name, _)| name.starts_with("CARGO_PKG_") || name.contains("_MANIFEST_"))
        {
            command.env_remove(name);
        }
        command.args(["build", "--locked", "--offline", "--workspace", "--message-format=json", "--example=uses"]);
        command.arg("--features=barque-released-api/uses").args(["--profile", &profile()]);
        command.env("BARQUE_USES", uses).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap()
    }

    /// Checks a file against today's crates.
    #[expect(clippy::unused_self, reason = "they must have been built")]
    pub fn compile(&self, file: &Path) -> Errors {
        let output = Self::build(file);
        errors_in(file, &output, json_lines(&output.stdout).iter().map(|line| &line["message"]))
    }

    /// The compiler's arguments to link crates that are built once each.
    pub fn link_arguments(&self, names: &[&str]) -> BTreeSet<String> {
        let mut arguments = BTreeSet::new();
        for message in &self.messages {
            let name = message["target"]["name"].as_str().unwrap_or_default();
            for file in message["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                arguments.insert(format!("-Ldependency={}", Path::new(file).parent().unwrap().display()));
                arguments.extend(names.contains(&name).then(|| format!("--extern={name}={file}")));
            }
        }
        arguments
    }

    /// Where the build script of a workspace member has written.
    pub fn out_dir(&self, package: &Path) -> PathBuf {
        let id = format!("/src/{}#", package.file_name().unwrap().display());
        let scripts = self.messages.iter().filter(|message| message["reason"] == "build-script-executed");
        let mut own = scripts.filter(|message| message["package_id"].as_str().is_some_and(|it| it.contains(&id)));
        own.next().unwrap()["out_dir"].as_str().unwrap().into()
    }
}

/// The profile of this test, whose program is in `PROFILE/build/PACKAGE/HASH/out`.
fn profile() -> String {
    let program = std::env::current_exe().unwrap();
    program.ancestors().nth(5).unwrap().file_name().unwrap().to_string_lossy().replace("debug", "dev")
}
