#!/usr/bin/env python3
"""The rules of backup, restore, import, following, takeover, failback and export, beside a real Redis 8.8 and Valkey 9.1.

    rules.py KVSERVER [WORD...]

1. Exit status 0 means that the target has exactly the keys of the source, apart from those that were to be left out.
2. A tool never harms its source, and never destroys the only copy of a key.
3. Success means that the work is done.
4. A tool works at ten times each of its constants.

Only the tests with all WORDs in their names run. run.py runs those in QUICK, too.
"""

import contextlib
import itertools
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from data import Load
from servers import HOST, PORTS, Client, Machine, Moon, Redis, kill, passes, programs, stop, wait

LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return 7 end)"

# Ten times the keys of a batch, and ten times the programs of a request.
KEYS, PROGRAMS = 40_960, 10_240

# All users travel as one record, which each ACL SETUSER writes anew.
USERS = 2000


def kvctl(moon: Moon, *words: object) -> tuple[int, str]:
    """Returns the exit status and all output."""
    command = moon.ctl_command("--timeout-ms", 60_000, *words)
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=600, check=False)
    return done.returncode, done.stdout


def expect(moon: Moon, status: int, text: str, *words: object) -> None:
    found, said = kvctl(moon, *words)
    assert found == status and text in said, f"kvctl {words}: {found}\n{said}"


def send(client: Client, commands: list[Any]) -> list[Any]:
    replies = [reply for start in range(0, len(commands), 500) for reply in client.pipeline(commands[start : start + 500])]
    assert not any(isinstance(reply, Exception) for reply in replies), next(it for it in replies if isinstance(it, Exception))
    return replies


def noise(length: int) -> str:
    """Redis compresses the values in a DUMP."""
    return os.urandom(length).decode("latin-1")


def held(client: Client, databases: int = 2) -> dict[tuple[int, str], Any]:
    """All strings and lists. One value is in flight at a time, unless it is short."""
    found: dict[tuple[int, str], Any] = {}
    for database in reversed(range(databases)):
        client("SELECT", database)
        keys = client("KEYS", "*")
        short = [key for key in keys if key.startswith("short")]
        found.update(zip(((database, key) for key in short), send(client, [["GET", key] for key in short]), strict=True))
        for key in set(keys) - set(short):
            found[database, key] = client("LRANGE", key, 0, -1) if client("TYPE", key) == "list" else client("GET", key)
    return found


def counted_bytes(moon: Client) -> int:
    """What Moon compares with its maxmemory."""
    fields = dict(line.split(":", 1) for line in moon("INFO", "memory").splitlines() if ":" in line)
    return int(fields["used_memory"]) - int(fields["mem_not_counted_for_evict"])


def leave_free(source: Client, free: int, policy: str = "allkeys-lru") -> None:
    source("CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", int(source.info("used_memory")) + free)


def assert_unharmed(source: Client) -> None:
    """Lifts the limit first, so that the replies to the test evict nothing."""
    source("CONFIG", "SET", "maxmemory", 0)
    assert source.info("evicted_keys") == "0"


