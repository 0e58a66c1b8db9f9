"""The table of the sweep: scenes, each with its rows. `operations` explains the notation of a row."""

import dataclasses
import re
from collections.abc import Callable

from harness.resp import Command
from harness.sweep.data import (
    NO_VALUE,
    Value,
    bitmap,
    document,
    hash_of,
    hash_with_ttls,
    hyperloglog,
    letters,
    list_of,
    number,
    pending_stream,
    places,
    set_of,
    sorted_set,
    stream,
    string,
    text,
    uuid,
)

Version = tuple[int, ...]

# The first row of a shape whose data is large enough, about 500 kB, to stand out from the buffers of a server.
MEMORY = "bytes of memory a key"
OLDEST_REDIS = (7, 0)
FIELD_TTLS = (7, 4)
# The first version of Redis that can run a row with this pattern.
SINCE = {r"\bSETINFO\b": (7, 2), r"\bh[gs]etex\b": (8, 0), r"\bxackdel\b": (8, 2), r"\bxreadgroup .* claim\b": (8, 4)}
# Any other error fails its row.
EXPECTED_ERRORS = {"lpush K wrongtype": b"WRONGTYPE"}


@dataclasses.dataclass(frozen=True)
class Shape:
    """Keys that all have the same value. The rows are pipelined."""

    title: str
    keys: int
    value: Value
    rows: list[str]
    # The first version of Redis that can make the value.
    since: Version = OLDEST_REDIS


@dataclasses.dataclass(frozen=True)
class Audience:
    """Other clients that stay connected beside the pipelined rows. `commands` gets the number of a client, and returns what it sends."""

    title: str
    clients: int
    commands: Callable[[int], list[Command]]
    rows: list[str]
    # Whether the commands of a client get no reply.
    is_blocked: bool = False
    # The setting `notify-keyspace-events`.
    events: str = ""
    # What the connections of the rows send first.
    own_commands: tuple[Command, ...] = ()


@dataclasses.dataclass(frozen=True)
class NewConnection:
    """An operation connects, sends the commands of its row one at a time, and disconnects."""

    title: str
    commands: dict[str, list[Command]]
    has_tls: bool = False

    @property
    def rows(self) -> list[str]:
        return list(self.commands)


@dataclasses.dataclass(frozen=True)
class RoundTrips:
    """Clients that cannot pipeline. In an operation, each client sends all turns of the row for its own key, and waits after each."""

    title: str
    clients: int
    rows: list[str]


Scene = Shape | Audience | NewConnection | RoundTrips


@dataclasses.dataclass(frozen=True, eq=False)
class Row:
    """A row of a scene. Two rows with the same title are distinct."""

    scene: Scene
    text: str

    @property
    def title(self) -> str:
        return f"{self.scene.title}: {self.text}"

    def since(self) -> Version:
        """Returns the first version of Redis that has the commands of this row and of its data."""
        of_data = self.scene.since if isinstance(self.scene, Shape) else OLDEST_REDIS
        return max([of_data, *(version for pattern, version in SINCE.items() if re.search(pattern, self.text))])


WHOLE_VALUE = [
    "expire K 9999", "rename K spare; rename spare K", "copy K spare replace", "dump K", "restore spare 0 P replace", "memory usage K",
]
HASH = ["hget K M", "hmget K M*5", "hset K M R", "hset K N 7|hdel K N", "hlen K", "hrandfield K", "hscan K 0 count 20"]
SET = ["sismember K M", "smismember K M*5", "sadd K M", "sadd K N|srem K N", "scard K", "srandmember K", "sscan K 0 count 20"]
ZSET = [
    "zscore K M", "zrank K M", "zincrby K 3 M", "zadd K R N|zrem K N", "zrevrange K 0 9 withscores", "zrangebyscore K I +inf limit 0 5",
    "zcount K 5 I",
]
LIST = ["lpush K M; ltrim K 0 LAST", "rpush K M|lpop K", "lindex K I", "lrange K 0 9", "lset K I M", "lmove K K left right"]
SEARCH = ["lpos K M", "linsert K before M N|lrem K -1 N"]
STREAM = [
    "xadd K maxlen SIZE * f V20", "xadd K maxlen ~ SIZE * f V20", "xrange K - + count 10", "xrevrange K + - count 1", "xlen K",
    "xread count 10 streams K 0", "xinfo stream K",
]

