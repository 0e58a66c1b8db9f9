//! Cases whose timing cannot be produced from outside.

use fiber_runtime::Runtime;

use super::*;

#[test]
fn lease_for_a_caller_that_has_just_left_goes_to_the_next_in_line() {
    crate::testing::start(Runtime::builder().workers(1)).unwrap().block_on(|| {
        let config =
            PoolConfig { max_connections_per_peer: 1, max_calls_per_connection: 1, ..PoolConfig::default() };
        let pool = Pool::new(config);
        let peer = SocketAddr::from(([127, 0, 0, 1], 9));
        let deadline = time::now() + Duration::from_secs(20);
        let lease = pool.checkout(peer, deadline).unwrap();
        // Two waiters dropped their receivers and are still in the queue; a third one waits.
        let receivers: Vec<_> = (0..3)
            .map(|_| {
                let (slot, receiver) = oneshot::channel();
                pool.owner.shared.state.update(|state| {
                    let peer = state.peers.get_mut(&Target::from(peer)).unwrap();
                    let ticket = peer.number();
                    peer.waiting.push_back(Waiter { ticket, slot });
                });
                receiver
            })
            .collect();
        let last = receivers.into_iter().next_back().unwrap();
        drop(lease);
        let lease = last.recv_until(deadline).unwrap();
        assert_eq!((pool.stats().leased, pool.stats().waiting), (1, 0));
        drop(lease);
        assert_eq!(pool.stats().leased, 0);
    });
}
