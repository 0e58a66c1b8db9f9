"""Loads whose unit is an operation of an application, which may take several commands and connections."""

import contextlib
import dataclasses
import selectors
import socket
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from harness import Failure, resp
from harness.loads import Pipelines, Result
from harness.servers import PATIENCE, Node, Server

# Loads with two kinds of clients have a fixed size: this number of operations for each second of a run.
OPERATIONS_A_SECOND = 5000
SUBSCRIBERS = 50


@dataclasses.dataclass(frozen=True)
class Requests:
    """Connections that each send `commands` together, and wait for their replies. That counts as one operation."""

    commands: Sequence[Sequence[str]]
    keys: int = 1
    connections: int = 50
    value_bytes: int = 64
    writes: bool = True

    def run_for(self, server: Server, node: Node, seconds: int) -> Result:
        throughput = self.run(server, node, "--duration", seconds)
        return Result(throughput, throughput * seconds)

    def run_count(self, server: Server, node: Node, operations: int) -> Result:
        return Result(self.run(server, node, "-n", operations * len(self.sent_to(server))), operations)

    def sent_to(self, server: Server) -> list[Sequence[str]]:
        return [*self.commands, ["WAITAOF", "1", "1", "0"]] if self.writes and server.needs_waitaof else list(self.commands)

    def run(self, server: Server, node: Node, *options: object) -> float:
        commands = self.sent_to(server)
        words = [word for command in commands for word in (";", *command)][1:]
        return Pipelines(words, 1, self.connections, self.value_bytes, self.keys).run(node, False, *options).throughput / len(commands)


def sidekiq(server: Server, node: Node, seconds: int) -> Result:
    """Pushes and fetches jobs with the commands of Sidekiq. The keys have a hash tag, so one shard has them all."""
    queue, jobs = "{jobs}queue:default", OPERATIONS_A_SECOND * seconds
    push = [["MULTI"], ["SADD", "{jobs}queues", "default"], ["LPUSH", queue, "__data__"], ["EXEC"]]
    producers = Requests(push, connections=10, value_bytes=270)
    consumers = Requests([["BRPOP", "{jobs}queue:critical", queue, "2"]], connections=25)
    node.call("DEL", queue)
    with ThreadPoolExecutor(1) as pool:
        pushing = pool.submit(producers.run_count, server, node, jobs)
        result = consumers.run_count(server, node, jobs)
        pushing.result()
    if left := node.call("LLEN", queue):
        raise Failure(f"{left} jobs were not fetched")
    return result


def fan_out(server: Server, node: Node, seconds: int) -> Result:
    """Publishes messages, and ends when each subscriber has all of them."""
    publishers, messages = Requests([["PUBLISH", "news", "__data__"]], connections=10, writes=False), OPERATIONS_A_SECOND * seconds
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        subscribers = [stack.enter_context(node.client()) for _ in range(SUBSCRIBERS)]
        for subscriber in subscribers:
            subscriber.call("SUBSCRIBE", "news")
        message_bytes = len(resp.encode(["message", "news", bytes(publishers.value_bytes)]))
        began = time.monotonic()
        publishing = pool.submit(publishers.run_count, server, node, messages)
        receive([subscriber.connection for subscriber in subscribers], messages * message_bytes)
        took = time.monotonic() - began
        publishing.result()
    return Result(messages / took, messages)


def receive(connections: Sequence[socket.socket], size: int) -> None:
    """Reads `size` bytes from each connection."""
    missing, buffer = dict.fromkeys(connections, size), bytearray(1 << 16)
    with selectors.DefaultSelector() as selector:
        for connection in connections:
            connection.setblocking(False)
            selector.register(connection, selectors.EVENT_READ, connection)
        while max(missing.values()) > 0:
            received = [(key.data, key.data.recv_into(buffer)) for key, _ in selector.select(PATIENCE)]
            if not received or not all(count for _, count in received):
                raise Failure(f"a subscriber lacks {max(missing.values())} bytes")
            for connection, count in received:
                missing[connection] -= count
