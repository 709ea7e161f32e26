//! Reads the files of `barque apply`: manifests as they are, Compose files converted.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use barque_api::hooks::{accompanies, entries, is_hook};
use barque_api::manifest::{self, RUN_FIRST};
use barque_api::schema::Limits;
use barque_api::yaml::decode_yaml_documents;
use barque_compose::{Images, is_compose};
use barque_process::errln;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Command};
use serde_json::Value;

use super::ApplyArgs;
use super::data::plain::{self, Guard};
use super::data::transfers::Transfers;
use super::data::{FINISHED, WAIVER};
use super::delivery::{Delivery, DeliveryArgs, Kept};
use super::error::{ApplyError, unreadable};
use super::migrations::is_compose_job;
use super::project::{ComposeArgs, Project};
use super::repeat::{self, Repeat};
use crate::cmd::current_project::{ComposeFiles, environment};
use crate::cmd::files::{MAX_FILE_BYTES, STDIN, files_in, label, read_text};
use crate::cmd::release::cluster::Cluster;
use crate::cmd::remedy::{Remedy, quoted, repeated};

const COMMAND: &str = "barque apply";
const MAX_NAME_CHARS: usize = 63;
const TTL: &str = "ttlSecondsAfterFinished";
/// Options of [`SourceArgs`] that are meant for one apply, or would keep a lost image from being built.
const NOT_REPEATED: [&str; 3] = ["pull", "no_build", "no_cache"];
/// Of the other options, only these say what is deployed. The rest wait, delete, force or skip a check.
const ALSO_REPEATED: [&str; 2] = ["field_manager", "release"];

/// Which objects.
#[derive(Debug, Args)]
pub struct SourceArgs {
    /// Manifests, Compose files or directories; - for standard input [default: the current directory's Compose project].
    #[arg(long, short, visible_alias = "file", num_args = 1.., value_name = "FILE")]
    filename: Vec<PathBuf>,
    /// Also read subdirectories.
    #[arg(long, short = 'R', requires = "filename")]
    recursive: bool,
    /// Namespace of the objects [default: the Compose project's name, or the context's namespace].
    #[arg(long, short, value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    #[command(flatten)]
    compose: ComposeArgs,
    #[command(flatten)]
    delivery: DeliveryArgs,
}

impl SourceArgs {
    /// The apply of the same files to the same release, which the cluster names if it loses the images.
    fn repeat(&self, project: Option<&Project>, compose: &ComposeFiles) -> Repeat {
        let apply = ApplyArgs::augment_args(Command::new(""));
        let others = apply.get_arguments().filter(|it| ALSO_REPEATED.contains(&it.get_id().as_str())).cloned();
        let options = repeated(&Self::augment_args(Command::new("")).args(others), &NOT_REPEATED);
        let texts: Vec<&str> = compose.files.iter().map(|(_, text)| text.as_str()).collect();
        Repeat {
            command: format!("{COMMAND}{options}"),
            project: project.map(|it| it.name().to_owned()),
            directory: std::env::current_dir().ok().map(|it| it.display().to_string()),
            reads_standard_input: self.filename.iter().any(|path| path == Path::new(STDIN)),
            variables: repeat::variables(environment().into_keys(), &texts),
        }
    }
}

/// The objects to apply to one cluster.
#[derive(Clone, Default)]
pub struct Manifests {
    pub objects: Vec<Value>,
    /// The file of each object.
    pub origins: Vec<String>,
    /// From `--namespace` or the Compose project.
    pub namespace: Option<String>,
    /// The name of the Compose project, if there is one.
    pub project: Option<String>,
    /// If the project asks for a rollback on failure: the seconds for which it must stay healthy.
    pub rollback: Option<u64>,
    /// The name of the release if nothing else gives one.
    pub stem: String,
    /// The copies into new claims, which precede the apply.
    pub transfers: Transfers,
}

/// Whether it is a Job that completes before the rest is applied.
pub fn is_first_job(object: &Value) -> bool {
    object["apiVersion"] == "batch/v1" && object["kind"] == "Job" && manifest::runs_first(object) && !is_hook(object)
}