class Relay:
    """Passes connections on to a server, and calls `event` once, before the first request that has `word`."""

    def __init__(self, machine: Machine, port: int, word: bytes, event: Callable[[], object]) -> None:
        self.word, self.event, self.has_happened = word, event, False
        own = next(PORTS)
        self.url = f"redis://{HOST}:{own}"
        listener = machine.enter_context(socket.create_server((HOST, own)))

        def pump(source: socket.socket, sink: socket.socket, is_request: bool) -> None:
            with source, contextlib.suppress(OSError):
                while part := source.recv(1 << 16):
                    if is_request and not self.has_happened and self.word in part:
                        self.event()
                        self.has_happened = True
                    sink.sendall(part)
                if is_request:
                    sink.shutdown(socket.SHUT_WR)

        def accept() -> None:
            while True:
                client, server = listener.accept()[0], socket.create_connection((HOST, port))
                for ends in ((client, server, True), (server.dup(), client.dup(), False)):
                    threading.Thread(target=pump, args=ends, daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()


def import_with(moon: Moon, port: int, event: Callable[[], object], *flags: str, word: bytes = b"PTTL", path: str = "") -> tuple[int, str]:
    """Imports into an empty cluster. `event` happens as the second pass begins, or with `STRLEN` the first one."""
    moon.client()("FLUSHALL")
    relay = Relay(moon.machine, port, word, event)
    result = kvctl(moon, "import", relay.url + path, *flags)
    assert relay.has_happened, result
    return result


def nearly_full(machine: Machine, program: str) -> None:
    """An import evicts nothing, whatever the sizes, while another client sends commands."""
    redis, moon = Redis(machine, program, "--lazyfree-lazy-user-del", "no"), Moon(machine)
    source, other = redis.client(), redis.client()
    send(source, [["SET", f"short:{number}", number] for number in range(2000)] + [["SELECT", 1]])
    send(source, [["RPUSH", f"cart:{number}", *(noise(1000) for _ in range(100))] for number in range(40)])
    send(source, [["SET", f"page:{number}", noise(100_000)] for number in range(40)] + [["SET", "film", noise(3 << 20)]])
    send(source, [["SET", f"{number:040000}", 1] for number in range(60)] + [["RPUSH", "queue", *(noise(1000) for _ in range(3000))]])
    # The buffers of this connection would shrink later, and make room.
    source("QUIT")
    source = redis.client()
    with Load(lambda: other("PING")):
        leave_free(source, 3 << 19)
        expect(moon, 1, 'its reply for "queue" needs about', "import", redis.url)
        assert held(moon.client()) == {}
        source.pipeline([["SELECT", 1], ["DEL", "queue"]])
        leave_free(source, 250_000)
        expect(moon, 1, "a reader needs half a megabyte", "import", redis.url)
        leave_free(source, 3 << 19)
        expect(moon, 0, "2141", "import", redis.url)
    assert_unharmed(source)
    assert held(moon.client()) == held(source)


def changes(machine: Machine, program: str) -> None:
    """A single write fails an import, also if a save resets its counter. A save or a read alone does not."""
    redis, moon = Redis(machine, program), Moon(machine)
    source = redis.client()
    send(source, [["SET", f"short:{number}", number] for number in range(100)] + [["SAVE"]])

    def does(*lines: str) -> Callable[[], object]:
        return lambda: send(source, [line.split() for line in lines])

    status, said = import_with(moon, redis.port, does("INCR short:1"), word=b"STRLEN")
    assert status == 1 and "nothing is written" in said and "--follow" in said and moon.client()("DBSIZE") == 0, said
    for event, flags, expected, text in [
        (does("INCR short:1", "SAVE"), [], 4, "taken writes"),
        (does("INCR short:1"), [], 4, "--accept-changes"),
        (does("INCR short:1"), ["--accept-changes"], 0, "note"),
        (does("SAVE", "GET short:1"), [], 0, "100"),
        (does("SETNX short:1 0"), [], 0, "100"),
    ]:
        status, said = import_with(moon, redis.port, event, *flags)
        assert status == expected and text in said, f"{status}: {said}"
    # PFCOUNT stores its result in the key.
    for path, more, expected in [("", [], 0), ("/0", ["SELECT 1", "SET other 1", "SELECT 0"], 0), ("", ["INCR short:1"], 4)]:
        send(source, [["DEL", "visitors"], ["PFADD", "visitors", "a"]])
        status, said = import_with(moon, redis.port, does("PFCOUNT visitors", *more), path=path)
        assert status == expected, f"{status}: {said}"
    status, said = import_with(moon, redis.port, does("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1", "CONFIG SET maxmemory 0"))
    assert status != 0 and "has evicted" in said, said
    source("ACL", "SETUSER", "blind", "on", ">blind", "~*", "+@all", "-info")
    expect(moon, 1, "+info", "import", "--force", f"redis://blind:blind@{HOST}:{redis.port}")


def expires_and_deletes(moon: Moon, writer: Client, port: int, path: str = "") -> None:
    """Imports from `port` while a key and a field expire, and again while `writer` deletes a key that is copied already."""
    reader = Client(port)

    def await_counts(keys: int, fields: int) -> None:
        wait("the keys of the source", lambda: reader.pipeline([["DBSIZE"], ["HLEN", "fields"]]) == [keys, fields])

    send(writer, [["FLUSHALL"], *(["SET", f"short:{number}", number, "EX", 3600] for number in range(100))])
    await_counts(100, 0)
    send(writer, [["SET", "brief", 1, "PX", 3000], ["HSET", "fields", "a", 1, "b", 2], ["HPEXPIRE", "fields", 3000, "FIELDS", 1, "a"]])
    wait("the hash arrives", lambda: reader("EXISTS", "fields"))
    status, said = import_with(moon, port, lambda: await_counts(101, 1), path=path)
    assert status == 0, said
    early = next(key for key in reader("SCAN", 0, "COUNT", 8)[1] if key != "fields")
    late = min(set(reader("KEYS", "short:*")) - set(reader("SCAN", 0, "COUNT", 30)[1]))

    def delete() -> None:
        writer("DEL", early)
        await_counts(100, 1)

    status, said = import_with(moon, port, delete, word=f"PTTL\r\n${len(late)}\r\n{late}\r\n".encode(), path=path)
    assert status == 4 and "has taken writes" in said, said


def expiry(machine: Machine, program: str) -> None:
    """Expiry is no change of a master, of a replica, of one database, or of Moon. A deletion is one."""
    master, other, moon = Redis(machine, program), Moon(machine), Moon(machine)
    replica = Redis(machine, program, "--replicaof", HOST, master.port)
    wait("the replica has its copy", lambda: replica.client().info("master_link_status") == "up")
    expires_and_deletes(moon, master.client(), master.port)
    expires_and_deletes(moon, master.client(), replica.port)
    expires_and_deletes(moon, master.client(), master.port, "/0")
    expires_and_deletes(moon, other.client(), other.ports[0])
    neighbour = master.client()
    status, said = import_with(moon, master.port, lambda: neighbour.pipeline([["SELECT", 1], ["SET", "other", 1]]), path="/0")
    assert status == 0, said


def counted_visitors(machine: Machine, program: str) -> None:
    """A PFCOUNT of keys that are copied already is no change of a replica."""
    master, moon = Redis(machine, program), Moon(machine)
    source, replica = master.client(), Redis(machine, program, "--replicaof", HOST, master.port)
    reader, names = replica.client(), [f"visitors:{number}" for number in range(100)]
    wait("the replica has its copy", lambda: reader.info("master_link_status") == "up")
    send(source, [*(["PFADD", name, "a"] for name in names), ["SELECT", 1], ["SET", "last", 1], ["WAIT", 1, 0], ["SELECT", 0]])
    counts = [*(["PFCOUNT", name] for name in names), ["WAIT", 1, 0]]
    status, said = import_with(moon, replica.port, lambda: send(source, counts), word=b"PTTL\r\n$4\r\nlast")
    assert status == 0 and moon.client()("GET", names[0]) != reader("GET", names[0]), said


def clusters(machine: Machine, program: str) -> None:
    """A write to any master of a Redis Cluster fails an import. All databases of all shards of Moon are read."""
    masters, moon = [Redis(machine, program, "--cluster-enabled", "yes") for _ in range(2)], Moon(machine)
    first, second = (master.client() for master in masters)
    first("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
    second("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
    first("CLUSTER", "MEET", HOST, masters[1].port)
    wait("the cluster is complete", lambda: all("cluster_state:ok" in client("CLUSTER", "INFO") for client in (first, second)))
    send(first, [["SET", f"short:{{b}}{number}", number] for number in range(20_000)])
    send(second, [["SET", f"short:{{a}}{number}", number] for number in range(20_000)])
    for client, key in [(first, "short:{b}1"), (second, "short:{a}1")]:
        with Load(lambda: client("INCR", key)):  # noqa: B023
            status, said = kvctl(moon, "import", "--force", masters[0].url)
        assert status in (1, 4) and "has taken writes" in said, said
    expect(moon, 0, "40000", "import", "--force", masters[0].url)
    sharded = Moon(machine, shards=2)
    send(sharded.client(), [["SELECT", 3], ["SET", "{a}", 1], ["SELECT", 4], ["SET", "{b}", 1]])
    moon.client()("FLUSHALL")
    expect(moon, 0, "2", "import", f"redis://{HOST}:{sharded.ports[0]}")
    assert sorted(held(moon.client(), 5)) == [(3, "{a}"), (4, "{b}")]


def only_copy(machine: Machine, program: str) -> None:
    """A server that has keys which the copy has left out does not become a replica."""
    redis, moon = Redis(machine, program), Moon(machine, settings="max_value_bytes=1KiB\n")
    source = redis.client()
    send(source, [["SET", "short", 1], ["SET", "long", noise(2000), "EX", 3600]])
    kill(moon.follow(redis.url, "--skip-others"))
    expect(moon, 1, "with --pause", "import", "--take-over", redis.url)
    assert source.info("role") == "master" and source("INCR", "short") == 2
    expect(moon, 0, "only the source has 1 key", "import", "--take-over", redis.url, "--pause")
    assert held(moon.client()) == {(0, "short"): "2"} and source("STRLEN", "long") == 2000


def skipped_keys(machine: Machine, program: str) -> None:
    """A later write gives Moon no part of a key that was left out, and no value that depends on one."""
    redis, moon = Redis(machine, program), Moon(machine, settings="max_value_bytes=1KiB\n")
    source, client = redis.client(), moon.client()

    def copy() -> None:
        send(source, [["FLUSHALL"], ["SET", "text", noise(2000)], ["RPUSH", "jobs", noise(2000), "a"], ["SET", "short", 1]])
        kill(moon.follow(redis.url, "--skip-others", "--force"))

    for line in ("LMOVE jobs done RIGHT LEFT", "COPY text short REPLACE", "MOVE text 1", "SWAPDB 0 1"):
        copy()
        source(*line.split())
        expect(moon, 1, "a key that --skip-others has left out", "import", "--take-over", redis.url, "--pause")
        assert held(client) == {(0, "short"): "1"}
    copy()
    lines = ["APPEND text more", "RPUSH jobs b", "DEL jobs", "RPUSH jobs c", "SELECT 1", "APPEND text own", "SELECT 0"]
    send(source, [line.split() for line in lines])
    expect(moon, 1, "with --pause", "import", "--take-over", redis.url)
    expect(moon, 0, "that --skip-others has left out", "import", "--take-over", redis.url, "--pause")
    assert held(client) == {(0, "short"): "1", (0, "jobs"): ["c"], (1, "text"): "own"} and source("STRLEN", "text") == 2004
    source("CLIENT", "UNPAUSE")
    client("FLUSHALL")
    send(source, [["SET", f"long:{number}", "x" * 1025] for number in range(4096)])
    expect(moon, 1, "Raise max_value_bytes", "import", "--follow", "--skip-others", redis.url)
    assert client("INCR", "short") == 1


def other_files(machine: Machine, program: str) -> None:
    """Only an RDB file that may be the server's own keeps an import from taking its append-only files."""
    redis, other, moon = Redis(machine, program, "--appendonly", "yes"), Redis(machine, program), Moon(machine)
    send(redis.client(), [["SET", "short", 1], ["SAVE"]])
    stop(redis.process)

    def add(name: str, key: str) -> None:
        send(other.client(), [["SET", key, 2], ["SAVE"]])
        later = time.time() + 60
        os.utime((other.directory / "dump.rdb").replace(redis.directory / name), (later, later))

    add("cache.rdb", "unrelated")
    add("temp-4711.rdb", "short")
    expect(moon, 0, "cache.rdb shares no key", "import", redis.directory)
    assert held(moon.client()) == {(0, "short"): "1"}
    add("damaged.rdb", "another")
    damaged = redis.directory / "damaged.rdb"
    changed = damaged.stat().st_mtime
    os.truncate(damaged, 20)
    os.utime(damaged, (changed, changed))
    expect(moon, 1, "have different keys", "import", "--force", redis.directory)
    damaged.unlink()
    add("renamed.rdb", "short")
    expect(moon, 1, "have different keys", "import", "--force", redis.directory)
    for name in ("renamed.rdb", "dump.rdb"):
        (redis.directory / name).unlink()
    expect(moon, 1, "have different keys", "import", "--force", redis.directory)


def torn_backup(machine: Machine, program: str) -> None:
    """No part of a backup is taken for a file of commands, whatever it begins with."""
    moon = Moon(machine)
    client = moon.client()
    for first in ([], [["SELECT", 3]], [["SELECT", 0], ["RPUSH", "list", 1], ["SELECT", 1]]):
        file = machine.directory / f"{len(first)}.backup"
        send(client, [*first, *(["SET", f"short:{number}", number] for number in range(100))])
        expect(moon, 0, "", "backup", file)
        client("FLUSHALL")
        whole = file.read_bytes()
        boundary = whole.index(b"\r\n*", len(whole) // 2) + 2
        for damaged in (whole[:9], whole[:-1], whole.replace(b"short:77", b"short:7x"), whole[: boundary + 2] + b"\n", whole[:boundary]):
            file.write_bytes(damaged)
            expect(moon, 1, "begins as a backup", "import", file)
        assert held(client, 4) == {}
    expect(moon, 0, "truncated or damaged", "import", "--partial", machine.directory / "0.backup")
    # These commands are those of a backup, but their order is not. The backup of their keys has several runs.
    client("FLUSHALL")
    commands, file = machine.directory / "commands", machine.directory / "runs.backup"
    commands.write_text("".join(f"*3\r\n$3\r\nSET\r\n${len(str(key))}\r\n{key}\r\n$900\r\n{key:900}\r\n" for key in range(1500)))
    expect(moon, 0, "", "import", commands)
    assert client("DBSIZE") == 1500
    expect(moon, 0, "", "backup", file)
    file.write_bytes(file.read_bytes()[:-200])
    expect(moon, 1, "begins as a backup", "import", "--force", file)


def torn_backup_of_shards(machine: Machine, program: str) -> None:
    """A backup whose first shard is empty does not begin as an append-only file."""
    sharded, moon, file = Moon(machine, shards=2), Moon(machine), machine.directory / "all.backup"
    send(sharded.client(), [["SET", f"short:{{a}}{number}", number] for number in range(100)])
    expect(sharded, 0, "", "backup", file)
    expect(moon, 0, "100", "restore", file)
    file.write_bytes(file.read_bytes()[:1000])
    expect(moon, 1, "begins as a backup", "import", "--force", file)


def shared_directory(machine: Machine, program: str) -> None:
    """Beside a writer, no tool replaces a file of Redis, and a file is final when its command has ended."""
    redis, moon = Redis(machine, program, "--appendonly", "yes", "--appendfsync", "always"), Moon(machine)
    source, writer, dump = redis.client(), redis.client(), redis.directory / "dump.rdb"
    send(source, [["SELECT", 1], *(["SET", f"short:{number}", number] for number in range(20_000)), ["SAVE"]])
    saved, files = dump.read_bytes(), redis.directory / "appendonlydir"
    with Load(lambda: writer("INCR", "short:counter")):
        expect(moon, 4, "has written to the append-only files", "import", files)
        expect(moon, 0, "", "import", "--force", "--accept-changes", files)
        for command in ("backup", "export"):
            for file in (dump, files / "appendonly.aof.manifest"):
                expect(moon, 1, "exists", command, file)
        expect(moon, 1, "no complete backup", "restore", "--force", dump)
    expect(moon, 0, "", "import", "--force", files)
    assert held(moon.client()) == held(source) and dump.read_bytes() == saved

    mover = moon.client()
    send(mover, [["RPUSH", f"queue:{number}", number] for number in range(100)])
    steps = iter(range(1 << 30))
    with Load(lambda: mover("LMOVE", f"queue:{next(steps) % 100}", f"queue:{next(steps) * 7 % 100}", "LEFT", "RIGHT")):
        expect(moon, 0, "", "backup", redis.directory / "moon.backup")
        expect(moon, 0, "", "export", redis.directory / "moon.rdb")
    moon.kill()
    restored, loaded = Moon(machine), Redis(machine, program, "--dir", redis.directory, "--dbfilename", "moon.rdb")
    expect(restored, 0, "", "restore", redis.directory / "moon.backup")
    for client in (restored.client(), loaded.client()):
        keys = held(client)
        assert sorted(int(job) for (_, key), jobs in keys.items() if key.startswith("queue") for job in jobs) == list(range(100))
        assert sum(key.startswith("short") for _, key in keys) == 20_001


def way_there_and_back(machine: Machine, program: str) -> None:
    """A nearly full server with a writer is followed, taken over and failed back, and evicts nothing."""
    redis, moon = Redis(machine, program), Moon(machine)
    source, writer, client = redis.client(), redis.client(), moon.client()
    send(source, [["SET", f"page:{number}", noise(100_000)] for number in range(100)])
    leave_free(source, 3 << 20)
    expect(moon, 1, "lower repl-backlog-size", "import", "--follow", redis.url)
    assert source.info("repl_backlog_active") == "0"
    source("CONFIG", "SET", "repl-backlog-size", "1mb")
    acknowledged = []

    def write() -> None:
        count, _ = writer.pipeline([["INCR", "short:counter"], ["SET", "page:0", noise(100_000)]])
        acknowledged.extend([count] * isinstance(count, int))

    with Load(write, further=60) as load:
        moon.follow(redis.url)
        load.go_on()
        expect(moon, 0, "has taken over", "import", "--take-over", redis.url)
    assert client("GET", "short:counter") == str(acknowledged[-1])
    send(client, [["SET", f"more:{number}", noise(100_000)] for number in range(40)])
    wait("the replica has the keys", lambda: source("EXISTS", "more:39"))
    expect(moon, 1, "raise its maxmemory", "export", "--fail-back", redis.url)
    client("DEL", *(f"more:{number}" for number in range(40)))
    wait("the replica has room", lambda: not source("EXISTS", "more:39"))
    writer = moon.client()
    with Load(write, further=60):
        expect(moon, 0, "is the master", "export", "--fail-back", redis.url)
    assert source("INCR", "short:counter") == acknowledged[-1] + 1
    source("DECR", "short:counter")
    assert_unharmed(source)
    assert held(client) == held(source)


def full_target(machine: Machine, program: str) -> None:
    """A load that does not fit into Moon fails, and evicts no key of the cluster unless it is asked to."""
    redis, moon, backup = Redis(machine, program), Moon(machine), machine.directory / "all.backup"
    source, client = redis.client(), moon.client()
    send(source, [*(["SET", f"short:{number}", noise(1000)] for number in range(2000)), ["SAVE"]])
    keys = held(source)
    expect(moon, 0, "2000", "import", redis.url)
    expect(moon, 0, "", "backup", backup)
    needed = counted_bytes(client)
    loads: list[list[object]] = [["restore", backup], ["import", redis.url], ["import", redis.directory / "dump.rdb"]]

    def empty(limit: int) -> None:
        send(client, [["FLUSHALL"], ["CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", limit]])

    for words in loads:
        for limit, status in [(needed // 2, 1), (needed - 3000, 1), (needed * 21 // 20, 0)]:
            empty(limit)
            expect(moon, status, "max" if status else "2000", *words)
        assert held(client) == keys
        for flag in ("--force", "--keep-existing"):
            empty(needed * 21 // 20)
            send(client, [["SET", f"short:own:{number}", noise(1000)] for number in range(1000)])
            expect(moon, 1, "CONFIG SET maxmemory", *words, flag)
            assert len(client("KEYS", "short:own:*")) == 1000
    assert client.info("evicted_keys") == "0"

    empty(needed // 2)
    expect(moon, 1, "max_memory", "import", "--follow", redis.url)
    empty(needed * 21 // 20)
    moon.follow(redis.url)
    send(source, [["SET", f"short:more:{number}", noise(1000)] for number in range(1000)])
    expect(moon, 1, "CONFIG SET maxmemory", "import", "--take-over", redis.url)
    assert source.info("role") == "master"
    client("CONFIG", "SET", "maxmemory", 2 * needed)
    expect(moon, 0, "has taken over", "import", "--take-over", redis.url)
    assert held(client) == held(source) and client.info("evicted_keys") == "0"


def full_source(machine: Machine, program: str) -> None:
    """A nearly full Moon with a writer is backed up, exported and failed back, and evicts nothing."""
    redis, moon = Redis(machine, program), Moon(machine)
    source, client, writer = redis.client(), moon.client(), moon.client()
    send(source, [["SET", f"page:{number}", noise(100_000)] for number in range(200)])
    moon.follow(redis.url)
    expect(moon, 0, "has taken over", "import", "--take-over", redis.url)
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", counted_bytes(client) + 150_000)
    steps = itertools.count()
    with Load(lambda: writer.pipeline([["SET", f"page:{next(steps) % 200}", noise(100_000)]])):
        expect(moon, 0, "200", "backup", machine.directory / "all.backup")
        expect(moon, 0, "200", "export", machine.directory / "all.rdb")
        expect(moon, 0, "is the master", "export", "--fail-back", redis.url)
    assert client.info("evicted_keys") == "0" and len(held(source)) == 200 and held(client) == held(source)
    assert Redis(machine, program, "--dir", machine.directory, "--dbfilename", "all.rdb").client()("DBSIZE") == 200


def shared_way_back(machine: Machine, program: str) -> None:
    """Moon keeps its data in the directory of the server that it follows, and each restarts with all keys after a failback."""
    redis = Redis(machine, program, "--dir", machine.directory, "--appendonly", "yes", "--repl-diskless-sync", "no")
    moon, dump = Moon(machine), machine.directory / "dump.rdb"
    source, client = redis.client(), moon.client()
    send(source, [["SET", f"short:{number}", number] for number in range(2000)])
    for writer, words in [(redis.client(), ["import", "--take-over"]), (moon.client(), ["export", "--fail-back"])]:
        if words[0] == "import":
            moon.follow(redis.url)
        with Load(lambda: writer.pipeline([["INCR", "short:counter"]]), further=200):  # noqa: B023
            expect(moon, 0, "", *words, redis.url)
    keys, saved = held(source), dump.read_bytes()
    assert len(keys) == 2001 and held(client) == keys
    stop(moon.processes[0])
    stop(redis.process)
    assert dump.read_bytes() == saved
    redis.start()
    moon.restart(0)
    assert redis.client().info("role") == "master" and held(redis.client()) == keys and held(moon.client()) == keys


def many_keys(machine: Machine, program: str) -> None:
    """A restore beside keys, and one of scripts, need more than one request."""
    moon, file = Moon(machine), machine.directory / "all.backup"
    client = moon.client()
    send(client, [["SET", f"short:{number}", number] for number in range(1100)])
    digests = send(client, [["SCRIPT", "LOAD", f"return {number}"] for number in range(1100)])
    expect(moon, 0, "", "backup", file)
    client.pipeline([["DEL", "short:7"], ["SCRIPT", "FLUSH"]])
    expect(moon, 0, "1099 keys that the cluster has with the same value", "restore", file, "--match", "short:*", "--dry-run")
    expect(moon, 0, "1099 keys", "restore", file, "--keep-existing")
    assert client("GET", "short:7") == "7" and all(client("SCRIPT", "EXISTS", *digests))


def tenfold(machine: Machine, program: str) -> None:
    """Each tool has ten times the keys and bytes of a batch, the programs of a request, and the databases of the store."""
    redis, moon = Redis(machine, program, "--databases", 160), Moon(machine)
    source, client = redis.client(), moon.client()
    send(source, [["SET", f"short:{number}", number] for number in range(KEYS)])
    send(source, [["SET", f"page:{number}", noise(1 << 20)] for number in range(40)])
    send(source, [["FUNCTION", "LOAD", LIBRARY % (f"f{number}", f"f{number}")] for number in range(PROGRAMS)])
    send(source, [command for number in reversed(range(160)) for command in (["SELECT", number], ["RPUSH", "list", number])])
    keys = held(source, 16)

    def has_all(server: Client) -> None:
        assert held(server, 16) == keys and len(server("FUNCTION", "LIST")) == PROGRAMS

    expect(moon, 1, "144 keys in databases from 16 on", "import", redis.url)
    expect(moon, 0, "144 keys", "import", redis.url, "--skip-others")
    has_all(client)
    expect(moon, 0, "with the same value", "import", redis.url, "--skip-others", "--keep-existing")
    digests = send(client, [["SCRIPT", "LOAD", f"return {number}"] for number in range(PROGRAMS)])
    for number in range(USERS):
        client("ACL", "SETUSER", f"user{number}", "on", "nopass", "+ping")
    backup = machine.directory / "all.backup"
    expect(moon, 0, "", "backup", backup)
    expect(moon, 0, "", "export", machine.directory / "all.rdb")
    has_all(Redis(machine, program, "--dir", machine.directory, "--dbfilename", "all.rdb").client())
    moon.kill()

    moon = Moon(machine, shards=2, settings="max_frame_bytes=4MiB\nmax_command_bytes=2MiB\nmax_value_bytes=2MiB\n")
    client = moon.client()
    expect(moon, 0, str(len(keys)), "restore", backup, "--dry-run")
    expect(moon, 0, str(len(keys)), "restore", backup, "--users")
    expect(moon, 0, "with the same value", "restore", backup, "--keep-existing")
    has_all(client)
    assert all(client("SCRIPT", "EXISTS", *digests)) and len(client("ACL", "USERS")) == USERS + 1

    moon = Moon(machine)
    send(source, [command for number in range(16, 160) for command in (["SELECT", number], ["FLUSHDB"])])
    moon.follow(redis.url)
    expect(moon, 0, "has taken over", "import", "--take-over", redis.url)
    has_all(moon.client())
    expect(moon, 0, "is the master", "export", "--fail-back", redis.url)
    has_all(source)


# The tests that take a few seconds, each with one server.
QUICK = [(nearly_full, "redis-8.8"), (changes, "valkey-9.1"), (only_copy, "redis-8.8"), (torn_backup, "redis-7.0"), (many_keys, "redis-7.0")]


def main(kvserver: str, *words: str) -> bool:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    servers = {"redis-8.8": programs.redis8(), "valkey-9.1": programs.valkey("valkey-server")}
    tests = [nearly_full, changes, expiry, counted_visitors, clusters, only_copy, skipped_keys, other_files, shared_directory]
    tests += [way_there_and_back, full_target, full_source, shared_way_back, tenfold]
    cases = [(test, server) for test in tests for server in servers]
    cases += [(test, "redis-8.8") for test in (torn_backup, torn_backup_of_shards, many_keys)]
    named = {f"{test.__name__} {server}": (test, str(servers[server])) for test, server in cases}
    chosen = [name for name in named if all(word in name for word in words)]
    results = [passes(name, named[name][0], os.path.abspath(kvserver), named[name][1]) for name in chosen]
    print(f"transfer-rules: {sum(results)} of {len(results)} passed")
    return bool(results) and all(results)


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]) if sys.argv[1:] else __doc__)
