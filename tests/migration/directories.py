#!/usr/bin/env python3
"""Starts Moon as `redis-server` in the directories of Redis 6.2, 7.0 and 8.8 and of Valkey 9.1, with all forms of append-only files.
With the last two it also checks that no start or stop loses a key, beside a writer and beside a server that still runs.

    directories.py KVSERVER [WORD...]

It takes the words and the variables of run.py, which runs a few of these tests, and REDIS6_DIR.
"""

import contextlib
import ctypes
import os
import platform
import random
import shutil
import signal
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from data import DATABASES, Load, Writes, value
from servers import HOST, PORTS, TIMEOUT, Client, Machine, Moon, Refused, kill, passes, programs, stop, wait

SEED = int(os.environ.get("SEED", "1"))
LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return 7 end)"

# Its result depends on the order of a set, on the random numbers, and on how a number is written.
SCRIPT = "redis.call('sadd', 'eset', 'z', 'a', 'm'); redis.call('rpush', 'lset', math.random(1e6), 0.1, unpack(redis.call('smembers', 'eset')))"

# systemd's @resources: ioprio_set, mbind, migrate_pages, move_pages, sched_set*, set_mempolicy, setpriority and setrlimit.
RESOURCES = {"x86_64": [251, 237, 256, 279, 203, 314, 142, 144, 238, 141, 160], "aarch64": [30, 235, 238, 239, 122, 274, 118, 119, 237, 140, 164]}