impl Manifests {
    pub fn has_first_jobs(&self) -> bool {
        self.objects.iter().any(is_first_job)
    }

    pub fn has_compose_jobs(&self) -> bool {
        self.objects.iter().any(|object| is_compose_job(object, &self.objects))
    }

    /// With the objects at some positions.
    pub fn only(&self, stays: impl Fn(usize) -> bool) -> Self {
        let all = self.objects.iter().zip(&self.origins).enumerate().filter(|(index, _)| stays(*index));
        let (objects, origins) = all.map(|(_, (object, origin))| (object.clone(), origin.clone())).unzip();
        let Self { namespace, project, rollback, stem, .. } = self;
        Self {
            objects,
            origins,
            namespace: namespace.clone(),
            project: project.clone(),
            rollback: *rollback,
            stem: stem.clone(),
            transfers: Transfers::default(),
        }
    }

    /// No command runs Helm's hooks for tests.
    fn without_other_hooks(&self) -> Self {
        self.only(|index| {
            let (object, file) = (&self.objects[index], &self.origins[index]);
            let Some(hooks) = object["metadata"]["annotations"]["helm.sh/hook"].as_str() else { return true };
            let applies = ["install", "upgrade", "rollback", "delete"].iter().any(|it| accompanies(object, it));
            if !applies {
                errln!(
                    "Warning: {file}: {} is left out, because it is a hook for {hooks:?}",
                    object["metadata"]["name"]
                );
            }
            applies
        })
    }

    /// Of an object that the files have twice, the later one counts, as with kubectl.
    fn without_repeats(&self, context: &str) -> Self {
        let (mut last, mut repeats) = (BTreeMap::new(), Vec::new());
        for (index, object) in self.objects.iter().enumerate() {
            let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).filter(|it| !it.is_empty());
            let (Some(version), Some(kind), Some(name)) = (text("/apiVersion"), text("/kind"), text("/metadata/name"))
            else {
                continue;
            };
            let name = manifest::describe(version, kind, name);
            let namespace = text("/metadata/namespace").or(self.namespace.as_deref()).unwrap_or(context);
            // Charts use one name in several phases.
            let phases = is_hook(object).then(|| entries(object, "helm.sh/hook"));
            if let Some(earlier) = last.insert((namespace, name.clone(), phases), index) {
                let (file, other) = (&self.origins[index], &self.origins[earlier]);
                errln!("Warning: {file}: {name}: already defined in {other}; the later one is applied");
                repeats.push(earlier);
            }
        }
        self.only(|index| !repeats.contains(&index))
    }

    fn add(&mut self, origin: &str, objects: Vec<Value>) {
        self.objects.extend(objects);
        self.origins.resize(self.objects.len(), origin.to_owned());
    }
}

/// The files, read once for all clusters.
pub struct Sources {
    manifests: Manifests,
    project: Option<Project>,
    delivery: Delivery,
    repeat: Repeat,
    prunes: bool,
}

impl Sources {
    pub fn read(args: &SourceArgs, has_cluster: bool, prunes: bool) -> Result<Self, ApplyError> {
        let (mut manifests, compose) = if args.filename.is_empty() { find_project(args) } else { read_files(args) }?;
        manifests = manifests.without_other_hooks();
        let project = Project::convert(&args.compose, args.namespace.clone(), &compose, has_cluster)?;
        if manifests.objects.is_empty() && project.is_none() {
            return Err(ApplyError::Empty);
        }
        for (object, path) in manifests.objects.iter().zip(&manifests.origins) {
            let own = object["metadata"]["namespace"].as_str().unwrap_or_default();
            if let Some(wanted) = args.namespace.as_deref().filter(|wanted| !own.is_empty() && own != *wanted) {
                let problem =
                    format!("{} is in namespace {own:?}, but --namespace is {wanted:?}", object["metadata"]["name"]);
                return Err(ApplyError::File { path: path.clone(), problem });
            }
        }
        manifests.namespace.clone_from(&args.namespace);
        manifests.stem = args.filename.iter().map(|path| release_name(path)).min().unwrap_or_default();
        for (object, path) in manifests.objects.iter_mut().zip(&manifests.origins) {
            if object["metadata"]["annotations"].get(RUN_FIRST).is_some_and(|value| value != "true" && value != "false")
            {
                return Err(ApplyError::File {
                    path: path.clone(),
                    problem: format!("{RUN_FIRST} must be \"true\" or \"false\""),
                });
            }
            if object["kind"] == "Pod" && manifest::runs_first(object) && !is_hook(object) {
                return Err(ApplyError::File {
                    path: path.clone(),
                    problem: "a Pod cannot run first; make it a Job".to_owned(),
                });
            }
            if is_first_job(object) && object["spec"].as_object_mut().and_then(|it| it.remove(TTL)).is_some() {
                errln!("Warning: {path}: {TTL} is left out, because a Job that is gone would run again");
            }
        }
        let repeat = args.repeat(project.as_ref(), &compose);
        Ok(Self { manifests, project, delivery: Delivery::new(&args.delivery), repeat, prunes })
    }

