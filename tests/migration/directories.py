#!/usr/bin/env python3
"""Starts Moon as `redis-server` in the directories of Redis 6.2, 7.0 and 8.8 and of Valkey 9.1, with all forms of append-only files.

    directories.py KVSERVER [WORD...]

It takes the words and the variables of run.py, which runs a few of these tests, and REDIS6_DIR.
"""

import ctypes
import os
import platform
import random
import shutil
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from data import DATABASES, Load, Writes, value
from servers import HOST, PORTS, TIMEOUT, Client, Machine, Moon, kill, passes, stop, wait

SEED = int(os.environ.get("SEED", "1"))
LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return 7 end)"

# Its result depends on the order of a set, on the random numbers, and on how a number is written.
SCRIPT = "redis.call('sadd', 'eset', 'z', 'a', 'm'); redis.call('rpush', 'lset', math.random(1e6), 0.1, unpack(redis.call('smembers', 'eset')))"

# systemd's @resources: ioprio_set, mbind, migrate_pages, move_pages, sched_set*, set_mempolicy, setpriority and setrlimit.
RESOURCES = {"x86_64": [251, 237, 256, 279, 203, 314, 142, 144, 238, 141, 160], "aarch64": [30, 235, 238, 239, 122, 274, 118, 119, 237, 140, 164]}


class Directory:
    """Servers run in it one after the other, with the same flags. Moon has the name of `program`."""

    def __init__(self, machine: Machine, program: str, *flags: object, copy_of: "Directory | None" = None) -> None:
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
    sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))
    from harness import programs

    servers = {"redis-6.2": programs.redis6(), "redis-7.0": "/usr/bin/redis-server", "redis-8.8": programs.redis8()}
    servers["valkey-9.1"] = programs.valkey("valkey-server")
    forms: dict[str, Callable[[Machine, str], None]] = {"preamble": killed, "commands": lambda machine, program: killed(machine, program, False)}
    named = {f"{form} {server}": (test, str(program)) for server, program in servers.items() for form, test in forms.items()}
    chosen = [name for name in named if all(word in name for word in words)]
    results = [passes(name, named[name][0], os.path.abspath(kvserver), named[name][1]) for name in chosen]
    print(f"directories: {sum(results)} of {len(results)} passed")
    return bool(results) and all(results)


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]) if sys.argv[1:] else __doc__)
