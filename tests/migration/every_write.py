"""Every write command of a real server, with every option, reaches Moon with the same result, and goes back to a replica.

The server names its commands and options itself, so one without a case in writes.txt fails the test.
"""

import itertools
import random
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from data import contents, pairs
from servers import HOST, TIMEOUT, Client, Machine, Moon, Redis, Refused, wait

ENTRIES = "; ".join(f"XADD % 1-{number} f v" for number in range(1, 6))
MANY_ENTRIES = "; ".join(f"XADD % 1-{number} f v" for number in range(1, 251))
GROUP = "XGROUP CREATE % group 0; XREADGROUP GROUP group worker COUNT {} STREAMS % >; XACK % group {}"
FIXTURES = {
    "s": "SET % hello",
    "t": "SET % hello EX 5000",
    "i": "SET % 10",
    "p": "PFADD % a b",
    "l": "RPUSH % a b c a",
    "d": "RPUSH % 4 1 30 2 7 3 11 100 -5 2",
    "w": "MSET %1 5 %2 5 %3 1 %4 5 %7 1",
    "h": "HSET % a 1 b 2 c 3; HEXPIRE % 5000 FIELDS 1 c",
    "e": "SADD % a b d",
    "z": "ZADD % 1 a 2 b 3 c",
    "g": "GEOADD % 13.36 38.11 palermo 15.08 37.5 catania 14.27 37.56 enna 15.28 37.07 syracuse",
    "x": f"{ENTRIES}; {GROUP.format(3, '1-1')}",
    "y": f"{MANY_ENTRIES}; {GROUP.format(150, ' '.join(f'1-{number}' for number in range(5, 120)))}",
}

# %digest is that of "hello".
WORDS = {"%seconds": 4_000_000_000, "%ms": 4_000_000_000_000, "%digest": "9555e8555c62dcfd", "%host": HOST}

# Commands that stop the following: those of other types, with a part of the message, and those that remove slots.
STOPPING = {"ar[a-z]+": "Moon has no arrays", "v[a-z]+": "Moon has no vector sets"}
OF_A_CLUSTER = {"trimslots", "cluster|flushslot"}


def cases(server: str) -> Iterator[tuple[str, bool]]:
    """Yields the lines for a server, each with whether the clients of Moon can send it."""
    for line in Path(__file__).with_name("writes.txt").read_text().splitlines():
        marks, commands = re.fullmatch(r"((?:\w+: )*)(.*)", line).groups()  # type: ignore[union-attr]
        if commands[:1] not in ("", "#") and set(marks.split()) <= {f"{server}:", "only:"}:
            yield commands, "only:" not in marks
    yield from ((line, True) for line in ties(server))


def ties(server: str) -> Iterator[str]:
    """Draws commands whose result depends on the order in which the server visits and sorts equal items."""
    draw = random.Random(1)
    for length in (5, 7, 8, 20, 41, 90, 300):
        numbers = draw.sample(range(1000), length)
        weights = " ".join(f"%m{number} {draw.choice('abc')}" for number in numbers[1:])
        for add, limit in itertools.product(("RPUSH", "SADD"), ("", f"LIMIT {length // 3} {length // 2}")):
            yield f"MSET {weights}; {add} %m {' '.join(map(str, numbers))}; SORT %m BY %m* ALPHA {draw.choice(['ASC', 'DESC'])} {limit} STORE %n"
    for _ in range(24):
        east, north, reach = draw.uniform(-170, 170), draw.uniform(-75, 75), draw.choice([0.001, 0.1, 2])
        points = [f"{east + draw.uniform(-reach, reach)} {north + draw.uniform(-reach, reach)}" for _ in range(15)]
        members = " ".join(f"{draw.choice(points)} m{number}" for number in range(50))
        shapes = [f"FROMMEMBER m0 BYRADIUS {reach * 150} KM", f"FROMLONLAT {east} {north} BYBOX {reach * 200} {reach * 300} KM"]
        corners = f"{east - reach} {north - reach} {east + reach} {north - reach} {east} {north + 2 * reach}"
        shape = draw.choice(shapes + [f"BYPOLYGON 3 {corners}"] * (server == "valkey"))
        options = draw.choice(["ANY", "ANY STOREDIST", "DESC", "ASC STOREDIST"])
        yield f"GEOADD %m {members}; GEOSEARCHSTORE %n %m {shape} COUNT {draw.randrange(1, 20)} {options}"


