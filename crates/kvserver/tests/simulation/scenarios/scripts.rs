//! Scripts.

use super::scenario;
use crate::client::Value;
use crate::cluster::Layout;

#[test]
fn an_endless_script_times_out_and_changes_nothing() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.followers(0)[0].connect();
        let reply = client.call(r#"EVAL "redis.call('SET', KEYS[1], 1) while true do end" 1 key"#);
        assert_eq!(reply.error_code(), Some("ERR"), "{reply:?}");
        assert_eq!(client.call("GET key"), Value::Null);
    });
}
