#!/usr/bin/env python3
"""Restores archives of real size from a mock of S3 with 20 ms of latency, and prints what that costs.

    size.py KVSERVER [day | month]

Real nodes begin each archive. Its long log is made up, and has no packs, as after release 0.4.0.
"""

import bisect
import heapq
import itertools
import os
import re
import struct
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, unquote

sys.path.append(str(Path(__file__).resolve().parents[1] / "migration"))

from run import await_archived, now
from servers import HOST, Machine, Moon, passes

LATENCY = 0.02
DAY = 43_200
PAGE = 1000


class Bucket(ThreadingHTTPServer):
    """Serves `objects`. It also lists 30 days of log in each folder of `months`, from the time that the folder names."""

    request_queue_size = 128

    def __init__(self, objects: dict[str, bytes], months: list[str]) -> None:
        super().__init__((HOST, 0), Request)
        self.objects, self.names, self.months = objects, sorted(objects), months
        self.counts: Counter[str] = Counter()

    def page(self, prefix: str, after: str) -> list[str]:
        after = max(prefix, after)

        def month_after(folder: str) -> Iterator[str]:
            name = partial(log_name, folder, int(folder.split("/")[2][:13]))
            return map(name, range(bisect.bisect(range(30 * DAY), after, lo=1, key=name), 30 * DAY))

        names = heapq.merge(self.names[bisect.bisect(self.names, after) :], *map(month_after, self.months))
        return [name for name in itertools.islice(names, PAGE + 1) if name.startswith(prefix)]


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Bucket

    def do_GET(self) -> None:
        time.sleep(LATENCY)
        path, _, text = self.path.partition("?")
        key = unquote(path.removeprefix("/moon/"))
        self.server.counts["GET" if key else "LIST"] += 1
        body = self.server.objects[key] if key else self.listing(dict(parse_qsl(text)))
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    def listing(self, query: dict[str, str]) -> bytes:
        names = self.server.page(query.get("prefix", ""), query.get("continuation-token", query.get("start-after", "")))
        most = int(query.get("max-keys", PAGE))
        rows = [f"<Contents><Key>{name}</Key><Size>{len(self.server.objects.get(name, b''))}</Size></Contents>" for name in names[:most]]
        more = f"<NextContinuationToken>{names[most - 1]}</NextContinuationToken>" if names[most:] else ""
        return f"<ListBucketResult>{more}{''.join(rows)}</ListBucketResult>".encode()


def log_name(folder: str, origin_ms: int, index: int) -> str:
    return f"{folder}log/{index:020}-{index:020}-{origin_ms + 2000 * index:013}"


def crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def log_object(name: str, term: bytes) -> bytes:
    """Returns an object of format 1 with one entry that does nothing."""
    content = b"MOONARCH" + struct.pack("<IH", 1, len(name)) + name.encode() + term + struct.pack("<IBI3B", 0, 0, 3, 1, 0, 0)
    crc = 0xFFFFFFFF
    for byte in content:
        crc = CRC_TABLE[crc & 255 ^ byte] ^ crc >> 8
    return content + struct.pack("<I", crc ^ 0xFFFFFFFF)


def begin(machine: Machine, shards: int) -> dict[str, bytes]:
    """Returns the objects of a cluster with one key."""
    root = machine.directory / "archive"
    first, *others = (Moon(machine, settings=f"archive={root}\ncluster=c{shard}\n") for shard in range(shards))
    if others:
        first.kvctl("shard", "enable", "--force")
    for other in others:
        first.kvctl("shard", "add", f"{HOST}:{other.ports[0] - 10}")
    first.client()("SET", "key", "value")
    # The second wait ends with an object that begins in the last term.
    await_archived(first, str(root), now(), shards)
    cluster = await_archived(first, str(root), now(), shards)["cluster"]
    for moon in (first, *others):
        moon.kill()
    return {str(path.relative_to(root)): path.read_bytes() for path in root.glob(f"{cluster}/*/*/*/*")}


def restore(machine: Machine, bucket: Bucket) -> str:
    """Restores the latest moment, and returns the output of kvctl."""
    threading.Thread(target=bucket.serve_forever, daemon=True).start()
    machine.callback(bucket.shutdown)
    target = Moon(machine)
    url = f"s3://moon?endpoint=http://{HOST}:{bucket.server_port}"
    measure = ["time", "-f", "%e s, CPU time %U + %S s, %M KiB"]
    command = [*measure, machine.kvserver, "ctl", "-f", str(target.conf), "restore", url, "--at", "latest"]
    keys = {"PATH": os.environ["PATH"], "AWS_ACCESS_KEY_ID": "moon-key", "AWS_SECRET_ACCESS_KEY": "moon-secret"}
    said = subprocess.run(command, env=keys, capture_output=True, text=True, check=False).stderr
    print(said, dict(bucket.counts), sep="", flush=True)
    assert target.client()("GET", "key") == "value"
    return said


def day(machine: Machine, _: None) -> None:
    """One shard with a day of log after its base."""
    objects = begin(machine, 1)
    end = max(objects)
    [(folder, last, time_ms)] = re.findall(r"(.*)log/\d+-(\d+)-(\d+)", end)
    term = objects[end][14 + len(end) :][:8]
    names = (log_name(folder, int(time_ms) - 2000 * int(last), int(last) + 1 + number) for number in range(DAY))
    objects |= {name: log_object(name, term) for name in names}
    assert f"revision {int(last) + DAY}" in restore(machine, Bucket(objects, []))


def month(machine: Machine, _: None) -> None:
    """Eight shards, each with an earlier timeline of 30 days that has a base for each day."""
    objects = begin(machine, 8)
    began_ms = int(time.time() - 31 * 86_400) * 1000
    folders = sorted({re.sub(r"\d{13}(-\w+/).*", rf"{began_ms}\1", name) for name in objects})
    objects |= {f"{folder}base/{index:020}-{began_ms + 2000 * index}": b"" for folder in folders for index in range(1, 30 * DAY, DAY)}
    bucket = Bucket(objects, folders)
    restore(machine, bucket)
    assert bucket.counts["LIST"] <= 8 * (DAY // PAGE + 4)


if __name__ == "__main__":
    chosen = [test for test in (day, month) if sys.argv[1:] and sys.argv[2:] in ([], [test.__name__])]
    sys.exit(not all(passes(test.__name__, test, os.path.abspath(sys.argv[1]), None) for test in chosen) if chosen else __doc__)
