//! `Local`: all commands that `resp/local/` executes.

use kv_protocol::command::events::Topic;

/// A command that needs the state of the connection or the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub enum Local {
    Auth, Hello, Quit, Reset, Select, Http, Multi, Discard, Unwatch, Info, Monitor, Role, Time, Lastsave, Wait,
    MemoryStats, WaitAof, Save, Bgsave, RewriteAof, Shutdown, Replconf, Sync,
    Subscribe(Topic), Unsubscribe(Topic), Client(Client), Acl(Acl), Cluster(Cluster), Config(Config), Slowlog(Slowlog),
    ReadOnly, Latency(Latency), Sentinel(Sentinel), Changes, HotKeys(HotKeys),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub enum HotKeys { Get, Reset, Start, Stop }

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub enum Client {
    Id, Info, GetName, SetName, SetInfo, List, Kill, ReadMode, Reply, Tracking, Caching, GetRedir, TrackingInfo,
    Unblock, Pause, Unpause, NoEvict, NoTouch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub enum Acl { DelUser, DryRun, GenPass, GetUser, List, Log, Save, SetUser, Users, WhoAmI }

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub enum Cluster { CountKeys, GetKeys, MyShardId, Replicas, Info, KeySlot, MyId, Nodes, Shards, Slots }

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub enum Config { Get, Set, ResetStat }

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub enum Slowlog { Get, Len, Reset }

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub enum Latency { Doctor, Graph, Histogram, History, Latest, Reset }

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub enum Sentinel { Address, CheckQuorum, Failover, Master, Masters, MyId, Replicas, Sentinels }
