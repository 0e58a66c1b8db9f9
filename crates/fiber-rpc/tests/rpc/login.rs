//! Channels and pools that log in on each connection.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use fiber_rpc::builtin::health::{HealthCheckRequest, HealthClient};
use fiber_rpc::{
    Admission, Bytes, CallContext, Channel, Code, Login, LoginCalls, Pool, PoolConfig, Protocol, Reservation,
    Server, ServerHandle, Service, Status,
};

use crate::support::{any_address, simulate, simulate_both, soon, speaking};

/// Remembers the name that each connection has logged in with.
struct Names;

impl Service for Names {
    fn name(&self) -> &str {
        "test.Names"
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        let name = cx.connection_state::<OnceLock<Bytes>>();
        match method {
            "LogIn" if payload == "mallory" => Err(Status::new(Code::Unauthenticated, "no such user")),
            "LogIn" => Ok(name.get_or_init(|| payload).clone()),
            _ => Ok(name.get().cloned().unwrap_or_default()),
        }
    }
}

struct As(&'static str);

impl Login for As {
    fn log_in(&self, calls: &mut LoginCalls<'_>) -> Result<(), Status> {
        calls.call("test.Names", "LogIn", self.0.into()).map(drop)
    }
}

fn serve() -> ServerHandle {
    Server::builder().service(Names).bind(any_address()).unwrap().spawn()
}

#[test]
fn each_connection_logs_in_before_its_first_call() {
    simulate_both(|protocol| {
        let address = serve().local_addr();
        let who = |channel: Channel| channel.call("test.Names", "Who", Bytes::new(), soon()).unwrap();
        assert_eq!(
            who(Channel::new(address, speaking(protocol)).with_login(Some(Arc::new(As("ada"))))),
            "ada"
        );
        assert_eq!(who(Channel::new(address, speaking(protocol))), "", "connections share no state");
        let pool = Pool::new(PoolConfig { channel: speaking(protocol), ..PoolConfig::default() })
            .with_login(Some(Arc::new(As("bob"))));
        for _ in 0..2 {
            assert_eq!(who(pool.channel(address)), "bob");
            pool.remove(address);
        }
    });
}

#[test]
fn no_call_is_sent_after_a_failed_login() {
    simulate_both(|protocol| {
        let channel =
            Channel::new(serve().local_addr(), speaking(protocol)).with_login(Some(Arc::new(As("mallory"))));
        let error = channel.call("test.Names", "Who", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_sent() && error.to_string().ends_with("login failed: no such user"), "{error}");
    });
}

/// Admits connections that have a name, and grants them 1 MiB.
struct Named(Arc<AtomicUsize>);

/// Bytes that are counted until the drop.
struct Granted(Arc<AtomicUsize>, usize);

impl Drop for Granted {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::SeqCst);
    }
}

impl Admission for Named {
    fn login_service(&self) -> &str {
        "test.Names"
    }

    fn check_login(&self, cx: &CallContext) -> Result<(), Status> {
        let name = cx.connection_state::<OnceLock<Bytes>>().get();
        name.map(drop).ok_or_else(|| Status::not_executed(Code::Unauthenticated, "who is there?"))
    }

    fn reserve(&self, _: &CallContext, _: &str, bytes: usize) -> Result<Reservation, Status> {
        if bytes > 1 << 20 {
            return Err(Status::not_executed(Code::Overloaded, "no memory"));
        }
        self.0.fetch_add(bytes, Ordering::SeqCst);
        Ok(Box::new(Granted(Arc::clone(&self.0), bytes)))
    }
}

/// Answers with the bytes that are granted while its call runs.
struct Meter(Arc<AtomicUsize>);

impl Service for Meter {
    fn name(&self) -> &str {
        "test.Meter"
    }

    fn call(&self, _: &CallContext, _: &str, _: Bytes) -> Result<Bytes, Status> {
        Ok(self.0.load(Ordering::SeqCst).to_string().into())
    }
}

fn serve_with_admission() -> ServerHandle {
    let granted = Arc::<AtomicUsize>::default();
    let server = Server::builder().service(Names).service(Meter(Arc::clone(&granted)));
    server.admission(Named(granted)).bind(any_address()).unwrap().spawn()
}

#[test]
fn a_stranger_gets_only_short_calls_of_the_login_service() {
    simulate_both(|protocol| {
        let channel = Channel::new(serve_with_admission().local_addr(), speaking(protocol));
        let call = |service, method, bytes| channel.call(service, method, vec![b'a'; bytes].into(), soon());
        for bytes in [0, 4096, 4097, 100_000, 5 << 20] {
            let error = call("test.Meter", "Read", bytes).unwrap_err();
            assert!(error.is_not_executed(), "{error}");
            assert_eq!(error.status().unwrap().message(), "who is there?");
        }
        let error = call("test.Names", "LogIn", 4097).unwrap_err();
        assert_eq!(error.status().unwrap().code(), Code::InvalidArgument);
        call("test.Names", "LogIn", 4096).unwrap();
        assert_eq!(call("test.Meter", "Read", 10_000).unwrap(), "0");
    });
}

#[test]
fn a_long_request_holds_its_reservation_until_its_call_ends() {
    simulate_both(|protocol| {
        let address = serve_with_admission().local_addr();
        let channel = Channel::new(address, speaking(protocol)).with_login(Some(Arc::new(As("ada"))));
        let read = |bytes| channel.call("test.Meter", "Read", vec![0; bytes].into(), soon());
        assert_eq!(read(1 << 20).unwrap(), "1048576");
        assert_eq!(read(0).unwrap(), "0");
        let error = read(2 << 20).unwrap_err();
        assert!(error.is_not_executed() && error.status().unwrap().code() == Code::Overloaded);
    });
}

#[test]
fn a_probe_needs_no_login() {
    simulate(|| {
        let channel = Channel::new(serve_with_admission().local_addr(), speaking(Protocol::Grpc));
        let (health, request) = (HealthClient::new(channel), HealthCheckRequest::default());
        assert_eq!(health.check(&request, soon()).unwrap().status, 1);
        let error = health.watch(&request, soon()).and_then(|mut changes| changes.recv()).unwrap_err();
        assert_eq!(error.status().unwrap().code(), Code::Unauthenticated);
    });
}
