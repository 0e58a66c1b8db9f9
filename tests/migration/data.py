"""Random writes of all types, and all that a server holds."""

import math
import random
import threading
import time
from collections.abc import Callable
from typing import Any, Self

from servers import Client, wait

DATABASES = 3

# `%` and a letter is a key of one type, or a field, number, word, index, TTL, stream ID, group or database. Old servers refuse some.
WRITES = """
SET %s %w | SET %s %w PX %t | SET %s %n KEEPTTL | APPEND %s %w | SETRANGE %s %n %w | INCRBYFLOAT %s 0.5 | SETBIT %s %n 1 | GETDEL %s
MSETEX 2 %s %w %s %w PX %t | BITOP XOR %s %s %s | BITOP DIFF %s %s %s | PFADD %p %w %w | GETEX %s PX %t
HSET %h %f %w %f %n | HDEL %h %f %f | HINCRBYFLOAT %h %f 1.5 | HSETEX %h PX %t FIELDS 1 %f %w | HGETDEL %h FIELDS 1 %f
HPEXPIRE %h %t FIELDS 2 %f %f | HPERSIST %h FIELDS 1 %f | HGETEX %h PX %t FIELDS 1 %f
SADD %e %f %f %n | SREM %e %f | SPOP %e 2 | SMOVE %e %e %f | SUNIONSTORE %e %e %e
ZADD %z %n %f %n %f | ZINCRBY %z 1.25 %f | ZREM %z %f | ZPOPMIN %z | ZREMRANGEBYRANK %z %i %i | ZUNIONSTORE %z 2 %z %z AGGREGATE MAX
RPUSH %l %w %f %f | LPUSH %l %f %w | LPOP %l 2 | RPOP %l | LSET %l %i %w | LINSERT %l BEFORE %f %w | LREM %l 1 %f | LMOVE %l %l LEFT RIGHT
LTRIM %l 1 -2 | XADD %x * %f %w | XADD %x MAXLEN 500 * %f %w %f %n | XDEL %x %d | XTRIM %x MAXLEN 300 | XGROUP CREATE %x %g 0 MKSTREAM
XREADGROUP GROUP %g %g COUNT 3 STREAMS %x > | XACK %x %g %d %d | XAUTOCLAIM %x %g %g 0 0 COUNT 2 | XGROUP DELCONSUMER %x %g %g
XACKDEL %x %g IDS 1 %d | XDELEX %x DELREF IDS 1 %d | PEXPIRE %a %t | PERSIST %a
"""
RARE = "DEL %a | RENAME %l %l | COPY %h %h REPLACE | XGROUP DESTROY %x %g | XGROUP SETID %x %g 0 | UNLINK %a"
ACROSS_SLOTS = "SELECT %b | SELECT %b | MOVE %a %b | COPY %z %z DB %b REPLACE"
VERY_RARE = "SWAPDB %b %b | FLUSHDB"
SCRIPT = "redis.call('incr', KEYS[1]); return redis.call('rpush', KEYS[2], math.random(100))"


def split(lines: str) -> list[list[str]]:
    return [command.split() for line in lines.strip().splitlines() for command in line.split("|")]


class Writes:
    """Draws commands. With `tags`, all keys of a command have one of these hash tags."""

    def __init__(self, seed: int, tags: list[str] | None = None) -> None:
        self.random, self.tags, self.tag = random.Random(seed), tags, ""
        self.rows = 60 * split(WRITES) + 8 * split(RARE) + ([] if tags else 8 * split(ACROSS_SLOTS) + split(VERY_RARE))

    def word(self, word: str) -> object:
        draw = self.random.randrange
        kind = self.random.choice("shezlx") if word == "%a" else word[1:]
        others: dict[str, Callable[[], object]] = {
            "f": lambda: f"f{draw(300)}",
            "n": lambda: draw(1000),
            "w": lambda: self.random.randbytes(self.random.choice([0, 3, 9, 90])).decode("latin-1"),
            "i": lambda: draw(-4, 12) * self.random.choice([1, 1, 9]),
            "t": lambda: self.random.choice([draw(1, 200), 3_600_000 + draw(1000)]),
            "d": lambda: f"1-{draw(1, 40)}",
            "g": lambda: f"g{draw(2)}",
            "b": lambda: draw(DATABASES),
        }
        return word if word[0] != "%" else others.get(kind, lambda: f"{self.tag}{kind}{draw(3)}")()

    def grow(self) -> list[Any]:
        """Makes one collection of each type too large for a packed form."""
        key, fields = self.word, [f"f{number}" for number in range(400)]
        pairs = [word for number, field in enumerate(fields) for word in (number, field)]
        stream = key("%x")
        commands = [["HSET", key("%h"), *reversed(pairs)], ["ZADD", key("%z"), *pairs], ["SADD", key("%e"), *fields]]
        commands += [["RPUSH", key("%l"), *fields], ["DEL", stream], *(["XADD", stream, f"1-{id}", "f", id] for id in range(1, 300))]
        return [*commands, ["XGROUP", "CREATE", stream, "g0", 0]]

    def batch(self) -> list[Any]:
        self.tag = self.random.choice(self.tags or [""])
        commands = [[self.word(word) for word in self.random.choice(self.rows)] for _ in range(20)]
        counter, journal = f"{self.tag}counter", f"{self.tag}journal"
        commands += [["MULTI"], ["INCR", counter], ["LPOP", journal], ["EXEC"], ["EVAL", SCRIPT, 2, counter, journal]]
        return (self.grow() if self.random.randrange(15) == 0 else []) + commands


