//! The workers on which a server runs its connections.

use std::collections::BTreeMap;
use std::ops::Range;

use fiber_rpc::{Bytes, CallContext, Dispatch, Server, Service, Status};

use crate::support::*;

/// Answers with the name of the thread of the connection.
struct Where;

impl Service for Where {
    fn name(&self) -> &str {
        "test.Where"
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Inline
    }

    fn call(&self, _: &CallContext, _: &str, _: Bytes) -> Result<Bytes, Status> {
        Ok(std::thread::current().name().unwrap().to_owned().into())
    }
}

/// Opens 24 connections one by one, and returns how many of them each of 4 workers has got.
fn shares(workers: Range<usize>, packed: usize) -> BTreeMap<u8, usize> {
    run(4, move || {
        let builder = Server::builder().service(Where).workers(workers).packed_connections(packed);
        let server = builder.bind(any_address()).unwrap().spawn();
        let channels: Vec<_> = (0..24).map(|_| channel(&server)).collect();
        let mut shares = BTreeMap::new();
        for channel in &channels {
            channel.connect_on(0);
            let name = channel.call("test.Where", "where", Bytes::new(), soon()).unwrap();
            *shares.entry(name.last().unwrap() - b'0').or_default() += 1;
        }
        server.shutdown(soon());
        shares
    })
}

#[test]
fn connections_are_spread_over_the_given_workers() {
    let shares = shares(1..9, 0);
    assert!(shares.keys().eq(&[1, 2, 3]) && shares.values().all(|share| *share <= 12), "{shares:?}");
}

#[test]
fn packed_connections_share_the_first_worker_and_further_ones_are_spread() {
    assert_eq!(shares(1..9, 24), BTreeMap::from([(1, 24)]));
    let shares = shares(1..9, 16);
    assert!(shares.keys().eq(&[1, 2, 3]) && shares[&1] >= 16, "{shares:?}");
}
