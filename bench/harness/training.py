"""A mixed workload and its clusters, which show the compiler and the linker what a node mostly executes."""

import random
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.callgrind import free_addresses
from harness.launcher import Nodes
from harness.resp import Client, Command

CONNECTIONS = 24
TIMEOUT_S = 120
KEYS = 30_000
FEW_KEYS = 200
SCRIPTS = {
    "LIMITER": "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 60) end return n",
    "UNLOCK": "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0",
    "JSON": "local job = cjson.decode(cjson.encode({id = ARGV[1], tags = {1, 2}})) redis.call('hset', KEYS[1], 'job', cmsgpack.pack(job))"
    " return redis.call('hgetall', KEYS[1])",
}
# Each line has a weight and a request, or several that are sent together. # is one of many numbers, % one of few, and ! a new one.
# VALUE is short, and LONG has up to 20 KB.
WORKLOAD = """
12 SET key:# VALUE
12 GET key:#
3 SET expiring:% VALUE EX 3600
3 SET new:! VALUE
1 SET lock:# VALUE NX PX 200
1 SET long:% LONG
1 GET long:%
4 INCR counter:#
1 INCRBY counter:# %; DECR counter:#; APPEND text:# x; STRLEN text:#
1 MSET key:# VALUE key:# VALUE key:# VALUE; MGET key:# key:# key:#
1 EXISTS key:#; TYPE key:#; TTL expiring:%; EXPIRE key:# 600; DEL key:#; SCAN 0
3 HSET hash field:# VALUE
3 HSET object:% field:% !
2 HGET object:% field:%
1 HGET hash field:#; HINCRBY counts:% field:% 1; HMGET object:% field:% field:%; HDEL object:% field:%; HGETALL counts:%
3 LPUSH list VALUE
1 RPUSH queue:% VALUE; LRANGE queue:% 0 9; LLEN list; RPOP list; LMOVE list list LEFT RIGHT; LPOP queue:%; LTRIM queue:% 0 99
1 RPUSH jobs VALUE; BLPOP jobs 0
2 SADD set member:#
2 SADD numbers:{a}% %; SMOVE numbers:{a}% numbers:{a}% %; SISMEMBER numbers:{a}% %; SREM numbers:{a}% %
1 SISMEMBER set member:#; SCARD set; SMEMBERS numbers:{a}%; SINTER numbers:{a}% numbers:{a}%; SPOP set
3 ZADD sorted # member:#
1 ZADD ranks:% # member:%; ZINCRBY ranks:% 1.5 member:%; ZRANGE ranks:% 0 9 WITHSCORES; ZREM ranks:% member:%
1 ZSCORE sorted member:#; ZRANK sorted member:#; ZRANGEBYSCORE sorted # +inf LIMIT 0 10; ZPOPMIN sorted
1 XADD stream MAXLEN ~ 5000 * field VALUE; XREADGROUP GROUP group worker COUNT 1 NOACK STREAMS stream >; XRANGE stream - + COUNT 5
1 SETBIT bits:% # 1; BITCOUNT bits:%; PFADD visitors:% !; GEOADD places 10.# 50.# member:#; PUBLISH channel VALUE
3 EVAL LIMITER 1 limit:#
1 EVAL UNLOCK 1 lock:# VALUE; EVAL JSON 1 job:% !
1 MULTI; INCR {a}total; SET {a}last VALUE; EXEC; PING
"""
dice = random.Random(1)


def word(template: str) -> str:
    if template in SCRIPTS:
        return SCRIPTS[template]
    if template in ("VALUE", "LONG"):
        return f"{dice.getrandbits(24):0{dice.choice([16, 64, 64, 64, 100]) if template == 'VALUE' else dice.randrange(300, 20_000)}}"
    for sign, numbers in (("#", KEYS), ("%", FEW_KEYS), ("!", 1 << 40)):
        if sign in template:
            return template.replace(sign, f"{dice.randrange(numbers):0{12 if template.endswith(':#') else 1}}")
    return template


def connect(port: int) -> Client:
    return Client(socket.create_connection(("127.0.0.1", port), TIMEOUT_S))


def drive(ports: list[int], rounds: int, workload: str = WORKLOAD) -> None:
    """Runs a workload. Most connections go to the first port."""
    with ExitStack() as stack:
        clients = [stack.enter_context(connect(ports[0] if number % 4 else dice.choice(ports))) for number in range(CONNECTIONS)]
        clients[0].pipeline([["DEL", "stream"], ["XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM"]])
        for line in workload.strip().splitlines():
            weight, requests = line.split(" ", 1)
            templates = [request.split() for request in requests.split(";")]
            for pipeline in [max(16 // len(templates), 1), 1, 1, 1, 1] * int(weight) * rounds:
                batch: list[list[Command]] = [[[*map(word, request)] for request in templates * pipeline] for _ in clients]
                step = len(batch[0]) if pipeline > 1 else 1
                for first in range(0, len(batch[0]), step):
                    for client, commands in zip(clients, batch):
                        client.send(commands[first : first + step])
                    for client in clients:
                        for _ in range(step):
                            client.receive()


def queue_jobs(port: int, rounds: int) -> None:
    """Pushes jobs in transactions, while their workers wait for them."""
    with ExitStack() as stack:
        clients = [stack.enter_context(connect(port)) for _ in range(CONNECTIONS)]
        workers, producers = clients[::2], clients[1::2]
        for _ in range(rounds):
            for worker in workers:
                worker.send([["BRPOP", "{q}urgent", "{q}usual", TIMEOUT_S]])
            for producer in producers:
                job = "j" * dice.randrange(50, 500)
                producer.send([["MULTI"], ["SADD", "{q}names", "usual"], ["LPUSH", "{q}usual", job], ["EXEC"]])
            for client in producers * 4 + workers:
                client.receive()


class Cluster(Nodes):
    """The nodes of one shard. While they run, the first of `ports` is the Redis port of the leader."""

    def __init__(self, program: Path, folder: Path, size: int) -> None:
        folder.mkdir()
        settings = {"cluster": folder.name, "workers": size // 2 + 1, "log_level": "error", "election_ms": 3000, "split_requests": "on"}
        super().__init__(program, folder, free_addresses(size), settings | {"request_timeout_ms": TIMEOUT_S * 1000})
        self.ports = [address.resp for address in self.addresses.values()]

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs the nodes. They write their profiles when they shut down."""
        with self:
            self.start(flags=["--stop-with-stdin"], stdin=subprocess.PIPE)
            self.ports.sort(key=lambda port: self.wait("a node to take writes", lambda: role(port)) != "leader")
            yield
            self.stop()


def role(port: int) -> str:
    """Returns the role of a node, and fails unless the node takes writes."""
    with connect(port) as client:
        client.call("SADD", "ready", "yes")
        return client.info("raft")["raft_role"]