    /// `None` if there is none, or if there are manifests too.
    pub fn only_project(&mut self) -> Option<&mut Project> {
        self.project.as_mut().filter(|_| self.manifests.objects.is_empty())
    }

    /// For manifests that are printed: whoever applies them copies nothing.
    pub fn refuse_copies(&mut self) {
        if let Some(project) = &mut self.project {
            project.refuse_copies();
        }
    }

    pub fn keep_images(&mut self, kept: BTreeMap<String, Kept>) {
        self.delivery.kept = kept;
    }

    /// How to ship the images again.
    pub fn repeat_text(&self) -> String {
        self.repeat.text()
    }

    /// The command that moves these files' project in.
    pub fn move_in_command(&self, cluster: &Cluster) -> String {
        let options = self.repeat.command.trim_start_matches(COMMAND);
        format!("{}{options}", cluster.command(&Remedy::new("barque apply --move-in", &[])))
    }

    /// Builds the images of a Compose project, and finds those of `--ship`.
    pub async fn prepare(&mut self, clusters: &[Cluster], push: bool) -> Result<(), ApplyError> {
        if let Some(project) = &self.project {
            for cluster in clusters {
                project.note_namespace(&cluster.remote);
            }
        }
        if let Some(namespace) = self.namespace_of_contexts(clusters) {
            self.repeat.command += &format!(" -n {}", quoted(namespace));
        }
        let command = self.repeat.text();
        self.delivery.prepare(clusters, &self.manifests.objects, self.project.as_mut(), push, &command).await
    }

    /// The namespace that only the contexts give, if `-n` can name it. Another user's context may have another.
    fn namespace_of_contexts<'a>(&self, clusters: &'a [Cluster]) -> Option<&'a str> {
        let namespace = clusters.first()?.remote.namespace();
        let mut named = self.manifests.objects.iter().filter_map(|it| it["metadata"]["namespace"].as_str());
        let is_the_only_one = clusters.iter().all(|it| it.remote.namespace() == namespace)
            && named.all(|it| it.is_empty() || it == namespace);
        (self.project.is_none() && self.manifests.namespace.is_none() && is_the_only_one).then_some(namespace)
    }

    /// The objects for a cluster, once their images are shipped and pinned. Those of a Compose project also depend on
    /// where its data is.
    pub async fn manifests(&mut self, cluster: Option<&Cluster>, dry_run: bool) -> Result<Manifests, ApplyError> {
        let of_context = cluster.map_or("", |cluster| cluster.remote.namespace());
        let mut manifests = self.manifests.without_repeats(of_context);
        let of_project = self.project.as_ref().map(Project::namespace);
        let namespace = manifests.namespace.as_deref().or(of_project).unwrap_or(of_context).to_owned();
        let conversion = match (cluster, self.project.as_mut()) {
            (Some(cluster), project) => {
                self.delivery.deliver(cluster, &namespace, &mut manifests.objects, project, dry_run).await?
            }
            (None, Some(project)) => Some(project.convert_for(None, &Images::default()).await?),
            (None, None) => None,
        };
        if let Some((project, mut conversion)) = self.project.as_ref().zip(conversion) {
            if let Some(cluster) = cluster {
                project.guard_data(cluster, &mut conversion, &manifests.objects, self.prunes).await?;
            }
            if let Some(cluster) = cluster.filter(|_| !project.moves_in()) {
                let (objects, command) = (&mut conversion.objects, self.move_in_command(cluster));
                let guard = Guard { is_waived: project.is_waived(WAIVER), dry_run, command: &command };
                manifests.transfers = plain::prepare(project.subject(cluster, objects), guard).await?;
                manifests.transfers.edit(objects, FINISHED, false);
            }
            manifests.add(&project.origin, conversion.objects);
            manifests.namespace.get_or_insert(conversion.namespace);
            manifests.project = Some(conversion.project);
            manifests.rollback = conversion.rollback;
        }
        if manifests.objects.is_empty() { Err(ApplyError::Empty) } else { Ok(manifests) }
    }
}

