"""Prints results as Markdown tables."""

import dataclasses
import math
from collections.abc import Callable, Iterable, Mapping, Sequence

from harness.servers import Server
from harness.turns import Run, Runs

# Threads with a smaller share of their process are not listed.
SMALLEST_SHARE = 0.03


def table(heading: Sequence[object], rows: Iterable[Sequence[object]]) -> None:
    """Prints nothing if there are no rows."""
    for number, cells in enumerate(list(rows)):
        if number == 0:
            begin(heading)
        row(cells)


def begin(heading: Sequence[object]) -> None:
    """Begins a table whose rows are printed as they are measured."""
    print()
    row(heading)
    print("|---" * len(heading) + "|", flush=True)


def row(cells: Sequence[object]) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def figure(value: float) -> str:
    """Returns a ratio or a time with at most three significant digits."""
    return f"{value:.2f}" if value < 10 else f"{value:.1f}" if value < 100 else f"{value:,.0f}"


def megabytes(size: float) -> str:
    return f"{size / 1e6:,.0f} MB"


def marked(text: str, is_met: bool) -> str:
    """Returns the text, in bold if it misses its target."""
    return text if is_met else f"**{text}**"


def throughput(runs: Runs) -> str:
    lowest, highest = runs.spread()
    return f"{runs.throughput():,.0f} ({lowest:,.0f} to {highest:,.0f})"


def thousands(runs: Runs) -> str:
    median, lowest, highest = (f"{value / 1000:.{value < 100_000:d}f}" for value in (runs.throughput(), *runs.spread()))
    return f"{median} ({lowest}-{highest})"


def latency(runs: Runs) -> str:
    return f"{runs.median(lambda run: run.result.p50_ms):.2f} / {runs.p99_ms():.2f} ms"


@dataclasses.dataclass
class Target:
    """A ratio, and the bounds that it should keep."""

    what: str
    ratio: float
    at_least: float = 0
    at_most: float = math.inf


def targets(rows: Iterable[Target]) -> None:
    def cells(row: Target) -> list[str]:
        bound = f"at least {row.at_least:g}" if row.at_least else f"at most {row.at_most:g}"
        return [row.what, marked(figure(row.ratio), row.at_least <= round(row.ratio, 2) <= row.at_most), bound]

    table(["ratio of medians; bold if it misses the target", "measured", "target"], map(cells, rows))


def cpu_time(servers: Mapping[str, Server], loads: Mapping[str, Mapping[str, Runs]]) -> None:
    """Prints the CPU time a command: of each leader, and by thread for the servers of several nodes."""
    totals = (
        [load, *(figure(runs[name].leader_cpu_us()) if name in runs else "-" for name in servers)] for load, runs in loads.items()
    )
    table(["µs of CPU time a command, at the leader", *(server.title for server in servers.values())], totals)
    by_thread = (
        [load, servers[name].title, threads(own, lambda run: run.leader), threads(own, lambda run: run.follower)]
        for load, runs in loads.items()
        for name, own in runs.items()
        if len(servers[name].nodes) > 1
    )
    table(["µs of CPU time a command, by thread", "server", "leader", "a follower"], by_thread)


def threads(runs: Runs, of: Callable[[Run], dict[str, float]]) -> str:
    def median(name: str) -> float:
        return runs.median(lambda run: of(run).get(name, 0))

    names = sorted({name for run in runs for name in of(run)}, key=median, reverse=True)
    total = sum(map(median, names))
    return ", ".join(f"{name} {figure(median(name))}" for name in names if median(name) >= SMALLEST_SHARE * total)
