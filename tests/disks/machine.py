"""What the tests on real file systems share: a disk that records its writes, and a node on it.

The tests run in a mount namespace of their own, so no mount and no loop device outlives them.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

PATIENCE_SECONDS = 60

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
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.05)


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
    """The only node of a cluster, which runs inside a `with` statement and is killed at its end."""

    def __init__(self, program: Path, folder: Path, data: Path) -> None:
        self.program, self.number, self.conf, self.log = program, 0, folder / "kv.conf", folder / "log"
        with socket.create_server(("127.0.0.1", 0)) as peer, socket.create_server(("127.0.0.1", 0)) as resp:
            self.port = resp.getsockname()[1]
            ports = f"node0ip=127.0.0.1\nnode0port={peer.getsockname()[1]}\nnode0resp={self.port}\n"
        self.conf.write_text(f"{ports}data={data}\nelection_ms=50\nheartbeat_ms=10\nrequest_timeout_ms=60000\nsnapshot_log_bytes=8MiB\n")

    def __enter__(self) -> None:
        self.log.write_text("")
        self.start()
        try:
            wait("the node serves", self.serves)
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen([self.program, "--id", str(self.number), "-f", self.conf], stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def serves(self) -> bool:
        if self.process.poll() is not None:
            raise AssertionError(f"the node has ended:\n{self.log.read_text()}")
        try:
            return self.call("EXISTS", "any") == b":0"
        except OSError:
            return False

    def call(self, *words: str | bytes) -> bytes:
        """Returns the string that a command is answered with, or else the first line of its reply."""
        parts = [word.encode() if isinstance(word, str) else word for word in words]
        with socket.create_connection(("127.0.0.1", self.port), PATIENCE_SECONDS) as connection, connection.makefile("rb") as replies:
            connection.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts))
            line = replies.readline().rstrip()
            return replies.read(int(line[1:])) if line.startswith(b"$") and line != b"$-1" else line
