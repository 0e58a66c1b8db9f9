//! tonic's side of the question of [`bench_kit::overload`], with all of its default settings.

use bench_kit::overload::{CONNECTIONS, DEADLINE, HOLD, Overload, QUERY};
use bytes::Bytes;
use peer_load::Failure;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::Payload;
use crate::echo::echo_client::EchoClient;
use crate::echo::echo_server::{Echo, EchoServer};

/// The handler, with its pool if it needs one.
struct Work(Option<Semaphore>);

#[tonic::async_trait]
impl Echo for Work {
    async fn echo(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        match &self.0 {
            Some(pool) => {
                let _connection = pool.acquire().await;
                sleep(QUERY).await;
            }
            None => std::thread::sleep(HOLD),
        }
        Ok(Response::new(request.into_inner()))
    }
}

/// Serves on one runtime, and calls from another.
pub(crate) fn answer(load: Overload) -> Result<(), Failure> {
    let runtime = || Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let (serving, calling) = (runtime()?, runtime()?);
    let listener = serving.block_on(TcpListener::bind("127.0.0.1:0"))?;
    let address = listener.local_addr()?;
    let service = EchoServer::new(Work(load.uses_pool.then(|| Semaphore::new(CONNECTIONS))));
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    serving.spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
    let outcome = calling.block_on(async {
        let client = EchoClient::connect(format!("http://{address}")).await?;
        let began = Instant::now();
        let mut calls = Vec::new();
        for due in load.schedule() {
            sleep_until(began + due).await;
            let mut client = client.clone();
            let mut request = Request::new(Payload { data: Bytes::new() });
            request.set_timeout(DEADLINE);
            calls.push(tokio::spawn(async move {
                matches!(timeout(DEADLINE, client.echo(request)).await, Ok(Ok(_)))
            }));
        }
        let mut in_time = Vec::new();
        for call in calls {
            in_time.push(call.await?);
        }
        load.report(&in_time);
        Ok(())
    });
    serving.shutdown_background();
    outcome
}
