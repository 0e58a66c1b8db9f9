//! Our side of gRPC's interoperability tests.
//!
//! ```text
//! grpc-interop serve PORT [CERTIFICATE KEY]
//! grpc-interop call PORT [CA_CERTIFICATE] --test_case=NAME
//! ```

mod client;
mod server;

use std::error::Error;

use fiber_rpc::tls::{ClientTls, ServerTls};
use fiber_rpc::{ChannelConfig, Protocol, Server};
use fiber_runtime::Runtime;

#[allow(dead_code, clippy::all, reason = "the schema has messages for other tests, too")]
mod testing {
    fiber_rpc::include_proto!("grpc.testing");
}

/// The names of the metadata that the server sends back in its headers, and in its trailers.
const ECHO_HEADER: &str = "x-grpc-test-echo-initial";
const ECHO_TRAILER: &str = "x-grpc-test-echo-trailing-bin";

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

fn payload(bytes: i32) -> Option<testing::Payload> {
    Some(testing::Payload { body: vec![0; bytes as usize].into(), ..Default::default() })
}

fn serve(port: &str, identity: &[&str]) -> Outcome {
    let mut builder = Server::builder().service(testing::TestServiceServer::new(server::Tests));
    if let [certificate, key] = identity {
        builder = builder.tls(ServerTls::builder().identity_files(certificate, key).build()?);
    }
    builder.bind(format!("127.0.0.1:{port}").parse()?)?.serve();
    Ok(())
}

fn call(port: &str, root: Option<&&str>, case: &str) -> Outcome {
    let tls =
        root.map(|root| ClientTls::builder().root_file(root).server_name("localhost").build()).transpose()?;
    let config = ChannelConfig { protocol: Protocol::Grpc, tls, ..ChannelConfig::default() };
    client::run(case, &format!("127.0.0.1:{port},127.0.0.2:{port}").parse()?, &config)
}

fn main() -> Outcome {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().start() }?;
    runtime.block_on(move || match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["serve", port, identity @ ..] => serve(port, identity),
        ["call", port, root @ .., case] => call(port, root.first(), case.trim_start_matches("--test_case=")),
        _ => Err("the arguments are wrong: see the top of main.rs".into()),
    })
}