/// The name of a file without its extension, or of a directory, as a DNS label.
fn release_name(path: &Path) -> String {
    // `.` and `..` have no name of their own.
    let resolved = path.file_name().map_or_else(|| path.canonicalize().unwrap_or_default(), PathBuf::from);
    let stem = resolved.file_stem().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let words: Vec<&str> = stem.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let name: String = words.join("-").chars().take(MAX_NAME_CHARS).collect();
    if name.is_empty() { "default".to_owned() } else { name.trim_end_matches('-').to_owned() }
}

fn find_project(args: &SourceArgs) -> Result<(Manifests, ComposeFiles), ApplyError> {
    let found = ComposeFiles::find(&args.compose.env_file)?;
    if found.files.is_empty() {
        return Err(ApplyError::NoProject);
    }
    errln!("Using {}.", found.files.iter().map(|(path, _)| label(path)).collect::<Vec<_>>().join(", "));
    Ok((Manifests::default(), found))
}

/// The objects of the manifests, and the text of each Compose file.
fn read_files(args: &SourceArgs) -> Result<(Manifests, ComposeFiles), ApplyError> {
    let (mut manifests, mut compose) = (Manifests::default(), Vec::new());
    for given in &args.filename {
        let paths = if given.is_dir() { files_in(given, args.recursive) } else { Ok(vec![given.clone()]) };
        let before = compose.len();
        for path in paths.map_err(|error| unreadable(given, error))? {
            let text = read_text(&path).map_err(|error| unreadable(&path, error))?;
            let limits = Limits { max_bytes: MAX_FILE_BYTES, ..Limits::default() };
            let documents = decode_yaml_documents(text.as_bytes(), limits).map_err(|error| {
                // It comes with text copied from a web page, and no editor shows it.
                match text.lines().position(|line| line.contains('\u{a0}')) {
                    Some(index) => unreadable(&path, format!("{error} (line {} has a no-break space)", index + 1)),
                    None => unreadable(&path, error),
                }
            })?;
            if documents.is_empty() {
                errln!("Warning: {} holds no objects", label(&path));
            } else if documents.iter().all(|document| is_compose(&document.value)) {
                compose.push((path, text));
                continue;
            }
            for (document, number) in documents.into_iter().zip(1_usize..) {
                for duplicate in &document.duplicates {
                    errln!("Warning: {}: {duplicate}; the later value counts", label(&path));
                }
                if !document.value["kind"].is_string() {
                    let why =
                        format!("document {number} has no `kind`, and this is not a Compose file with `services`");
                    return Err(unreadable(&path, why));
                }
                manifests.add(&label(&path), manifest::objects(document.value));
            }
        }
        if compose.len() > before + 1 {
            return Err(unreadable(given, "it has several Compose files; name them with -f, the base file first"));
        }
    }
    Ok((manifests, ComposeFiles { files: compose, environment: environment() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_path_gives_a_valid_name() {
        let long = format!("{}_b.yaml", "a".repeat(62));
        for (path, name) in [
            ("deploy/shop.yaml", "shop"),
            ("shop/", "shop"),
            ("_My Shop.prod.yml", "my-shop-prod"),
            (".", "client"),
            ("-", "default"),
            ("店.yaml", "default"),
            (long.as_str(), &long[..62]),
        ] {
            assert_eq!(release_name(Path::new(path)), name, "{path}");
        }
    }
}
