//! The requests of generated clients to their callers, and of generated servers to their
//! implementations.

use std::sync::{Arc, Mutex};

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::{
    CallContext, CallError, CallOptions, Caller, ClientStream, MethodKind, Reply, Request, Server, Service,
    Status,
};

mod echo {
    #![allow(missing_docs)]
    fiber_rpc::include_proto!("moon.echo");
}

use echo::{DelayRequest, EchoClient, EchoReply, EchoRequest, EchoServer};

/// Records each request and passes it on.
struct Recording<C> {
    inner: C,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl<C: Caller> Caller for Recording<C> {
    fn unary(&self, request: Request) -> Result<Reply, CallError> {
        self.requests.lock().expect("no test panics while it holds this").push(request.clone());
        self.inner.unary(request)
    }

    fn open(&self, request: Request) -> Result<ClientStream, CallError> {
        self.inner.open(request)
    }

    fn one_way(&self, request: Request) -> Result<(), CallError> {
        self.inner.one_way(request)
    }
}

struct Echo;

impl echo::Echo for Echo {
    fn echo(&self, cx: &CallContext, request: EchoRequest) -> Result<EchoReply, Status> {
        match cx.metadata().get("refuse") {
            Some(why) => Err(Status::application(String::from_utf8_lossy(why).into_owned())),
            None => Ok(EchoReply { payload: request.payload }),
        }
    }

    fn delay(&self, _cx: &CallContext, request: DelayRequest) -> Result<EchoReply, Status> {
        fiber_runtime::time::sleep(std::time::Duration::from_micros(request.pause_us));
        Ok(EchoReply { payload: request.payload })
    }
}

#[test]
fn client_calls_through_any_caller_and_says_which_methods_are_idempotent() {
    run(1, || {
        let server = Server::builder().service(EchoServer::new(Echo)).bind(any_address()).unwrap().spawn();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let client = EchoClient::new(Recording { inner: channel(&server), requests: Arc::clone(&requests) });
        let payload = Bytes::from("typed");
        let reply = client.echo(&EchoRequest { payload: payload.clone() }, soon()).unwrap();
        assert_eq!(reply.payload, payload);
        let request = DelayRequest { payload: payload.clone(), pause_us: 1 };
        assert_eq!(client.delay(&request, CallOptions::within(millis(20_000))).unwrap().payload, payload);
        let made: Vec<_> = requests
            .lock()
            .unwrap()
            .iter()
            .map(|request| {
                (request.service.to_string(), request.method.to_string(), request.options.idempotent)
            })
            .collect();
        let service = "moon.echo.Echo".to_owned();
        assert_eq!(
            made,
            [(service.clone(), "Echo".to_owned(), true), (service, "Delay".to_owned(), false)],
            "the .proto file says so of Echo only"
        );
        client.caller().inner.close();
        server.shutdown(soon());
    });
}

#[test]
fn caller_may_be_chosen_while_the_program_runs() {
    run(1, || {
        let server = Server::builder().service(EchoServer::new(Echo)).bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        let recording = Recording { inner: channel.clone(), requests: Arc::default() };
        let callers: [Box<dyn Caller>; 2] = [Box::new(channel.clone()), Box::new(recording)];
        for caller in callers {
            let client: EchoClient<Box<dyn Caller>> = EchoClient::new(caller);
            let reply = client.echo(&EchoRequest { payload: Bytes::from("x") }, soon()).unwrap();
            assert_eq!(reply.payload, "x");
        }
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn metadata_of_the_options_reaches_the_implementation() {
    run(1, || {
        let server = Server::builder().service(EchoServer::new(Echo)).bind(any_address()).unwrap().spawn();
        let client = EchoClient::new(channel(&server));
        let options = CallOptions::new(soon()).metadata("refuse", "because");
        let error = client.echo(&EchoRequest::default(), options).unwrap_err();
        assert_eq!(error.status().map(Status::message), Some("because"), "{error}");
        client.channel().close();
        server.shutdown(soon());
    });
}

#[test]
fn generated_service_describes_its_methods_and_schema() {
    let service = EchoServer::new(Echo);
    let descriptor = service.descriptor().unwrap();
    let methods: Vec<_> =
        descriptor.methods.iter().map(|method| (method.name, method.kind, method.idempotent)).collect();
    assert_eq!(methods, [("Echo", MethodKind::Unary, true), ("Delay", MethodKind::Unary, false)]);
    let set = String::from_utf8_lossy(descriptor.file_descriptor_set);
    assert!(set.contains("moon.echo") && set.contains("DelayRequest"), "the schema is that of the file");
}

#[test]
fn calls_that_were_started_together_take_as_long_as_one() {
    simulate(|| {
        let server = Server::builder().service(EchoServer::new(Echo)).bind(any_address()).unwrap().spawn();
        let client = EchoClient::new(channel(&server));
        let begin = fiber_runtime::time::now();
        let pending: Vec<_> = (0..200u8)
            .map(|n| {
                let request = DelayRequest { payload: Bytes::from(vec![n]), pause_us: 100_000 };
                client.delay_async(&request, soon())
            })
            .collect();
        for (n, call) in pending.into_iter().enumerate() {
            assert_eq!(call.wait().unwrap().payload[..], [n as u8], "each reply is that of its call");
        }
        let took = fiber_runtime::time::now() - begin;
        assert!(took < millis(15_000), "one after the other would have taken 20 s: {took:?}");
        client.channel().close();
        server.shutdown(soon());
    });
}

#[test]
fn checked_in_code_of_the_built_in_services_is_current() {
    let (fresh, kept) = (env!("OUT_DIR"), concat!(env!("CARGO_MANIFEST_DIR"), "/src/builtin/generated"));
    for file in std::fs::read_dir(kept).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let read = |folder: &str| std::fs::read(format!("{folder}/{name}")).unwrap();
        assert!(read(fresh) == read(kept), "{name} is out of date: cp {fresh}/{name} {kept}");
    }
}
