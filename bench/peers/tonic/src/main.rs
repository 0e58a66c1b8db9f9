//! tonic's side of `rpc_bench`, on tonic 0.14 without TLS.
//!
//! It has the settings that its users choose for speed: `TCP_NODELAY`, windows that hold several
//! payloads of a mebibyte, messages of any size, as many streams as there are calls, payloads as
//! [`Bytes`]. Calls have no deadline, which would cost tonic a header and a timer.
#![forbid(unsafe_code)]

mod overload;

use std::net::SocketAddr;

use bench_kit::overload::Overload;
use bench_kit::{Arguments, fail};
use bytes::Bytes;
use peer_load::{Client, Failure, Peer};
use tokio::net::TcpListener;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status};

use echo::echo_client::EchoClient;
use echo::echo_server::{Echo, EchoServer};

mod echo {
    include!(concat!(env!("OUT_DIR"), "/bench.Echo.rs"));
}

/// HTTP/2's flow control: of a stream, of a connection.
const STREAM_WINDOW: u32 = 8 << 20;
const CONNECTION_WINDOW: u32 = 64 << 20;
const FRAME: u32 = 1 << 20;

/// Request and reply.
#[derive(Clone, PartialEq, prost::Message)]
struct Payload {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
}

struct Service;

#[tonic::async_trait]
impl Echo for Service {
    async fn echo(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        Ok(Response::new(request.into_inner()))
    }
}

fn main() {
    let arguments = Arguments::from_env();
    if arguments.question() != "overload" {
        peer_load::answer(Tonic);
    } else if let Err(error) = overload::answer(Overload::new(&arguments)) {
        fail(&format!("failed: {error}"));
    }
}

#[derive(Clone, Copy)]
struct Tonic;

#[derive(Clone)]
struct Caller(EchoClient<Channel>);

impl Peer for Tonic {
    type Client = Caller;

    async fn connect(self, address: SocketAddr, calls: usize) -> Result<Caller, Failure> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .tcp_nodelay(true)
            .buffer_size(calls.max(1024))
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        let client = EchoClient::new(endpoint.connect().await?);
        Ok(Caller(client.max_decoding_message_size(usize::MAX).max_encoding_message_size(usize::MAX)))
    }

    async fn serve(self, listening: impl FnOnce(SocketAddr) + Send) -> Result<(), Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        listening(listener.local_addr()?);
        let service = EchoServer::new(Service)
            .max_decoding_message_size(usize::MAX)
            .max_encoding_message_size(usize::MAX);
        Server::builder()
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(FRAME)
            .max_concurrent_streams(1 << 20)
            .add_service(service)
            .serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true)))
            .await?;
        Ok(())
    }
}

impl Client for Caller {
    async fn call(&mut self, payload: Bytes) -> Result<Bytes, Failure> {
        Ok(self.0.echo(Payload { data: payload }).await?.into_inner().data)
    }
}
