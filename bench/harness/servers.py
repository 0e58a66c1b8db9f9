"""Starts, inspects and stops kvserver and its rivals. Every server but `everysec` has each write on disk before its reply."""

import contextlib
import json
import math
import os
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

from harness import Failure, launcher, programs, usage
from harness.launcher import LOOPBACK, NOT_READY, PATIENCE, Address, Nodes, free_port, settings_of
from harness.network import Site
from harness.resp import Client
from harness.script import Session, progress

# The offset of the cluster ports is larger than the number of ports that one run takes.
PORT_OFFSET = 300
# How long a change of the shards may take, in seconds.
RESHARDING_TIMEOUT = 900

CONTESTANTS = {
    "kvserver": "three nodes; a write is on the disks of two before its reply",
    "lease": "the same with read_mode=lease",
    "archived": "the same as kvserver, with a continuous archive in /dev/shm, since a bucket is not on the disk of a node",
    "follower": "three nodes, with all clients at a follower",
    "shards": "two shards of three nodes, with all clients at the Redis port of the first leader",
    "single": "one node of kvserver",
    "etcd": "three nodes of etcd",
    "valkey3": "Valkey with two replicas; WAITAOF 1 1 0 follows the writes that a connection sends at once",
    "redis": "the redis-server on the PATH",
    "redis8": "one Redis 8",
    "everysec": "one Redis 8 with `appendfsync everysec`, which can lose acknowledged writes",
    "valkey": "one Valkey",
    "floor": "three processes that only write, sync and copy (bench/peers/floor): what a replicated write costs at least",
}
INSTALLATION = """\
Redis and Valkey run with `appendfsync always`. Valkey and Redis 8 are installed from conda-forge with micromamba, into the user's cache,
unless VALKEY_DIR and REDIS8_DIR name directories with their programs. A server that is not available is left out."""


def describe(names: Sequence[str]) -> str:
    return "\n".join(f"  {name:10} {CONTESTANTS[name]}" for name in names)


class Node:
    """A process of a server. `port` is the one for clients, and `http` the one for status and metrics."""

    def __init__(self, command: Sequence[object], log: Path, port: int, http: int = 0, site: Site | None = None) -> None:
        self.command, self.log, self.port, self.http, self.site = [str(word) for word in command], log, port, http, site or Site()
        # The password of the user `default`, with which `client` logs in.
        self.password = ""
        self.start()

    @property
    def pid(self) -> int:
        return self.process.pid

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def start(self) -> None:
        self.process: launcher.Process = self.site.call(lambda: launcher.spawn(self.command, self.log))
        self.should_run = True

    def stop(self) -> None:
        """Shuts the process down gracefully."""
        launcher.stop(self.process)
        self.should_run = False

    def kill(self) -> None:
        self.should_run = False
        children = usage.children(self.pid) if self.process.poll() is None else []
        launcher.kill(self.process)
        for child in children:
            with contextlib.suppress(ProcessLookupError):
                os.kill(child, signal.SIGKILL)

    def client(self, timeout: float = PATIENCE) -> Client:
        with contextlib.ExitStack() as on_failure:
            client = on_failure.enter_context(Client(self.site.connect(self.port, timeout)))
            if self.password:
                client.call("AUTH", self.password)
            on_failure.pop_all()
        return client

    def call(self, *command: bytes | str | int) -> Any:
        with self.client() as client:
            return client.call(*command)

    def info(self, section: str) -> dict[str, str]:
        with self.client() as client:
            return client.info(section)

    def page(self, path: str) -> str:
        return self.get(path)[1]

    def is_ready(self) -> bool:
        return self.get("/readyz")[0] == 200

    def get(self, path: str) -> tuple[int, str]:
        return launcher.request(self.site.connect(self.http, 10), path)

    def status(self) -> dict[str, Any]:
        return json.loads(self.page("/status"))

    def metric(self, name: str) -> float:
        return self.metrics(name)[0]

    def metrics(self, *names: str) -> list[float]:
        """Returns the values of some metrics at one moment."""
        found = dict(line.rpartition(" ")[::2] for line in self.page("/metrics").splitlines())
        for name in names:
            if name not in found:
                raise Failure(f"{self.address} has no metric {name}")
        return [float(found[name]) for name in names]