def run(client: Client, tag: str, line: str, words: dict[str, object], is_source: bool) -> None:
    """Runs a case with keys that begin with `tag`. At a source, its last command must be replicated."""
    for letter in sorted(set(re.findall(r"%(\w)\b", line)) & FIXTURES.keys()):
        replies = client.pipeline([command.split() for command in FIXTURES[letter].replace("%", tag + letter).split(";")])
        assert not any(isinstance(reply, Refused) for reply in replies), replies
    reply = before = None
    for command in line.split("; "):
        filled = [{**words, "%reply": reply}.get(word, re.sub("^%", tag, word).replace("\\n", "\n")) for word in shlex.split(command)]
        before = is_source and client("ROLE")[1]
        [reply] = client.pipeline([filled])
        assert not isinstance(reply, Refused), f"{line[:200]}: {reply}"
    assert not is_source or client("ROLE")[1] > before, f"{line[:200]} replicates nothing"


def tokens(arguments: list[Any]) -> set[str]:
    found = [pairs(argument) for argument in arguments]
    return {own["token"].upper() for own in found if "token" in own}.union(*(tokens(own.get("arguments", [])) for own in found))


def write_commands(client: Client) -> Iterator[tuple[str, set[str]]]:
    """Yields the name of each write command, and its options."""
    documents = {name: pairs(fields) for name, fields in pairs(client("COMMAND", "DOCS")).items()}
    for document in list(documents.values()):
        documents.update({name: pairs(fields) for name, fields in pairs(document.get("subcommands", [])).items()})
    for command in client("COMMAND"):
        for name, _, flags, *_ in [command, *command[9]]:
            if "write" in flags:
                yield name.lower(), tokens(documents[name].get("arguments", []))


def uncovered(client: Client, lines: list[str]) -> list[str]:
    used: dict[str, set[str]] = {}
    for command in (shlex.split(command) for line in lines for command in line.split("; ")):
        for name in (command[0], "|".join(command[:2])):
            used.setdefault(name.lower(), set()).update(command[1:])
    lacking = []
    for name, options in write_commands(client):
        if name not in OF_A_CLUSTER and not any(re.fullmatch(pattern, name) for pattern in STOPPING):
            lacking += [f"{name} {option}" for option in sorted(options - used[name])] if name in used else [name]
    return lacking


def everything(client: Client, is_way_back: bool) -> dict[Any, Any]:
    """Adds to the contents what they leave out: the functions, the counters of streams, the deliveries, and which entries are released."""
    found = contents(client, has_field_ttls=True)
    for _, key in [(database, key) for database, key in found if database == 0 and isinstance(found[0, key][0], tuple)]:
        stream = pairs(client("XINFO", "STREAM", key))
        # A replica counts an entry that was trimmed from the middle as deleted.
        found[key, "counters"] = stream["entries-added"], is_way_back or stream["max-deleted-entry-id"]
        for group in (pairs(group)["name"] for group in client("XINFO", "GROUPS", key)):
            found[key, group] = [(id, idle == -1, count) for id, _, idle, count in client("XPENDING", key, group, "-", "+", 1000)]
            # A real master does not replicate each consumer that has got nothing.
            if is_way_back:
                found[key, group, "consumers"] = [pairs(consumer)["name"] for consumer in client("XINFO", "CONSUMERS", key, group)]
    return {**found, "functions": sorted(pairs(library)["library_name"] for library in client("FUNCTION", "LIST"))}


