"""Mixed data of any size that costs the script little to write and to check.

The data consists of units of about 1 MB. All units have the same commands, which are encoded once. Only the number of the unit and its
generation are filled in, and they are part of each value. Writing a unit twice has the same result as writing it once.
"""

import contextlib
import random
import re
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness.resp import Client, Command, ErrorReply, encode
from harness.script import progress
from harness.servers import PATIENCE, Server
from harness.steady import RECONNECT_SECONDS, is_outage

UNIT, GENERATION = b"@" * 7, b"#" * 5
# What a unit adds to `used_memory`, about.
UNIT_BYTES = 1_020_000
SESSIONS = [b"session:%b:%d" % (UNIT, number) for number in range(200)]
# One sorted set has so many members of each unit.
RANKED = 50
CONNECTIONS = 3
# Units of which a check compares every value.
SAMPLED_UNITS = 8


def value(size: int) -> bytes:
    return (UNIT + GENERATION + random.randbytes(size // 2).hex().encode())[:size]


def fill_in(template: bytes, unit: int, generation: int) -> bytes:
    return template.replace(UNIT, b"%07d" % unit).replace(GENERATION, b"%05d" % generation)


def flat(reply: Any) -> list[bytes]:
    return [word for part in reply for word in flat(part)] if isinstance(reply, list) else [reply or b""]


class Unit:
    """The commands that write a unit, and for each of its keys a read with the words of its reply."""

    def __init__(self) -> None:
        self.writes: list[Command] = []
        self.reads: list[tuple[list[bytes], list[bytes]]] = []
        for number in range(140):
            self.add(b"page:%b:%d" % (UNIT, number), "SET", [value(2000 + 29 * number)], b"GET")
        for number in range(100):
            self.add(b"flag:%b:%d" % (UNIT, number), "SET", [value(20)], b"GET")
        for key in SESSIONS:
            self.add(key, "SET", [value(100)], b"GET", "EX", 30 * 86_400)
        for number in range(30):
            self.add(b"user:%b:%d" % (UNIT, number), "HSET", flat([[b"field%d" % it, value(40)] for it in range(10)]), b"HGETALL")
        self.add(b"catalog:" + UNIT, "HSET", flat([[b"item%d" % it, value(400)] for it in range(200)]), b"HGETALL")
        self.writes += [("DEL", name + UNIT) for name in (b"queue:", b"tags:", b"scores:", b"events:")]
        self.add(b"queue:" + UNIT, "RPUSH", [value(1000) for _ in range(150)], b"LRANGE 0 -1")
        self.add(b"tags:" + UNIT, "SADD", [value(40) for _ in range(150)], b"SMEMBERS")
        self.add(b"scores:" + UNIT, "ZADD", flat([[b"%d" % it, value(40)] for it in range(150)]), b"ZRANGE 0 -1 WITHSCORES")
        events = [[b"1-%d" % it, b"body", value(1000)] for it in range(10)]
        self.writes += [("XADD", b"events:" + UNIT, *event) for event in events]
        self.reads.append(([b"XRANGE", b"events:" + UNIT, b"-", b"+"], flat(events)))
        self.writes.append(("ZADD", "ranks", *flat([[GENERATION, b"%d:%b" % (it, UNIT)] for it in range(RANKED)])))

    def add(self, key: bytes, command: str, words: list[bytes], read: bytes, *options: str | int) -> None:
        name, *arguments = read.split()
        self.writes.append((command, key, *words, *options))
        self.reads.append(([name, key, *arguments], words))


class Dataset:
    """The data of a server, and what the script knows of it."""

    def __init__(self, server: Server, size: int) -> None:
        self.server = server
        self.unit = Unit()
        self.units = range(max(1, size // UNIT_BYTES))
        # For each unit that exists, its last acknowledged generation.
        self.generations: dict[int, int] = {}
        self.has_sessions = True

    def keys(self) -> int:
        each = len(self.unit.reads) - (0 if self.has_sessions else len(SESSIONS))
        return each * len(self.generations) + bool(self.generations)

    def write(self, is_enough: Callable[[], bool] = lambda: False) -> None:
        """Writes the next generation of all units at full speed, or of some if that `is_enough`."""
        generation = max(self.generations.values(), default=0) + 1
        self.generations |= dict.fromkeys(self.send(self.unit.writes, self.units, generation, is_enough), generation)

    def expire_sessions(self, units: range, deadline: float) -> None:
        self.send([("PEXPIREAT", key, int(1000 * deadline)) for key in SESSIONS], units, 0, lambda: False)

    def send(self, commands: Iterable[Command], units: range, generation: int, is_enough: Callable[[], bool]) -> list[int]:
        """Sends the commands for each unit, and returns the units that are acknowledged."""
        template = b"".join(map(encode, [*commands, ("PING",)]))
        waiting, done = iter(units), []
        has_ended = threading.Event()

        def work() -> None:
            try:
                with Sender(self.server) as sender:
                    while not has_ended.is_set() and (unit := next(waiting, None)) is not None:
                        sender.send(fill_in(template, unit, generation))
                        done.append(unit)
            finally:
                has_ended.set()

        with ThreadPoolExecutor(CONNECTIONS) as threads:
            workers = [threads.submit(work) for _ in range(CONNECTIONS)]
            try:
                while not has_ended.wait(0.5) and not is_enough():
                    pass
            finally:
                has_ended.set()
        for worker in workers:
            worker.result()
        return done

    def find_difference(self, client: Client, other_keys: int) -> str | None:
        """Compares the number of keys, a value of each unit, and all values of some units."""
        counts = client.pipeline([("DBSIZE",), ("ZCARD", "ranks")])
        expected = [self.keys() + other_keys, RANKED * len(self.generations)]
        if counts != expected:
            return f"the numbers of keys and ranks are {counts}, and not {expected}"
        reads = [read for read in self.unit.reads if self.has_sessions or read[0][1] not in SESSIONS]
        strings = [read for read in reads if read[0][0] == b"GET"]
        checks = [(unit, random.choice(strings)) for unit in self.generations]
        sampled = random.sample(list(self.generations), min(SAMPLED_UNITS, len(self.generations)))
        checks += [(unit, read) for unit in sampled for read in reads]
        for first in range(0, len(checks), 500):
            some = [
                [[fill_in(word, unit, self.generations[unit]) for word in words] for words in read]
                for unit, read in checks[first : first + 500]
            ]
            for (command, words), reply in zip(some, client.pipeline([command for command, _ in some])):
                form = list if command[0] in (b"LRANGE", b"XRANGE") else sorted
                if form(flat(reply)) != form(words):
                    return f"{command[1].decode()} lacks its acknowledged value"
        return None


class Sender(contextlib.ExitStack):
    """Sends encoded pipelines that end with PING to the leader, and again after an outage. It only looks for errors in the replies."""

    def __init__(self, server: Server) -> None:
        super().__init__()
        self.server = server
        self.client: Client | None = None

    def send(self, pipeline: bytes) -> None:
        deadline = time.monotonic() + PATIENCE
        while True:
            try:
                return self.try_once(pipeline)
            except (ErrorReply, OSError) as error:
                if not is_outage(error) or time.monotonic() > deadline:
                    raise
                progress(f"a pipeline is sent again: {error}")
            self.close()
            self.client = None
            time.sleep(RECONNECT_SECONDS)

    def try_once(self, pipeline: bytes) -> None:
        self.client = self.client or self.enter_context(self.server.leader().client())
        self.client.connection.sendall(pipeline)
        replies = b"\n"
        while not replies.endswith(b"+PONG\r\n"):
            if not (more := self.client.connection.recv(1 << 16)):
                raise ConnectionError("the server closed the connection")
            replies += more
            if error := re.search(rb"\n-(.*)\r", replies):
                raise ErrorReply(error[1].decode())
