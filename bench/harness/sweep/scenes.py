"""Gives a side the data and the clients of a scene, and says how the operations of a row reach it."""

import dataclasses
import itertools
from collections.abc import Callable, Iterator

from harness.resp import Command, bulk, encode
from harness.sweep.data import NO_VALUE
from harness.sweep.operations import KEYS_OF_TURNS, Operations, key_name
from harness.sweep.rows import EXPECTED_ERRORS, Audience, NewConnection, RoundTrips, Row, Scene, Shape
from harness.sweep.sides import LAST_REQUEST, PIPELINES, Side

# A batch must have fewer operations than a row with turns has keys, or two turns of a key would race on two pipelines.
MOST_OPERATIONS = 2048
MOST_ROUND_TRIPS = 16
# A batch that makes data has about so many bytes. Each command counts with an overhead, which limits their number.
FILL_BYTES = 1 << 20
FILL_OVERHEAD_BYTES = 200
AUDIENCE_KEYS = 5000


@dataclasses.dataclass(frozen=True)
class Load:
    """The operations of a row. `send` gives a side a batch of them, and waits for the replies."""

    operations: Iterator[bytes]
    send: Callable[[Side, list[bytes]], None]
    # A run has a multiple of so many operations.
    period: int = 1
    most_in_batch: int = MOST_OPERATIONS


def set_up(scene: Scene, side: Side) -> int:
    """Replaces the previous scene of a side. Returns the bytes of memory that the data of a shape takes, or 0 for another scene."""
    side.reset(scene.events if isinstance(scene, Audience) else "")
    match scene:
        case Shape():
            before = side.memory_bytes()
            side.open_pipelines()
            fill(scene, side)
            taken = side.memory_bytes() - before
            side.open_pipelines()
            return taken
        case Audience():
            side.open_pipelines()
            gather(scene, side)
        case RoundTrips():
            side.others += (side.connect() for _ in range(scene.clients))
    return 0


def fill(shape: Shape, side: Side) -> None:
    commands = [encode(command) for command in shape.value.commands()]
    batch: list[bytes] = []
    size = 0
    for key, command in itertools.product(range(shape.keys), commands):
        batch.append(command.replace(bulk("K"), bulk(key_name(key)), 1))
        size += len(command) + FILL_OVERHEAD_BYTES
        if size > FILL_BYTES:
            side.send(batch, width=1)
            batch, size = [], 0
    if batch:
        side.send(batch, width=1)


def gather(audience: Audience, side: Side) -> None:
    """Connects the other clients, and waits until the server has executed their commands."""
    for client in range(audience.clients):
        side.others.append(side.connect())
        # Unlike ECHO, PING is allowed for a subscriber.
        commands = audience.commands(client) + ([] if audience.is_blocked else [["PING", "the end"]])
        side.others[-1].sendall(b"".join(map(encode, commands)))
    if audience.is_blocked:
        side.server.wait_for("block its clients", lambda: int(side.control.info("clients")["blocked_clients"]) == audience.clients)
    else:
        side.receive(side.others)
    for connection in side.others:
        connection.setblocking(False)
    side.send([b"".join(map(encode, audience.own_commands))] * PIPELINES)


def load_of(row: Row, ours: Side) -> Load:
    """Returns the load of a row whose scene is set up."""
    match row.scene:
        case Shape():
            return on_shape(row.text, row.scene, ours)
        case Audience():
            return beside_audience(row.text)
        case NewConnection():
            return new_connections(row.scene.commands[row.text], row.scene.has_tls)
        case RoundTrips():
            return round_trips(row.text, row.scene.clients)


def on_shape(row: str, shape: Shape, ours: Side) -> Load:
    words = row.replace(";", " ").split()
    fixed = {"P": ours.control.call("DUMP", key_name(0))} if "P" in words else {}
    operations = Operations(row, shape.keys, shape.value, fixed)
    # Such operations depend on each other, so they share one pipeline.
    is_ordered = bool({"ID", "spare", "watch"}.intersection(words)) or ("|" in row and shape.keys < KEYS_OF_TURNS)
    width = 1 if is_ordered else PIPELINES
    return Load(operations, lambda side, batch: side.send(batch, width, EXPECTED_ERRORS.get(row, b"")), operations.period())


def beside_audience(row: str) -> Load:
    def send(side: Side, batch: list[bytes]) -> None:
        side.send(batch)
        side.drain_others()

    operations = Operations(row, AUDIENCE_KEYS, NO_VALUE)
    return Load(operations, send, operations.period())


def new_connections(commands: list[Command], has_tls: bool) -> Load:
    """All operations are the same, so a batch only says how many there are."""

    def send(side: Side, batch: list[bytes]) -> None:
        for _ in batch:
            with side.connect(has_tls) as connection:
                for command in commands:
                    connection.sendall(encode(command))
                    # A marker would add to the cost. Only the reply to INFO is long enough to take several reads.
                    side.receive([connection], end=b"# Keyspace" if command[0] == "INFO" else b"\r\n")

    return Load(itertools.repeat(b""), send)


def round_trips(row: str, clients: int) -> Load:
    """All operations are the same, so a batch only says how many there are."""
    turns = [
        [next(Operations(turn, 1, NO_VALUE, {"K": b"r%d" % client})) + LAST_REQUEST for client in range(clients)] for turn in row.split("|")
    ]

    def send(side: Side, batch: list[bytes]) -> None:
        for _, requests in itertools.product(batch, turns):
            for connection, request in zip(side.others, requests):
                connection.sendall(request)
            side.receive(side.others)

    return Load(itertools.repeat(b""), send, most_in_batch=MOST_ROUND_TRIPS)
