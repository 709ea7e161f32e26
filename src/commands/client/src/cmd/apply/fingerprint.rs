//! A digest of all that a build reads. An image's id holds times, so it differs on each machine that lacks the cache.
//!
//! A change that the digest missed would not be deployed. So every doubt and every error gives `None`, and then the
//! image's id decides.

mod files;
mod patterns;

use std::collections::BTreeMap;

use barque_compose::Recipe;
use serde_json::{Value, json};

use super::build::{architecture, named_platform};
use super::docker::query;
use crate::cmd::files::ProjectDirectory;
pub use files::Listing;

/// Changes with what is hashed.
const VERSION: u32 = 1;
/// Earlier releases built for this one without naming it. It is not hashed, so that their fingerprints stay valid.
const IMPLIED_PLATFORM: &str = "linux/amd64";
/// What a build inherits from an image, beside its layers, as far as both Docker and buildx report it.
const SETTINGS: [&str; 7] = ["Env", "Entrypoint", "Cmd", "User", "WorkingDir", "Volumes", "StopSignal"];

/// Call it after the build, which pulls the bases. `before` was listed before the build, and `earlier` has the
/// fingerprints of the services that were built so far.
pub fn of(
    recipe: &Recipe,
    directory: &ProjectDirectory,
    before: &Listing,
    earlier: &BTreeMap<String, String>,
    uses_local_images: bool,
) -> Option<String> {
    let Recipe { build, inputs, .. } = recipe;
    let inferred = recipe.inferred_platform.clone().filter(|platform| platform != IMPLIED_PLATFORM);
    let platform = inferred.or_else(|| named_platform(recipe));
    let built: Vec<&String> = recipe.after.iter().map(|service| earlier.get(service)).collect::<Option<_>>()?;
    let architecture = architecture(recipe);
    let architecture = architecture.as_deref();
    let base = |image: &String| {
        let local = if uses_local_images { in_docker(image, architecture) } else { None };
        let (layers, config) = local.or_else(|| in_registry(image, architecture))?;
        inherited(&layers, &config)
    };
    let bases: Vec<Value> = inputs.images.iter().map(base).collect::<Option<_>>()?;
    let contents = before.contents(&build.repository)?;
    // The image may have either version of a file that was edited meanwhile.
    if Listing::of(recipe, directory)? != *before {
        return None;
    }
    // As in BuildKit's cache, the values of secrets do not count.
    let secrets: Vec<&String> = recipe.secret_files.keys().chain(recipe.secret_values.keys()).collect();
    let options = json!([build.args, build.target, build.labels, build.network, platform, recipe.contexts, secrets]);
    Some(files::digest(&json!([VERSION, inputs.dockerfile, options, built, bases, contents]).to_string()))
}

fn query_json(arguments: &[&str]) -> Option<Value> {
    serde_json::from_str(&query(arguments)?).ok()
}

/// The layers and the configuration of an image.
fn in_docker(image: &str, architecture: Option<&str>) -> Option<(Value, Value)> {
    let list = query_json(&["image", "inspect", "--", image])?;
    let found = &list[0];
    let fits = architecture.is_none_or(|wanted| found["Architecture"] == wanted);
    fits.then(|| (found["RootFS"]["Layers"].clone(), found["Config"].clone()))
}

/// BuildKit keeps the bases that it pulls to itself. Only one platform is fetched, because registries count each.
fn in_registry(image: &str, architecture: Option<&str>) -> Option<(Value, Value)> {
    let wanted = architecture.unwrap_or(barque_model::names::architecture(std::env::consts::ARCH));
    let index = query_json(&["buildx", "imagetools", "inspect", "--raw", "--", image])?;
    let mut reference = image.to_owned();
    if let Some(all) = index["manifests"].as_array() {
        let own = all.iter().find(|it| it["platform"]["os"] == "linux" && it["platform"]["architecture"] == wanted)?;
        reference = format!("{}@{}", image.split('@').next()?, own["digest"].as_str()?);
    }
    let found = query_json(&["buildx", "imagetools", "inspect", "--format={{json .Image}}", "--", &reference])?;
    // Buildx leaves `OnBuild` out of the configuration, so only the history shows it.
    let has_triggers = found["history"].to_string().contains("ONBUILD");
    (!has_triggers).then(|| (found["rootfs"]["diff_ids"].clone(), found["config"].clone()))
}

