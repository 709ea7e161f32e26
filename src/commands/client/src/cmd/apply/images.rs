//! Has the cluster's nodes describe the images of a Compose project, and warns of images that they cannot get.

use barque_admin::images::Resolution;
use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use barque_api::hooks::name;
use barque_compose::{Images, Inspection};
use barque_process::errln;
use futures::StreamExt as _;
use reqwest::Method;
use serde_json::Value;

use super::containers;
use super::tags::{Lookup, tag};
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::hooks::inputs::namespace_of;
use crate::cmd::release::prepull::probe::{self, CONCURRENCY, Outcome, SLOW};

/// Adds to `images` what the nodes say. An image that cannot be read gets a warning, and does not stop the apply:
/// the rollout reports it too, and a rollback may be asked for.
pub async fn inspect(
    remote: &Remote,
    namespace: &str,
    inspections: &[Inspection],
    images: &mut Images,
) -> Result<(), RemoteError> {
    let pods_of = |namespace: &str| {
        format!("/api/v1/namespaces/{}", url::form_urlencoded::byte_serialize(namespace.as_bytes()).collect::<String>())
    };
    // A new project's namespace is created with the rest, or not at all.
    let pods = match remote.json(Method::GET, &pods_of(namespace), None).await {
        Err(RemoteError::Refused { code: 404, .. }) => pods_of(remote.namespace()),
        _ => pods_of(namespace),
    } + "/pods";
    probe::delete_ended(remote, &pods).await;
    let runs: Vec<_> = inspections.iter().map(|inspection| run(remote, &pods, inspection)).collect();
    let outcomes: Vec<_> = futures::stream::iter(runs).buffered(CONCURRENCY).collect().await;
    for (inspection, outcome) in inspections.iter().zip(outcomes) {
        let outcome = match outcome? {
            // The others may have used up a quota, which takes a moment to notice that they are gone.
            Outcome::Refused(_) if inspections.len() > 1 => {
                Pace::slow().pause().await;
                run(remote, &pods, inspection).await?
            }
            outcome => outcome,
        };
        let why = match outcome {
            Outcome::Described(image) => {
                images.learn(inspection, image);
                continue;
            }
            Outcome::Unreadable(why) => {
                images.learn_unreadable(inspection);
                why
            }
            Outcome::Unschedulable(why) => {
                images.learn_nothing(inspection);
                format!("no node is available ({why})")
            }
            Outcome::Untried(why) | Outcome::Refused(why) => {
                images.learn_nothing(inspection);
                why
            }
        };
        let (image, why) = (&inspection.image, why.replace(char::is_control, " "));
        errln!(
            "Warning: cannot read the VOLUME and HEALTHCHECK of {image}: {why}. Apply again once that is fixed. \
             It is the image of {}.",
            inspection.services().join(", ")
        );
    }
    Ok(())
}

/// Warns of the images in applied manifests that neither a node nor a registry has. It is silent if the cluster cannot
/// tell soon: the apply has succeeded, and the rollout reports such an image too.
pub async fn warn_of_missing(cluster: &Cluster, namespace: Option<&str>, objects: &[Value]) {
    let namespace = namespace.unwrap_or(cluster.remote.namespace());
    let lookup = Lookup { namespace, objects, live: &[], pull: false };
    let Ok(Ok(resolved)) = tokio::time::timeout(SLOW, lookup.resolve(&cluster.remote, objects)).await else { return };
    for ((place, full), query, resolution) in resolved {
        let Resolution::Unavailable(why) = resolution else { continue };
        let users = objects.iter().filter(|object| {
            namespace_of(object, namespace) == place
                && containers::all(object).any(|container| tag(container).as_ref() == Some(&full))
        });
        let users = users.map(name).collect::<Vec<_>>().join(", ");
        cluster.relay(format!("Warning: cannot get {} for {users}: {why}", query.image).replace(char::is_control, " "));
    }
}

async fn run(remote: &Remote, pods: &str, inspection: &Inspection) -> Result<Outcome, RemoteError> {
    Ok(probe::run(remote, pods, inspection.pod.clone(), &inspection.resources, false).await?.outcome)
}
