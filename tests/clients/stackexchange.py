"""Replays what StackExchange.Redis 3.1 sends when it connects. The library itself does not run.

The library takes the type and the role of a server from several replies, and the last one wins.
So all of them must agree, at every port of every node.
"""

from collections.abc import Mapping
from typing import Any

from harness import Failure
from harness.resp import Client, ErrorReply
from harness.servers import PATIENCE, Node
from store import OFFSETS, Store

HANDSHAKE = [
    "HELLO 3",
    "CLIENT SETNAME replay",
    "CLIENT SETINFO lib-name SE.Redis",
    "CLIENT SETINFO lib-ver 3.1",
    "CLIENT ID",
    "CONFIG GET replica-read-only",
    "CONFIG GET databases",
    "SENTINEL MASTERS",
    "INFO replication",
    "INFO server",
    "CLUSTER NODES",
    "GET __Booksleeve_TieBreak",
    "ECHO tracer",
]
FIND_MASTER = "SENTINEL GET-MASTER-ADDR-BY-NAME moon"
AT_SENTINEL = ["HELLO 3", "SENTINEL MASTERS", "INFO replication", "INFO server", "PING"]
AT_SENTINEL += [FIND_MASTER, "SENTINEL REPLICAS moon", "SENTINEL SENTINELS moon"]
# The probes for the other types.
REFUSED = {"standalone": {"SENTINEL MASTERS", "CLUSTER NODES"}, "cluster": {"SENTINEL MASTERS"}, "sentinel": set()}


class Resp3(Client):
    """Also reads the types of RESP3 that a handshake gets, and returns errors as values."""

    def receive(self) -> Any:
        kind = self.replies.peek(1)[:1]
        try:
            reply = super().receive()
        except ErrorReply as error:
            return error
        if kind == b"%":
            return {self.receive(): self.receive() for _ in range(int(reply))}
        if kind == b"=":
            return self.replies.read(int(reply) + 2)[4:-2]
        return reply


def replay(store: Store) -> None:
    """Waits until every port answers as it must: a Sentinel names a new master after a moment."""
    store.first.wait_for("answer as StackExchange.Redis needs", lambda: check_all(store), 30)


def check_all(store: Store) -> bool:
    for shard in store.shards:
        leader = shard.leader()
        for node in shard.nodes:
            check_role(handshake(node, "standalone", HANDSHAKE), is_master=True)
            replies = handshake(node, "cluster", HANDSHAKE)
            check_role(replies, node is leader)
            expect("myself,master in CLUSTER NODES", b"myself,master" in replies["CLUSTER NODES"], node is leader)
            if shard is store.first:
                expect("the master", handshake(node, "sentinel", AT_SENTINEL)[FIND_MASTER], leader.address.encode().split(b":"))
        expect("ROLE of the master", leader.call("ROLE")[0], b"master")
    return True


def handshake(node: Node, mode: str, commands: list[str]) -> dict[str, Any]:
    commands = [f"AUTH {node.password}", *commands] if node.password else commands
    with Resp3(node.site.connect(node.port + OFFSETS[mode], PATIENCE)) as client:
        replies = dict(zip(commands, client.pipeline([command.split() for command in commands])))
    errors = {command: str(reply) for command, reply in replies.items() if isinstance(reply, ErrorReply)}
    refused = {command for command, error in errors.items() if not (mode == "cluster" and error.startswith("MOVED"))}
    expect(f"the refused commands in mode {mode}", refused, REFUSED[mode])
    expect("the mode in HELLO", replies["HELLO 3"][b"mode"].decode(), mode)
    expect(f"redis_mode:{mode} in INFO", f"redis_mode:{mode}".encode() in replies["INFO server"], True)
    return replies


def check_role(replies: Mapping[str, Any], is_master: bool) -> None:
    expect("the role in HELLO", replies["HELLO 3"][b"role"], b"master" if is_master else b"replica")
    expect("role:master in INFO", b"role:master" in replies["INFO replication"], is_master)


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise Failure(f"{what}: {found!r} instead of {expected!r}")