# The rows of a shape run in this order on the same data, so a row that appears twice shows the effect of the writes between.
SHAPES = [
    Shape("strings of 64 B", 50_000, string("v" * 64), [
        MEMORY, "get K", "set K V64", "set K V64 get", "set K V64 nx", "mget O*20", "mset O,V64*20", "exists K", "type K", "strlen K",
        "getrange K 5 20", "setrange K 5 abc", "del K|set K V64", "getdel K|set K V64", "rename K spare; rename spare K",
        "copy K spare replace", "dump K", "restore spare 0 P replace", "move K 1; select 1; move K 0; select 0", "randomkey", "dbsize",
        "object encoding K", "scan 0", "scan 0 count 1000", "scan 0 count 1000 match k:1*5", "scan 0 count 1000 type hash", "keys k:00012*",
        "keys *0012*", "keys *", "multi; set K V64; get O; exec", "watch O*20; unwatch", "evalsha $get 1 K", "evalsha $reads 1 K",
        "evalsha $pcall 1 K", "lcs K O", "lpush K wrongtype", "set U V64", "set U V64 ex 9999", "set U V64 nx px 30000; del U",
    ]),
    Shape("strings with TTLs", 50_000, string("v" * 64, "ex", 5000), [
        MEMORY, "get K", "ttl K", "set K V64 ex 9999", "set K V64 keepttl", "expire K 9999", "getex K ex 9999", "pexpire K BIG",
        "persist K|expire K 9999",
    ]),
    Shape("counters", 50_000, string(5), [
        MEMORY, "incr K", "multi; incr K; expire K 9999; exec", "evalsha $limiter 1 K", "fcall limiter 1 K", "incrbyfloat K 0.25",
    ]),
    Shape("strings of 900 B", 20_000, string("v" * 900, "ex", 5000), [MEMORY, "get K", "set K V900 ex 9999", "expire K 9999", "exists K"]),
    Shape("strings of 20 kB", 3000, string("v" * 20_000, "ex", 5000), [
        MEMORY, "get K", "set K V20000", "strlen K", "getrange K 100 200", *WHOLE_VALUE, "getex K ex 9999", "append K V50", "get K",
    ]),
    Shape("strings of 500 kB", 100, string("v" * 500_000, "ex", 5000), [
        MEMORY, "get K", "set K V500000", "expire K 9999", "rename K spare; rename spare K", "evalsha $get 1 K", "append K V50", "get K",
    ]),
    Shape("bitmaps of 1 kB", 5000, bitmap(8000), [
        MEMORY, "setbit K I 1|setbit K I 0", "getbit K I", "bitcount K", "bitfield K incrby u8 I 1", "bitop or spare K O",
    ]),
    Shape("bitmaps of 1 MB", 20, bitmap(8_000_000), [
        MEMORY, "bitpos K 1", "setbit K I 1", "getbit K I", "bitcount K", "bitcount K 1000 2000", "bitfield K incrby u8 I 1",
        "bitfield K set,u1,I,1*7", "bitfield_ro K get,u1,I*7", "bitop and spare K O", "bitop or spare O*7", "get K",
    ]),
    Shape("sparse HyperLogLogs", 3000, hyperloglog(300), [
        MEMORY, "pfcount K", "pfadd K M", "pfcount O*7", "pfmerge spare O*7", "pfadd K U", "pfadd K U; pfcount K",
    ]),
    Shape("dense HyperLogLogs", 300, hyperloglog(3000), [
        MEMORY, "pfcount K", "pfadd K M", "pfcount O*7", "pfmerge spare O*7", "pfadd K U", "pfadd K U*100", "pfadd K U; pfcount K",
    ]),
    Shape("one HyperLogLog", 1, hyperloglog(20_000), ["pfcount K", "pfadd K U"]),
    Shape("places", 1, places(100_000), [
        MEMORY, "geoadd K 13.5 52.5 N|zrem K N", "geopos K M", "geodist K M M", "geohash K M",
        "geosearch K frommember M byradius 1 km asc withdist withcoord", "geosearch K frommember M byradius 10 km asc count 10",
        "geosearch K frommember M bybox 5 5 km count 10 any", "geosearchstore spare K frommember M byradius 3 km",
    ]),
    Shape("hashes of 10", 20_000, hash_of(10, text, letters(20)), [MEMORY, *HASH, "hgetall K", "hset U M,V20*10", *WHOLE_VALUE]),
    Shape("hashes of 100", 5000, hash_of(100, text, letters(40)), [MEMORY, *HASH, "hgetall K", "hkeys K", *WHOLE_VALUE]),
    Shape("hashes of 8 with a long value", 5000, hash_of(8, text, lambda i: "v" * (600 if i == 0 else 20)), [
        MEMORY, "hget K M", "hgetall K", "hset K M V20", "hset U data V600 M,V20*7", "expire K 9999",
    ]),
    Shape("hashes of 30 counters", 5000, hash_of(30, text, lambda i: i * 131), [MEMORY, "hget K M", "hincrby K M 1", "hgetall K"]),
    Shape("hashes of 400 integers", 5000, hash_of(400, number, lambda i: i * 131), [
        MEMORY, *HASH, "hincrby K M 1", "hgetall K", "expire K 9999",
    ]),
    Shape("one hash of 400 integers", 1, hash_of(400, number, lambda i: i * 131), ["hget K M", "hmget K M*5", "hincrby K M 1"]),
    Shape("hashes of 1,000", 300, hash_of(1000, text, lambda i: i), [MEMORY, *HASH, "hgetall K", *WHOLE_VALUE]),
    Shape("one large hash", 1, hash_of(200_000, text, letters(20)), [
        MEMORY, *HASH, "hincrbyfloat K N 0.5", "hset K M,V20*50", "hset K M R; hget K M", "hrandfield K 100 withvalues", "hgetall K",
        "hset K M V2000",
    ]),
    Shape("hashes of 20 with TTLs", 5000, hash_with_ttls(20), [
        MEMORY, "hget K M", "httl K fields 1 M", "hexpire K 9999 fields 1 M", "hsetex K ex 9999 fields 1 M V20",
        "hgetex K ex 9999 fields 1 M", "hgetall K",
    ], since=FIELD_TTLS),
    Shape("one large hash with TTLs", 1, hash_with_ttls(100_000), [
        MEMORY, "hget K M", "httl K fields 1 M", "hexpire K 9999 fields 1 M", "hsetex K ex 9999 fields 1 M V20", "hlen K", "hrandfield K",
    ], since=FIELD_TTLS),
    Shape("sets of 20", 10_000, set_of(20, uuid), [MEMORY, *SET, "smembers K", "sinter K O", "sunion K O"]),
    Shape("sets of 30 integers", 5000, set_of(30, number), [MEMORY, *SET, "smembers K", "sinter K O"]),
    Shape("sets of 400 integers", 5000, set_of(400, number), [
        MEMORY, *SET, "smembers K", "sinter K O", "sintercard 2 K O", "sunionstore spare K O", "sdiff K O", "expire K 9999", "dump K",
        "sort K limit 0 10", "spop K|sadd K R",
    ]),
    Shape("one set of 400 integers", 1, set_of(400, number), ["sismember K M", "smismember K M*5", "srandmember K", "sadd K N|srem K N"]),
    Shape("sets of 2,000", 100, set_of(2000, text), [
        MEMORY, *SET, "smembers K", "sinter K O", "sintercard 2 K O", "sunion K O", "sdiff K O", "sinterstore spare K O",
        "sunionstore spare K O", "sort K alpha limit 0 10", "sort K by nosort get #", *WHOLE_VALUE,
    ]),
    Shape("one large set", 1, set_of(200_000, number), [
        MEMORY, *SET, "srandmember K 100", "spop K; sadd K U", "smove K spare M; smove spare K M", "sadd K M*50",
    ]),
    Shape("sorted sets of 20", 10_000, sorted_set(20, uuid, lambda i: f"{i}.5"), [
        MEMORY, *ZSET, "zrange K 0 -1 withscores", "evalsha $window 1 K BIG M",
    ]),
    Shape("sorted sets of 100 integers", 5000, sorted_set(100, number, lambda i: 1_700_000_000_000 + i * 977), [
        MEMORY, *ZSET, "zrange K 0 -1", "zadd K BIG R; zremrangebyrank K 0 -101", "expire K 9999",
    ]),
    Shape("sorted sets of 2,000", 100, sorted_set(2000, text, lambda i: i), [
        MEMORY, *ZSET, "zrange K 0 -1 withscores", "zunionstore spare 2 K O", "zinterstore spare 2 K O weights 1 2", "zunion 2 K O",
        "zdiff 2 K O", "zintercard 2 K O", "zrangestore spare K 0 499", *WHOLE_VALUE,
    ]),
    Shape("one large sorted set", 1, sorted_set(200_000, text, lambda i: i), [
        MEMORY, *ZSET, "zadd K R,M*50", "zincrby K 3 M; zrevrank K M", "zmscore K M*20", "zrandmember K 10", "zscan K 0 count 100",
        "zpopmin K; zadd K BIG U", "zadd K BIG U; zremrangebyrank K 0 0", "zrange K 0 999",
    ]),
    Shape("one index of names", 1, sorted_set(100_000, text, lambda _: 0), [
        MEMORY, "zrangebylex K [member:05 + limit 0 10", "zlexcount K [member:01 [member:05",
    ]),
    Shape("lists of 20", 10_000, list_of(20, uuid), [MEMORY, *LIST, *SEARCH, "lrange K 0 -1"]),
    Shape("lists of 3 jobs", 10_000, list_of(3, lambda i: uuid(i) * 6), [MEMORY, "rpush K M|lpop K", "rpush U M", "lrange K 0 -1"]),
    Shape("lists of 100 integers", 5000, list_of(100, number), [MEMORY, *LIST, *SEARCH, "lrange K 0 -1", "llen K"]),
    Shape("lists of 1,000 integers", 1000, list_of(1000, number), [
        MEMORY, *LIST, *SEARCH, "lrange K 0 -1", "sort K limit 0 10", "sort K by w_* get o_* limit 0 10", "sort K store spare",
    ]),
    Shape("lists of 1,000", 300, list_of(1000, uuid), [
        MEMORY, *LIST, *SEARCH, "lrange K 0 -1", "evalsha $range 1 K", "evalsha $reply 1 K", *WHOLE_VALUE,
    ]),
    Shape("one long list", 1, list_of(200_000, uuid), [
        MEMORY, *LIST, "rpush K V500; lpop K", "rpush K M*100; lpop K 100", "rpoplpush K work; lrem work 1 M; rpop work; lpush K M",
        "lrem K 1 absent", "lrem K -1 absent",
    ]),
    Shape("streams of 10", 3000, stream(10), [MEMORY, *STREAM]),
    Shape("one long stream", 1, stream(50_000), [MEMORY, "xrange K - + count 1000", "dump K", *STREAM]),
    Shape("a group with 20,000 pending", 1, pending_stream(20_000), [
        MEMORY, "xpending K g", "xpending K g - + 10", "xpending K g - + 10 c5", "xpending K g idle 9999999 - + 10", "xinfo groups K",
        "xinfo consumers K g", "xautoclaim K g c1 9999999 0 count 10", "xreadgroup group g c1 count 10 claim 9999999 streams K >",
        "xreadgroup group g c1 count 10 streams K >", "xreadgroup group g c5 count 10 streams K 0", "xclaim K g c2 0 M",
        "xautoclaim K g c1 0 M count 10", "xadd K ID f V100; xreadgroup group g c1 count 1 streams K >; xack K g ID",
        "xadd K ID f V100; xreadgroup group g c1 count 1 streams K >; xackdel K g ids 1 ID",
    ]),
    Shape("JSON of 1.5 kB", 100, document(20), [
        "evalsha $decode 1 K", "evalsha $json 1 K", "evalsha $pack 1 K", "evalsha $patterns 1 K", "evalsha $gsub 1 K", "evalsha $find 1 K",
        "evalsha $sha 1 K",
    ]),
    Shape("JSON of 75 kB", 10, document(1000), [MEMORY, "evalsha $decode 1 K", "evalsha $json 1 K", "evalsha $pack 1 K"]),
    Shape("no data", 1, NO_VALUE, [
        "evalsha $empty 1 K 7", "evalsha $calls 1 K 7", "evalsha $loop 1 K 7", "evalsha $long 1 K 7", "evalsha $concat 1 K 7",
        "evalsha $format 1 K 7", "evalsha $numbers 1 K 7", "evalsha $sort 1 K 7", "evalsha $sortby 1 K 7", "evalsha $queue 1 K 7",
        "evalsha $struct 1 K 7", "evalsha $bits 1 K 7", "eval SOURCE 0", "script load SOURCE", "script exists $get", "ping", "echo V20",
        "time", "select 0", "client setname app", "client info", "client list", "config get maxmemory", "info", "info memory",
        "info replication", "command docs", "command", "slowlog get", "publish news V100", "pubsub numsub news",
    ]),
]

