//! Generates the gRPC code from `proto/` without protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = "../../proto";
    println!("cargo:rerun-if-changed={root}");
    let files = [
        "barque/v1/session.proto",
        "barque/v1/peer.proto",
        "barque/v1/access.proto",
        "barque/v1/links.proto",
        "barque/v1/volumes.proto",
        "barque/v1/backups.proto",
        "grpc/health/v1/health.proto",
    ];
    let descriptors = protox::compile(files, [root])?;
    tonic_prost_build::configure().bytes(".").codec_path("crate::codec::Frugal").compile_fds(descriptors)?;
    Ok(())
}
