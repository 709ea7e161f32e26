//! Generates the gRPC code from `proto/` without protoc.

const ROOT: &str = "../../../proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed={ROOT}");
    let mut files = vec!["grpc/health/v1/health.proto".to_owned()];
    for entry in std::fs::read_dir(format!("{ROOT}/barque/v1"))? {
        files.push(format!("barque/v1/{}", entry?.file_name().display()));
    }
    files.retain(|file| file.ends_with(".proto"));
    files.sort();
    let descriptors = protox::compile(files, [ROOT])?;
    Ok(tonic_prost_build::configure().bytes(".").codec_path("crate::codec::Frugal").compile_fds(descriptors)?)
}
