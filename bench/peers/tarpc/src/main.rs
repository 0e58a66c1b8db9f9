//! tarpc's side of `rpc_bench`, on tarpc 0.38 over TCP.
//!
//! It uses the settings that its documentation recommends, and those that its users choose for
//! speed: bincode as the transport's encoding, a task per request on the server, `TCP_NODELAY`,
//! payloads as [`Bytes`], queues that hold all calls, frames of any size. bincode copies [`Bytes`]
//! as a whole, but a `Vec<u8>` byte by byte; `payload_type=vec` measures that.
#![forbid(unsafe_code)]

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bench_kit::Arguments;
use bytes::Bytes;
use futures::StreamExt;
use peer_load::{Client, Failure, Peer};
use serde::{Deserialize, Serialize};
use tarpc::server::{BaseChannel, Channel};
use tarpc::{ClientMessage, Response, client, context, serde_transport, server};
use tokio::net::{TcpListener, TcpStream};
use tokio_serde::formats::Bincode;
use tokio_util::codec::LengthDelimitedCodec;

#[tarpc::service]
trait Echo {
    /// Returns its payload.
    async fn echo(payload: Bytes) -> Bytes;
    /// Returns its payload, which has the type that users write first.
    async fn echo_vec(payload: Vec<u8>) -> Vec<u8>;
}

#[derive(Clone)]
struct Server;

impl Echo for Server {
    async fn echo(self, _: context::Context, payload: Bytes) -> Bytes {
        payload
    }

    async fn echo_vec(self, _: context::Context, payload: Vec<u8>) -> Vec<u8> {
        payload
    }
}

fn main() {
    let vec = Arguments::from_env().text("payload_type") == Some("vec");
    peer_load::answer(Tarpc { vec });
}

#[derive(Clone, Copy)]
struct Tarpc {
    vec: bool,
}

#[derive(Clone)]
struct Caller {
    client: EchoClient,
    vec: bool,
}

type Transport<Item, SinkItem> =
    serde_transport::Transport<TcpStream, Item, SinkItem, Bincode<Item, SinkItem>>;

fn transport<Item, SinkItem>(stream: TcpStream) -> Result<Transport<Item, SinkItem>, Failure>
where
    Item: for<'de> Deserialize<'de>,
    SinkItem: Serialize,
{
    stream.set_nodelay(true)?;
    let framed = LengthDelimitedCodec::builder().max_frame_length(1 << 30).new_framed(stream);
    Ok(serde_transport::new(framed, Bincode::default()))
}

impl Peer for Tarpc {
    type Client = Caller;

    async fn connect(self, address: SocketAddr, calls: usize) -> Result<Caller, Failure> {
        let mut config = client::Config::default();
        config.max_in_flight_requests = config.max_in_flight_requests.max(calls);
        config.pending_request_buffer = config.pending_request_buffer.max(calls);
        let stream = TcpStream::connect(address).await?;
        Ok(Caller { client: EchoClient::new(config, transport(stream)?).spawn(), vec: self.vec })
    }

    async fn serve(self, listening: impl FnOnce(SocketAddr) + Send) -> Result<(), Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        listening(listener.local_addr()?);
        loop {
            let (stream, _) = listener.accept().await?;
            let transport: Transport<ClientMessage<EchoRequest>, Response<EchoResponse>> = transport(stream)?;
            let config = server::Config { pending_response_buffer: 1000 };
            let requests = BaseChannel::new(config, transport).execute(Server.serve());
            tokio::spawn(requests.for_each(|request| async {
                tokio::spawn(request);
            }));
        }
    }
}

impl Client for Caller {
    async fn call(&mut self, payload: Bytes) -> Result<Bytes, Failure> {
        let mut context = context::current();
        context.deadline = Instant::now() + Duration::from_secs(30);
        Ok(match self.vec {
            false => self.client.echo(context, payload).await?,
            true => self.client.echo_vec(context, payload.into()).await?.into(),
        })
    }
}