/// The same for every spelling of an empty setting. `None` with `ONBUILD`, which can read anything.
fn inherited(layers: &Value, config: &Value) -> Option<Value> {
    let empty = [Value::Null, json!(""), json!([]), json!({})];
    let setting = |name: &str| config.get(name).filter(|value| !empty.contains(value)).cloned();
    (layers.is_array() && setting("OnBuild").is_none()).then(|| json!([layers, SETTINGS.map(setting)]))
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use barque_process::run::Run;

    use super::*;

    const PROJECT: &str = "mkdir src shared; echo 1 >src/main; echo 1 >shared/lib; echo 1 >notes; echo 1 >a.txt
        echo '**/*.log' >.dockerignore";

    fn sh(directory: &ProjectDirectory, script: &str) {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&directory.0);
        Run::new(&mut command, Duration::from_mins(1)).output_blocking().unwrap();
    }

    /// Of a new copy of the project, with a script before its build and one during it.
    fn fingerprint(before: &str, during: &str, edit: impl FnOnce(&mut Recipe)) -> Option<String> {
        let scratch = tempfile::tempdir().unwrap();
        let directory = ProjectDirectory(scratch.path().to_owned());
        let mut recipe = Recipe::default();
        recipe.build.inline = Some(String::new());
        recipe.inputs.paths = vec!["./src/".to_owned(), "*.txt".to_owned()];
        edit(&mut recipe);
        sh(&directory, &format!("{PROJECT}\n{before}"));
        let listing = Listing::of(&recipe, &directory)?;
        sh(&directory, during);
        of(&recipe, &directory, &listing, &BTreeMap::new(), true)
    }

    #[test]
    fn only_what_the_build_reads_counts() {
        let after = |script: &str| fingerprint(script, "", |_| {}).unwrap();
        let plain = after("");
        for script in ["touch -t 200101010000 src/main", "chmod g+w src/main", "echo 2 >notes", "echo 1 >src/a.log"] {
            assert_eq!(after(script), plain, "{script}");
        }
        for script in ["echo 2 >src/main", "chmod +x src/main", "mv src/main src/b", "mkdir src/a", "echo 1 >b.txt"] {
            assert_ne!(after(script), plain, "{script}");
        }
        assert_ne!(after("ln -s shared/lib l.txt"), after("ln -s shared/lib l.txt; echo 2 >shared/lib"));
        let with_argument = fingerprint("", "", |it| it.build.args.extend([("A".to_owned(), "1".to_owned())]));
        assert_ne!(with_argument.unwrap(), plain);
    }

    #[test]
    fn the_platform_counts_but_amd64_keeps_the_earlier_fingerprint() {
        let built_for = |platform: &str| fingerprint("", "", |it| it.inferred_platform = Some(platform.to_owned()));
        assert_eq!(built_for("linux/amd64").unwrap(), fingerprint("", "", |_| {}).unwrap());
        assert_ne!(built_for("linux/amd64").unwrap(), built_for("linux/arm64").unwrap());
    }

    #[test]
    fn a_doubt_gives_no_fingerprint() {
        assert_eq!(fingerprint("", "echo 22 >src/main", |_| {}), None);
        assert_eq!(fingerprint("", "rm a.txt", |_| {}), None);
        assert_eq!(fingerprint("", "", |it| it.inputs.is_partial = true), None);
        assert_eq!(fingerprint("", "", |it| it.after.push("base".to_owned())), None);
    }

    #[test]
    fn docker_and_a_registry_describe_a_base_alike() {
        let describe = |config: Value| inherited(&json!(["sha256:a"]), &config);
        let plain = describe(json!({"Cmd": ["sh"]})).unwrap();
        assert_eq!(describe(json!({"Cmd": ["sh"], "User": "", "Env": null, "OnBuild": []})), Some(plain));
        assert_eq!(describe(json!({"OnBuild": ["COPY . /"]})), None);
    }
}
