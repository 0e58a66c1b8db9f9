"""The load generators. Each runs in a process of its own, and drives one node."""

import csv
import dataclasses
import json
from collections.abc import Sequence

from harness import Failure, programs
from harness.script import Session
from harness.servers import Etcd, Node, Server

# Seconds before a measurement of kv_bench, and of peer-etcd, where they are fixed.
WARM_UP, ETCD_WARM_UP = 0.25, 1
# How long it may take to put many keys, in seconds.
FILL_TIMEOUT = 900

# Commands for `Pipelines`.
KEY = "key:__rand_int__"
SET = ("SET", KEY, "__data__")
GET = ("GET", KEY)
LIMITER = "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 60) end return n"
LUA = ("EVAL", LIMITER, "1", "limit:__rand_int__")


@dataclasses.dataclass
class Result:
    """What a generator reports. `commands` counts the warm-up, too, as the CPU time of the servers does."""

    throughput: float
    commands: float
    p50_ms: float = 0
    p99_ms: float = 0
    max_ms: float = 0
    p999_ms: float = 0


@dataclasses.dataclass(frozen=True)
class Clients:
    """Clients that each put or get one key at a time. With a `rate` the loop is open: so many requests a second are due."""

    operation: str = "put"
    clients: int = 100
    connections: int = 50
    value_bytes: int = 256
    keys: int = 1000
    rate: int = 0

    def run(self, session: Session, server: Server, node: Node, seconds: float, warm_up: float = WARM_UP) -> Result:
        """Gets need `fill` first."""
        if isinstance(server, Etcd):
            return self.run_etcd(server, node, max(1, round(seconds)))
        options: list[object] = ["--operation", self.operation, "--filled", "--seconds", seconds, "--warmup", warm_up]
        options += ["--clients", self.clients, "--connections", self.connections]
        options += ["--rate", self.rate] if self.rate else []
        options += ["--wait-aof"] if server.needs_waitaof else []
        report = json.loads(self.kv_bench(session, node, *options))
        if not report["operations"]:
            raise Failure(f"no operation has finished in {seconds} s")
        throughput, latency = report["operations_per_second"], report["latency"]
        waits = (latency[f"{name}_us"] / 1000 for name in ("p50", "p99", "max", "p999"))
        return Result(throughput, throughput * (seconds + warm_up), *waits)

    def run_etcd(self, server: Etcd, node: Node, seconds: int) -> Result:
        options = dataclasses.asdict(self) | {"address": node.address, "seconds": seconds}
        text = programs.output(server.generator, options.pop("operation"), *(f"{name}={value}" for name, value in options.items()))
        report = {name: float(value) for name, value, *_ in map(str.split, text.splitlines())}
        return Result(report["throughput"], report["throughput"] * (seconds + ETCD_WARM_UP), report["p50"] / 1000, report["p99"] / 1000)

    def fill(self, session: Session, server: Server) -> None:
        """Puts every key once. Both generators do that before their gets, and that of etcd does it in each run."""
        if not isinstance(server, Etcd):
            self.kv_bench(session, server.leader(), "--operation", "get", "--clients", 1, "--seconds", 0.01, "--warmup", 0)
            server.settle()

    def kv_bench(self, session: Session, node: Node, *options: object) -> str:
        data = ["--address", node.address, "--keys", self.keys, "--value-bytes", self.value_bytes, "--json"]
        return programs.output(session.programs.own("kv_bench"), *data, *options, timeout=FILL_TIMEOUT)


@dataclasses.dataclass(frozen=True)
class Pipelines:
    """Connections of valkey-benchmark that each send `depth` commands and wait for all replies.

    In the command, `__rand_int__` stands for one of `keys` numbers, and `__data__` for a value.
    """

    command: Sequence[str]
    depth: int = 16
    connections: int = 50
    value_bytes: int = 64
    keys: int = 100_000

    def run_for(self, server: Server, node: Node, seconds: int) -> Result:
        result = self.run(node, server.needs_waitaof, "--duration", seconds)
        return dataclasses.replace(result, commands=result.throughput * seconds)

    def run_count(self, node: Node, commands: int, in_order: bool = False) -> Result:
        """Sends a number of commands, without WAITAOF. `in_order` counts through the keys instead of drawing them."""
        return dataclasses.replace(self.run(node, False, "-n", commands, *(["--sequential"] if in_order else [])), commands=commands)

    def run(self, node: Node, with_waitaof: bool, *options: object) -> Result:
        load = ["-p", node.port, "-c", self.connections, "-d", self.value_bytes, "-r", self.keys, "--csv", *options]
        if with_waitaof:
            load += ["--", self.depth, *self.command, ";", "WAITAOF", 1, 1, 0]
        else:
            load += ["-P", self.depth, "--", *self.command]
        text = programs.output(programs.valkey("valkey-benchmark"), *load, timeout=FILL_TIMEOUT)
        # The first column repeats the command without escaping it, so the columns are counted from the end.
        heading, figures = list(csv.reader(text.splitlines()))[-2:]
        columns = ("rps", "p50_latency_ms", "p99_latency_ms", "max_latency_ms")
        replies, *latencies = (float(figures[heading.index(column) - len(heading)]) for column in columns)
        if not replies:
            raise Failure("no command has finished")
        return Result(replies * self.depth / (self.depth + with_waitaof), 0, *latencies)