class Load(threading.Thread):
    """Repeats a step within a `with` block. After `go_on` it takes at most `further` steps, so that a slow build catches up."""

    def __init__(self, step: Callable[[], object], further: float = math.inf) -> None:
        super().__init__(daemon=True)
        self.step, self.further, self.steps, self.goal, self.is_wanted = step, further, 0, 0, True

    def run(self) -> None:
        while self.is_wanted:
            if self.steps < self.goal + self.further:
                self.step()
                self.steps += 1
            time.sleep(0.002)

    def go_on(self, steps: int = 30) -> None:
        self.goal = self.steps + steps
        wait("the load goes on", lambda: self.steps >= self.goal or not self.is_alive())
        assert self.is_alive()

    def __enter__(self) -> Self:
        self.start()
        self.go_on()
        return self

    def __exit__(self, *failure: object) -> None:
        is_alive, self.is_wanted = self.is_alive(), False
        self.join()
        assert is_alive, "the load has failed"


def random_writes(client: Client, seed: int, tags: list[str] | None = None) -> Load:
    writes = Writes(seed, tags)
    return Load(lambda: client.pipeline(writes.batch()), further=100)


def pairs(words: list[Any]) -> dict[Any, Any]:
    return dict(zip(words[::2], words[1::2], strict=True))


def value(client: Client, key: str, has_field_ttls: bool) -> Any:
    kind = client("TYPE", key)
    if kind == "hash":
        fields = sorted(pairs(client("HGETALL", key)).items())
        deadlines = client("HPEXPIRETIME", key, "FIELDS", len(fields), *dict(fields)) if has_field_ttls and fields else [-1] * len(fields)
        # Valkey does not replicate the end of each field. Moon keeps these until the take-over.
        return [(*field, end) for field, end in zip(fields, deadlines, strict=True) if end == -1 or end > time.time() * 1000]
    if kind == "stream":
        groups = [(group["name"], group["last-delivered-id"]) for group in map(pairs, client("XINFO", "GROUPS", key))]
        pending = [[(id, owner) for id, owner, *_ in client("XPENDING", key, name, "-", "+", 10**6)] for name, _ in groups]
        return client("XRANGE", key, "-", "+"), pairs(client("XINFO", "STREAM", key))["last-generated-id"], groups, pending
    if kind == "zset":
        return [(member, float(score)) for member, score in pairs(client("ZRANGE", key, 0, -1, "WITHSCORES")).items()]
    if kind == "set":
        return sorted(client("SMEMBERS", key))
    if kind == "list":
        return client("LRANGE", key, 0, -1)
    # The bytes of a HyperLogLog have a cache, and one of two encodings.
    return client("PFCOUNT", key) if key.rpartition("}")[2][0] == "p" else client("GET", key)


def contents(client: Client, has_field_ttls: bool, databases: int = DATABASES) -> dict[Any, Any]:
    found = {}
    for database in reversed(range(databases)):
        client("SELECT", database)
        keys = client("KEYS", "*")
        assert client("DBSIZE") == len(keys), "expired keys are left"
        found.update({(database, key): (value(client, key, has_field_ttls), client("PEXPIRETIME", key)) for key in keys})
    return {key: own for key, own in found.items() if own[0] != []}


def await_equal(moon: Client, *others: Client, databases: int = DATABASES) -> None:
    """Waits until the other servers together hold what Moon holds."""
    has_field_ttls = others[0]("COMMAND", "INFO", "HTTL") != [None]

    def look() -> bool:
        own = contents(moon, has_field_ttls, databases)
        theirs = {key: found for other in others for key, found in contents(other, has_field_ttls, databases).items()}
        for key in own.keys() | theirs.keys():
            one, other = str(own.get(key)), str(theirs.get(key))
            start = max(next((at for at, pair in enumerate(zip(one, other)) if pair[0] != pair[1]), 0) - 80, 0)
            assert one == other, f"{key} is {one[start : start + 200]} in Moon, and {other[start : start + 200]}"
        return bool(own)

    wait("equal contents", look)
