//! Docker's names for platforms. Pure.

/// The architecture in `linux/arm64/v8`, `linux/x86_64` or `amd64`, as nodes and images name it.
pub fn architecture(platform: &str) -> Option<String> {
    let platform = platform.to_ascii_lowercase();
    let name = platform.split('/').nth(1).unwrap_or(&platform);
    let name = match name {
        // These leave the architecture to the builder.
        "" | "linux" | "local" => return None,
        "x86-64" => "amd64",
        "i386" => "386",
        "armhf" | "armel" => "arm",
        other => barque_model::names::architecture(other),
    };
    Some(name.to_owned())
}

/// The architecture of the nodes that run an image. They are all 64-bit, and also run their 32-bit programs.
pub fn of_nodes_for(image_architecture: &str) -> &str {
    match image_architecture {
        "386" => "amd64",
        "arm" => "arm64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_gives_the_name_that_nodes_report() {
        for platform in ["linux/arm64", "linux/arm64/v8", "Linux/AARCH64", "arm64"] {
            assert_eq!(architecture(platform).as_deref(), Some("arm64"), "{platform}");
        }
        assert_eq!(["", "/", "linux", "local"].map(architecture), [None, None, None, None]);
    }
}
