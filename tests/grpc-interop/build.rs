//! Generates the stubs of gRPC's test service, from the folder that `INTEROP_PROTOS` names.

fn main() -> Result<(), fiber_rpc_build::Error> {
    println!("cargo::rerun-if-env-changed=INTEROP_PROTOS");
    let folder = std::env::var("INTEROP_PROTOS").expect("`.ci/release grpc-interop` builds this program");
    fiber_rpc_build::compile(&[format!("{folder}/grpc/testing/test.proto")], &[folder])
}