TRACKING = ("CLIENT", "TRACKING", "ON")
RESP3 = ("HELLO", 3)


def patterns(client: int) -> list[Command]:
    return [["PSUBSCRIBE", *(f"app#/room{client}.{room}#*" for room in range(100))]]


def channels(client: int) -> list[Command]:
    return [["SUBSCRIBE", *(f"room{client}.{room}" for room in range(5000))]]


def prefixes(client: int) -> list[Command]:
    return [RESP3, [*TRACKING, "BCAST", *(word for prefix in range(100) for word in ("PREFIX", f"t{client}.{prefix}:"))]]


AUDIENCES = [
    Audience("a subscriber", 1, lambda _: [["SUBSCRIBE", "news"]], ["publish news V100"]),
    Audience("100 subscribers", 100, lambda _: [["SUBSCRIBE", "news"]], ["publish news V100", "publish news V20000"]),
    Audience("a sharded subscriber", 1, lambda _: [["SSUBSCRIBE", "news"]], ["spublish news V100"]),
    Audience("1,000 patterns", 10, patterns, ["publish app#/room5.5#x V100"]),
    Audience("50,000 channels", 10, channels, ["publish room5.5 V100", "pubsub channels room5.55*"]),
    Audience("keyspace events", 1, lambda _: [["PSUBSCRIBE", "__key*__:*"]], ["set K V64"], events="KEA"),
    Audience("keyspace events without a listener", 0, lambda _: [], ["set K V64 ex 9999"], events="Egx"),
    Audience("10 tracking a prefix", 10, lambda _: [RESP3, [*TRACKING, "BCAST", "PREFIX", "k:"]], ["set K V64"]),
    Audience("1,000 tracked prefixes", 10, prefixes, ["set K V64"]),
    Audience("a monitor", 1, lambda _: [["MONITOR"]], ["set K V64"]),
    Audience("500 blocked clients", 500, lambda client: [["BLPOP", f"idle{client}", 0]], ["rpush K V20|lpop K"], is_blocked=True),
    Audience("500 idle clients", 500, lambda _: [], ["client list", "info"]),
    Audience("tracking", 0, lambda _: [], ["get K|set K V64"], own_commands=(RESP3, (*TRACKING, "NOLOOP"))),
]

