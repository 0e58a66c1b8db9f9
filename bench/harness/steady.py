"""Clients that keep working through failovers and restarts. `Ledger` is the one that detects lost writes."""

import contextlib
import itertools
import threading
import time
from collections.abc import Callable
from typing import Self

from harness import Failure
from harness.resp import Client, ErrorReply
from harness.servers import Server

# The errors of an outage, see docs/develop/retries.md. Only a command with the last one may have been executed.
REFUSALS = ("LOADING", "CLUSTERDOWN", "TRYAGAIN", "NOTEXECUTED")
OUTAGES = (*REFUSALS, "UNKNOWN")
RECONNECT_SECONDS = 0.05


def is_outage(error: Exception) -> bool:
    return isinstance(error, OSError) or isinstance(error, ErrorReply) and str(error).startswith(OUTAGES)


class Steady(contextlib.AbstractContextManager["Steady"]):
    """A thread that calls `turn` up to `rate` times a second. After an outage it connects to the next node. Any other error ends it."""

    def __init__(self, server: Server, turn: Callable[[Client], object], rate: float, first_node: int = 0) -> None:
        self.server, self.turn, self.rate, self.first_node = server, turn, rate, first_node
        self.turns = 0
        self.longest_pause = 0.0
        self.error: Exception | None = None
        # Whoever holds it pauses the client.
        self.turn_lock = threading.Lock()
        self.has_ended = threading.Event()

    def __enter__(self) -> Self:
        threading.Thread(target=self.run, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.has_ended.set()

    def run(self) -> None:
        began = time.monotonic()
        for number in itertools.count(self.first_node):
            nodes = list(self.server.nodes)
            try:
                with nodes[number % len(nodes)].client() as client:
                    while not self.has_ended.is_set():
                        with self.turn_lock:
                            self.turn(client)
                        seconds = time.monotonic() - began
                        self.longest_pause = max(self.longest_pause, seconds)
                        self.turns += 1
                        time.sleep(max(0, 1 / self.rate - seconds))
                        began = time.monotonic()
            except (Failure, OSError) as error:
                if not is_outage(error):
                    self.error = error
                    return
            if self.has_ended.wait(RECONNECT_SECONDS):
                return

    def check(self, turns: int = 1) -> None:
        """Waits for so many further turns. Fails if the client has failed."""
        goal = self.turns + turns
        self.server.wait_for("serve a client", lambda: self.error or self.turns >= goal)
        if self.error:
            raise Failure(f"a client has failed: {self.error}")

    def take_longest_pause(self) -> float:
        """Returns the seconds of the longest turn since the last call, with its retries."""
        longest, self.longest_pause = self.longest_pause, 0
        return longest


class Ledger(Steady):
    """Increments and reads counters in different slots. Each reply must include all acknowledged writes, and no write twice."""

    KEYS = tuple(f"ledger:{number}" for number in range(16))

    def __init__(self, server: Server, rate: float) -> None:
        super().__init__(server, self.count, rate)
        self.at_least = dict.fromkeys(self.KEYS, 0)
        # Writes without a reply that have not shown up so far.
        self.unknown = dict.fromkeys(self.KEYS, 0)

    def count(self, client: Client) -> None:
        key = self.KEYS[self.turns % len(self.KEYS)]
        self.compare(key, int(client.call("GET", key) or 0))
        try:
            value = client.call("INCR", key)
        except (ErrorReply, OSError) as error:
            self.unknown[key] += not str(error).startswith(REFUSALS)
            raise
        self.at_least[key] += 1
        self.compare(key, value)

    def compare(self, key: str, value: int) -> None:
        surplus = value - self.at_least[key]
        if surplus < 0:
            raise Failure(f"a write is lost: {key} is {value}, and {self.at_least[key]} was acknowledged")
        if surplus > self.unknown[key]:
            raise Failure(f"a write was applied twice or despite a refusal: {key} is {value}, and {self.at_least[key]} was acknowledged")
        self.unknown[key] -= surplus
        self.at_least[key] = value

    def check_all(self) -> None:
        """Waits until each counter has been compared anew."""
        self.check(len(self.KEYS) + 1)

    def flush(self, client: Client) -> None:
        """Runs FLUSHALL between two turns."""
        with self.turn_lock:
            client.call("FLUSHALL")
            self.at_least = dict.fromkeys(self.KEYS, 0)
