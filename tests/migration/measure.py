#!/usr/bin/env python3
"""Measures how fast three nodes follow Redis 8.8, and how long a writer waits at the take-over. Prints medians of five runs.

    measure.py KVSERVER

Redis takes a million writes of redis-benchmark without a replica, and keeps them in its backlog. Then kvctl applies them.
"""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from jobs import Queue
from servers import HOST, Machine, Moon, Redis, kill, programs, wait

WRITES = 1_000_000


class TimedQueue(Queue):
    longest = 0.0

    def work(self) -> None:
        began = time.monotonic()
        super().work()
        self.longest = max(self.longest, time.monotonic() - began)


def measure(machine: Machine, program: Path) -> tuple[float, float, float]:
    redis, moon = Redis(machine, str(program), "--repl-backlog-size", "512mb"), Moon(machine, nodes=3)
    kill(moon.follow(redis.url))
    load = f"-h {HOST} -p {redis.port} -t set -n {WRITES} -r 100000 -d 64 -c 50 -P 16 --csv"
    report = subprocess.run([program.with_name("redis-benchmark"), *load.split()], capture_output=True, text=True, check=True)
    end, client = int(redis.client().info("master_repl_offset")), moon.client()
    began = time.monotonic()
    machine.start("follow", machine.kvserver, "ctl", "-f", moon.conf, "import", "--follow", redis.url)
    wait("Moon catches up", lambda: int(client.info("source_offset")) >= end)
    followed = WRITES / (time.monotonic() - began)
    with TimedQueue(redis.port, moon.ports[0]) as queue:
        moon.kvctl("import", "--take-over", redis.url)
        queue.go_on()
    queue.check(moves=1)
    return float(report.stdout.splitlines()[1].split('"')[3]), followed, 1000 * queue.longest


def main(kvserver: str) -> None:
    runs = []
    for _ in range(5):
        with tempfile.TemporaryDirectory(prefix="migration-") as directory, Machine(os.path.abspath(kvserver), directory) as machine:
            runs.append(measure(machine, programs.redis8()))
    for name, figures in zip(["SET/s that Redis takes", "SET/s that Moon follows", "ms that a writer waits"], zip(*runs)):
        print(f"{statistics.median(figures):10,.0f} {name} ({min(figures):,.0f} to {max(figures):,.0f})")


if __name__ == "__main__":
    main(sys.argv[1]) if len(sys.argv) == 2 and not sys.argv[1].startswith("-") else sys.exit(__doc__)
