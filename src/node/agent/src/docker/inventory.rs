//! The engine's images as `status.images` of the Node, by which the scheduler
//! prefers nodes that need not pull.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::ContainerImage;
use bollard::models::ImageSummary;
use bollard::query_parameters::ListImagesOptions;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::engine::message;
use crate::member::Member;

/// Pause between two looks at the engine's images, as a kubelet's.
const LIST_PAUSE: Duration = Duration::from_secs(30);
/// Most images that are reported: a kubelet's `nodeStatusMaxImages`.
const MAX_IMAGES: usize = 50;
/// Most names of one image: a kubelet's `MaxNamesPerImageInNodeStatus`.
const MAX_NAMES: usize = 5;

/// Keeps the node's images up to date until `shutdown`. `tick` is notified once in each period.
///
/// Until the engine has answered once the node says nothing about images, and
/// masters keep what they have: a restart does not write the Node.
pub async fn report(member: Arc<Member>, docker: bollard::Docker, tick: Arc<Notify>, shutdown: CancellationToken) {
    let work = async {
        loop {
            // The client's own timeout bounds the wait.
            match docker.list_images(None::<ListImagesOptions>).await {
                Ok(found) => {
                    let images = largest(found);
                    member.edit_status(|status| status.images = Some(images));
                }
                Err(error) => tracing::warn!(error = message(&error), "cannot list images; keeping the previous list"),
            }
            tokio::time::sleep(LIST_PAUSE).await;
            tick.notify_one();
        }
    };
    tokio::select! { () = work => {}, () = shutdown.cancelled() => {} }
}

/// The largest images that have a name, in an order that does not depend on the
/// engine's.
fn largest(found: Vec<ImageSummary>) -> Vec<ContainerImage> {
    let mut images: Vec<ContainerImage> = found.into_iter().filter_map(named).collect();
    images.sort_by(|a, b| b.size_bytes.cmp(&a.size_bytes).then_with(|| a.names.cmp(&b.names)));
    images.truncate(MAX_IMAGES);
    images
}

fn named(mut image: ImageSummary) -> Option<ContainerImage> {
    image.repo_digests.sort();
    image.repo_tags.sort();
    let all = image.repo_digests.into_iter().chain(image.repo_tags);
    // Old engines say `<none>@<none>` and `<none>:<none>` where there is none.
    let names: Vec<String> = all.filter(|name| !name.starts_with("<none>")).take(MAX_NAMES).collect();
    if names.is_empty() {
        return None;
    }
    // As masters store it: without a size of zero.
    Some(ContainerImage { names: Some(names), size_bytes: (image.size > 0).then_some(image.size) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(size: i64, digests: &[&str], tags: &[&str]) -> ImageSummary {
        let owned = |names: &[&str]| names.iter().copied().map(str::to_owned).collect::<Vec<_>>();
        ImageSummary { size, repo_digests: owned(digests), repo_tags: owned(tags), ..ImageSummary::default() }
    }

    fn names(image: &ContainerImage) -> String {
        image.names.as_deref().unwrap_or_default().join(" ")
    }

    #[test]
    fn digests_come_before_tags_and_five_names_are_enough() {
        let images = largest(vec![
            image(7, &["z@2", "z@1"], &["a:4", "a:2", "a:3", "a:1"]),
            image(8, &["b@1"], &["<none>:<none>"]),
            image(9, &["<none>@<none>"], &["<none>:<none>"]),
        ]);
        assert_eq!(images.iter().map(names).collect::<Vec<_>>(), ["b@1", "z@1 z@2 a:1 a:2 a:3"]);
        assert_eq!(images[1].size_bytes, Some(7));
    }

    /// Keeps out Nodes that are written because the engine lists in another order.
    #[test]
    fn the_largest_are_reported_in_one_order() {
        let mut found: Vec<_> = (0..60).map(|n| image(1 + n / 4, &[], &[format!("i:{n}").as_str()])).collect();
        let images = largest(found.clone());
        assert_eq!(images.len(), MAX_IMAGES);
        assert_eq!(names(&images[0]), "i:56");
        found.reverse();
        assert_eq!(largest(found), images);
    }
}
