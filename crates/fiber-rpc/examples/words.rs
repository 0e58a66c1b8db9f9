//! A service that any gRPC client can call, and a client that can call any gRPC server.
//!
//! `words serve` listens on 127.0.0.1:7788. `words count TEXT` calls that address over gRPC.

use std::error::Error;
use std::time::Duration;

use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::{CallContext, CallOptions, Channel, ChannelConfig, Protocol, Server, Status};
use fiber_runtime::Runtime;

use words::{Text, Total, Words, WordsClient, WordsServer};

/// Stubs of `proto/words.proto`.
pub mod words {
    fiber_rpc::include_proto!("moon.words");
}

const ADDRESS: &str = "127.0.0.1:7788";

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

/// Nothing in the handlers depends on the protocol.
struct Splitter;

impl Words for Splitter {
    fn count(&self, _: &CallContext, request: Text) -> Result<Total, Status> {
        match request.text.split_whitespace().count() {
            0 => Err(Status::invalid_argument("the text has no words")),
            words => Ok(Total { words: words as u32 }),
        }
    }

    fn split(&self, _: &CallContext, request: Text, words: TypedOutgoing<Text>) -> Result<(), Status> {
        request.text.split_whitespace().try_for_each(|word| words.send(&Text { text: word.to_owned() }))
    }
}

fn serve() -> Outcome {
    let server =
        Server::builder().service(WordsServer::new(Splitter)).reflection(true).bind(ADDRESS.parse()?)?;
    println!("listening on {ADDRESS}");
    server.serve();
    Ok(())
}

fn count(text: &str) -> Outcome {
    let config = ChannelConfig { protocol: Protocol::Grpc, ..ChannelConfig::default() };
    let client = WordsClient::new(Channel::to(ADDRESS.parse()?, config));
    let total = client.count(&Text { text: text.to_owned() }, CallOptions::within(Duration::from_secs(5)))?;
    println!("{} words", total.words);
    Ok(())
}

fn main() -> Outcome {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Runtime::builder().start() }?.block_on(move || match &arguments[..] {
        [command] if command == "serve" => serve(),
        [command, text] if command == "count" => count(text),
        _ => Err("usage: words serve | words count TEXT".into()),
    })
}
