"""The longest hold of a job: the CPU time that the only worker of a node uses while one write of another client waits.

The node and the probe share one CPU. So the node cannot work on for long while the probe is ready to read a reply, and a busy machine adds
little to a hold.
"""

import os
import select
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness import Failure
from harness.callgrind import TIMEOUT_S, free_addresses
from harness.launcher import LOOPBACK, Nodes, settings_of
from harness.resp import Client

SETTINGS = f"workers=1\nmax_memory=0\nsync=none\nunsafe_no_sync=on\nsnapshot_log_bytes=1GiB\nrequest_timeout_ms={TIMEOUT_S * 1000}\n"
PROBE = ("SET", "probe", 1)
PAUSE_S = 0.01
# A job has ended when the worker has used little CPU time for longer than the period of any job.
QUIET_S = 1.2
QUIET_CPU_MS = 30
# So many probes of an idle node show what one costs. Up to twice that is no work of a job.
IDLE_PROBES = 10
# The time until the deadline SOON. It doubles if the data takes longer to make.
FIRST_DELAY_S = 1.5

# Returns the commands of a text for a size.
Expand = Callable[[str, int], list[list[str]]]


@dataclass(frozen=True)
class Job:
    """The parts of a line in the section `holds` of bench/complexity.txt."""

    name: str
    prepare: str
    start: str
    # A command, and its reply after the job.
    check: str
    expected: str

    @staticmethod
    def of(line: str) -> Job:
        name, rest = line.split(": ", 1)
        prepare, start, outcome = rest.split("|")
        check, expected = outcome.split(" = ")
        return Job(name, prepare, start, check, expected)


class Node:
    """A new node, a connection for the job, and one for the probe."""

    def __init__(self, launcher: Nodes) -> None:
        self.own = launcher.wait("the node to take writes", lambda: connect(launcher))
        self.probe = connect(launcher)
        threads = Path(f"/proc/{launcher.processes[0].pid}/task").iterdir()
        self.worker = next(thread for thread in threads if (thread / "comm").read_text() == "kv-0\n") / "schedstat"
        before = self.cpu_ms()
        for _ in range(IDLE_PROBES):
            self.probe.call(*PROBE)
            time.sleep(PAUSE_S)
        self.probe_cpu_ms = 2 * (self.cpu_ms() - before) / IDLE_PROBES

    def cpu_ms(self) -> float:
        return int(self.worker.read_text().split()[0]) / 1e6

    def longest_hold(self, commands: list[list[str]], not_before: float) -> float:
        """Sends commands, and probes until their replies have come, the time `not_before` has passed, and the node is quiet."""
        longest = 0.0
        waits = False
        quiet_since, quiet_cpu_ms = max(time.time(), not_before), self.cpu_ms()
        end = time.time() + TIMEOUT_S
        while commands or waits or time.time() < quiet_since + QUIET_S:
            if time.time() > end:
                raise Failure("the job does not end")
            if commands and not waits:
                self.own.send([commands.pop(0)])
                waits = True
            before = self.cpu_ms()
            self.probe.call(*PROBE)
            longest = max(longest, self.cpu_ms() - before)
            quiet_cpu_ms += self.probe_cpu_ms
            if waits or self.cpu_ms() > quiet_cpu_ms + QUIET_CPU_MS:
                quiet_since, quiet_cpu_ms = max(time.time(), not_before), self.cpu_ms()
            if waits and select.select([self.own.connection], [], [], 0)[0]:
                self.own.receive()
                waits = False
            # A step that falls into a pause would go unnoticed, so the pause ends when the worker runs.
            idle_cpu_ms = self.cpu_ms()
            for _ in range(5):
                time.sleep(PAUSE_S / 5)
                if self.cpu_ms() > idle_cpu_ms + self.probe_cpu_ms:
                    break
        return longest


def connect(launcher: Nodes) -> Client:
    """Returns a connection on which the node has taken a write."""
    client = Client(socket.create_connection((LOOPBACK, launcher.addresses[0].resp), TIMEOUT_S))
    client.call(*PROBE)
    return client


@contextmanager
def new_node(program: Path) -> Iterator[Node]:
    with (
        tempfile.TemporaryDirectory(prefix="moon-holds-") as folder,
        Nodes(program, Path(folder), free_addresses(1), settings_of(SETTINGS)) as launcher,
    ):
        launcher.start(flags=["--stop-with-stdin"], stdin=subprocess.PIPE)
        node = Node(launcher)
        with node.own, node.probe:
            yield node


def longest_hold(program: Path, job: Job, size: int, expand: Expand) -> float:
    """Returns the longest hold of a job in milliseconds. It binds this thread to one CPU for good."""
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    delay_s = FIRST_DELAY_S
    while True:
        with new_node(program) as node:
            soon = time.time() + delay_s if "SOON" in job.prepare else 0
            for words in expand(job.prepare.replace("SOON", str(int(soon * 1000))), size):
                node.own.call(*words)
            if soon and time.time() > soon - 0.1:
                delay_s *= 2
                continue
            time.sleep(max(0, soon - 0.1 - time.time()))
            longest = node.longest_hold(expand(job.start, size), soon)
            (check,), ((expected,),) = expand(job.check, size), expand(job.expected, size)
            if str(reply := node.own.call(*check)) != expected:
                raise Failure(f"{job.name}: {job.check.strip()} returns {reply} after the job, not {expected}")
            return longest
