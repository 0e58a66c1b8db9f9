//! Generates the stubs.

fn main() -> Result<(), fiber_rpc_build::Error> {
    fiber_rpc_build::compile(&["check.proto"], &["."])
}
