"""Measures rows on two sides: the rounds of a row, its ratio and its noise."""

import contextlib
import dataclasses
import itertools
import math
import statistics
import time
from collections.abc import Iterable, Iterator

from harness import Failure
from harness.resp import ErrorReply
from harness.script import Session, progress
from harness.sweep import scenes
from harness.sweep.rows import MEMORY, NewConnection, Row, Shape
from harness.sweep.scenes import Load
from harness.sweep.sides import Certificate, Contestant, CpuClock, Side

# A row with one round is measured again if its ratio is above this.
HIGH_RATIO = 2
# The noise of a ratio is this multiple of its standard error. It has a floor, because two processes of one program differ, too.
STANDARD_ERRORS = 4
LEAST_NOISE = 0.05
# A batch aims at this CPU time, and has at most these bytes, unless that leaves fewer than the least operations.
BATCH_S = 0.015
MOST_BATCH_BYTES = 2_000_000
LEAST_IN_BATCH = 4
# Linux updates the CPU time of a running thread only with each tick, so a smaller time says little about the cost of a batch.
TICK_S = 0.003

Batch = list[bytes]


@dataclasses.dataclass(frozen=True)
class Cost:
    """What one side spends: microseconds of CPU time and bytes of the log for an operation, or bytes of memory for a key."""

    amount: float
    logged_bytes: float = 0


@dataclasses.dataclass(frozen=True)
class Round:
    """The costs of the same operations on both sides."""

    ours: Cost
    theirs: Cost

    @property
    def ratio(self) -> float:
        return self.ours.amount / self.theirs.amount


@dataclasses.dataclass(frozen=True)
class Measured:
    row: Row
    rounds: list[Round]

    @property
    def ratio(self) -> float:
        return statistics.median(round.ratio for round in self.rounds)

    @property
    def noise(self) -> float:
        """Returns the share by which the sides must differ before the difference counts."""
        if len(self.rounds) < 2:
            return LEAST_NOISE
        error = statistics.stdev(math.log(round.ratio) for round in self.rounds) / math.sqrt(len(self.rounds))
        return max(LEAST_NOISE, math.expm1(STANDARD_ERRORS * error))

    @property
    def is_worse(self) -> bool:
        return self.ratio > 1 + self.noise

    @property
    def is_better(self) -> bool:
        return 1 / self.ratio > 1 + self.noise


@dataclasses.dataclass(frozen=True)
class Failed:
    row: Row
    reason: str


Result = Measured | Failed


