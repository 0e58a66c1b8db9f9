//! Two data nodes and a witness.

use fiber_runtime::sim::network;

use super::scenario;
use crate::cluster::Layout;
use crate::simulate::{SETTLE_TIME, within};

#[test]
fn a_data_node_that_does_not_reach_the_leader_serves_through_the_witness() {
    scenario(Layout { witness: Some(2), ..Layout::default() }, |cluster| {
        let (leader, follower) = (cluster.leader(0), cluster.followers(0).remove(0));
        network::cut(&leader.host, &follower.host);
        network::cut(&follower.host, &leader.host);
        assert_eq!(leader.connect().call("SET key new").text(), "OK");
        let mut client = follower.connect();
        let value = within(SETTLE_TIME, || {
            Some(client.call("GET key")).filter(|it| !it.is_unavailable()).ok_or("no way".to_owned())
        });
        assert_eq!(value.text(), "new");
        assert_eq!(client.call("APPEND key er").number(), 5);
        assert_eq!(client.call("SCAN 0").texts(), ["0", "key"]);
        assert_eq!(leader.connect().call("GET key").text(), "newer");
    });
}
