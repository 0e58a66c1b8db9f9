"""Real file systems without room. `.ci/steps/disks` runs this.

Another program takes all blocks of a copy-on-write disk, or all inodes of ext4. The node must refuse writes that add data, serve reads and
DEL, also after a restart, and take all writes again when there is room.
"""

import contextlib
import itertools
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from machine import Node, make_image, mounted, run, wait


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


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        check(Path(sys.argv[1]), Path(name), "ext4", ["-N", "128"], take_inodes)
        if "btrfs" in Path("/proc/filesystems").read_text() and shutil.which("mkfs.btrfs"):
            check(Path(sys.argv[1]), Path(name), "btrfs", [], take_blocks)
        else:
            print("skipped: this machine has no btrfs")
