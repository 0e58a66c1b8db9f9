"""Disks of the sizes in docs/operate/sizing.md never refuse a write. `.ci/steps/disks sizing` runs this.

Each node has a file system of its own, of which another file leaves exactly the bytes of a formula. A client overwrites the data as fast as it
can. No write may fail, and no node may report a lack of room.
"""

import contextlib
import os
import re
import socket
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from machine import PATIENCE_SECONDS, QUICK_ELECTION, Address, Node, make_image, mounted, wait

MIB = 1 << 20
SNAPSHOT_LOG_BYTES = MIB
IMAGE_BYTES = 700 * MIB
COMPLAINTS = re.compile("disk is full|cannot save a snapshot|cannot store a snapshot|waits for room")


@dataclass
class Data:
    name: str
    commands: int
    keys_per_command: int
    value: bytes
    # The size S in the manual's formulas. It is a little less than the memory that a node counts.
    memory_bytes: int

    def command(self, number: int) -> bytes:
        first = number % self.commands * self.keys_per_command
        pairs = (b"$8\r\n%08d\r\n$%d\r\n%s\r\n" % (key, len(self.value), self.value) for key in range(first, first + self.keys_per_command))
        return b"*%d\r\n$4\r\nMSET\r\n" % (1 + 2 * self.keys_per_command) + b"".join(pairs)


LARGE_VALUES = Data("large values", 100, 8, b"v" * 98000, 75 * MIB)
SMALL_KEYS = Data("small keys", 100, 2000, b"v" * 100, 32 * MIB)


class Member(Node):
    """A node of a cluster, with its own file system at `place`."""

    def __init__(self, program: Path, folder: Path, number: int, addresses: dict[int, Address]) -> None:
        folder.mkdir()
        self.place = folder / "mount"
        timing = QUICK_ELECTION if len(addresses) == 1 else {"election_ms": 1000}
        super().__init__(program, folder, self.place / "data", number, addresses, timing | {"snapshot_log_bytes": SNAPSHOT_LOG_BYTES})

    def info(self, name: str) -> str:
        return dict(re.findall(r"(\w+):(\S+)", self.call("INFO").decode()))[name]

    def free_bytes(self) -> int:
        disk = os.statvfs(self.place)
        return disk.f_bavail * disk.f_frsize

    def snapshots(self) -> int:
        return self.log.read_text().count("saved a snapshot")

    def has_installed(self) -> bool:
        return "installed a snapshot" in self.log.read_text()

    def write(self, data: Data, rounds: float) -> None:
        with socket.create_connection(("127.0.0.1", self.port), PATIENCE_SECONDS) as connection, connection.makefile("rb") as replies:
            for number in range(int(rounds * data.commands)):
                connection.sendall(data.command(number))
                reply = replies.readline()
                assert reply == b"+OK\r\n", f"write {number}: {reply!r}\n{self.log.read_text()}"


@contextlib.contextmanager
def cluster(program: Path, kind: str, count: int, factor: float, data: Data) -> Iterator[list[Member]]:
    """Starts nodes that have `data`, on disks of `factor` S + 4 snapshot_log_bytes + 64 MiB."""
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        addresses = {number: Address.free() for number in range(count)}
        nodes = [Member(program, Path(name, str(number)), number, addresses) for number in addresses]
        disk_bytes = int(factor * data.memory_bytes) + 4 * SNAPSHOT_LOG_BYTES + 64 * MIB
        for node in nodes:
            image = Path(name) / f"image-{node.number}"
            make_image(image, kind, IMAGE_BYTES)
            stack.enter_context(mounted(image, node.place))
            with (node.place / "other").open("wb") as other:
                os.posix_fallocate(other.fileno(), 0, node.free_bytes() - disk_bytes)
            node.start()
            stack.callback(node.kill)
        wait("the cluster serves", lambda: all(node.serves() for node in nodes))
        nodes[0].write(data, 1)
        counted = int(nodes[0].info("used_memory")) - int(nodes[0].info("mem_not_counted_for_evict"))
        assert counted >= data.memory_bytes * 0.98, f"the disks are too large for {counted} bytes"
        before = [node.snapshots() for node in nodes]
        yield nodes
        for node, earlier in zip(nodes, before):
            assert not COMPLAINTS.search(node.log.read_text()), node.log.read_text()
            assert node.snapshots() > earlier or node.has_installed(), f"node {node.number} has no new snapshot"
        print(f"{kind}, {count} x ({factor} S + 68 MiB), S = {counted // MIB} MiB of {data.name}: no write is refused")


def overwrite(program: Path, kind: str, factor: float, data: Data) -> None:
    with cluster(program, kind, 1, factor, data) as (node,):
        node.write(data, 3)


def fail_over(program: Path, kind: str) -> None:
    """The leader is killed. It restarts while the next leader takes writes, and then needs a snapshot."""
    with cluster(program, kind, 3, 2.5, LARGE_VALUES) as nodes:
        (leader,) = (node for node in nodes if node.info("raft_role") == "leader")
        leader.write(LARGE_VALUES, 0.5)
        leader.kill()
        others = [node for node in nodes if node is not leader]
        wait("another leader", lambda: any(node.info("raft_role") == "leader" for node in others))
        others[0].write(LARGE_VALUES, 1)
        leader.start()
        others[0].write(LARGE_VALUES, 1)
        wait("the former leader has a snapshot", leader.has_installed)
        leader.write(LARGE_VALUES, 0.5)


if __name__ == "__main__":
    server, file_system = Path(sys.argv[1]), sys.argv[2] if len(sys.argv) > 2 else "ext4"
    overwrite(server, file_system, 4, LARGE_VALUES)
    overwrite(server, file_system, 2.5, LARGE_VALUES)
    overwrite(server, file_system, 2.5, SMALL_KEYS)
    fail_over(server, file_system)