class Server:
    """A contestant of one or more processes. They run from `__enter__` to `__exit__`, which also removes their files."""

    # Whether clients must send WAITAOF to have their writes on a second disk.
    needs_waitaof = False

    def __init__(self, session: Session, title: str) -> None:
        self.title = title
        self.directory = Path(tempfile.mkdtemp(dir=session.directory))
        self.nodes: list[Node] = []
        self.has_ended = False

    def __enter__(self) -> Self:
        try:
            self.start()
            self.wait_for("start", self.is_ready)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.has_ended = True
        for node in self.nodes:
            node.kill()
        shutil.rmtree(self.directory, ignore_errors=True)

    def start(self) -> None:
        raise NotImplementedError

    def is_ready(self) -> bool:
        """Returns whether the server answers reads and writes. May also raise what `wait_for` retries."""
        raise NotImplementedError

    def is_leader(self, node: Node) -> bool:
        return node is self.nodes[0]

    def add(self, command: Sequence[object], port: int, http: int = 0, site: Site | None = None) -> None:
        self.nodes.append(Node(command, self.directory / f"{len(self.nodes)}.log", port, http, site))

    def leader(self) -> Node:
        """Returns the node that leads now. That may change on a busy machine."""
        return self.wait_for("elect a leader", lambda: next(filter(self.is_leader, self.nodes), None))

    def entry(self) -> Node:
        """Returns the node to which clients connect."""
        return self.leader()

    def followers(self) -> list[Node]:
        leader = self.leader()
        return [node for node in self.nodes if node is not leader]

    def wait_for(self, what: str, look: Callable[[], Any], patience: float = PATIENCE) -> Any:
        """Repeats `look` until it returns a true value without an error, and returns that."""
        return launcher.wait(f"{self.title} to {what}", look, patience, NOT_READY, self.check_running)

    def check_running(self) -> None:
        # Another thread may end the server, after a signal.
        if self.has_ended:
            raise Failure(f"{self.title} has been stopped")
        for node in self.nodes:
            if node.should_run and node.process.poll() is not None:
                raise Failure(f"{self.title} has exited:\n{launcher.tail(node.log)}")

    def is_saving(self) -> bool:
        """Returns whether a snapshot or a rewrite of the log is in progress."""
        return False

    def settle(self) -> None:
        """Waits until the work that a load has left is done, so that it counts for this load and not for the next contestant."""

        def is_idle() -> bool:
            before = sum(usage.cpu_seconds(node.pid) for node in self.nodes)
            time.sleep(0.03)
            return sum(usage.cpu_seconds(node.pid) for node in self.nodes) - before < 0.005 and not self.is_saving()

        self.wait_for("become idle", is_idle)

    def restart(self) -> float:
        """Shuts all nodes down and starts them again. Returns the seconds from the start until the server is ready."""
        for node in self.nodes:
            node.stop()
        began = time.monotonic()
        for node in self.nodes:
            node.start()
        self.wait_for("restart", self.is_ready, 5 * PATIENCE)
        return time.monotonic() - began


