//! Commands of Redis 7.0 without a function here. Rules of users may name them, so that the users
//! of a Redis can be imported. A row in the file of a family replaces the name in this one.

use super::spec::{ADMIN, Spec, family, missing};

const COMMANDS: &str = "bgrewriteaof blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin debug dump \
    failover geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch \
    geosearchstore hdel hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset hsetnx \
    hstrlen hvals lindex linsert llen lmove lmpop lolwut lpop lpos lpush lpushx lrange lrem lset ltrim \
    migrate pfadd pfcount pfdebug pfmerge pfselftest psubscribe psync publish pubsub punsubscribe replconf \
    replicaof restore restore-asking rpop rpoplpush rpush rpushx sadd scard sdiff sdiffstore sinter \
    sintercard sinterstore sismember slaveof smembers smismember smove sort sort_ro spop spublish srandmember srem sscan \
    ssubscribe subscribe sunion sunionstore sunsubscribe swapdb sync unsubscribe xack xadd xautoclaim xclaim xdel xgroup \
    xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim zadd zcard zcount zdiff zdiffstore zincrby zinter \
    zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore \
    zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore \
    zrevrank zscan zscore zunion zunionstore \
    pubsub|channels pubsub|numpat pubsub|numsub pubsub|shardchannels pubsub|shardnumsub xgroup|create \
    xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid xinfo|consumers xinfo|groups xinfo|stream \
    cluster|countkeysinslot cluster|getkeysinslot cluster|links memory|malloc-stats memory|stats";

/// The rights to some of these decide what a user may do with `kvctl`.
const CLUSTER: &str = "addslots addslotsrange bumpepoch count-failure-reports delslots delslotsrange failover \
    flushslots forget meet replicas replicate reset saveconfig set-config-epoch setslot slaves";

pub(super) fn rows() -> Vec<Spec> {
    let client = missing("client|", "caching", 0).chain(missing("client|", "pause", ADMIN));
    let others = missing("", COMMANDS, 0).chain(missing("cluster|", CLUSTER, ADMIN));
    family("", "connection", 2, client).into_iter().chain(others).collect()
}