USER, PASSWORD = "app", "secret"
GET = ("GET", "k")
NEW_CONNECTIONS = [
    NewConnection("a new connection", {
        "GET": [GET],
        "AUTH, GET": [["AUTH", USER, PASSWORD], GET],
        "HELLO, SETINFO, SELECT, GET": [[*RESP3, "AUTH", USER, PASSWORD], ["CLIENT", "SETINFO", "LIB-NAME", "app"], ["SELECT", 1], GET],
    }),
    NewConnection("a new connection", {"TLS, GET": [GET]}, has_tls=True),
    NewConnection("a new connection", {
        "INFO, GET": [["INFO"], GET],
        "SUBSCRIBE": [["SUBSCRIBE", "reply"]],
        "TRACKING, GET": [RESP3, TRACKING, GET],
    }),
]

# Each row has its own scene, because the types of their keys differ.
ROUND_TRIPS = [
    RoundTrips("40 clients", 40, ["watch K; get K|multi; set K V64; exec"]),
    RoundTrips("40 clients", 40, ["rpush K V20|blpop K 1"]),
]

SCENES: list[Scene] = [*SHAPES, *AUDIENCES, *NEW_CONNECTIONS, *ROUND_TRIPS]
ROWS = [Row(scene, row) for scene in SCENES for row in scene.rows]