class Kvserver(Server):
    """Nodes of kvserver, which share the cores as those of `kvserver cluster` do. `sites` has a site for each node."""

    def __init__(
        self, session: Session, nodes: int, *settings: str, title: str = "", sites: Sequence[Site] = (), program: Path | None = None
    ) -> None:
        super().__init__(session, title or ("1 node" if nodes == 1 else f"{nodes} nodes"))
        self.program = program or session.programs.own("kvserver")
        self.sites = sites or [Site()] * nodes
        workers = math.ceil(len(os.sched_getaffinity(0)) / nodes)
        self.settings = settings_of(f"workers={workers}", *settings, *session.options.set)

    def start(self) -> None:
        addresses = {id: Address.free(site.ip, LOOPBACK) for id, site in enumerate(self.sites)}
        self.launcher = Nodes(self.program, self.directory, addresses, self.settings, data=self.directory)
        for site in self.sites:
            self.start_next(site)

    def start_newcomer(self) -> str:
        """Starts a node that waits to be added. Returns its peer port."""
        address = self.launcher.addresses[len(self.nodes)] = Address.free()
        self.launcher.write_conf()
        self.start_next(Site(), "--join")
        return f"{address.ip}:{address.peer}"

    def forget_newcomer(self) -> None:
        self.nodes.pop().kill()
        del self.launcher.addresses[len(self.nodes)]
        self.launcher.write_conf()

    def start_next(self, site: Site, *flags: str) -> None:
        id = len(self.nodes)
        address = self.launcher.addresses[id]
        self.add([*self.launcher.command(id), *flags], address.resp, address.http, site)

    def peer_ports(self) -> str:
        return ",".join(f"{address.ip}:{address.peer}" for address in self.launcher.addresses.values())

    def is_ready(self) -> bool:
        """Also requires that all nodes know the same leader, and have applied what it had committed."""
        leader = next(filter(self.is_leader, self.nodes), None)
        if not leader:
            return False
        with leader.client(timeout=10) as client:
            client.call("EXISTS", "ready")
        led = leader.status()
        states = [node.status() for node in self.nodes if node.should_run]
        return all(state["leader_id"] == led["id"] and state["applied_index"] >= led["commit_index"] for state in states)

    def is_leader(self, node: Node) -> bool:
        return node.should_run and node.status()["role"] == "leader"

    def is_saving(self) -> bool:
        return any(self.directory.glob("node-*/snapshots/*.tmp"))

    def data_directory(self, node: Node) -> Path:
        return self.directory / f"node-{self.nodes.index(node)}"

    def ctl(self, *words: object, timeout: float = 2 * PATIENCE) -> str:
        """Runs kvctl, and returns what it prints."""
        return self.launcher.ctl("--timeout-ms", 1000 * PATIENCE, *words, timeout=timeout)

    def shard_command(self, *words: object) -> dict[str, Any]:
        """Runs `kvctl shard`, and returns its report."""
        return json.loads(self.ctl("--json", "shard", *words, timeout=RESHARDING_TIMEOUT))


class AtFollower(Kvserver):
    """Nodes of kvserver whose clients connect to a follower."""

    def entry(self) -> Node:
        return self.followers()[0]


class Sharded(Server):
    """Shards of kvserver. A single one is a cluster without shards. The leader is that of the first shard."""

    def __init__(self, session: Session, count: int, nodes: int, *settings: str, rebalance: bool = True) -> None:
        super().__init__(session, f"{count} shards")
        common = (f"cluster_port_offset={PORT_OFFSET}", "request_timeout_ms=60000", "split_requests=on", *settings)
        self.shards = [Kvserver(session, nodes, f"cluster=shard-{id}", *common) for id in range(count)]
        self.rebalance = rebalance
        self.running = contextlib.ExitStack()

    def __exit__(self, *_: object) -> None:
        self.running.close()
        super().__exit__()

    def start(self) -> None:
        for shard in self.shards:
            self.nodes += self.running.enter_context(shard).nodes
        first, *others = self.shards
        if others:
            first.shard_command("enable", "--force")
            for shard in others:
                first.shard_command("add", shard.peer_ports())
            if self.rebalance:
                first.shard_command("rebalance")

    def is_ready(self) -> bool:
        return all(shard.is_ready() for shard in self.shards)

    def leader(self) -> Node:
        return self.shards[0].leader()

    def is_saving(self) -> bool:
        return any(shard.is_saving() for shard in self.shards)


class Redis(Server):
    """Redis or Valkey with an append-only file, and maybe with replicas. Each process also gets `arguments`."""

    def __init__(
        self, session: Session, name: str, program: Path, replicas: int = 0, fsync: str = "always", arguments: Sequence[object] = ()
    ) -> None:
        super().__init__(session, f"{name} {programs.version(program)}" + (f" x{replicas + 1}" if replicas else ""))
        self.title += "" if fsync == "always" else f", {fsync}"
        self.fsync = fsync
        self.arguments = arguments
        self.program, self.replicas, self.needs_waitaof = program, replicas, replicas > 0

    def start(self) -> None:
        for number in range(self.replicas + 1):
            directory, port = self.directory / str(number), free_port()
            directory.mkdir()
            command = [self.program, "--bind", "127.0.0.1", "--port", port, "--dir", directory, "--save", ""]
            command += ["--appendonly", "yes", "--appendfsync", self.fsync, "--repl-diskless-sync-delay", 0, *self.arguments]
            self.add(command + (["--replicaof", "127.0.0.1", self.nodes[0].port] if number else []), port)

    def is_ready(self) -> bool:
        with self.nodes[0].client() as client:
            if not self.replicas:
                return client.call("EXISTS", "ready") == 0
            # An idle replica reports its fsync only once a second.
            return client.pipeline([["SET", "ready", 1], ["DEL", "ready"], ["WAITAOF", 1, self.replicas, 2000]])[2] == [1, self.replicas]

    def is_saving(self) -> bool:
        return any(usage.children(node.pid) for node in self.nodes)


