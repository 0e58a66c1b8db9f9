"""The values of the shapes: how their members are named, and which commands make them."""

import dataclasses
import hashlib
import json
from collections.abc import Callable, Iterable, Iterator

from harness.resp import Command

# Returns the name, the value or the score of the member with an index.
Member = Callable[[int], str | int]
MEMBERS_A_COMMAND = 1000
CONSUMERS = 10


def text(index: int) -> str:
    return f"member:{index:06}"


def number(index: int) -> int:
    """Returns distinct integers that are neither sorted nor adjacent."""
    return 1_000_003 + index * 7919 % 1_000_003 * 9


def uuid(index: int) -> str:
    return hashlib.md5(b"%d" % index).hexdigest()


def entry_id(index: int) -> str:
    return f"{index + 1}-1"


def letters(length: int) -> Member:
    return lambda _: "v" * length


@dataclasses.dataclass(frozen=True)
class Value:
    """The value of each key of a shape. `commands` returns the commands that make it at the key K, and `size` counts its members."""

    commands: Callable[[], Iterable[Command]]
    size: int = 1
    member: Member = text


NO_VALUE = Value(list)


def string(value: str | int, *options: str | int) -> Value:
    return Value(lambda: [["set", "K", value, *options]])


def document(objects: int) -> Value:
    users = [{"id": id, "name": f"user {id}", "price": id * 1.25, "tags": ["a", "b"], "on": True} for id in range(objects)]
    return string(json.dumps(users))


def bitmap(bits: int) -> Value:
    return Value(lambda: [["setbit", "K", bits, 1]], bits)


def parts(size: int) -> list[range]:
    return [range(first, min(size, first + MEMBERS_A_COMMAND)) for first in range(0, size, MEMBERS_A_COMMAND)]


def collection(command: str, size: int, member: Member, *columns: Member) -> Value:
    """Returns a value to which `command` adds members. Each of `columns` gives one argument for each member."""

    def commands() -> Iterator[Command]:
        for part in parts(size):
            yield [command, "K", *(column(index) for index in part for column in columns)]

    return Value(commands, size, member)


def hyperloglog(size: int) -> Value:
    return collection("pfadd", size, text, text)


def set_of(size: int, member: Member) -> Value:
    return collection("sadd", size, member, member)


def list_of(size: int, member: Member) -> Value:
    return collection("rpush", size, member, member)


def sorted_set(size: int, member: Member, score: Member) -> Value:
    return collection("zadd", size, member, score, member)


def places(size: int) -> Value:
    """Returns places that are spread over one degree of longitude and latitude."""

    def longitude(index: int) -> str:
        return str(13 + index * 7919 % 10007 / 10007)

    def latitude(index: int) -> str:
        return str(52 + index * 104729 % 10009 / 10009)

    return collection("geoadd", size, text, longitude, latitude, text)


def hash_of(size: int, field: Member, value: Member) -> Value:
    return collection("hset", size, field, field, value)


def hash_with_ttls(size: int) -> Value:
    def commands() -> Iterator[Command]:
        yield from hash_of(size, text, letters(20)).commands()
        for part in parts(size):
            yield ["hexpire", "K", 9000 + part[0], "fields", len(part), *map(text, part)]

    return Value(commands, size)


def stream(size: int) -> Value:
    def commands() -> Iterator[Command]:
        for index in range(size):
            yield ["xadd", "K", entry_id(index), "sensor", index % 50, "temperature", index % 37, "unit", "celsius"]

    return Value(commands, size)


def pending_stream(size: int) -> Value:
    """Returns a stream whose entries are all pending in the group g, at the consumers c0 to c9."""

    def commands() -> Iterator[Command]:
        yield from stream(size).commands()
        yield ["xgroup", "create", "K", "g", 0]
        for consumer in range(CONSUMERS):
            yield ["xreadgroup", "group", "g", f"c{consumer}", "count", size // CONSUMERS, "streams", "K", ">"]

    return Value(commands, size, entry_id)
