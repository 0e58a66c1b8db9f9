"""Real file systems without room. `.ci/steps/disks` runs this.

Another program takes all blocks of a copy-on-write disk, or all inodes of ext4. The node must refuse writes that add data, serve reads and
DEL, also after a restart, and take all writes again when there is room.

The data outgrows the disk of a follower or a witness, and FLUSHALL follows. That node must return by itself.
"""

import contextlib
import itertools
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from machine import Node, make_image, mounted, run, wait

# isort: split
from harness.launcher import LOOPBACK, Address, Nodes
from harness.resp import Client


def take_blocks(folder: Path) -> None:
    with (folder / "file").open("wb", buffering=0) as file:
        for step in (1 << 20, 4096, 1 << 20, 4096):
            with contextlib.suppress(OSError):
                while True:
                    file.write(b"x" * step)
            run("sync", "--file-system", folder)


def take_inodes(folder: Path) -> None:
    with contextlib.suppress(OSError):
        for number in itertools.count():
            (folder / str(number)).touch()


def check(program: Path, folder: Path, kind: str, options: list[str], fill: Callable[[Path], None]) -> None:
    image, place = folder / "image", folder / "mount"
    make_image(image, kind, 320 << 20, *options)
    node = Node.single(program, folder, place / "data")
    with mounted(image, place):
        with node:
            assert node.call("MSET", "a", "1", "b", "2", "c", "3") == b"+OK"
            wait("the ballast", (place / "data/node-0/ballast").exists)
            (place / "other").mkdir()
            # A node that meets the full disk releases its ballast, which the other program must not get.
            node.process.send_signal(signal.SIGSTOP)
            os.waitpid(node.process.pid, os.WUNTRACED)
            fill(place / "other")
            node.process.send_signal(signal.SIGCONT)
            wait("a refusal", lambda: b"is full" in node.call("SET", "d", "4"))
            assert node.call("DEL", "a") == b":1"
        with node:
            assert (node.call("DEL", "b"), node.call("GET", "c")) == (b":1", b"3")
            shutil.rmtree(place / "other")
            run("sync", "--file-system", place)
            wait("a write", lambda: node.call("SET", "d", "4") == b"+OK")
    print(f"{kind}, {fill.__name__}: the node goes on")


def outgrow(program: Path, folder: Path, is_witness: bool, mib: int) -> None:
    own = folder / "data/node-2"
    own.mkdir(parents=True)
    run("mount", "-t", "tmpfs", "-o", f"size={mib}m", "small", own)
    addresses = {id: Address.free() for id in range(3)}
    settings = {"node2witness": "on"} if is_witness else {}
    try:
        with Nodes(program, folder, addresses, settings) as nodes:
            nodes.start()
            nodes.wait("the start", lambda: all(map(nodes.is_ready, addresses)))
            if nodes.leader() == 2:
                nodes.ctl("transfer", 0)
            with Client(socket.create_connection((LOOPBACK, addresses[0].resp))) as client:
                for key in range(20 * mib):
                    client.call("SET", key, os.urandom(100_000))
                nodes.wait("a full disk", lambda: nodes.status(2)["disk_full"])
                client.call("FLUSHALL")
            nodes.wait("a healthy store", lambda: subprocess.run(nodes.ctl_command("health"), capture_output=True, check=False).returncode == 0)
    finally:
        run("umount", own)
    print(f"{'witness' if is_witness else 'follower'} on {mib} MiB: the node returns")


if __name__ == "__main__":
    for is_witness, mib in [(True, 16), (False, 16), (True, 48)]:
        with tempfile.TemporaryDirectory() as name:
            outgrow(Path(sys.argv[1]), Path(name), is_witness, mib)
    with tempfile.TemporaryDirectory() as name:
        check(Path(sys.argv[1]), Path(name), "ext4", ["-N", "128"], take_inodes)
        if "btrfs" in Path("/proc/filesystems").read_text() and shutil.which("mkfs.btrfs"):
            check(Path(sys.argv[1]), Path(name), "btrfs", [], take_blocks)
        else:
            print("skipped: this machine has no btrfs")