class Etcd(Server):
    """Three nodes of etcd, and the program that drives them."""

    def __init__(self, session: Session) -> None:
        self.program = programs.installed("etcd", "etcd-server")
        self.generator = session.programs.peer("peer-etcd")
        super().__init__(session, f"etcd {programs.version(self.program)}")

    def start(self) -> None:
        peers = {name: f"http://127.0.0.1:{free_port()}" for name in "abc"}
        for name, peer in peers.items():
            port = free_port()
            command = [self.program, "--log-level", "error", "--name", name, "--data-dir", self.directory / name]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            command += ["--listen-client-urls", f"http://127.0.0.1:{port}", "--advertise-client-urls", f"http://127.0.0.1:{port}"]
            command += ["--initial-cluster", ",".join(f"{name}={peer}" for name, peer in peers.items()), "--initial-cluster-state", "new"]
            self.add(command, port, port)

    def is_ready(self) -> bool:
        return all(node.metric("etcd_server_has_leader") for node in self.nodes)

    def is_leader(self, node: Node) -> bool:
        return node.metric("etcd_server_is_leader") == 1


class Floor(Server):
    """The bare replicated log of `bench/peers/floor`. Its first process starts the two others."""

    def __init__(self, session: Session) -> None:
        self.program = session.programs.peer("peer-floor")
        super().__init__(session, "bare replicated log")

    def start(self) -> None:
        port = free_port()
        self.add([self.program, port, self.directory], port)

    def is_ready(self) -> bool:
        return self.nodes[0].call("SET", "ready", 1) == "OK"


def contestant(session: Session, name: str) -> Server:
    """Returns the server that has this name on the command line, not yet started."""

    def in_memory() -> str:
        return session.enter_context(tempfile.TemporaryDirectory(prefix="moon-bench-", dir="/dev/shm"))

    recipes: dict[str, Callable[[], Server]] = {
        "kvserver": lambda: Kvserver(session, 3),
        "lease": lambda: Kvserver(session, 3, "read_mode=lease", title="3 nodes with leases"),
        "archived": lambda: Kvserver(session, 3, f"archive={in_memory()}", "archive_retention=1min", title="3 nodes with archive"),
        "follower": lambda: AtFollower(session, 3, title="3 nodes, at a follower"),
        "shards": lambda: Sharded(session, 2, 3),
        "single": lambda: Kvserver(session, 1),
        "valkey3": lambda: Redis(session, "Valkey", programs.valkey("valkey-server"), replicas=2),
        "redis": lambda: Redis(session, "Redis", programs.installed("redis-server", "redis-server")),
        "redis8": lambda: Redis(session, "Redis", programs.redis8()),
        "everysec": lambda: Redis(session, "Redis", programs.redis8(), fsync="everysec"),
        "valkey": lambda: Redis(session, "Valkey", programs.valkey("valkey-server")),
        "etcd": lambda: Etcd(session),
        "floor": lambda: Floor(session),
    }
    return recipes[name]()


def start_others(session: Session, builds: list[tuple[str, Path]]) -> dict[str, Server]:
    """Starts three nodes and one node of each other build. The names are those of this build's servers, with a suffix."""
    others: dict[str, Server] = {}
    for label, program in builds:
        for name, nodes, title in ("kvserver", 3, "3 nodes"), ("single", 1, "1 node"):
            others[f"{name}@{label}"] = session.enter_context(Kvserver(session, nodes, title=f"{title}, {label}", program=program))
    return others


def start_all(session: Session, names: Sequence[str]) -> dict[str, Server]:
    """Starts these servers for the rest of the session. Reports and leaves out the rivals whose programs are missing."""
    session.programs.own("kvserver")
    servers = {}
    for name in names:
        try:
            servers[name] = contestant(session, name)
        except (Failure, OSError) as failure:
            progress(f"{name} is left out: {failure}")
    if not servers:
        raise Failure("no server is available for these loads")
    for server in servers.values():
        progress(f"starting {server.title}")
        session.enter_context(server)
    return servers
