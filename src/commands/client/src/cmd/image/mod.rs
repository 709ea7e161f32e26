//! `barque image`, and the shipping that `barque apply` shares with it (RFD 0027).

mod chunks;
pub mod error;
mod listener;
pub mod local;
pub mod platform;
mod progress;
mod push;
pub mod ship;
mod source;

use barque_admin::images::{ImageList, ShippedImage};
use barque_admin::remote::RemoteArgs;
use barque_admin::routes::{DeleteImage, ListImages};
use barque_images::Reference;
use barque_images::shipped::Name;
use barque_process::outln;
use clap::{Args, Subcommand};
use error::ImageError;
use local::Local;

use crate::cmd::output::{Output, bytes, table};
use crate::cmd::release::api::dns_label;
use crate::cmd::release::cluster::Cluster;
use crate::cmd::remedy::quoted;

/// Arguments of `barque image`.
#[derive(Debug, Args)]
pub struct ImageArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Send an image of the local Docker to the cluster, and print the name for Pods to use.
    Ship {
        /// Its name or id in the local Docker.
        image: Reference,
        /// The namespace whose Pods may run it [default: the context's namespace].
        #[arg(long, short, value_parser = dns_label)]
        namespace: Option<String>,
    },
    /// List shipped images, the nodes that hold them, and what uses them.
    List {
        /// Their namespace [default: the context's namespace].
        #[arg(long, short, value_parser = dns_label)]
        namespace: Option<String>,
        /// List those of all namespaces.
        #[arg(long, short = 'A', conflicts_with = "namespace")]
        all_namespaces: bool,
        /// Output format.
        #[arg(long, short, value_enum, default_value = "text")]
        output: Output,
    },
    /// Delete a shipped image that no workload or kept revision uses.
    Remove {
        /// Its full name, as listed.
        name: Name,
    },
}

/// Runs the command.
pub async fn run(args: ImageArgs) -> Result<(), ImageError> {
    let cluster = Cluster::open(&args.remote)?;
    let remote = &cluster.remote;
    match args.action {
        Action::Ship { image, namespace } => {
            let namespace = namespace.as_deref().unwrap_or(remote.namespace());
            let given = quoted(image.as_written());
            let command = format!("barque image ship {given} -n {namespace}, and use the name that it prints");
            let local = Local::inspect(&image, command).await?;
            let name = ship::ship(&cluster, &local, namespace, ship::Purpose::Alone).await?;
            outln!("{name}");
        }
        Action::List { namespace, all_namespaces, output } => {
            let namespace = if all_namespaces { "" } else { namespace.as_deref().unwrap_or(remote.namespace()) };
            let reply = remote.call(ListImages { namespace: namespace.to_owned() }).await?;
            output.print(&reply.json, text(&reply.body, namespace));
        }
        Action::Remove { name } => {
            if remote.call(DeleteImage { image: name.to_string(), incomplete: false }).await?.body.items.is_empty() {
                return Err(ImageError::NotFound(name));
            }
            outln!("{name} removed");
        }
    }
    Ok(())
}

fn text(list: &ImageList, namespace: &str) -> String {
    if list.items.is_empty() {
        let scope =
            if namespace.is_empty() { "any namespace".to_owned() } else { format!("the namespace {namespace}") };
        return format!("No shipped images in {scope}.");
    }
    let joined = |names: &[String]| if names.is_empty() { "-".to_owned() } else { names.join(",") };
    let row = |item: &ShippedImage| {
        let contents = &item.image.contents;
        let nodes = if item.is_uploaded { joined(&item.nodes) } else { "(incomplete)".to_owned() };
        vec![contents.name.to_string(), bytes(contents.size()), item.shipped_at.clone(), nodes, joined(&item.used_by)]
    };
    let mut rows = vec![["NAME", "SIZE", "SHIPPED", "NODES", "USED BY"].map(str::to_owned).to_vec()];
    rows.extend(list.items.iter().map(row));
    let limit = list.limit_bytes.map(|limit| format!(" of {}", bytes(limit))).unwrap_or_default();
    format!("{}\n{}{limit} used. A layer counts once in each namespace.", table(&rows), bytes(list.used_bytes))
}
