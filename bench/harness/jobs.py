"""Measures BullMQ with `bench/jobs.js`.

In a round one process adds jobs of 64 bytes for 2 seconds, 50 at a time. Then a worker with a concurrency of 50 processes them.
"""

import os
import statistics
from collections.abc import Mapping

from harness import programs, tables
from harness.loads import Result
from harness.script import progress
from harness.servers import Node, Server

FIGURES = ["added", "processed", "added and processed"]


def install() -> None:
    programs.installed("node", "nodejs")
    programs.installed("npm", "npm")
    script = 'cd "$0" && . tests/applications/packages.sh >&2 && printf %s "$NODE_PATH"'
    os.environ["NODE_PATH"] = programs.output("bash", "-c", script, programs.ROOT)


def one_round(node: Node) -> list[str]:
    """Needs `install` first. Returns the `FIGURES`, and the number of jobs."""
    return programs.output("node", programs.ROOT / "bench/jobs.js", node.address).split()


def run(node: Node) -> Result:
    *_, throughput, jobs = one_round(node)
    return Result(int(throughput), int(jobs))


def compare(servers: Mapping[str, Server], rounds: int) -> dict[str, float]:
    """Prints the medians after a round of warm-up. Returns the last figure of each server."""
    install()
    runs: dict[str, list[list[str]]] = {name: [] for name in servers}
    for server in servers.values():
        server.leader().call("FLUSHALL")
    for number in range(rounds + 1):
        progress(f"BullMQ, round {number} of {rounds}" if number else "BullMQ, warm-up")
        for name, server in servers.items():
            server.settle()
            runs[name].append(one_round(server.leader())[: len(FIGURES)])
    medians = {name: [statistics.median(map(int, column)) for column in zip(*own[1:])] for name, own in runs.items()}
    rows = ([title, *(f"{own[column]:,.0f}" for own in medians.values())] for column, title in enumerate(FIGURES))
    tables.table(["BullMQ, jobs/s", *(server.title for server in servers.values())], rows)
    return {name: own[-1] for name, own in medians.items()}
