"""Runs one load on several servers in turns, with the CPU time of their nodes and the steal time of the machine."""

import argparse
import dataclasses
import statistics
from collections.abc import Callable, Mapping

from harness import Failure, usage
from harness.loads import Result
from harness.script import progress
from harness.servers import Node, Server

# Drives a server, given the node for its clients.
Load = Callable[[Server, Node], Result]
# All repeats together are at most these, and one for every two runs: on a host that is always busy they only cost time.
FREE_REPEATS = 5


def add_options(options: argparse.ArgumentParser) -> None:
    add = options.add_argument
    add("--max-steal", type=float, default=2, metavar="PERCENT", help="repeat a run with more steal time (%(default)s)")
    add("--repeats", type=int, default=2, help="how often at most; the attempt with the least steal time counts (%(default)s)")


@dataclasses.dataclass
class Run:
    """One run. `leader` and `follower` have microseconds of CPU time a command by thread, `follower` as the mean of all followers."""

    result: Result
    steal: float
    leader: dict[str, float]
    follower: dict[str, float]
    # Both are for a command, and the sum of all nodes.
    cpu_us: float
    wake_ups: float


class Runs(list[Run]):
    """The runs of one load on one server."""

    def median(self, figure: Callable[[Run], float]) -> float:
        return statistics.median(map(figure, self))

    def throughput(self) -> float:
        return self.median(lambda run: run.result.throughput)

    def p99_ms(self) -> float:
        return self.median(lambda run: run.result.p99_ms)

    def leader_cpu_us(self) -> float:
        return self.median(lambda run: sum(run.leader.values()))

    def cpu_us(self) -> float:
        return self.median(lambda run: run.cpu_us)

    def spread(self) -> tuple[float, float]:
        """Returns the lowest and the highest throughput."""
        throughputs = [run.result.throughput for run in self]
        return min(throughputs), max(throughputs)


class Turns:
    """Measures loads, and keeps account of steal time and failures."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.rounds, self.max_steal, self.repeats = options.rounds, options.max_steal, options.repeats
        self.steals: list[float] = []
        self.repeated = 0
        self.failures: list[str] = []

    def measure(
        self, title: str, servers: Mapping[str, Server], load: Load, prepare: Callable[[Server], None] | None = None
    ) -> dict[str, Runs]:
        """Returns the runs by server. Each round begins with another server. `prepare` precedes each run, and is not measured."""
        names = list(servers)
        runs = {name: Runs() for name in names}
        for first in range(self.rounds if names else 0):
            for turn in range(len(names)):
                name = names[(first + turn) % len(names)]
                try:
                    runs[name].append(self.calmest(servers[name], load, prepare))
                except Failure as failure:
                    self.failures.append(f"{title}, {servers[name].title}")
                    progress(f"FAILED: {self.failures[-1]}: {failure}")
            latest = ", ".join(f"{name} {own[-1].result.throughput:,.0f}" for name, own in runs.items() if own)
            progress(f"{title}, round {first + 1} of {self.rounds}: {latest}")
        return {name: own for name, own in runs.items() if own}

    def calmest(self, server: Server, load: Load, prepare: Callable[[Server], None] | None) -> Run:
        attempts: list[Run] = []
        repeats = min(self.repeats, FREE_REPEATS + len(self.steals) // 2 - self.repeated)
        while not attempts or (attempts[-1].steal > self.max_steal and len(attempts) <= repeats):
            if prepare:
                prepare(server)
            attempts.append(observe(server, load))
        run = min(attempts, key=lambda attempt: attempt.steal)
        self.steals.append(run.steal)
        self.repeated += len(attempts) - 1
        return run

    def conclude(self) -> None:
        """Prints the steal time, and fails if a run has failed."""
        if self.steals:
            above = sum(steal > self.max_steal for steal in self.steals)
            print(
                f"\nSteal time in {len(self.steals)} runs: median {statistics.median(self.steals):.1f} %, highest {max(self.steals):.1f} %."
                f" After {self.repeated} repeats, {above} runs stayed above {self.max_steal:g} %.",
                flush=True,
            )
        if self.failures:
            raise Failure(f"the tables lack failed runs: {'; '.join(self.failures)}")


def observe(server: Server, load: Load) -> Run:
    leader, entry = server.leader(), server.entry()
    wake_ups = usage.WakeUps([node.pid for node in server.nodes])
    followers = [usage.CpuTime(node.pid) for node in server.nodes if node is not leader]
    leading, steal = usage.CpuTime(leader.pid), usage.Steal()
    result = load(server, entry)
    stolen = steal.percent()
    server.settle()
    at_leader, at_follower = per_command([leading], result.commands), per_command(followers, result.commands)
    cpu_us = sum(at_leader.values()) + len(followers) * sum(at_follower.values())
    return Run(result, stolen, at_leader, at_follower, cpu_us, wake_ups.count() / result.commands)


def per_command(processes: list[usage.CpuTime], commands: float) -> dict[str, float]:
    microseconds: dict[str, float] = {}
    for process in processes:
        for thread, seconds in process.elapsed().items():
            microseconds[thread] = microseconds.get(thread, 0) + seconds * 1e6 / commands / len(processes)
    return microseconds
