//! `barque volume import`.

use std::path::PathBuf;

use barque_admin::remote::Remote;
use barque_api::Object;
use barque_api::quantity::Quantity;
use barque_api::volume_import::requested_bytes;
use barque_operations::volume::api::{self, claim_path, full_name};
use clap::Args;
use serde_json::{Value, json};

use super::{ImportError, Placement, Source, Wanted, check, claim, copy, fitting_size, is_unfinished, measure};
use crate::cmd::docker::Mount;
use crate::cmd::docker::engine::Engine;
use crate::cmd::output::{Output, bytes};
use crate::cmd::volume::object_name;

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The PersistentVolumeClaim. It is created unless it exists, and must have no volume yet.
    #[arg(value_parser = object_name)]
    claim: String,
    /// A directory, or `-` for a tar archive on standard input.
    #[arg(required_unless_present = "docker_volume")]
    source: Option<PathBuf>,
    /// Read this volume with your `docker` command instead.
    #[arg(long, value_name = "NAME", conflicts_with = "source")]
    docker_volume: Option<String>,
    /// The claim's namespace; by default that of the kubeconfig.
    #[arg(long, short, value_parser = object_name)]
    namespace: Option<String>,
    /// The new claim's size, such as 10Gi; by default twice that of the files, and at least 1Gi. An archive needs it.
    #[arg(long, value_parser = Quantity::parse)]
    size: Option<Quantity>,
    /// The node that gets the data; by default the one with the most room.
    #[arg(long, value_parser = object_name)]
    node: Option<String>,
}

fn manifest(namespace: &str, name: &str, size: Value) -> Object {
    let manifest = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"namespace": namespace, "name": name},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "storageClassName": "node-local",
            "resources": {"requests": {"storage": size}},
        },
    });
    Object::from_value(manifest).expect("it is an object")
}

pub async fn run(remote: &Remote, args: ImportArgs, output: Output) -> Result<(), ImportError> {
    let (namespace, name) = (args.namespace.as_deref().unwrap_or(remote.namespace()), args.claim.as_str());
    let stored = claim::find_empty(remote, &manifest(namespace, name, Value::Null)).await?;
    if let (Some(stored), Some(size)) = (&stored, args.size)
        && requested_bytes(stored) != u64::try_from(size.value()).ok()
    {
        return Err(ImportError::OtherSize { namespace: namespace.to_owned(), claim: name.to_owned() });
    }
    let source = match (args.docker_volume, args.source) {
        (Some(volume), _) => {
            let mount = Mount::Volume(volume);
            Engine::read().await?.check_unused(&mount, |_| false)?;
            Source::Docker { mount, image: None }
        }
        (None, Some(path)) if path.as_os_str() != "-" => Source::Directory(path),
        _ if stored.is_none() && args.size.is_none() => return Err(ImportError::NoSize),
        _ => Source::Stdin,
    };
    let needed = if source == Source::Stdin { 0 } else { measure(&source).await?.bytes };
    let size = args.size.map_or_else(|| fitting_size(needed), |size| size.to_string());
    let wanted = [Wanted { claim: manifest(namespace, name, json!(size)), bytes: needed }];
    let node = check(remote, &wanted, &Placement { node: args.node, allowed: None }).await?;

    output.note(format!("Copying the files to node {node}, and verifying them"));
    let copied = match copy(remote, &wanted[0].claim, &node, &source, &output).await {
        Ok(copied) => copied,
        Err(error) => {
            // If the claim cannot be read, the error itself says more than that failure would.
            let left = api::get(remote, &claim_path(namespace, name)).await;
            let is_left = matches!(left, Ok(Some(claim)) if is_unfinished(&claim));
            return Err(if is_left { ImportError::Unfinished(Box::new(error)) } else { error });
        }
    };
    let (files, taken) = (copied.size.files, copied.size.bytes);
    let result = json!({
        "namespace": namespace, "claim": name, "volume": copied.claim.text(&["spec", "volumeName"]), "node": node,
        "files": files, "bytes": taken, "created": copied.is_created,
    });
    output.print(
        &result,
        format!("Claim {} has {files} files ({}) on node {node}.", full_name(&copied.claim), bytes(taken)),
    );
    Ok(())
}
