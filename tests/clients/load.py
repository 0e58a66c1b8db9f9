"""Writes through the programs of the libraries, and counts what became of each write.

A program gets the names of its clients as arguments: LIBRARY/MODE, LIBRARY/MODE/tuned or
LIBRARY/MODE/USER:PASSWORD, where the user may be empty. The variables STANDALONE, SENTINEL and
CLUSTER have the addresses for each mode, and TLS_CA is set if they need TLS. For each input line
`CLIENT KEY VALUE`, the program appends the value to that list, beside the writes in flight. Then
it prints `VALUE ok` or `VALUE ERROR`. A program never retries.

In the modes node0 to node2, a standalone client connects to the address in NODE0 to NODE2. The
program creates that client for a write, and closes it after its first success. So it keeps logging
in, and a connection that a starting node has accepted is used until that node serves.
"""

import itertools
import os
import queue
import signal
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from subprocess import PIPE, Popen

from harness import Failure
from harness.servers import Node
from libraries import NODE_MODES, PHP, Client

# A client has one writer for each hash tag. With two shards, the second tag is on shard 1.
# Clients with a login are many, so each has only one writer.
TAGS = ("b", "a", "c")
# The writes that a writer must complete after an event.
SUCCESSES = 3
# The seconds between the success of a client for one write and the next client. Creating one costs much CPU time.
REST = 1


@dataclass
class Outcome:
    """What an event has cost a client. `pause` is the longest time that a writer had no success."""

    writes: int = 0
    errors: Counter[str] = field(default_factory=Counter)
    lost: int = 0
    doubled: int = 0
    pause: float = 0
    is_stuck: bool = False

    def symptoms(self) -> set[str]:
        counts = {"errors": self.errors, "lost": self.lost, "doubled": self.doubled, "stuck": self.is_stuck}
        return {symptom for symptom, count in counts.items() if count}


class Program:
    """A process with clients. Its replies go into a queue, each with its time."""

    def __init__(self, command: list[str], environment: dict[str, str], log: Path) -> None:
        self.command, self.environment, self.log = command, os.environ | environment, log
        self.replies: queue.SimpleQueue[tuple[str, float]] = queue.SimpleQueue()
        self.start()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = Popen(self.command, env=self.environment, stdin=PIPE, stdout=PIPE, stderr=log, text=True)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.process.stdout or ():
            if line.partition(" ")[0].isdigit():
                self.replies.put((line.rstrip(), time.monotonic()))
            else:
                # Some libraries log to standard output.
                with self.log.open("a") as log:
                    log.write(line)


@dataclass
class Writer:
    """Has at most one write in flight."""

    client: Client
    key: str
    program: Program
    # The outcome for which each value counts.
    values: dict[int, Outcome] = field(default_factory=dict)
    acknowledged: set[int] = field(default_factory=set)
    successes: int = 0
    is_busy: bool = False
    waiting_since: float | None = None
    rests_until: float = 0


class Load:
    """The programs and their writers. Writes are sent only during `run_until`."""

    def __init__(self, clients: list[Client], environment: dict[str, str], logs: Path, interval: float) -> None:
        self.interval = interval
        self.event = "start"
        self.outcomes: dict[tuple[Client, str], Outcome] = defaultdict(Outcome)
        self.in_flight: dict[int, Writer] = {}
        self.values = itertools.count()
        self.programs: dict[Path, Program] = {}
        self.writers: list[Writer] = []
        tagged = [(client, tag) for client in clients for tag in (TAGS[:1] if client.login else TAGS)]
        for number, (client, tag) in enumerate(tagged):
            command = client.library.program
            # PHP has no threads, so it needs a process for each writer.
            log = logs / f"{Path(command[0]).name}{number if command == PHP else ''}.log"
            if log not in self.programs:
                names = [other.name for other in clients if other.library.program == command]
                self.programs[log] = Program([*command, *names], environment, log)
            self.writers.append(Writer(client, f"{{{tag}}}{client.name}", self.programs[log]))

    def close(self) -> None:
        for program in self.programs.values():
            program.process.kill()
            program.process.wait()

    def run_until(self, is_done: Callable[[], bool], seconds: float, sends: bool = True) -> None:
        deadline = time.monotonic() + seconds
        while not is_done() and time.monotonic() < deadline:
            if sends:
                self.send()
            time.sleep(self.interval)
            for program in self.programs.values():
                self.receive(program)

    def receive(self, program: Program) -> None:
        while not program.replies.empty():
            self.count(*program.replies.get())
        status = program.process.poll()
        if status == -signal.SIGSEGV and program.command[0] == PHP[0]:
            # As with PHP-FPM, the request fails, and the next one gets a new process.
            for value in [value for value, writer in self.in_flight.items() if writer.program is program]:
                self.count(f"{value} segmentation fault", time.monotonic())
            program.start()
        elif status is not None:
            raise Failure(f"a program has exited with status {status}; the end of {program.log}:\n{program.log.read_text()[-3000:]}")

    def send(self) -> None:
        for writer in self.writers:
            if not writer.is_busy and time.monotonic() >= writer.rests_until:
                value = next(self.values)
                self.in_flight[value] = writer
                writer.is_busy = True
                writer.waiting_since = writer.waiting_since or time.monotonic()
                writer.values[value] = self.outcomes[writer.client, self.event]
                print(writer.client.name, writer.key, value, file=writer.program.process.stdin)
        for program in self.programs.values():
            print(end="", file=program.process.stdin, flush=True)

    def count(self, reply: str, now: float) -> None:
        value, result = reply.split(" ", 1)
        writer = self.in_flight.pop(int(value))
        writer.is_busy = False
        outcome = writer.values[int(value)]
        outcome.writes += 1
        outcome.pause = max(outcome.pause, now - (writer.waiting_since or now))
        if result == "ok":
            writer.acknowledged.add(int(value))
            writer.successes += 1
            writer.waiting_since = None
            if writer.client.mode in NODE_MODES:
                writer.rests_until = now + REST
        else:
            outcome.errors[result] += 1

    def await_progress(self, seconds: float, but_mode: str = "") -> set[Client]:
        """Waits until all writers succeed again. Marks and returns the clients that do not."""
        writers = [writer for writer in self.writers if writer.client.mode != but_mode]
        for writer in writers:
            writer.successes = 0
        self.run_until(lambda: all(writer.successes >= SUCCESSES for writer in writers), seconds)
        stuck = {writer.client for writer in writers if writer.successes < SUCCESSES}
        for client in stuck:
            self.outcomes[client, self.event].is_stuck = True
        return stuck

    def await_replies(self, seconds: float) -> None:
        self.run_until(lambda: not self.in_flight, seconds, sends=False)
        for value, writer in self.in_flight.items():
            writer.values[value].is_stuck = True

    def compare(self, node: Node) -> None:
        """Counts the lost and the doubled writes."""
        with node.client() as connection:
            for writer in self.writers:
                stored = Counter(map(int, connection.call("LRANGE", writer.client.library.stored_in % writer.key, 0, -1)))
                for value, outcome in writer.values.items():
                    outcome.lost += value in writer.acknowledged and value not in stored
                    outcome.doubled += stored[value] > 1
