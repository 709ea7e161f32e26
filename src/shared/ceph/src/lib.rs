//! Runs the distribution's `rbd` and `ceph`, and keeps an image's owner and writers in its metadata.
//! See `docs/rfd/0029-ceph.md`.

mod client;
mod error;
mod image;
mod keys;
mod metadata;
mod usage;

pub use client::{Client, Credential, Runner, TIMEOUT, check_monitor, check_name};
pub use error::Error;
pub use image::{Image, Info};
pub use keys::{AES_KEY_REMEDY, client_lacks_aes256k, is_aes256k};
pub use metadata::{ImageClaim, Metadata, Writer};
pub use usage::Lock;
