//! Generates gRPC stubs from `protos/`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=../../protos");
    let contract = protox::compile(["kvraft/v1/message.proto", "kvraft/v1/session.proto"], ["../../protos"])?;
    tonic_prost_build::configure().build_server(false).compile_fds(contract)?;
    Ok(())
}
