//! Fields that several types of volume have. No I/O.

use barque_api::iscsi::Sharing;
use barque_api::k8s_openapi::api::core::v1::{PersistentVolumeSpec, Pod, SecretReference};

/// An empty field counts as unset.
pub fn given(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

/// A Secret's namespace, which defaults to the Pod's, and its name.
pub fn secret_of(pod: &Pod, secret: SecretReference) -> (String, String) {
    let namespace = given(secret.namespace).or_else(|| pod.metadata.namespace.clone());
    (namespace.unwrap_or_default(), secret.name.unwrap_or_default())
}

/// The reverse of [`secret_of`].
pub fn secret_reference(secret: &Option<(String, String)>) -> Option<SecretReference> {
    let (namespace, name) = secret.clone()?;
    Some(SecretReference { name: Some(name), namespace: Some(namespace) })
}

/// Whether no Pod may write to a disk, and whether several nodes may. `read_only` is its source's field.
pub fn read_only_and_shared(spec: &PersistentVolumeSpec, read_only: bool) -> (bool, bool) {
    let modes: Vec<&str> = spec.access_modes.iter().flatten().map(String::as_str).collect();
    let sharing = Sharing::of(&modes, read_only, spec.volume_mode.as_deref() == Some("Block"));
    let mut options = spec.mount_options.iter().flatten().flat_map(|option| option.split(','));
    let read_only = read_only || sharing == Sharing::ReadOnly || options.any(|option| option == "ro");
    (read_only, sharing == Sharing::Writable)
}
