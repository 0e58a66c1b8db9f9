//! Generates the stubs that the examples and tests use. The library itself needs no protobuf
//! compiler: the code of its built-in services is in `src/builtin/generated/`, and a test compares
//! it with this.

#[cfg(feature = "example-protos")]
fn main() -> Result<(), fiber_rpc_build::Error> {
    let examples = [
        "proto/chat.proto",
        "proto/echo.proto",
        "proto/files.proto",
        "proto/friend.proto",
        "proto/notary.proto",
        "proto/words.proto",
    ];
    let built_in = ["proto/diagnostics.proto", "proto/grpc/health/v1/health.proto", "proto/reflection.proto"];
    let tests = ["proto/collisions.proto", "proto/collisions_more.proto"];
    fiber_rpc_build::compile(&[&examples[..], &built_in, &tests].concat(), &["proto"])
}

#[cfg(not(feature = "example-protos"))]
fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
