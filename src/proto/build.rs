//! Generates the gRPC code from `proto/` without protoc.

const ROOT: &str = "../../proto";
/// Programs build the messages of these files with literals, and implement their services. So they cannot grow.
const FROZEN: [&str; 7] = [
    "barque/v1/session.proto",
    "barque/v1/peer.proto",
    "barque/v1/access.proto",
    "barque/v1/links.proto",
    "barque/v1/volumes.proto",
    "barque/v1/backups.proto",
    "grpc/health/v1/health.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed={ROOT}");
    let mut later = Vec::new();
    for entry in std::fs::read_dir(format!("{ROOT}/barque/v1"))? {
        later.push(format!("barque/v1/{}", entry?.file_name().display()));
    }
    later.retain(|file| file.ends_with(".proto") && !FROZEN.contains(&file.as_str()));
    later.sort();
    let descriptors = protox::compile(FROZEN.into_iter().chain(later.iter().map(String::as_str)), [ROOT])?;
    let mut builder = tonic_prost_build::configure().bytes(".").codec_path("crate::codec::Frugal");
    for file in descriptors.file.iter().filter(|file| later.iter().any(|name| name == file.name())) {
        let messages = file.message_type.iter().map(|message| message.name());
        for name in messages.chain(file.enum_type.iter().map(|it| it.name())) {
            // This also covers the types that are nested in it.
            builder = builder.type_attribute(format!(".{}.{name}", file.package()), "#[non_exhaustive]");
        }
    }
    Ok(builder.compile_fds(descriptors)?)
}
