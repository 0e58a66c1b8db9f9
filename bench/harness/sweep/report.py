"""Prints the results of a sweep: a table that grows with each row, and the summary."""

import statistics
from collections.abc import Iterable, Sequence

from harness import tables
from harness.sweep.measuring import Cost, Failed, Measured, Result
from harness.sweep.rows import MEMORY, Row

# The summary counts the rows above each of these ratios, and lists those above the lowest.
LEVELS = (4, 2)


def table(ours: str, theirs: str, results: Iterable[Result]) -> list[Result]:
    """Prints each result when it arrives. Returns them all."""
    tables.begin(["ratio", "noise", f"{ours}, µs or bytes", theirs, f"{ours}, bytes of the log", theirs, "row"])
    printed = []
    for result in results:
        tables.row(cells(result))
        printed.append(result)
    return printed


def cells(result: Result) -> list[str]:
    if isinstance(result, Failed):
        return ["failed", *"-" * 5, title(result.row)]
    sides = [median([round.ours for round in result.rounds]), median([round.theirs for round in result.rounds])]
    noise = percent(result.noise) if len(result.rounds) > 1 else "-"
    logged = ["-" if result.row.text == MEMORY else f"{side.logged_bytes:,.0f}" for side in sides]
    return [f"{result.ratio:.2f}", noise, *(tables.figure(side.amount) for side in sides), *logged, title(result.row)]


def median(costs: list[Cost]) -> Cost:
    return Cost(statistics.median(cost.amount for cost in costs), statistics.median(cost.logged_bytes for cost in costs))


def title(row: Row) -> str:
    return "`" + row.title.replace("|", r"\|") + "`"


def percent(share: float) -> str:
    return f"{100 * share:.0f} %"


def summary(results: Sequence[Result], unmeasured: Sequence[Row]) -> None:
    measured = sorted((result for result in results if isinstance(result, Measured)), key=lambda result: result.ratio, reverse=True)
    failed = [result for result in results if isinstance(result, Failed)]
    high = [result for result in measured if result.ratio > min(LEVELS)]
    tables.table(["ratio", f"rows above {min(LEVELS)}"], ([f"{result.ratio:.2f}", title(result.row)] for result in high))
    tables.table(["not measured", "needs Redis"], ([title(row), ".".join(map(str, row.since()))] for row in unmeasured))
    tables.table(["failed", "reason"], ([title(result.row), result.reason] for result in failed))
    selected = len(results) + len(unmeasured)
    line = f"\nRows: {selected} selected, {len(measured)} measured, {len(unmeasured)} not measured, {len(failed)} failed."
    if measured:
        counts = ", ".join(f"{sum(result.ratio > level for result in measured)} above {level}" for level in LEVELS)
        line += f" Ratios: {counts}, median {statistics.median(result.ratio for result in measured):.2f}."
    print(line, flush=True)


def differences(verdict: str, pairs: Sequence[tuple[Measured, Measured]]) -> None:
    """Prints the rows that have the same verdict in two passes."""
    lines = ([*(f"{own.ratio:.2f} (noise {percent(own.noise)})" for own in pair), title(pair[0].row)] for pair in pairs)
    tables.table(["first pass", "second pass", f"{verdict} by more than the noise"], lines)
