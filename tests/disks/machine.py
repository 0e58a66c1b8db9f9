"""What the tests on real file systems share: a disk that records its writes, and a node on it.

The tests run in a mount namespace of their own, so no mount and no loop device outlives them.
"""

import contextlib
import ctypes
import errno
import os
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

from harness import launcher
from harness.launcher import LOOPBACK, Address, Nodes
from harness.resp import encode

PATIENCE_SECONDS = 60
# A single node with these settings elects itself soon after its start.
QUICK_ELECTION = {"election_ms": 50, "heartbeat_ms": 10}

MKFS = {
    "ext4": ["-q", "-F", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
    "xfs": ["-q", "-f"],
    "btrfs": ["-q", "-f"],
}

# Requests of FUSE, from linux/fuse.h.
FORGET, GETATTR, OPEN, READ, WRITE, RELEASE, FSYNC, FLUSH, INIT, INTERRUPT, DESTROY, BATCH_FORGET = 2, 3, 14, 15, 16, 18, 20, 25, 26, 36, 38, 42
HEADER_BYTES, WRITE_HEADER_BYTES, MAX_WRITE_BYTES = 40, 80, 1 << 20


def run(*words: str | Path) -> None:
    subprocess.run(words, check=True, stdout=subprocess.DEVNULL)


def wait(what: str, is_done: Callable[[], bool]) -> None:
    launcher.wait(what, is_done, PATIENCE_SECONDS)


def make_image(image: Path, kind: str, size: int, *options: str) -> None:
    with image.open("wb") as file:
        file.truncate(size)
    run(f"mkfs.{kind}", *MKFS[kind], *options, image)


@contextlib.contextmanager
def mounted(image: Path, place: Path, options: str = "defaults") -> Iterator[None]:
    place.mkdir(exist_ok=True)
    run("mount", "-o", f"loop,{options}", image, place)
    try:
        yield
    finally:
        run("umount", place)


@dataclass
class Write:
    offset: int
    data: bytes


class Recorder:
    """Serves an image as the file `device` through FUSE, and records the writes between the flushes of the loop device on it."""

    def __init__(self, image: Path, device: Path) -> None:
        # The last list is not flushed yet.
        self.intervals: list[list[Write]] = [[]]
        self.image, self.size, self.device = os.open(image, os.O_RDWR), image.stat().st_size, device
        self.fuse = os.open("/dev/fuse", os.O_RDWR)
        device.touch()
        options = b"fd=%d,rootmode=100600,user_id=0,group_id=0" % self.fuse
        if ctypes.CDLL(None, use_errno=True).mount(b"disk", bytes(device), b"fuse", 0, options):
            raise OSError(ctypes.get_errno(), "cannot mount FUSE")
        threading.Thread(target=self.serve, daemon=True).start()

    def flushes(self) -> int:
        return len(self.intervals) - 1

    def close(self) -> None:
        run("umount", "--lazy", self.device)

    def serve(self) -> None:
        with contextlib.suppress(OSError):  # the device is unmounted
            while True:
                request = os.read(self.fuse, MAX_WRITE_BYTES + 8192)
                _, operation, number = struct.unpack_from("IIQ", request)
                if operation in (FORGET, INTERRUPT, BATCH_FORGET):
                    continue
                body = self.answer(operation, request)
                error, body = (errno.ENOSYS, b"") if body is None else (0, body)
                os.write(self.fuse, struct.pack("IiQ", 16 + len(body), -error, number) + body)

    def answer(self, operation: int, request: bytes) -> bytes | None:
        if operation == INIT:
            big_writes, max_pages = 1 << 5, 1 << 22
            return struct.pack("IIIIHHIIHH32x", 7, 31, 0, big_writes | max_pages, 16, 12, MAX_WRITE_BYTES, 1, 256, 0)
        if operation == GETATTR:
            return struct.pack("QII6Q10I", 3600, 0, 0, 1, self.size, self.size // 512, 0, 0, 0, 0, 0, 0, 0o100600, 1, 0, 0, 0, 4096, 0)
        if operation == OPEN:
            direct_io = 1
            return struct.pack("QII", 0, direct_io, 0)
        if operation in (READ, WRITE):
            _, offset, length = struct.unpack_from("QQI", request, HEADER_BYTES)
            if operation == READ:
                return os.pread(self.image, length, offset)
            data = request[WRITE_HEADER_BYTES : WRITE_HEADER_BYTES + length]
            os.pwrite(self.image, data, offset)
            self.intervals[-1].append(Write(offset, data))
            return struct.pack("II", length, 0)
        if operation == FSYNC:
            self.intervals.append([])
        return b"" if operation in (FSYNC, RELEASE, FLUSH, DESTROY) else None


class Node:
    """A node whose data directory is on a file system of its own. It runs inside a `with` statement, and is killed at its end."""

    def __init__(self, program: Path, folder: Path, data: Path, number: int, addresses: Mapping[int, Address], settings: Mapping[str, object]) -> None:
        self.launcher = Nodes(program, folder, addresses, {"request_timeout_ms": 60_000, **settings}, data)
        self.number, self.port, self.log = number, addresses[number].resp, self.launcher.log(number)

    @staticmethod
    def single(program: Path, folder: Path, data: Path) -> Node:
        """Returns the only node of a cluster."""
        return Node(program, folder, data, 0, {0: Address.free()}, {**QUICK_ELECTION, "snapshot_log_bytes": "8MiB"})

    def __enter__(self) -> None:
        self.log.write_text("")
        self.start()
        try:
            wait("the node serves", self.serves)
        except BaseException:
            self.kill()
            raise

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def process(self) -> launcher.Process:
        return self.launcher.processes[self.number]

    def start(self) -> None:
        self.launcher.start(self.number)

    def kill(self) -> None:
        self.launcher.kill()

    def serves(self) -> bool:
        self.launcher.check_running()
        try:
            return self.call("EXISTS", "any") == b":0"
        except OSError:
            return False

    def call(self, *words: str | bytes) -> bytes:
        """Returns the string that a command is answered with, or else the first line of its reply."""
        with socket.create_connection((LOOPBACK, self.port), PATIENCE_SECONDS) as connection, connection.makefile("rb") as replies:
            connection.sendall(encode(words))
            line = replies.readline().rstrip()
            return replies.read(int(line[1:])) if line.startswith(b"$") and line != b"$-1" else line