def assert_arrives(writer: Client, reader: Client, lines: list[str], is_way_back: bool) -> None:
    # Redis stores some keys whose deadline has passed, and removes them only when it meets them.
    writer("SCAN", 0, "COUNT", 10**6)
    # Some commands for a replica follow their transaction.
    for _ in range(2):
        mark = str(writer("INCR", "mark"))
        wait("the last write arrives", lambda: reader("GET", "mark") == mark)  # noqa: B023
    written, read = everything(writer, is_way_back), everything(reader, is_way_back)
    differences = []
    for key in written.keys() | read.keys():
        if written.get(key) != read.get(key):
            case = re.search(r"\{\D*(\d+)\}", str(key))
            differences.append(f"{case and lines[int(case[1])][-150:]}: {key} is {str(read.get(key))[:300]}, not {str(written.get(key))[:300]}")
    assert not differences, "\n".join(sorted(differences))


def every_write(machine: Machine, program: str) -> None:
    """Moon applies each write of the source. After the takeover, the replica gets those of Moon, also in a full copy."""
    redis, target, moon = Redis(machine, program, "--repl-ping-replica-period", 3600), Redis(machine, program, password="secret"), Moon(machine)
    source, client = redis.client(), moon.client()
    own = list(cases("valkey" if source.info("valkey_version") else "redis"))
    lines = [line for line, _ in own]
    assert (lacking := uncovered(source, lines)) == [], f"writes.txt has no case for {lacking}"
    words = {**WORDS, "%port": target.port}

    kvctl = moon.follow(redis.url)
    for number, line in enumerate(lines):
        run(source, f"{{{number}}}", line, words, is_source=True)
    source("SET", "end", 1)
    wait("the last write arrives", lambda: client("EXISTS", "end") or kvctl.poll() is not None)
    assert kvctl.poll() is None, "kvctl has stopped"
    assert_arrives(source, client, lines, is_way_back=False)

    moon.kvctl("import", "--take-over", redis.url)
    assert kvctl.wait(TIMEOUT) == 0
    for number, (line, is_for_clients) in enumerate(own):
        if is_for_clients:
            run(client, f"{{back{number}}}", line, words, is_source=False)
    assert_arrives(client, source, lines, is_way_back=True)
    source("CLIENT", "KILL", "TYPE", "master")
    assert_arrives(client, source, lines, is_way_back=True)
    assert source.info("unexpected_error_replies") == "0"


def lacks(machine: Machine, program: str) -> None:
    """A type that Moon lacks stops the following with its name, also in a payload."""
    redis, other, moon = Redis(machine, program), Redis(machine, program).client(), Moon(machine)
    other.pipeline([["ARSET", "array", 1, "one"], ["VADD", "vectors", "VALUES", 1, 1, "one"]])
    writes = [(["ARSET", "key", 1, "one"], STOPPING["ar[a-z]+"]), (["VADD", "key", "VALUES", 1, 1, "one"], STOPPING["v[a-z]+"])]
    writes += [(["RESTORE", "key", 0, other("DUMP", "array")], "Moon has no arrays")]
    writes += [(["RESTORE", "key", 0, other("DUMP", "vectors")], "Moon has no values of the module type vectorset")]
    for words, message in writes:
        kvctl = moon.follow(redis.url, "--force")
        redis.client().pipeline([words, ["DEL", "key"]])
        assert kvctl.wait(TIMEOUT) == 1
        assert message in moon.kvctl("import", "--follow", redis.url, fails=True)


def released(machine: Machine, program: str) -> None:
    """A replica without XNACK has a released entry as one that any consumer can claim, and counts no lost write."""
    moon = Moon(machine)
    replica, client = Redis(machine, program, "--replicaof", HOST, moon.ports[0]).client(), moon.client()
    run(client, "", "XNACK %x group FAIL IDS 1 1-2", {}, is_source=False)
    wait("the script has run", lambda: replica.info("cmdstat_eval").startswith("calls="))
    [(id, owner, idle, count)] = replica("XPENDING", "x", "group", "1-2", "1-2", 1)
    assert (id, owner, count) == ("1-2", "", 1) and idle > 10**12
    assert replica.info("unexpected_error_replies") == "0"