class Sweep(contextlib.ExitStack):
    """New processes of two contestants, from `start` to the end of a `with` block."""

    def __init__(self, session: Session, ours: Contestant, theirs: Contestant, rows: Iterable[Row]) -> None:
        super().__init__()
        has_tls = any(isinstance(row.scene, NewConnection) and row.scene.has_tls for row in rows)
        certificate = Certificate(session.directory) if has_tls else None
        self.ours = self.enter_context(Side(session, ours, certificate))
        self.theirs = self.enter_context(Side(session, theirs, certificate))
        self.seconds: float = session.options.seconds

    def start(self) -> None:
        for side in self.ours, self.theirs:
            progress(f"starting {side.title}")
            side.start()

    def results(self, rounds: dict[Row, int]) -> Iterator[Result]:
        """Measures each row with its number of rounds. An error reply fails its row, and a lost connection ends the sweep."""
        done = 0
        for _, group in itertools.groupby(rounds, key=lambda row: id(row.scene)):
            rows = list(group)
            progress(f"row {done + 1} of {len(rounds)}: {rows[0].scene.title}")
            done += len(rows)
            try:
                yield from self.results_of_scene(rows, rounds)
            except OSError as error:
                for side in self.ours, self.theirs:
                    # This raises the end of the log if the server has exited.
                    side.server.wait_for("answer", side.server.is_ready)
                raise Failure(f"{rows[0].scene.title}: {error}") from error

    def results_of_scene(self, rows: list[Row], rounds: dict[Row, int]) -> Iterator[Result]:
        try:
            memory = [scenes.set_up(rows[0].scene, side) for side in (self.ours, self.theirs)]
        except ErrorReply as error:
            yield from (Failed(row, f"in the set-up, {error}") for row in rows)
            return
        for row in rows:
            try:
                yield memory_of(row, *memory) if row.text == MEMORY else Measured(row, self.rounds_of(row, rounds[row]))
            except ErrorReply as error:
                yield Failed(row, str(error))

    def rounds_of(self, row: Row, count: int) -> list[Round]:
        load = scenes.load_of(row, self.ours)
        first, sizes = self.sizing_round(load)
        if count > 1:
            # The first round is a warm-up. It is also uneven: only one side waits while its batches are made.
            return [self.even_round(load, sizes, is_ours_first=number % 2 == 1) for number in range(count)]
        if first.ratio > HIGH_RATIO:
            second, _ = self.sizing_round(load)
            return [min(first, second, key=lambda round: round.ratio)]
        return [first]

    def sizing_round(self, load: Load) -> tuple[Round, list[int]]:
        """Gives our side batches until it has used the CPU time of a run, and then their side the same. Also returns their sizes."""
        batches: list[Batch] = []
        ours = cost(self.ours, load, self.growing_batches(load, batches))
        return Round(ours, cost(self.theirs, load, batches)), [len(batch) for batch in batches]

    def growing_batches(self, load: Load, made: list[Batch]) -> Iterator[Batch]:
        """Yields the batches of a sizing round, and appends each to `made`."""
        clock = CpuClock(self.ours)
        count = 0
        while True:
            used = clock.seconds()
            size = min(load.most_in_batch, batch_size(count, used))
            if used >= self.seconds:
                rest_of_period = -count % load.period
                if not rest_of_period and len(made) >= 2:
                    return
                size = min(size, rest_of_period or size)
            made.append(take(load, size))
            count += len(made[-1])
            yield made[-1]

    def even_round(self, load: Load, sizes: list[int], is_ours_first: bool) -> Round:
        batches = [list(itertools.islice(load.operations, size)) for size in sizes]
        order = (self.ours, self.theirs) if is_ours_first else (self.theirs, self.ours)
        costs = {side: cost(side, load, batches) for side in order}
        return Round(costs[self.ours], costs[self.theirs])


def memory_of(row: Row, ours: int, theirs: int) -> Result:
    assert isinstance(row.scene, Shape), f"{row.title} has no data"
    if min(ours, theirs) <= 0:
        return Failed(row, f"the data changed used_memory by {ours:,} and {theirs:,} bytes")
    return Measured(row, [Round(Cost(ours / row.scene.keys), Cost(theirs / row.scene.keys))])


def cost(side: Side, load: Load, batches: Iterable[Batch]) -> Cost:
    side.settle()
    logged_before = side.logged_bytes()
    clock = CpuClock(side)
    count = 0
    for batch in batches:
        load.send(side, batch)
        count += len(batch)
    time.sleep(TICK_S)
    seconds = clock.seconds()
    return Cost(seconds * 1e6 / count, (side.logged_bytes() - logged_before) / count)


def batch_size(count: int, used_s: float) -> int:
    """Returns the operations of the next batch, after `count` operations have taken `used_s` of CPU time."""
    estimate = int(BATCH_S * count / max(used_s, 1e-4))
    return max(LEAST_IN_BATCH, estimate, 4 * count if used_s < TICK_S else 0)


def take(load: Load, size: int) -> Batch:
    """Returns the next `size` operations, or fewer if they are large."""
    first = next(load.operations)
    fitting = max(LEAST_IN_BATCH, MOST_BATCH_BYTES // max(1, len(first)))
    return [first, *itertools.islice(load.operations, min(size, fitting) - 1)]
