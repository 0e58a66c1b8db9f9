"""Power cuts under a real file system. `.ci/steps/disks` runs this.

Records all writes and flushes of a disk while one node takes writes. Then rebuilds the disk as a cut may leave it: all that was flushed,
and any sectors of the rest. The node must start and have every write that it had acknowledged. A backup must be there as soon as it is
reported. Soon after the last write, the disk must also know where the log ends.
"""

import argparse
import hashlib
import os
import random
import struct
import tempfile
from dataclasses import dataclass
from pathlib import Path

from machine import MKFS, Node, Recorder, Write, make_image, mounted, run, wait

KEYS = 16
SIZES = [100, 100, 3000, 9000, 30_000, 70_000, 300_000, 600_000]


@dataclass
class Acknowledged:
    size: int
    # Flushes of the disk before the reply.
    flushes: int


def value(number: int, size: int) -> bytes:
    return (hashlib.sha256(b"%d" % number).digest() * (size // 32 + 1))[:size]


def load(node: Node, disk: Recorder, total: int, chance: random.Random) -> list[Acknowledged]:
    writes: list[Acknowledged] = []
    while total > 0:
        number, size = len(writes), chance.choice(SIZES)
        reply = node.call("MSET", f"k{number % KEYS}", value(number, size), "last", str(number))
        assert reply == b"+OK", reply
        writes.append(Acknowledged(size, disk.flushes()))
        total -= size
    return writes


def torn(writes: list[Write], chance: random.Random) -> list[Write]:
    """Returns the parts of unflushed writes that reach the medium."""
    share, unit = chance.choice([0.1, 0.5, 0.9, 0.999]), chance.choice([512, 4096, 65536])
    parts = []
    for write in writes:
        # Batches of the log look random. Blocks of the file system itself stay whole.
        step = unit if len(set(write.data[:96])) > 64 else max(unit, 4096)
        parts += [Write(write.offset + at, write.data[at : at + step]) for at in range(0, len(write.data), step) if chance.random() < share]
    return parts


def apply(image: Path, writes: list[Write]) -> None:
    with image.open("r+b") as file:
        for write in writes:
            os.pwrite(file.fileno(), write.data, write.offset)


def check(node: Node, writes: list[Acknowledged], cut: int) -> None:
    """Checks a node whose power was cut just before the flush after `cut` others."""
    acknowledged = sum(write.flushes <= cut for write in writes) - 1
    last = int(node.call("GET", "last"))
    assert last >= acknowledged, f"cut {cut}: write {acknowledged} was acknowledged, and the node has {last}"
    for number in range(max(0, last - KEYS + 1), last + 1):
        assert node.call("GET", f"k{number % KEYS}") == value(number, writes[number].size), f"cut {cut}: write {number} differs"


def recorded_batch(disk: Recorder) -> int:
    """Returns the last batch that a flushed record of the log's end names."""
    flushed = (write.data for interval in disk.intervals[:-1] for write in interval)
    records = (data[at : at + 48] for data in flushed for at in range(0, len(data), 4096) if data.startswith(b"MOONEND\0", at))
    return max((struct.unpack_from("<Q", record, 24)[0] for record in records), default=0)


def main(arguments: argparse.Namespace, folder: Path) -> None:
    image, base, copy, place = (folder / name for name in ("image", "base", "copy", "mount"))
    chance, node = random.Random(arguments.seed), Node.single(arguments.kvserver, folder, place / "data")
    make_image(image, arguments.file_system, 1 << 30)
    run("cp", "--sparse=always", image, base)
    disk = Recorder(image, folder / "device")
    try:
        with mounted(disk.device, place, arguments.options), node:
            writes = load(node, disk, arguments.mib << 20, chance)
            node.launcher.ctl("backup", place / "backup")
            backed_up = disk.flushes()
            wait("the end of the log is on the disk", lambda: recorded_batch(disk) > len(writes))
    finally:
        disk.close()

    moments = range(writes[0].flushes, backed_up)
    cuts, done, torn_batches = sorted(chance.sample(moments, min(arguments.cuts, len(moments)))), 0, 0
    for cut in [*cuts, backed_up]:
        apply(base, [write for interval in disk.intervals[done:cut] for write in interval])
        done = cut
        run("cp", "--sparse=always", base, copy)
        apply(copy, torn(disk.intervals[cut], chance) if cut < backed_up else [])
        with mounted(copy, place, arguments.options), node:
            check(node, writes, cut)
            assert cut < backed_up or (place / "backup").exists(), "the backup was reported, and is not there"
        torn_batches += "torn batch" in node.log.read_text()
    print(f"{arguments.file_system}: {len(cuts) + 1} power cuts, {torn_batches} with a torn batch, no write lost")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kvserver", type=Path, help="the program")
    parser.add_argument("--file-system", choices=list(MKFS), default="ext4")
    parser.add_argument("--options", default="defaults", help="options of mount, such as data=writeback")
    parser.add_argument("--cuts", type=int, default=10)
    parser.add_argument("--mib", type=int, default=40, help="how much is written; from 30 on the log reuses files")
    parser.add_argument("--seed", type=int, default=1)
    with tempfile.TemporaryDirectory() as name:
        main(parser.parse_args(), Path(name))
