"""Measures the latency of a load in runs with a snapshot or a rewrite of the log, and in runs without one.

Each server decides by its own defaults when it writes one. So a server repeats the load until it has had both kinds of run.
"""

import statistics
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor

from harness import Failure, tables
from harness.loads import Pipelines, Result
from harness.script import progress
from harness.servers import Server

MAX_RUNS = 60
LOOK_SECONDS = 0.02


def compare(servers: Mapping[str, Server], load: Pipelines, rounds: int) -> None:
    """Prints the medians of the p99 and of the longest wait."""
    for server in servers.values():
        server.leader().call("FLUSHALL")
        load.run_count(server.leader(), load.keys, in_order=True)
        server.settle()
    runs: dict[str, list[dict[bool, Result]]] = {name: [] for name in servers}
    for number in range(rounds):
        progress(f"snapshots, round {number + 1} of {rounds}")
        for name, server in servers.items():
            runs[name].append(both_kinds(server, load))

    def cell(results: list[Result]) -> str:
        return f"{statistics.median(it.p99_ms for it in results):.1f} / {statistics.median(it.max_ms for it in results):.0f}"

    kinds = {"without a snapshot": False, "with a snapshot": True}
    rows = ([title, *(cell([both[is_saving] for both in own]) for own in runs.values())] for title, is_saving in kinds.items())
    tables.table([f"`SET` on {load.keys:,} keys, p99 / longest in ms", *(server.title for server in servers.values())], rows)


def both_kinds(server: Server, load: Pipelines) -> dict[bool, Result]:
    """Returns a run of one second with a snapshot, and one without."""
    found: dict[bool, Result] = {}
    with ThreadPoolExecutor() as pool:
        for _ in range(MAX_RUNS):
            run, is_saving = pool.submit(load.run_for, server, server.leader(), 1), False
            while not run.done():
                is_saving = is_saving or server.is_saving()
                time.sleep(LOOK_SECONDS)
            found.setdefault(is_saving, run.result())
            if is_saving:
                server.settle()
            if len(found) == 2:
                return found
    raise Failure(f"{server.title} has had a snapshot in {'all' if True in found else 'none'} of {MAX_RUNS} runs")
