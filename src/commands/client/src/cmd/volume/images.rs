//! `barque volume images`.

use barque_admin::remote::Remote;
use barque_admin::routes::ListCephImages;
use barque_admin::volumes::CephImage;
use barque_api::rbd::handle;
use barque_operations::volume::VolumeError;
use clap::Args;
use serde_json::json;

use crate::cmd::output::{Output, bytes, table};
use crate::cmd::remedy::Remedy;

#[derive(Debug, Args)]
pub struct ImagesArgs {
    /// Print a PersistentVolume and claim for an image that has lost its own.
    #[arg(long, value_name = "POOL/IMAGE")]
    manifest: Option<String>,
}

fn text(images: &[CephImage]) -> String {
    if images.is_empty() {
        return "No images.".to_owned();
    }
    let mut rows = vec![["IMAGE", "CLAIM", "VOLUME"].map(str::to_owned).to_vec()];
    for image in images {
        let size = image.size_bytes.map(|size| format!(" (the image has {})", bytes(size))).unwrap_or_default();
        rows.push(vec![
            handle(&image.pool, &image.name).replace(char::is_control, " "),
            image.claim.clone().unwrap_or_else(|| "?".to_owned()),
            image.volume.clone().unwrap_or_else(|| format!("none{size}")),
        ]);
    }
    table(&rows).trim_end().to_owned()
}

pub async fn run(remote: &Remote, args: &ImagesArgs, output: Output) -> Result<(), VolumeError> {
    let list = remote.call(ListCephImages { image: args.manifest.clone().unwrap_or_default() }).await?.body;
    let Some(wanted) = &args.manifest else {
        output.print(&json!(list), text(&list.items));
        return Ok(());
    };
    let why = match list.items.iter().find(|image| handle(&image.pool, &image.name) == *wanted) {
        Some(CephImage { manifest: Some(manifest), .. }) => {
            output.print(manifest, format!("{manifest:#}"));
            return Ok(());
        }
        Some(CephImage { volume: Some(volume), .. }) => format!("the image has the PersistentVolume {volume}"),
        Some(_) => {
            "the image records no claim of this cluster; see docs/applications/ceph.md#use-an-existing-image".into()
        }
        None => format!(
            "there is no image {wanted:?}; `{}` lists them as POOL/IMAGE",
            Remedy::new("barque volume images", &[])
        ),
    };
    Err(VolumeError::Step(why))
}
