//! Channels and pools that log in on each connection.

use std::sync::{Arc, OnceLock};

use fiber_rpc::{
    Bytes, CallContext, Channel, Code, Login, LoginCalls, Pool, PoolConfig, Server, ServerHandle, Service,
    Status,
};

use crate::support::{any_address, patient, run, soon};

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
    run(1, || {
        let address = serve().local_addr();
        let who = |channel: Channel| channel.call("test.Names", "Who", Bytes::new(), soon()).unwrap();
        assert_eq!(who(Channel::new(address, patient()).with_login(Some(Arc::new(As("ada"))))), "ada");
        assert_eq!(who(Channel::new(address, patient())), "", "connections share no state");
        let pool = Pool::new(PoolConfig::default()).with_login(Some(Arc::new(As("bob"))));
        for _ in 0..2 {
            assert_eq!(who(pool.channel(address)), "bob");
            pool.remove(address);
        }
    });
}

#[test]
fn no_call_is_sent_after_a_failed_login() {
    run(1, || {
        let channel = Channel::new(serve().local_addr(), patient()).with_login(Some(Arc::new(As("mallory"))));
        let error = channel.call("test.Names", "Who", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_sent() && error.to_string().ends_with("login failed: no such user"), "{error}");
    });
}