class Directory:
    """Servers run in it one after the other, with the same flags. Moon has the name of `program`."""

    def __init__(self, machine: Machine, program: str, *flags: object, copy_of: Directory | None = None) -> None:
        self.machine, self.port = machine, next(PORTS)
        self.path = machine.directory / str(self.port)
        self.path.mkdir()
        if copy_of:
            shutil.copytree(copy_of.path, self.path, dirs_exist_ok=True)
        self.flags = ["--bind", HOST, "--port", self.port, "--dir", self.path, "--protected-mode", "no", "--appendonly", "yes", *flags]
        link = machine.directory / Path(program).name
        if not link.exists():
            link.symlink_to(machine.kvserver)
        self.moon = ["env", f"KVSERVER_NODE0IP={HOST}", f"KVSERVER_NODE0PORT={self.port + 1}", f"KVSERVER_NODE0HTTP={self.port + 2}", link]

    def start(self, *program: object) -> Client:
        self.process = self.machine.start(str(self.port), *program, *self.flags)
        wait("the server starts", lambda: self.process.poll() is not None or Client(self.port)("DBSIZE") >= 0)
        return Client(self.port)

    def refusal(self, *program: object) -> str:
        done = subprocess.run([str(word) for word in (*program, *self.flags)], capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == 1, done
        return done.stdout + done.stderr


def has(client: Client, command: str) -> bool:
    return bool(client("COMMAND", "INFO", command) != [None])


def assert_equal(redis: Client, moon: Client) -> None:
    """Redis 6.2 has no PEXPIRETIME, so only the presence of a TTL is compared there."""
    has_field_ttls, has_deadlines = has(redis, "HTTL"), has(redis, "PEXPIRETIME")

    def contents(client: Client, database: int) -> dict[str, Any]:
        client("SELECT", database)
        found = {key: value(client, key, has_field_ttls) for key in client("KEYS", "*")}
        return {key: (own, client("PEXPIRETIME", key) if has_deadlines else client("TTL", key) > 0) for key, own in found.items() if own != []}

    for database in reversed(range(DATABASES)):
        expected, found = contents(redis, database), contents(moon, database)
        for key in expected.keys() | found.keys():
            one, other = str(found.get(key)), str(expected.get(key))
            start = max(len(os.path.commonprefix([one, other])) - 80, 0)
            assert one == other, f"{key} of {database} is {one[start : start + 200]} in Moon, and {other[start : start + 200]}"
    assert redis("DBSIZE") > 0
    if has(redis, "FCALL"):
        assert [moon("FCALL", name, 0) for name in ("early", "late")] == [7, 7]


def crash_under_load(directory: Directory, program: str) -> None:
    """Leaves a base, increments and a torn tail. Returns when all short TTLs have passed."""
    redis = directory.start(program)
    # With everysec, a slow disk delays the writes to the file.
    redis("CONFIG", "SET", "appendfsync", "no")
    # Redis 6.2 refuses both.
    redis.pipeline([["FUNCTION", "LOAD", LIBRARY % ("early", "early")], ["CONFIG", "SET", "aof-timestamp-enabled", "yes"]])
    writer, writes = Client(directory.port), Writes(SEED)
    if not has(redis, "FCALL"):
        # Redis 6.2 lets a consumer claim a deleted entry. Redis 7 and Moon drop it, also from the same file.
        writes.rows = [row for row in writes.rows if row[0] != "XAUTOCLAIM"]

    def step() -> None:
        try:
            writer.pipeline(writes.batch())
        except (OSError, ValueError):
            directory.process.wait(TIMEOUT)

    with Load(step, further=20) as load:
        redis("BGREWRITEAOF")
        wait("the rewrite", lambda: redis.info("aof_rewrite_in_progress") == "0")
        load.go_on(60)
        redis("EVALSHA", redis("SCRIPT", "LOAD", SCRIPT), 0)
        renewal = [["MULTI"], ["SET", "session", 1, "PX", 200], ["INCR", "session"], ["EXPIRE", "session", 3600], ["EXEC"]]
        redis.pipeline([*renewal, ["FUNCTION", "LOAD", LIBRARY % ("late", "late")]])
        load.go_on(3)
        kill(directory.process)
    expiry = time.time() + 0.2
    last = max(directory.path.glob("*/*.incr.aof"), default=directory.path / "appendonly.aof")
    os.truncate(last, last.stat().st_size - random.Random(SEED).randrange(1, 200))
    wait("the short TTLs pass", lambda: time.time() > expiry)


def killed(machine: Machine, program: str, has_preamble: bool = True) -> None:
    """Moon has what the server loads from a copy. Then the directory goes back and forth."""
    # The second flag makes Redis 6.2 log scripts in place of their writes.
    flags = [] if has_preamble else ["--aof-use-rdb-preamble", "no", "--lua-replicate-commands", "no"]
    directory = Directory(machine, program, *flags)
    crash_under_load(directory, program)
    expected = Directory(machine, program, *flags, copy_of=directory).start(program)
    cluster = Moon(machine)
    cluster.kvctl("import", directory.path)
    assert_equal(expected, cluster.client())

    def visit(*server: object) -> None:
        client = directory.start(*server)
        assert_equal(expected, client)
        assert client("INCR", "starts") == expected("INCR", "starts")

    visit(*directory.moon)
    kill(directory.process)
    assert "MOON-HAS-NEWER-KEYS" in directory.refusal(program)
    visit(*directory.moon)
    stop(directory.process)
    # With everysec, Redis may be killed before it has written an acknowledged command.
    visit(program, "--appendfsync", "always")
    kill(directory.process)
    if not has(expected, "FCALL"):
        assert "another program has written" in directory.refusal(*directory.moon)
        shutil.rmtree(directory.path / "node-0")
    visit(*directory.moon)


def contents_of(directory: Path) -> dict[Path, bytes]:
    """Returns the files of Redis."""
    return {path: path.read_bytes() for path in [*directory.glob("*.rdb"), *directory.glob("appendonlydir/*")]}


def is_closed(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) != 0


def end(directory: Directory, how: str) -> None:
    """Returns when a script would start the next server: after SHUTDOWN, or when the port is closed."""
    if how == "SIGTERM":
        directory.process.terminate()
        wait("the port closes", lambda: is_closed(directory.port))
    else:
        with contextlib.suppress(ConnectionResetError):
            Client(directory.port)(*how.split())


def round_trips(machine: Machine, program: str, append_only: str, stops: list[str]) -> None:
    """A nearly full directory goes to Moon and back, with each kind of stop, while a client writes."""
    flags = ["--appendonly", append_only, "--appendfsync", "always", "--maxmemory", "12mb", "--pidfile", "pid", "--unixsocket", "socket"]
    directory = Directory(machine, program, *flags)
    redis, keys, orders, writers = directory.start(program), 0, [0], list[Client]()
    while int(redis.info("used_memory")) < 0.85 * (12 << 20):
        redis.pipeline([["SET", keys + number, os.urandom(5000).hex()] for number in range(10)])
        keys += 10

    def order() -> None:
        try:
            writers[:] = writers or [Client(directory.port)]
            count = writers[0]("INCR", "orders")
        except (OSError, Refused):
            writers.clear()
            return
        assert count > orders[0], f"order {count} follows order {orders[0]}"
        orders[0] = count

    def await_orders() -> None:
        goal = orders[0] + 20
        wait("further orders", lambda: orders[0] > goal or not load.is_alive())
        assert Client(directory.port)("DBSIZE") == keys + 1

    with Load(order) as load:
        for trip, how in enumerate(stops):
            stop(directory.process)
            if trip > 0 and (append_only == "no" or "NOSAVE" in stops[trip - 1]):
                assert "another program has written" in directory.refusal(*directory.moon)
                shutil.rmtree(directory.path / "node-0")
            directory.start(*directory.moon)
            node = directory.process
            await_orders()
            end(directory, how)
            directory.start(program)
            await_orders()
            assert node.wait(TIMEOUT) == 0
            assert int((directory.path / "pid").read_text()) == directory.process.pid and (directory.path / "socket").is_socket()
        # Its files must still be those that Redis has open.
        kill(directory.process) if append_only == "yes" else stop(directory.process)
        directory.start(program)
        await_orders()
    assert not list(directory.path.rglob("*.not-imported-*"))


def two_candidates(machine: Machine, program: str) -> None:
    """The RDB file of a graceful shutdown is no rival of the append-only files. That of a later run without them is one."""
    directory, cluster, writes = Directory(machine, program), Moon(machine), Writes(SEED)
    redis = directory.start(program)
    for _ in range(100):
        redis.pipeline(writes.batch())
    redis.pipeline([["SELECT", 0], ["SET", "counter", 1], ["FUNCTION", "LOAD", LIBRARY % ("early", "early")]])
    stop(directory.process)
    os.utime(directory.path / "dump.rdb", (time.time() + 1,) * 2)
    cluster.kvctl("import", directory.path)
    same = Directory(machine, program, copy_of=directory)
    assert same.start(*same.moon)("GET", "counter") == "1" and not list(same.path.rglob("*.not-imported-*"))

    directory.flags += ["--appendonly", "no"]
    directory.start(program)("INCR", "counter")
    stop(directory.process)
    before = contents_of(directory.path)
    for is_copy in (False, True):
        # A copy of a later day has lost the dates of the files.
        for path in directory.path.glob("appendonlydir/*") if is_copy else []:
            os.utime(path, (time.time() + 86_400,) * 2)
        assert "have different keys" in cluster.kvctl("import", "--force", directory.path, fails=True)
        for append_only in ("yes", "no"):
            directory.flags[-1] = append_only
            assert "have different keys" in directory.refusal(*directory.moon)
    assert contents_of(directory.path) == before
    cluster.kvctl("import", "--force", directory.path / "dump.rdb")
    shutil.move(directory.path / "appendonlydir", machine.directory)
    assert [cluster.client()("GET", "counter"), directory.start(*directory.moon)("GET", "counter")] == ["2", "2"]


def beside_a_server(machine: Machine, program: str) -> None:
    """The node changes no file of a server that still runs in the directory, at the same port or at another one."""
    directory, other = Directory(machine, program, "--appendfsync", "always"), Directory(machine, program)
    other.flags += ["--dir", directory.path]
    redis = directory.start(program)
    redis.pipeline([["SET", "k", 1], ["SAVE"]])
    before = contents_of(directory.path)
    for node in (directory, other):
        assert f"process {directory.process.pid} still appends" in node.refusal(*node.moon)
    assert contents_of(directory.path) == before

    redis("CONFIG", "SET", "appendonly", "no")
    shutil.rmtree(directory.path / "appendonlydir")
    other.flags += ["--appendonly", "no"]
    moon = other.start(*other.moon)
    redis.pipeline([["SET", "k", 2], ["SAVE"]])
    before = contents_of(directory.path)
    replies = moon.pipeline([["SAVE"], ["SHUTDOWN"], ["INCRBY", "k", 10]])
    assert [type(reply) for reply in replies] == [Refused, Refused, int], replies
    stop(other.process)
    assert other.process.returncode == 1 and contents_of(directory.path) == before


def damaged_tail(machine: Machine, program: str) -> None:
    """The limit of `aof-load-corrupt-tail-max-size` is that of Redis."""
    original = Directory(machine, program)
    original.start(program)("SET", "k", 1)
    end(original, "SHUTDOWN NOSAVE")
    with max(original.path.glob("*/*.incr.aof")).open("ab") as last:
        last.write(b"garbage\r\n")
    for is_moon in (False, True):
        directory = Directory(machine, program, "--aof-load-corrupt-tail-max-size", 9, copy_of=original)
        server = directory.moon if is_moon else [program]
        assert "aof-load-corrupt-tail-max-size" in directory.refusal(*server)
        directory.flags[-1] = 10
        assert directory.start(*server)("GET", "k") == "1"


def tenfold(machine: Machine, program: str) -> None:
    """Ten times the keys and bytes of a request and of a buffer, in all databases, go to Moon and back."""
    directory = Directory(machine, program, "--auto-aof-rewrite-percentage", 0)
    redis, libraries = directory.start(program), 1000
    for database in reversed(range(16)):
        redis.pipeline([["SELECT", database], *(["SET", key, os.urandom(150).hex()] for key in range(2560))])
    redis.pipeline([["FUNCTION", "LOAD", LIBRARY % (f"l{number}", f"f{number}")] for number in range(libraries)])
    for server in (directory.moon, [program]):
        end(directory, "SHUTDOWN")
        client = directory.start(*server)
        assert client("INFO", "keyspace").count("keys=2560,") == 16 and len(client("FUNCTION", "LIST")) == libraries


def exec_confined() -> None:
    """Runs the program of the arguments under a filter that kills it at a call of RESOURCES."""
    load, jump_if_equal, answer, deny, allow = 0x20, 0x15, 6, 0x80000000, 0x7FFF0000
    tests = [rule for call in RESOURCES[platform.machine()] for rule in ((jump_if_equal, 0, 1, call), (answer, 0, 0, deny))]
    rules = [(load, 0, 0, 0), *tests, (answer, 0, 0, allow)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
    prctl, no_new_privileges, seccomp = ctypes.CDLL(None).prctl, 38, 22
    assert prctl(no_new_privileges, *map(ctypes.c_ulong, (1, 0, 0, 0))) == 0
    assert prctl(seccomp, ctypes.c_ulong(2), struct.pack("HP", len(rules), ctypes.addressof(code))) == 0
    os.execvp(sys.argv[1], sys.argv[1:])


def confined(machine: Machine, program: str) -> None:
    """Under the filter of Debian's unit, the node imports, writes a snapshot, and stops."""
    directory = Directory(machine, program)
    directory.start(program)("SET", "old", 1)
    stop(directory.process)
    variables = [f"PYTHONPATH={Path(__file__).resolve().parent}", "KVSERVER_SNAPSHOT_LOG_BYTES=64KiB"]
    moon = directory.start("env", *variables, sys.executable, "-Bc", "import directories; directories.exec_confined()", *directory.moon)
    wait("a snapshot", lambda: moon("SET", "new", os.urandom(9000).hex()) and int(moon.info("raft_snapshot_index")) > 0)
    assert moon("GET", "old") == "1"
    stop(directory.process)
    assert directory.process.returncode == 0


def main(kvserver: str, *words: str) -> bool:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    servers = {"redis-6.2": programs.redis6(), "redis-7.0": "/usr/bin/redis-server", "redis-8.8": programs.redis8()}
    servers["valkey-9.1"] = programs.valkey("valkey-server")
    forms: dict[str, Callable[[Machine, str], None]] = {"preamble": killed, "commands": lambda machine, program: killed(machine, program, False)}
    named = {f"{form} {server}": (test, str(program)) for server, program in servers.items() for form, test in forms.items()}
    stops = ["SHUTDOWN", "SIGTERM", "SHUTDOWN SAVE NOW", "SHUTDOWN FORCE"]
    rules: dict[str, Callable[[Machine, str], None]] = {
        "round_trips with RDB": lambda machine, program: round_trips(machine, program, "no", stops),
        "round_trips with AOF": lambda machine, program: round_trips(machine, program, "yes", [*stops, "SHUTDOWN NOSAVE"]),
    }
    rules |= {test.__name__: test for test in (two_candidates, beside_a_server, tenfold)}
    named |= {f"{name} {server}": (test, str(servers[server])) for server in ("redis-8.8", "valkey-9.1") for name, test in rules.items()}
    named["damaged_tail redis-8.8"] = (damaged_tail, str(servers["redis-8.8"]))
    chosen = [name for name in named if all(word in name for word in words)]
    results = [passes(name, named[name][0], os.path.abspath(kvserver), named[name][1]) for name in chosen]
    print(f"directories: {sum(results)} of {len(results)} passed")
    return bool(results) and all(results)


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]) if sys.argv[1:] else __doc__)
