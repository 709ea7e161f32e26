//! Generates the gRPC code from `proto/` without protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let csi = protox::compile(["csi.proto", "registration.proto"], ["proto"])?;
    tonic_prost_build::configure().build_server(false).btree_map(".").compile_fds(csi)?;
    let devices = protox::compile(["deviceplugin.proto"], ["proto"])?;
    tonic_prost_build::configure().btree_map(".").compile_fds(devices)?;
    Ok(())
}
